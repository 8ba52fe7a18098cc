//! The state machine of the `_system` keyspace: the nodes of the cluster, and the members of each chain.
//!
//! The state is small and in memory. A Paxos log drives it, so all swamis see the same state. Each change raises its revision by one.
//!
//! | command | effect | refused when |
//! |---------|--------|--------------|
//! | `Found` | sets the first nodes and chains | the state is not empty; nodes and chains are inconsistent |
//! | `FoundByConsensus` | the same, with voters instead of chain 0 | as `Found` |
//! | `Voters` | records the voters and the leader of the default keyspace: see `voters` | the report is outdated |
//! | `Register` | adds a node, in service; the same peer address gives the same node | there are too many nodes |
//! | `Members` | adds, promotes, removes and describes nodes for etcd's API: see `members` | |
//! | `Update` | changes a node's addresses | the node is unknown; another node has the peer address |
//! | `Restore` | puts a node back in service, which takes back a removal that is not complete | the node is unknown; below feature level 15, it is being removed |
//! | `Drain` | makes a node leave all chains | the node is unknown, or being removed |
//! | `Remove` | like `Drain`, and then forgets the node | the node is unknown |
//! | `Lose` | like `Remove`, without waiting for data that only this node had | the node is unknown |
//! | `SetLength` | sets the wanted length of a chain | the chain is unknown; the length is out of bounds |
//! | `SetLeastCopies` | sets how many members a chain keeps at least: see `copies` | the chain is unknown; the number is out of bounds |
//! | `Lead` | makes a member the head, which affects no lease | the chain is unknown; the node is not a member, or is the head |
//! | `TakeOver` | raises the revision of every chain, so that late changes of earlier swamis are refused | |
//! | `Level` | raises the feature level, which never falls | |
//! | `Rest`, `Wake` | record on which nodes a keyspace is idle: see `sleep` | |
//! | `Picture` | records which nodes and links are in trouble: see `picture` | |
//! | `Change` | changes a chain's [`Configuration`] | the chain's revision is not the expected one; the change is invalid |
//!
//! `keyspaces` creates and deletes keyspaces, `moves` moves them, and `placement` spreads them. A node that is drained or removed hands over
//! all its keyspaces. The command is refused if no other node can take one of them.
//!
//! Only the swami may propose `Change`, because only it knows which leases may still be valid. Operators use `Drain`.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use quorate_model::{DecodeError, Feature, Machine, NodeId, Wire};

pub use super::command::{Answer, Command, Query};
use super::keyspaces::{Keyspace, Replication};
use super::members::Roster;
use super::moves::Move;
use super::picture::Picture;
use super::placement::Placement;
use super::refusal::{Refusal, check, check_len};
use super::roles::NodeRoles;
use super::shard::Resharding;
use super::trust::Trust;
use super::voters::Voters;
use crate::auth;
use crate::settings::Settings;
use quorate_protocols::chain::{Change, Configuration};
use quorate_protocols::operation::check_members;

/// The most nodes that can be registered.
pub const NODE_COUNT_MAX: usize = 1024;
/// The most chains.
pub const CHAIN_COUNT_MAX: usize = 1024;
/// The greatest wanted length of a chain.
pub const CHAIN_LENGTH_MAX: u32 = 16;
/// The longest an address can be, in bytes.
pub const ADDRESS_BYTES_MAX: usize = 256;
/// How many of its last changes a chain remembers.
pub const CHANGES_LEN_MAX: usize = 32;

/// The addresses of a node.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Addresses {
    /// Host and port for other nodes. Unique in the cluster.
    pub peer: String,
    /// Host and port for clients.
    pub client: String,
}

/// The status that the operator wants a node to have.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Wanted {
    /// The node may be a member of chains.
    InService,
    /// The node leaves each chain as soon as another node has replaced it.
    Draining,
    /// Like `Draining`, and then the cluster forgets the node.
    Leaving,
}

/// A node, as it is registered.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Registered {
    /// Its addresses.
    pub addresses: Addresses,
    /// The revision that it was added at.
    pub added: u64,
    /// Its wanted status.
    pub wanted: Wanted,
}

/// A chain.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Chain {
    /// The revision of the last change of this chain or of the wanted status of its nodes, or of the last takeover.
    pub revision: u64,
    /// The wanted number of members.
    pub wanted_len: u32,
    /// The current members and the joiner.
    pub configuration: Configuration,
    /// Its last changes, oldest first, each with its revision.
    pub changes: VecDeque<(u64, Change)>,
}

