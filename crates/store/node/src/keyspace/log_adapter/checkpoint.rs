//! Checkpoints: the log can be cut up to the last checkpoint of the store that is on disk.
//!
//! A busy log gets its new base when the checkpoint begins, so that the base repeats only what is not applied yet. The host removes the
//! records before it when the checkpoint is on disk. Any other log is cut at once, some time after its checkpoint.

use std::time::Duration;

use quorate_model::{Feature, Instant};
use quorate_protocols::operation::LocalMessage;
use quorate_runtime::host::{AdapterContext, Busy};

use super::{Member, Observation, Replica, Role, SMALL_LOG_BYTES};

/// The log is kept for an absent node up to this share of its largest size. That leaves space for the writes until the next checkpoint.
const KEPT_LOG_SHARE: u64 = 4;

/// How long a checkpoint of new members may take before it is ordered again. A busy store skips checkpoints.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(2);

/// Orders the checkpoints that the size of the log, the node's memory or a change of members call for, and says when the log may be cut.
#[derive(Default)]
pub(super) struct Checkpoints {
    /// The smallest size of the log since the last checkpoint began, in bytes.
    log_bytes_min: u64,
    /// The size of the log after the last batch.
    log_bytes: u64,
    /// The index of the last checkpoint at the time when the next one was ordered for a cut. `None` if none was since the last cut.
    previous_checkpoint: Option<u64>,
    /// Whether the node was a joiner when the size of the log was last checked.
    was_joining: bool,
    /// The slot of the change of members for which a checkpoint was last ordered, and when.
    members_checkpoint: (u64, Instant),
}

impl Checkpoints {
    /// The log is being cut.
    pub fn on_cut(&mut self) {
        self.previous_checkpoint = None;
    }

    /// Whether the log may be cut at once: a checkpoint that was ordered for that is on disk, or the last checkpoint covers the whole
    /// log. But not while the log is kept for an absent node.
    ///
    /// A cut rewrites all entries after the checkpoint, and writes wait for that. After the checkpoint with which a node joined or was
    /// restarted, there may be many such entries. A node without a place in the chain may always cut: no write waits for it, and no node
    /// tells it what is committed.
    pub fn has_new_checkpoint(&self, replica: &Replica, cx: &AdapterContext<'_, Role>) -> bool {
        let (stored, standing) = (replica.stored(cx), replica.standing(cx));
        if is_kept_for_absent(replica, cx) {
            return false;
        }
        !standing.has_place
            || standing.last <= stored
            || self.previous_checkpoint.is_some_and(|previous_checkpoint| stored != previous_checkpoint)
    }

    /// Orders a checkpoint of the store when the log has grown enough, counted over all epochs of the node.
    pub fn order_for_log(
        &mut self,
        replica: &mut Replica,
        observation: &Observation,
        cx: &mut AdapterContext<'_, Role>,
    ) {
        if cx.wal().is_short_of_space() {
            return; // the store would find no space either, and the log could not be cut
        }
        let log_bytes = cx.wal().bytes();
        self.log_bytes_min = self.log_bytes_min.min(log_bytes);
        let is_joining = replica.member(cx).standing().is_joining;
        if std::mem::replace(&mut self.was_joining, is_joining) && !is_joining {
            // The store may be a copy now, and a checkpoint of the former store does not allow to cut the log. Without this reset, the
            // log of a node that is killed again and again would only grow, and each start would take longer.
            self.log_bytes_min = 0;
            self.previous_checkpoint = None;
        }
        if replica.member(cx).standing().applied <= replica.stored(cx) {
            // The checkpoint would equal the last one. After a start, this is so until another node says what is committed.
            return;
        }
        let has_grown =
            log_bytes - self.log_bytes_min >= replica.options.bounds.checkpoint_growth_bytes(replica.options.me);
        let is_wanted = log_bytes > SMALL_LOG_BYTES
            && self.previous_checkpoint.is_none()
            && replica.system.as_mut().is_some_and(|system| system.wants_log_rewrite(cx));
        if !has_grown && !is_wanted {
            return;
        }
        if order_checkpoint(replica, observation, cx).is_err() {
            return; // the next batch tries again
        }
        self.log_bytes_min = log_bytes;
        if is_wanted || is_joining || !Feature::BasesAhead.is_on(replica.member(cx).machine().view().level()) {
            self.previous_checkpoint = Some(replica.stored(cx));
        } else if !is_kept_for_absent(replica, cx) {
            cx.compact_ahead();
        }
    }

