//! Ranks: how many keys precede a key, for tables that could only find out by a scan.
//!
//! etcd's answer to a range says how many keys the whole range has, whatever its limit. A client that reads a million keys in pages would
//! make the store count all remaining keys for each page. So the store counts its keys in blocks, beside the table: the rank of a key is
//! the sum of the blocks before it, and a scan of part of one block.
//!
//! A block also counts the keys of each lease. So when a lease ends, its keys leave all counts at once, without being read.
//!
//! The blocks are a cache: they follow from the table, and do not change any answer. After a restart the store counts some keys whenever
//! there is time, from the first key on. Until it is done, the uncounted keys are scanned.
//!
//! Rejected: counts in the table itself, since each put of a new key would change one more entry, on disk too.

mod block;

use alloc::vec::Vec;
use core::ops::ControlFlow;

use bytes::Bytes;

use super::command::{LeaseId, Span};
use super::layout::{self, Bounds, CURRENT_HEAD_BYTES};
use super::present::Present;
use super::record::Reading as _;
use super::table::{Head, Table};
use super::tree::Tree;
pub(crate) use block::Counted;
use block::{BLOCK_LEN_MAX, Block};

/// How many keys are counted at once when there is time. That takes a few milliseconds.
pub(crate) const COUNTED_AT_REST: usize = if cfg!(test) { 3 } else { 8_192 };
/// How many bytes are read for that at most. After a start they come from the disk, while requests and leases wait.
const COUNTED_BYTES_MAX: usize = 1 << 20;

/// The number of keys in each block.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ranks {
    /// Each block under the first key that it may have. The first block begins at the empty key.
    blocks: Tree<Block>,
    reach: Reach,
}

/// Parts of the table in which no key is present: from where to before where.
pub(crate) type Emptied = Vec<(Bytes, Bytes)>;

/// Which keys are in blocks.
#[derive(Clone, Debug)]
enum Reach {
    /// Those before this key.
    Before(Bytes),
    All,
}

impl Default for Reach {
    fn default() -> Self {
        Self::Before(Bytes::new())
    }
}

impl Ranks {
    /// About how many keys a count looks at: those in parts of two blocks.
    pub const LOOKS: u64 = BLOCK_LEN_MAX as u64;

    /// Whether some keys are in no block.
    pub fn is_partial(&self) -> bool {
        matches!(self.reach, Reach::Before(_))
    }

    /// How many keys are in blocks.
    pub fn counted(&self) -> u64 {
        self.blocks.len()
    }

    fn has(&self, key: &[u8]) -> bool {
        self.uncounted().is_none_or(|end| key < &end[..])
    }

    /// The first key that is in no block, if there is one.
    pub fn uncounted(&self) -> Option<&Bytes> {
        match &self.reach {
            Reach::Before(end) => Some(end),
            Reach::All => None,
        }
    }

    /// The block of a key, and where it begins.
    fn block_of(&self, key: &[u8]) -> (Vec<u8>, Block) {
        let (start, block) = self.blocks.floor(key).expect("the first block begins at the empty key");
        (start, block.clone())
    }

    fn store(&mut self, start: &[u8], block: Block) {
        if block.len == 0 && !start.is_empty() {
            self.blocks.remove(start); // the previous block takes the place of an empty one
        } else {
            self.blocks.insert(start, block);
        }
    }

    /// A key was written to the table. `old` is the version that it had, if any.
    pub fn insert<T: Table>(&mut self, key: &[u8], old: Option<Counted>, new: Counted, present: &Present<'_, T>) {
        if old == Some(new) || !self.has(key) {
            return;
        }
        let (start, mut block) = self.block_of(key);
        if let Some(old) = old {
            block.remove(old);
        }
        block.add(new);
        if !block.is_too_large() {
            return self.store(&start, block);
        }
        let keys = keys_of(&start, &block, present);
        let (first, second) = keys.split_at(keys.len() / 2);
        self.store(&start, Block::of(first.iter().map(|(_, counted)| *counted)));
        self.store(&second[0].0, Block::of(second.iter().map(|(_, counted)| *counted)));
    }

    /// A key was removed from the table.
    pub fn remove(&mut self, key: &[u8], old: Counted) {
        if self.has(key) {
            let (start, mut block) = self.block_of(key);
            block.remove(old);
            self.store(&start, block);
        }
    }

