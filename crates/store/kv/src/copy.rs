//! Copying a store: pages of it are pasted into a blank store on another node.
//!
//! A page contains some entries of the table, in order. The first page also has the counters, and each other page begins after the last
//! key of the page before. Pages come from outside, so they are checked: each entry must be one that a store can have, and in the end the
//! counters must match the entries.

use alloc::vec::Vec;

use bytes::Bytes;
use quorate_model::{DecodeError, Wire};

use super::derived::Derived;
use super::range_tombstone::RangeTombstones;
use super::snapshot::check_entry;
use super::table::Table;
use super::view::{Meta, View};
use super::{Chunk, Kv};
use super::{layout, level, mounted, once, prepared, share};

/// The counters, if this is the first page, and some entries.
type Page = (Option<Bytes>, Vec<(Bytes, Bytes)>);

impl<T: Table> View<T> {
    /// The page after the key `at`, and the key after which the next page begins.
    pub(super) fn page(&self, at: &[u8], bytes_max: usize) -> (Bytes, Option<Bytes>) {
        let is_first = at.is_empty();
        let Chunk { entries, last } = self.chunk((!is_first).then_some(at), bytes_max);
        let next = entries.last().filter(|_| !last).map(|(key, _)| key.clone());
        let page: Page = (is_first.then(|| self.head()), entries);
        (page.to_bytes(), next)
    }
}

impl<T: Table> Kv<T> {
    pub(super) fn paste_page(&mut self, page: Bytes) -> Result<(), DecodeError> {
        let (head, entries) = Page::from_bytes(page)?;
        if let Some(head) = head {
            self.pasting = Some(Meta::from_bytes(head)?);
        }
        for (key, value) in entries {
            check_entry(&key, &value)?;
            self.view.meta.keys += u64::from(key.first() == Some(&layout::CURRENT));
            self.view.table.insert(key, value);
        }
        Ok(())
    }

    pub(super) fn finish_paste(&mut self) -> Result<(), DecodeError> {
        let meta = self.pasting.take().ok_or(DecodeError::Malformed("copy: it has no counters"))?;
        self.view.range_tombstones = RangeTombstones::read(&self.view.table).into();
        self.view.sweeping = Derived::default();
        if !self.view.range_tombstones.is_empty() {
            self.view.meta.keys = self.view.present().count(&[layout::CURRENT], &[layout::CURRENT + 1]);
        }
        if meta.keys != self.view.meta.keys {
            return Err(DecodeError::Malformed("copy: its entries do not fit its counters"));
        }
        self.view.meta = meta;
        self.view.mounted = mounted::read(&self.view.table);
        self.view.remembered = once::count(&self.view.table);
        self.view.owned = share::read(&self.view.table);
        self.view.level = level::read(&self.view.table);
        self.view.prepared = prepared::read(&self.view.table).into();
        self.view.queues = Derived::default();
        self.view.ranks = Derived::default();
        Ok(())
    }
}