    /// Orders a checkpoint between those that cut the log, if the writes take too much [memory](crate::memory).
    pub fn order_for_memory(
        &mut self,
        replica: &mut Replica,
        observation: &Observation,
        cx: &mut AdapterContext<'_, Role>,
    ) {
        let before = std::mem::replace(&mut self.log_bytes, cx.wal().bytes());
        if self.log_bytes > before {
            replica.options.memory.on_growth(self.log_bytes - before);
        }
        if before == 0 && replica.member(cx).standing().last <= replica.stored(cx) {
            replica.options.memory.on_checkpoint(); // the store has all of the log with which the loop started
        }
        let (member, memory) = (replica.member(cx), &replica.options.memory);
        let next_at = self.log_bytes_min + replica.options.bounds.checkpoint_growth_bytes(replica.options.me);
        let is_next_near = self.log_bytes + memory.grown_bytes() / 2 > next_at;
        let is_due =
            memory.is_exceeded() || (memory.is_much_for(member.machine().view().bytes_in_use()) && !is_next_near);
        // A checkpoint that waits for another one would free nothing.
        if !is_due || member.machine().table().checkpoints_waiting() > 0 || cx.wal().is_short_of_space() {
            return;
        }
        if member.standing().applied > replica.stored(cx) {
            let _ = order_checkpoint(replica, observation, cx); // else the next batch tries again
        }
    }

    /// Orders a checkpoint after each change of the members that vote. The log has only votes, so without the checkpoint a member that
    /// starts again would ask the former members what was decided, and they have dropped the keyspace.
    pub fn order_for_members(
        &mut self,
        replica: &Replica,
        observation: &Observation,
        cx: &mut AdapterContext<'_, Role>,
    ) {
        let Member::Consensus(member) = replica.member(cx) else { return };
        let since = member.members().since();
        if since == 0 || since <= replica.stored(cx) || cx.wal().is_short_of_space() {
            return;
        }
        let ordered = &mut self.members_checkpoint;
        if ordered.0 != since || cx.now - ordered.1 >= CHECKPOINT_TIMEOUT {
            *ordered = (since, cx.now);
            let _ = replica.send_to_member(LocalMessage::Checkpoint, cx); // else it is ordered again
            observation.release_views(replica, cx);
        }
    }
}

/// Whether a node that has left the chain may still need the log. A cut would lose those entries at our next restart.
pub(super) fn is_kept_for_absent(replica: &Replica, cx: &AdapterContext<'_, Role>) -> bool {
    let Member::Chain(member) = replica.member(cx) else { return false };
    let bytes_max = member.kept_for_absent().map_or(0, |bytes| bytes as u64);
    cx.wal().bytes() < bytes_max.min(cx.wal().bytes_max() / KEPT_LOG_SHARE) && replica.standing(cx).has_place
}

/// Orders a checkpoint, and lets go of the memory of the writes before it.
pub(super) fn order_checkpoint(
    replica: &mut Replica,
    observation: &Observation,
    cx: &mut AdapterContext<'_, Role>,
) -> Result<(), Busy> {
    replica.send_to_member(LocalMessage::Checkpoint, cx)?;
    replica.options.memory.on_checkpoint();
    observation.release_views(replica, cx);
    Ok(())
}
