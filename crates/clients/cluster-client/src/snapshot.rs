//! Reads the snapshot of a node of Quorate or etcd, part by part.

use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_etcd_messages::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_etcd_messages::etcdserverpb::{SnapshotRequest, SnapshotResponse};
use tokio::time::error::Elapsed;
use tokio::time::timeout;
use tonic::Streaming;

use crate::{Channel, Error, ErrorKind};

/// A snapshot on its way from one node.
pub struct SnapshotStream {
    parts: Streaming<SnapshotResponse>,
    patience: Duration,
}

impl SnapshotStream {
    /// Asks for a snapshot. The node may take `patience` for each part.
    ///
    /// # Errors
    /// When the node refuses or stalls.
    pub fn open(
        channel: Channel,
        request: tonic::Request<SnapshotRequest>,
        patience: Duration,
    ) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(async move {
            let mut client = MaintenanceClient::new(channel).max_decoding_message_size(usize::MAX);
            let answer = timeout(patience, client.snapshot(request)).await.map_err(stalled)?;
            Ok(Self { parts: answer.map_err(Error::of_read)?.into_inner(), patience })
        })
    }

    /// The next part, or `None` after the last one.
    ///
    /// # Errors
    /// When the node fails or stalls.
    pub async fn next(&mut self) -> Result<Option<SnapshotResponse>, Error> {
        let part = timeout(self.patience, self.parts.message()).await.map_err(stalled)?;
        part.map_err(Error::of_read)
    }
}

fn stalled(_: Elapsed) -> Error {
    Error::new(ErrorKind::Unknown, "the server stopped sending the snapshot")
}
