//! Reading a range key by key, for answers that are too long for memory.

use core::ops::ControlFlow;

use super::budget::Budget;
use super::command::{KeyValue, Range, Refused};
use super::range::{When, passes};
use super::table::Table;
use super::view::View;

impl<T: Table> View<T> {
    /// Calls `take` with each key that passes the filters of `range`, in order and whatever the limit, until `take` breaks off.
    ///
    /// # Errors
    /// When the revision is compacted or not reached.
    pub fn walk(&self, range: &Range, mut take: impl FnMut(KeyValue) -> ControlFlow<()>) -> Result<(), Refused> {
        let when = match self.when(range.revision)? {
            When::At(revision) if revision == self.revision() => When::Now, // no step is unfinished here
            when => when,
        };
        self.visit(&range.span, when, &mut Budget::unlimited(), &mut |key, record, _| {
            let found = record.key_value(key.clone()).filter(|kv| passes(range, kv));
            found.map_or(ControlFlow::Continue(()), &mut take)
        });
        Ok(())
    }
}