    /// All keys of the span are about to be removed from the table.
    pub fn cut<T: Table>(&mut self, span: &Span, present: &Present<'_, T>) {
        let Bounds { from, end } = Bounds::of(layout::CURRENT, span);
        let (first, after) = (&from[CURRENT_HEAD_BYTES..], end.strip_prefix(&[layout::CURRENT]));
        if !self.has(first) {
            return;
        }
        let (start, block) = self.block_of(first);
        let kept = keys_of(&start, &block, present).into_iter().filter(|(key, _)| key < first);
        let before = Block::of(kept.map(|(_, counted)| counted));
        // The last block of the span may have keys behind the span. They get their own block.
        let after = after.filter(|after| self.has(after)).map(|after| {
            let (start, block) = self.block_of(after);
            let kept = keys_of(&start, &block, present).into_iter().filter(|(key, _)| key >= after);
            (after, Block::of(kept.map(|(_, counted)| counted)))
        });
        let limit = after.as_ref().map(|(after, _)| *after);
        while let Some((last, _)) = limit.map_or_else(|| self.blocks.last(), |after| self.blocks.floor(after))
            && last > start
        {
            self.blocks.remove(&last);
        }
        self.store(&start, before);
        if let Some((after, block)) = after {
            self.store(after, block);
        }
    }

    /// All keys of a lease are about to be removed from the table. They lie from `first` to before `end`. Returns how many of them were in
    /// blocks, and where no key is left.
    pub fn cut_lease(&mut self, lease: LeaseId, first: &[u8], end: &[u8]) -> (u64, Emptied) {
        if !self.has(first) {
            return (0, Vec::new());
        }
        let (mut changed, mut runs) = (Vec::new(), EmptyRuns::default());
        self.blocks.visit(&self.block_of(first).0, |start, block| {
            if *start >= *end {
                return ControlFlow::Break(());
            }
            let len = block.len_of(lease);
            runs.pass(first.max(&start), block.len - len);
            if len > 0 {
                changed.push((start, block.clone(), len));
            }
            ControlFlow::Continue(())
        });
        let emptied = runs.end_at(self.uncounted().map_or(end, |uncounted| end.min(uncounted)));
        let mut count = 0;
        for (start, mut block, len) in changed {
            block.remove_many(lease, len);
            self.store(&start, block);
            count += u64::from(len);
        }
        (count, emptied)
    }

