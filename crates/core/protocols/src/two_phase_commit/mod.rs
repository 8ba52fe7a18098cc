//! Two-phase commit: several databases commit the branches of one transaction, or none does.
//!
//! | at          | event                  | does                                    | sends                    |
//! |-------------|------------------------|-----------------------------------------|--------------------------|
//! | coordinator | Begin                  | textbook: append `Began`                | participants: Prepare    |
//! | participant | Prepare                | append `Prepared`, or abort             | coordinator: Voted       |
//! | coordinator | all yes, a no, no vote | textbook: append the decision           | participants: Finish     |
//! | coordinator | the same               | with a register: nothing                | register: Propose        |
//! | register    | Propose                | append it, unless the run has an outcome | coordinator: Decided    |
//! | coordinator | Decided                |                                         | participants: Finish     |
//! | participant | Finish                 | append the outcome                      | coordinator: Finished    |
//! | participant | in doubt for long      |                                         | its resolver: Inquire    |
//! | coordinator | Inquire, and it is idle | with a register: nothing               | register: Propose abort  |
//!
//! With D databases, the textbook form takes 2 + 2D durable writes and 4D messages. It **blocks**: a participant that voted yes may
//! neither commit nor abort by itself, and only the coordinator's disk knows the outcome.
//!
//! The other form keeps the outcome in a write-once register that consensus replicates. The coordinator then has no durable state, and any
//! other coordinator can finish its work: it proposes to abort, and passes on whatever the register holds.
//!
//! **Why all branches end alike.** (1) A run has one outcome: it is written once, before anybody hears of it. (2) A prepared branch ends
//! only by that outcome. (3) The outcome is commit only if all branches voted yes, and a branch is on disk before it votes, so each of them
//! can still commit.
//!
//! A *run* is one try of a transaction, with branches of its own; its number is the `shard` of its processes. A caller that got no answer
//! starts another run, and the register lets at most one of them commit. So the transaction has its effect at most once.
//!
//! Rejected: three-phase commit, which takes a slow node for a dead one. Also rejected: a register for each vote (Paxos Commit), which saves
//! one message delay, but PostgreSQL cannot send its vote to acceptors.
//!
//! Source: Gray and Lamport, "Consensus on Transaction Commit", 2006.

mod coordinator;
mod participant;
mod register;
mod wire;

pub use coordinator::Coordinator;
pub use participant::{Branch, Participant};
pub use register::Register;

/// How a run ends.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Outcome {
    /// All branches take effect.
    Commit,
    /// No branch takes effect.
    Abort,
}

/// A participant's answer to [`Message::Prepare`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Vote {
    /// The branch is on disk, and can commit whatever happens.
    Yes,
    /// The branch cannot commit.
    No,
}

/// A message.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Message {
    /// Outside to coordinator: the branches have done their work, so commit them if they all can.
    Begin,
    /// Coordinator to outside: the outcome.
    Answered(Outcome),
    /// Coordinator to participant: vote. A run sends it once.
    Prepare,
    /// Participant to coordinator: its vote.
    Voted(Vote),
    /// Coordinator to register: let this be the run's outcome, if it has none.
    Propose(Outcome),
    /// Register to coordinator: the run's outcome.
    Decided(Outcome),
    /// Coordinator to participant: end the branch like this.
    Finish(Outcome),
    /// Participant to coordinator: the branch is not prepared any more.
    Finished,
    /// Participant to coordinator: the branch has been in doubt for long.
    Inquire,
}

/// The alarms.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Timer {
    /// An answer has not come in time.
    Overdue,
}

/// A record in the log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Record {
    /// Of the textbook's coordinator: branches may be prepared from now on.
    Began,
    /// Of a participant: it can commit its branch.
    Prepared,
    /// Of the textbook's coordinator: its decision. Of a participant: how its branch ended.
    Ended(Outcome),
    /// Of the register: the outcome of the run with this number.
    Decided(u32, Outcome),
}

/// One rule that is broken on purpose, to prove that tests notice it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Mutant {
    /// The coordinator commits after the first yes.
    CommitsEarly,
    /// The textbook's coordinator does not write down that it began.
    ForgetsBeginning,
    /// The textbook's coordinator does not write down its decision.
    ForgetsDecision,
    /// The coordinator passes on what it proposed, whatever the register holds.
    IgnoresRegister,
    /// The participant votes before its branch is on disk.
    VotesEarly,
    /// The participant aborts a branch that has been in doubt for long.
    GivesUp,
    /// The participant never asks for the outcome.
    NeverInquires,
    /// The register takes a second outcome for a run.
    Overwrites,
    /// The register lets a second run commit.
    CommitsTwice,
}
