//! The store on a real disk: compared with a plain map, through snapshots and restarts, and killed while it writes.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::thread::ThreadId;
use std::time::Duration;

use bytes::Bytes;
use quorate_kv::Table;
use quorate_storage::{COPY_PART_BYTES, DiskTable, Store, StoreError, StoreOptions};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use tempfile::TempDir;

type Plain = BTreeMap<Bytes, Bytes>;

fn open(folder: &TempDir) -> DiskTable {
    open_path(folder.path())
}

fn open_path(folder: &Path) -> DiskTable {
    let store = Store::open(folder, &StoreOptions::default()).expect("the store opens");
    store.follow_level(quorate_model::LEVEL_MAX);
    store.table("main").expect("the table opens")
}

fn key(rng: &mut ChaCha8Rng) -> Bytes {
    let length = if rng.random_range(0..50) == 0 { rng.random_range(0..1000) } else { 4 };
    let mut key = rng.random_range(0..400_u32).to_be_bytes().to_vec();
    key[0] = quorate_kv::CURRENT - 1 + key[3] % 3; // resident keys, and their neighbours on both sides
    key.resize(length.max(2), 0xff);
    Bytes::from(key)
}

/// Compares all entries, a random range from both ends, and the values of random keys.
fn compare(table: &DiskTable, plain: &Plain, rng: &mut ChaCha8Rng, story: &str) {
    let whole = || plain.iter().map(|(key, value)| (key.clone(), value.clone()));
    assert!(table.range(&[], None).eq(whole()), "{story}: forward");
    assert!(table.range(&[], None).rev().eq(whole().rev()), "{story}: backward");
    let (from, end) = (key(rng), key(rng));
    let inside = |(key, _): &(Bytes, Bytes)| *key >= from && *key < end;
    assert!(table.range(&from, Some(&end)).eq(whole().filter(inside)), "{story}: {from:?}..{end:?}");
    assert!(table.range(&from, Some(&end)).rev().eq(whole().rev().filter(inside)), "{story}: {from:?}..{end:?} back");
    for key in plain.keys() {
        let (head, value) = (table.head(key).expect("it exists"), &plain[key]);
        assert!(head.len == value.len() && value.starts_with(&head.start), "{story}: head of {key:?}");
    }
    for _ in 0..20 {
        let key = key(rng);
        assert_eq!(table.head(&key).is_some(), plain.contains_key(&key), "{story}: head of {key:?}");
        assert_eq!(table.get(&key), plain.get(&key).cloned(), "{story}: {key:?}");
    }
}

#[test]
fn a_table_equals_a_plain_map_through_checkpoints_snapshots_and_restarts() {
    let folder = TempDir::new().expect("a temporary folder");
    let mut rng = ChaCha8Rng::seed_from_u64(11);
    let mut plain = Plain::new();
    let mut at_checkpoint: BTreeMap<u64, Plain> = BTreeMap::from([(0, Plain::new())]);
    let (mut index, mut durable, mut head_bytes) = (0, 0, 0);
    for reopening in 0..12 {
        // The resident entries fit, outgrow their memory, or have none.
        let options = StoreOptions::with_cache([10_000, 64 << 20, 0, 64 << 20][reopening % 4]);
        let options = options.with_heads([1 << 20, 300, 1 << 20][reopening % 3]);
        let mut table = Store::open(folder.path(), &options).and_then(|store| store.table("main")).expect("it opens");
        let (recovered, beside) = table.recovered().unwrap_or((0, Bytes::new()));
        assert!(recovered == 0 || beside == recovered.to_string());
        plain = at_checkpoint.get(&recovered).expect("it was a checkpoint").clone();
        assert!(recovered >= durable, "{durable} was durable, {recovered} came back");
        compare(&table, &plain, &mut rng, &format!("reopening {reopening}"));
        let mut snapshots: Vec<(DiskTable, Plain)> = Vec::new();
        for step in 0..400 {
            let story = format!("reopening {reopening}, step {step}");
            match rng.random_range(0..100) {
                0..60 => {
                    // Unless it is very short, it is a record, and so has a head.
                    let mut value = [&[0, 9, 0, 0][..], &[step as u8 % 128; 300]].concat();
                    value.truncate(rng.random_range(0..300));
                    let (key, value) = (key(&mut rng), Bytes::from(value));
                    table.insert(key.clone(), value.clone());
                    plain.insert(key, value);
                }
                60..85 => {
                    let key = key(&mut rng);
                    table.remove(&key);
                    plain.remove(&key);
                }
                85..90 => snapshots.push((table.clone(), plain.clone())),
                90..93 => {
                    index += 1;
                    at_checkpoint.insert(index, plain.clone());
                    table.checkpoint(index, Bytes::from(index.to_string()));
                    if rng.random_bool(0.5) {
                        wait_until_durable(&table, index);
                    }
                }
                93..96 => {
                    for (snapshot, plain) in &snapshots {
                        compare(snapshot, plain, &mut rng, &format!("{story}, snapshot"));
                    }
                    if snapshots.len() > 5 {
                        snapshots.remove(0);
                    }
                }
                _ => compare(&table, &plain, &mut rng, &story),
            }
        }
        // Closing the store loses the changes after the last checkpoint, as a crash does.
        durable = table.stored().unwrap_or(0);
        head_bytes += options.head_bytes();
    }
    assert!(at_checkpoint.len() > 50, "{} checkpoints", at_checkpoint.len());
    assert!(head_bytes > 0, "no table has kept heads");
    drop(plain);
}

