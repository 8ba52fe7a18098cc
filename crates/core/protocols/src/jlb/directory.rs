//! Where the state of a flow is kept.
//!
//! Source: Thaler and Ravishankar, "Using Name-Based Mappings to Increase Hit Rates", 1998.

use quorate_model::NodeId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Flow;

/// Says which trackers keep a flow. All machines of a fleet need the same directory.
pub trait FlowDirectory {
    /// Two of `trackers`, or the only one twice. Whenever two trackers keep a flow together, the same one must be the primary.
    fn locate(&self, flow: &Flow, trackers: &[NodeId]) -> Option<Trackers>;
}

/// The trackers of one flow.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Trackers {
    /// Answers ingresses.
    pub primary: NodeId,
    /// Makes offers to hosts.
    pub secondary: NodeId,
}

impl Trackers {
    /// Whether `node` is one of the two.
    #[must_use]
    pub fn include(self, node: NodeId) -> bool {
        node == self.primary || node == self.secondary
    }
}

/// Rendezvous hashing. When one tracker comes or goes, each flow keeps at least one of its two.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Rendezvous;

impl FlowDirectory for Rendezvous {
    fn locate(&self, flow: &Flow, trackers: &[NodeId]) -> Option<Trackers> {
        let (digest, mut first, mut second) = (flow.digest(), None, None);
        for node in trackers {
            let score = Some((xxh3_64_with_seed(&node.0.to_le_bytes(), digest), *node));
            (first, second) = (first.max(score), second.max(first.min(score)));
        }
        Some(Trackers { primary: first?.1, secondary: second.or(first)?.1 })
    }
}
