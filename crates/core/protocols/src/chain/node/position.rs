//! The position of a node in its chain, with what the node keeps only while it has that position.
//!
//! | position | gets entries from | passes them to | keeps |
//! |----------|-------------------|----------------|-------|
//! | outside the chain | nobody | nobody | nothing |
//! | joiner | the tail | nobody | the snapshot that the tail sends |
//! | member | its predecessor, or as the head from clients | its successor, or as the tail to the joiner | waiting commands and reads |
//!
//! The only member of a chain is both its head and its tail. A new configuration gives a node a new position (`configure`).

use alloc::vec::Vec;

use quorate_model::{Machine, Pid};

use super::super::link::{Predecessor, Receiver, Stamp, Successor};
use super::Node;
use super::copy::{SnapshotIn, SnapshotOut};
use super::order::Proposals;
use crate::operation::Reads;

/// See the module. The parameters are a machine, its commands, queries, answers and snapshots.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::large_enum_variant, reason = "a node has one, which stays where it is")]
pub(super) enum Position<M, C, Q, A, S> {
    /// Not in the chain: the node serves nothing. Each node is here until it starts.
    Outside,
    /// Behind the tail: the node copies, and serves nothing.
    Joiner(Joiner<M, A>),
    /// The node serves.
    Member(Member<C, Q, A, S>),
}

/// What a joiner keeps.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Joiner<M, A> {
    /// The tail.
    pub predecessor: Predecessor,
    /// The last index that we have reported to the tail as durable.
    pub reported: u64,
    /// At the joiner: the part of the snapshot that has arrived.
    pub snapshot_in: Option<SnapshotIn<M, A>>,
}

/// What a member keeps.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Member<C, Q, A, S> {
    pub proposals: Proposals<C>,
    pub reads: Reads<Q, u64>,
    /// The number of our last `ReadIndex`. Numbers are unique within an epoch.
    pub nonce: u64,
    pub upstream: Upstream,
    pub downstream: Downstream<A, S>,
}

/// Where a member gets entries from.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) enum Upstream {
    /// It is the head: it makes them.
    Head {
        /// The head dropped a command because too much was uncommitted, and nothing was committed since.
        backpressure: bool,
    },
    /// Another member passes them on.
    Predecessor(Predecessor),
}

/// Where a member passes entries to.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::large_enum_variant, reason = "a node has one, which stays where it is")]
pub(super) enum Downstream<A, S> {
    /// Another member.
    Successor(Successor),
    /// It is the tail: it commits them.
    Tail(Tail<A, S>),
}

/// What the tail keeps.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Tail<A, S> {
    /// The `ReadIndex` requests that arrived before we knew our commit index: sender, stamp and nonce.
    pub unanswered: Vec<(Pid, Stamp, u64)>,
    /// The node that stands behind us.
    pub joiner: Option<Newcomer<A, S>>,
}

/// What the tail knows of the joiner, and does for it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Newcomer<A, S> {
    pub receiver: Receiver,
    /// Which entries are on its disk.
    pub progress: Progress,
    /// The swamis were told that it may be admitted.
    pub said_caught_up: bool,
    /// The snapshot that we send to it.
    pub snapshot_out: Option<SnapshotOut<A, S>>,
    /// About the weight of the committed entries that are kept for it.
    pub kept_weight: usize,
}

/// Which entries are on the joiner's disk, as reported in its current epoch.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Progress {
    /// Everything up to here is on it.
    pub has: u64,
    /// The value of `has` when the alarm last rang.
    pub had_at_retry: u64,
    /// When it has everything up to here, commits wait for it from then on.
    pub catches_up_at: u64,
    /// How many committed entries it lacked when `catches_up_at` was last raised.
    pub lag_len: Option<u64>,
}

impl<A, S> Newcomer<A, S> {
    fn new() -> Self {
        let (receiver, progress) = (Receiver::default(), Progress::default());
        Self { receiver, progress, said_caught_up: false, snapshot_out: None, kept_weight: 0 }
    }
}

impl<M, C, Q, A, S> Position<M, C, Q, A, S> {
    /// What we keep as a member.
    pub fn member(&self) -> Option<&Member<C, Q, A, S>> {
        if let Self::Member(member) = self { Some(member) } else { None }
    }

