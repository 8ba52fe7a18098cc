//! The members of each chain as the node that answers knows them, and that node's own place in it.

use futures_util::future::join_all;
use quorate_control::swami::{Harm, Picture, Wanted};
use quorate_model::{Feature, NodeId};
use quorate_protocols::chain::Place;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use std::collections::BTreeMap;

use crate::refusal::Refused;
use quorate_frontend::Frontend;
use quorate_node::keyspace::{Cluster, Own};
use quorate_node::mounts::Mount;

/// The cluster, as one node knows it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ChainList {
    /// The node that answered.
    pub asked: u32,
    /// How many changes of the cluster that node knows.
    pub revision: u64,
    /// The members of the `_system` log, which decides on the members of all chains.
    pub system: Vec<u32>,
    /// Whether the node that answered is one of them, and cannot vote because it has lost its data.
    #[serde(default)]
    pub has_lost_vote: bool,
    /// All nodes that are registered.
    pub nodes: Vec<RegisteredRow>,
    /// All chains.
    pub chains: Vec<ChainRow>,
    /// The voters of the default keyspace, if it is of the kind `consensus`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub voters: Option<VotersRow>,
    /// The nodes and links that are in trouble.
    #[serde(flatten)]
    pub picture: PictureRows,
}

/// The nodes and links that are in trouble, as the node that decides on members sees them.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PictureRows {
    /// The nodes that writes do without, as far as they can.
    pub unfit: Vec<UnfitRow>,
    /// The pairs of nodes whose messages go through a third one.
    pub detours: Vec<[u32; 2]>,
}

/// A node that is in trouble, or on probation.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct UnfitRow {
    /// Its number.
    pub node: u32,
    /// `stopping`, `full_disk`, `hanging_disk`, `slow_disk`, `links`, `silence`, `no_progress` or `distance`. Later releases may add more.
    pub trouble: String,
    /// Whether something is broken, or was lately.
    pub is_fault: bool,
    /// Whether no write gets past the node.
    pub halts: bool,
    /// What is the matter and what to do, for people.
    pub message: String,
}

impl PictureRows {
    fn of(picture: &Picture) -> Self {
        let unfit = picture.by_node().into_iter().map(|(NodeId(node), unfit)| UnfitRow {
            node,
            trouble: unfit.trouble.name().to_owned(),
            is_fault: unfit.is_fault(),
            halts: unfit.harm() == Harm::Halt,
            message: format!("Node {node} {unfit}. {}", unfit.advice()),
        });
        Self { unfit: unfit.collect(), detours: picture.detours.iter().map(|(one, other)| [one.0, other.0]).collect() }
    }

    /// Whether no write gets past `node`.
    pub(crate) fn halts(&self, node: u32) -> bool {
        self.unfit.iter().any(|unfit| unfit.node == node && unfit.halts)
    }
}

/// The voters of a default keyspace of the kind `consensus`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct VotersRow {
    /// Their numbers.
    pub nodes: Vec<u32>,
    /// The voter that has last reported that it leads.
    pub leader: Option<u32>,
}

/// A registered node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RegisteredRow {
    /// Its number.
    pub node: u32,
    /// Its address for other nodes.
    pub peer: String,
    /// Its address for clients.
    pub client: String,
    /// What it is registered for: `in service`, `draining` or `leaving`.
    #[schemars(extend("enum" = ["in service", "draining", "leaving"]))]
    pub wanted: String,
    /// The revision of the cluster at which it was added.
    pub added: Option<u64>,
}

/// A chain.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ChainRow {
    /// The number of its keyspace.
    pub keyspace: u32,
    /// How many members it should have.
    pub wanted: u32,
    /// How many members it keeps at least: writes wait rather than go to fewer disks.
    #[serde(default)]
    pub least_copies: u32,
    /// Whether writes wait because a member has lost its data, and too few are left.
    #[serde(default)]
    pub held: bool,
    /// How many joins and leaves led to its present members.
    pub prefix_len: u64,
    /// Its members, head first.
    pub members: Vec<MemberRow>,
    /// The node that is receiving a copy of the data before it joins.
    pub joiner: Option<u32>,
    /// Whether the joiner has a whole copy, and follows from afar.
    #[serde(default)]
    pub is_followed: bool,
    /// The node whose swami decides on its members, as far as is known.
    pub swami: Option<u32>,
    /// The place of the node that answered in this chain.
    pub own: OwnRow,
}

/// A member of a chain.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct MemberRow {
    /// Its number.
    pub node: u32,
}

/// The place in a chain of the node that answered.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct OwnRow {
    /// The length of the configuration prefix that the node acts on.
    pub acts_on: u64,
    /// Its place: `member`, `joiner` or `none`.
    #[schemars(extend("enum" = ["member", "joiner", "none"]))]
    pub standing: String,
    /// Whether it knows its place and its neighbours, and may read: under a lease, or by asking them.
    pub serving: bool,
    /// The time that is left of its lease, in milliseconds.
    pub lease_ms: u64,
    /// The last index of its log.
    pub last: u64,
    /// The last index that it knows to be committed.
    pub committed: u64,
    /// The round trip to the node that decides on the members, in milliseconds.
    #[serde(default)]
    pub round_trip_ms: u64,
    /// How long a sync of its disk takes at present, in milliseconds.
    #[serde(default)]
    pub sync_ms: u64,
    /// What keeps it from its place, if anything does.
    // With `null` first, the schema keeps it also where a row that may be missing is flattened into another.
    #[schemars(extend("type" = ["null", "string"]))]
    pub trouble: Option<String>,
}

