//! Space: extra checkpoints that free disk space after data was removed, although the log has hardly grown.
//!
//! One deletion or compaction is a short entry of the log, and may remove gigabytes. The store frees them on disk only at its next
//! checkpoint. If it merged files to do so, the previous state of the store still holds the old files. Each further checkpoint releases the
//! state before the last one, even if nothing has changed.

use std::time::Duration;

use quorate_model::Instant;
use quorate_protocols::operation::LocalMessage;
use quorate_runtime::host::AdapterContext;

use super::{Observation, Replica, Role};

/// How many checkpoints it takes to release all merged files.
const RELEASES: u8 = 3;
/// The time between these checkpoints: each should be on disk before the next one begins.
const RELEASE_INTERVAL: Duration = Duration::from_secs(2);

/// See the module.
#[derive(Default)]
pub(super) struct Space {
    /// The largest size of the store since its last checkpoint.
    held_bytes: u64,
    /// How often the store had merged files to free space, when this was last checked.
    reclaimed: u64,
    releases_left: u8,
    released: Instant,
}

impl Space {
    /// Whether a checkpoint frees enough space, for a store that holds `bytes` now.
    fn is_due(&mut self, bytes: u64, worth_bytes: u64, reclaimed: u64, now: Instant) -> bool {
        self.held_bytes = self.held_bytes.max(bytes);
        if reclaimed != self.reclaimed {
            (self.reclaimed, self.releases_left) = (reclaimed, RELEASES);
        }
        if self.releases_left > 0 && now - self.released >= RELEASE_INTERVAL {
            self.releases_left -= 1;
            self.released = now;
            return true;
        }
        self.held_bytes - bytes >= worth_bytes
    }

    /// Orders a checkpoint if that frees disk space.
    pub fn checkpoint(&mut self, replica: &Replica, observation: &Observation, cx: &mut AdapterContext<'_, Role>) {
        if replica.options.store.has_outdated_runs() && replica.member(cx).machine().table().checkpoints_waiting() == 0
        {
            self.releases_left = RELEASES;
        }
        let bytes = replica.member(cx).machine().view().bytes_in_use();
        let worth = replica.options.bounds.checkpoint_growth_bytes(replica.options.me);
        if self.is_due(bytes, worth, replica.options.store.reclaimed(), cx.now)
            && replica.send_to_member(LocalMessage::Checkpoint, cx).is_ok()
        {
            self.held_bytes = bytes;
            observation.release_views(replica, cx);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_is_due_after_much_was_removed_and_more_are_due_after_files_were_merged() {
        let mut space = Space::default();
        let at = |seconds| Instant(0) + Duration::from_secs(seconds);
        assert!(!space.is_due(1_000, 100, 0, at(10)));
        assert!(!space.is_due(901, 100, 0, at(11)));
        assert!(space.is_due(900, 100, 0, at(12)));
        space.held_bytes = 900;
        assert!(!space.is_due(900, 100, 0, at(13)));
        let released = (14..30).filter(|second| space.is_due(900, 100, 1, at(*second)));
        assert_eq!(released.collect::<Vec<_>>(), [14, 16, 18]);
    }
}
