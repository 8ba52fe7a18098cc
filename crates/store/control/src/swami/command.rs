//! The commands, queries and answers of the `_system` log. The table in [`super::system`] says what the commands do.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use quorate_model::NodeId;

use super::keyspaces::NewKeyspace;
use super::members::MemberCommand;
use super::moves::Step;
use super::placement::PlacementCommand;
use super::refusal::Refusal;
use super::roles::NodeRoles;
use super::shard::ReshardStep;
use super::system::{Addresses, Chain, Founded, State};
use super::trust::TrustCommand;
use super::voters::Voters;
use crate::auth;
use quorate_protocols::chain::Change;

/// A command of the `_system` log.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Command {
    /// Found the cluster.
    Found {
        /// The nodes.
        nodes: BTreeMap<NodeId, Addresses>,
        /// The chains, by the number of their keyspace.
        chains: BTreeMap<u32, Founded>,
    },
    /// Found the cluster with a default keyspace of the kind `consensus`, and at feature level 15.
    FoundByConsensus {
        /// The nodes.
        nodes: BTreeMap<NodeId, Addresses>,
        /// The first voters of the default keyspace.
        voters: Vec<NodeId>,
    },
    /// The leader of such a default keyspace reports its voters.
    Voters(Voters),
    /// Add a node.
    Register(Addresses),
    /// Add, promote, remove or describe a member, as etcd does. From feature level 15 on.
    Members(MemberCommand),
    /// Change the addresses of a node.
    Update(NodeId, Addresses),
    /// Put the node back in service.
    Restore(NodeId),
    /// Let the node leave all chains.
    Drain(NodeId),
    /// Let the node leave all chains, and forget it.
    Remove(NodeId),
    /// Remove a node that will never return, without waiting for data that only it had.
    Lose(NodeId),
    /// Set the wanted length of a chain.
    SetLength {
        /// The number of its keyspace.
        chain: u32,
        /// The number of members.
        len: u32,
    },
    /// Set how many members a chain keeps at least. From feature level 5 on.
    SetLeastCopies {
        /// The number of its keyspace.
        chain: u32,
        /// `None` for the default.
        copies: Option<u32>,
    },
    /// Let the member be the head of the chain.
    Lead {
        /// The number of its keyspace.
        chain: u32,
        /// The new head.
        node: NodeId,
    },
    /// A new swami decides from now on.
    TakeOver,
    /// Change a chain, unless it has changed since the swami decided.
    Change {
        /// The number of its keyspace.
        chain: u32,
        /// What changes.
        change: Change,
        /// The revision of the chain that this was decided on.
        expected: u64,
    },
    /// Let the cluster use what belongs to this feature level: all nodes support it.
    Level(u32),
    /// These keyspaces are idle on the node. From feature level 1 on.
    Rest {
        /// The node.
        node: NodeId,
        /// Their numbers.
        keyspaces: Vec<u32>,
    },
    /// A request needs these keyspaces.
    Wake(Vec<u32>),
    /// Change users or roles. From feature level 3 on.
    Auth(Box<auth::Change>),
    /// Change tickets or the CA of the nodes. From feature level 3 on.
    Trust(TrustCommand),
    /// Change the settings. From feature level 5 on.
    Settings(crate::settings::Change),
    /// Record a zone, or rebalance. From feature level 12 on.
    Placement(PlacementCommand),
    /// Record what a node is for. From feature level 13 on.
    NodeRoles(NodeId, NodeRoles),
    /// Record how many bytes the keyspaces with these numbers hold. From feature level 13 on.
    Sizes(Vec<(u32, u64)>),
    /// Create a keyspace.
    Create(NewKeyspace),
    /// Create a keyspace, and give it these nodes only if no other would do as well. From feature level 14 on.
    CreateAvoiding(NewKeyspace, Vec<NodeId>),
    /// The deciding swami sees these troubles. From feature level 15 on.
    Picture(super::Picture),
    /// Delete the keyspace with this name, and all its keys.
    Delete(String),
    /// A node begins with an empty folder for a keyspace.
    Begin {
        /// The number of the keyspace.
        keyspace: u32,
        /// The node.
        node: NodeId,
        /// The random number that the node wrote into the folder.
        nonce: u64,
    },
    /// A node has lost its registers of a keyspace, and will copy them into a new folder.
    Replace {
        /// The number of the keyspace.
        keyspace: u32,
        /// The node.
        node: NodeId,
        /// The random number that the node wrote into the new folder.
        nonce: u64,
    },
    /// Route requests to the keyspace: the previous owner of its keys now refuses them.
    Open(u32),
    /// A step towards another number of shards of the keyspace of this name.
    Reshard(String, ReshardStep),
    /// Move a keyspace to other nodes.
    Move {
        /// Its name.
        name: String,
        /// The target nodes. They also set the number of replicas.
        to: Vec<NodeId>,
    },
    /// A node reports a step of a move.
    Moved {
        /// The number of the keyspace.
        keyspace: u32,
        /// The revision at which the move last changed, as far as the node knew.
        at: u64,
        /// The completed step.
        step: Step,
    },
}

/// A read of the state.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Query {
    /// The whole state, unless its revision is still this one.
    Since(u64),
}

/// The result of a command or a query.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Answer {
    /// The node has this number.
    Registered(NodeId),
    /// Done.
    Done {
        /// At this revision.
        revision: u64,
    },
    /// The chain was changed, and this is how it is now.
    Changed(Box<Chain>),
    /// The whole state.
    Everything(Box<State>),
    /// The revision is the one that was asked about.
    Unchanged,
    /// Nothing changed.
    Refused(Refusal),
    /// Users and roles did not change.
    AuthRefused(auth::Refusal),
    /// The keyspace exists.
    Created {
        /// Its number.
        keyspace: u32,
    },
}
