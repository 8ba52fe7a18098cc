//! What the nodes of a mesh tell each other, and what they tell their processes.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use quorate_model::{Instant, NodeId, wire_enum, wire_struct};

/// The most padding of a greeting. It fills a jumbo frame, and fits the first window of TCP.
pub const PADDING_BYTES_MAX: usize = 10_000;

/// A greeting, or the answer to one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Greeting {
    /// When the greeting was sent, on its sender's clock. The answer repeats it.
    pub(super) sent: Instant,
    /// The process that speaks.
    pub(super) epoch: u64,
    /// The longest time for which it has lately stood still.
    pub(super) stall: Duration,
    /// How long its syncs take.
    pub(super) sync: Duration,
    /// The keyspaces whose loops are at work on one long batch.
    pub(super) working: Vec<u32>,
    /// Its links that are not good.
    pub(super) troubled: BTreeMap<NodeId, Quality>,
    /// In an answer: which of the greeter's troubled peers answer the speaker, and how long ago each last did.
    pub(super) vouched: BTreeMap<NodeId, Duration>,
    pub(super) padding: Bytes,
}

impl Greeting {
    /// For an answer: how long ago its greeting was sent.
    #[must_use]
    pub fn age(&self, now: Instant) -> Duration {
        now.since(self.sent)
    }
}

/// How well a link works, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Quality {
    Good,
    /// It works again, and is still on probation.
    Avoided,
    /// One of the last greetings, and of the last seconds, was answered far too late.
    Lossy,
    /// An answer is overdue.
    Doubted,
}

/// How a node reaches the others. The default is a node that reaches all directly, and has all near.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Reach {
    /// The nodes that are overdue on every route, also if that began only a moment ago. `None` where no mesh runs.
    pub overdue: Option<Vec<NodeId>>,
    /// The nodes to which no route has worked well for long enough to act on it.
    pub unreached: Vec<NodeId>,
    /// The nodes that run, and to which the direct link has just lost or delayed messages.
    pub strained: Vec<NodeId>,
    /// The nodes that have lately answered far too late on the direct link, although neither end stood still.
    pub late: Vec<NodeId>,
    /// The nodes to which messages have gone through a relay for some seconds.
    pub detoured: Vec<NodeId>,
    /// The round trips to the nodes that are some milliseconds away or more.
    pub far: BTreeMap<NodeId, Duration>,
    /// The nodes that are silent in a keyspace only because its loop is at work there, each with the keyspace's number.
    pub working: Vec<(NodeId, u32)>,
}

pub(super) fn padding(bytes: usize) -> Bytes {
    static ZEROS: [u8; PADDING_BYTES_MAX] = [0; PADDING_BYTES_MAX];
    Bytes::from_static(&ZEROS[..bytes.min(PADDING_BYTES_MAX)])
}

wire_struct!(Greeting { sent, epoch, stall, sync, working, troubled, vouched, padding });
wire_struct!(Reach { overdue, unreached, strained, late, detoured, far, working });

wire_enum! { Quality, "quality of a link",
    0 => Good,
    1 => Avoided,
    2 => Lossy,
    3 => Doubted,
}
