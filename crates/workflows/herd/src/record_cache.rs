//! The records that this node has just written for workers, so that their next steps need not read and parse them.
//!
//! A cached record may be old. That is safe, since a step counts only through its compare-and-set. A step that refuses has no such
//! write, so it is repeated on the stored record.

use std::collections::HashMap;

use crate::Record;
use crate::layout::Id;

/// How many bytes the cached records have in their stored form, at most.
const BYTES_MAX: usize = 8 << 20;
/// A larger record is not cached.
const RECORD_BYTES_MAX: usize = 256 << 10;

/// Two generations. When the young one has half of the bytes, it replaces the old one.
#[derive(Default)]
pub(crate) struct RecordCache {
    young: HashMap<Id, Record>,
    young_bytes: usize,
    old: HashMap<Id, Record>,
}

impl RecordCache {
    pub fn keep(&mut self, record: &Record) {
        if record.stored_bytes > RECORD_BYTES_MAX {
            return;
        }
        self.take(record.id);
        if self.young_bytes + record.stored_bytes > BYTES_MAX / 2 {
            self.old = std::mem::take(&mut self.young);
            self.young_bytes = 0;
        }
        self.young_bytes += record.stored_bytes;
        self.young.insert(record.id, record.clone());
    }

    pub fn take(&mut self, id: Id) -> Option<Record> {
        let Some(record) = self.young.remove(&id) else { return self.old.remove(&id) };
        self.young_bytes -= record.stored_bytes;
        Some(record)
    }
}
