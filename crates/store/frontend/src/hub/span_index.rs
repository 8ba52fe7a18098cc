//! An index that finds the watchers of a key: watchers of single keys by hash, watchers of ranges by a tree over the
//! ranges' sorted starts.
//!
//! Watchers of the same span share one entry, so a lookup among a thousand watchers of one prefix costs as much as for
//! one. The tree is implicit in the sorted list: the middle of a section is its root, and for each root the index
//! stores which entry of its section ends last. These ends are computed again at the first lookup after a change, which
//! is cheap compared to creating a watcher. Rejected: a balanced tree with pointers, which is five times the code for
//! the same lookups.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use quorate_kv::Span;

/// A set of members, each with the span of keys that it wants to hear of.
#[derive(Debug)]
pub(super) struct SpanIndex<T> {
    keys: HashMap<Bytes, BTreeSet<T>>,
    /// Sorted by start, then end.
    ranges: Vec<Entry<T>>,
    /// For the root of each section of `ranges`: the entry of the section that ends last. Empty when it is outdated.
    furthest: Vec<usize>,
}

#[derive(Debug)]
struct Entry<T> {
    start: Bytes,
    end: End,
    members: BTreeSet<T>,
}

/// Where a range ends. A later end is greater.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum End {
    Before(Bytes),
    Never,
}

impl End {
    /// `None` for a single key.
    fn of(span: &Span) -> Option<Self> {
        match span {
            Span::Key(_) => None,
            Span::Range(_, end) => Some(Self::Before(end.clone())),
            Span::From(_) => Some(Self::Never),
        }
    }

    fn is_past(&self, key: &[u8]) -> bool {
        match self {
            Self::Before(end) => end > key,
            Self::Never => true,
        }
    }
}

impl<T: Ord + Copy> SpanIndex<T> {
    pub fn new() -> Self {
        Self { keys: HashMap::new(), ranges: Vec::new(), furthest: Vec::new() }
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.ranges.is_empty()
    }

    pub fn insert(&mut self, span: &Span, member: T) {
        let start = span.start();
        let Some(end) = End::of(span) else {
            self.keys.entry(start.clone()).or_default().insert(member);
            return;
        };
        let at = self.position(start, &end).unwrap_or_else(|at| {
            self.ranges.insert(at, Entry { start: start.clone(), end, members: BTreeSet::new() });
            self.furthest.clear();
            at
        });
        self.ranges[at].members.insert(member);
    }

    pub fn remove(&mut self, span: &Span, member: T) {
        let start = span.start();
        if let Some(end) = End::of(span) {
            let Ok(at) = self.position(start, &end) else { return };
            self.ranges[at].members.remove(&member);
            if self.ranges[at].members.is_empty() {
                self.ranges.remove(at);
                self.furthest.clear();
            }
        } else if let Some(members) = self.keys.get_mut(start) {
            members.remove(&member);
            if members.is_empty() {
                self.keys.remove(start);
            }
        }
    }

    /// Calls `found` for each member whose span contains `key`.
    pub fn each(&mut self, key: &[u8], mut found: impl FnMut(T)) {
        if let Some(members) = self.keys.get(key) {
            members.iter().copied().for_each(&mut found);
        }
        if self.ranges.is_empty() {
            return;
        }
        if self.furthest.is_empty() {
            self.furthest.resize(self.ranges.len(), 0);
            reach(&self.ranges, &mut self.furthest, 0, self.ranges.len());
        }
        self.stab(key, 0, self.ranges.len(), &mut found);
    }

    fn stab(&self, key: &[u8], low: usize, high: usize, found: &mut impl FnMut(T)) {
        if low == high {
            return;
        }
        let root = low + (high - low) / 2;
        if !self.ranges[self.furthest[root]].end.is_past(key) {
            return; // no range of this section reaches the key
        }
        self.stab(key, low, root, found);
        let entry = &self.ranges[root];
        if entry.start <= key {
            if entry.end.is_past(key) {
                entry.members.iter().copied().for_each(&mut *found);
            }
            self.stab(key, root + 1, high, found);
        }
    }

    fn position(&self, start: &Bytes, end: &End) -> Result<usize, usize> {
        self.ranges.binary_search_by(|entry| (&entry.start, &entry.end).cmp(&(start, end)))
    }
}

/// Fills `furthest` for a section, and returns which of its entries ends last.
fn reach<T>(ranges: &[Entry<T>], furthest: &mut [usize], low: usize, high: usize) -> Option<usize> {
    if low == high {
        return None;
    }
    let root = low + (high - low) / 2;
    let sides = [reach(ranges, furthest, low, root), reach(ranges, furthest, root + 1, high)];
    let best = sides.into_iter().flatten().chain([root]).max_by_key(|at| &ranges[*at].end)?;
    furthest[root] = best;
    Some(best)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn holds(span: &Span, key: &[u8]) -> bool {
        match span {
            Span::Key(one) => one == key,
            Span::Range(start, end) => start <= key && end > key,
            Span::From(start) => start <= key,
        }
    }

    #[test]
    fn it_finds_what_asking_each_span_finds() {
        let letters = |n: u64| Bytes::from(vec![b'a' + u8::try_from(n % 7).expect("below 7"), b'a' + (n % 3) as u8]);
        let (mut index, mut spans) = (SpanIndex::new(), Vec::new());
        let mut seed = 7_u64;
        for member in 0..400_usize {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let (from, to) = (letters(seed >> 33), letters(seed >> 43));
            let span = match seed >> 62 {
                0 => Span::Key(from),
                1 => Span::From(from),
                _ => Span::Range(from, to),
            };
            index.insert(&span, member);
            spans.push((span, member));
            if member % 3 == 0 {
                let (span, gone) = spans.swap_remove(usize::try_from(seed >> 40).expect("fits") % spans.len());
                index.remove(&span, gone);
            }
            for n in 0..21 {
                let key = letters(n);
                let mut found = Vec::new();
                index.each(&key, |member| found.push(member));
                found.sort_unstable();
                let mut wanted: Vec<_> =
                    spans.iter().filter(|(span, _)| holds(span, &key)).map(|(_, member)| *member).collect();
                wanted.sort_unstable();
                assert_eq!(found, wanted, "at {key:?}");
            }
        }
        for (span, member) in spans {
            index.remove(&span, member);
        }
        assert!(index.is_empty());
    }
}