fn wait_until_durable(table: &DiskTable, index: u64) {
    let began = std::time::Instant::now();
    while table.stored() != Some(index) && began.elapsed() < Duration::from_secs(10) {
        assert_eq!(table.failure(), None);
        std::thread::yield_now();
        // A checkpoint is skipped if four are waiting. The next start of the store then checks the table.
        if table.checkpoints_waiting() == 0 {
            return;
        }
    }
}

/// A value that reports the thread on which it is freed.
struct Freed(mpsc::Sender<ThreadId>);

impl AsRef<[u8]> for Freed {
    fn as_ref(&self) -> &[u8] {
        b"value"
    }
}

impl Drop for Freed {
    fn drop(&mut self) {
        let _ = self.0.send(std::thread::current().id()); // fails if the test has ended
    }
}

#[test]
fn dropping_an_old_snapshot_frees_its_changes_on_another_thread() {
    let folder = TempDir::new().expect("a temporary folder");
    let mut table = open(&folder);
    let (freed, threads) = mpsc::channel();
    let next = || threads.recv_timeout(Duration::from_secs(10)).expect("no snapshot has the value");
    table.insert(Bytes::from_static(b"before"), Bytes::from_owner(Freed(freed.clone())));
    let snapshot = table.clone();
    table.insert(Bytes::from_static(b"after"), Bytes::from_owner(Freed(freed)));
    table.checkpoint(1, Bytes::new());
    // The durable index is published a moment before the checkpoint counts as written.
    let began = std::time::Instant::now();
    while table.checkpoints_waiting() > 0 {
        assert!(began.elapsed() < Duration::from_secs(10), "no checkpoint: {:?}", table.failure());
        std::thread::yield_now();
    }
    table.insert(Bytes::from_static(b"another"), Bytes::new()); // notices that the checkpoint is on disk, and drops its changes
    next(); // the value from after the snapshot; only the snapshot has the other one now
    drop(snapshot);
    assert_ne!(next(), std::thread::current().id());
}

#[test]
fn two_processes_cannot_open_one_store() {
    let folder = TempDir::new().expect("a temporary folder");
    let table = open(&folder);
    let again = Store::open(folder.path(), &StoreOptions::default());
    assert!(matches!(again.err(), Some(StoreError::Locked(_))));
    drop(table);
}

const CHILD_FOLDER: &str = "QUORATE_TEST_STORE_FOLDER";
const CHECKPOINT_EVERY: u64 = 300;

