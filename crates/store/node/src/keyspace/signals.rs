//! Shared values by which a keyspace's loop and its handles tell each other something without a message.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use quorate_kv::Revision;
use quorate_model::Instant;
use quorate_runtime::clock;

use super::{Keyspace, View};

/// See the module. Each side writes a value when it changes, and the other side reads the value when it needs it.
#[derive(Debug, Default)]
pub struct Signals {
    /// How many gateways want views.
    pub(super) observer_count: AtomicUsize,
    /// See [`quorate_kv::View::reading_cost`]; updated after each batch.
    pub(super) reading_cost: AtomicUsize,
    /// Whether the store has prepared branches; updated after each batch.
    pub(super) has_prepared: AtomicBool,
    /// See [`Keyspace::term`].
    pub(super) term: AtomicU64,
    /// See [`Keyspace::announced_term`].
    announced_term: AtomicU64,
    /// See [`Keyspace::highest_revision`].
    highest_revision: AtomicU64,
    /// See [`Keyspace::take_head_changes`].
    head_changes: AtomicU64,
    pub(super) used: Usage,
    /// How many [`InUse`] exist.
    user_count: AtomicUsize,
    /// See [`Keyspace::set_sleeps_watched`].
    sleeps_watched: AtomicBool,
    /// See [`Keyspace::is_settled`]; updated after each batch.
    is_settled: AtomicBool,
    /// See [`Keyspace::was_head`]; updated after each batch.
    was_head: AtomicBool,
}

/// How clients use a keyspace on this node. Clones share the values.
#[derive(Clone, Debug)]
pub struct Usage(Arc<Uses>);

#[derive(Debug)]
struct Uses {
    /// When it was used last. Each request reads the clock for this, so it is the clock that costs least.
    last: AtomicU64,
    reads: AtomicU64,
    writes: AtomicU64,
}

impl Default for Usage {
    fn default() -> Self {
        Self(Arc::new(Uses { last: clock::unsteered().0.into(), reads: 0.into(), writes: 0.into() }))
    }
}

impl Usage {
    /// A client uses the keyspace now.
    pub(crate) fn note(&self) {
        self.0.last.store(clock::unsteered().0, Ordering::Relaxed);
    }

    /// How long ago the last use was.
    pub(crate) fn elapsed(&self) -> Duration {
        let last = Instant(self.0.last.load(Ordering::Relaxed));
        clock::unsteered().since(last)
    }

    /// Counts a read of a client. The node's own reads, such as checks of its health, are not counted.
    pub fn count_read(&self) {
        self.0.reads.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn count_write(&self) {
        self.0.writes.fetch_add(1, Ordering::Relaxed);
    }

    /// The reads since the loop started.
    pub(crate) fn reads(&self) -> u64 {
        self.0.reads.load(Ordering::Relaxed)
    }

    /// The writes since the loop started.
    pub(crate) fn writes(&self) -> u64 {
        self.0.writes.load(Ordering::Relaxed)
    }
}

/// While this exists, something reads a view of the keyspace, whose files stay open.
#[derive(Debug)]
pub struct InUse(Arc<Signals>);

impl InUse {
    pub(super) fn of(signals: &Arc<Signals>) -> Self {
        signals.user_count.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(signals))
    }
}

impl Drop for InUse {
    fn drop(&mut self) {
        self.0.used.note();
        self.0.user_count.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Signals {
    /// The signals of a loop whose store is as `view` shows it.
    pub(super) fn of(view: &View) -> Self {
        let signals = Self::default();
        signals.on_change(view);
        signals
    }

    /// How long ago the keyspace was last used.
    pub(super) fn unused_for(&self) -> Duration {
        let is_kept_awake = self.is_observed() && !self.sleeps_watched.load(Ordering::Relaxed);
        let is_used = is_kept_awake || self.user_count.load(Ordering::Relaxed) > 0;
        if is_used { Duration::ZERO } else { self.used.elapsed() }
    }

    /// Whether a gateway wants views.
    pub(super) fn is_observed(&self) -> bool {
        self.observer_count.load(Ordering::Relaxed) > 0
    }

    pub(super) fn set_settled(&self, is_settled: bool) {
        self.is_settled.store(is_settled, Ordering::Relaxed);
    }

    pub(super) fn set_head(&self, is_head: bool) {
        self.was_head.store(is_head, Ordering::Relaxed);
    }

    /// The node follows a configuration of this length now.
    pub(super) fn on_configuration(&self, configuration: u64) {
        self.term.fetch_max(configuration, Ordering::Relaxed);
    }

    /// See [`Keyspace::term`].
    pub(super) fn term(&self) -> u64 {
        self.term.load(Ordering::Relaxed)
    }

    /// The chain has its first head, or another one.
    pub(super) fn on_new_head(&self) {
        self.head_changes.fetch_add(1, Ordering::Relaxed);
    }

    /// The store has changed, and is as `view` shows it.
    pub fn on_change(&self, view: &View) {
        self.reading_cost.store(view.reading_cost(), Ordering::Relaxed);
        self.has_prepared.store(view.has_prepared(), Ordering::Relaxed);
    }
}

impl Keyspace {
    /// How clients use the keyspace on this node.
    #[must_use]
    pub fn usage(&self) -> &Usage {
        &self.signals.used
    }

    /// Whether it has watchers on this node.
    pub(crate) fn is_watched(&self) -> bool {
        self.signals.is_observed()
    }

    /// Says whether it may count as unused although it has watchers.
    pub(crate) fn set_sleeps_watched(&self, sleeps: bool) {
        self.signals.sleeps_watched.store(sleeps, Ordering::Relaxed);
    }

    /// Whether this node has applied all entries of its log.
    pub(crate) fn is_settled(&self) -> bool {
        self.signals.is_settled.load(Ordering::Relaxed)
    }

    /// Whether this node was the head after the loop's last batch. Unlike [`Keyspace::status`], this does not wake the loop.
    #[must_use]
    pub fn was_head(&self) -> bool {
        self.signals.was_head.load(Ordering::Relaxed)
    }

    /// Another node knows this [term](Keyspace::term), and so does this node from now on.
    pub fn on_term(&self, term: u64) {
        self.signals.on_configuration(term);
    }

    /// The highest [term](Keyspace::term) that the other members are known to have heard of; 0 at the start.
    #[must_use]
    pub fn announced_term(&self) -> u64 {
        self.signals.announced_term.load(Ordering::Relaxed)
    }

    /// The other members have heard of this term.
    pub fn on_announced_term(&self, term: u64) {
        if term > self.announced_term() {
            self.on_term(term);
            self.signals.announced_term.fetch_max(term, Ordering::Relaxed);
        }
    }

    /// The highest revision that any handle has passed to this function, including `known`.
    #[must_use]
    pub fn highest_revision(&self, known: Revision) -> Revision {
        Revision(self.signals.highest_revision.fetch_max(known.0, Ordering::Relaxed)).max(known)
    }

    /// How often the chain's head has changed since any handle last asked. So each change is returned once.
    #[must_use]
    pub fn take_head_changes(&self) -> u64 {
        self.signals.head_changes.swap(0, Ordering::Relaxed)
    }

    /// Whether this node's copy of the store has prepared branches of transactions.
    #[must_use]
    pub fn has_prepared(&self) -> bool {
        self.signals.has_prepared.load(Ordering::Relaxed)
    }
}