/// The initial state of a chain.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Founded {
    /// The wanted number of members.
    pub wanted_len: u32,
    /// Its first members, head first.
    pub members: Vec<NodeId>,
}

/// The replicated state of the `_system` keyspace.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct State {
    /// How many changes there were.
    pub revision: u64,
    /// The highest node number so far. Numbers are never reused.
    pub(super) last_node_number: u32,
    /// The nodes.
    pub nodes: BTreeMap<NodeId, Registered>,
    /// The chains, by the number of their keyspace.
    pub chains: BTreeMap<u32, Chain>,
    /// The highest keyspace number so far. Numbers are never reused.
    pub(super) last_keyspace_number: u32,
    /// All keyspaces except the default one, by number.
    pub keyspaces: BTreeMap<u32, Keyspace>,
    /// Which hashed keyspaces are changing their number of shards, by their names.
    pub resharding: BTreeMap<String, Resharding>,
    /// The moves in progress, by keyspace number.
    pub moves: BTreeMap<u32, Move>,
    /// Tickets, and the CA of the nodes.
    pub trust: Trust,
    /// The feature level: which messages and records nodes may use. See [`quorate_model::level`].
    pub level: u32,
    /// Users and roles, which clones of the state share. Encoded from feature level 3 on.
    pub auth: Arc<auth::Table>,
    /// The nodes on which a keyspace is idle, by keyspace number.
    pub(super) resting: BTreeMap<u32, Vec<NodeId>>,
    /// The least copies that operators have chosen, by chain. Encoded from feature level 5 on.
    pub(super) least_copies: BTreeMap<u32, u32>,
    /// The settings of keyspaces and of the cluster, which clones of the state share. Encoded from feature level 5 on.
    pub settings: Arc<Settings>,
    /// Zones, and what may be rebalanced. Encoded from feature level 12 on.
    pub placement: Placement,
    /// The nodes whose roles are not the default ones. Encoded from feature level 13 on.
    pub(super) node_roles: BTreeMap<NodeId, NodeRoles>,
    /// The bytes of the keyspaces that count, or have counted, for a user's quota. Encoded from feature level 13 on.
    pub(super) sizes: BTreeMap<u32, u64>,
    /// The nodes and links that are in trouble. Encoded from feature level 15 on.
    pub picture: Picture,
    /// The voters of the default keyspace, if it is of the kind `consensus`. Encoded from feature level 15 on.
    pub voters: Option<Voters>,
    /// How many copies the keyspaces had that a restore has left on one node. Encoded from feature level 15 on.
    pub(super) restored_copies: BTreeMap<u32, u32>,
    /// The learners, and the names and URLs of nodes. Encoded from feature level 15 on.
    pub roster: Roster,
}

/// The state machine of the `_system` log.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct System {
    state: State,
    /// A mutant: applies changes without checking the expected revision.
    ignores_revision: bool,
}

impl System {
    /// A mutant that ignores the expected revision of a change, to prove that the checker notices.
    #[must_use]
    pub fn ignoring_revisions(mut self) -> Self {
        self.ignores_revision = true;
        self
    }

    /// The current state.
    #[must_use]
    pub fn state(&self) -> &State {
        &self.state
    }
}

impl State {
    pub(super) fn next_revision(&mut self) -> u64 {
        self.revision += 1;
        self.revision
    }

    pub(super) fn done(&mut self) -> Answer {
        Answer::Done { revision: self.next_revision() }
    }

    /// Whether the node is a member or the joiner of a chain, or holds a keyspace of another kind.
    #[must_use]
    pub fn is_placed(&self, node: NodeId) -> bool {
        let mut settled = self.keyspaces.values().filter(|keyspace| keyspace.replication != Replication::Chain);
        self.chains.values().any(|chain| chain.configuration.replicas().any(|other| other == node))
            || settled.any(|keyspace| keyspace.founders.contains(&node))
            || self.members(0).contains(&node)
    }

