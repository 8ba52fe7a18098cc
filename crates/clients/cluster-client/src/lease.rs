//! A lease that a long-running process renews at whichever node answers.

use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_client::failover::Rounds;
use quorate_etcd_messages::etcdserverpb::{self as pb, kv_client::KvClient, lease_client::LeaseClient};
use quorate_etcd_messages::mvccpb::KeyValue;
use tokio::time::{sleep, timeout};
use tonic::Code;

use crate::{Cluster, Error, ErrorKind, Session};

/// How long to wait before the next node is asked.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// How long a process that ends waits for the cluster. After that, the lease runs out by itself.
const REVOKE_TIMEOUT: Duration = Duration::from_secs(3);

/// The lease under which a process registers. When the cluster has lost it, the next renewal gets a new one.
pub struct Lease {
    session: Session,
    ttl: Duration,
    id: Option<i64>,
    /// Whether the last attempt failed, so that an outage is logged once.
    is_failing: bool,
}

impl Lease {
    /// A lease that lasts for `ttl` after each renewal. The first renewal gets it.
    #[must_use]
    pub fn new(cluster: &Cluster, ttl: Duration) -> Self {
        Self { session: Session::new(cluster), ttl, id: None, is_failing: false }
    }

    /// Renews the lease, or gets a new one. Returns its id, and what is stored under `key` now.
    ///
    /// # Errors
    /// When the node in use does not do it. The next renewal asks the next node.
    pub async fn renew(&mut self, key: &str) -> Result<(i64, Option<KeyValue>), Error> {
        let haste = (self.ttl / 3).max(Duration::from_secs(1));
        // Without a lease, no haste saves it, and a grant waits for the disks of all members.
        let has_time = self.id.is_none() && self.is_failing;
        let limit = if has_time { haste.max(self.session.cluster().timeout()) } else { haste };
        let renewed = async {
            let id = self.renew_or_grant().await?;
            let request = pb::RangeRequest { key: key.to_owned().into(), ..Default::default() };
            let found = self.session.range_here(request).await?;
            Ok((id, found.kvs.into_iter().next()))
        };
        let renewed = timeout(limit, renewed).await.unwrap_or_else(|_| Err(Error::late()));
        renewed.map_err(|error| {
            let error = error.at(self.session.endpoint());
            self.session.leave();
            error
        })
    }

    async fn renew_or_grant(&mut self) -> Result<i64, Error> {
        if let Some(id) = self.id {
            if self.session.keep_alive_here(id).await?.ttl > 0 {
                return Ok(id);
            }
            tracing::warn!("lease {id:x} ran out or was revoked: registering again");
            self.id = None;
        }
        let request = pb::LeaseGrantRequest { ttl: whole_seconds(self.ttl), id: 0 };
        let mut client = LeaseClient::new(self.session.channel().await?);
        let granted = client.lease_grant(request).await.map_err(Error::of_session)?;
        Ok(*self.id.insert(granted.into_inner().id))
    }

    /// The node that has answered the last renewal, for a request that must not wait for a stalled one.
    #[must_use]
    pub fn node(&self) -> Cluster {
        self.session.cluster().only(self.session.endpoint())
    }

    /// Writes a key with this lease.
    ///
    /// # Errors
    /// When the node in use does not do it, or no renewal has succeeded yet.
    pub async fn put(&mut self, key: &str, value: String) -> Result<(), Error> {
        let lease = self.id.ok_or_else(|| Error::new(ErrorKind::NotDone, "there is no lease yet"))?;
        let request = pb::PutRequest { key: key.to_owned().into(), value: value.into(), lease, ..Default::default() };
        let limit = if self.is_failing { self.ttl } else { self.ttl / 3 };
        let written = async {
            let mut client = KvClient::new(self.session.channel().await?);
            client.put(request).await.map(drop).map_err(Error::of_session)
        };
        timeout(limit, written).await.unwrap_or_else(|_| Err(Error::late()))
    }

    /// Waits until the next renewal is due, which is soon if there is a `failure`: the reason why the process is not registered.
    pub async fn pause(&mut self, failure: Option<String>) {
        match &failure {
            Some(why) if !self.is_failing => tracing::warn!("cannot register, trying again: {why}"),
            None if self.is_failing => tracing::info!("the registration is in order again"),
            _ => {}
        }
        self.is_failing = failure.is_some();
        sleep(if self.is_failing { RETRY_PAUSE } else { self.ttl / 3 }).await;
    }

    /// Ends the lease, which deletes its keys.
    pub async fn revoke(&mut self) {
        let Some(id) = self.id.take() else { return };
        let revoked = timeout(REVOKE_TIMEOUT, self.session.insist(Rounds::One, &|node| revoke(node, id))).await;
        if !matches!(revoked, Ok(Ok(()))) {
            tracing::warn!("cannot end the registration; it runs out within {:?}", self.ttl);
        }
    }
}

fn revoke(session: &mut Session, id: i64) -> BoxFuture<'_, Result<(), Error>> {
    Box::pin(async move {
        let mut client = LeaseClient::new(session.channel().await?);
        match client.lease_revoke(pb::LeaseRevokeRequest { id }).await {
            Err(status) if status.code() != Code::NotFound => Err(Error::of_session(status)),
            _ => Ok(()),
        }
    })
}

/// The term of a lease as etcd's API takes it: in seconds, rounded up.
#[must_use]
pub fn whole_seconds(ttl: Duration) -> i64 {
    i64::try_from(ttl.as_millis().div_ceil(1_000)).unwrap_or(i64::MAX)
}
