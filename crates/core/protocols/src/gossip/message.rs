//! The messages between members, and the records that they write.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use quorate_model::NodeId;
use quorate_model::time::Instant;

use super::fact::Fact;
use super::profile::Profile;

/// Facts that another message carries along. They are shared, since a member keeps the facts that it sends.
pub type News = Vec<Arc<Fact>>;

/// A summary of the facts about the members from `first` to `last`, both included.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Part {
    /// The first member of the part.
    pub first: NodeId,
    /// The last member of the part.
    pub last: NodeId,
    /// How many facts there are.
    pub len: u32,
    /// A sum over these facts. Equal facts have equal sums.
    pub digest: u64,
}

// Short, since traces and diagrams are full of them: from where to where, how many, and the sum.
impl fmt::Debug for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}..={} has {} #{:04x}", self.first.0, self.last.0, self.len, self.digest >> 48)
    }
}

/// A message.
pub type Message = crate::Message<LocalMessage, PeerMessage>;

/// A message that never leaves its node.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum LocalMessage {
    /// Own node to member: the member's new description of itself. The answer is [`Self::Done`], or [`Self::Refused`] if a part is
    /// longer than its bound.
    Describe(Box<Profile>),
    /// Own node to member: a connection to this member was made. There is no answer.
    Connected(NodeId),
    /// Own node to member: leave. The answer is [`Self::Done`] once other members know. Then the member may stop.
    Leave,
    /// Own node to member: which members are there? The answer is [`Self::MemberList`].
    Members,
    /// Member to own node: it is done.
    Done,
    /// Member to own node: the request was refused, and nothing changed. [`Profile::check`] gives the reason.
    Refused,
    /// Member to own node: all facts that it has.
    MemberList(News),
    /// Member to its observer: its new fact about a member.
    Changed(Arc<Fact>),
    /// Member to its observer: it has forgotten this member, which died or left long ago.
    Forgotten(NodeId),
}

/// A message between nodes.
/// The name of a probe is the reading of the sender's clock at its beginning, so no later probe has the same name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum PeerMessage {
    /// To a member: are you there?
    Ping {
        /// The probe.
        asked: Instant,
        /// Rumours.
        news: News,
    },
    /// To a member that sent a ping or a ping request: `target` is there.
    Ack {
        /// The sender itself, or the member that it was asked to ping.
        target: NodeId,
        /// The probe.
        asked: Instant,
        /// Rumours.
        news: News,
    },
    /// To another member: `target` did not answer; please ping it. (SWIM calls this ping-req.)
    PingRequest {
        /// The member to ping.
        target: NodeId,
        /// The probe.
        asked: Instant,
        /// Rumours.
        news: News,
    },
    /// To a member that sent a ping request: `target` has not answered yet. This shows that the connection between the two of us works.
    Nack {
        /// The member that did not answer.
        target: NodeId,
        /// The probe.
        asked: Instant,
    },
    /// Summaries of the sender's facts. A member with the same facts does not answer.
    Compare(Vec<Part>),
    /// All facts of the sender about a part in which the two members differ. The receiver answers with its greater facts.
    Offer {
        /// The first member of the part.
        first: NodeId,
        /// The last member of the part.
        last: NodeId,
        /// The facts.
        facts: News,
    },
    /// Facts that the receiver did not have.
    Give(News),
}

impl From<PeerMessage> for Message {
    fn from(message: PeerMessage) -> Self {
        Self::Peer(message)
    }
}

/// The alarms.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Timer {
    /// A round is over: judge its probe, and begin the next one.
    Round,
    /// The member that was pinged should have answered by now.
    Reply,
    /// The member that was pinged for this sender should have answered by now.
    PingRequest(NodeId),
    /// This suspicion has lasted long enough.
    Suspicion(NodeId),
    /// Compare all facts with another member.
    Exchange,
    /// Look which dead members can be forgotten.
    Forget,
}

/// A record in the log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Record {
    /// An epoch of the member began.
    Epoch(u64),
}
