//! The hub distributes the changes of one keyspace to all watchers of this gateway.
//!
//! | caller       | when                           | what it does                                                                        |
//! |--------------|--------------------------------|-------------------------------------------------------------------------------------|
//! | [`Hub::pump`] | a new view is published       | reads the changes once, finds the watchers of each key, fills their streams' queues |
//! | a stream     | its client sends a request     | adds and removes watchers, after the hub has read the newest view                   |
//! | a stream     | its queue is empty             | reads history for the watchers that are behind, one bounded piece at a time         |
//!
//! No event is lost, no event is reported twice, and each watcher's events come in order, for two reasons. (1)
//! Everything happens under one lock: whatever a current watcher has to receive up to the hub's revision is in its
//! stream's queue. (2) A watcher that is behind becomes current only in the step in which it has read up to the hub's
//! revision. There is no contention for the lock, since each gateway thread has its own hub.
//!
//! A watcher that starts at the current or an earlier revision catches up as soon as it is created. In etcd such a
//! watcher waits for a tick of 100 ms, which is where etcd's contended locks spend their time.
//!
//! `outbox` has the watchers of one stream and the answers that wait for it, and `span_index` finds the watchers of a key.

mod catch_up;
mod delivery;
mod fan_out;
mod outbox;
mod span_index;
mod subscription;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use quorate_kv::{Revision, Span};
use quorate_node::keyspace::{Keyspace, Refusal, View, is_of_replica};
use quorate_node::metrics::Metrics;

use crate::declined::Declined;
use crate::error::Error;
use crate::lock;
use crate::request::{Events, NO_WATCH_ID, WatchAnswer, WatchEnd, WatchSpec};
use fan_out::FanOut;
pub(crate) use outbox::WATCHERS_MAX;
use outbox::{Outbox, Watcher};
use span_index::SpanIndex;
pub(crate) use subscription::Subscription;

/// How often to check whether this node is a member of the keyspace.
const STATUS_INTERVAL: Duration = Duration::from_millis(200);

/// Identifies a watcher: the number of its stream, and its watch id.
type WatcherId = (u64, i64);

/// All watchers of one keyspace at one gateway.
#[derive(Debug)]
pub struct Hub {
    state: Mutex<HubState>,
}

#[derive(Debug)]
struct HubState {
    /// `None` once its loop has ended, and so is `view`.
    keyspace: Option<Keyspace>,
    /// The newest view whose changes were distributed, or are being distributed now. Every current watcher receives all
    /// of them. `None` until the hub is pumped or opened: a view that is never replaced would keep the store's old files for ever.
    view: Option<View>,
    /// The revision of that view.
    revision: Revision,
    fan_out: Option<FanOut>,
    /// The newest known revision. A watch "from now on" begins after it.
    newest: Revision,
    current: SpanIndex<WatcherId>,
    streams: BTreeMap<u64, Outbox>,
    next_stream: u64,
    /// Whether the keyspace has been asked for its status at least once.
    knows_status: bool,
    /// Whether this node is a member of the keyspace and has caught up. If not, there may be no new views, or outdated
    /// ones.
    is_member: bool,
    /// Whether the keyspace has stopped running here for good.
    has_ended: bool,
    /// Whether its loop is about to end, so that the watchers must go on elsewhere, whatever its status says.
    is_retired: bool,
    /// Whether the replicas gossip. Then each replica counts its own revisions, which mean nothing to the others.
    gossips: bool,
    metrics: Arc<Metrics>,
}

impl Hub {
    /// A hub for `keyspace`. If `gossips`, only revisions that the local replica counted are valid here.
    pub(crate) fn new(keyspace: Keyspace, gossips: bool, metrics: Arc<Metrics>) -> Self {
        let revision = keyspace.published().revision();
        let state = HubState {
            keyspace: Some(keyspace),
            view: None,
            revision,
            fan_out: None,
            newest: revision,
            current: SpanIndex::new(),
            streams: BTreeMap::new(),
            next_stream: 0,
            knows_status: false,
            is_member: true,
            has_ended: false,
            is_retired: false,
            gossips,
            metrics,
        };
        Self { state: Mutex::new(state) }
    }

