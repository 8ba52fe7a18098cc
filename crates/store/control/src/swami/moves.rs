//! Moves: a keyspace changes its nodes while it is in use. A node that is drained or removed hands over its keyspaces in the same way.
//!
//! The target of a move stays in the state until the move is complete, so a node that was down can continue. Each node involved compares
//! the move with its own state (`duty`), takes the next step, and reports it:
//!
//! | kind | report | from | effect |
//! |------|--------|------|--------|
//! | `chain` | | the swami | the wanted nodes join and the others leave, one at a time ([`super::decide`]) |
//! | `quorum` | `Took` | a newcomer | its empty disk replaces an unwanted disk |
//! | `quorum` | `Holds` | the newcomer, when it has copied the data | the next newcomer starts |
//! | `consensus` | `Holds` | a newcomer, when it has caught up with the log | the leader makes it a voter instead of an unwanted node |
//! | `consensus` | `Votes` | the leader, when that change is decided | the next newcomer starts |
//! | `consensus` | `Votes` | the leader, when the targets vote and no earlier change can still arrive | the move is complete |
//! | `gossip` | `Holds` | a newcomer, when it has all data of one replica | the newcomer serves requests |
//! | `gossip` | `Left` | an unwanted replica, when the wanted ones have all its data | it stops being a replica |
//! | `local` | `Line` | the owner, when a newcomer has joined it as in a chain | the newcomer copies |
//! | `local` | `Holds` | the owner, when the newcomer has caught up | the owner takes no new requests, and answers the open ones |
//! | `local` | `Yields` | the owner, when it has stopped serving | the target of the move can no longer change |
//! | `local` | `Left` | the owner, when its member acts on the new configuration | the newcomer owns the keyspace |
//! | `local` | `Holds` | the newcomer, when it serves | the move is complete |
//!
//! Each report names the revision at which the move last changed. A report that arrives after the next change is outdated, and is refused.

mod duty;
#[cfg(test)]
mod tests;
mod wire;

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use quorate_model::NodeId;

use super::keyspaces::{DEFAULT, Keyspace, Replication};
use super::refusal::Refusal;
use super::roles::{Roles, role_for};
use super::system::{Answer, CHAIN_LENGTH_MAX, State};
pub use duty::Pass;
use quorate_protocols::chain::{Change, Configuration};
use quorate_protocols::operation::check_members;

/// A move of a keyspace to other nodes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Move {
    /// The target nodes.
    pub to: Vec<NodeId>,
    /// The revision at which this move last changed.
    pub at: u64,
    /// The progress of the move.
    pub stage: Stage,
}

/// The progress of a move. Each replication kind has its own stages.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Stage {
    /// A chain: the swami makes nodes join and leave.
    Joining,
    /// Registers or a gossip store: these nodes are replicas already, but still copy.
    Copying(BTreeSet<NodeId>),
    /// A Paxos log: this newcomer has caught up, and is to become a voter.
    Electing(Option<NodeId>),
    /// A local keyspace: the chain of owner and newcomer, once the owner has let the newcomer join.
    Passing(Option<Configuration>),
    /// The same chain, once the newcomer has caught up.
    Given(Configuration),
    /// The chain of the newcomer alone, once the owner has stopped serving.
    Yielded(Configuration),
}

/// A node's report that a step of a move is complete.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Step {
    /// A newcomer has an empty disk for registers.
    Took {
        /// The newcomer.
        node: NodeId,
        /// The random number that identifies its disk.
        nonce: u64,
    },
    /// The node has all data.
    Holds(NodeId),
    /// These nodes are the voters of the log.
    Votes(Vec<NodeId>),
    /// The owner of a local keyspace, with the newcomer as its joiner.
    Line(Configuration),
    /// The owner of a local keyspace has stopped serving.
    Yields(NodeId),
    /// The node has left, and other nodes have all its data.
    Left(NodeId),
}

impl State {
    /// Starts to move a keyspace to these nodes. `name` may be a whole hashed keyspace, or one of its shards.
    pub(super) fn move_to(&mut self, name: &str, to: &[NodeId]) -> Result<Answer, Refusal> {
        let numbers = self.numbers_of(name)?;
        self.check_targets(to, role_for(name))?;
        let mut next = self.clone();
        for number in numbers {
            next.start_move(number, to.to_vec())?;
            next.finish_move_if_done(number);
            next.pin(number);
            next.restored_copies.remove(&number);
            next.placement.last.take_if(|(_, shift)| shift.keyspace == number);
        }
        *self = next;
        Ok(self.done())
    }

