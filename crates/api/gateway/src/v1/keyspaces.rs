//! `/v1/keyspaces`: lists, creates, changes and deletes keyspaces.
//!
//! | request | what it does |
//! |---------|--------------|
//! | `GET /v1/keyspaces` | lists all keyspaces, as the node that answers knows them |
//! | `GET /v1/keyspaces/orders` | shows one keyspace, or all shards of a hashed one |
//! | `POST /v1/keyspaces` `{"name": "orders", "prefix": "/orders/", "replication": "chain", "nodes": 3}` | creates a keyspace, and answers when it can be used at this node |
//! | `POST /v1/keyspaces` `{…, "layout": "hashed", "shards": 4}` | creates a keyspace whose keys are spread over shards by their hashes |
//! | `DELETE /v1/keyspaces/orders` | deletes a keyspace and all its keys |
//! | `POST /v1/keyspaces/orders/shards` `{"shards": 6}` | spreads the keys of a hashed keyspace over another number of shards |
//! | `POST /v1/keyspaces/orders/move` `{"on": [2, 3, 4]}` | moves a keyspace to these nodes; the list shows when it is there |
//! | `POST /v1/keyspaces/orders/compact` `{"revision": n}` | forgets the versions that were superseded by that revision |

use std::num::NonZeroU32;
use std::time::Duration;

use bytes::Bytes;
use quorate_control::swami::{self, Answer, Command, DEFAULT, NewKeyspace, Replication, ReshardStep};
use quorate_kv::{Range, Span};
use quorate_model::NodeId;
use quorate_protocols::abd::Quorums;
use serde::{Deserialize, Serialize};

use super::admin::{submit, unless_refused};
use super::error::{Refused, sentence};
use crate::pages::to_json;
use quorate_frontend::{Call, Error, Frontend, Maintenance, RangeRequest, Request};
use quorate_node::keyspace::{Keyspace, Refusal, RegisterRequest};
use quorate_node::mounts::{LocalBackend, Mount};

/// The path of the list.
pub const PATH: &str = "/v1/keyspaces";

/// How long to wait until a new keyspace can be used. If a request may wait longer than that, its timeout counts instead.
const READY_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The default number of shards of a hashed keyspace, and the largest. Each shard costs a thread, a log and a store on its nodes.
const SHARDS: u32 = 4;
const SHARDS_MAX: u32 = 64;

/// All keyspaces.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeyspaceList {
    /// In the order of their numbers, the default one first.
    pub keyspaces: Vec<KeyspaceRow>,
}

/// A keyspace.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeyspaceRow {
    /// Its number.
    pub keyspace: u32,
    /// Its name.
    pub name: String,
    /// What its keys begin with; bytes that are not UTF-8 are replaced.
    pub prefix: String,
    /// How it is replicated: `chain`, `consensus`, `quorum`, `gossip` or `local`.
    pub replication: String,
    /// The nodes that hold it; if it is a chain, the head first.
    pub nodes: Vec<u32>,
    /// Its revision at the node that answered; `None` if that node does not hold it.
    pub revision: Option<u64>,
    /// Only for a chain: how many members it should have. It grows when there are enough nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wanted_nodes: Option<u32>,
    /// Only for the kind `quorum`: how many of its nodes have to answer a read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_quorum: Option<u32>,
    /// Only for the kind `quorum`: how many of its nodes have to store a write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub write_quorum: Option<u32>,
    /// Which shard of a hashed keyspace it is, if it is one.
    pub shard: Option<ShardRow>,
    /// The nodes that it is moving to, while it moves.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub moves_to: Vec<u32>,
    /// Whether it sleeps: nobody has used it for a while, so no node runs it until the next request.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sleeps: bool,
}

impl KeyspaceRow {
    /// The name that people use: for a shard, the name of the hashed keyspace.
    #[must_use]
    pub fn called(&self) -> &str {
        swami::called(&self.name)
    }
}

/// A shard of a hashed keyspace.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ShardRow {
    /// Its index, counted from 0.
    pub index: u32,
    /// How many shards the keyspace has.
    pub count: u32,
}

/// A request for a new keyspace.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyspaceWish {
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

