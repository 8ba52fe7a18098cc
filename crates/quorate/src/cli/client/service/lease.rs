//! A lease that a long-running process renews at whichever node answers.

use std::time::Duration;

use anyhow::{Context, anyhow};
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_etcd_messages::mvccpb::KeyValue;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Streaming};

use crate::cli::client::Target;
use crate::cli::client::nodes::{Nodes, explained};
use pb::kv_client::KvClient;
use pb::lease_client::LeaseClient;

/// How long to wait before the next node is asked.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// How long a process that ends waits for the cluster. After that, the lease runs out by itself.
const REVOKE_TIMEOUT: Duration = Duration::from_secs(3);

/// The lease of this process. When the cluster has lost it, the next renewal gets a new one.
pub(super) struct Lease {
    nodes: Nodes,
    ttl: Duration,
    id: Option<i64>,
    renewals: Option<(mpsc::Sender<pb::LeaseKeepAliveRequest>, Streaming<pb::LeaseKeepAliveResponse>)>,
    /// Whether the last attempt failed, so that an outage is logged once.
    is_failing: bool,
}

impl Lease {
    pub fn new(target: &Target, ttl: Duration) -> Self {
        Self { nodes: Nodes::new(target), ttl, id: None, renewals: None, is_failing: false }
    }

    /// Renews the lease, or gets a new one. Returns its id, and what is stored under `key` now.
    pub async fn renew(&mut self, key: &str) -> anyhow::Result<(i64, Option<KeyValue>)> {
        // Without a lease, no haste saves it, and a grant waits for the disks of all members.
        let haste = (self.ttl / 3).max(Duration::from_secs(1));
        let limit = if self.id.is_none() && self.is_failing { haste.max(self.nodes.target.timeout) } else { haste };
        let renewed = async {
            let id = self.keep_alive().await?;
            let request = pb::RangeRequest { key: key.to_owned().into(), ..Default::default() };
            let found = KvClient::new(self.nodes.channel().await?).range(request).await?.into_inner();
            Ok((id, found.kvs.into_iter().next()))
        };
        let renewed = timeout(limit, renewed).await.unwrap_or_else(|_| Err(anyhow!("the node does not answer")));
        if renewed.is_err() {
            self.renewals = None;
            self.nodes.leave();
        }
        renewed
    }

    async fn keep_alive(&mut self) -> anyhow::Result<i64> {
        let mut client = LeaseClient::new(self.nodes.channel().await?);
        if let Some(id) = self.id {
            let request = pb::LeaseKeepAliveRequest { id };
            let answers = if let Some((requests, answers)) = &mut self.renewals {
                requests.send(request).await.context("the node ended the stream")?;
                answers
            } else {
                let (requests, receiver) = mpsc::channel(1);
                requests.send(request).await?;
                let answers = client.lease_keep_alive(ReceiverStream::new(receiver)).await?.into_inner();
                &mut self.renewals.insert((requests, answers)).1
            };
            if answers.message().await?.context("the node ended the stream")?.ttl > 0 {
                return Ok(id);
            }
            tracing::warn!("lease {id:x} ran out or was revoked: registering again");
            self.id = None;
        }
        let ttl = i64::try_from(self.ttl.as_millis().div_ceil(1_000)).unwrap_or(i64::MAX);
        let granted = client.lease_grant(pb::LeaseGrantRequest { ttl, id: 0 }).await?;
        Ok(*self.id.insert(granted.into_inner().id))
    }

    /// The node that has answered the last renewal.
    pub fn node(&self) -> Target {
        self.nodes.current()
    }

    /// Writes a key with this lease.
    pub async fn put(&mut self, key: &str, value: String) -> anyhow::Result<()> {
        let lease = self.id.context("there is no lease yet")?;
        let request = pb::PutRequest { key: key.to_owned().into(), value: value.into(), lease, ..Default::default() };
        let limit = if self.is_failing { self.ttl } else { self.ttl / 3 };
        let written = async { anyhow::Ok(KvClient::new(self.nodes.channel().await?).put(request).await?) };
        timeout(limit, written).await.context("the node does not answer")?.map(drop)
    }

    /// Waits until the next renewal is due, which is soon if this one failed.
    pub async fn pause(&mut self, outcome: anyhow::Result<()>) {
        match &outcome {
            Err(error) if !self.is_failing => tracing::warn!("cannot register, trying again: {}", explained(error)),
            Ok(()) if self.is_failing => tracing::info!("the registration is in order again"),
            _ => {}
        }
        self.is_failing = outcome.is_err();
        sleep(if self.is_failing { RETRY_PAUSE } else { self.ttl / 3 }).await;
    }

    /// Ends the lease, which deletes its keys.
    pub async fn revoke(&mut self) {
        let Some(id) = self.id.take() else { return };
        let request = pb::LeaseRevokeRequest { id };
        let revoked = async {
            for _ in 0..self.nodes.target.endpoints.len() {
                if let Ok(node) = self.nodes.channel().await
                    && LeaseClient::new(node)
                        .lease_revoke(request)
                        .await
                        .err()
                        .is_none_or(|status| status.code() == Code::NotFound)
                {
                    return true;
                }
                self.nodes.leave();
            }
            false
        };
        if timeout(REVOKE_TIMEOUT, revoked).await != Ok(true) {
            tracing::warn!("cannot end the registration; it runs out within {:?}", self.ttl);
        }
    }
}