    /// The number of the keyspace with this name, or those of all its shards.
    pub(super) fn numbers_of(&self, name: &str) -> Result<Vec<u32>, Refusal> {
        let is_named = |keyspace: &Keyspace| keyspace.name == name || keyspace.called() == name;
        let found = self.keyspaces.iter().filter(|(_, keyspace)| is_named(keyspace)).map(|(number, _)| *number);
        let numbers: Vec<_> = found.chain((name == DEFAULT).then_some(0)).collect();
        if numbers.is_empty() { Err(Refusal::UnknownKeyspace(name.into())) } else { Ok(numbers) }
    }

    pub(super) fn check_targets(&self, to: &[NodeId], role: Roles) -> Result<(), Refusal> {
        if check_members(to).is_err() || to.len() > CHAIN_LENGTH_MAX as usize {
            return Err(Refusal::Length);
        }
        self.check_serving(to, role)
    }

    pub(super) fn check_serving(&self, nodes: &[NodeId], role: Roles) -> Result<(), Refusal> {
        for node in nodes {
            if !self.nodes.get(node).ok_or(Refusal::UnknownNode(*node))?.is_in_service() {
                return Err(Refusal::OutOfService(*node));
            }
            if !self.serves_as(*node, role) {
                return Err(Refusal::LacksRole(*node));
            }
        }
        Ok(())
    }

    pub(super) fn start_move(&mut self, number: u32, to: Vec<NodeId>) -> Result<(), Refusal> {
        let (at, before) = (self.revision + 1, self.moves.get(&number).map(|ongoing| ongoing.stage.clone()));
        let stage = match (self.chains.get_mut(&number), self.keyspaces.get_mut(&number)) {
            (Some(chain), _) => {
                (chain.wanted_len, chain.revision) = (to.len() as u32, at);
                Stage::Joining
            }
            (None, Some(keyspace)) => keyspace.start_move(before, &to)?,
            (None, None) => return Err(Refusal::UnknownChain(number)),
        };
        self.moves.insert(number, Move { to, at, stage });
        Ok(())
    }

    /// Forgets the move if it is complete.
    pub(super) fn finish_move_if_done(&mut self, number: u32) {
        let Some(Move { to, stage, .. }) = self.moves.get(&number) else { return };
        let is_at = |nodes: &[NodeId]| nodes.len() == to.len() && to.iter().all(|node| nodes.contains(node));
        let is_there = || self.keyspaces.get(&number).is_some_and(|keyspace| is_at(&keyspace.founders));
        let is_over = match stage {
            // A target may have been drained since the move began. Then any other node will do.
            Stage::Joining => self.chains.get(&number).is_none_or(|chain| {
                let members = chain.configuration.members();
                let is_long = members.len() > chain.wanted_len as usize || chain.configuration.joiner().is_some();
                // The wanted length may have fallen below the number of targets.
                let come = to.iter().filter(|node| members.contains(node)).count();
                !is_long && come >= to.len().min(chain.wanted_len as usize)
            }),
            Stage::Copying(lacking) => lacking.is_empty() && is_there(),
            // The leader or the owner reports the end, because a change that was requested earlier may still take effect.
            Stage::Electing(_) | Stage::Passing(_) | Stage::Given(_) | Stage::Yielded(_) => false,
        };
        if is_over {
            self.moves.remove(&number);
        }
    }

