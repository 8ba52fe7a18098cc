//! Internal keyspaces as the shards of the engine. Each is a chain, so every member answers reads, and a new head takes over in a fraction
//! of a second.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_control::settings::Setting;
use quorate_control::swami::Replication;
use quorate_control::swami::roles::Roles;
use quorate_frontend::{Error, Frontend, Internal};
use quorate_herd::{Cluster, Error as HerdError, Store, Subscriptions};
use quorate_kv::{Event, Revision, Span, Txn, TxnDone};
use quorate_runtime::clock;
use quorate_spans::{Context, Tracer};

pub(crate) struct NodeCluster {
    pub frontend: Frontend,
    pub shard_count: Option<u32>,
    pub stuck_after: Duration,
    pub subscriptions: Subscriptions,
    pub tracer: Option<Arc<Tracer>>,
}

struct Shard(Internal);

impl Cluster for NodeCluster {
    fn open<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Arc<dyn Store>, HerdError>> {
        Box::pin(async move {
            let internal =
                self.frontend.internals.open(name, Replication::Chain).await.map_err(|error| match error {
                    Error::NotUpgraded => HerdError::Refused(error.to_string()),
                    error => HerdError::Unavailable(error.to_string()),
                })?;
            Ok(Arc::new(Shard(internal)) as Arc<dyn Store>)
        })
    }

    fn add<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), HerdError>> {
        Box::pin(crate::placement::found(&self.frontend, name))
    }

    fn until_exists<'a>(&'a self, name: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(until_exists(&self.frontend, name))
    }

    fn shard_count(&self) -> u32 {
        let state = Arc::clone(&self.frontend.mounts.directory().borrow().state);
        let with_role = state.nodes.keys().filter(|node| state.node_roles(**node).roles.has(Roles::WORKFLOW));
        self.shard_count.unwrap_or_else(|| with_role.count() as u32)
    }

    fn retention(&self) -> Option<Duration> {
        self.frontend.mounts.directory().borrow().state.settings.time(Setting::WorkflowRetention)
    }

    fn stuck_after(&self) -> Duration {
        self.stuck_after
    }

    fn level(&self) -> u32 {
        self.frontend.mounts.directory().borrow().state.level
    }

    fn subscriptions(&self) -> &Subscriptions {
        &self.subscriptions
    }

    fn trace_parent(&self, of_starter: Option<&str>) -> Option<String> {
        let context = self.tracer.as_ref()?.sample(of_starter.and_then(|header| Context::parse(header.as_bytes())));
        // A trace that is not recorded is passed on as it is, and so needs the id of some span.
        Some(if context.span == 0 && !context.is_sampled { context.child() } else { context }.to_string())
    }

    fn now(&self) -> u64 {
        clock::wall_ms()
    }

    fn monotonic_ms(&self) -> u64 {
        clock::steered().0 / 1_000_000
    }
}

/// Whether the cluster has a store with this name. This node may not have heard of a new one, so only the `_system` log can say no.
pub(crate) async fn exists(frontend: &Frontend, name: &str) -> Result<bool, Error> {
    if frontend.internals.existing(name).is_some() {
        return Ok(true);
    }
    Ok(frontend.topology.newest_state().await?.keyspaces.values().any(|keyspace| keyspace.name == name))
}

pub(crate) async fn until_exists(frontend: &Frontend, name: &str) {
    let mut mounts = frontend.mounts.changes();
    if mounts.wait_for(|mounts| mounts.iter().any(|mount| mount.name == name)).await.is_err() {
        std::future::pending().await // the node stops
    }
}

impl Store for Shard {
    fn txn(&self, txn: Txn) -> BoxFuture<'_, Result<(Revision, TxnDone), HerdError>> {
        Box::pin(async { self.0.txn(txn).await.map_err(classified) })
    }

    fn changes(&self, span: Span, from: Revision) -> BoxFuture<'_, Result<Option<(Revision, Vec<Event>)>, HerdError>> {
        Box::pin(async move {
            match self.0.changes(span, from).await {
                Err(Error::Compacted) => Ok(None),
                changes => changes.map(Some).map_err(classified),
            }
        })
    }

    fn compact(&self, revision: Revision) -> BoxFuture<'_, Result<(), HerdError>> {
        Box::pin(async move { self.0.compact(revision).await.map_err(classified) })
    }

    fn orders_here(&self) -> BoxFuture<'_, bool> {
        Box::pin(self.0.orders_here())
    }
}

/// What an error of the frontend says about the request's effect, and about trying again.
pub(crate) fn classified(error: Error) -> HerdError {
    let text = error.to_string();
    match error {
        Error::TimedOut | Error::KeyspaceTimedOut(_) | Error::UnexpectedReply => HerdError::Unknown(text),
        Error::NoLeader
        | Error::KeyspaceLeaderless(_)
        | Error::TooManyRequests
        | Error::OverRate { .. }
        | Error::TooManyOperationIds
        | Error::LogFull
        | Error::KeysMoved
        | Error::Stopped
        | Error::Removed
        | Error::Unhealthy
        | Error::Corrupt => HerdError::Unavailable(text),
        _ => HerdError::Refused(text),
    }
}