/// The change at `index`, which is the same in every process.
fn change_at(index: u64) -> (Bytes, Option<Bytes>) {
    let mut rng = ChaCha8Rng::seed_from_u64(index);
    let key = Bytes::from(format!("key {}", rng.random_range(0..2_000)));
    let len_max = if rng.random_bool(0.1) { 20_000 } else { 400 };
    let value = rng.random_bool(0.8).then(|| Bytes::from(vec![index as u8; rng.random_range(0..len_max)]));
    (key, value)
}

/// Runs in a process of its own until it is killed. Makes changes and checkpoints, and reports what is durable.
#[test]
fn child_that_is_killed() {
    let Some(folder) = std::env::var_os(CHILD_FOLDER) else { return };
    let mut table = open_path(Path::new(&folder));
    let mut index = table.recovered().map_or(0, |(index, _)| index);
    let mut reported = None;
    loop {
        index += 1;
        match change_at(index) {
            (key, Some(value)) => table.insert(key, value),
            (key, None) => table.remove(&key),
        }
        if index.is_multiple_of(CHECKPOINT_EVERY) {
            table.checkpoint(index, Bytes::from_static(b"beside"));
        }
        if table.stored() != reported {
            reported = table.stored();
            let index = reported.expect("this table stores its content");
            writeln!(std::io::stderr(), "durable {index}").expect("the parent reads this");
        }
    }
}

#[test]
fn a_killed_process_keeps_its_last_durable_checkpoint_or_a_later_one() {
    let folder = TempDir::new().expect("a temporary folder");
    let mut rng = ChaCha8Rng::seed_from_u64(5);
    let (mut plain, mut applied) = (Plain::new(), 0);
    for round in 0..15 {
        let mut child = Command::new(std::env::current_exe().expect("we run"))
            .args(["child_that_is_killed", "--exact", "--nocapture"])
            .env(CHILD_FOLDER, folder.path())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .expect("a process can be started");
        let mut durable = 0;
        let lines = BufReader::new(child.stderr.take().expect("it is piped")).lines();
        let until = rng.random_range(1..12);
        for line in lines.map_while(Result::ok).filter(|line| line.starts_with("durable ")).take(until) {
            durable = line["durable ".len()..].parse().expect("a number");
        }
        child.kill().expect("it runs until it is killed");
        child.wait().expect("it was ours");
        let table = open(&folder);
        let (recovered, beside) = table.recovered().expect("a checkpoint was durable");
        assert!(recovered >= durable, "round {round}: {durable} was durable, {recovered} came back");
        assert_eq!((recovered % CHECKPOINT_EVERY, &beside[..]), (0, &b"beside"[..]));
        while applied < recovered {
            applied += 1;
            match change_at(applied) {
                (key, Some(value)) => drop(plain.insert(key, value)),
                (key, None) => drop(plain.remove(&key)),
            }
        }
        compare(&table, &plain, &mut rng, &format!("round {round}"));
    }
    assert!(applied > 5_000, "{applied} changes");
}

/// The size of a copy that is too large for memory, so that parts of it are on disk before it is complete.
const COPY_ENTRIES: u64 = 5_000;
const COPY_VALUE_BYTES: usize = 10_000;

fn copy_into(table: &DiskTable) -> DiskTable {
    let mut copy = table.blank();
    for entry in 0..COPY_ENTRIES {
        while copy.is_busy() {
            std::thread::yield_now(); // its thread writes
        }
        copy.insert(Bytes::from(format!("key{entry:06}")), Bytes::from(vec![entry as u8; COPY_VALUE_BYTES]));
    }
    copy
}

fn written_through(table: &DiskTable, index: u64) {
    while table.stored() != Some(index) {
        assert_eq!(table.failure(), None);
        std::thread::yield_now();
    }
}

/// Begins a copy, and leaves it when its first part is on disk.
fn abandon_copy(table: &DiskTable) {
    let mut copy = table.blank();
    copy.insert(Bytes::from_static(b"part"), Bytes::from(vec![0; COPY_PART_BYTES]));
    while copy.checkpoints_waiting() > 0 {
        assert_eq!(copy.failure(), None);
        std::thread::yield_now();
    }
}

