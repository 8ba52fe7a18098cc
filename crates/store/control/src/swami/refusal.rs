//! Why the `_system` keyspace refuses a command, with the texts that users see.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use quorate_model::{NodeId, wire_enum};

use super::keyspaces::{NAME_BYTES_MAX, PREFIX_BYTES_MAX};
use super::system::{ADDRESS_BYTES_MAX, Addresses, CHAIN_LENGTH_MAX, Chain};
use super::trust::TrustRefusal;
use quorate_protocols::chain::ChangeError;

/// Why a command was refused. Nothing changed.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, thiserror::Error)]
pub enum Refusal {
    /// The cluster is founded already.
    #[error("the cluster is founded already")]
    Founded,
    /// The nodes do not suffice: there are too few, or a chain has no members, a duplicate member, or an unknown one.
    #[error("there are not as many nodes in service as it needs: ask for fewer, or add one with `quorate node join`")]
    Unfounded,
    /// There is no such node.
    #[error("there is no node {}: `quorate node list` shows which there are, and one that was removed has to join as a new one", .0.0)]
    UnknownNode(NodeId),
    /// There is no such chain.
    #[error("there is no chain {0}")]
    UnknownChain(u32),
    /// The node is being removed.
    #[error("node {} is being removed: wait until `node list` calls it removed", .0.0)]
    Leaving(NodeId),
    /// Another node has this peer address.
    #[error("node {} has this address for nodes", .0.0)]
    Taken(NodeId),
    /// An address is longer than [`ADDRESS_BYTES_MAX`], or the peer address is empty.
    #[error("an address is longer than {ADDRESS_BYTES_MAX} bytes, or that for nodes is empty")]
    Address,
    /// There would be more than [`NODE_COUNT_MAX`](super::NODE_COUNT_MAX) nodes or [`CHAIN_COUNT_MAX`](super::CHAIN_COUNT_MAX) chains.
    #[error("there are as many nodes or chains as there can be")]
    Full,
    /// A keyspace is on 1 to [`CHAIN_LENGTH_MAX`] nodes, none of them twice.
    #[error("a keyspace is on 1 to {CHAIN_LENGTH_MAX} nodes, each named once")]
    Length,
    /// The chain has changed since the decision. This is its current state.
    #[error("the chain has changed since: look at it and ask again")]
    Moved(Box<Chain>),
    /// The change is not valid for the current configuration.
    #[error("{0}")]
    Unfit(ChangeError),
    /// A command about tickets or the CA was refused.
    #[error("{0}")]
    Trust(TrustRefusal),
    /// The name or the prefix is invalid.
    #[error(
        "a keyspace has a name of 1 to {NAME_BYTES_MAX} letters, digits and `.-_` that is not `default`, and a prefix of 1 to \
         {PREFIX_BYTES_MAX} bytes"
    )]
    Name,
    /// This keyspace already has the name or the prefix.
    #[error("the keyspace {0} has this name or this prefix")]
    Mounted(String),
    /// The prefix lies within this keyspace, which cannot give up keys because it is hashed or has no log.
    #[error(
        "the keyspace {0} has these keys, and cannot give some away, since it is hashed or of the kind `quorum` or `gossip`: \
         choose another prefix, or delete it first"
    )]
    Within(String),
    /// There is no keyspace of this name.
    #[error("there is no keyspace {0}")]
    UnknownKeyspace(String),
    /// The node had begun before, with a folder that is lost.
    #[error("the node had begun with another folder, which is lost")]
    Begun,
    /// The node is drained or removed, or never ran, so nothing new is put on it.
    #[error("node {} is drained, being removed, or has yet to begin: name another one", .0.0)]
    OutOfService(NodeId),
    /// This keyspace is not hashed, or has no log that could order the handover of keys.
    #[error(
        "the keyspace {0} is not hashed, or is of the kind `quorum` or `gossip`: its number of shards cannot change. Make \
         another keyspace, and copy its keys"
    )]
    Unhashed(String),
    /// The keyspace of this name is changing its number of shards.
    #[error("the keyspace {0} is changing its number of shards: wait until `keyspace show {0}` has the new one")]
    Resharding(String),
    /// Another node has taken over the resharding.
    #[error("another node moves these keys by now")]
    Superseded,
    /// The node has these keyspaces, and no other node in service could take them over.
    #[error(
        "node {} has keyspaces that no other node could take over: {}. Add a node (`quorate node join`), or delete them",
        .0.0,
        .1.join(", ")
    )]
    Irreplaceable(NodeId, Vec<String>),
    /// The keyspace cannot move now: some of its nodes have not begun, or a handover is in progress.
    #[error(
        "the keyspace {0} cannot move now: some of its nodes have yet to begin it, or one hands it over to another. Ask again"
    )]
    Unready(String),
    /// The keyspace is on this many nodes, and its kind cannot change that number.
    #[error("a keyspace of this kind stays on as many nodes as it has: name {0}")]
    Places(u32),
    /// The report about a move is outdated.
    #[error("the keyspace has moved on since")]
    Late,
    /// A single disk is a quorum of this keyspace, so no disk can be replaced.
    #[error(
        "one node alone answers a read or a write of the keyspace {0}, and nobody else could know what that one has: it stays \
         where it is. Make another keyspace, and copy its keys"
    )]
    Single(String),
    /// A read could miss a write with these quorums, or the keyspace has none.
    #[error(
        "only a keyspace of the kind `quorum` has quorums, and those of reads and writes together are more than it has nodes"
    )]
    Quorums,
    /// The least copies of a chain are from 1 to this number, its wanted length.
    #[error(
        "a chain of {0} members has 1 to {0} least copies: choose one of these, or run `quorate chain resize` first"
    )]
    Copies(u32),
    /// The command needs this feature level.
    #[error("this needs feature level {0}: upgrade all nodes")]
    Level(u32),
    /// There is no user of this name.
    #[error("there is no user {0}")]
    UnknownUser(String),
    /// The node lacks the role that the keyspace needs.
    #[error("node {} does not have the role that this keyspace needs: `quorate node list` shows the roles", .0.0)]
    LacksRole(NodeId),
    /// The command is for the chain of the default keyspace, and the founders chose `consensus`.
    #[error(
        "the default keyspace is of the kind `consensus`, and has no chain: the members of the `_system` log keep it, and elect its \
         leader. `quorate node join`, `drain` and `remove` change them"
    )]
    NoChain,
}

