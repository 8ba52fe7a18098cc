//! A long value is stored in pieces, apart from the entries of its table.
//!
//! The engine would put it into one block with its neighbours. Such a block fits no cache, so each search for a key nearby would read and
//! verify all of it again.
//!
//! | key in the engine | value |
//! |-------------------|-------|
//! | 1, the key | empty |
//! | 2, the key | the length of the value |
//! | 3, the length of the key, the key, a number | that piece |
//!
//! All three change in one run. A snapshot keeps the lengths in memory, so that reads and writes of other keys pay nothing.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use fjall::{Error, UserKey, UserValue};

use super::ENTRY_PREFIX;

/// A longer value is stored in pieces. It needs a raised limit of requests.
const WHOLE_BYTES_MAX: usize = 2 << 20;
/// The length of a piece.
const PIECE_BYTES: usize = 64 << 10;

const LENGTH_PREFIX: u8 = ENTRY_PREFIX + 1;
const PIECE_PREFIX: u8 = ENTRY_PREFIX + 2;

/// A range of the engine's keys.
pub(super) type Bounds = (Bound<Bytes>, Bound<Bytes>);

/// The length of each value that is in pieces, by its key in the table.
#[derive(Default)]
pub(super) struct Lengths(BTreeMap<Bytes, usize>);

impl Lengths {
    /// Reads them from the engine's entries, of which `range` gives any range.
    pub fn read<I>(range: impl FnOnce(&Bounds) -> I) -> Result<Self, Error>
    where
        I: Iterator<Item = Result<(UserKey, UserValue), Error>>,
    {
        let bounds = (Bound::Included(vec![LENGTH_PREFIX].into()), Bound::Excluded(vec![PIECE_PREFIX].into()));
        let length = |(key, length): (UserKey, UserValue)| {
            let length = <[u8; 8]>::try_from(&*length).map_err(|_| Error::Unrecoverable)?;
            Ok((Bytes::copy_from_slice(&key[1..]), u64::from_be_bytes(length) as usize))
        };
        range(&bounds).map(|entry| entry.and_then(length)).collect::<Result<_, _>>().map(Self)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The whole value of the engine's entry `key`, for which the engine holds `stored`.
    pub fn complete<I>(
        &self,
        key: &[u8],
        stored: UserValue,
        range: impl FnOnce(&Bounds) -> I,
    ) -> Result<UserValue, Error>
    where
        I: Iterator<Item = Result<(UserKey, UserValue), Error>>,
    {
        let key = &key[1..];
        let Some(&length) = stored.is_empty().then(|| self.0.get(key)).flatten() else { return Ok(stored) };
        let bounds =
            (Bound::Included(piece_key(key, 0)), Bound::Excluded(piece_key(key, length.div_ceil(PIECE_BYTES))));
        let mut value = Vec::with_capacity(length);
        for piece in range(&bounds) {
            value.extend_from_slice(&piece?.1);
        }
        if value.len() == length { Ok(Bytes::from(value).into()) } else { Err(Error::Unrecoverable) }
    }
}

/// Takes the long values out of the changes of one run.
pub(super) struct Splitter<'a> {
    before: &'a Lengths,
    /// Whether values may be split. The previous release cannot read them.
    may_split: bool,
    /// What follows the entries in the run; `None` for a removal.
    pub after_entries: BTreeMap<Bytes, Option<Bytes>>,
}

impl<'a> Splitter<'a> {
    pub fn new(before: &'a Lengths, may_split: bool) -> Self {
        Self { before, may_split, after_entries: BTreeMap::new() }
    }

    /// What the entry of `key` holds after this change.
    pub fn split(&mut self, key: &[u8], value: Option<Bytes>) -> Option<Bytes> {
        let length_key = || Bytes::from([&[LENGTH_PREFIX], key].concat());
        if let Some(length) = self.before.0.get(key) {
            self.after_entries.insert(length_key(), None);
            self.after_entries.extend((0..length.div_ceil(PIECE_BYTES)).map(|number| (piece_key(key, number), None)));
        }
        let Some(long) = value.as_ref().filter(|value| self.may_split && value.len() > WHOLE_BYTES_MAX) else {
            return value;
        };
        self.after_entries.insert(length_key(), Some(Bytes::copy_from_slice(&(long.len() as u64).to_be_bytes())));
        for (number, piece) in long.chunks(PIECE_BYTES).enumerate() {
            self.after_entries.insert(piece_key(key, number), Some(long.slice_ref(piece)));
        }
        Some(Bytes::new())
    }
}

fn piece_key(key: &[u8], number: usize) -> Bytes {
    [&[PIECE_PREFIX][..], &(key.len() as u16).to_be_bytes(), key, &(number as u32).to_be_bytes()].concat().into()
}

#[cfg(test)]
mod tests {
    use quorate_kv::Table as _;
    use quorate_model::LEVEL_MAX;
    use quorate_model::level::LEVEL_OF_PREVIOUS_RELEASE;
    use rand::{RngExt as _, SeedableRng as _};
    use rand_chacha::ChaCha8Rng;

    use super::*;
    use crate::{Store, StoreOptions};

    #[test]
    fn values_of_all_lengths_replace_each_other_and_leave_no_pieces() -> Result<(), Box<dyn std::error::Error>> {
        let (folder, mut rng) = (tempfile::TempDir::new()?, ChaCha8Rng::seed_from_u64(1));
        let noise: Bytes = (0..2 * WHOLE_BYTES_MAX).map(|_| rng.random::<u8>()).collect();
        let lengths = [0, 1, WHOLE_BYTES_MAX + 1, WHOLE_BYTES_MAX + PIECE_BYTES, WHOLE_BYTES_MAX + 9 * PIECE_BYTES + 5];
        let mut model = BTreeMap::<Bytes, Bytes>::new();
        for index in 1..=16 {
            let store = Store::open(folder.path(), &StoreOptions::default())?;
            store.follow_level(if index == 1 { LEVEL_OF_PREVIOUS_RELEASE } else { LEVEL_MAX });
            let mut table = store.table("kv")?;
            assert!(table.range(b"", None).rev().eq(model.clone().into_iter().rev()), "before checkpoint {index}");
            for key in [&b"a"[..], b"a\0", b"b"].map(Bytes::from_static) {
                assert!(table.get(&key).as_ref() == model.get(&key), "before checkpoint {index}");
                let drawn = if index == 1 { 2 } else { rng.random_range(0..=lengths.len()) };
                if let Some(length) = lengths.get(drawn) {
                    model.insert(key.clone(), noise.slice(index..index + length));
                    table.insert_at(&key, model[&key].clone());
                } else {
                    model.remove(&key);
                    table.remove(&key);
                }
            }
            table.checkpoint(index as u64, Bytes::new());
            while table.checkpoints_waiting() > 0 && store.failure().is_none() {
                std::thread::yield_now();
            }
            let long = model.values().filter(|value| index > 1 && value.len() > WHOLE_BYTES_MAX);
            let keyspace = store.flusher.shared.database.keyspace("kv", fjall::KeyspaceCreateOptions::default)?;
            let expected: usize = long.map(|value| 1 + value.len().div_ceil(PIECE_BYTES)).sum();
            assert_eq!(keyspace.range([LENGTH_PREFIX]..).count(), expected, "checkpoint {index}");
        }
        Ok(())
    }
}
