//! What a host says about itself: why it wants no new flows of a service, and how loaded it is.

use alloc::vec::Vec;
use core::fmt;

use super::Revision;

/// The weight of a host, unless its operator says otherwise.
pub const WEIGHT: u32 = 100;
/// How many steps of [`News::load`] make one flow.
pub const LOAD_STEPS: u32 = 16;

/// Why a host should get no new flow, from the mildest reason to the gravest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Reason {
    /// It has as many flows as its limit.
    Limit,
    /// Its server has no CPU left.
    Cpu,
    /// Its agent was told to stop.
    Stopping,
    /// Its server does not take the connections that wait.
    Queue,
    /// Its health check fails.
    Check,
    /// No message reaches it, or none comes back.
    Silent,
    /// No socket listens.
    NotListening,
}

impl Reason {
    /// All of them, in their order. The place of each is its number on the wire and in XDP.
    pub const ALL: [Self; 7] =
        [Self::Limit, Self::Cpu, Self::Stopping, Self::Queue, Self::Check, Self::Silent, Self::NotListening];

    /// Its name in reports and metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Limit => "limit",
            Self::Cpu => "cpu",
            Self::Stopping => "stopping",
            Self::Queue => "queue",
            Self::Check => "check",
            Self::Silent => "silent",
            Self::NotListening => "not_listening",
        }
    }

    /// Whether a flow would probably fail there. With a milder reason it would only be slower.
    #[must_use]
    pub fn is_grave(self) -> bool {
        self >= Self::Queue
    }
}

/// What a host says when it rejects an offer. The least of these gets the last offer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Load {
    /// Why it rejects.
    pub reason: Reason,
    /// How many flows it has.
    pub flows: u32,
}

impl Load {
    const FLOW_BITS: u32 = 28;

    /// The reason is in the high bits, so a tracker that knows no reasons still prefers the mildest.
    #[must_use]
    pub fn bits(self) -> u32 {
        (self.reason as u32) << Self::FLOW_BITS | self.flows.min((1 << Self::FLOW_BITS) - 1)
    }

    /// A reason of a later release counts as the gravest.
    #[must_use]
    pub fn from_bits(bits: u32) -> Self {
        let reason = Reason::ALL.get((bits >> Self::FLOW_BITS) as usize).copied().unwrap_or(Reason::NotListening);
        Self { reason, flows: bits & ((1 << Self::FLOW_BITS) - 1) }
    }
}

// Short, since traces and diagrams are full of them.
impl fmt::Debug for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.reason {
            Reason::Limit => write!(f, "{}", self.flows),
            reason => f.write_str(reason.name()),
        }
    }
}

/// What a machine tells its peers again and again. It is advice: no rule that keeps a flow at one host depends on it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct News {
    /// Of its fleet.
    pub revision: Revision,
    /// Whether it reaches a tracker.
    pub reaches_tracker: bool,
    /// Of a host: its weight, which is less while it starts slowly.
    pub weight: u32,
    /// Of a host: its mean load in the last half second, in [`LOAD_STEPS`].
    pub load: u32,
    /// Of a host: for each of its services in the fleet's order, why it is unfit. Empty if it is fit for all.
    pub verdicts: Vec<Option<Reason>>,
    /// Of a host: whether the trackers can know all its flows. It has joined, and claims none.
    pub is_settled: bool,
    /// Of a host: whether its servers have connections.
    pub has_connections: bool,
}