pub(super) fn check(addresses: &Addresses) -> Result<(), Refusal> {
    let fits = |address: &String| address.len() <= ADDRESS_BYTES_MAX;
    let Addresses { peer, client } = addresses;
    if !peer.is_empty() && fits(peer) && fits(client) { Ok(()) } else { Err(Refusal::Address) }
}

pub(super) fn check_len(len: u32) -> Result<(), Refusal> {
    if (1..=CHAIN_LENGTH_MAX).contains(&len) { Ok(()) } else { Err(Refusal::Length) }
}

wire_enum! { Refusal, "refusal",
    1 => Founded,
    2 => Unfounded,
    3 => UnknownNode(node),
    4 => UnknownChain(chain),
    5 => Leaving(node),
    6 => Taken(node),
    7 => Address,
    8 => Full,
    9 => Length,
    10 => Moved(chain),
    11 => Unfit(error),
    12 => Name,
    13 => Mounted(name),
    14 => UnknownKeyspace(name),
    15 => Begun,
    16 => OutOfService(node),
    17 => Within(name),
    18 => Unhashed(name),
    19 => Resharding(name),
    20 => Superseded,
    21 => Irreplaceable(node, names),
    22 => Unready(name),
    23 => Places(count),
    24 => Late,
    25 => Quorums,
    26 => Single(name),
    27 => Copies(wanted),
    50 => Trust(refusal),
    60 => Level(level),
    61 => UnknownUser(name),
    62 => LacksRole(node),
    90 => NoChain,
}
