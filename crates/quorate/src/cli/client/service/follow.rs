//! A copy of the cluster's services that stays current: list the keys, then watch from that revision on.
//!
//! Whatever interrupts the watch, the follower lists the keys again at the next node. One path thus serves a dead node, a compacted
//! revision and a cluster that was restored from a backup.
//!
//! Rejected: resuming the watch at its last revision. That saves one list, but revisions of a restored cluster may repeat.

use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Context, bail};
use bytes::Bytes;
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_etcd_messages::mvccpb::KeyValue;
use quorate_node::parse::prefix_end;
use quorate_service_catalog::stored::{Mirror, SERVICES_PREFIX};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tonic::Code;

use crate::cli::client::nodes::{MESSAGE_BYTES_MAX, Nodes, Watch, explained};
use crate::cli::client::{START, Target};
use pb::kv_client::KvClient;

/// The first and the longest pause between two attempts.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// How many keys to ask for at once.
const PAGE_KEYS: i64 = 1_024;

/// What the follower knows.
#[derive(Default)]
pub(super) struct View {
    pub mirror: Mirror,
    /// Why the copy may be out of date.
    pub outage: Option<String>,
}

/// Keeps a [`View`] current.
pub(super) struct Follower {
    nodes: Nodes,
    view: watch::Sender<View>,
    /// The revision of the last list.
    revision: i64,
}

impl Follower {
    /// Reads all services, and tries for as long as `--timeout` says.
    pub async fn start(target: &Target) -> anyhow::Result<(Self, watch::Receiver<View>)> {
        let (view, views) = watch::channel(View::default());
        let mut follower = Self { nodes: Nodes::new(target), view, revision: 0 };
        let until = Instant::now() + target.timeout;
        loop {
            let Err(error) = follower.list().await else { return Ok((follower, views)) };
            let code = error.downcast_ref::<tonic::Status>().map(tonic::Status::code);
            if matches!(code, Some(Code::PermissionDenied | Code::Unauthenticated | Code::InvalidArgument)) {
                bail!("cannot read the keys with the prefix {SERVICES_PREFIX}: {}", explained(&error));
            }
            if Instant::now() >= until {
                bail!(
                    "cannot read the services ({}). {START}. Without a cluster, say --to or --config",
                    explained(&error)
                );
            }
            follower.nodes.leave();
            sleep(PAUSE_MIN).await;
        }
    }

    /// Follows the cluster for ever.
    pub async fn run(mut self) -> Infallible {
        let mut pause = PAUSE_MIN;
        loop {
            let began = Instant::now();
            let Err(mut error) = self.watch().await;
            if began.elapsed() > PAUSE_MAX {
                pause = PAUSE_MIN;
            }
            loop {
                self.on_outage(&error);
                self.nodes.leave();
                sleep(pause).await;
                pause = (pause * 2).min(PAUSE_MAX);
                match self.list().await {
                    Ok(()) => break,
                    Err(next) => error = next,
                }
            }
            tracing::info!("following the cluster again, from revision {}", self.revision);
        }
    }

    fn on_outage(&self, error: &anyhow::Error) {
        self.view.send_if_modified(|view| {
            let is_news = view.outage.is_none();
            view.outage.get_or_insert_with(|| explained(error));
            is_news
        });
    }

    /// Reads all keys at one revision, and changes the view only when it has them all.
    async fn list(&mut self) -> anyhow::Result<()> {
        let mut client = KvClient::new(self.nodes.channel().await?).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let mut request = pb::RangeRequest {
            key: Bytes::from_static(SERVICES_PREFIX.as_bytes()),
            range_end: prefix_end(SERVICES_PREFIX.as_bytes()),
            limit: PAGE_KEYS,
            ..Default::default()
        };
        let mut mirror = Mirror::default();
        loop {
            let page = timeout(self.nodes.target.timeout, client.range(request.clone())).await;
            let page = match page.context("the node does not answer")? {
                Err(status) if status.code() == Code::OutOfRange && request.limit > 1 => {
                    request.limit /= 2; // somebody has stored long values here
                    continue;
                }
                page => page?.into_inner(),
            };
            if request.revision == 0 {
                request.revision = page.header.map_or(0, |header| header.revision);
            }
            for kv in &page.kvs {
                put(&mut mirror, kv);
            }
            match page.kvs.last() {
                Some(last) if page.more => request.key = [&last.key[..], b"\0"].concat().into(),
                _ => break,
            }
        }
        mirror.inherit(&self.view.borrow().mirror);
        self.revision = request.revision;
        self.view.send_replace(View { mirror, outage: None });
        Ok(())
    }

    /// Applies changes until something goes wrong.
    async fn watch(&mut self) -> anyhow::Result<Infallible> {
        let create = pb::WatchCreateRequest {
            key: Bytes::from_static(SERVICES_PREFIX.as_bytes()),
            range_end: prefix_end(SERVICES_PREFIX.as_bytes()),
            start_revision: self.revision + 1,
            ..Default::default()
        };
        let mut watch = Watch::open(&mut self.nodes, create).await?;
        loop {
            let events = watch.next().await?;
            self.view.send_if_modified(|view| {
                for event in &events {
                    match &event.kv {
                        Some(kv) if event.r#type == 0 => put(&mut view.mirror, kv),
                        Some(kv) => view.mirror.delete(&kv.key),
                        None => {}
                    }
                }
                !events.is_empty()
            });
            if self.view.borrow().mirror.has_left_out() && events.iter().any(|event| event.r#type != 0) {
                bail!("there may be room now for keys that were left out");
            }
        }
    }
}

fn put(mirror: &mut Mirror, kv: &KeyValue) {
    mirror.put(&kv.key, &kv.value, kv.mod_revision.unsigned_abs(), kv.lease);
}