    /// Distributes the changes of each new view, until the keyspace's event loop ends.
    pub(crate) async fn pump(&self) {
        let Ok(keyspace) = self.keyspace() else { return };
        let mut views = keyspace.views();
        views.mark_changed();
        let mut status_timer = tokio::time::interval(STATUS_INTERVAL);
        status_timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                changed = views.changed() => {
                    if changed.is_err() {
                        return self.close_files();
                    }
                    views.mark_unchanged();
                    self.fan_out(&keyspace).await;
                }
                _ = status_timer.tick() => {
                    let _ = self.update_status().await; // if the keyspace does not answer, the last known status remains
                }
            }
        }
    }

    /// Drops all views. The next loop cannot open the store before that, and a client that does not read may hold the hub for long.
    fn close_files(&self) {
        self.retire();
        let mut state = self.state();
        while state.continue_fan_out() {}
        (state.keyspace, state.view) = (None, None);
        state.streams.values_mut().for_each(Outbox::discard_reading);
    }

    fn keyspace(&self) -> Result<Keyspace, Declined> {
        Ok(self.state().keyspace.clone().ok_or(Refusal::Stopped)?)
    }

    /// Distributes the changes of the newest view, and of all views that are published meanwhile.
    async fn fan_out(&self, keyspace: &Keyspace) {
        loop {
            self.state().advance_to(keyspace.published());
            while self.state().continue_fan_out() {
                tokio::task::yield_now().await;
            }
            // Views that were published during the distribution were skipped, so check for a newer one.
            if self.state().revision >= keyspace.published().revision() {
                return;
            }
        }
    }

    async fn update_status(&self) -> Result<(), Declined> {
        let status = self.keyspace()?.status().await?;
        self.set_member(status.has_part && status.is_current);
        Ok(())
    }

    /// Whether this node is a member of the keyspace, as of the last check.
    pub(crate) fn is_member(&self) -> bool {
        self.state().is_member
    }

    /// Records whether this node is a member of the keyspace. When it stops being one, its watchers continue at other
    /// nodes.
    fn set_member(&self, is_member: bool) {
        let mut state = self.state();
        state.knows_status = true;
        let is_member = is_member && !state.is_retired;
        if std::mem::replace(&mut state.is_member, is_member) && !is_member {
            state.streams.values_mut().for_each(Outbox::wake);
        }
    }

    /// The loop stops running here. The watchers go on at another node, or at the next loop.
    pub(crate) fn retire(&self) {
        self.state().is_retired = true;
        self.set_member(false);
    }

    /// Registers a stream, which has no watchers at first. While a stream is registered, the keyspace publishes its
    /// views. If this node is a member of the keyspace, the hub has a current view when this function returns.
    pub(crate) async fn open(self: &Arc<Self>) -> Result<Subscription, Declined> {
        let keyspace = self.keyspace()?;
        let (views, in_use) = (keyspace.observe(), keyspace.in_use());
        let mut view = keyspace.peek().await;
        let is_known = |state: &HubState| state.knows_status && state.is_member;
        if view.is_err() || !is_known(&self.state()) {
            self.update_status().await?; // the node may have just joined or left the keyspace
        }
        if view.is_err() && self.is_member() {
            view = keyspace.peek().await; // it has caught up between the two answers
        }
        let mut state = self.state();
        match view {
            Ok(view) => state.advance_to(view),
            Err(_) if !state.is_member => {}
            Err(refusal) => return Err(refusal.into()),
        }
        let stream = state.next_stream;
        state.next_stream += 1;
        state.streams.insert(stream, Outbox::default());
        state.metrics.watch_streams.inc();
        Ok(Subscription { hub: self.clone(), stream, _views: views, in_use: Some(in_use) })
    }

    /// Ends all watches, because the keyspace does not run here any more.
    pub(crate) fn end(&self) {
        self.end_moved(|_| false);
        let mut state = self.state();
        state.has_ended = true;
        state.streams.values_mut().for_each(Outbox::wake);
    }

    /// Ends the watches of all keys that are not in this keyspace any more, as `holds` decides.
    pub(crate) fn end_moved(&self, holds: impl Fn(&Span) -> bool) {
        let mut state = self.state();
        let mut gone = Vec::new();
        for (stream, outbox) in &state.streams {
            let others = outbox.watchers.iter().filter(|(_, watcher)| !holds(&watcher.spec.routed_span()));
            gone.extend(others.map(|(watch_id, _)| (*stream, *watch_id)));
        }
        for (stream, watch_id) in gone {
            state.end(stream, watch_id, WatchEnd::Refused(Error::WatchMoved));
        }
    }

    fn state(&self) -> MutexGuard<'_, HubState> {
        // After a panic under the lock, at worst a watcher lacks an event in its batch, and the task of that watcher's
        // stream is gone, too.
        lock(&self.state)
    }

    /// Locks the state after reading the newest published view.
    fn refreshed_state(&self) -> MutexGuard<'_, HubState> {
        let mut state = self.state();
        if let Some(view) = state.keyspace.as_ref().map(Keyspace::published) {
            state.advance_to(view);
        }
        state
    }
}

impl HubState {
    fn outbox(&mut self, stream: u64) -> &mut Outbox {
        self.streams.get_mut(&stream).expect("an outlet's stream is open until the outlet is dropped")
    }

    fn all_fall_behind(&mut self, last: Revision) {
        for outbox in self.streams.values_mut() {
            for (watch_id, watcher) in outbox.watchers.iter_mut().filter(|(_, watcher)| watcher.current) {
                watcher.current = false;
                watcher.next = watcher.next.max(Revision(last.0 + 1));
                outbox.behind.insert(*watch_id);
                self.metrics.slow_watchers.inc();
            }
            outbox.wake();
        }
        self.current = SpanIndex::new();
    }

