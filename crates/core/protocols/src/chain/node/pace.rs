//! The pace of a node: how far away the swami is, and how long its own disk takes. The node reports both with each request for a lease,
//! together with its progress and its condition.
//!
//! Only liveness depends on these measurements.

use alloc::collections::VecDeque;
use core::time::Duration;

use quorate_model::Feature;
use quorate_model::codec::checksum;
use quorate_model::{Context, Instant, Machine};

use super::super::membership::{Asked, Pace, Report};
use super::super::message::Record;
use super::Node;
use crate::operation::{LocalMessage, SyncTimer};

/// A disk is slow *for long* when slow syncs in a row have taken this long together, and there were two at least.
const SUSTAINED_FOR: Duration = Duration::from_millis(1_500);

/// A member that has written nothing for this long does not call its disk slow, since it cannot know.
const SUSTAINED_REMEMBERED_FOR: Duration = Duration::from_secs(5);

/// How often a node with a slow disk that is not a member writes a record, only to see whether the disk has recovered.
const TIMED_EVERY: Duration = Duration::from_millis(500);

/// The recent syncs of this epoch.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Syncs {
    timer: SyncTimer,
    /// When the last `Synced` came back.
    ended: Option<Instant>,
    /// How long the last two took. One of two may have found its records durable already.
    last_two: [Duration; 2],
    /// The slow syncs in a row, as many as make up [`SUSTAINED_FOR`].
    slow: VecDeque<Duration>,
}

impl Syncs {
    fn add(&mut self, took: Duration, now: Instant) {
        self.ended = Some(now);
        self.last_two = [self.last_two[1], took];
        if took >= Pace::SYNC_QUICK {
            self.slow.push_back(took);
            while self.slow.len() > 2 && self.slow.iter().skip(1).sum::<Duration>() >= SUSTAINED_FOR {
                self.slow.pop_front();
            }
        } else if self.recent() < Pace::SYNC_QUICK {
            self.slow.clear();
        }
    }

    pub fn excuse(&mut self, time: Duration, now: Instant) {
        self.timer.excuse(time, now);
    }

    pub fn recent(&self) -> Duration {
        self.last_two[0].max(self.last_two[1])
    }

    fn waited(&self, now: Instant) -> Duration {
        self.timer.waiting_since().map_or(Duration::ZERO, |since| now - since)
    }

    fn is_idle_for(&self, time: Duration, now: Instant) -> bool {
        self.timer.waiting_since().is_none() && self.ended.is_some_and(|ended| now - ended >= time)
    }

    /// Whether the last syncs were slow for long. One stall does not count, such as the replay at a start.
    pub fn are_slow(&self) -> bool {
        self.slow.len() >= 2 && self.slow.iter().sum::<Duration>() >= SUSTAINED_FOR
    }

    /// The quickest sync of a disk that is slow for long.
    fn sustained(&self, now: Instant) -> Option<Duration> {
        let is_known = !self.is_idle_for(SUSTAINED_REMEMBERED_FOR, now);
        self.slow.iter().min().copied().filter(|_| self.are_slow() && is_known)
    }

    /// Whether the disk hangs, by the measure of the previous release.
    pub fn hangs(&self, now: Instant) -> bool {
        self.waited(now) >= Duration::from_secs(2).max(self.recent() * 4)
    }

    /// How many records a message need not wait for, if it depends only on the record of the epoch.
    pub fn records_after_epoch(&self) -> usize {
        if self.ended.is_some() { usize::MAX } else { 0 }
    }
}

impl<M: Machine> Node<M> {
    /// Times the records that this step has appended. Only the swami is interested, so a chain without leases times nothing.
    pub(super) fn time_records(&mut self, cx: &mut Context<'_, Self>) {
        if self.wanted_term().is_some() {
            self.syncs.timer.note_record();
            self.begin_timing(cx);
        }
    }

    fn begin_timing(&mut self, cx: &mut Context<'_, Self>) {
        if let Some(sent) = self.syncs.timer.begin(cx.now) {
            cx.send(cx.me, LocalMessage::Synced { sent }.into());
        }
    }

    /// The records that we had appended at `sent` are on disk.
    pub(super) fn on_synced(&mut self, sent: Instant, cx: &mut Context<'_, Self>) {
        if let Some(took) = self.syncs.timer.end(sent, cx.now) {
            self.syncs.add(took, cx.now);
            self.begin_timing(cx);
        }
    }

    /// Repeats `Synced`, which a host under overload may drop. Writes a record that changes nothing, if the swami may be keeping us out for
    /// a slow disk and nothing else would show its recovery.
    pub(super) fn keep_timing(&mut self, cx: &mut Context<'_, Self>) {
        if let Some(sent) = self.syncs.timer.repeat(TIMED_EVERY, cx.now) {
            cx.send(cx.me, LocalMessage::Synced { sent }.into());
        }
        let was_slow = !self.syncs.slow.is_empty() && Feature::LeastCopies.is_on(self.level);
        if was_slow && !self.is_member() && self.syncs.is_idle_for(TIMED_EVERY, cx.now) {
            cx.append(self, Record::Epoch(self.epoch));
            self.time_records(cx);
        }
    }

    /// All that this node observes.
    pub(super) fn report(&self, keyspace: u32, asked: Asked, prefix_len: u64) -> Report {
        let now = asked.at;
        let mut condition = self.condition.clone();
        condition.reach.far.retain(|node, _| self.configuration.replicas().any(|replica| replica == *node));
        condition.reach.working.retain(|(_, working)| *working == keyspace);
        let progress = match self.snapshot_in() {
            Some(snapshot) if snapshot.is_whole() || snapshot.machine().is_busy() => now.0, // our storage is at work on it
            Some(snapshot) => checksum(snapshot.at()).into(),
            None => self.log.last(),
        };
        let awaits_joiner = self.own_joiner().is_some() && self.commits_wait_for_joiner();
        let has_copy = self.position.newcomer().is_some_and(|joiner| joiner.progress.has >= self.log.base());
        let is_followed = has_copy && self.streams_log();
        let (pace, sync_waited) = (self.pace(now), self.syncs.waited(now));
        Report { asked, prefix_len, pace, sync_waited, progress, awaits_joiner, is_followed, condition }
    }

    /// What this node has measured.
    pub(super) fn pace(&self, now: Instant) -> Pace {
        Pace {
            round_trip: self.round_trips.shortest().unwrap_or_default(),
            sync: self.syncs.recent().max(self.syncs.waited(now)),
            sync_sustained: self.syncs.sustained(now),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sustained(millis: &[u64]) -> Option<u128> {
        let mut syncs = Syncs::default();
        for took in millis {
            syncs.add(Duration::from_millis(*took), Instant(0));
        }
        syncs.sustained(Instant(0)).map(|sync| sync.as_millis())
    }

    #[test]
    fn a_disk_is_slow_for_long_after_several_slow_syncs_and_until_two_are_quick() {
        assert_eq!(sustained(&[1, 9_000, 0]), None, "one stall");
        assert_eq!(sustained(&[200; 7]), None);
        assert_eq!(sustained(&[200; 8]), Some(200));
        assert_eq!(sustained(&[1_000, 0, 1_000, 0]), Some(1_000), "a sync may cover the records of two messages");
        assert_eq!(sustained(&[30, 30, 1_000, 1_000]), Some(1_000));
        assert_eq!(sustained(&[1_000, 1_000, 1, 1]), None);
    }
}