    /// Applies a report about the move that last changed at revision `at`.
    pub(super) fn on_moved(&mut self, number: u32, at: u64, step: &Step) -> Result<Answer, Refusal> {
        let (newcomer, leaver, has_come) = (self.newcomer(number), self.leaver(number), self.has_come(number));
        let ongoing = self.moves.get_mut(&number).filter(|ongoing| ongoing.at == at).ok_or(Refusal::Late)?;
        let keyspace = self.keyspaces.get_mut(&number).ok_or(Refusal::Late)?;
        let is_alone = |keyspace: &Keyspace, node: &NodeId| keyspace.founders == [*node];
        match (&mut ongoing.stage, step) {
            (Stage::Copying(lacking), Step::Took { node, nonce }) if newcomer == Some(*node) => {
                let left = leaver.ok_or(Refusal::Late)?;
                keyspace.replace_disk(left, *node, *nonce)?;
                lacking.remove(&left);
                lacking.insert(*node);
            }
            (Stage::Copying(lacking), Step::Holds(node)) if lacking.contains(node) => drop(lacking.remove(node)),
            (Stage::Copying(lacking), Step::Left(node))
                if lacking.is_empty() && keyspace.replication == Replication::Gossip && !ongoing.to.contains(node) =>
            {
                keyspace.founders.retain(|other| other != node);
            }
            (Stage::Electing(ready @ None), Step::Holds(node)) if newcomer == Some(*node) => *ready = newcomer,
            (Stage::Electing(_), Step::Votes(nodes)) if has_come && *nodes == keyspace.founders => {
                self.moves.remove(&number);
                return Ok(self.done());
            }
            (Stage::Electing(ready), Step::Votes(nodes)) if !nodes.is_empty() => {
                *ready = ready.filter(|node| !nodes.contains(node));
                keyspace.founders.clone_from(nodes);
            }
            (Stage::Passing(chain), Step::Line(next)) => *chain = Some(next.clone()),
            (Stage::Passing(Some(chain)), Step::Holds(node)) if newcomer == Some(*node) => {
                ongoing.stage = Stage::Given(chain.clone());
            }
            (Stage::Given(chain), Step::Yields(node)) if is_alone(keyspace, node) => {
                let joiner = chain.joiner().ok_or(Refusal::Late)?;
                let alone = chain.after(Change::Admit(joiner)).map_err(Refusal::Unfit)?;
                ongoing.stage = Stage::Yielded(alone.after(Change::Leave(*node)).map_err(Refusal::Unfit)?);
            }
            (Stage::Yielded(chain), Step::Left(node)) if is_alone(keyspace, node) && !chain.is_member(*node) => {
                keyspace.founders = chain.members().to_vec();
            }
            (Stage::Passing(_) | Stage::Yielded(_), Step::Holds(node))
                if is_alone(keyspace, node) && ongoing.to == [*node] =>
            {
                self.moves.remove(&number);
                return Ok(self.done());
            }
            _ => return Err(Refusal::Late),
        }
        ongoing.at = self.revision + 1;
        self.finish_move_if_done(number);
        self.forget_removed_nodes();
        Ok(self.done())
    }

    /// Moves the keyspaces of a departing node to other nodes. For chains, the swami does that.
    pub(super) fn reassign_keyspaces(&mut self, node: NodeId) -> Result<(), Refusal> {
        let (mut next, mut keeps) = (self.clone(), Vec::new());
        for (number, keyspace) in self.keyspaces.iter().filter(|(number, _)| !self.chains.contains_key(number)) {
            let mut to = self.moves.get(number).map_or_else(|| keyspace.founders.clone(), |ongoing| ongoing.to.clone());
            let Some(place) = to.iter().position(|other| *other == node) else { continue };
            let is_given = next.substitute(&to, node).is_some_and(|other| {
                to[place] = other;
                next.start_move(*number, to).is_ok()
            });
            if !is_given {
                keeps.push(keyspace.name.clone());
            }
        }
        if !keeps.is_empty() {
            return Err(Refusal::Irreplaceable(node, keeps));
        }
        for number in self.chains.keys() {
            next.drop_target(*number, node);
        }
        *self = next;
        Ok(())
    }

    /// Lets the move of a chain, if there is one, end without this node.
    pub(super) fn drop_target(&mut self, number: u32, node: NodeId) {
        if let Some(ongoing) = self.moves.get_mut(&number) {
            ongoing.to.retain(|other| *other != node);
            self.finish_move_if_done(number);
        }
    }

    /// Removes a node that will never return. Data that only this node had is lost. If that is a whole keyspace, an operator must delete
    /// the keyspace first.
    pub(super) fn lose(&mut self, node: NodeId) -> Result<Answer, Refusal> {
        let fixed = self.keyspaces.values().filter(|keyspace| keyspace.replication == Replication::Local);
        let gone: Vec<_> = fixed.filter(|keyspace| keyspace.founders == [node]).map(|it| it.name.clone()).collect();
        if !gone.is_empty() {
            return Err(Refusal::Irreplaceable(node, gone));
        }
        let answer = self.remove(node)?;
        for (number, keyspace) in self.keyspaces.iter_mut().filter(|(_, it)| it.replication == Replication::Gossip) {
            let Some(Move { stage: Stage::Copying(lacking), at, .. }) = self.moves.get_mut(number) else { continue };
            keyspace.founders.retain(|other| *other != node);
            lacking.remove(&node);
            if keyspace.founders.iter().all(|node| lacking.contains(node)) {
                lacking.clear(); // no replica has data to copy
            }
            *at = self.revision;
        }
        for number in self.keyspaces.keys().copied().collect::<Vec<_>>() {
            self.finish_move_if_done(number);
        }
        self.forget_removed_nodes();
        Ok(answer)
    }

