//! The feature level of a keyspace: from which command on all members treat commands in new ways.
//!
//! The cluster's level is decided in another log, and members hear of it at different times. So the member that orders this log writes the
//! level here too, and all members change at the same command. Until then the store behaves like builds that know no levels.

use quorate_model::Wire as _;

use super::layout;
use super::table::{Table, decoded};
use super::view::View;

/// The level in the table.
pub(crate) fn read<T: Table>(table: &T) -> u32 {
    table.get(layout::LEVEL).map_or(0, decoded)
}

impl<T: Table> View<T> {
    /// The feature level of this store. See [`quorate_model::level`].
    #[must_use]
    pub fn level(&self) -> u32 {
        self.level
    }

    pub(crate) fn raise_level(&mut self, level: u32) {
        if level > self.level {
            self.level = level;
            self.table.insert_at(layout::LEVEL, level.to_bytes());
        }
    }
}
