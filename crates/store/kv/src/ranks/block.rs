//! A block: what is known about some neighbouring keys without reading them.

use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::budget::{PAGES_AT_ONCE, pages};
use crate::command::LeaseId;
use crate::record::Summary;
use crate::tree::Weighed;

/// A block with more keys is split. Tests use a small number, so that they have blocks.
pub(super) const BLOCK_LEN_MAX: u32 = if cfg!(test) { 4 } else { 256 };

/// What a block counts of one key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Counted {
    pub lease: LeaseId,
    pub pages: u32,
}

impl Counted {
    pub fn of(version: &Summary) -> Self {
        Self { lease: version.lease(), pages: pages(version.value_bytes()) }
    }
}

/// See the module.
#[derive(Clone, Debug, Default)]
pub(super) struct Block {
    /// How many keys it has.
    pub len: u32,
    /// The size of their values. It is too high after a lease has ended, which only makes the block split early.
    pages: u32,
    /// How many of the keys each lease has, by id. `None` if no key ever had a lease.
    leased: Option<Arc<Vec<(LeaseId, u32)>>>,
}

impl Weighed for Block {
    fn weight(&self) -> u64 {
        self.len.into()
    }
}

impl Block {
    pub fn of(keys: impl IntoIterator<Item = Counted>) -> Self {
        let mut block = Self::default();
        keys.into_iter().for_each(|key| block.add(key));
        block
    }

    /// Whether reading all of its keys would take too long.
    pub fn is_too_large(&self) -> bool {
        self.len > BLOCK_LEN_MAX || (self.len > 1 && self.pages > PAGES_AT_ONCE)
    }

    pub fn add(&mut self, key: Counted) {
        self.len += 1;
        self.pages = self.pages.saturating_add(key.pages);
        if key.lease != LeaseId(0) {
            let leased = Arc::make_mut(self.leased.get_or_insert_default());
            match leased.binary_search_by_key(&key.lease, |(lease, _)| *lease) {
                Ok(index) => leased[index].1 += 1,
                Err(index) => leased.insert(index, (key.lease, 1)),
            }
        }
    }

    pub fn remove(&mut self, key: Counted) {
        self.remove_many(key.lease, 1);
        self.pages = self.pages.saturating_sub(key.pages);
    }

    /// Removes `count` keys that have this lease, or none.
    pub fn remove_many(&mut self, lease: LeaseId, count: u32) {
        self.len = self.len.checked_sub(count).expect("a key that is removed was counted in its block");
        if lease != LeaseId(0) {
            let leased = Arc::make_mut(self.leased.get_or_insert_default());
            let index = leased.binary_search_by_key(&lease, |(lease, _)| *lease);
            let index = index.expect("a key that is removed was counted with its lease");
            leased[index].1 -= count;
            if leased[index].1 == 0 {
                leased.remove(index);
            }
        }
    }

    /// How many of its keys a lease has.
    pub fn len_of(&self, lease: LeaseId) -> u32 {
        let leased = self.leased.as_deref().map_or(&[][..], Vec::as_slice);
        leased.binary_search_by_key(&lease, |(lease, _)| *lease).map_or(0, |index| leased[index].1)
    }
}