    /// The same, mutable.
    pub fn member_mut(&mut self) -> Option<&mut Member<C, Q, A, S>> {
        if let Self::Member(member) = self { Some(member) } else { None }
    }

    /// What we know of the node that we get entries from.
    pub fn predecessor(&self) -> Option<&Predecessor> {
        match self {
            Self::Joiner(Joiner { predecessor, .. })
            | Self::Member(Member { upstream: Upstream::Predecessor(predecessor), .. }) => Some(predecessor),
            _ => None,
        }
    }

    /// The same, mutable.
    pub fn predecessor_mut(&mut self) -> Option<&mut Predecessor> {
        match self {
            Self::Joiner(Joiner { predecessor, .. })
            | Self::Member(Member { upstream: Upstream::Predecessor(predecessor), .. }) => Some(predecessor),
            _ => None,
        }
    }

    /// What we know of the node that we pass entries to.
    pub fn receiver(&self) -> Option<&Receiver> {
        match &self.member()?.downstream {
            Downstream::Successor(successor) => Some(&successor.receiver),
            Downstream::Tail(tail) => tail.joiner.as_ref().map(|joiner| &joiner.receiver),
        }
    }

    /// The same, mutable.
    pub fn receiver_mut(&mut self) -> Option<&mut Receiver> {
        match &mut self.member_mut()?.downstream {
            Downstream::Successor(successor) => Some(&mut successor.receiver),
            Downstream::Tail(tail) => tail.joiner.as_mut().map(|joiner| &mut joiner.receiver),
        }
    }

    /// What we know of our successor.
    pub fn successor_mut(&mut self) -> Option<&mut Successor> {
        match &mut self.member_mut()?.downstream {
            Downstream::Successor(successor) => Some(successor),
            Downstream::Tail(_) => None,
        }
    }

    /// What we keep as the tail.
    pub fn tail(&self) -> Option<&Tail<A, S>> {
        match &self.member()?.downstream {
            Downstream::Successor(_) => None,
            Downstream::Tail(tail) => Some(tail),
        }
    }

    /// The same, mutable.
    pub fn tail_mut(&mut self) -> Option<&mut Tail<A, S>> {
        match &mut self.member_mut()?.downstream {
            Downstream::Successor(_) => None,
            Downstream::Tail(tail) => Some(tail),
        }
    }

    /// What we, as the tail, know of the joiner.
    pub fn newcomer(&self) -> Option<&Newcomer<A, S>> {
        self.tail()?.joiner.as_ref()
    }

    /// The same, mutable.
    pub fn newcomer_mut(&mut self) -> Option<&mut Newcomer<A, S>> {
        self.tail_mut()?.joiner.as_mut()
    }
}

impl<M: Machine> Node<M> {
    /// Takes our position in the configuration. A member keeps its waiting requests. A joiner keeps a complete copy, since a restart may
    /// find it.
    pub(super) fn take_position(&mut self) {
        let before = core::mem::replace(&mut self.position, Position::Outside);
        if self.configuration.joiner() == Some(self.me) {
            let snapshot_in = match before {
                Position::Joiner(joiner) => joiner.snapshot_in.filter(SnapshotIn::is_whole),
                _ => None,
            };
            self.position = Position::Joiner(Joiner { predecessor: Predecessor::default(), reported: 0, snapshot_in });
        } else if self.configuration.is_member(self.me) {
            let (mut proposals, mut reads, nonce) = match before {
                Position::Member(member) => (member.proposals, member.reads, member.nonce),
                _ => (Proposals::new(), Reads::new(), 0),
            };
            let upstream = if self.me == self.configuration.head() {
                Upstream::Head { backpressure: false }
            } else {
                proposals.waiting.clear(); // their clients propose them again, to the present head
                Upstream::Predecessor(Predecessor::default())
            };
            let downstream = if self.me == self.configuration.tail() {
                reads.wait_for_all(self.read_barrier);
                let joiner = self.configuration.joiner().map(|_| Newcomer::new());
                Downstream::Tail(Tail { unanswered: Vec::new(), joiner })
            } else {
                Downstream::Successor(Successor::default())
            };
            self.position = Position::Member(Member { proposals, reads, nonce, upstream, downstream });
        }
        self.weigh_uncommitted();
    }
}
