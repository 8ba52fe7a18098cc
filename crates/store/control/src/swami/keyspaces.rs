//! Keyspaces: key prefixes, each with its own replication. As with mounted file systems, the longest matching prefix owns a key.
//!
//! The default keyspace, number 0, has all other keys. It exists from the start and is not listed here. An *internal* keyspace has no prefix,
//! and so none of the clients' keys. Its name begins with `@`.
//!
//! | command | effect | refused when |
//! |---------|--------|--------------|
//! | `Create` | adds a keyspace, and its chain if it has one | the name or the prefix is taken or invalid; too few nodes |
//! | `CreateAvoiding` | the same, with other nodes than some that are down, if that is possible | as `Create` |
//! | `Open` | routes requests to the keyspace | the keyspace is unknown |
//! | `Delete` | deletes the keyspace and its keys | the keyspace is unknown |
//! | `Reshard` | changes the number of shards step by step: see `shard` | the keyspace is not hashed, or is being resharded |
//! | `Begin` | records that a node started with an empty folder | the node had another folder before, so it has lost its data |
//! | `Replace` | a node's new disk replaces its lost one, and copies the data | the keyspace has no registers, or none on that node |
//!
//! **A lost log is never mistaken for a new one.** A node draws a nonce, writes it into the log's empty folder, and only then proposes
//! `Begin` with it. Only the first nonce is accepted, and a node that has lost the log has lost that nonce too.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use core::num::NonZeroU32;

use bytes::Bytes;
use quorate_model::Feature;
use quorate_model::hash::Shard;
use quorate_model::{NodeId, wire_enum, wire_struct};

use super::refusal::Refusal;
use super::roles::role_for;
use super::system::{Answer, CHAIN_COUNT_MAX, CHAIN_LENGTH_MAX, Chain, State};
use quorate_protocols::abd;
use quorate_protocols::chain::Configuration;

/// The longest name of a keyspace, in bytes.
pub const NAME_BYTES_MAX: usize = 64;
/// The longest prefix, in bytes.
pub const PREFIX_BYTES_MAX: usize = 256;

/// How a keyspace is replicated.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Replication {
    /// On one node. The keyspace works without other nodes, and is lost with that node's disk.
    Local,
    /// Along a chain, whose members the swami decides on.
    Chain,
    /// By a log that a majority decides.
    Consensus,
    /// As registers, each on a majority.
    Quorum,
    /// On replicas that send each other their changes.
    Gossip,
}

impl Replication {
    /// The name that users see.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Chain => "chain",
            Self::Consensus => "consensus",
            Self::Quorum => "quorum",
            Self::Gossip => "gossip",
        }
    }

    /// Whether a log orders all commands. Only such a keyspace can contain another one: all its nodes must start to refuse the inner
    /// keyspace's keys at the same command.
    #[must_use]
    pub fn has_log(self) -> bool {
        matches!(self, Self::Local | Self::Chain | Self::Consensus)
    }
}

/// A request to create a keyspace.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct NewKeyspace {
    /// The name: letters, digits, `.`, `-` and `_`.
    pub name: String,
    /// The prefix of all its keys.
    pub prefix: Bytes,
    /// How it is replicated.
    pub replication: Replication,
    /// How many nodes hold it.
    pub node_count: u32,
    /// Which nodes hold it, head first. If empty, the nodes with the fewest keyspaces are chosen, in as many zones as possible.
    pub nodes: Vec<NodeId>,
    /// Over how many shards its keys are hashed, or `None` if it is not hashed.
    pub shard_count: Option<NonZeroU32>,
    /// For registers: how many nodes a read and a write need. Default: majorities.
    pub quorums: Option<abd::Quorums>,
}

impl NewKeyspace {
    /// Whether it asks for an internal keyspace.
    #[must_use]
    pub fn is_internal(&self) -> bool {
        self.name.starts_with('@') && self.prefix.is_empty() && self.shard_count.is_none() && self.replication.has_log()
    }