    /// The first present key of a lease that is in a block and not below `from`.
    pub fn next_of_lease<T: Table>(&self, lease: LeaseId, from: &[u8], present: &Present<'_, T>) -> Option<Bytes> {
        if !self.has(from) {
            return None;
        }
        let mut found = None;
        self.blocks.visit(&self.block_of(from).0, |start, block| {
            if block.len_of(lease) > 0 {
                let mut keys = keys_of(&start, block, present).into_iter();
                found = keys.find(|(key, counted)| counted.lease == lease && key >= from);
            }
            if found.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        found.map(|(key, _)| key)
    }

    /// How many present keys the span has.
    pub fn count<T: Table>(&self, span: &Span, present: &Present<'_, T>) -> u64 {
        let Bounds { from, end } = Bounds::of(layout::CURRENT, span);
        let reach = match &self.reach {
            Reach::Before(reach) => layout::concat(&[layout::CURRENT], reach),
            Reach::All => Bytes::from_static(&[layout::CURRENT + 1]),
        };
        if from >= reach {
            return present.count(&from, &end);
        }
        let beyond = if end > reach { present.count(&reach, &end) } else { 0 };
        let end = if end > reach { &reach[..] } else { &end[..] };
        beyond + self.count_in_blocks(&from, end, present)
    }

    /// The same, between two keys of the table that are not beyond the blocks.
    fn count_in_blocks<T: Table>(&self, from: &[u8], end: &[u8], present: &Present<'_, T>) -> u64 {
        let start_of = |at: &[u8]| match at.strip_prefix(&[layout::CURRENT]) {
            Some(key) if self.has(key) => Some(self.block_of(key).0),
            _ => None, // it is behind all blocks
        };
        let (first, last) = (start_of(from), start_of(end));
        if first == last {
            return present.count(from, end);
        }
        let before = |start: Option<Vec<u8>>, at: &[u8]| match start {
            Some(start) => self.blocks.rank(&start) + present.count(&layout::concat(&[layout::CURRENT], &start), at),
            None => self.blocks.len(),
        };
        before(last, end) - before(first, from)
    }

    /// Counts some more keys. Returns where it found only keys of leases that have ended.
    pub fn count_more<T: Table>(&mut self, present: &Present<'_, T>) -> Emptied {
        let Some(from) = self.uncounted().cloned() else { return Vec::new() };
        let bounds = Bounds::of(layout::CURRENT, &Span::From(from.clone()));
        let (mut piece, mut bytes) = (Vec::new(), 0);
        let scanned = present.scan(&bounds.from, &bounds.end, &mut |at, version: Head| {
            let has_ended = present.tombstones.has_ended(&version);
            bytes += at.len() + version.start.len();
            let counted = Counted::of(&version.summary());
            piece.push((at.slice(CURRENT_HEAD_BYTES..), (!has_ended).then_some(counted)));
            let is_full = piece.len() == COUNTED_AT_REST || bytes >= COUNTED_BYTES_MAX;
            if is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        if from.is_empty() {
            self.blocks.insert(&[], Block::default());
        }
        let mut runs = EmptyRuns::default();
        // Blocks are not filled, so that keys can be added without splitting them.
        for (index, keys) in piece.chunks(BLOCK_LEN_MAX as usize / 4 * 3).enumerate() {
            let block = Block::of(keys.iter().filter_map(|(_, counted)| *counted));
            runs.pass(if index == 0 { &from } else { &keys[0].0 }, block.len);
            self.store(&keys[0].0, block);
        }
        let end = piece.last().map_or(from, |(last, _)| layout::concat(last, b"\0"));
        let emptied = runs.end_at(&end);
        self.reach = if scanned.is_break() { Reach::Before(end) } else { Reach::All };
        emptied
    }
}

/// The keys of the block that begins at `start`.
fn keys_of<T: Table>(start: &[u8], block: &Block, present: &Present<'_, T>) -> Vec<(Bytes, Counted)> {
    let mut keys = Vec::new();
    if block.len > 0 {
        let _ = present.visit(
            &layout::concat(&[layout::CURRENT], start),
            &[layout::CURRENT + 1],
            &mut |at, version: Head| {
                keys.push((at.slice(CURRENT_HEAD_BYTES..), Counted::of(&version.summary())));
                if keys.len() < block.len as usize { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            },
        );
    }
    assert!(keys.len() == block.len as usize, "a block's count is correct");
    keys
}

/// Finds runs of empty blocks, while blocks are passed in order.
#[derive(Default)]
struct EmptyRuns {
    emptied: Emptied,
    /// Where the present run began in the table.
    open: Option<Bytes>,
}

impl EmptyRuns {
    /// The next block begins at `start`, and has `len` keys.
    fn pass(&mut self, start: &[u8], len: u32) {
        let at = || layout::concat(&[layout::CURRENT], start);
        if len == 0 {
            self.open.get_or_insert_with(at);
        } else if let Some(from) = self.open.take() {
            self.emptied.push((from, at()));
        }
    }

    /// The last block ends before `end`.
    fn end_at(mut self, end: &[u8]) -> Emptied {
        self.emptied.extend(self.open.map(|from| (from, layout::concat(&[layout::CURRENT], end))));
        self.emptied
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::super::layout::Place;
    use super::super::memory::MemoryTable;
    use super::super::range_tombstone::RangeTombstones;
    use super::super::record::Record;
    use super::*;

    fn some_key(chance: &mut ChaCha8Rng) -> Bytes {
        alloc::format!("{:03}", chance.random_range(0..400)).into()
    }

    #[test]
    fn blocks_count_what_the_table_holds_while_they_are_made_and_after() {
        for seed in 0..40 {
            let mut chance = ChaCha8Rng::seed_from_u64(seed);
            let (mut table, mut ranks) = (MemoryTable::default(), Ranks::default());
            let none = RangeTombstones::default();
            let record = Record { place: Place::default(), previous: None, depth: 1, version: None };
            for step in 0..2_000 {
                let key = some_key(&mut chance);
                let at = layout::concat(&[layout::CURRENT], &key);
                let (is_there, grows) = (table.get(&at).is_some(), step / 500 % 2 == 0);
                if !is_there && chance.random_bool(if grows { 0.9 } else { 0.2 }) {
                    table.insert(at, record.to_bytes());
                    ranks.insert(
                        &key,
                        None,
                        Counted::of(&record.summary()),
                        &Present { table: &table, tombstones: &none },
                    );
                } else if is_there && chance.random_bool(if grows { 0.1 } else { 0.9 }) {
                    table.remove(&at);
                    ranks.remove(&key, Counted::of(&record.summary()));
                }
                let present = Present { table: &table, tombstones: &none };
                if step > 300 && step % 10 == 0 {
                    ranks.count_more(&present);
                }
                if step % 97 == 96 {
                    let span = Span::Range(some_key(&mut chance), some_key(&mut chance));
                    let Bounds { from, end } = Bounds::of(layout::CURRENT, &span);
                    ranks.cut(&span, &present);
                    present.first(&from, &end, usize::MAX).iter().for_each(|at| table.remove(at));
                }
                let present = Present { table: &table, tombstones: &none };
                let (one, other) = (some_key(&mut chance), some_key(&mut chance));
                for span in [Span::Range(one.clone(), other), Span::From(one), Span::all()] {
                    let bounds = Bounds::of(layout::CURRENT, &span);
                    let expected = table.count(&bounds.from, Some(&bounds.end));
                    assert_eq!(ranks.count(&span, &present), expected, "{span:?}, seed {seed}, step {step}");
                }
            }
            assert!(!ranks.is_partial() && ranks.blocks.len() == table.len());
        }
    }
}