    fn found(
        &mut self,
        nodes: &BTreeMap<NodeId, Addresses>,
        chains: &BTreeMap<u32, Founded>,
    ) -> Result<Answer, Refusal> {
        if *self != Self::default() {
            return Err(Refusal::Founded);
        }
        if nodes.len() > NODE_COUNT_MAX || chains.len() > CHAIN_COUNT_MAX {
            return Err(Refusal::Full);
        }
        let mut next = Self { revision: 1, ..Self::default() };
        for (node, addresses) in nodes {
            check(addresses)?;
            if let Some(other) = next.holder_of(&addresses.peer) {
                return Err(Refusal::Taken(other));
            }
            next.add(*node, addresses.clone());
        }
        for (keyspace, founded) in chains {
            check_len(founded.wanted_len)?;
            let members = &founded.members;
            if check_members(members).is_err() || !members.iter().all(|node| next.nodes.contains_key(node)) {
                return Err(Refusal::Unfounded);
            }
            let (configuration, changes) = (Configuration::new(1, members.clone()), VecDeque::new());
            let chain = Chain { revision: 1, wanted_len: founded.wanted_len, configuration, changes };
            next.chains.insert(*keyspace, chain);
        }
        *self = next;
        Ok(Answer::Done { revision: 1 })
    }

    fn found_by_consensus(
        &mut self,
        nodes: &BTreeMap<NodeId, Addresses>,
        voters: &[NodeId],
    ) -> Result<Answer, Refusal> {
        let founded = Founded { wanted_len: voters.len() as u32, members: voters.to_vec() };
        let answer = self.found(nodes, &[(0, founded)].into())?;
        self.choose_consensus();
        Ok(answer)
    }

    fn set_len(&mut self, chain: u32, len: u32) -> Result<Answer, Refusal> {
        check_len(len)?;
        let revision = self.revision + 1;
        let found = self.chains.get_mut(&chain).ok_or(Refusal::UnknownChain(chain))?;
        (found.wanted_len, found.revision) = (len, revision);
        self.finish_move_if_done(chain);
        Ok(self.done())
    }

    fn raise_level(&mut self, level: u32) -> Answer {
        if level <= self.level {
            return Answer::Done { revision: self.revision }; // a repeated or late command
        }
        self.level = level;
        self.done()
    }

    fn take_over(&mut self) -> Answer {
        let revision = self.next_revision();
        for chain in self.chains.values_mut() {
            chain.revision = revision;
        }
        Answer::Everything(Box::new(self.clone()))
    }

    fn lead(&mut self, number: u32, node: NodeId) -> Result<Answer, Refusal> {
        let answer = self.change(number, Change::Lead(node), None)?;
        if number > 0 {
            self.pin(number); // no shift changes the head of the default keyspace
        }
        Ok(answer)
    }

    pub(super) fn change(&mut self, number: u32, change: Change, expected: Option<u64>) -> Result<Answer, Refusal> {
        let revision = self.revision + 1;
        let chain = self.chains.get_mut(&number).ok_or(Refusal::UnknownChain(number))?;
        if expected.is_some_and(|expected| expected != chain.revision) {
            return Err(Refusal::Moved(Box::new(chain.clone())));
        }
        if let Change::Join(node) = change
            && !self.nodes.contains_key(&node)
        {
            return Err(Refusal::UnknownNode(node));
        }
        chain.configuration = chain.configuration.after(change).map_err(Refusal::Unfit)?;
        chain.revision = revision;
        chain.changes.push_back((revision, change));
        if chain.changes.len() > CHANGES_LEN_MAX {
            chain.changes.pop_front();
        }
        let chain = Box::new(chain.clone());
        self.next_revision();
        self.finish_move_if_done(number);
        self.forget_removed_nodes();
        Ok(Answer::Changed(chain))
    }
}

impl Machine for System {
    type Command = Command;
    type Query = Query;
    type Answer = Answer;
    type Snapshot = State;

