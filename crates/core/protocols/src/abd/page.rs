//! Pages: lists of registers from several storages, and how a client merges them.
//!
//! A page has as many registers as fit a message. So the pages of two storages with different registers may end at different keys. Each
//! page says where it ends, and the client uses only the keys below the least of these ends, which all pages cover. Pages include deleted
//! registers, since a deletion may be newer than what other storages have.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::Datum;
use super::message::{Registers, Version, Versioned};

/// About how many bytes the registers of one page may take. A single register may take more.
pub const PAGE_WEIGHT_MAX: usize = 1 << 20;

/// What a register takes besides its key and value.
const REGISTER_WEIGHT: usize = 32;

/// Registers in the order of their keys, from the requested one on.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Page<K, V> {
    /// The registers. Those that are missing were never written.
    pub registers: Registers<K, V>,
    /// The first key that the page does not cover, at which the next page begins. `None` if the page covers all requested keys.
    pub next: Option<K>,
}

impl<K: Datum, V: Datum> Page<K, V> {
    /// As many of these registers as fit a page. At most `count_max` of them have a value.
    pub(super) fn of(registers: impl Iterator<Item = (K, Versioned<V>)>, count_max: u64) -> Self {
        let (mut page, mut weight, mut count) = (Self { registers: Vec::new(), next: None }, 0, 0);
        for (key, held) in registers {
            weight += self::weight([(&key, &held)]);
            count += u64::from(held.value.is_some());
            if count > count_max || (weight > PAGE_WEIGHT_MAX && !page.registers.is_empty()) {
                page.next = Some(key);
                break;
            }
            page.registers.push((key, held));
        }
        page
    }
}

/// About how many bytes registers take.
pub(super) fn weight<'a, K: Datum + 'a, V: Datum + 'a>(
    registers: impl IntoIterator<Item = (&'a K, &'a Versioned<V>)>,
) -> usize {
    let weights = registers.into_iter().map(|(key, held)| key.weight() + held.value.as_ref().map_or(0, Datum::weight));
    weights.map(|weight| REGISTER_WEIGHT + weight).sum()
}

/// The highest version of one register that storages replied with, and how many of them have it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct Highest<V> {
    pub held: Versioned<V>,
    holder_count: usize,
    /// Whether one of them knows that a write quorum has it.
    is_confirmed: bool,
}

impl<V> Default for Highest<V> {
    fn default() -> Self {
        Self { held: Versioned::default(), holder_count: 0, is_confirmed: false }
    }
}

impl<V> Highest<V> {
    /// Adds the reply of one more storage, which may know that a write quorum has this version.
    pub fn add(&mut self, held: Versioned<V>, is_confirmed: bool) {
        match held.version.cmp(&self.held.version) {
            core::cmp::Ordering::Greater => *self = Self { held, holder_count: 1, is_confirmed },
            core::cmp::Ordering::Equal => {
                self.holder_count += 1;
                self.is_confirmed |= is_confirmed;
            }
            core::cmp::Ordering::Less => {}
        }
    }

    pub fn weight<K: Datum>(&self, key: &K) -> usize
    where
        V: Datum,
    {
        weight([(key, &self.held)])
    }

    /// Whether so many storages have it that every read finds it, or something newer.
    pub fn is_confirmed(&self, write_quorum: usize) -> bool {
        self.is_confirmed || self.holder_count >= write_quorum || self.held.version == Version::NONE
    }
}

/// What storages replied about many registers.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct Found<K, V> {
    registers: BTreeMap<K, Highest<V>>,
    /// The first key that one of the pages does not cover.
    next: Option<K>,
}

impl<K: Ord, V> Default for Found<K, V> {
    fn default() -> Self {
        Self { registers: BTreeMap::new(), next: None }
    }
}

impl<K: Datum, V: Datum> Found<K, V> {
    /// Adds the page of one more storage, which may know that a write quorum has all these versions.
    pub fn add(&mut self, page: Page<K, V>, is_confirmed: bool) {
        for (key, held) in page.registers {
            self.registers.entry(key).or_default().add(held, is_confirmed);
        }
        self.next = self.next.take().into_iter().chain(page.next).min();
    }

    pub fn weight(&self) -> usize {
        weight(self.registers.iter().map(|(key, highest)| (key, &highest.held)))
    }

    /// The merged page, and those of its registers that fewer storages than a write quorum have.
    pub fn page(mut self, count_max: u64, write_quorum: usize) -> (Page<K, V>, Registers<K, V>) {
        if let Some(next) = &self.next {
            self.registers.split_off(next); // not all pages cover these
        }
        let registers = self.registers.iter().map(|(key, highest)| (key.clone(), highest.held.clone()));
        let mut page = Page::of(registers, count_max);
        page.next = page.next.or(self.next);
        let said = page.registers.iter().zip(self.registers.values()); // the page has the first of them
        let apart =
            said.filter(|(_, highest)| !highest.is_confirmed(write_quorum)).map(|(register, _)| register.clone());
        let apart = apart.collect();
        (page, apart)
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use bytes::Bytes;
    use quorate_model::NodeId;

    use super::*;
    use crate::operation::OperationId;

    fn held<V>(counter: u64, value: Option<V>) -> Versioned<V> {
        Versioned {
            version: Version { counter, write: OperationId { owner: NodeId(1), epoch: 1, number: counter } },
            value,
        }
    }

    #[test]
    fn a_page_has_a_bound_in_bytes_and_at_least_one_register() {
        let long = |key: u8, bytes: usize| (Bytes::from(vec![key]), held(1, Some(Bytes::from(vec![0; bytes]))));
        let registers = [long(1, 2 * PAGE_WEIGHT_MAX), long(2, PAGE_WEIGHT_MAX / 2), long(3, PAGE_WEIGHT_MAX / 2)];
        let first = Page::of(registers.iter().cloned(), u64::MAX);
        assert_eq!((first.registers.len(), first.next), (1, Some(Bytes::from_static(&[2]))));
        let second = Page::of(registers.iter().skip(1).cloned(), u64::MAX);
        assert_eq!((second.registers.len(), second.next), (1, Some(Bytes::from_static(&[3]))));
    }

    #[test]
    fn what_was_deleted_takes_no_place_of_what_is_there() {
        let registers = [(1_u32, held(1, None)), (2, held(1, Some(7_u64))), (3, held(1, None)), (4, held(1, Some(8)))];
        let page = Page::of(registers.into_iter(), 1);
        assert_eq!((page.registers.len(), page.next), (3, Some(4)));
    }

    #[test]
    fn only_what_lies_below_the_least_end_counts() {
        let mut found = Found::<u32, u64>::default();
        found.add(Page { registers: vec![(1, held(1, Some(7))), (5, held(1, Some(8)))], next: None }, false);
        found.add(Page { registers: vec![(1, held(1, Some(7))), (2, held(2, Some(9)))], next: Some(4) }, false);
        let (page, apart) = found.page(9, 2);
        assert_eq!(page.registers, [(1, held(1, Some(7))), (2, held(2, Some(9)))]);
        assert_eq!((apart, page.next), (vec![(2, held(2, Some(9)))], Some(4)));
    }
}
