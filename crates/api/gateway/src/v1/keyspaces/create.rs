//! The request for a new keyspace: its checks, and the wait until the keyspace can be used.

use super::{POLL_INTERVAL, SHARDS, check_not_internal, ready_timeout, shard_count};
use crate::refusal::Refused;
use crate::service::Services;
use crate::v1::admin::unless_refused;
use crate::v1::content::{Reply, Served};
use bytes::Bytes;
use quorate_control::swami::{Answer, NewKeyspace, Replication};
use quorate_frontend::auth::Action;
use quorate_frontend::{Call, Frontend, RangeRequest};
use quorate_kv::{Range, Span};
use quorate_model::NodeId;
use quorate_node::keyspace::{Refusal, RegisterRequest};
use quorate_node::mounts::{LocalBackend, Mount};
use quorate_protocols::abd::Quorums;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::num::NonZeroU32;

/// A request for a new keyspace.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct KeyspaceOptions {
    /// Its name.
    pub name: String,
    /// What its keys begin with.
    pub prefix: String,
    /// `chain`, `consensus`, `quorum`, `gossip` or `local`.
    pub replication: String,
    /// How many nodes hold it; by default 1 for `local` and 3 for all others.
    pub nodes: Option<u32>,
    /// Which nodes hold it; by default those with the fewest keyspaces.
    #[serde(default)]
    pub on: Vec<u32>,
    /// `ordered` keeps its keys together; `hashed` spreads them over shards by their hashes.
    #[schemars(extend("enum" = ["ordered", "hashed"]))]
    pub layout: Option<String>,
    /// The number of shards of a hashed keyspace; by default 4.
    pub shards: Option<u32>,
    /// Only for the kind `quorum`: how many of its nodes have to answer a read; by default as few as still see each write.
    pub read_quorum: Option<u32>,
    /// Only for the kind `quorum`: how many of its nodes have to store a write; by default as few as each read still sees.
    pub write_quorum: Option<u32>,
    /// Whether it may hide keys that already exist under its prefix, until it is deleted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hide_existing: bool,
}

impl KeyspaceOptions {
    fn quorums(&self, replication: Replication, node_count: u32) -> Result<Option<Quorums>, Refused> {
        if self.read_quorum.or(self.write_quorum).is_none() {
            return Ok(None);
        }
        if replication != Replication::Quorum {
            return Err(Refused::bad_request("only a keyspace of the kind `quorum` has quorums to set"));
        }
        let least =
            |other: Option<u32>| node_count.saturating_add(1).saturating_sub(other.unwrap_or_default()) as usize;
        let read = self.read_quorum.map_or_else(|| least(self.write_quorum), |read| read as usize);
        let write = self.write_quorum.map_or_else(|| least(self.read_quorum), |write| write as usize);
        let quorums = Quorums::new(read, write, node_count as usize);
        quorums.map(Some).map_err(|error| Refused::bad_request(error.to_string()))
    }

    /// Refuses lists of nodes that contradict themselves. The cluster checks everything else about the nodes.
    fn check_nodes(&self, replication: Replication, node_count: u32) -> Result<(), Refused> {
        let is_twice = (1..self.on.len()).any(|at| self.on[..at].contains(&self.on[at]));
        let why = match replication {
            Replication::Local if node_count != 1 => "a keyspace of the kind `local` is on one node".to_owned(),
            _ if is_twice => "the keyspace is to be on one node twice: name each once".to_owned(),
            _ if !self.on.is_empty() && self.on.len() != node_count as usize => {
                format!("{} nodes are named for a keyspace on {node_count}: name them all, or none", self.on.len())
            }
            _ => return Ok(()),
        };
        Err(Refused::bad_request(why))
    }

    fn shard_count(&self) -> Result<Option<NonZeroU32>, Refused> {
        let why = match (self.layout.as_deref(), self.shards) {
            (None | Some("ordered"), None) => return Ok(None),
            (None | Some("ordered"), Some(_)) => {
                "only a keyspace with the layout `hashed` has shards: choose that, or leave out their number".to_owned()
            }
            (Some("hashed"), count) => return shard_count(count.unwrap_or(SHARDS)).map(Some),
            (Some(other), _) => format!("there is no layout `{other}`: it is `ordered` or `hashed`"),
        };
        Err(Refused::bad_request(why))
    }
}

#[derive(Serialize, JsonSchema)]
pub(super) struct CreatedKeyspace {
    /// Its number.
    keyspace: u32,
    /// Whether the node that was asked serves its keys already.
    ready: bool,
    /// How many keys were there and are hidden; missing if none.
    #[serde(skip_serializing_if = "Option::is_none")]
    hidden: Option<u64>,
}

