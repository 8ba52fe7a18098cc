//! Checkpoints: the log can be cut up to the last checkpoint of the store that is on disk.

use quorate_kv::Query;
use quorate_model::Machine as _;
use quorate_protocols::operation::LocalMessage;
use quorate_runtime::host::{AdapterContext, Busy};

use super::{LogAdapter, Member, Role, SMALL_LOG_BYTES};

/// The log is kept for an absent node up to this share of its largest size. That leaves space for the writes until the next checkpoint.
const KEPT_LOG_SHARE: u64 = 4;

impl LogAdapter {
    /// The index of the store's last checkpoint on disk.
    pub(super) fn stored(&self, cx: &AdapterContext<'_, Role>) -> u64 {
        self.member(cx).machine().stored().unwrap_or(0)
    }

    /// Whether the log may be cut: a checkpoint that was ordered since the last cut is on disk, or the last checkpoint covers the whole
    /// log. But not while the log is kept for an absent node.
    ///
    /// A cut rewrites all entries after the checkpoint, and writes wait for that. After the checkpoint with which a node joined or was
    /// restarted, there may be many such entries. A node without a place in the chain may always cut: no write waits for it, and no node
    /// tells it what is committed.
    pub(super) fn has_new_checkpoint(&self, cx: &AdapterContext<'_, Role>) -> bool {
        let (stored, standing) = (self.stored(cx), self.standing(cx));
        if standing.has_place && self.keeps_log_for_absent(cx) {
            return false;
        }
        !standing.has_place
            || standing.last <= stored
            || self.previous_checkpoint.is_some_and(|previous_checkpoint| stored != previous_checkpoint)
    }

    /// Whether a node that has left the chain may still need the log. A cut would lose those entries at our next restart.
    fn keeps_log_for_absent(&self, cx: &AdapterContext<'_, Role>) -> bool {
        let Member::Chain(member) = self.member(cx) else { return false };
        let bytes_max = member.kept_for_absent().map_or(0, |bytes| bytes as u64);
        cx.wal().bytes() < bytes_max.min(cx.wal().bytes_max() / KEPT_LOG_SHARE)
    }

    /// Orders a checkpoint of the store when the log has grown enough, counted over all epochs of the node.
    pub(super) fn checkpoint_grown_log(&mut self, cx: &mut AdapterContext<'_, Role>) {
        if cx.wal().is_short_of_space() {
            return; // the store would find no space either, and the log could not be cut
        }
        let log_bytes = cx.wal().bytes();
        self.log_bytes_min = self.log_bytes_min.min(log_bytes);
        let is_joining = self.member(cx).standing().is_joining;
        if std::mem::replace(&mut self.was_joining, is_joining) && !is_joining {
            // The store may be a copy now, and a checkpoint of the former store does not allow to cut the log. Without this reset, the
            // log of a node that is killed again and again would only grow, and each start would take longer.
            self.log_bytes_min = 0;
            self.previous_checkpoint = None;
        }
        if self.member(cx).standing().applied <= self.stored(cx) {
            // The checkpoint would equal the last one. After a start, this is so until another node says what is committed.
            return;
        }
        let has_grown = log_bytes - self.log_bytes_min >= self.options.bounds.checkpoint_growth_bytes(self.options.me);
        let is_wanted = log_bytes > SMALL_LOG_BYTES
            && self.previous_checkpoint.is_none()
            && self.system.as_mut().is_some_and(|system| system.wants_log_rewrite(cx));
        if !has_grown && !is_wanted {
            return;
        }
        if self.order_checkpoint(cx).is_err() {
            return; // the next batch tries again
        }
        self.log_bytes_min = log_bytes;
        self.previous_checkpoint = Some(self.stored(cx));
    }

    /// Orders a checkpoint between those that cut the log, if the writes take too much [memory](crate::memory).
    pub(super) fn checkpoint_for_memory(&mut self, cx: &mut AdapterContext<'_, Role>) {
        let before = std::mem::replace(&mut self.log_bytes, cx.wal().bytes());
        if self.log_bytes > before {
            self.options.memory.on_growth(self.log_bytes - before);
        }
        if before == 0 && self.member(cx).standing().last <= self.stored(cx) {
            self.options.memory.on_checkpoint(); // the store has all of the log with which the loop started
        }
        let (member, memory) = (self.member(cx), &self.options.memory);
        let next_at = self.log_bytes_min + self.options.bounds.checkpoint_growth_bytes(self.options.me);
        let is_next_near = self.log_bytes + memory.grown_bytes() / 2 > next_at;
        let is_due =
            memory.is_exceeded() || (memory.is_much_for(member.machine().view().bytes_in_use()) && !is_next_near);
        // A checkpoint that waits for another one would free nothing.
        if !is_due || member.machine().table().checkpoints_waiting() > 0 || cx.wal().is_short_of_space() {
            return;
        }
        if member.standing().applied > self.stored(cx) {
            let _ = self.order_checkpoint(cx); // else the next batch tries again
        }
    }

    /// Orders a checkpoint, and lets go of the memory of the writes before it.
    pub(super) fn order_checkpoint(&mut self, cx: &mut AdapterContext<'_, Role>) -> Result<(), Busy> {
        self.send_to_member(LocalMessage::Checkpoint, cx)?;
        self.options.memory.on_checkpoint();
        self.release_views(cx);
        Ok(())
    }

    /// Makes sure that no view holds the state of the store before a checkpoint.
    pub(super) fn release_views(&mut self, cx: &mut AdapterContext<'_, Role>) {
        if !self.is_observing {
            // The last published view holds the old state. A new view replaces it.
            let _ = self.send_to_member(LocalMessage::Observe(Some(Query::default())), cx);
            let _ = self.send_to_member(LocalMessage::Observe(None), cx);
        }
    }
}
