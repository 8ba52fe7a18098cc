//! Lanes: urgent messages have a connection of their own, so that load cannot delay them.
//!
//! If a request for a lease waited behind sixteen megabytes of log entries, the lease would be over when it arrived. Messages wait in four
//! places: the sender's queue, the socket buffers of two kernels, and the receiver's mailbox. So each link consists of two connections,
//! each with a queue and a part of the mailbox of its own (bulkheads).
//!
//! | lane | carries | limit of the send queue, and of the mailbox |
//! |------|---------|---------------------------------------------|
//! | urgent | small messages whose type declares them urgent ([`Wire::is_urgent`]) | 4 MiB each |
//! | bulk | all other messages | as configured |
//!
//! Messages of the two lanes overtake each other, which the model allows. A large message is never urgent, because other urgent messages
//! would wait behind it.
//!
//! Rejected: one connection whose writer takes urgent messages first. They would still wait behind the bytes that the kernels already hold,
//! and behind the retransmission of a lost packet.

use quorate_model::wire_enum;

/// The most bytes that may wait on the urgent lane, in the send queue of a peer and in the mailbox of a host.
pub(super) const URGENT_BYTES_MAX: usize = 4 << 20;

/// The largest frame on the urgent lane. Larger ones take the bulk lane.
pub(super) const URGENT_FRAME_BYTES_MAX: usize = 64 << 10;

/// What a connection between two nodes carries.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Lane {
    /// For messages that must not wait behind load.
    Urgent,
    /// For all other messages.
    Bulk,
    /// For requests and their answers. It is no lane of a link: see [`RequestConnections`](super::RequestConnections). From feature level 2 on.
    Requests,
    /// For the greetings of the mesh. It always takes the direct route. From feature level 15 on, like the next two.
    Mesh,
    /// To a relay, which passes all that follows on to another node.
    Onward,
    /// From a relay. The hello of another node follows.
    Relayed,
}

impl Lane {
    /// Both lanes of a link, the urgent one first.
    pub const BOTH: [Self; 2] = [Self::Urgent, Self::Bulk];
}

wire_enum! { Lane, "lane", 0 => Urgent, 1 => Bulk, 2 => Requests, 3 => Mesh, 4 => Onward, 5 => Relayed, }
