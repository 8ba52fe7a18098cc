//! The history of one key, newest first.
//!
//! Each [record](super::record) names the one before it, so this follows a list, and its work grows with the answer. The list ends where
//! compaction has ended it, whether or not the older records are swept yet: all members give the same answer.

use bytes::Bytes;

use super::command::Revision;
use super::record::Record;
use super::table::Table;
use super::view::View;
use super::watch::{Event, event_of};

impl<T: Table> View<T> {
    /// The changes of `key` at revisions below `before`, newest first, as far as they are not compacted.
    pub fn changes_of<'v>(&'v self, key: &'v Bytes, before: Revision) -> impl Iterator<Item = Event> + 'v {
        let compacted = self.compacted();
        // A milestone leads close to `before`, however often the key was written since.
        let milestone = self.first_milestone(key, before.clamp(compacted, self.revision()));
        let first = milestone.and_then(|place| self.change(place, key));
        let first = first.or_else(|| self.current(key)).or_else(|| self.tombstone(key));
        let previous = move |record: &Record| {
            let place = record.previous.filter(|_| record.place.revision > compacted)?;
            self.change(place, key)
        };
        core::iter::successors(first, previous)
            .filter(move |record| record.place.revision < before)
            .filter(move |record| record.version.is_some() || record.place.revision >= compacted)
            .map(move |record| event_of(key.clone(), record))
    }
}
