//! How long the storages take to answer a client. The client asks the quick ones first, and repeats no request that is still in time.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use quorate_model::time::Latency;
use quorate_model::{Instant, NodeId};

use super::super::message::Round;

/// What a client has measured.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub(super) struct Pace {
    storages: BTreeMap<NodeId, Timing>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
struct Timing {
    answers: Latency,
    /// The round that is being timed, and since when. It may have ended without this storage.
    timed: Option<(Round, Instant)>,
}

/// When a round began, and when it was last sent to the storages that have not answered.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct Sent {
    pub first: Instant,
    pub last: Instant,
}

impl Pace {
    pub fn note_asked(&mut self, node: NodeId, round: Round, now: Instant) {
        self.storages.entry(node).or_default().timed.get_or_insert((round, now));
    }

    pub fn note_answered(&mut self, node: NodeId, round: Round, now: Instant) {
        let Some(timing) = self.storages.get_mut(&node) else { return };
        // An answer to a later round ends the timing too, since the timed request may be lost.
        if let Some((timed, since)) = timing.timed.take_if(|(timed, _)| *timed <= round)
            && timed == round
        {
            timing.answers.note(now - since);
        }
    }

    /// How long the storage on `node` usually takes.
    pub fn usual(&self, node: NodeId) -> Duration {
        self.storages.get(&node).map_or(Duration::ZERO, |timing| timing.answers.usual())
    }

    /// After how long `count` of these storages should have answered.
    pub fn overdue_after(&self, nodes: impl Iterator<Item = NodeId>, count: usize) -> Duration {
        let overdue = |node| self.storages.get(&node).map_or(Duration::ZERO, |timing| timing.answers.overdue_after());
        let mut times: Vec<_> = nodes.map(overdue).collect();
        times.sort_unstable();
        times.into_iter().take(count).max().unwrap_or_default()
    }
}

impl Sent {
    /// Whether the round is due to be repeated: it is overdue, and the pause has doubled, up to `pause_max`.
    pub fn is_due(self, overdue_after: Duration, pause_max: Duration, now: Instant) -> bool {
        now - self.last >= overdue_after.max(self.last - self.first).min(pause_max)
    }
}
