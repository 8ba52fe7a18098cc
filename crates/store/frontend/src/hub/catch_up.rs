//! Catching up: reads history for the watchers of a stream that are behind, one bounded piece at a time, and only as
//! fast as the client reads.

use std::collections::BTreeSet;

use quorate_kv::{Event, Revision, Span};
use quorate_node::keyspace::View;

use super::HubState;
use super::delivery::{DELIVERIES_MAX, Delivery, Step, Steps};
use super::outbox::{self, Outbox};
use super::span_index::SpanIndex;
use crate::request::{WatchEnd, event_bytes};

/// How many changes are read for the watchers of one stream before other streams get a turn.
const CATCH_UP_MAX: usize = 1_000;

/// History that is being read for several watchers of a stream together. It begins at the earliest revision that one of
/// them needs.
#[derive(Debug)]
pub(super) struct Reading {
    view: View,
    steps: Steps,
    /// How many changes were read so far, and how many bytes the batches have got.
    count: usize,
    bytes: usize,
    behind: SpanIndex<i64>,
    watch_ids: BTreeSet<i64>,
    /// The watchers whose batch is not in the queue yet. Some may have ended since.
    touched: Vec<i64>,
}

impl Reading {
    /// The watchers whose batch is not in the queue yet.
    pub fn touched(&self) -> impl Iterator<Item = i64> {
        self.touched.iter().copied().filter(|watch_id| self.watch_ids.contains(watch_id))
    }

    /// Reads no more for a watcher that has ended, since a new one may get its id. Returns whether any watcher is left.
    pub fn forget(&mut self, watch_id: i64, span: &Span) -> bool {
        if self.watch_ids.remove(&watch_id) {
            self.behind.remove(span, watch_id);
        }
        !self.watch_ids.is_empty()
    }

    /// Adds an event to the batches of the watchers that want it. Returns how many watchers its key has.
    fn deliver(&mut self, revision: Revision, event: Event, outbox: &mut Outbox) -> usize {
        let mut delivery = Delivery::new(&self.view, event);
        let mut watcher_count = 0;
        self.behind.each(&delivery.key(), |watch_id| {
            watcher_count += 1;
            let Some(watcher) = outbox.watchers.get_mut(&watch_id) else { return };
            if watcher.wants(revision, delivery.event.kind) {
                let event = delivery.event(watcher.spec.prev_kv);
                self.bytes += event_bytes(&event);
                if watcher.batch.is_empty() {
                    self.touched.push(watch_id);
                }
                watcher.batch.push(event);
            }
        });
        watcher_count
    }
}

impl HubState {
    /// Reads a bounded piece of history for the watchers of a stream that are behind.
    pub fn catch_up(&mut self, stream: u64) {
        if self.outbox(stream).behind.is_empty() {
            return;
        }
        let Some(mut reading) = self.outbox(stream).reading.take().or_else(|| self.start_reading(stream)) else {
            return;
        };
        let outbox = self.outbox(stream);
        let (mut deliveries, bytes_max) = (0, outbox::bytes_max());
        let mut reached = reading.view.revision();
        while let Some(step) = reading.steps.next() {
            reading.count += 1;
            match step {
                Step::Event(revision, event) => {
                    deliveries += reading.deliver(revision, event, outbox);
                    if deliveries < DELIVERIES_MAX {
                        continue;
                    }
                }
                Step::End(_) if reading.count < CATCH_UP_MAX && reading.bytes < bytes_max => continue,
                Step::End(revision) => {
                    reached = revision;
                    break;
                }
                Step::Pause => {}
            }
            outbox.reading = Some(reading); // all events of a revision must be in one answer
            return;
        }
        for watch_id in reading.touched() {
            outbox.push_batch(watch_id, reached);
        }
        self.mark_caught_up(stream, &reading.watch_ids, reached);
        self.answer_pending_progress(stream);
    }

    /// Starts reading for all watchers that are behind. Returns `None` if the only ones were cancelled because their
    /// revisions are compacted, or if the loop has ended.
    fn start_reading(&mut self, stream: u64) -> Option<Reading> {
        let view = self.view.clone()?;
        self.cancel_compacted(stream, view.compacted());
        let outbox = self.outbox(stream);
        let mut behind: SpanIndex<i64> = SpanIndex::new();
        let mut from = Revision(view.revision().0 + 1);
        for watch_id in &outbox.behind {
            let watcher = &outbox.watchers[watch_id];
            from = from.min(watcher.next);
            behind.insert(&watcher.spec.span, *watch_id);
        }
        let watch_ids = outbox.behind.clone();
        let changes = view.changes(from).expect("those who ask for what is compacted were cancelled above");
        let steps = Steps::of(changes);
        let reading = Reading { view, steps, count: 0, bytes: 0, behind, watch_ids, touched: Vec::new() };
        Some(reading).filter(|it| !it.watch_ids.is_empty())
    }

    /// Records that watchers have received all events up to `reached`. Those that have reached the hub's revision
    /// become current.
    fn mark_caught_up(&mut self, stream: u64, watch_ids: &BTreeSet<i64>, reached: Revision) {
        let now = self.revision;
        let outbox = self.outbox(stream);
        let mut level = Vec::new();
        for watch_id in watch_ids {
            let Some(watcher) = outbox.watchers.get_mut(watch_id).filter(|watcher| !watcher.current) else { continue };
            watcher.next = watcher.next.max(Revision(reached.0 + 1));
            if reached == now {
                watcher.current = true;
                level.push((*watch_id, watcher.spec.span.clone()));
            }
        }
        for (watch_id, span) in level {
            let was_behind = self.outbox(stream).behind.remove(&watch_id);
            assert!(was_behind, "a watcher that is not current is behind, so it misses no event");
            self.current.insert(&span, (stream, watch_id));
            self.metrics.slow_watchers.dec();
        }
    }

    fn cancel_compacted(&mut self, stream: u64, compacted: Revision) {
        let outbox = self.outbox(stream);
        let lost: Vec<i64> =
            outbox.behind.iter().copied().filter(|watch_id| outbox.watchers[watch_id].next < compacted).collect();
        for watch_id in lost {
            self.end(stream, watch_id, WatchEnd::Compacted(compacted));
        }
    }
}
