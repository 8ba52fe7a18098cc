//! The write-once register: many may write, one value stays. Everything else in consensus is made of these.
//!
//! | at       | event                          | does                              | sends                           |
//! |----------|--------------------------------|-----------------------------------|---------------------------------|
//! | client   | Ask                            |                                   | own proposer: Propose           |
//! | proposer | Propose                        | append the next ballot            | acceptors: Prepare              |
//! | acceptor | Prepare, not below its promise | append the promise                | proposer: Promise, its vote     |
//! | proposer | Promise, quorum                | the highest vote's value, or ours | acceptors: Accept               |
//! | acceptor | Accept, not below its promise  | append the vote                   | learners: Voted                 |
//! | acceptor | either, below its promise      |                                   | proposer: Refused               |
//! | learner  | Voted, quorum in one ballot    |                                   | clients: Chosen                 |
//! | client   | Chosen                         | remember it                       | outside: Answered               |
//! | client   | nothing in time                | wait longer next time             | own proposer: Propose (redrive) |
//!
//! **Why only one value is chosen.** Suppose that a quorum voted for `v` in ballot `b`. Take the next ballot above `b` in which a value is
//! proposed. Its proposer has promises from a quorum, and some acceptor is in both quorums. That acceptor voted in `b` before it promised,
//! or it would have refused to vote. So its promise reports a vote of `b`, or of a ballot in between, which is for `v` too. No promise
//! reports a higher vote, so the proposer must propose `v`. The same follows for every higher ballot. The argument needs three things:
//! promises and votes survive a crash (they are on disk before they are sent); any two quorums share an acceptor (majorities); and a ballot
//! has one value (its owner writes the ballot to disk before it begins, and proposes one value).
//!
//! **Why it does not always end.** Proposers can interrupt each other for ever; the time between attempts is drawn at
//! random and grows, so that this ends with probability 1.
//!
//! Source: Lamport, "Paxos Made Simple", 2001, section 2.

mod acceptor;
mod client;
mod learner;
mod message;
mod proposer;
mod wire;

pub use acceptor::Acceptor;
pub use client::Client;
pub use learner::Learner;
pub use message::{LocalMessage, Message, PeerMessage, Record, Timer, Vote};
pub use proposer::Proposer;

use core::fmt::Debug;

use quorate_model::{Context, Event, Process};

/// One rule that is broken on purpose, to prove that tests notice it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Mutant {
    /// The acceptor promises, and votes in lower ballots all the same.
    ForgetsPromise,
    /// The acceptor does not keep what it voted for.
    ForgetsVote,
    /// The proposer puts its own value to the vote, whatever was voted for before.
    IgnoresVotes,
    /// The proposer does not write down that it began a ballot.
    ForgetsBallot,
    /// Treats one vote as a quorum.
    DecidesAlone,
}

/// A process of the protocol: one type for all roles, so that one host can run them.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Role<V> {
    /// Takes requests on a node.
    Client(Client<V>),
    /// Proposes values to the acceptors.
    Proposer(Proposer<V>),
    /// Promises and votes.
    Acceptor(Acceptor<V>),
    /// Finds out what was chosen.
    Learner(Learner<V>),
}

impl<V> Role<V> {
    /// Breaks one rule.
    #[must_use]
    pub fn breaking(mut self, mutant: Mutant) -> Self {
        match &mut self {
            Self::Client(_) => {} // has no mutants
            Self::Proposer(proposer) => proposer.mutant = Some(mutant),
            Self::Acceptor(acceptor) => acceptor.mutant = Some(mutant),
            Self::Learner(learner) => learner.mutant = Some(mutant),
        }
        self
    }
}

impl<V: Clone + Debug> Process for Role<V> {
    type Message = Message<V>;
    type Timer = Timer;
    type Record = Record<V>;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        match self {
            Self::Client(client) => client.on(event.role(), &mut cx.role()),
            Self::Proposer(proposer) => proposer.on(event.role(), &mut cx.role()),
            Self::Acceptor(acceptor) => acceptor.on(event.role(), &mut cx.role()),
            Self::Learner(learner) => learner.on(event.role(), &mut cx.role()),
        }
    }

    fn replay(&mut self, record: Record<V>) {
        match self {
            Self::Client(client) => client.replay(record),
            Self::Proposer(proposer) => proposer.replay(record),
            Self::Acceptor(acceptor) => acceptor.replay(record),
            Self::Learner(learner) => learner.replay(record),
        }
    }

    fn compact(&self) -> impl Iterator<Item = Record<V>> {
        let proposer = if let Self::Proposer(proposer) = self { Some(proposer.compact()) } else { None };
        let acceptor = if let Self::Acceptor(acceptor) = self { Some(acceptor.compact()) } else { None };
        // The others have nothing on disk.
        proposer.into_iter().flatten().chain(acceptor.into_iter().flatten())
    }
}
