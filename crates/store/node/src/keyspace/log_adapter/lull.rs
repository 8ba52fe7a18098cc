//! A lull: when the writes to a keyspace pause, it makes a checkpoint and cuts its log, since it may be about to sleep.
//!
//! A keyspace that wakes reads its whole log into memory before the [budget](crate::memory) can act, and many may wake at once.

use std::time::Duration;

use quorate_model::Instant;
use quorate_runtime::host::AdapterContext;

use super::{LogAdapter, Role, SMALL_LOG_BYTES};

/// After so long without a new entry, the checkpoint begins. That leaves it three seconds before the keyspace can sleep.
const PAUSE_MIN: Duration = Duration::from_secs(2);

/// See the module.
#[derive(Default)]
pub(super) struct Lull {
    /// The last index of the log, and since when it is the last.
    last: u64,
    since: Instant,
    step: Step,
}

#[derive(Default, PartialEq, Eq)]
enum Step {
    #[default]
    Checkpoint,
    Cut,
    Done,
}

impl Lull {
    pub(super) fn on_cut(&mut self) {
        if self.step == Step::Cut {
            self.step = Step::Done;
        }
    }
}

impl LogAdapter {
    /// Orders the checkpoint of a lull. The default keyspace never sleeps, and needs none.
    pub(super) fn checkpoint_in_lull(&mut self, cx: &mut AdapterContext<'_, Role>) {
        if !self.ticked || self.secondary.is_none() {
            return;
        }
        let standing = self.member(cx).standing();
        if standing.last != self.lull.last || standing.applied < standing.last || standing.is_joining {
            self.lull = Lull { last: standing.last, since: cx.now, step: Step::Checkpoint };
        }
        let is_due = self.lull.step == Step::Checkpoint && cx.now - self.lull.since >= PAUSE_MIN;
        if !is_due || cx.wal().bytes() <= SMALL_LOG_BYTES || cx.wal().is_short_of_space() {
            return;
        }
        if standing.applied <= self.stored(cx) || self.order_checkpoint(cx).is_ok() {
            self.lull.step = Step::Cut;
        }
    }

    /// Whether the checkpoint of a lull is on disk, and the log may be cut.
    pub(super) fn wants_cut_in_lull(&self, cx: &AdapterContext<'_, Role>) -> bool {
        self.lull.step == Step::Cut && self.member(cx).standing().last <= self.stored(cx) && self.has_new_checkpoint(cx)
    }
}
