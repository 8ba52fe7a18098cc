//! `/v1/keyspaces`: lists, creates, changes and deletes keyspaces.

mod create;

pub use create::KeyspaceOptions;
use create::{CreatedKeyspace, create};
use std::num::NonZeroU32;
use std::time::Duration;

use quorate_control::swami::{self, Answer, Command, DEFAULT, Replication, ReshardStep};
use quorate_model::NodeId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::admin::submit;
use super::admin::{Decided, execute};
use super::content::{Empty, Reply, Served};
use super::parameter::{KEYSPACE_NAME, in_path};
use super::permission::Needs;
use super::route::Rate;
use super::route::routes;
use crate::refusal::{Code, Refused, sentence};
use quorate_control::auth::Resource;
use quorate_frontend::{Call, Error, Frontend, Maintenance, Request};
use quorate_node::keyspace::Keyspace;

/// The path of the list.
pub const PATH: &str = "/v1/keyspaces";

/// How long to wait until a new keyspace can be used. If a request may wait longer than that, its timeout counts instead.
const READY_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The default number of shards of a hashed keyspace, and the largest. Each shard costs a thread, a log and a store on its nodes.
const SHARDS: u32 = 4;
const SHARDS_MAX: u32 = 64;

routes! {
    |services, name, head, body|

    /// List keyspaces.
    listKeyspaces: GET "/v1/keyspaces" -> KeyspaceList {
        needs: Needs::List(Resource::Keyspace),
        run: list(services.frontend()),
    }

    /// Make a keyspace.
    ///
    /// Gives all keys that begin so a log and a store of their own, replicated as wished for. What was there under these keys is hidden until
    /// the keyspace is deleted, so that is refused with 409 if there is anything, unless `hide_existing` says that it is meant.
    createKeyspace: POST "/v1/keyspaces" (KeyspaceOptions) -> CreatedKeyspace {
        needs: Needs::Login,
        run: create(services, body.json().await?),
        example: r#"{"name": "orders", "prefix": "/orders/", "replication": "chain", "layout": "hashed", "shards": 2}"#,
        answer_examples: &[r#"{"keyspace": 1, "ready": true}"#],
    }

    /// Show a keyspace.
    ///
    /// Of a hashed one all shards.
    showKeyspace: GET "/v1/keyspaces/{name}" -> KeyspaceList {
        needs: Needs::SeeKeyspace,
        run: show(services.frontend(), name),
        parameters: &[KEYSPACE_NAME],
    }

    /// Delete a keyspace and all that is in it.
    deleteKeyspace: DELETE "/v1/keyspaces/{name}" -> Empty {
        needs: Needs::ChangeKeyspace,
        run: delete(services.frontend(), name.to_owned()),
        parameters: &[KEYSPACE_NAME],
    }

    /// Let a keyspace be on other nodes.
    ///
    /// It is used meanwhile. The list of keyspaces has `moves_to` until it is there.
    moveKeyspace: POST "/v1/keyspaces/{name}/move" (Places) -> Decided {
        needs: Needs::ChangeKeyspace,
        run: move_to(services.frontend(), name, body.json().await?),
        parameters: &[KEYSPACE_NAME],
        example: r#"{"on": [1]}"#,
    }

    /// Spread a hashed keyspace over another number of shards.
    ///
    /// Requests go on meanwhile, and only keys whose shard changes move.
    reshardKeyspace: POST "/v1/keyspaces/{name}/shards" (Shards) -> Resharded {
        needs: Needs::ChangeKeyspace,
        run: reshard(services.frontend(), name, body.json().await?),
        parameters: &[KEYSPACE_NAME],
        example: r#"{"shards": 3}"#,
        answer_examples: &[r#"{"ready": true}"#],
    }

    /// Forget old versions of a keyspace's keys.
    compactKeyspace: POST "/v1/keyspaces/{name}/compact" (Revision) -> Empty {
        needs: Needs::ChangeKeyspace,
        run: compact(services.frontend(), name, body.json().await?),
        rate: Rate::Free,
        parameters: &[in_path("name", "The name of the keyspace; of a hashed one that of a shard.").example("orders:0")],
        example: r#"{"revision": 1}"#,
    }
}

/// All keyspaces.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct KeyspaceList {
    /// In the order of their numbers, the default one first.
    pub keyspaces: Vec<KeyspaceRow>,
}

/// A keyspace.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct KeyspaceRow {
    /// Its number.
    pub keyspace: u32,
    /// Its name.
    pub name: String,
    /// What its keys begin with; bytes that are not UTF-8 are replaced.
    pub prefix: String,
    /// How it is replicated: `chain`, `consensus`, `quorum`, `gossip` or `local`.
    #[schemars(extend("enum" = ["chain", "consensus", "quorum", "gossip", "local"]))]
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
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ShardRow {
    /// Its index, counted from 0.
    pub index: u32,
    /// How many shards the keyspace has.
    pub count: u32,
}

/// A number of shards.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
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
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Places {
    /// Their numbers. There are as many replicas as numbers.
    pub on: Vec<u32>,
}

/// A revision.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Revision {
    /// Its number.
    pub revision: u64,
}