/// What this node knows.
pub(crate) async fn known(frontend: &Frontend) -> Result<ChainList, Refused> {
    let cluster = frontend.topology.decided().await?;
    let mounts = frontend.mounts.all();
    let owns = join_all(mounts.iter().map(own_in)).await.into_iter().flatten().collect();
    Ok(ChainList::of(frontend.cluster.me(), &cluster, &owns))
}

async fn own_in(mount: &Mount) -> Option<(u32, Own)> {
    let own = mount.keyspace()?.own().await.ok()?;
    Some((mount.number, *own))
}

impl ChainRow {
    /// Its members and its joiner, each with the name of its place.
    pub(crate) fn places(&self) -> impl Iterator<Item = (u32, &'static str)> {
        let place = |at: usize| match (at, self.members.len()) {
            (_, 1) => "alone",
            (0, _) => "head",
            (at, count) if at + 1 == count => "tail",
            _ => "middle",
        };
        let members = self.members.iter().enumerate().map(move |(at, member)| (member.node, place(at)));
        members.chain(self.joiner.map(|node| (node, "joiner")))
    }
}

impl OwnRow {
    /// The row of a node on which the keyspace's loop does not run.
    pub(crate) fn absent() -> Self {
        Self { standing: "none".to_owned(), ..Self::default() }
    }
}

impl ChainList {
    /// The place of each registered node in the default keyspace, by the node's number.
    #[must_use]
    pub fn places(&self) -> BTreeMap<u32, &'static str> {
        let spares = self.nodes.iter().map(|registered| (registered.node, "spare"));
        let mut places: BTreeMap<_, _> = spares.collect();
        match &self.voters {
            Some(VotersRow { nodes, leader }) => {
                places.extend(
                    nodes.iter().map(|node| (*node, if *leader == Some(*node) { "leader" } else { "follower" })),
                );
            }
            None => {
                let chain = self.chains.first();
                places.extend(chain.into_iter().flat_map(ChainRow::places));
                let follower = chain.filter(|chain| chain.is_followed).and_then(|chain| chain.joiner);
                places.extend(follower.map(|node| (node, "follower")));
            }
        }
        places
    }

    /// What the node `asked` knows. `owns` has its place in each chain except that of the default keyspace.
    #[must_use]
    pub fn of(asked: NodeId, cluster: &Cluster, owns: &BTreeMap<u32, Own>) -> Self {
        let nodes = cluster.state.nodes.iter().map(|(node, registered)| RegisteredRow {
            node: node.0,
            peer: registered.addresses.peer.clone(),
            client: registered.addresses.client.clone(),
            wanted: wanted(registered.wanted).to_owned(),
            added: Some(registered.added),
        });
        let chains = cluster.state.chains.iter().map(|(keyspace, chain)| ChainRow {
            keyspace: *keyspace,
            wanted: chain.wanted_len,
            least_copies: cluster.state.least_copies(*keyspace),
            held: chain.configuration.is_held(),
            prefix_len: chain.configuration.prefix_len(),
            members: chain.configuration.members().iter().map(|node| MemberRow { node: node.0 }).collect(),
            joiner: chain.configuration.joiner().map(|node| node.0),
            is_followed: cluster.state.follower(*keyspace).is_some(),
            swami: cluster.swami.map(|node| node.0),
            own: own(if *keyspace == 0 { cluster.own.as_ref() } else { owns.get(keyspace) }, cluster.state.level),
        });
        Self {
            asked: asked.0,
            revision: cluster.state.revision,
            system: cluster.system.iter().map(|node| node.0).collect(),
            has_lost_vote: cluster.has_lost_vote,
            nodes: nodes.collect(),
            chains: chains.collect(),
            voters: cluster.state.voters.as_ref().map(|voters| VotersRow {
                nodes: voters.nodes.iter().map(|node| node.0).collect(),
                leader: voters.leader.map(|node| node.0),
            }),
            picture: PictureRows::of(&cluster.state.picture),
        }
    }
}

/// What a node is registered for.
pub(crate) fn wanted(wanted: Wanted) -> &'static str {
    match wanted {
        Wanted::InService => "in service",
        Wanted::Draining => "draining",
        Wanted::Leaving => "leaving",
    }
}

fn own(own: Option<&Own>, level: u32) -> OwnRow {
    let Some(Own { status, read_lease_left, acts_on }) = own else { return OwnRow::absent() };
    let standing = match status.place {
        Place::Member => "member",
        Place::Joiner => "joiner",
        Place::None => "none",
    };
    let is_linked = status.joined && status.linked && status.fault.is_none();
    let may_read = Feature::LeastCopies.is_on(level) || read_lease_left.is_none_or(|left| !left.is_zero());
    OwnRow {
        acts_on: acts_on.prefix_len(),
        standing: standing.to_owned(),
        serving: is_linked && may_read && status.place == Place::Member,
        lease_ms: read_lease_left.map_or(0, |left| left.as_millis() as u64),
        last: status.last,
        committed: status.committed,
        round_trip_ms: status.round_trip.as_millis() as u64,
        sync_ms: status.sync.as_millis() as u64,
        trouble: status.fault.map(|trouble| trouble.to_string()),
    }
}
