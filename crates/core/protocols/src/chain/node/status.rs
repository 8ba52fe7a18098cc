//! The status of a node, for its host and for tests.

use core::time::Duration;

use quorate_model::Machine;

use super::super::configuration::Configuration;
use super::super::message::Entry;
use super::position::{Downstream, Position, Upstream};
use super::{Fault, Node};
use crate::operation::Sessions;

/// What a node is in a configuration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Place {
    /// A member: it serves.
    Member,
    /// The joiner: it copies, and serves nothing.
    Joiner,
    /// Not in the chain: it serves nothing.
    None,
}

/// The status of the node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NodeStatus {
    /// Its epoch; 0 before the first start.
    pub epoch: u64,
    /// Whether it knows that its log is at least as long as its successor's.
    pub joined: bool,
    /// What it is in the configuration that it acts on.
    pub place: Place,
    /// Whether its neighbours have sent `Hello` and `Welcome`. A joiner does not count as a neighbour.
    pub linked: bool,
    /// The fault that keeps it from serving, if any.
    pub fault: Option<Fault>,
    /// Its last index when it started or took its position. No earlier commit goes beyond it.
    pub read_barrier: u64,
    /// The last index of its log.
    pub last: u64,
    /// The last index that it knows to be committed; all of that is applied.
    pub committed: u64,
    /// While the disk or the log is full: the last index at the time when the host reported it.
    pub full_at: Option<u64>,
    /// Whether the head drops all commands until the next commit, because too much was uncommitted.
    pub backpressure: bool,
    /// The round trip to the deciding swami.
    pub round_trip: Duration,
    /// How long its last syncs took.
    pub sync: Duration,
    /// Whether its syncs have been slow for long.
    pub has_slow_disk: bool,
}

impl<M: Machine> Node<M> {
    /// The status of the node.
    #[must_use]
    pub fn status(&self) -> NodeStatus {
        let place = if self.configuration.is_member(self.me) {
            Place::Member
        } else if self.configuration.joiner() == Some(self.me) {
            Place::Joiner
        } else {
            Place::None
        };
        let upstream = self.position.member().map(|member| &member.upstream);
        NodeStatus {
            epoch: self.epoch,
            joined: self.joined,
            place,
            linked: self.is_linked(),
            fault: self.fault,
            read_barrier: self.read_barrier,
            last: self.log.last(),
            committed: self.committed,
            full_at: self.full_at,
            backpressure: matches!(upstream, Some(Upstream::Head { backpressure: true })),
            round_trip: self.round_trips.shortest().unwrap_or_default(),
            sync: self.syncs.recent(),
            has_slow_disk: self.syncs.are_slow(),
        }
    }

    /// Whether the neighbours have sent `Hello` and `Welcome`.
    pub(super) fn is_linked(&self) -> bool {
        let is_greeted = self.position.predecessor().is_none_or(|predecessor| predecessor.epoch.is_some());
        match &self.position {
            Position::Outside => false,
            Position::Joiner(_) => is_greeted,
            Position::Member(member) => match &member.downstream {
                Downstream::Successor(successor) => is_greeted && successor.receiver.epoch.is_some(),
                Downstream::Tail(_) => is_greeted,
            },
        }
    }

    /// The index after which the log begins, if the store lacks the state up to there. Then the store's folder is older than the log's, and
    /// the node must not start. Call it after replay.
    #[must_use]
    pub fn lacks(&self) -> Option<u64> {
        self.missing
    }

    /// The configuration that it acts on.
    #[must_use]
    pub fn configuration(&self) -> &Configuration {
        &self.configuration
    }

    /// The machine, with everything applied that is known to be committed.
    #[must_use]
    pub fn machine(&self) -> &M {
        &self.machine
    }

    /// The machine, for changes that do not affect its replicated state.
    pub fn machine_mut(&mut self) -> &mut M {
        &mut self.machine
    }

    /// The last index of the log that is applied to the machine.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// The sessions, as of the last applied entry.
    pub fn sessions(&self) -> &Sessions<M::Answer> {
        &self.sessions
    }

    /// The commands of the log that are not applied, oldest first.
    pub fn unapplied(&self) -> impl Iterator<Item = &Entry<M::Command>> {
        self.log.after(self.applied.max(self.log.base()))
    }

    /// The commands of the log that are held, oldest first, with their indexes.
    pub fn entries(&self) -> impl Iterator<Item = (u64, &Entry<M::Command>)> {
        (self.log.base() + 1..).zip(self.log.after(self.log.base()))
    }

    /// The entries after `index` that are held and applied, oldest first, with their indexes.
    pub fn applied_after(&self, index: u64) -> impl Iterator<Item = (u64, &Entry<M::Command>)> {
        let first = index.max(self.log.base());
        (first + 1..=self.applied).zip(self.log.after(first))
    }
}
