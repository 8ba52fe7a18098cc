//! Queues: spans whose keys clients ask for in the order of their creation.
//!
//! etcd's clients build locks and elections from keys under one prefix. A transaction that joins asks for the oldest of the keys, and a
//! client that waits asks for the newest key before its own. The table is ordered by key, so each such question would look at every
//! waiting key. For spans with many keys, the store remembers their order of creation, from the first such transaction on.
//!
//! These orders are a cache: they follow from the table, are lost at a restart, and do not change any answer.
//!
//! Source: etcd's `clientv3/concurrency`, `mutex.go` and `key.go`.

use alloc::vec::Vec;
use core::ops::ControlFlow;

use bytes::Bytes;

use super::budget::Budget;
use super::command::{Found, Range, Revision, SortOrder, SortTarget, Span};
use super::layout;
use super::mvcc::Step;
use super::range::When;
use super::table::Table;
use super::tree::Tree;
use super::view::View;

/// With fewer keys, looking at all of them is as fast. Tests use a small number, so that they have queues.
const LEN_MIN: u64 = if cfg!(test) { 2 } else { 64 };
/// With more keys, a span is no queue of clients.
const LEN_MAX: u64 = 1 << 16;
/// For how many spans the order is stored. When there is another span, it replaces the one that was used least recently.
const QUEUES_MAX: usize = 8;

/// The orders of creation of some spans.
#[derive(Clone, Debug, Default)]
pub(crate) struct Queues(Vec<Queue>);

#[derive(Clone, Debug)]
struct Queue {
    span: Span,
    /// Each key under the revision that created it, then its name. The values are empty.
    order: Tree,
    /// The bytes of all keys and values of the span.
    bytes: usize,
    /// The revision at which a transaction used this queue last.
    used: Revision,
}

fn place(made: Revision, key: &[u8]) -> Bytes {
    layout::concat(&made.0.to_be_bytes(), key)
}

impl Queues {
    /// A key was created at the revision `made`. If it existed before, it counted as created at `before`.
    pub fn insert(&mut self, key: &[u8], before: Option<Revision>, made: Revision) {
        if before == Some(made) {
            return;
        }
        for queue in self.0.iter_mut().filter(|queue| queue.span.contains(key)) {
            if let Some(before) = before {
                queue.order.remove(&place(before, key));
            }
            queue.order.insert(&place(made, key), Bytes::new());
        }
        self.0.retain(|queue| queue.order.len() <= LEN_MAX);
    }

    /// A key and its value had `before` bytes, and have `after` now. A key that does not exist has 0.
    pub fn resize(&mut self, key: &[u8], before: usize, after: usize) {
        for queue in self.0.iter_mut().filter(|queue| queue.span.contains(key)) {
            queue.bytes = queue.bytes + after - before;
        }
    }

    /// A key was deleted.
    pub fn remove(&mut self, key: &[u8], made: Revision) {
        for queue in self.0.iter_mut().filter(|queue| queue.span.contains(key)) {
            queue.order.remove(&place(made, key));
        }
    }

    /// Drops the orders of all spans that overlap a deleted span. The next question builds them again.
    pub fn forget(&mut self, span: &Span) {
        self.0.retain(|queue| !queue.span.meets(span));
    }
}

/// Whether `range` asks for the oldest or the newest key of a span.
fn asks_for_one(range: &Range) -> bool {
    let Range { sort_target, sort_order, limit, count_only, min_mod_revision, max_mod_revision, .. } = range;
    (*sort_target, *limit, *count_only) == (SortTarget::Create, 1, false)
        && *sort_order != SortOrder::None
        && (*min_mod_revision, *max_mod_revision) == (Revision(0), Revision(0))
        && !matches!(range.span, Span::Key(_))
}

impl<T: Table> View<T> {
    /// What `range` finds, if it asks for the oldest or the newest key of a span whose order is stored. The caller checks the budget.
    pub(super) fn queued(&self, range: &Range, when: When, budget: &mut Budget) -> Option<Found> {
        if self.queues.0.is_empty() || when != When::Now || !asks_for_one(range) || self.visible_share().is_some() {
            return None;
        }
        let Queue { order, bytes, .. } = self.queues.0.iter().find(|queue| queue.span == range.span)?;
        if budget.is_replicated() {
            let _ = budget.look_at_many(order.len(), *bytes); // what a member pays that has not stored the order
        }
        let from = order.rank(&place(range.min_create_revision, b""));
        let end = match range.max_create_revision {
            Revision(0) => order.len(),
            Revision(last) => last.checked_add(1).map_or(order.len(), |after| order.rank(&place(Revision(after), b""))),
        };
        let mut found = Found { kvs: Vec::new(), more: end > from + 1, count: order.len() };
        if from < end {
            let at = |rank| order.ranks(rank, rank + 1).next().expect("the rank is below the number of keys").0;
            let first = if range.sort_order == SortOrder::Ascend {
                at(from)
            } else {
                // Among keys that one transaction created, the first by name comes first here too.
                at(order.rank(&at(end - 1)[..8]))
            };
            let mut kv = self.get(&first.slice(8..)).expect("a key in the order exists");
            let _ = budget.look_locally(kv.key.len() + kv.value.len());
            if range.keys_only {
                kv.value = Bytes::new();
            }
            found.kvs.push(kv);
        }
        Some(found)
    }
}

impl<T: Table> Step<'_, T> {
    /// A transaction asked for `range`, whose span has `len` keys. If the range asks for the oldest or newest of many keys, their order is
    /// stored from now on.
    ///
    /// A transaction that has not changed anything may work on a copy of the store that is thrown away, so it stores nothing.
    pub(super) fn note_queue(&mut self, range: &Range, len: u64) {
        let is_worth_it = (LEN_MIN..=LEN_MAX).contains(&len) && asks_for_one(range) && range.revision == Revision(0);
        if !is_worth_it || !self.has_changed() || self.view.visible_share().is_some() {
            return;
        }
        let used = self.at;
        if let Some(queue) = self.view.queues.0.iter_mut().find(|queue| queue.span == range.span) {
            queue.used = used;
            return;
        }
        let (mut order, mut bytes) = (Tree::default(), 0);
        self.view.visit(&range.span, When::Now, &mut Budget::unlimited(), &mut |key, record, _| {
            bytes += key.len() + record.value_bytes();
            if let Some(version) = record.version {
                order.insert(&place(version.create, key), Bytes::new());
            }
            ControlFlow::Continue(())
        });
        let queues = &mut self.view.queues.0;
        if queues.len() == QUEUES_MAX
            && let Some(oldest) = (0..queues.len()).min_by_key(|at| queues[*at].used)
        {
            queues.swap_remove(oldest);
        }
        queues.push(Queue { span: range.span.clone(), order, bytes, used });
    }
}
