//! Distributes the changes of a new view to the current watchers. One revision can change a million keys, and the
//! node's event loop may share this thread. So the work is done in pieces, and other tasks get a turn in between.
//!
//! All events of a revision enter the queues together. Until then they are collected in the batches of their watchers.

use quorate_kv::Revision;
use quorate_node::keyspace::View;

use super::delivery::{DELIVERIES_MAX, Delivery, Step, Steps};
use super::{HubState, WatcherId};

/// After how many changes the batches enter their queues, at the end of a revision, and other tasks get a turn.
const FAN_OUT_MAX: usize = 4_096;

/// A distribution in progress.
#[derive(Debug)]
pub(super) struct FanOut {
    steps: Steps,
    /// How many changes were read since the batches last entered their queues.
    count: usize,
    /// The watchers whose batches have yet to enter their queues.
    places: Vec<WatcherId>,
}

impl HubState {
    /// Begins to distribute the changes between the last view and `view`. Does a first piece; [`HubState::continue_fan_out`] does the
    /// rest.
    pub fn advance_to(&mut self, view: View) {
        self.newest = self.newest.max(view.revision());
        let last = self.revision;
        if self.keyspace.is_none() || self.fan_out.is_some() || view.revision() < last {
            return;
        }
        self.revision = view.revision();
        self.view = Some(view.clone()); // a view of the same revision may still be newer: compacted further
        if view.revision() == last || self.current.is_empty() {
            return;
        }
        match view.changes(Revision(last.0 + 1)) {
            Ok(changes) => {
                self.fan_out = Some(FanOut { steps: Steps::of(changes), count: 0, places: Vec::new() });
                self.continue_fan_out();
            }
            Err(_) => self.all_fall_behind(last), // already compacted: the watchers learn that when they catch up
        }
    }

    /// Distributes the next piece. Returns whether anything is left.
    pub fn continue_fan_out(&mut self) -> bool {
        let Some(FanOut { mut steps, mut count, mut places }) = self.fan_out.take() else { return false };
        let Some(view) = self.view.clone() else { return false };
        assert_eq!(view.revision(), self.revision, "the hub takes no newer view while it distributes one");
        let mut deliveries = 0;
        while let Some(step) = steps.next() {
            count += 1;
            match step {
                Step::Event(revision, event) => {
                    deliveries += self.deliver(revision, Delivery::new(&view, event), &mut places);
                    if deliveries < DELIVERIES_MAX {
                        continue;
                    }
                }
                Step::End(_) if count < FAN_OUT_MAX => continue,
                Step::End(revision) => {
                    self.fill_queues(&mut places, revision);
                    count = 0;
                }
                Step::Pause => {}
            }
            self.fan_out = Some(FanOut { steps, count, places });
            return true;
        }
        self.fill_queues(&mut places, view.revision());
        self.on_fan_out_done();
        false
    }

    /// Adds an event to the batches of the current watchers that want it. Returns how many watchers its key has.
    fn deliver(&mut self, revision: Revision, mut delivery: Delivery<'_>, places: &mut Vec<WatcherId>) -> usize {
        let Self { current, streams, .. } = self;
        let mut watcher_count = 0;
        current.each(&delivery.key(), |place| {
            watcher_count += 1;
            let watcher = streams.get_mut(&place.0).and_then(|outbox| outbox.watchers.get_mut(&place.1));
            let Some(watcher) = watcher else { return };
            if watcher.wants(revision, delivery.event.kind) {
                if watcher.batch.is_empty() {
                    places.push(place);
                }
                watcher.batch.push(delivery.event(watcher.spec.prev_kv));
            }
        });
        watcher_count
    }

    /// Runs when a distribution is complete: answers the progress requests that arrived meanwhile.
    fn on_fan_out_done(&mut self) {
        let asked = self.streams.iter().filter(|(_, outbox)| outbox.progress_requested).map(|(stream, _)| *stream);
        for stream in asked.collect::<Vec<_>>() {
            self.answer_pending_progress(stream);
        }
        if !self.is_member {
            self.streams.values_mut().for_each(super::Outbox::wake); // their watchers continue at other nodes
        }
    }

    /// Moves the batches of the watchers in `places` to their queues. A watcher whose queue is full falls behind
    /// instead.
    fn fill_queues(&mut self, places: &mut Vec<WatcherId>, reached: Revision) {
        for (stream, watch_id) in places.drain(..) {
            let Some(outbox) = self.streams.get_mut(&stream) else { continue }; // the stream was closed meanwhile
            let is_full = outbox.is_full();
            let is_it = |watcher: &&mut super::Watcher| watcher.current && !watcher.batch.is_empty();
            let Some(watcher) = outbox.watchers.get_mut(&watch_id).filter(is_it) else {
                continue; // the watcher was cancelled meanwhile, and a new one may have its id
            };
            if !is_full {
                outbox.push_batch(watch_id, reached);
                continue;
            }
            let unsent = std::mem::take(&mut watcher.batch);
            watcher.next = unsent.get(0).expect("the batch is not empty").kv.mod_revision;
            watcher.current = false;
            self.current.remove(&watcher.spec.span, (stream, watch_id));
            let was_current = outbox.behind.insert(watch_id);
            assert!(was_current, "a watcher is either current or behind, so it gets no event twice");
            self.metrics.slow_watchers.inc();
        }
    }
}
