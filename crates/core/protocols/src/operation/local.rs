//! The local messages of a log. They never leave the node, so they have no encoding.
//!
//! | from              | to                | message                                                    |
//! |-------------------|-------------------|------------------------------------------------------------|
//! | a user, outside   | client            | Ask                                                        |
//! | client            | that user         | Answered, MembersChanged; Busy, NotMember, Executed, Unfit |
//! | client            | member            | Order, OrderMembers, Read, Peek                            |
//! | member            | client            | Applied, ReadDone; Refused, Moved                          |
//! | the host, outside | member            | Observe, Checkpoint, Sweep, NoSpace, SpaceAgain, Swamis    |
//! | the host, outside | member            | Level, Tune, Condition, Rerouted, Excuse                   |
//! | member            | itself            | Synced                                                     |
//! | the swami         | member            | StepAside                                                  |
//! | member            | observer, outside | Observed, Leads                                            |

use alloc::boxed::Box;
use alloc::vec::Vec;

use quorate_model::{Instant, Machine, Pid};

use super::members::{MembersError, NextMembers};
use super::{Condition, Entry, OperationId};

/// A user's request to a log.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Request<C, Q> {
    /// Change something, exactly once.
    Command(C),
    /// A read that sees every write that was acknowledged before the request.
    Query(Q),
    /// A read of this node's state. It may be stale, and never waits for other nodes.
    Peek(Q),
    /// Change the members. Only for a Paxos log: a swami decides the members of a chain.
    Members(NextMembers),
}

/// See the module. The parameters are the commands, queries and answers of a machine.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum LocalMessage<C, Q, A> {
    /// A request, with a name of the user's own choice.
    Ask {
        /// The user's name for it.
        token: u64,
        /// What the user wants.
        request: Request<C, Q>,
    },
    /// The answer.
    Answered {
        /// The user's name for the request.
        token: u64,
        /// The answer.
        answer: A,
    },
    /// The members were changed as requested.
    MembersChanged {
        /// The user's name for the request.
        token: u64,
    },
    /// Too many requests wait already. Nothing was done.
    Busy {
        /// The user's name for the request.
        token: u64,
    },
    /// This node is not a member. Nothing was done; another node can be asked.
    NotMember {
        /// The user's name for the request.
        token: u64,
    },
    /// The command was executed once, while this node was behind or not a member. No node has kept the answer.
    Executed {
        /// The user's name for the request.
        token: u64,
    },
    /// The requested set of members is invalid. Nothing was done.
    Unfit {
        /// The user's name for the request.
        token: u64,
        /// Why.
        error: MembersError,
    },

    /// Order this command.
    Order(Entry<C>),
    /// Order this change of members.
    OrderMembers(Entry<NextMembers>),
    /// Answer this query, as of everything that was acknowledged before.
    Read {
        /// The client's name for it.
        operation: OperationId,
        /// What to read.
        query: Q,
    },
    /// Answer this query from the local state.
    Peek {
        /// The client's name for it.
        operation: OperationId,
        /// What to read.
        query: Q,
    },
    /// These operations of the client were applied. An operation has no answer if it changed the members, or if no node kept the answer.
    Applied(Vec<(OperationId, Option<A>)>),
    /// The answer to a query.
    ReadDone {
        /// The client's name for it.
        operation: OperationId,
        /// The answer.
        answer: A,
    },
    /// The operation is refused, because this node is not a member.
    Refused(OperationId),
    /// The member has a new configuration or a new leader, and may have dropped requests. The client should retry them.
    Moved,

    /// Answer this query whenever something was applied. `None` withdraws the query.
    Observe(Option<Q>),
    /// Start to write the applied state to the machine's own storage.
    Checkpoint,
    /// There is time for [`Machine::sweep`].
    Sweep,
    /// The disk or the log is full. Accept no new entries until there is space again.
    NoSpace,
    /// There is space again.
    SpaceAgain,
    /// From now on these swamis may decide the members of the chain. Only one does at a time, but the member sends to all.
    Swamis(Vec<Pid>),
    /// The cluster is at this feature level ([`quorate_model::level`]). A member assumes level 0 from its start until it hears this.
    Level(u32),
    /// The operator has changed these options of a member of a Paxos log.
    Tune {
        /// Whether a leader asks a majority for each read, instead of relying on its lease.
        read_rounds: bool,
        /// The shortest time that a member waits for its leader.
        patience_min: core::time::Duration,
    },
    /// From now on a member keeps about this many bytes of applied entries, in case another one falls behind.
    Keep(usize),
    /// From now on a member of a chain keeps about this many bytes of entries for a node that has left.
    KeepForAbsent(usize),
    /// The condition of the node from now on. A member assumes a healthy node from its start.
    Condition(Box<Condition>),
    /// Messages to some node take another route from now on, and those on the old one may be lost. The member repeats them at once.
    Rerouted,
    /// This much time says nothing about the disk: the host was at work, or has much to write. It counts from the beginning of the
    /// present sync, and what that sync leaves of it covers the next ones.
    Excuse(core::time::Duration),
    /// From a member to itself, behind its records: they are on disk now. This is how a process times its disk.
    Synced {
        /// When the member sent this.
        sent: Instant,
    },
    /// This node is far slower than the others. The leader of a Paxos log hands over to another member. For some seconds, the member
    /// campaigns only if nobody else leads.
    StepAside,
    /// Something was applied.
    Observed {
        /// See [`Machine::mark`].
        mark: u64,
        /// The answer to the query that the observer gave, if it gave one.
        answer: Option<A>,
    },
    /// The member leads the log, and no other does before `until`.
    Leads {
        /// On the clock of this node.
        until: Instant,
    },
}

/// A local message of a log that drives the machine `M`.
pub type Local<M> = LocalMessage<<M as Machine>::Command, <M as Machine>::Query, <M as Machine>::Answer>;