    /// A request with defaults for the nodes, shards and quorums.
    #[must_use]
    pub fn new(name: impl Into<String>, prefix: impl Into<Bytes>, replication: Replication, node_count: u32) -> Self {
        let (name, prefix) = (name.into(), prefix.into());
        Self { name, prefix, replication, node_count, nodes: Vec::new(), shard_count: None, quorums: None }
    }
}

/// A keyspace other than the default one.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Keyspace {
    /// The name that users see.
    pub name: String,
    /// The prefix of all its keys.
    pub prefix: Bytes,
    /// How it is replicated.
    pub replication: Replication,
    /// The nodes that hold it. For a chain, only its first members.
    pub founders: Vec<NodeId>,
    /// The nonce of each node's folder.
    pub begun: BTreeMap<NodeId, u64>,
    /// Whether requests are routed to it. The keyspace that owned its keys before must refuse them first.
    pub is_open: bool,
    /// For quorum registers, once all nodes have begun: the disks that hold them.
    pub registers: Option<abd::Configuration>,
    /// Which shard of a hashed keyspace it is, if it is one.
    pub shard: Option<Shard>,
    /// For registers: how many nodes a read and a write need, unless these are majorities.
    pub quorums: Option<abd::Quorums>,
}

impl Keyspace {
    /// Whether it holds data of the cluster's own systems, which no key of a client reaches.
    #[must_use]
    pub fn is_internal(&self) -> bool {
        self.prefix.is_empty()
    }
}

impl State {
    /// Whether a keyspace with this number existed and was deleted.
    #[must_use]
    pub fn was_deleted(&self, number: u32) -> bool {
        (1..=self.last_keyspace_number).contains(&number) && !self.keyspaces.contains_key(&number)
    }

    /// The name of a keyspace that exists.
    #[must_use]
    pub fn name_of(&self, number: u32) -> &str {
        self.keyspaces.get(&number).map_or(DEFAULT, |keyspace| &keyspace.name)
    }

    pub(super) fn create(&mut self, wish: &NewKeyspace, down: &[NodeId]) -> Result<Answer, Refusal> {
        check(wish, self.level)?;
        for (number, keyspace) in &self.keyspaces {
            let shard_count = keyspace.shard.map(|shard| shard.count);
            let is_it = (keyspace.called(), &keyspace.prefix, keyspace.replication, shard_count, keyspace.quorums);
            let is_there = wish.nodes.iter().all(|node| keyspace.founders.contains(node));
            let is_asked = (wish.name.as_str(), &wish.prefix, wish.replication, wish.shard_count, wish.quorums);
            if is_it == is_asked && is_there && keyspace.founders.len() <= wish.node_count as usize {
                return Ok(Answer::Created { keyspace: *number }); // asked for twice, as when the first answer was lost
            }
            if keyspace.called() == wish.name || (keyspace.prefix == wish.prefix && !wish.is_internal()) {
                return Err(Refusal::Mounted(keyspace.called().into()));
            }
        }
        let count = wish.shard_count.map_or(1, NonZeroU32::get);
        if count as usize > CHAIN_COUNT_MAX - self.keyspaces.len() || self.last_keyspace_number >= u32::MAX - count {
            return Err(Refusal::Full);
        }
        let around = self.keyspaces.values().filter(|it| !it.is_internal() && wish.prefix.starts_with(&it.prefix));
        let around = around.max_by_key(|keyspace| keyspace.prefix.len());
        if let Some(around) = around.filter(|around| !around.replication.has_log() || around.shard.is_some()) {
            return Err(Refusal::Within(around.called().into()));
        }
        let first = self.last_keyspace_number + 1;
        for (name, shard) in wish.parts() {
            let founders = self.founders(wish, down)?; // if this succeeds for the first shard, it does for all
            self.found_keyspace(wish, name, shard, founders);
        }
        self.revision += 1;
        Ok(Answer::Created { keyspace: first })
    }

