//! The key of the fleet: reads it, changes it by compare-and-set, and follows it.

use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use bytes::Bytes;
use quorate_datapath::stored::{FLEET_KEY, StoredFleet};
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_etcd_messages::mvccpb::KeyValue;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tonic::Code;

use crate::cli::client::nodes::{Nodes, Watch, explained};
use crate::cli::client::{START, Target};
use pb::kv_client::KvClient;

const KEY: Bytes = Bytes::from_static(FLEET_KEY.as_bytes());
/// How long one node may take before the next one is asked. It doubles with each node that takes longer, since all may be slow.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// A change of the leader takes fewer attempts, and is no news.
const QUIET_FAILURES: u64 = 3;

/// A connection to the cluster.
pub(super) struct Store(Nodes);

impl Store {
    pub fn new(target: &Target) -> Self {
        Self(Nodes::new(target))
    }

    /// The fleet, if there is one.
    pub async fn read(&mut self) -> anyhow::Result<Option<StoredFleet>> {
        self.get().await?.1.map(|kv| StoredFleet::read(&kv.value)).transpose()
    }

    /// Changes the fleet, and returns it. `known` replaces a fleet that was deleted, or restored from a backup.
    pub async fn change(
        &mut self,
        known: &StoredFleet,
        change: impl Fn(&mut StoredFleet) -> anyhow::Result<()>,
    ) -> anyhow::Result<StoredFleet> {
        let until = Instant::now() + self.0.target.timeout;
        while Instant::now() < until {
            let kv = self.get().await?.1;
            let stored = kv.as_ref().map(|kv| StoredFleet::read(&kv.value)).transpose()?;
            let mut fleet =
                stored.clone().filter(|stored| stored.revision >= known.revision).unwrap_or_else(|| known.clone());
            change(&mut fleet)?;
            if stored.as_ref() == Some(&fleet) {
                return Ok(fleet);
            }
            // After a loss, a revision is left out, so that no tracker takes this fleet for the successor of its own.
            let is_lost = stored.map_or(0, |stored| stored.revision) < known.revision;
            fleet.revision += 1 + u64::from(is_lost);
            if self.replace(kv.map_or(0, |kv| kv.mod_revision), fleet.write()?).await? {
                return Ok(fleet);
            }
            sleep(RETRY_PAUSE.mul_f32(rand::random::<f32>() / 10.0)).await;
        }
        bail!("other machines change the fleet all the time: try again")
    }

    /// Sends each value of the key, and `None` while there is none.
    pub async fn follow(mut self, values: mpsc::Sender<Option<Bytes>>) -> Infallible {
        let (mut has_warned, mut failures) = (false, 0);
        loop {
            let Err(error): anyhow::Result<Infallible> = async {
                let (revision, kv) = self.get().await?;
                values.send(kv.map(|kv| kv.value)).await?;
                let request = pb::WatchCreateRequest { key: KEY, start_revision: revision + 1, ..Default::default() };
                let mut watch = Watch::open(&mut self.0, request).await?;
                loop {
                    let events = watch.next().await?;
                    failures = 0;
                    if std::mem::take(&mut has_warned) {
                        tracing::info!("following the cluster again");
                    }
                    for event in events {
                        values.send(event.kv.filter(|_| event.r#type == 0).map(|kv| kv.value)).await?;
                    }
                }
            }
            .await;
            failures += 1;
            if failures >= QUIET_FAILURES && !std::mem::replace(&mut has_warned, true) {
                tracing::warn!("lost the cluster, and going on with the last fleet: {}", explained(&error));
            }
            self.0.leave();
            sleep(RETRY_PAUSE).await;
        }
    }

    /// The store's revision, and the key.
    async fn get(&mut self) -> anyhow::Result<(i64, Option<KeyValue>)> {
        let found = self
            .call(|mut kv| async move { kv.range(pb::RangeRequest { key: KEY, ..Default::default() }).await })
            .await?;
        Ok((found.header.map_or(0, |header| header.revision), found.kvs.into_iter().next()))
    }

    /// Whether the key still had this revision. A second try of a write that has succeeded says no.
    async fn replace(&mut self, revision: i64, value: String) -> anyhow::Result<bool> {
        let target_union = Some(pb::compare::TargetUnion::ModRevision(revision));
        let compare = pb::Compare {
            key: KEY,
            target: pb::compare::CompareTarget::Mod.into(),
            target_union,
            ..Default::default()
        };
        let put =
            pb::request_op::Request::RequestPut(pb::PutRequest { key: KEY, value: value.into(), ..Default::default() });
        let txn = pb::TxnRequest {
            compare: vec![compare],
            success: vec![pb::RequestOp { request: Some(put) }],
            failure: Vec::new(),
        };
        let send = |mut kv: KvClient<_>| {
            let txn = txn.clone();
            async move { kv.txn(txn).await }
        };
        Ok(self.call(send).await?.succeeded)
    }

    /// Tries one node after the other, for as long as `--timeout` says.
    async fn call<T, F: Future<Output = Result<tonic::Response<T>, tonic::Status>>>(
        &mut self,
        send: impl Fn(KvClient<crate::cli::channel::Channel>) -> F,
    ) -> anyhow::Result<T> {
        let until = Instant::now() + self.0.target.timeout;
        let mut patience = ATTEMPT_TIMEOUT;
        loop {
            let attempt = async { anyhow::Ok(send(KvClient::new(self.0.channel().await?)).await?.into_inner()) };
            let answered = timeout(patience, attempt).await;
            if answered.is_err() {
                patience *= 2;
            }
            let error = match answered.context("the node does not answer").flatten() {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            let code = error.downcast_ref::<tonic::Status>().map(tonic::Status::code);
            if matches!(code, Some(Code::PermissionDenied | Code::Unauthenticated | Code::InvalidArgument)) {
                return Err(anyhow!("cannot use the key {FLEET_KEY}: {}", explained(&error)));
            }
            self.0.leave();
            if Instant::now() >= until {
                bail!("no node answers ({}). {START}", explained(&error));
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}
