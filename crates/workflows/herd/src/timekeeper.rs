//! The time by which this node runs workflows. `clock` smooths the wall clock, and the board measures its timers again after a jump.

use std::sync::{Arc, Mutex};

use quorate_states_language::time::Millis;

use crate::board::Board;
use crate::clock::Clock;
use crate::outages::{PULSE_INTERVAL, Pulse};
use crate::time::sleep;
use crate::{Cluster, Record, lock};

/// Tells the time of this node and of each execution.
pub struct Timekeeper {
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) board: Arc<Board>,
    pub(crate) pulse: Arc<Pulse>,
    pub(crate) clock: Mutex<Clock>,
}

impl Timekeeper {
    /// The time of this node's wall clock, without its short jumps.
    #[must_use]
    pub fn now(&self) -> Millis {
        let reading = lock(&self.clock).read(self.cluster.now(), self.cluster.monotonic_ms());
        if let Some(millis) = reading.jumped {
            tracing::warn!(
                "the wall clock has jumped by {:+} s and stayed there; workflows follow it now",
                millis / 1000
            );
            self.board.retime(reading.now);
        }
        reading.now
    }

    /// The time of an execution, which never goes back. It is ahead of this node's if a node with a faster clock has taken a step.
    pub(crate) fn time_of(&self, record: &Record) -> Millis {
        let now = self.now();
        let lead = self.board.lead(record.shard, record.id);
        now.saturating_add(lead).max(record.stepped)
    }

    /// Runs until the future is dropped. The clock must see each jump begin and end, also at a node that has nothing to do.
    pub(crate) async fn keep_pulse(&self) {
        self.pulse.begin();
        loop {
            let _ = (self.now(), self.pulse.stalls());
            sleep(PULSE_INTERVAL).await;
        }
    }
}
