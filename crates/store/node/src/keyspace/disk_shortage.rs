//! Whether the disk of this node is full. Its keyspaces share the disk, but each finds it full only when it needs room itself, and only some
//! of them report to the swami. So what one of them finds holds for all.

use std::sync::atomic::{AtomicUsize, Ordering};

/// How many keyspaces of this process wait for room.
static WAITING_COUNT: AtomicUsize = AtomicUsize::new(0);

/// Whether any keyspace waits for room on the disk.
pub(super) fn is_disk_full() -> bool {
    WAITING_COUNT.load(Ordering::Relaxed) > 0
}

/// Whether one keyspace waits for room. It counts until the keyspace has room, or its loop ends.
#[derive(Default)]
pub(super) struct DiskShortage(bool);

impl DiskShortage {
    pub fn set(&mut self, is_short: bool) {
        match (std::mem::replace(&mut self.0, is_short), is_short) {
            (false, true) => _ = WAITING_COUNT.fetch_add(1, Ordering::Relaxed),
            (true, false) => _ = WAITING_COUNT.fetch_sub(1, Ordering::Relaxed),
            _ => {}
        }
    }
}

impl Drop for DiskShortage {
    fn drop(&mut self) {
        self.set(false);
    }
}
