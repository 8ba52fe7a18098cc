//! A store that is built from present keys that are known elsewhere. Each key keeps the revision that it had.
//!
//! Older versions are not known, so the store is compacted at its revision, where reads and watches can begin.

use super::Kv;
use super::command::{Put, Revision};
use super::mvcc::Step;
use super::table::Table;

impl<T: Table> Kv<T> {
    /// The store in the empty `table` that has these keys, oldest first, and is at `revision`.
    ///
    /// # Panics
    /// If the revisions do not grow, or end after `revision`.
    #[must_use]
    pub fn rebuilt(
        table: T,
        quota_bytes: u64,
        keys: impl IntoIterator<Item = (Revision, Put)>,
        revision: Revision,
    ) -> Self {
        let mut kv = Self::new(table, quota_bytes);
        for (at, put) in keys {
            kv.skip_to(Revision(at.0 - 1));
            let mut step = Step::begin(&mut kv.view);
            step.put(&put);
            step.finish();
        }
        kv.skip_to(revision);
        kv.view.compact(revision).expect("the store is at the revision, and nothing is compacted yet");
        kv
    }

    /// Skips the revisions up to `revision`, at which nothing changes.
    ///
    /// # Panics
    /// If the store is beyond `revision`.
    pub fn skip_to(&mut self, revision: Revision) {
        assert!(self.view.meta.revision <= revision, "revisions never go back");
        self.view.meta.revision = revision;
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_model::Machine as _;

    use super::super::command::{Command, Refused};
    use super::super::memory::MemoryTable;
    use super::*;

    #[test]
    fn keys_have_the_revisions_that_they_had_and_the_past_is_compacted() {
        let keys = [(2, "a"), (5, "b"), (9, "c")].map(|(at, key)| (Revision(at), Put::new(key, "v")));
        let mut kv = Kv::rebuilt(MemoryTable::default(), 0, keys, Revision(12));
        let revision_of =
            |kv: &Kv<MemoryTable>, key: &'static str| kv.view().get(&Bytes::from(key)).map(|kv| kv.mod_revision.0);
        assert_eq!((revision_of(&kv, "a"), revision_of(&kv, "b"), revision_of(&kv, "c")), (Some(2), Some(5), Some(9)));
        assert_eq!((kv.view().revision(), kv.view().compacted()), (Revision(12), Revision(12)));
        while kv.view().is_sweeping() {
            kv.sweep();
        }
        kv.apply(0, &Command::Put(Put::new("a", "w")));
        assert_eq!(revision_of(&kv, "a"), Some(13));
        let past = super::super::command::Range {
            revision: Revision(11),
            ..super::super::command::Range::of(super::super::Span::all())
        };
        assert_eq!(kv.view().range(&past), Err(Refused::Compacted));
    }
}