    fn apply(&mut self, _: u64, command: &Command) -> Answer {
        let state = &mut self.state;
        let done = match command {
            Command::Found { nodes, chains } => state.found(nodes, chains),
            Command::FoundByConsensus { nodes, voters } => state.found_by_consensus(nodes, voters),
            Command::Voters(voters) => state.on_voters(voters),
            Command::Register(addresses) => state.register(addresses),
            Command::Members(command) => state.change_members(command),
            Command::Update(node, addresses) => state.update(*node, addresses),
            Command::Restore(node) => state.want(*node, Wanted::InService),
            Command::Drain(node) => state.want(*node, Wanted::Draining),
            Command::Remove(node) => state.remove(*node),
            Command::Lose(node) => state.lose(*node),
            Command::SetLength { chain, len } => state.set_len(*chain, *len),
            Command::SetLeastCopies { chain, copies } => state.set_least_copies(*chain, *copies),
            Command::Lead { chain, node } => state.lead(*chain, *node),
            Command::TakeOver => Ok(state.take_over()),
            Command::Change { chain, change, expected } => {
                state.change(*chain, *change, (!self.ignores_revision).then_some(*expected))
            }
            Command::Level(level) => Ok(state.raise_level(*level)),
            Command::Rest { node, keyspaces } => Ok(state.rest(*node, keyspaces)),
            Command::Wake(keyspaces) => Ok(state.wake(keyspaces)),
            Command::Auth(change) => Ok(state.change_users(change)),
            Command::Trust(command) => state.change_trust(command),
            Command::Settings(change) => state.change_settings(change),
            Command::Placement(command) => state.change_placement(command),
            Command::NodeRoles(node, node_roles) => state.set_node_roles(*node, *node_roles),
            Command::Sizes(sizes) => state.set_sizes(sizes),
            Command::Picture(picture) => state.set_picture(picture),
            Command::Create(wish) => state.create(wish, &[]),
            Command::CreateAvoiding(..) if !Feature::AvoidingDownNodes.is_on(state.level) => {
                Err(Refusal::Level(Feature::AvoidingDownNodes.level()))
            }
            Command::CreateAvoiding(wish, down) => state.create(wish, down),
            Command::Delete(name) => state.delete(name),
            Command::Open(number) => state.open(*number),
            Command::Reshard(name, step) => state.reshard(name, *step),
            Command::Begin { keyspace, node, nonce } => state.begin(*keyspace, *node, *nonce),
            Command::Replace { keyspace, node, nonce } => state.replace(*keyspace, *node, *nonce),
            Command::Move { name, to } => state.move_to(name, to),
            Command::Moved { keyspace, at, step } => state.on_moved(*keyspace, *at, step),
        };
        match done {
            Err(Refusal::UnknownChain(0)) if state.voters.is_some() => Answer::Refused(Refusal::NoChain),
            done => done.unwrap_or_else(Answer::Refused),
        }
    }

    fn read(&self, query: &Query) -> Answer {
        match query {
            Query::Since(revision) if *revision == self.state.revision => Answer::Unchanged,
            Query::Since(_) => Answer::Everything(Box::new(self.state.clone())),
        }
    }

    fn touches(_: &Command, _: &Query) -> bool {
        true
    }

    fn mark(&self) -> u64 {
        self.state.revision
    }

    fn snapshot(&self) -> State {
        self.state.clone()
    }

    fn restore(&mut self, snapshot: State) {
        self.state = snapshot;
    }

    fn page(snapshot: &State, _: &[u8], _: usize) -> (Bytes, Option<Bytes>) {
        (snapshot.to_bytes(), None) // it is small
    }

    fn blank(&self) -> Self {
        Self::default()
    }

    fn paste(&mut self, page: Bytes) -> Result<(), DecodeError> {
        self.state = State::from_bytes(page)?;
        Ok(())
    }

    fn weight(command: &Command) -> usize {
        let text = |addresses: &Addresses| addresses.peer.len() + addresses.client.len() + 8;
        match command {
            Command::Found { nodes, chains } => {
                nodes.values().map(text).sum::<usize>()
                    + chains.values().map(|it| 8 + 5 * it.members.len()).sum::<usize>()
            }
            Command::Register(addresses) | Command::Update(_, addresses) => text(addresses),
            Command::Auth(change) => change.to_bytes().len(),
            Command::Trust(command) => command.to_bytes().len(),
            Command::Settings(change) => change.to_bytes().len(),
            Command::Placement(command) => command.to_bytes().len(),
            Command::Sizes(sizes) => 16 + 16 * sizes.len(),
            Command::Create(wish) => 16 + wish.name.len() + wish.prefix.len() + 5 * wish.nodes.len(),
            Command::CreateAvoiding(..)
            | Command::FoundByConsensus { .. }
            | Command::Members(_)
            | Command::Voters(_)
            | Command::Picture(_) => command.to_bytes().len(),
            Command::Delete(name) | Command::Reshard(name, _) => 16 + name.len(),
            Command::Move { name, to } => 8 + name.len() + 5 * to.len(),
            Command::Rest { keyspaces, .. } | Command::Wake(keyspaces) => 16 + 5 * keyspaces.len(),
            _ => 16,
        }
    }
}