impl KeyspaceWish {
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

/// A number of shards.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Shards {
    /// How many.
    pub shards: u32,
}

fn shard_count(shards: u32) -> Result<NonZeroU32, Refused> {
    let count = NonZeroU32::new(shards).filter(|count| count.get() <= SHARDS_MAX);
    count.ok_or_else(|| Refused::bad_request(format!("a hashed keyspace has 1 to {SHARDS_MAX} shards")))
}

/// The nodes that a keyspace should move to.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Places {
    /// Their numbers. There are as many replicas as numbers.
    pub on: Vec<u32>,
}

/// A revision.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Revision {
    /// Its number.
    pub revision: u64,
}

/// Answers with all keyspaces, as JSON.
pub(super) async fn list(frontend: &Frontend) -> Result<String, Refused> {
    Ok(to_json(&KeyspaceList { keyspaces: rows(frontend).await? }))
}

/// Answers with one keyspace, or with all shards of a hashed one, as JSON.
pub(super) async fn show(frontend: &Frontend, name: &str) -> Result<String, Refused> {
    let mut keyspaces = rows(frontend).await?;
    keyspaces.retain(|row| row.called() == name || row.name == name);
    if keyspaces.is_empty() {
        return Err(Refused::not_found(format!(
            "there is no keyspace {name}: `quorate keyspace list` or `GET {PATH}` has them"
        )));
    }
    Ok(to_json(&KeyspaceList { keyspaces }))
}

pub(super) async fn rows(frontend: &Frontend) -> Result<Vec<KeyspaceRow>, Refused> {
    let cluster = frontend.topology.decided().await?;
    let members = |number: u32| {
        let chain = cluster.state.chains.get(&number);
        chain.map(|chain| chain.configuration.members().iter().map(|node| node.0).collect::<Vec<_>>())
    };
    let wanted_nodes = |number: u32| cluster.state.chains.get(&number).map(|chain| chain.wanted_len);
    // The store of a spare, or of a node that has left the chain, does not change any more.
    let holds = |nodes: &[u32]| nodes.iter().any(|node| u64::from(*node) == frontend.cluster.member_id);
    let moves_to = |number: u32| {
        let to = cluster.state.moves.get(&number).map(|going| going.to.iter().map(|node| node.0).collect());
        to.unwrap_or_default()
    };
    let mounts = frontend.mounts.all();
    // A node that is catching up has no revision.
    let revision_of = |keyspace: &Keyspace| Some(keyspace.revision().0).filter(|revision| *revision > 0);
    let revision = |number| {
        let mount = mounts.iter().find(|mount| mount.number == number);
        mount.and_then(|mount| match mount.keyspace() {
            Some(keyspace) => revision_of(keyspace),
            None => mount.slept_at.map(|revision| revision.0),
        })
    };
    let nodes: Vec<_> = cluster.state.members(0).iter().map(|node| node.0).collect();
    let default = KeyspaceRow {
        keyspace: 0,
        name: DEFAULT.to_owned(),
        prefix: String::new(),
        replication: cluster.state.default_replication().name().to_owned(),
        revision: holds(&nodes).then(|| revision_of(&frontend.keyspace)).flatten(),
        nodes,
        wanted_nodes: wanted_nodes(0),
        read_quorum: None,
        write_quorum: None,
        shard: None,
        moves_to: moves_to(0),
        sleeps: false,
    };
    let others = cluster.state.keyspaces.iter().map(|(number, keyspace)| {
        let nodes = members(*number).unwrap_or_else(|| keyspace.founders.iter().map(|node| node.0).collect());
        let quorums = keyspace.registers.as_ref().map(|registers| registers.quorums);
        KeyspaceRow {
            keyspace: *number,
            name: keyspace.name.clone(),
            prefix: String::from_utf8_lossy(&keyspace.prefix).into_owned(),
            replication: keyspace.replication.name().to_owned(),
            revision: revision(*number).filter(|_| holds(&nodes)),
            nodes,
            wanted_nodes: wanted_nodes(*number),
            read_quorum: quorums.map(|quorums| quorums.read() as u32),
            write_quorum: quorums.map(|quorums| quorums.write() as u32),
            shard: keyspace.shard.map(|shard| ShardRow { index: shard.index, count: shard.count.get() }),
            moves_to: moves_to(*number),
            sleeps: cluster.state.sleeps(*number),
        }
    });
    Ok(std::iter::once(default).chain(others).collect())
}

