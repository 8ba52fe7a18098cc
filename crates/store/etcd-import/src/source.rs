//! The etcd that is imported. Whatever goes wrong in talking to it is a [`quorate_cluster_client::Error`], and worth another try.

use std::fs::File;
use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use quorate_backup::{Checksum, Snapshot};
use quorate_cluster_client::{Channel, Credentials, Error, ErrorKind, SnapshotStream};
use quorate_etcd_messages::etcdserverpb::SnapshotRequest;

use crate::Observer;

/// How long etcd may take for a hash, and for each part of a snapshot.
pub(crate) const STALL_MAX: Duration = Duration::from_secs(120);

/// One member of a running etcd.
pub struct Source {
    /// Its address for clients.
    pub url: String,
    /// With authentication, those of root.
    pub credentials: Credentials,
    /// The folder for its snapshots.
    pub staging: PathBuf,
}

impl Source {
    pub(crate) async fn connect(&self) -> Result<Channel, Error> {
        let channel = Channel::connect(&self.url, &self.credentials).await;
        channel.map_err(|why| Error::new(ErrorKind::NotDone, format!("cannot reach etcd at {}: {why}", self.url)))
    }

    pub(crate) async fn snapshot(&self, channel: Channel, observer: &dyn Observer) -> anyhow::Result<Snapshot<File>> {
        let mut file = tempfile::tempfile_in(&self.staging)
            .with_context(|| format!("cannot write in {}", self.staging.display()))?;
        let progress = observer.download();
        let mut parts = SnapshotStream::open(channel, tonic::Request::new(SnapshotRequest {}), STALL_MAX).await?;
        while let Some(part) = parts.next().await? {
            file.write_all(&part.blob).context("cannot write the snapshot")?;
            progress(part.blob.len() as u64, part.remaining_bytes);
        }
        let snapshot = Snapshot::open(file, Checksum::Required)?;
        ensure!(
            snapshot.is_of_etcd(),
            "{} is Quorate, not etcd: move it with `quorate node join`, or restore its snapshot",
            self.url
        );
        Ok(snapshot)
    }
}
