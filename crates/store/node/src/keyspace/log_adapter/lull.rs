//! A lull: when the writes to a keyspace pause, it makes a checkpoint and cuts its log. That frees their memory, and it may be about to sleep.
//!
//! A keyspace that wakes reads its whole log into memory before the [budget](crate::memory) can act, and many may wake at once.

use std::time::Duration;

use quorate_model::Instant;
use quorate_runtime::host::AdapterContext;

use super::checkpoint::order_checkpoint;
use super::{Checkpoints, Observation, Replica, Role, SMALL_LOG_BYTES};

/// After so long without a new entry, the checkpoint begins. That leaves it three seconds before the keyspace can sleep.
const PAUSE_MIN: Duration = Duration::from_secs(2);
/// The same for the default keyspace, which never sleeps.
const DEFAULT_PAUSE_MIN: Duration = Duration::from_secs(30);
/// So long have watchers to let go of the state before the checkpoint.
const COLLECT_AFTER: Duration = Duration::from_secs(1);

/// See the module.
#[derive(Default)]
pub(super) struct Lull {
    /// The last index of the log, and since when it is the last.
    last: u64,
    since: Instant,
    step: Step,
    /// Whether the log has been long since the last lull. Another cut may have come before this one.
    was_long: bool,
    /// When the empty checkpoint was ordered, until its memory is given back. A write ends the lull, but not this.
    released_at: Option<Instant>,
}

#[derive(Default, PartialEq, Eq)]
enum Step {
    #[default]
    Checkpoint,
    Cut,
    /// A table drops the changes of a checkpoint at its next write or checkpoint, so an empty one follows.
    Release,
    Done,
}

impl Lull {
    pub fn on_cut(&mut self) {
        if self.step == Step::Cut {
            self.step = Step::Release;
        }
    }

    /// How many bytes of applied entries the member should keep. In a lull the others need few: each one's cut marks what it has.
    pub fn kept_bytes(&self, replica: &Replica) -> usize {
        match self.step {
            Step::Checkpoint | Step::Cut => replica.options.memory.kept_bytes(),
            Step::Release | Step::Done => replica.options.memory.kept_bytes_at_rest(),
        }
    }

    /// Returns to the system what the checkpoint has made needless.
    pub fn give_back(&mut self, replica: &mut Replica, observation: &Observation, cx: &mut AdapterContext<'_, Role>) {
        // The store's thread frees the changes before it writes the empty checkpoint.
        if replica.member(cx).machine().table().checkpoints_waiting() > 0 {
            return;
        }
        if self.step == Step::Release && order_checkpoint(replica, observation, cx).is_ok() {
            (self.step, self.was_long, self.released_at) = (Step::Done, false, Some(cx.now));
        }
        if self.released_at.take_if(|since| cx.now - *since >= COLLECT_AFTER).is_some() {
            // Without force, the allocator would return the pages only at a later call, which an idle node never makes.
            mimalloc::collect(true);
        }
    }

    /// Orders the checkpoint of a lull.
    pub fn checkpoint(&mut self, replica: &mut Replica, observation: &Observation, cx: &mut AdapterContext<'_, Role>) {
        let pause_min = if replica.secondary.is_some() { PAUSE_MIN } else { DEFAULT_PAUSE_MIN };
        let standing = replica.member(cx).standing();
        if standing.last != self.last || standing.applied < standing.last || standing.is_joining {
            (self.last, self.since, self.step) = (standing.last, cx.now, Step::Checkpoint);
        }
        // The log stays long until the lull's own cut has ended.
        self.was_long |= self.step == Step::Checkpoint && cx.wal().bytes() > SMALL_LOG_BYTES;
        let is_due = self.step == Step::Checkpoint && cx.now - self.since >= pause_min;
        if !is_due || !self.was_long || cx.wal().is_short_of_space() {
            return;
        }
        if standing.applied <= replica.stored(cx) || order_checkpoint(replica, observation, cx).is_ok() {
            self.step = Step::Cut;
        }
    }

    /// Whether the checkpoint of a lull is on disk, and the log may be cut.
    pub fn wants_cut(&self, replica: &Replica, checkpoints: &Checkpoints, cx: &AdapterContext<'_, Role>) -> bool {
        self.step == Step::Cut
            && replica.member(cx).standing().last <= replica.stored(cx)
            && checkpoints.has_new_checkpoint(replica, cx)
    }
}