#[derive(Serialize, JsonSchema)]
struct Resharded {
    /// Whether all keys are where they belong already.
    ready: bool,
}

async fn list(frontend: &Frontend) -> Served<KeyspaceList> {
    Ok(Reply::of(&KeyspaceList { keyspaces: rows(frontend).await? }))
}

async fn show(frontend: &Frontend, name: &str) -> Served<KeyspaceList> {
    let mut keyspaces = rows(frontend).await?;
    keyspaces.retain(|row| row.called() == name || row.name == name);
    if keyspaces.is_empty() {
        return Err(Refused(
            Code::NoSuchKeyspace,
            format!("there is no keyspace {name}: `quorate keyspace list` or `GET {PATH}` has them"),
        ));
    }
    Ok(Reply::of(&KeyspaceList { keyspaces }))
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

fn ready_timeout(frontend: &Frontend) -> Duration {
    READY_TIMEOUT.max(frontend.keyspace.patience())
}

async fn move_to(frontend: &Frontend, name: &str, Places { on }: Places) -> Served<Decided> {
    execute(frontend, Command::Move { name: name.to_owned(), to: on.into_iter().map(NodeId).collect() }).await
}

/// Changes the number of shards of a hashed keyspace, and waits for a while until all keys have moved.
async fn reshard(frontend: &Frontend, name: &str, Shards { shards }: Shards) -> Served<Resharded> {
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
    Ok(Reply::of(&Resharded { ready: is_done }))
}

/// Deletes a keyspace, and waits until this node has heard of it.
async fn delete(frontend: &Frontend, name: String) -> Served<Empty> {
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
    Ok(Reply::done())
}

fn check_not_internal(name: &str) -> Result<(), Refused> {
    let why = "keyspaces whose names begin with @ are the cluster's own: they can only be shown and moved";
    if name.starts_with('@') { Err(Refused::bad_request(why)) } else { Ok(()) }
}

/// Forgets old versions of the keys in a keyspace.
async fn compact(frontend: &Frontend, name: &str, Revision { revision }: Revision) -> Served<Empty> {
    let mounts = frontend.mounts.all();
    if name == DEFAULT {
        return Err(Refused::bad_request(format!(
            "the default keyspace is compacted with `quorate compact {revision}`"
        )));
    }
    let Some(mount) = mounts.iter().find(|mount| mount.name == name) else {
        let shards: Vec<_> = mounts.iter().filter(|mount| mount.called() == name).map(|mount| &*mount.name).collect();
        return Err(match shards[..] {
            [] => Refused(Code::NoSuchKeyspace, format!("this node knows no keyspace {name}")),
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
        Error::Compacted => Refused::bad_request(sentence(&error)),
        error => error.into(),
    })?;
    Ok(Reply::done())
}
