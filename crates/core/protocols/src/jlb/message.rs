//! The messages, alarms and records of JLB.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use quorate_model::NodeId;

use super::{Fleet, Flow, Packet, Stage};

/// The most flows in one message. So many fit into a datagram of 1,400 bytes.
pub const PAGE_FLOWS_MAX: usize = 20;

/// Names one offer. A later offer of a flow has a greater ballot.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Ballot {
    /// The revision of the tracker's fleet.
    pub revision: u64,
    /// The number of the offer at that tracker, from 1 on.
    pub sequence: u64,
}

impl fmt::Debug for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.revision, self.sequence)
    }
}

/// An offer that a host has accepted.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Placement {
    /// The host.
    pub host: NodeId,
    /// The offer.
    pub ballot: Ballot,
}

/// A message.
pub type Message = crate::Message<LocalMessage, PeerMessage>;

/// A message between a process and the rest of its machine.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum LocalMessage {
    /// To any role: the control log has this fleet.
    Fleet(Arc<Fleet>),
    /// To an ingress: a client's packet. From a host agent: a packet for a socket.
    Request(Packet),
    /// To a host agent: a socket's packet. From a host agent or an egress: a packet for a client.
    Reply(Packet),
    /// To a host agent: these flows have no socket any more, or have been idle for long.
    Close(Vec<Flow>),
    /// From any role: so many packets were dropped.
    Dropped(Dropped, u32),
}

/// Why packets were dropped.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Dropped {
    /// No host has announced this service.
    NoService,
    /// No host has the flow, and the packet cannot open it.
    NoFlow,
    /// No host has room.
    Refused,
    /// The trackers did not answer, or hosts returned the packet again and again.
    Unanswered,
    /// The ingress holds too many packets.
    Overflow,
}

/// A message between machines.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum PeerMessage {
    /// Ingress to host: a packet of a flow that the ingress knows.
    Forward(Packet),
    /// Host to egress: a packet for a client.
    Reply(Packet),
    /// Ingress to tracker: which host has this flow? A host that claims a flow asks in the place of an ingress.
    Find(Flow, Stage),
    /// Tracker to ingress: this one.
    Found {
        /// The flow.
        flow: Flow,
        /// Its host.
        host: NodeId,
        /// What opens the flow at the host. Only a primary tells it.
        ballot: Option<Ballot>,
        /// Whether the flow was placed for this question.
        is_new: bool,
    },
    /// Tracker to ingress: none.
    NotFound(Flow),
    /// Tracker to ingress: none, and none has room.
    Refused(Flow),
    /// Primary to secondary: the primary knows no placement of this flow.
    Place {
        /// The primary's revision.
        revision: u64,
        /// The flow.
        flow: Flow,
        /// Of the packet that the ingress holds.
        stage: Stage,
        /// The ingress that asked.
        ingress: NodeId,
        /// Whether the primary would know.
        is_informed: bool,
    },
    /// Secondary to primary: the flow has this placement.
    Placed {
        /// The secondary's revision.
        revision: u64,
        /// The flow.
        flow: Flow,
        /// The placement.
        placement: Placement,
        /// The ingress that asked.
        ingress: NodeId,
    },
    /// Secondary to host: take this flow.
    Offer {
        /// The flow.
        flow: Flow,
        /// The name of the offer.
        ballot: Ballot,
        /// Whether no other host will be asked.
        is_last: bool,
    },
    /// Host to secondary: the flow is reserved.
    Accepted(Flow, Ballot),
    /// Host to secondary: not here.
    Rejected {
        /// The flow.
        flow: Flow,
        /// The name of the offer.
        ballot: Ballot,
        /// How many flows the host has; `None` if it would reject a last offer too.
        load: Option<u32>,
    },
    /// Ingress to host: a packet that was held, and what the tracker said.
    Deliver(Packet, Option<Ballot>),
    /// Host to ingress: this flow is not here.
    Returned(Packet),
    /// Ingress or tracker to host: do you still have these flows?
    Audit(Vec<(Flow, Ballot)>),
    /// Host to ingress or tracker: these placements have ended, and so have all earlier ones of the same flows.
    Closed(Vec<(Flow, Ballot)>),
    /// Tracker to host: which of your flows are mine?
    Recall {
        /// Reservations of earlier revisions end.
        revision: u64,
        /// The trackers at that revision.
        trackers: Vec<NodeId>,
        /// Where the page before ended.
        after: Option<Flow>,
    },
    /// Host to tracker: a page of open flows.
    Recalled {
        /// As in the recall.
        revision: u64,
        /// As in the recall.
        after: Option<Flow>,
        /// The flows.
        flows: Vec<(Flow, Ballot)>,
        /// Where this page ends, unless it is the last.
        next: Option<Flow>,
    },
}

/// The alarms.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Timer {
    /// The next step of this flow is overdue.
    Flow(Flow),
    /// This host has not answered a recall.
    Recall(NodeId),
    /// This host has been avoided for long enough.
    Pardon(NodeId),
    /// Audit the next flows.
    Audit,
    /// Claim the next flows.
    Claim,
}

/// A change of the flow table in the kernel, which outlives the process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Record {
    /// The flow is at this host.
    Added(Flow, NodeId),
    /// The flow is forgotten.
    Removed(Flow),
}