    /// The node in service that replaces `leaver` among `nodes`: from the zone that has the fewest of them, the one with the fewest keyspaces.
    fn substitute(&self, nodes: &[NodeId], leaver: NodeId) -> Option<NodeId> {
        let staying: Vec<_> = nodes.iter().copied().filter(|node| *node != leaver).collect();
        let others = self.serving_as(Roles::STORE).filter(|node| !nodes.contains(node));
        others.min_by_key(|node| (self.zone_mates(*node, &staying), self.load(*node), *node))
    }

    /// The weights of the keyspaces that the node holds, or will hold after the current moves.
    pub(super) fn load(&self, node: NodeId) -> u32 {
        let chains = self.chains.iter().filter(|(_, chain)| chain.configuration.replicas().any(|other| other == node));
        let fixed = self.keyspaces.iter().filter(|(number, keyspace)| {
            let nodes = self.moves.get(number).map_or(&keyspace.founders, |ongoing| &ongoing.to);
            !self.chains.contains_key(number) && nodes.contains(&node)
        });
        let numbers = chains.map(|(number, _)| number).chain(fixed.map(|(number, _)| number));
        numbers.map(|number| self.weight_of(*number)).sum()
    }

    /// Records in the keyspace's move that the node has lost its disk, and copies the registers again.
    pub(super) fn note_lacking(&mut self, number: u32, node: NodeId) {
        if let Some(Move { stage: Stage::Copying(lacking), at, .. }) = self.moves.get_mut(&number) {
            lacking.insert(node);
            *at = self.revision + 1;
        }
    }
}

impl Keyspace {
    /// The first stage of a move to these nodes. `before` is the stage of the unfinished move that it replaces.
    fn start_move(&mut self, before: Option<Stage>, to: &[NodeId]) -> Result<Stage, Refusal> {
        let is_fixed = matches!(self.replication, Replication::Quorum | Replication::Local);
        if is_fixed && to.len() != self.founders.len() {
            return Err(Refusal::Places(self.founders.len() as u32));
        }
        // If one disk is a quorum, no other disk need have its data.
        if self.registers.as_ref().is_some_and(|it| it.source_count() >= it.storages.len()) {
            return Err(Refusal::Single(self.name.clone()));
        }
        Ok(match (self.replication, before) {
            (Replication::Quorum, Some(Stage::Copying(lacking))) => Stage::Copying(lacking),
            (Replication::Quorum, _) => {
                let registers = self.registers.as_ref().ok_or_else(|| Refusal::Unready(self.name.clone()))?;
                // Each disk that was added later may still be copying, and reports when it is complete.
                let later = registers.storages.iter().filter(|(_, disk)| disk.since > 1);
                Stage::Copying(later.map(|(node, _)| *node).collect())
            }
            (Replication::Gossip, before) => {
                let mut lacking = if let Some(Stage::Copying(lacking)) = before { lacking } else { BTreeSet::new() };
                self.founders.retain(|node| to.contains(node) || !lacking.contains(node)); // an empty node goes at once
                lacking.retain(|node| to.contains(node));
                let new: Vec<_> = to.iter().copied().filter(|node| !self.founders.contains(node)).collect();
                lacking.extend(&new);
                self.founders.extend(new);
                Stage::Copying(lacking)
            }
            (_, Some(Stage::Yielded(_))) => return Err(Refusal::Unready(self.name.clone())),
            // This newcomer may be a voter already. It leaves again if it is no longer wanted.
            (_, Some(ready @ Stage::Electing(Some(_)))) => ready,
            (Replication::Local, Some(Stage::Given(chain))) => Stage::Passing(Some(chain)),
            (Replication::Local, Some(Stage::Passing(chain))) => Stage::Passing(chain),
            (Replication::Local, _) => Stage::Passing(None),
            (Replication::Consensus | Replication::Chain, _) => Stage::Electing(None),
        })
    }

    fn replace_disk(&mut self, left: NodeId, node: NodeId, nonce: u64) -> Result<(), Refusal> {
        let registers = self.registers.as_ref().and_then(|registers| registers.replacing(left, node, nonce));
        self.registers = Some(registers.ok_or(Refusal::Late)?);
        self.begun.insert(node, nonce);
        self.founders.iter_mut().filter(|founder| **founder == left).for_each(|founder| *founder = node);
        Ok(())
    }
}