    pub(super) fn found_keyspace(
        &mut self,
        wish: &NewKeyspace,
        name: String,
        shard: Option<Shard>,
        mut founders: Vec<NodeId>,
    ) {
        // The first node has the most work, so each shard starts with a different node.
        let turn = if wish.is_internal() { self.last_keyspace_number } else { shard.map_or(0, |shard| shard.index) };
        let turn = turn as usize % founders.len();
        founders.rotate_left(turn);
        let (revision, number) = (self.revision + 1, self.last_keyspace_number + 1);
        if wish.nodes.is_empty() || wish.is_internal() {
            if Feature::Zones.is_on(self.level) && wish.replication == Replication::Chain && !wish.is_internal() {
                let turn = (0..founders.len()).min_by_key(|at| self.led_count(founders[*at]));
                founders.rotate_left(turn.unwrap_or(0));
            }
            founders = self.grouped(&founders);
            self.release(number);
        }
        if wish.replication == Replication::Chain {
            let (configuration, changes) = (Configuration::new(1, founders.clone()), VecDeque::new());
            self.chains.insert(number, Chain { revision, wanted_len: wish.node_count, configuration, changes });
        }
        let NewKeyspace { prefix, replication, quorums, .. } = wish.clone();
        let (begun, is_open, registers) = (BTreeMap::new(), wish.is_internal(), None);
        let keyspace = Keyspace { name, prefix, replication, founders, begun, is_open, registers, shard, quorums };
        self.keyspaces.insert(number, keyspace);
        self.last_keyspace_number = number;
    }

    /// How many chains the node leads, besides the default one.
    fn led_count(&self, node: NodeId) -> usize {
        self.chains.range(1..).filter(|(_, chain)| chain.configuration.head() == node).count()
    }

    /// Chooses the first nodes of the requested keyspace. A node that is down has lost its places in the chains, and would be the first
    /// choice if `down` did not name it. Zones count before `down`, since a keyspace outlasts a failure.
    pub(super) fn founders(&self, wish: &NewKeyspace, down: &[NodeId]) -> Result<Vec<NodeId>, Refusal> {
        let role = role_for(&wish.name);
        self.check_serving(&wish.nodes, role)?;
        if !wish.nodes.is_empty() {
            return Ok(wish.nodes.clone());
        }
        let mut candidates: Vec<_> = self.serving_as(role).collect();
        candidates.sort_by_cached_key(|node| (down.contains(node), self.load(*node)));
        let mut nodes = Vec::new();
        self.spread(&mut nodes, candidates, wish.node_count as usize);
        let is_enough = match wish.replication {
            Replication::Chain => !nodes.is_empty(), // a chain grows when nodes are added
            _ => nodes.len() == wish.node_count as usize,
        };
        if is_enough { Ok(nodes) } else { Err(Refusal::Unfounded) }
    }

    pub(super) fn delete(&mut self, name: &str) -> Result<Answer, Refusal> {
        let found = self.keyspaces.iter().filter(|(_, keyspace)| keyspace.called() == name);
        let numbers: Vec<_> = found.map(|(number, _)| *number).collect();
        if numbers.is_empty() {
            return Err(Refusal::UnknownKeyspace(name.into()));
        }
        numbers.into_iter().for_each(|number| self.remove_keyspace(number));
        self.resharding.remove(name);
        self.forget_removed_nodes();
        Ok(self.done())
    }

    pub(super) fn remove_keyspace(&mut self, number: u32) {
        self.keyspaces.remove(&number);
        self.chains.remove(&number);
        self.least_copies.remove(&number);
        self.moves.remove(&number);
        self.resting.remove(&number);
        self.sizes.remove(&number);
        self.restored_copies.remove(&number);
        self.placement.forget_keyspace(number);
    }

