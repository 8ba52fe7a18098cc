//! The present versions: those in the table that no [range tombstone](super::range_tombstone) covers.
//!
//! A span whose keys were all deleted at once is a *gap*. A read jumps over it, so it passes neither the unburied keys, nor the marks that
//! buried keys leave in a table on disk. Keys that were written into a gap since are *fresh*, and are listed beside the table.
//!
//! Gaps are a cache: they do not change any answer. The keys of a lease that has ended may lie between keys that stay. Then there is no
//! gap, and a read skips them one by one.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::ControlFlow;

use bytes::Bytes;

use super::range_tombstone::RangeTombstones;
use super::record::Reading;
use super::table::{Head, Table};
use super::tree::Tree;

/// All gaps of a store. Keys are as in the table.
#[derive(Clone, Debug, Default)]
pub(crate) struct Gaps {
    /// From where to before where, in order and without overlaps.
    spans: Arc<Vec<(Bytes, Bytes)>>,
    /// Each key that was written into a gap. The values are empty.
    fresh: Tree,
}

impl Gaps {
    pub fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    pub fn len(&self) -> usize {
        self.spans.len()
    }

    /// How many keys are fresh.
    pub fn fresh_len(&self) -> u64 {
        self.fresh.len()
    }

    /// No key from `from` to before `end` is present.
    pub fn add(&mut self, from: &Bytes, end: &Bytes) {
        if from >= end {
            return;
        }
        self.fresh.remove_between(from, end);
        let spans = Arc::make_mut(&mut self.spans);
        let touched = spans.partition_point(|gap| gap.1 < *from)..spans.partition_point(|gap| gap.0 <= *end);
        let (from, end) =
            spans[touched.clone()].iter().fold((from, end), |(from, end), gap| (from.min(&gap.0), end.max(&gap.1)));
        let merged = (from.clone(), end.clone());
        spans.splice(touched, [merged]);
    }

    /// Whether a key is in a gap.
    pub fn has(&self, at: &[u8]) -> bool {
        self.ending_after(at).first().is_some_and(|(from, _)| *from <= *at)
    }

    /// The table has a new version of a key.
    pub fn key_written(&mut self, at: &[u8]) {
        if self.has(at) {
            self.fresh.insert(at, Bytes::new());
        }
    }

    /// The table has no version of a key any more.
    pub fn key_removed(&mut self, at: &[u8]) {
        if !self.is_empty() {
            self.fresh.remove(at);
        }
    }

    fn fresh_in(&self, from: &[u8], end: &[u8]) -> impl Iterator<Item = (Bytes, Bytes)> {
        self.fresh.ranks(self.fresh.rank(from), self.fresh.rank(end))
    }

    fn ending_after(&self, at: &[u8]) -> &[(Bytes, Bytes)] {
        &self.spans[self.spans.partition_point(|(_, end)| *end <= *at)..]
    }
}

/// See the module.
pub(crate) struct Present<'t, T> {
    pub table: &'t T,
    pub tombstones: &'t RangeTombstones,
}

impl<T: Table> Present<'_, T> {
    /// Calls `see` with each present version from one key of the table to before another, in order.
    pub fn visit<R: Reading>(
        &self,
        from: &[u8],
        end: &[u8],
        see: &mut impl FnMut(Bytes, R) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        self.scan(from, end, &mut |at, version| {
            if self.tombstones.has_ended(&version) { ControlFlow::Continue(()) } else { see(at, version) }
        })
    }

    /// Like [`Present::visit`], but also calls `see` with the versions outside of gaps whose lease has ended, so that it can count them.
    pub fn scan<R: Reading>(
        &self,
        from: &[u8],
        end: &[u8],
        see: &mut impl FnMut(Bytes, R) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let gaps = &self.tombstones.gaps;
        let mut from = Bytes::copy_from_slice(from);
        for (gap, behind) in gaps.ending_after(&from).iter().take_while(|(gap, _)| *gap < *end).cloned() {
            if from < gap {
                R::between(self.table, &from, &gap).try_for_each(|(at, record)| see(at, record))?;
                from = gap;
            }
            for (at, _) in gaps.fresh_in(&from, end.min(&behind[..])) {
                let record = R::at(self.table, &at).expect("the table has each key that was written into a gap");
                see(at, record)?;
            }
            from = behind;
        }
        if from < *end {
            R::between(self.table, &from, end).try_for_each(|(at, record)| see(at, record))?;
        }
        ControlFlow::Continue(())
    }

    /// The first `len_max` present keys from one key of the table to before another.
    pub fn first(&self, from: &[u8], end: &[u8], len_max: usize) -> Vec<Bytes> {
        let mut all = Vec::new();
        let _ = self.visit(from, end, &mut |at, _: Head| {
            all.push(at);
            if all.len() < len_max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        all
    }

    /// How many present keys there are from one key of the table to before another.
    pub fn count(&self, from: &[u8], end: &[u8]) -> u64 {
        if self.tombstones.is_empty() && self.tombstones.gaps.is_empty() {
            return self.table.count(from, Some(end));
        }
        let mut count = 0;
        let _ = self.visit(from, end, &mut |_, _: Head| {
            count += 1;
            ControlFlow::Continue(())
        });
        count
    }
}
