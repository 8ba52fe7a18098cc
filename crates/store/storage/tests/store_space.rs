//! The store and its disk space: the store frees the space of removed entries, and opens a folder with more files than the engine can
//! count. It remembers that a file is damaged.

use std::path::Path;
use std::time::Instant;

use bytes::Bytes;
use fjall::{AbstractTree as _, Database, KeyspaceCreateOptions};
use quorate_kv::Table as _;
use quorate_model::Wire as _;
use quorate_storage::{DiskTable, Store, StoreError, StoreOptions};

use tempfile::TempDir;

fn open(folder: &TempDir) -> (Store, DiskTable) {
    let store = Store::open(folder.path(), &StoreOptions::default()).expect("the folder is ours, and whole");
    let table = store.table("t").expect("the table is whole");
    (store, table)
}

fn until(store: &Store, is_so: impl Fn() -> bool) {
    let begun = Instant::now();
    while !is_so() {
        assert!(store.failure().is_none() && begun.elapsed().as_secs() < 100, "{:?}", store.failure());
        std::thread::yield_now();
    }
}

fn bytes_in(folder: &Path) -> u64 {
    let entries = std::fs::read_dir(folder).into_iter().flatten().filter_map(Result::ok);
    let bytes = entries.map(|entry| match entry.metadata() {
        Ok(found) if found.is_dir() => bytes_in(&entry.path()),
        Ok(found) => found.len(),
        Err(_) => 0, // the file was just removed
    });
    bytes.sum()
}

#[test]
fn a_table_that_was_emptied_frees_its_disk_space() {
    const KEY_COUNT: u32 = 40_000;
    let folder = TempDir::new().expect("a temporary folder");
    let (store, mut table) = open(&folder);
    let key = |at: u32| Bytes::from(at.to_be_bytes().to_vec());
    let value = |at: u32| -> Bytes {
        let noise =
            (1..256_u32).map(|word| (at ^ word.wrapping_mul(0x85EB_CA6B)).wrapping_mul(0x9E37_79B9).rotate_left(word));
        noise.flat_map(u32::to_le_bytes).collect()
    };
    let checkpoint = |table: &mut DiskTable, index: u64| {
        table.checkpoint(index, Bytes::new());
        until(&store, || table.stored() == Some(index));
    };
    for at in 0..KEY_COUNT {
        table.insert(key(at), value(at));
    }
    checkpoint(&mut table, 1);
    let files = folder.path().join("keyspaces");
    assert!(bytes_in(&files) > 32 << 20, "{} bytes", bytes_in(&files));
    for at in 1..KEY_COUNT {
        table.remove(&key(at));
    }
    checkpoint(&mut table, 2);
    until(&store, || store.reclaimed() > 0);
    for index in 3..6 {
        checkpoint(&mut table, index); // the table drops its snapshots of the old files
    }
    until(&store, || bytes_in(&files) < 1 << 20);
    assert_eq!(table.range(b"", None).collect::<Vec<_>>(), [(key(0), value(0))]);
}

#[test]
#[cfg(target_os = "linux")]
fn copies_leave_no_files_behind_neither_on_the_disk_nor_open() {
    const COPY_COUNT: u64 = 20;
    let folder = TempDir::new().expect("a temporary folder");
    let (store, mut table) = open(&folder);
    for index in 1..=COPY_COUNT {
        table = table.blank();
        table.insert(Bytes::from_static(b"key"), Bytes::from_static(b"1"));
        table.checkpoint(index, Bytes::new());
        until(&store, || table.stored() == Some(index));
        table.checkpoint(index, Bytes::new()); // from here on, the table reads its files
        assert_eq!(table.count(&[], None), 1);
    }
    let open_files = || std::fs::read_dir("/proc/self/fd").expect("Linux lists them").filter_map(Result::ok);
    let is_deleted = |file: &Path| file.starts_with(folder.path()) && file.to_string_lossy().ends_with(" (deleted)");
    let generation_count =
        || std::fs::read_dir(folder.path().join("keyspaces")).expect("the engine made it").count() - 1;
    until(&store, || generation_count() == 2);
    until(&store, || !open_files().filter_map(|entry| entry.path().read_link().ok()).any(|file| is_deleted(&file)));
    for list in ["keyspaces/0", "keyspaces/0/tables"] {
        let file_count = std::fs::read_dir(folder.path().join(list)).expect("the engine made it").count();
        assert!(file_count <= 5, "{list} has {file_count} files");
    }
    drop((table, store));
    assert_eq!(open(&folder).1.stored(), Some(COPY_COUNT));
}

#[test]
fn a_table_with_more_files_than_the_engine_can_count_is_opened() {
    const RUN_COUNT: u64 = 300;
    let folder = TempDir::new().expect("a temporary folder");
    {
        let database = Database::builder(folder.path()).worker_threads_unchecked(0).open().expect("the folder is ours");
        let table = database.keyspace("t", KeyspaceCreateOptions::default).expect("it is new");
        let entry = |key: &str| [&[1], key.as_bytes()].concat();
        for run in 1..=RUN_COUNT {
            let mut ingestion = table.start_ingestion().expect("there is room");
            ingestion.write([0], (run, Bytes::new()).to_bytes()).expect("as above");
            ingestion.write(entry("all"), run.to_string()).expect("as above");
            if run.is_multiple_of(2) {
                ingestion.write_tombstone(entry(&format!("k{}", run - 1))).expect("as above");
            } else {
                ingestion.write(entry(&format!("k{run}")), "odd").expect("as above");
            }
            ingestion.finish().expect("as above");
        }
        assert_eq!(table.tree.l0_run_count() as u64, RUN_COUNT);
    }
    for _ in 0..2 {
        let (_store, table) = open(&folder);
        assert_eq!(table.stored(), Some(RUN_COUNT));
        let entries: Vec<_> = table.range(b"", None).collect();
        assert_eq!(entries, [(Bytes::from_static(b"all"), Bytes::from(RUN_COUNT.to_string()))]);
    }
}

#[test]
fn a_damaged_block_that_a_read_found_is_reported_at_the_next_start() {
    let folder = TempDir::new().expect("a temporary folder");
    let (store, mut table) = open(&folder);
    for at in 0..1_000_u32 {
        table.insert(at.to_be_bytes().to_vec().into(), vec![7; 1_000].into());
    }
    table.checkpoint(1, Bytes::new());
    until(&store, || table.stored() == Some(1));
    drop((table, store));
    let list = |folder: &Path| std::fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("a file").path());
    let files = list(&folder.path().join("keyspaces")).flat_map(|keyspace| list(&keyspace.join("tables")));
    let largest = files.max_by_key(|file| file.metadata().expect("a file").len()).expect("a table");
    let mut bytes = std::fs::read(&largest).expect("a file");
    bytes[500_000] ^= 1;
    std::fs::write(&largest, bytes).expect("a file");

    let (store, table) = open(&folder);
    std::thread::spawn(move || table.range(b"", None).count()).join().expect_err("the read ends its thread");
    drop(store);
    let opened = Store::open(folder.path(), &StoreOptions::default());
    assert!(matches!(opened, Err(StoreError::Damaged { .. })), "{:?}", opened.err());
}
