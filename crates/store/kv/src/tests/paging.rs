//! Reading in pages: each page says how many keys there are in all, and costs in proportion to its own keys.

use alloc::sync::Arc;
use core::sync::atomic::{AtomicU64, Ordering};

use super::super::*;
use super::b;

/// A table that looks at each entry to count them, like one on a disk.
#[derive(Clone, Debug, Default)]
pub(super) struct Scanned {
    table: MemoryTable,
    pub looks: Arc<AtomicU64>,
    /// Each entry that is read, written or removed counts as one, and so does each page that is read.
    pub work: Arc<AtomicU64>,
    pub is_cold: bool,
}

impl Scanned {
    fn count_work(&self, read: Option<&Bytes>) {
        let pages = read.map_or(0, |value| crate::budget::pages(value.len()));
        self.work.fetch_add(1 + u64::from(pages), Ordering::Relaxed);
    }
}

impl Table for Scanned {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        let value = self.table.get(key);
        self.count_work(value.as_ref());
        value
    }

    fn range<'t>(
        &'t self,
        from: &[u8],
        end: Option<&[u8]>,
    ) -> impl DoubleEndedIterator<Item = (Bytes, Bytes)> + use<'t> {
        self.table.range(from, end).inspect(|(_, value)| {
            self.count_work(Some(value));
            self.looks.fetch_add(1, Ordering::Relaxed);
        })
    }

    fn insert(&mut self, key: Bytes, value: Bytes) {
        self.count_work(None);
        self.table.insert(key, value);
    }

    fn remove(&mut self, key: &[u8]) {
        self.count_work(None);
        self.table.remove(key);
    }

    fn is_cold(&self) -> bool {
        self.is_cold
    }

    fn blank(&self) -> Self {
        Self::default()
    }
}

const KEYS: u64 = 4_000;
const PAGE: u64 = 20;

fn put(store: &mut Kv<Scanned>, key: u64) {
    store.apply(0, &Command::Put(Put::new(alloc::format!("k/{key:05}"), "v")));
}

/// Reads all keys at `revision`, and calls `between` between two pages. Returns how many entries were looked at.
fn read_in_pages(store: &mut Kv<Scanned>, revision: Revision, mut between: impl FnMut(&mut Kv<Scanned>, u64)) -> u64 {
    let looks = Arc::clone(&store.table().looks);
    let (mut from, mut read, mut looked) = (b("k/"), 0, 0);
    loop {
        let before = looks.load(Ordering::Relaxed);
        let range = Range { limit: PAGE, revision, ..Range::of(Span::Range(from, b("k0"))) };
        let page = store.view().range(&range).expect("readable");
        looked += looks.load(Ordering::Relaxed) - before;
        assert_eq!(page.count, KEYS - read, "the number of all remaining keys");
        read += page.kvs.len() as u64;
        if !page.more {
            assert_eq!(read, KEYS);
            return looked;
        }
        from = [&page.kvs[page.kvs.len() - 1].key[..], b"\0"].concat().into();
        between(store, read);
    }
}

#[test]
fn reading_in_pages_looks_at_each_key_a_few_times_at_most() {
    let mut store: Kv<Scanned> = Kv::default();
    (0..KEYS).for_each(|key| put(&mut store, key));
    while store.view().is_untidy() {
        store.sweep();
    }
    let looked = read_in_pages(&mut store, Revision(0), |_, _| {});
    assert!(looked < 2 * KEYS, "{looked} entries for {KEYS} keys");

    // Clients stay at the revision of their first page.
    let revision = store.view().revision();
    let looked = read_in_pages(&mut store, revision, |store, read| {
        put(store, read - 1); // again
        put(store, KEYS + read);
        store.apply(
            0,
            &Command::Delete(Delete { span: Span::Key(alloc::format!("k/{read:05}").into()), prev_kv: false }),
        );
    });
    let changes = 3 * KEYS / PAGE;
    assert!(looked < 2 * KEYS + changes * KEYS / PAGE, "{looked} entries for {KEYS} keys and {changes} changes");
}