#[test]
fn a_copy_that_follows_abandoned_ones_outlives_a_restart() {
    for abandoned_count in 1..3 {
        let folder = TempDir::new().expect("a temporary folder");
        for index in 1..4 {
            for _ in 0..abandoned_count {
                abandon_copy(&open(&folder));
            }
            drop(open(&folder)); // deletes the last of them
            {
                let table = open(&folder);
                let mut copy = table.blank();
                copy.insert(Bytes::from_static(b"new"), Bytes::from_static(b"1"));
                copy.checkpoint(index, Bytes::from_static(b"beside"));
                written_through(&copy, index);
            }
            for _ in 0..2 {
                assert_eq!(open(&folder).stored(), Some(index), "after {abandoned_count} abandoned copies");
            }
        }
    }
}

/// The host begins a copy, and must not wait for syncs.
#[test]
fn a_copy_makes_and_deletes_no_file_before_it_is_written() {
    let folder = TempDir::new().expect("a temporary folder");
    let mut table = open(&folder).blank();
    table.checkpoint(1, Bytes::new());
    written_through(&table, 1);
    let generations = || {
        let found = std::fs::read_dir(folder.path().join("keyspaces")).expect("the engine has a folder for each");
        found.map(|entry| entry.expect("it is readable").file_name()).collect::<std::collections::BTreeSet<_>>()
    };
    let before = generations();
    table.blank().insert(Bytes::from_static(b"abandoned"), Bytes::from_static(b"1"));
    for _ in 0..20 {
        assert_eq!(table.blank().count(&[], None), 0);
    }
    drop(table); // waits for the store's thread
    assert_eq!(generations(), before);
}

#[test]
fn the_list_of_tables_does_not_grow_with_the_copies_of_the_past() {
    let folder = TempDir::new().expect("a temporary folder");
    let mut table = open(&folder);
    for index in 1..=60 {
        table = table.blank();
        table.insert(Bytes::from_static(b"key"), Bytes::from_static(b"1"));
        table.checkpoint(index, Bytes::from_static(b"beside"));
        written_through(&table, index);
    }
    drop(table);
    for _ in 0..3 {
        let table = open(&folder);
        assert_eq!((table.stored(), table.count(&[], None)), (Some(60), 1));
        abandon_copy(&table);
    }
    let files = std::fs::read_dir(folder.path().join("keyspaces/0/tables")).expect("the engine has such a list");
    let bytes = files.map(|file| file.and_then(|file| file.metadata()).expect("it is readable").len()).max();
    assert!(bytes < Some(64 << 10), "{bytes:?}");
}

#[test]
fn a_copy_replaces_a_table_only_when_it_is_complete_and_durable() {
    let folder = TempDir::new().expect("a temporary folder");
    let count = |table: &DiskTable| table.count(&[], None);
    {
        let mut table = open(&folder);
        table.insert(Bytes::from_static(b"old"), Bytes::from_static(b"1"));
        table.checkpoint(3, Bytes::from_static(b"beside"));
        written_through(&table, 3);
        let copy = copy_into(&table);
        let is_partly_written = copy.change_count() < COPY_ENTRIES as usize || copy.checkpoints_waiting() > 0;
        assert!(is_partly_written, "parts of the copy must go to disk before it is complete");
        assert_eq!((copy.stored(), copy.recovered()), (Some(0), None));
        assert_eq!((count(&copy), count(&table)), (COPY_ENTRIES, 1));
    }
    {
        let table = open(&folder); // a crash in the middle of the copy
        assert_eq!((count(&table), table.stored()), (1, Some(3)));
        drop(copy_into(&table)); // an interrupted copy, and then another one
        let mut copy = copy_into(&table);
        copy.checkpoint(9, Bytes::from_static(b"copied"));
        written_through(&copy, 9);
        assert_eq!(copy.recovered(), Some((9, Bytes::from_static(b"copied"))));
        copy.insert(Bytes::from_static(b"new"), Bytes::from_static(b"1"));
        copy.checkpoint(10, Bytes::from_static(b"later"));
        written_through(&copy, 10);
    }
    let table = open(&folder);
    assert_eq!((count(&table), table.recovered()), (COPY_ENTRIES + 1, Some((10, Bytes::from_static(b"later")))));
    assert_eq!(table.get(b"old"), None);
}
