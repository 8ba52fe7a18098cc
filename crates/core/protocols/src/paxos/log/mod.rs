//! The Paxos log: each slot is a write-once register. One leader fills the slots, and their commands drive a machine.
//!
//! | at        | event                        | does                                  | sends                                      |
//! |-----------|------------------------------|---------------------------------------|--------------------------------------------|
//! | client    | Ask                          | number it                             | own member: Order or Read                  |
//! | follower  | Order, Read                  |                                       | leader: Propose, ReadIndex                 |
//! | member    | either, and knows no leader  | append a promise to itself            | members: Prepare                           |
//! | member    | Prepare, not below a promise | append the promise                    | candidate: Promise, its votes              |
//! | candidate | Promise, quorum              | lead; propose the highest votes again | members: Accept                            |
//! | leader    | Propose                      | give it the next slot, append a vote  | members: Accept, at once                   |
//! | member    | Accept, not below a promise  | append the vote                       | leader: Voted                              |
//! | leader    | Voted, quorum                | apply                                 | members: Chosen                            |
//! | member    | Chosen                       | apply                                 | own client: Applied                        |
//! | leader    | ReadIndex                    |                                       | members: Confirm                           |
//! | member    | Confirm, not below a promise | grant a lease                         | leader: Confirmed                          |
//! | leader    | Confirmed, quorum            |                                       | waiting members: ReadIndexReply            |
//! | leader    | Voted, from a lagging member |                                       | that member: Accept of old slots, or Offer |
//! | any       | a ballot below its promise   |                                       | sender: Refused                            |
//! | leader    | Confirmed, quorum            |                                       | its observer, if any: Leads                |
//!
//! **One phase 1 for all slots.** A promise covers all slots that the candidate has not applied, including all future ones. So a stable
//! leader needs only phase 2. A command costs one round trip and the disk writes of a quorum, and the leader writes while its message
//! travels. Commands that arrive while the window of batches is full share the next batch.
//!
//! **Why a chosen item never changes.** The argument of the register ([`super::register`]) holds for each slot. `Voted` covers all slots up
//! to an index: in each of them the member has voted in this ballot, or knows the chosen item. A member that receives `Chosen` applies only
//! the votes that it gave in the leader's ballot. To catch a member up, the leader proposes old slots again in its own ballot, which is
//! safe because a chosen item may be voted for in any ballot.
//!
//! **Why the order of effects is enough.** A leader counts its own vote before the vote is on disk, so it may consider a slot chosen early.
//! But every message that reveals this waits until the leader's votes up to that slot are on disk
//! ([`quorate_model::Context::send_without`]). The owner of a ballot writes its own promise to disk before it announces the ballot, so it
//! never reuses a ballot after a restart.
//!
//! Each of these files has its own argument: **reads** in `node/answer`, **leases** in `lease`, **changes of members** in `members`,
//! **elections** in `node/campaign`, **observers** of the lead in `node/observe`, **snapshots** for lagging nodes in `node/copy`,
//! **restarts** in `node/resume`, **full disks** in `node/backpressure`, **slow links and disks** in `node/pace`, the **term** of leases in
//! `node/term`, and **leaders in trouble** in `node/handover`.
//!
//! Rejected: reading by writing a no-op, since a round without disk writes is cheaper; heartbeats in a log without an observer, since an
//! idle log should be silent; different leaders for different slots (Mencius, EPaxos), since the swami writes little and needs one place to
//! look at.
//!
//! Source: Lamport, "Paxos Made Simple", section 3; Chandra, Griesemer and Redstone, "Paxos Made Live", PODC 2007 (snapshots, catch-up,
//! leases); Lee et al., "RIFL", SOSP 2015 (exactly once).

mod acceptor;
mod leader;
mod lease;
mod members;
mod message;
mod node;
mod replica;
mod wire;

pub use lease::Lease;
pub use members::Members;
pub use message::{Base, Batch, Item, Message, Next, Order, Outcome, PeerMessage, Record, ReplicaMeta, Timer, Vote};
pub use node::Mutant;
pub use node::{Node, NodeOptions, NodeStatus};

use quorate_model::Service;

use crate::operation::{self, OrderedBy};
pub use crate::operation::{ClientBounds, LocalMessage, MembersError, NextMembers, Request};

/// Marks a log that a Paxos leader orders.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Leader;

impl OrderedBy for Leader {
    const MEMBER: Service = Service::Consensus;
}

/// The process that takes requests on a node.
pub type Client<M> = operation::Client<M, Leader>;

/// A process of the protocol: one type for all, so that one host can run them.
pub type Role<M> = operation::Role<Node<M>, Client<M>>;
