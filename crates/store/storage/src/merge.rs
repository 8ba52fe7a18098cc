//! Merges sorted sources into one iterator, which can be read from both ends. If several sources have a key, the newest source decides, and
//! removed entries are skipped.

use bytes::Bytes;
use quorate_kv::Overlay;

use super::long_values::Stored;

/// A change of a key: its new value, or `None` if it was removed.
pub(super) type Change = (Bytes, Option<Stored>);

pub(super) type BoxedSource<'a> = Box<dyn DoubleEndedIterator<Item = Change> + 'a>;

/// The changes of `overlay` from `from` to before `end`.
pub(super) fn changes_of<'a>(overlay: &'a Overlay, from: &[u8], end: Option<&[u8]>) -> BoxedSource<'a> {
    Box::new(overlay.range(from, end).map(|(key, value)| (key, value.map(Stored::Whole))))
}

/// The end from which changes are read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Front,
    Back,
}

/// A sorted source.
struct Source<'a> {
    iter: BoxedSource<'a>,
    /// The next change at each [`End`], if it was read ahead.
    ahead: [Option<Change>; 2],
}

impl Source<'_> {
    /// The next key at `end`.
    fn peek(&mut self, end: End) -> Option<&Bytes> {
        if self.ahead[end as usize].is_none() {
            self.ahead[end as usize] = match end {
                End::Front => self.iter.next().or_else(|| self.take(End::Back)),
                End::Back => self.iter.next_back().or_else(|| self.take(End::Front)),
            };
        }
        self.ahead[end as usize].as_ref().map(|(key, _)| key)
    }

    fn take(&mut self, end: End) -> Option<Change> {
        self.ahead[end as usize].take()
    }
}

/// The merged entries of several sources.
pub(super) struct Merge<'a> {
    /// Newest first.
    sources: Vec<Source<'a>>,
}

impl<'a> Merge<'a> {
    /// Merges `sources`, newest first.
    pub(super) fn new(sources: impl IntoIterator<Item = BoxedSource<'a>>) -> Self {
        let sources = sources.into_iter().map(|iter| Source { iter, ahead: [None, None] });
        Self { sources: sources.collect() }
    }

    /// The next change from `end`, removals included.
    pub(super) fn next_change(&mut self, end: End) -> Option<Change> {
        let comes_before = |key: &Bytes, other: &Bytes| if end == End::Front { key < other } else { key > other };
        let mut newest: Option<(usize, &Bytes)> = None;
        for (index, source) in self.sources.iter_mut().enumerate() {
            if let Some(key) = source.peek(end)
                && newest.is_none_or(|(_, first)| comes_before(key, first))
            {
                newest = Some((index, key));
            }
        }
        let (index, _) = newest?;
        let change = self.sources[index].take(end)?;
        for source in &mut self.sources[index + 1..] {
            if source.peek(end) == Some(&change.0) {
                source.take(end);
            }
        }
        Some(change)
    }

    fn next_entry(&mut self, end: End) -> Option<(Bytes, Stored)> {
        if let ([Source { iter, ahead: [None, None] }], End::Front) = (&mut self.sources[..], end) {
            return iter.find_map(|(key, value)| Some((key, value?)));
        }
        std::iter::from_fn(|| self.next_change(end)).find_map(|(key, value)| Some((key, value?)))
    }
}

impl Iterator for Merge<'_> {
    type Item = (Bytes, Stored);

    fn next(&mut self) -> Option<Self::Item> {
        self.next_entry(End::Front)
    }
}

impl DoubleEndedIterator for Merge<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.next_entry(End::Back)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::*;

    #[test]
    fn reading_from_both_ends_gives_the_entries_of_one_map() {
        let mut rng = ChaCha8Rng::seed_from_u64(3);
        for _ in 0..2_000 {
            let layers: Vec<BTreeMap<Bytes, Option<Bytes>>> = (0..rng.random_range(1..4))
                .map(|layer| {
                    let mut map = BTreeMap::new();
                    for _ in 0..rng.random_range(0..12) {
                        let key = Bytes::from(vec![rng.random_range(0..15_u8)]);
                        let value = rng.random_bool(0.7).then(|| Bytes::from(vec![layer as u8]));
                        map.insert(key, value);
                    }
                    map
                })
                .collect();
            let mut whole = BTreeMap::new();
            for layer in layers.iter().rev() {
                whole.extend(layer.clone());
            }
            let mut expected: std::collections::VecDeque<(Bytes, Bytes)> =
                whole.into_iter().filter_map(|(key, value)| Some((key, value?))).collect();
            let sources = layers.iter().map(|layer| {
                Box::new(layer.iter().map(|(key, value)| (key.clone(), value.clone().map(Stored::Whole))))
                    as BoxedSource<'_>
            });
            let mut merge = Merge::new(sources).map(|(key, value)| (key, value.head().start));
            loop {
                let (got, wanted) = if rng.random_bool(0.5) {
                    (merge.next(), expected.pop_front())
                } else {
                    (merge.next_back(), expected.pop_back())
                };
                assert_eq!(got, wanted);
                if got.is_none() {
                    break;
                }
            }
        }
    }
}
