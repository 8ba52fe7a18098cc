//! An overlay: the changes that a table on disk has not written yet, on the same persistent tree as a table in memory.

use bytes::Bytes;

use super::tree::{Tree, Weighed};

/// For each changed key its new value, or `None` if it was removed. A clone is a snapshot.
#[derive(Clone, Debug, Default)]
pub struct Overlay(Tree<Option<Bytes>>);

/// The size of a line of the processor's cache.
const LINE_BYTES: usize = 64;
/// After so many lines, the processor fetches the next ones by itself.
const TOUCHED_LINES: usize = 5;

impl Weighed for Option<Bytes> {
    fn touch(&self) {
        if let Some(value) = self {
            let lines = value.iter().step_by(LINE_BYTES).take(TOUCHED_LINES).fold(0, |sum, byte| sum ^ byte);
            core::hint::black_box((lines, value.is_unique())); // the count of references lies elsewhere
        }
    }
}

impl Overlay {
    /// How many keys have changed.
    #[must_use]
    pub fn change_count(&self) -> usize {
        self.0.len() as usize
    }

    /// The change of a key, if it has one.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<&Option<Bytes>> {
        self.0.get(key)
    }

    /// Notes a change, in the place of an earlier one of this key.
    pub fn insert(&mut self, key: &[u8], change: Option<Bytes>) {
        self.0.insert(key, change);
    }

    /// Forgets that a key has changed.
    pub fn forget(&mut self, key: &[u8]) {
        self.0.remove(key);
    }

    /// The changes from `from` to before `end` (`None`: to the last), in order.
    pub fn range<'o>(
        &'o self,
        from: &[u8],
        end: Option<&[u8]>,
    ) -> impl DoubleEndedIterator<Item = (Bytes, Option<Bytes>)> + use<'o> {
        self.0.between(from, end)
    }

    /// The size of all keys and values.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        let mut bytes = 0;
        self.0.visit(&[], |key, change| {
            bytes += (key.len() + change.as_ref().map_or(0, Bytes::len)) as u64;
            core::ops::ControlFlow::Continue(())
        });
        bytes
    }
}
