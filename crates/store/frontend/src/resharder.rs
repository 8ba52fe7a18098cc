//! The resharder: when the number of shards of a hashed keyspace changes, the leader of its first shard moves keys
//! between the shards. If that node fails, the next leader continues (`mounts/reshard` explains how, and why that is
//! safe).
//!
//! The resharder reaches each shard with ordinary requests, which are forwarded to the node that has the shard.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_control::swami::{self, ReshardStep};
use quorate_kv::share::{Copied, Leaving, Page};
use quorate_kv::{Answer, Reshard};
use quorate_node::keyspace::Directory;
use quorate_node::mounts::{Shards, reshard};
use tokio::sync::watch;

use crate::cluster::Topology;
use crate::error::Error;
use crate::request::{Fits, Reply, Request, ReshardRequest, Shard, typed};
use crate::route::Router;

/// How much larger than a client's request a resharder's request may be: by one value, and by the remembered answer to
/// a command with an operation id.
pub(crate) const RESHARD_BYTES_MAX: usize = 4 << 20;
/// The pause before the resharder checks again whether there are keys to move, or repeats a step that failed.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Moves keys between the shards of hashed keyspaces; see the module.
#[derive(Clone)]
pub struct Resharder {
    pub(crate) topology: Arc<Topology>,
    pub(crate) router: Arc<Router>,
}

impl Resharder {
    /// Moves keys whenever this node leads the first shard of a keyspace that changes, until the node shuts down. One gateway of each node
    /// runs this.
    pub fn run(&self, directory: watch::Receiver<Directory>) -> BoxFuture<'static, ()> {
        Box::pin(self.clone().follow(directory))
    }

    async fn follow(self, mut directory: watch::Receiver<Directory>) {
        let mut last_error = String::new();
        loop {
            let state = directory.borrow_and_update().state.clone();
            for name in state.resharding.keys() {
                if self.leads(name).await
                    && let Err(error) = self.move_keys(&mut directory, name).await
                    && last_error != error.to_string()
                {
                    last_error = error.to_string();
                    tracing::info!(
                        "the shards of {name} do not have their keys yet, and are asked again: {last_error}"
                    );
                }
            }
            if state.resharding.is_empty() {
                if directory.changed().await.is_err() {
                    return;
                }
            } else {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }

    /// Whether this node is the leader of the first shard.
    async fn leads(&self, name: &str) -> bool {
        let is_first = |shard: quorate_model::hash::Shard| shard.index == 0;
        let mounts = self.topology.mounts.all();
        let first = mounts.iter().find(|mount| mount.called() == name && mount.shard.is_some_and(is_first));
        let Some(keyspace) = first.and_then(|mount| mount.keyspace()) else { return false };
        self.topology.orders(keyspace).await
    }

    async fn move_keys(&self, directory: &mut watch::Receiver<Directory>, name: &str) -> Result<(), Error> {
        let claim = self.decide(name, ReshardStep::Claim).await?;
        let known = directory.wait_for(|directory| directory.state.revision >= claim).await;
        let state = known.map_err(|_| Error::Stopped)?.state.clone();
        let resharding = state.resharding.get(name).copied().filter(|resharding| resharding.claim == claim);
        let resharding = resharding.ok_or(Error::ReshardedByAnother)?;
        let shards = state.keyspaces.iter().filter(|(_, keyspace)| keyspace.called() == name);
        let mut numbers: Vec<_> =
            shards.filter_map(|(number, keyspace)| Some((keyspace.shard?.index, *number))).collect();
        numbers.sort_unstable();
        let numbers = numbers.into_iter().map(|(_, number)| number).collect();
        reshard::run(&Attempt { resharder: self, name, claim, numbers }, resharding).await
    }

    async fn decide(&self, name: &str, step: ReshardStep) -> Result<u64, Error> {
        let command = swami::Command::Reshard(name.to_owned(), step);
        let decided: Result<u64, swami::Refusal> = typed(self.topology.decide(command).await?)?;
        decided.map_err(|refusal| {
            tracing::debug!(%refusal, "the `_system` log refused a step of the resharder of {name}");
            Error::ReshardedByAnother
        })
    }
}

/// One attempt to move the keys of a keyspace.
struct Attempt<'f> {
    resharder: &'f Resharder,
    name: &'f str,
    claim: u64,
    /// The number of each shard's keyspace, by its index.
    numbers: Vec<u32>,
}

impl Attempt<'_> {
    async fn ask<T: Fits<Reply>>(&self, shard: u32, request: ReshardRequest) -> Result<T, Error> {
        let number = *self.numbers.get(shard as usize).ok_or(Error::NoLeader)?;
        let shard = Shard { number, count: self.numbers.len() as u32 };
        self.resharder.router.ask(Request::Reshard(shard, request)).await
    }
}

impl Shards for Attempt<'_> {
    type Error = Error;

    async fn order(&self, shard: u32, order: Reshard) -> Result<bool, Error> {
        let answer: Answer = self.ask(shard, ReshardRequest::Order(self.claim, order)).await?;
        typed(answer.outcome?)
    }

    async fn leaving(&self, leaving: Leaving, copied: Copied) -> Result<Page, Error> {
        self.ask(leaving.from.index, ReshardRequest::Leaving(leaving, copied)).await
    }

    async fn decide(&self, step: ReshardStep) -> Result<(), Error> {
        self.resharder.decide(self.name, step).await.map(drop)
    }
}