    pub(super) fn open(&mut self, number: u32) -> Result<Answer, Refusal> {
        let keyspace = self.keyspaces.get(&number).ok_or(Refusal::UnknownChain(number))?;
        if keyspace.is_open || self.resharding.contains_key(keyspace.called()) {
            return Ok(Answer::Done { revision: self.revision }); // each node asks for it
        }
        let prefix = keyspace.prefix.clone();
        // All shards open at once, because the previous owner refuses the whole prefix.
        let shards = self.keyspaces.values_mut().filter(|keyspace| keyspace.prefix == prefix);
        shards.for_each(|keyspace| keyspace.is_open = true);
        Ok(self.done())
    }

    pub(super) fn begin(&mut self, number: u32, node: NodeId, nonce: u64) -> Result<Answer, Refusal> {
        let keyspace = self.keyspaces.get_mut(&number).ok_or(Refusal::UnknownChain(number))?;
        if *keyspace.begun.entry(node).or_insert(nonce) != nonce {
            return Err(Refusal::Begun);
        }
        let all_begun = keyspace.begun.len() == keyspace.founders.len();
        if keyspace.replication == Replication::Quorum && keyspace.registers.is_none() && all_begun {
            let registers = abd::Configuration::new(keyspace.begun.clone());
            let quorums = keyspace.quorums.unwrap_or(registers.quorums);
            keyspace.registers = Some(registers.with_quorums(quorums));
        }
        Ok(self.done())
    }

    pub(super) fn replace(&mut self, number: u32, node: NodeId, nonce: u64) -> Result<Answer, Refusal> {
        let keyspace = self.keyspaces.get_mut(&number).ok_or(Refusal::UnknownChain(number))?;
        let registers = keyspace.registers.as_ref().ok_or(Refusal::Unfounded)?;
        if registers.storages.get(&node).is_some_and(|disk| disk.name == nonce) {
            return Ok(Answer::Done { revision: self.revision }); // asked for twice
        }
        keyspace.registers = Some(registers.replacing(node, node, nonce).ok_or(Refusal::UnknownNode(node))?);
        keyspace.begun.insert(node, nonce);
        self.note_lacking(number, node);
        Ok(self.done())
    }
}

fn check(wish: &NewKeyspace, level: u32) -> Result<(), Refusal> {
    let is_letter = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    let is_name = (1..=NAME_BYTES_MAX).contains(&wish.name.len()) && wish.name.bytes().all(is_letter);
    let is_for_clients = is_name && wish.name != DEFAULT && (1..=PREFIX_BYTES_MAX).contains(&wish.prefix.len());
    if !(is_for_clients || wish.is_internal() && Feature::Workflows.is_on(level)) {
        return Err(Refusal::Name);
    }
    let is_twice = (1..wish.nodes.len()).any(|at| wish.nodes[..at].contains(&wish.nodes[at]));
    let count_max = if wish.replication == Replication::Local { 1 } else { CHAIN_LENGTH_MAX };
    let (named, count) = (wish.nodes.len(), wish.node_count as usize);
    let is_short = wish.replication != Replication::Chain && named > 0 && named < count;
    if !(1..=count_max).contains(&wish.node_count) || named > count || is_short || is_twice {
        return Err(Refusal::Length);
    }
    match wish.quorums {
        Some(quorums) if wish.replication != Replication::Quorum || quorums.check(count).is_err() => {
            Err(Refusal::Quorums)
        }
        _ => Ok(()),
    }
}

/// The name of the keyspace that has all keys outside other keyspaces.
pub const DEFAULT: &str = "default";

wire_enum! { Replication, "replication",
    1 => Local,
    2 => Chain,
    3 => Consensus,
    4 => Quorum,
    5 => Gossip,
}

wire_struct!(NewKeyspace { name, prefix, replication, node_count, nodes, shard_count, quorums });
wire_struct!(Keyspace { name, prefix, replication, founders, begun, is_open, registers, shard, quorums });
