//! Shows the shards of the engine with their nodes, and adds shards.

use std::sync::Arc;

use quorate_frontend::{Error, Frontend};
use quorate_herd::{Error as HerdError, FIRST_SHARD, Herd, SHARD_COUNT_MAX};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::placement::{chains, in_service};
use crate::{Exception, Workflows, exception, stores};

/// The shards of workflows. A cluster that has never had a workflow has none.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "WorkflowShards")]
pub struct ShardList {
    /// In the order in which they were added.
    pub shards: Vec<ShardRow>,
    /// The nodes in service that head no shard.
    pub spare_nodes: Vec<u32>,
}

/// One shard.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "WorkflowShard")]
pub struct ShardRow {
    /// The name of its keyspace.
    pub name: String,
    /// The number of its keyspace.
    pub keyspace: u32,
    /// The members of its chain. The first is the head, which runs its executions.
    pub nodes: Vec<u32>,
    /// How many of its executions are unfinished, as far as the answering node has heard.
    pub running: u64,
}

impl Workflows {
    /// Lists the shards, and creates none. The caller has checked permissions.
    ///
    /// # Errors
    /// When the cluster or the first shard does not answer.
    pub async fn shards(&self, frontend: &Frontend) -> Result<ShardList, Exception> {
        self.check_role(frontend)?;
        if !stores::exists(frontend, FIRST_SHARD).await.map_err(unread)? {
            return Ok(ShardList::default());
        }
        let running = self.with_herd(|herd| async move { herd.placement.running_by_shard().await }).await?;
        let state = frontend.topology.newest_state().await.map_err(unread)?;
        let rows = chains(&state).zip(running).map(|((name, keyspace, members), running)| ShardRow {
            name,
            keyspace,
            nodes: members.iter().map(|node| node.0).collect(),
            running,
        });
        let shards: Vec<_> = rows.collect();
        let is_spare = |node: &u32| shards.iter().all(|shard| shard.nodes.first() != Some(node));
        let spare_nodes = in_service(&state).map(|node| node.0).filter(is_spare).collect();
        Ok(ShardList { shards, spare_nodes })
    }

    /// Adds shards until there are `count`, by default one for each node in service. The caller has checked permissions.
    ///
    /// # Errors
    /// With the status 409 if the number cannot be had. After any other, the same request may be repeated.
    pub async fn reshard(&self, frontend: &Frontend, count: Option<u32>) -> Result<ShardList, Exception> {
        let before = self.shards(frontend).await?;
        if before.shards.is_empty() {
            let why = "the cluster has no workflows yet: their first use makes a shard for each node, or as many as `shards` in \
                       [workflows] says";
            return Err(refusal(HerdError::Refused(why.to_owned())));
        }
        let state = frontend.topology.newest_state().await.map_err(unread)?;
        let for_each_node = in_service(&state).count().max(before.shards.len()) as u32;
        let count = count.unwrap_or(for_each_node.min(SHARD_COUNT_MAX));
        self.with_herd(|herd| async move { herd.placement.grow(count).await }).await?;
        let unknown = |_| HerdError::Unknown(format!("workflows have {count} shards, which cannot be listed now"));
        self.shards(frontend).await.map_err(unknown).map_err(refusal)
    }

    /// Runs work on the engine's thread. It goes on if the client leaves.
    async fn with_herd<T, Work>(&self, work: impl FnOnce(Herd) -> Work) -> Result<T, Exception>
    where
        T: Send + 'static,
        Work: Future<Output = Result<T, HerdError>> + Send + 'static,
    {
        let room = Arc::clone(&self.0.room).try_acquire_many_owned(crate::REQUEST_KIB_MIN as u32);
        let permit = room.map_err(|_| unread(Error::TooManyRequests))?;
        let engine = self.engine().map_err(|why| refusal(HerdError::Unavailable(why.to_owned())))?;
        let work = work(engine.herd.clone());
        let running = engine.runtime.spawn(async move {
            let _permit = permit;
            work.await
        });
        let cut_off = |_| Err(HerdError::Unknown("the request was cut off".to_owned()));
        running.await.unwrap_or_else(cut_off).map_err(refusal)
    }
}

fn unread(error: Error) -> Exception {
    exception(&error.of_read())
}

fn refusal(error: HerdError) -> Exception {
    match error {
        HerdError::Refused(why) => Exception::new(409, "ConflictException", why),
        HerdError::Unavailable(why) => Exception::new(503, "ServiceUnavailable", why),
        HerdError::Unknown(why) => Exception::new(500, "InternalFailure", why),
    }
}
