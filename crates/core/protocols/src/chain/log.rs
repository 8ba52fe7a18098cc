//! The log of a member, in memory: the entries after a base.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::fmt;
use core::hash::{Hash, Hasher};
use core::ops::Deref;

use super::message::{Batch, Entry};

/// Entries at consecutive indexes. Index 0 is before the first entry ever.
#[derive(Clone, Debug)]
pub(super) struct Log<C> {
    /// The index before the first entry held.
    base: u64,
    /// Each comes with a running total of the weights up to and including it.
    entries: VecDeque<(u64, Shared<C>)>,
    /// That total at `base`.
    base_total: u64,
}

/// An entry, in the batch in which it came. So nothing is allocated or copied for it, and the queue moves little when it grows.
#[derive(Clone)]
pub(super) struct Shared<C>(Batch<C>, usize);

impl<C: fmt::Debug> fmt::Debug for Shared<C> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(formatter)
    }
}

impl<C> Deref for Shared<C> {
    type Target = Entry<C>;

    fn deref(&self) -> &Entry<C> {
        &self.0[self.1]
    }
}

// The totals count from wherever the log once began, so only their differences mean anything.
impl<C: PartialEq> PartialEq for Log<C> {
    fn eq(&self, other: &Self) -> bool {
        self.base == other.base && self.entries.iter().map(|it| &*it.1).eq(other.entries.iter().map(|it| &*it.1))
    }
}

impl<C: Eq> Eq for Log<C> {}

impl<C: Hash> Hash for Log<C> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.base, self.entries.len()).hash(state);
        for (_, entry) in &self.entries {
            entry.hash(state);
        }
    }
}

impl<C: Clone> Log<C> {
    /// The memory that an entry takes beside the weight of its command: itself, and its place in the queue.
    const ENTRY_BYTES: usize = size_of::<Entry<C>>() + 32;

    /// An empty log after `base`.
    pub fn new(base: u64) -> Self {
        Self { base, entries: VecDeque::new(), base_total: 0 }
    }

    /// The index before the first entry held.
    pub fn base(&self) -> u64 {
        self.base
    }

    /// The last index.
    pub fn last(&self) -> u64 {
        self.base + self.entries.len() as u64
    }

    /// The entry at `index`, if it is held.
    pub fn get(&self, index: u64) -> Option<&Shared<C>> {
        let at = index.checked_sub(self.base + 1)?;
        self.entries.get(usize::try_from(at).ok()?).map(|(_, entry)| entry)
    }

    /// The entries after `index`, as far as they are held.
    pub fn after(&self, index: u64) -> impl Iterator<Item = &Entry<C>> {
        self.entries.range(self.len_up_to(index)..).map(|(_, entry)| &**entry)
    }

    /// How many of the held entries are at or before `index`.
    fn len_up_to(&self, index: u64) -> usize {
        usize::try_from(index.saturating_sub(self.base)).unwrap_or(usize::MAX).min(self.entries.len())
    }

    fn total_at(&self, index: u64) -> u64 {
        self.len_up_to(index).checked_sub(1).map_or(self.base_total, |at| self.entries[at].0)
    }

    /// The weight of the held entries after `after` and up to `until`.
    pub fn weight_between(&self, after: u64, until: u64) -> usize {
        usize::try_from(self.total_at(until).saturating_sub(self.total_at(after))).unwrap_or(usize::MAX)
    }

    /// About how much memory the held entries after `index` take.
    pub fn bytes_after(&self, index: u64) -> usize {
        self.weight_between(index, self.last()) + (self.entries.len() - self.len_up_to(index)) * Self::ENTRY_BYTES
    }

    /// The lowest base with which the log takes at most `bytes_max` of memory.
    pub fn base_within(&self, bytes_max: usize) -> u64 {
        let (mut low, mut high) = (self.base, self.last());
        while low < high {
            let middle = low.midpoint(high);
            if self.bytes_after(middle) <= bytes_max {
                high = middle;
            } else {
                low = middle + 1;
            }
        }
        low
    }

    /// The consecutive entries after `index`, up to a total weight of `weight_max`. The first entry may exceed it.
    pub fn batch_after(&self, index: u64, weight_max: usize, weight: impl Fn(&C) -> usize) -> Batch<C> {
        let mut total = 0;
        let mut batch = Vec::new();
        for entry in self.after(index) {
            total += weight(&entry.command);
            if total > weight_max && !batch.is_empty() {
                break;
            }
            batch.push(entry.clone());
        }
        batch.into()
    }

    /// Appends those `entries` that lie beyond the end of the log. They start at index `first`.
    ///
    /// # Panics
    /// If they would leave a gap.
    pub fn extend(&mut self, first: u64, entries: &Batch<C>, weight: impl Fn(&C) -> usize) {
        let next = self.last() + 1;
        assert!(first <= next, "a log has no gaps: entry {first} after {}", next - 1);
        let known = usize::try_from(next - first).unwrap_or(usize::MAX).min(entries.len());
        let mut total = self.total_at(self.last());
        for (at, entry) in entries.iter().enumerate().skip(known) {
            total += weight(&entry.command) as u64;
            self.entries.push_back((total, Shared(entries.clone(), at)));
        }
    }

    /// Puts `earlier` before the entries held, if it ends where they begin.
    pub fn prepend(&mut self, mut earlier: Self) {
        if earlier.last() == self.base {
            let (end, start) = (earlier.total_at(self.base), self.base_total);
            earlier.entries.extend(self.entries.drain(..).map(|(total, entry)| (total - start + end, entry)));
            *self = earlier;
        }
    }

    /// Drops the held entries after `index`.
    pub fn truncate(&mut self, index: u64) {
        self.entries.truncate(self.len_up_to(index));
    }

    /// Forgets the entries up to `index`.
    pub fn forget(&mut self, index: u64) {
        while self.base < index
            && let Some((total, _)) = self.entries.pop_front()
        {
            (self.base, self.base_total) = (self.base + 1, total);
        }
    }

    /// Frees the room of forgotten entries, if that is most of it.
    pub fn shrink(&mut self) {
        self.entries.shrink_to(2 * self.entries.len());
    }

    /// Starts over after `index`, keeping the entries beyond it.
    pub fn rebase(&mut self, index: u64) {
        self.forget(index);
        if self.base < index {
            self.base = index; // everything held was before it
        }
    }
}