/// Creates a keyspace. If this node is part of it, waits until it can be used here.
pub(super) async fn create(services: &Services, wish: KeyspaceOptions) -> Served<CreatedKeyspace> {
    services.authorize(Action::CreateKeyspace(&wish.name, &wish.prefix)).await?;
    let frontend = services.frontend();
    let kinds =
        [Replication::Chain, Replication::Consensus, Replication::Quorum, Replication::Gossip, Replication::Local];
    let Some(replication) = kinds.into_iter().find(|kind| kind.name() == wish.replication) else {
        let why = "it is `chain`, `consensus`, `quorum`, `gossip` or `local`";
        return Err(Refused::bad_request(format!("there is no replication `{}`: {why}", wish.replication)));
    };
    let count = if replication == Replication::Local { 1 } else { 3 };
    check_not_internal(&wish.name)?;
    let shard_count = wish.shard_count()?;
    let nodes: Vec<_> = wish.on.iter().copied().map(NodeId).collect();
    let node_count = wish.nodes.unwrap_or(if nodes.is_empty() { count } else { nodes.len() as u32 });
    wish.check_nodes(replication, node_count)?;
    let quorums = wish.quorums(replication, node_count)?;
    let hidden = hidden_count(frontend, &Bytes::from(wish.prefix.clone())).await;
    if !wish.hide_existing && hidden.as_ref().map_or(true, |count| *count > 0) {
        let (count, prefix) = (hidden?, &wish.prefix);
        let why = format!(
            "{count} keys begin with {prefix} already, and would be hidden until the keyspace is deleted: delete them first, or say that \
             this is meant with `--hide-existing`, or `\"hide_existing\": true`. Locks with this prefix would be lost to their holders"
        );
        return Err(Refused::conflict(why));
    }
    let name = wish.name;
    let wish =
        NewKeyspace { nodes, shard_count, quorums, ..NewKeyspace::new(&*name, wish.prefix, replication, node_count) };
    let Answer::Created { keyspace } = unless_refused(frontend.topology.create(wish).await?)? else {
        return Err(crate::v1::admin::unexpected_answer());
    };
    // The keyspace exists in any case. If this node is not part of it, there is nothing to wait for.
    let is_ready = tokio::time::timeout(ready_timeout(frontend), are_all_ready(frontend, &name)).await.unwrap_or(false);
    Ok(Reply::of(&CreatedKeyspace { keyspace, ready: is_ready, hidden: hidden.ok().filter(|count| *count > 0) }))
}

/// How many keys a keyspace with `prefix` would hide: those that begin with it and are in no keyspace with a longer prefix.
async fn hidden_count(frontend: &Frontend, prefix: &Bytes) -> Result<u64, Refused> {
    let mounts = frontend.mounts.all();
    let mut within: Vec<_> = mounts.iter().map(|mount| &mount.prefix).filter(|its| its.starts_with(prefix)).collect();
    if prefix.is_empty() || within.contains(&prefix) {
        return Ok(0); // the cluster refuses such a keyspace
    }
    within.sort_unstable();
    let (mut from, mut count) = (Some(prefix.clone()), 0);
    for span in within.into_iter().map(|inner| Some(Span::prefix(inner.clone()))).chain([None]) {
        let Some(start) = from else { break };
        // The keys before the next of those keyspaces, or all keys that are left.
        let gap = match (&span, Span::prefix(prefix.clone())) {
            (Some(span), _) => Span::Range(start.clone(), span.start().clone()),
            (None, Span::Range(_, end)) => Span::Range(start.clone(), end),
            (None, _) => Span::From(start.clone()),
        };
        if !gap.is_empty() {
            let request = RangeRequest::new(Range { count_only: true, ..Range::of(gap) });
            count += frontend.keys.range_whole(&Call::of_node(), request).await?.found.count;
        }
        from = match span {
            Some(Span::Range(_, end)) => Some(end.max(start)),
            _ => None,
        };
    }
    Ok(count)
}

/// Waits until the keyspace, or each of its shards, is open and served at this node. Returns `false` if this node is not part of one.
async fn are_all_ready(frontend: &Frontend, name: &str) -> bool {
    let is_open = |mount: &Mount| mount.called() == name && mount.is_open;
    let mut mounts = frontend.mounts.all();
    while !mounts.iter().any(is_open) {
        tokio::time::sleep(POLL_INTERVAL).await;
        mounts = frontend.mounts.all();
    }
    for mount in mounts.iter() {
        if is_open(mount) && !is_ready(frontend, mount.number).await {
            return false;
        }
    }
    true
}

/// Waits until this node serves the open keyspace. Returns `false` at once if this node is not part of it.
async fn is_ready(frontend: &Frontend, number: u32) -> bool {
    let made = async || {
        let cluster = frontend.topology.decided().await.ok()?;
        let made = cluster.state.keyspaces.get(&number)?;
        let is_founder = made.founders.iter().any(|node| u64::from(node.0) == frontend.cluster.member_id);
        Some((made.replication, is_founder))
    };
    loop {
        let (replication, is_founder) = made().await.unzip();
        if is_founder == Some(false) && replication != Some(Replication::Chain) {
            return false;
        }
        let mounts = frontend.mounts.all();
        let mount = mounts.iter().find(|mount| mount.number == number);
        let ready = match mount.and_then(|mount| mount.backend.as_ref()) {
            Some(LocalBackend::Store(keyspace)) => keyspace.read(Vec::new()).await.map(drop),
            Some(LocalBackend::Registers(registers)) => {
                registers.ask(RegisterRequest::Read(Bytes::new())).await.map(drop)
            }
            None => Err(Refusal::Stopped),
        };
        match ready {
            Ok(()) => return true,
            Err(Refusal::NotMember) if is_founder != Some(true) => return false, // other nodes hold it
            Err(_) => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
