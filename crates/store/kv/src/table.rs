//! A table: the ordered map from bytes to bytes that contains a whole store. Taking a snapshot of it is cheap.
//!
//! The store does not know which storage engine it uses. The explorer, the simulator and tests use [`MemoryTable`](super::MemoryTable). The
//! runtime has a table that moves data to disk.

use core::fmt::Debug;

use bytes::Bytes;
use quorate_model::Wire;

/// All numbers of a record fit into so many bytes.
pub const HEAD_BYTES: usize = 72;

/// The beginning of a value, and the length of the whole. A table has it at hand, also if it keeps the rest elsewhere.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Head {
    /// The whole value, at least [`HEAD_BYTES`] of it, or all numbers of its record.
    pub start: Bytes,
    /// The length of the value.
    pub len: usize,
}

impl From<Bytes> for Head {
    fn from(value: Bytes) -> Self {
        Self { len: value.len(), start: value }
    }
}

/// An ordered map from bytes to bytes. A clone is a snapshot: it is cheap, and later writes do not change it.
pub trait Table: Clone + Debug + Send + Sync + 'static {
    /// Whether the table counts entries without looking at each.
    const COUNTS: bool = false;

    /// The value at `key`.
    fn get(&self, key: &[u8]) -> Option<Bytes>;

    /// The head of the value at `key`.
    fn head(&self, key: &[u8]) -> Option<Head> {
        self.get(key).map(Head::from)
    }

    /// Whether many recent reads have waited for a disk.
    fn is_cold(&self) -> bool {
        false
    }

    /// Begins to fetch the entry at `key` from the disk, and does not wait for it. `needs_value` says whether its head is not enough.
    fn prefetch(&self, key: &[u8], needs_value: impl Fn(&Head) -> bool + Send + 'static) {
        let _ = (key, needs_value);
    }

    /// All entries from `from` to before `end` (`None`: to the last), in order.
    fn range<'t>(
        &'t self,
        from: &[u8],
        end: Option<&[u8]>,
    ) -> impl DoubleEndedIterator<Item = (Bytes, Bytes)> + use<'t, Self>;

    /// The same entries, with the heads of their values.
    fn heads<'t>(&'t self, from: &[u8], end: Option<&[u8]>) -> impl Iterator<Item = (Bytes, Head)> + use<'t, Self> {
        self.range(from, end).map(|(key, value)| (key, value.into()))
    }

    /// How many entries there are from `from` to before `end` (`None`: to the last).
    fn count(&self, from: &[u8], end: Option<&[u8]>) -> u64 {
        self.heads(from, end).count() as u64
    }

    /// Puts `value` at `key`.
    fn insert(&mut self, key: Bytes, value: Bytes);

    /// Puts `value` at `key`, for tables that copy their keys anyway.
    fn insert_at(&mut self, key: &[u8], value: Bytes) {
        self.insert(Bytes::copy_from_slice(key), value);
    }

    /// Removes the entry at `key`.
    fn remove(&mut self, key: &[u8]);

    /// See [`quorate_model::Machine::recovered`].
    fn recovered(&self) -> Option<(u64, Bytes)> {
        None
    }

    /// See [`quorate_model::Machine::stored`].
    fn stored(&self) -> Option<u64> {
        None
    }

    /// An empty table to fill. `None` if a table of this kind always belongs to its own storage.
    fn fresh() -> Option<Self> {
        None
    }

    /// See [`quorate_model::Machine::blank`].
    fn blank(&self) -> Self;

    /// See [`quorate_model::Machine::is_busy`].
    fn is_busy(&self) -> bool {
        false
    }

    /// See [`quorate_model::Machine::checkpoint`].
    fn checkpoint(&mut self, index: u64, log_state: Bytes) {
        let _ = (index, log_state);
    }
}

/// The value of an entry of our own table.
pub(crate) fn decoded<V: Wire>(bytes: Bytes) -> V {
    V::from_bytes(bytes).expect("entries of the table are valid, and those from a disk were verified")
}
