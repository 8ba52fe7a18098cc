//! Prefixes whose keys are in another keyspace. The store that had these keys before knows the prefixes too, and refuses to touch the keys.
//! Otherwise a client that has not heard of the other keyspace could write a key that nobody finds.
//!
//! Keys that already had such a prefix stay in this store, and can be read again when the other keyspace is gone.

use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use quorate_model::Wire as _;

use super::command::{Command, Span};
use super::layout;
use super::table::{Table, decoded};
use super::view::View;

/// Each prefix, and the number of the keyspace that has it.
pub(crate) type Mounted = Arc<Vec<(Bytes, u32)>>;

/// The prefixes in the table.
pub(crate) fn read<T: Table>(table: &T) -> Mounted {
    let entries = table.range(&[layout::MOUNTED], Some(&[layout::MOUNTED + 1]));
    Arc::new(entries.map(|(key, bytes)| (key.slice(1..), decoded(bytes))).collect())
}

impl<T: Table> View<T> {
    /// The prefixes that are in other keyspaces, and the numbers of those.
    #[must_use]
    pub fn mounted(&self) -> &[(Bytes, u32)] {
        &self.mounted
    }

    /// Whether the store knows of no keys that are in another keyspace or shard.
    #[must_use]
    pub fn has_all(&self) -> bool {
        self.mounted.is_empty() && self.share().is_none()
    }

    /// Whether some key of `span` is in another keyspace.
    #[must_use]
    pub fn is_elsewhere(&self, span: &Span) -> bool {
        self.is_beside(span) || self.mounted.iter().any(|(prefix, _)| Span::prefix(prefix.clone()).meets(span))
    }

    /// Whether a command would touch a key that is in another keyspace.
    pub(crate) fn touches_others(&self, command: &Command) -> bool {
        !self.has_all()
            && match command {
                Command::Put(put) => self.is_elsewhere(&Span::Key(put.key.clone())),
                Command::Delete(delete) => self.is_elsewhere(&delete.span),
                Command::Txn(txn) => txn.any_span(&|span, _| self.is_elsewhere(span)),
                Command::Prepare(branch) => branch.spans().any(|(span, _)| self.is_elsewhere(&span)),
                _ => false,
            }
    }

    /// From here on `keyspace` has the keys with this prefix. Numbers of keyspaces grow, so a command about an earlier keyspace comes late.
    pub(crate) fn mount(&mut self, prefix: &Bytes, keyspace: u32) {
        if self.mounted.iter().any(|(mounted, number)| mounted == prefix && *number > keyspace) {
            return;
        }
        self.unmount(prefix, None);
        let (at, value) = (layout::concat(&[layout::MOUNTED], prefix), keyspace.to_bytes());
        self.meta.bytes += (at.len() + value.len()) as u64;
        self.table.insert(at, value);
        self.mounted = read(&self.table);
    }

    /// This store has the keys again, unless another keyspace than `keyspace` has them by now.
    pub(crate) fn unmount(&mut self, prefix: &Bytes, keyspace: Option<u32>) {
        let at = layout::concat(&[layout::MOUNTED], prefix);
        let there = self.mounted.iter().find(|(mounted, _)| mounted == prefix).map(|(_, number)| *number);
        if there.is_none() || keyspace.is_some_and(|keyspace| there != Some(keyspace)) {
            return;
        }
        let value = self.table.get(&at).map_or(0, |value| value.len());
        self.meta.bytes -= (at.len() + value) as u64;
        self.table.remove(&at);
        self.mounted = read(&self.table);
    }
}