    fn create(&mut self, stream: u64, spec: WatchSpec) {
        let (now, gossips) = (self.newest, self.gossips);
        let distributed = self.revision;
        let outbox = self.outbox(stream);
        if outbox.watchers.len() >= WATCHERS_MAX {
            return self.refuse(stream, Error::TooManyRequests);
        }
        let Some(watch_id) = outbox.choose_id(spec.watch_id) else {
            return self.refuse(stream, Error::DuplicateWatchId);
        };
        let next = match spec.start {
            None => Revision(now.0 + 1),
            // Another replica counted this revision, so this replica cannot tell what has changed since. The client
            // gets the same answer as for a compacted revision.
            Some(start) if gossips && !is_known(start, now) => Revision(0),
            Some(start) => start,
        };
        let current = next > distributed;
        let span = spec.span.clone();
        let watcher = Watcher { spec, next, current, had_events: false, batch: Events::default() };
        let replaced = outbox.watchers.insert(watch_id, watcher);
        assert!(replaced.is_none(), "`choose_id` gives out only ids that are free");
        outbox.push(WatchAnswer { watch_id, created: true, ..WatchAnswer::at(now) });
        self.metrics.watchers.inc();
        if current {
            self.current.insert(&span, (stream, watch_id));
        } else {
            self.outbox(stream).behind.insert(watch_id);
            self.metrics.slow_watchers.inc();
        }
    }

    fn refuse(&mut self, stream: u64, error: Error) {
        let end = Some(WatchEnd::Refused(error));
        let answer = WatchAnswer { created: true, end, ..WatchAnswer::at(self.revision) };
        self.outbox(stream).push(answer);
    }

    fn end(&mut self, stream: u64, watch_id: i64, end: WatchEnd) {
        let now = self.revision;
        let outbox = self.outbox(stream);
        let Some(watcher) = outbox.watchers.remove(&watch_id) else { return };
        outbox.reading.take_if(|reading| !reading.forget(watch_id, &watcher.spec.span));
        let was_behind = outbox.behind.remove(&watch_id);
        outbox.push(WatchAnswer { watch_id, end: Some(end), ..WatchAnswer::at(now) });
        self.current.remove(&watcher.spec.span, (stream, watch_id));
        self.metrics.watchers.dec();
        self.metrics.slow_watchers.dec_by(i64::from(was_behind));
    }

    fn close(&mut self, stream: u64) {
        self.release(stream);
        self.streams.remove(&stream);
        self.metrics.watch_streams.dec();
    }

    /// Removes and returns all watchers of a stream.
    fn release(&mut self, stream: u64) -> BTreeMap<i64, Watcher> {
        let outbox = self.outbox(stream);
        outbox.discard_reading();
        let (watchers, behind) = (std::mem::take(&mut outbox.watchers), std::mem::take(&mut outbox.behind));
        for (watch_id, watcher) in &watchers {
            self.current.remove(&watcher.spec.span, (stream, *watch_id));
        }
        self.metrics.watchers.dec_by(watchers.len() as i64);
        self.metrics.slow_watchers.dec_by(behind.len() as i64);
        watchers
    }

    fn progress(&mut self, stream: u64) {
        let now = self.revision;
        let is_fanning_out = self.fan_out.is_some();
        let outbox = self.outbox(stream);
        if outbox.watchers.is_empty() {
            return;
        }
        if is_fanning_out {
            outbox.progress_requested = true;
        } else if outbox.has_caught_up_to(now) {
            let each: Vec<i64> = outbox.watchers.keys().copied().collect();
            let all = if outbox.is_shared { each } else { vec![NO_WATCH_ID] };
            all.into_iter().for_each(|watch_id| outbox.push(WatchAnswer { watch_id, ..WatchAnswer::at(now) }));
        } else {
            outbox.progress_requested = !outbox.behind.is_empty();
        }
    }

    fn notify_progress(&mut self, stream: u64) {
        if self.fan_out.is_some() {
            return; // events will follow soon
        }
        let now = self.revision;
        let outbox = self.outbox(stream);
        let mut quiet = Vec::new();
        for (watch_id, watcher) in outbox.watchers.iter_mut().filter(|(_, watcher)| watcher.spec.progress_notify) {
            let had_events = std::mem::take(&mut watcher.had_events);
            if !had_events && watcher.current && watcher.has_begun(now) {
                quiet.push(*watch_id);
            }
        }
        for watch_id in quiet {
            if !outbox.is_full() {
                outbox.push(WatchAnswer { watch_id, ..WatchAnswer::at(now) });
            }
        }
    }

    fn answer_pending_progress(&mut self, stream: u64) {
        let outbox = self.outbox(stream);
        if outbox.progress_requested && outbox.behind.is_empty() {
            outbox.progress_requested = false;
            self.progress(stream);
        }
    }
}

/// Whether a gossiping replica at revision `now` can report all changes from `start` on: only if it counted that
/// revision, or the one before, itself.
fn is_known(start: Revision, now: Revision) -> bool {
    let before = Revision(start.0.saturating_sub(1));
    is_of_replica(before, now) || is_of_replica(start, now)
}
