//! Comparing: a replica regularly offers all its entries to another one, which fetches those that it does not have.
//!
//! | replica that offers | | replica that fetches |
//! |---|---|---|
//! | Offer: the sum of all entries | -> | is caught up if its own sum is equal |
//! | | <- | otherwise, if the other one accepted something since it was caught up: Compare, with the sums of its groups |
//! | Differ: the sums of the ranges in groups that differ | -> | |
//! | | <- | Want: the hashes of its entries in ranges that differ |
//! | Give: the entries that are not among them | -> | Want again, until it has all; then it is caught up |
//!
//! The replica that offers stores nothing about it, and the other one fetches from one replica at a time. A lost message ends the
//! comparison, but the entries that arrived before stay. Each direction is a separate comparison. So a replica knows what it has received
//! of another, whatever is written in the meantime: all entries that the other one had at its offer.
//!
//! Each step takes a round trip and up to two syncs on either side. An answer that comes after the replica has given up shows that it was
//! too impatient, so it waits twice as long from then on, until a comparison is quick again.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use quorate_model::{Context, Instant, NodeId, Pid};

use super::super::entries::end_of;
use super::super::message::{Entry, Offer, PeerMessage, Progress, Round, Sum, Timer};
use super::{Datum, Replica, weight};

/// The most alarms without a message for which a comparison is kept.
const PATIENCE_MAX: u8 = 16;

/// A comparison in which this replica fetches.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct Pull {
    from: Pid,
    round: Round,
    /// The progress of the other replica at its offer.
    progress: Progress,
    /// The ranges with missing entries; `None` while groups are compared.
    ranges: Option<BTreeSet<u32>>,
    /// The place at which to continue.
    next: u64,
    /// When the offer arrived.
    offered: Instant,
    /// How many alarms rang since the last message of this comparison.
    silent_count: u8,
}

impl<K: Datum, V: Datum> Replica<K, V> {
    pub(super) fn compare_later(&self, cx: &mut Context<'_, Self>) {
        cx.set(Timer::Compare, self.options.compare_after..self.options.compare_after * 2);
    }

    /// Offers all entries to another replica, and ends a comparison that makes no progress.
    pub(super) fn on_compare_alarm(&mut self, cx: &mut Context<'_, Self>) {
        self.pull = self.pull.take().filter(|pull| pull.silent_count < self.patience);
        if let Some(pull) = &mut self.pull {
            pull.silent_count += 1;
        }
        self.advance(cx);
        if !self.others.is_empty() {
            let to = *cx.choose(&self.others);
            let received = self.peers.get(&to).map(|peer| peer.received).unwrap_or_default();
            let offer = Offer { progress: self.progress, sum: self.entries.sum(), received };
            cx.send(cx.peer(to), PeerMessage::Offer(offer).into());
        }
        self.compare_later(cx);
    }

    pub(super) fn on_offer(&mut self, from: Pid, offer: Offer, cx: &mut Context<'_, Self>) {
        if !self.note_peer(from.node, &offer, cx) {
            return;
        }
        if offer.sum == self.entries.sum() || self.has_received(from.node, offer.progress) {
            self.note_caught_up(from.node, offer.progress, cx.now, cx);
        } else if self.pull.is_none() {
            self.round_count += 1;
            let round = Round { epoch: self.progress.epoch, number: self.round_count };
            let (progress, offered) = (offer.progress, cx.now);
            self.pull = Some(Pull { from, round, progress, ranges: None, next: 0, offered, silent_count: 0 });
            cx.send(from, PeerMessage::Compare { round, sums: self.entries.group_sums() }.into());
        }
    }

    pub(super) fn on_compare(&self, from: Pid, round: Round, sums: &[Sum], cx: &mut Context<'_, Self>) {
        let sums = self.entries.sums_unlike(sums);
        cx.send(from, PeerMessage::Differ { round, epoch: self.progress.epoch, sums }.into());
    }

    /// The present comparison, if a message belongs to it and its sender is still in the epoch of the offer.
    fn pull_of(&mut self, from: NodeId, round: Round, epoch: u64) -> Option<&mut Pull> {
        if round.epoch == self.progress.epoch && self.pull.as_ref().is_none_or(|pull| pull.round != round) {
            self.patience = (self.patience * 2).min(PATIENCE_MAX);
        }
        let pull = self.pull.as_mut()?;
        let belongs = pull.from.node == from && pull.round == round && pull.progress.epoch == epoch;
        belongs.then(|| {
            pull.silent_count = 0;
            pull
        })
    }

    pub(super) fn on_differ(
        &mut self,
        from: Pid,
        round: Round,
        epoch: u64,
        sums: &BTreeMap<u32, Sum>,
        cx: &mut Context<'_, Self>,
    ) {
        let ranges = self.entries.ranges_unlike(sums);
        if let Some(pull) = self.pull_of(from.node, round, epoch)
            && pull.ranges.is_none()
        {
            pull.ranges = Some(ranges);
            self.want(cx);
        }
    }

    /// Requests more entries, if some are missing.
    fn want(&mut self, cx: &mut Context<'_, Self>) {
        let Some(Pull { from, round, progress, ranges: Some(left), next, offered, .. }) = &self.pull else { return };
        let (from, round, next) = (*from, *round, *next);
        let (mut ranges, mut weight) = (Vec::new(), 0);
        for range in left {
            let hashes = self.entries.hashes(*range, next);
            weight += size_of_val(&*hashes);
            if weight > self.options.message_weight_max && !ranges.is_empty() {
                break;
            }
            ranges.push((*range, hashes));
        }
        if ranges.is_empty() {
            let (progress, offered) = (*progress, *offered);
            if cx.now - offered < self.options.compare_after {
                self.patience = 1;
            }
            self.pull = None;
            return self.note_caught_up(from.node, progress, offered, cx);
        }
        cx.send(from, PeerMessage::Want { round, from: next, ranges }.into());
    }

    pub(super) fn on_want(
        &self,
        asker: Pid,
        round: Round,
        from: u64,
        ranges: Vec<(u32, Vec<Sum>)>,
        cx: &mut Context<'_, Self>,
    ) {
        let (mut entries, mut weight_sum, mut last) = (Vec::new(), 0, None::<u64>);
        let mut up_to = ranges.last().map_or(from, |(range, _)| end_of(*range));
        'message: for (range, mut known) in ranges {
            known.sort_unstable();
            for (place, hash, key, held) in self.entries.within(range, from) {
                if known.binary_search(&hash).is_ok() {
                    continue;
                }
                let entry = Entry { key: key.clone(), value: held.value.clone(), stamp: held.stamp };
                weight_sum += weight(&entry);
                if weight_sum > self.options.message_weight_max && last.is_some_and(|last| last < place) {
                    up_to = place - 1; // keys with the same place must be in one message
                    break 'message;
                }
                last = Some(place);
                entries.push(entry);
            }
        }
        cx.send(asker, PeerMessage::Give { round, epoch: self.progress.epoch, entries, up_to }.into());
    }

    pub(super) fn on_give(
        &mut self,
        from: Pid,
        round: Round,
        epoch: u64,
        entries: Vec<Entry<K, V>>,
        up_to: u64,
        cx: &mut Context<'_, Self>,
    ) {
        self.accept(entries, cx);
        if let Some(pull) = self.pull_of(from.node, round, epoch)
            && let Some(ranges) = &mut pull.ranges
            && up_to >= pull.next
        {
            ranges.retain(|range| end_of(*range) > up_to);
            pull.next = up_to.saturating_add(1);
            self.want(cx);
        }
    }
}