/// Creates a keyspace. If this node is part of it, waits until it can be used here.
pub(super) async fn create(frontend: &Frontend, wish: KeyspaceWish) -> Result<String, Refused> {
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
        return Err(super::admin::unexpected_answer());
    };
    // The keyspace exists in any case. If this node is not part of it, there is nothing to wait for.
    let is_ready = tokio::time::timeout(ready_timeout(frontend), are_all_ready(frontend, &name)).await.unwrap_or(false);
    let mut answer = serde_json::json!({ "keyspace": keyspace, "ready": is_ready });
    if let Ok(count @ 1..) = hidden {
        answer["hidden"] = count.into();
    }
    Ok(answer.to_string())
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

fn ready_timeout(frontend: &Frontend) -> Duration {
    READY_TIMEOUT.max(frontend.keyspace.patience())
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

/// Changes the number of shards of a hashed keyspace, and waits for a while until all keys have moved.
pub(super) async fn reshard(frontend: &Frontend, name: &str, shards: u32) -> Result<String, Refused> {
    let wish = Command::Reshard(name.to_owned(), ReshardStep::Wish(shard_count(shards)?));
    let Answer::Done { revision } = submit(frontend, wish).await? else {
        return Err(super::admin::unexpected_answer());
    };
    let is_done = async {
        loop {
            let state = frontend.topology.decided().await.map(|cluster| cluster.state);
            if state.is_ok_and(|state| state.revision >= revision && !state.resharding.contains_key(name)) {
                return true;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let is_done = tokio::time::timeout(ready_timeout(frontend), is_done).await.unwrap_or(false);
    Ok(serde_json::json!({ "ready": is_done }).to_string())
}

/// Deletes a keyspace, and waits until this node has heard of it.
pub(super) async fn delete(frontend: &Frontend, name: String) -> Result<String, Refused> {
    if name == DEFAULT {
        return Err(Refused::bad_request("the default keyspace has all keys that no other has: it stays"));
    }
    check_not_internal(&name)?;
    submit(frontend, Command::Delete(name.clone())).await?;
    let is_gone = async {
        while frontend.mounts.all().iter().any(|mount| mount.called() == name) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let _ = tokio::time::timeout(ready_timeout(frontend), is_gone).await; // the decision stands in any case
    Ok("{}".to_owned())
}

fn check_not_internal(name: &str) -> Result<(), Refused> {
    let why = "keyspaces whose names begin with @ are the cluster's own: they can only be shown and moved";
    if name.starts_with('@') { Err(Refused::bad_request(why)) } else { Ok(()) }
}

/// Forgets old versions of the keys in a keyspace.
pub(super) async fn compact(frontend: &Frontend, name: &str, revision: u64) -> Result<String, Refused> {
    let mounts = frontend.mounts.all();
    if name == DEFAULT {
        return Err(Refused::bad_request(format!(
            "the default keyspace is compacted with `quorate compact {revision}`"
        )));
    }
    let Some(mount) = mounts.iter().find(|mount| mount.name == name) else {
        let shards: Vec<_> = mounts.iter().filter(|mount| mount.called() == name).map(|mount| &*mount.name).collect();
        return Err(match shards[..] {
            [] => Refused::not_found(format!("this node knows no keyspace {name}")),
            _ => Refused::bad_request(format!(
                "each shard of {name} has revisions of its own: name {}",
                shards.join(" or ")
            )),
        });
    };
    if mount.replication == Replication::Quorum {
        return Err(Refused::bad_request(format!("keyspace {name} keeps no versions that could be forgotten")));
    }
    let request = Request::Maintain(mount.number, Maintenance::Compact(quorate_kv::Revision(revision)));
    frontend.gate.answer(&Call::of_node(), request).await.map_err(|error| match error {
        Error::Compacted | Error::FutureRevision => Refused::bad_request(sentence(&error)),
        error => error.into(),
    })?;
    Ok("{}".to_owned())
}
