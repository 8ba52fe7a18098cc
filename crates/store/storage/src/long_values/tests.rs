use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_kv::{Command, HEAD_BYTES, Kv, Put, Table as _};
use quorate_model::level::LEVEL_OF_PREVIOUS_RELEASE;
use quorate_model::{LEVEL_MAX, Machine as _};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tempfile::TempDir;

use super::{LONG_VALUES, Reference};
use crate::{DiskTable, Store, StoreError, StoreOptions};

const VALUE_BYTES: usize = 16 << 10;

fn try_open(folder: &Path, level: u32) -> Result<(Store, DiskTable), StoreError> {
    let store = Store::open(folder, &StoreOptions::with_cache(0))?;
    store.follow_level(level);
    let table = store.table("kv")?;
    Ok((store, table))
}

fn open(folder: &Path) -> (Store, DiskTable) {
    try_open(folder, LEVEL_MAX).expect("the store is whole")
}

fn until(store: &Store, is_so: impl Fn() -> bool) {
    let began = std::time::Instant::now();
    while !is_so() {
        assert!(store.failure().is_none() && began.elapsed().as_secs() < 100, "{:?}", store.failure());
        std::thread::yield_now();
    }
}

/// Returns when the checkpoint is durable.
fn checkpoint(store: &Store, table: &mut DiskTable) {
    table.checkpoint(1, Bytes::new());
    until(store, || table.checkpoints_waiting() == 0);
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let list = |folder: PathBuf| std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    list(folder.join("keyspaces")).flat_map(|keyspace| list(keyspace.join(LONG_VALUES))).collect()
}

fn file_bytes(folder: &Path) -> usize {
    files(folder).iter().filter_map(|file| file.metadata().ok()).map(|file| file.len() as usize).sum()
}

fn key(number: u32) -> Bytes {
    number.to_be_bytes().to_vec().into()
}

fn value(number: u32) -> Bytes {
    number.to_le_bytes().repeat(VALUE_BYTES / 4).into()
}

#[test]
fn values_of_all_lengths_replace_each_other_and_leave_no_files() {
    let (folder, mut rng) = (TempDir::new().expect("a folder"), ChaCha8Rng::seed_from_u64(1));
    let mut values = [0, 1, 2_047, 2_048, 5_000, 300_000, 2 << 20].map(|len| Bytes::from(vec![7; len])).to_vec();
    values.push([&[7; 4_999][..], &[8]].concat().into()); // it differs from another one only behind its head
    values.push(Reference::new(0, 0, &values[4]).into_entry());
    let mut model = BTreeMap::<Bytes, Bytes>::new();
    for _ in 0..10 {
        let (store, mut table) = open(folder.path());
        let mut snapshots = Vec::new();
        for _ in 0..8 {
            snapshots.push((table.clone(), model.clone()));
            for _ in 0..rng.random_range(0..12) {
                let key = key(rng.random_range(0..8));
                if let Some(value) = values.get(rng.random_range(0..=values.len())) {
                    table.insert_at(&key, value.clone());
                    model.insert(key, value.clone());
                } else {
                    table.remove(&key);
                    model.remove(&key);
                }
            }
            checkpoint(&store, &mut table);
        }
        for (table, model) in snapshots {
            assert!(table.range(b"", None).rev().eq(model.clone().into_iter().rev()));
            assert!(table.heads(b"", None).map(|(_, head)| head.len).eq(model.values().map(Bytes::len)));
            for (key, value) in model {
                let head = table.head(&key).expect("the model has it");
                assert!(value.starts_with(&head.start) && head.start.len() >= HEAD_BYTES.min(value.len()));
                assert!(table.get(&key) == Some(value));
            }
        }
    }
    let (store, mut table) = open(folder.path());
    model.keys().for_each(|key| table.remove(key));
    checkpoint(&store, &mut table);
    drop((table, store));
    assert_eq!(files(folder.path()), [] as [PathBuf; 0]);
}

#[test]
fn the_level_of_the_previous_release_makes_no_files() {
    let folder = TempDir::new().expect("a folder");
    let (store, mut table) = try_open(folder.path(), LEVEL_OF_PREVIOUS_RELEASE).expect("it is new");
    table.insert(key(1), value(1));
    checkpoint(&store, &mut table);
    assert_eq!(file_bytes(folder.path()), 0);
}

#[test]
fn a_value_is_written_once_through_compactions_and_a_put_does_not_read_it() {
    let folder = TempDir::new().expect("a folder");
    let (store, table) = open(folder.path());
    let mut kv = Kv::new(table, 0);
    let mut index = 0;
    let mut apply = |kv: &mut Kv<DiskTable>, command: Command| {
        index += 1;
        kv.apply(index, &command);
        while kv.view().is_untidy() {
            kv.sweep();
        }
        for _ in 0..2 {
            kv.checkpoint(index, Bytes::new()); // after the second one, the table reads its files
            until(&store, || kv.table().checkpoints_waiting() == 0);
        }
    };
    let put = |number, value| Command::Put(Put::new(key(number), value));
    apply(&mut kv, put(1, value(1)));
    apply(&mut kv, put(2, "short".into()));
    let once = file_bytes(folder.path());
    assert!((VALUE_BYTES..VALUE_BYTES + HEAD_BYTES).contains(&once), "{once}");

    let revision = kv.view().revision();
    apply(&mut kv, Command::Compact(revision));
    apply(&mut kv, put(1, "the old value returns to the history".into()));
    assert_eq!(file_bytes(folder.path()), once);

    apply(&mut kv, put(3, value(3)));
    std::fs::write(&files(folder.path())[0], "").expect("it is ours"); // any read fails from here on
    apply(&mut kv, put(3, "short".into()));
    let revision = kv.view().revision();
    apply(&mut kv, Command::Compact(revision));
    until(&store, || files(folder.path()).is_empty());
}

#[test]
fn removed_values_between_others_free_their_space_and_an_old_snapshot_still_reads_them() {
    const COUNT: u32 = 8_000;
    let folder = TempDir::new().expect("a folder");
    let (store, mut table) = open(folder.path());
    (0..COUNT).for_each(|number| table.insert(key(number), value(number)));
    checkpoint(&store, &mut table);
    checkpoint(&store, &mut table);
    let old = table.clone();
    (0..COUNT).filter(|number| number % 3 != 0).for_each(|number| table.remove(&key(number)));
    let mut reclaimed = None;
    // As a node does: further checkpoints, for as long as the store gains by them.
    while reclaimed.replace(store.reclaimed()) != Some(store.reclaimed()) {
        checkpoint(&store, &mut table);
    }
    assert!(old.range(b"", None).eq((0..COUNT).map(|number| (key(number), value(number)))));
    drop(old);
    checkpoint(&store, &mut table);
    let kept = || (0..COUNT).step_by(3).map(|number| (key(number), value(number)));
    until(&store, || file_bytes(folder.path()) < kept().count() * VALUE_BYTES * 11 / 10);
    drop((table, store));
    assert!(open(folder.path()).1.range(b"", None).eq(kept()));
}

/// A closed store with one value, and the file that has it.
fn with_one_value() -> (TempDir, PathBuf) {
    let folder = TempDir::new().expect("a folder");
    let (store, mut table) = open(folder.path());
    table.insert(key(1), value(1));
    checkpoint(&store, &mut table);
    let file = files(folder.path()).remove(0);
    (folder, file)
}

#[test]
fn a_damaged_value_is_never_read_and_the_next_start_names_its_file() {
    let flipped = [&value(1)[1..], &[1]].concat();
    for content in [Some(&flipped[..]), Some(&value(1)[..100]), None] {
        let (folder, file) = with_one_value();
        content.map_or_else(|| std::fs::remove_file(&file), |bytes| std::fs::write(&file, bytes)).expect("it is ours");
        if content.is_some() {
            let (_store, table) = open(folder.path());
            std::thread::spawn(move || table.get(&key(1))).join().expect_err("the read ends its thread");
        }
        for _ in 0..2 {
            let error = try_open(folder.path(), LEVEL_MAX).err();
            assert!(
                matches!(&error, Some(StoreError::Damaged { file, .. }) if file.contains(LONG_VALUES)),
                "{error:?}"
            );
        }
    }
}

#[test]
fn what_an_unfinished_checkpoint_has_written_does_no_harm() {
    let (folder, file) = with_one_value();
    std::fs::write(&file, [&value(1)[..], b"torn"].concat()).expect("it is ours");
    std::fs::write(file.with_file_name("1"), "torn").expect("as above");
    let (store, mut table) = open(folder.path());
    table.insert(key(2), value(2));
    checkpoint(&store, &mut table);
    drop((table, store));
    assert_eq!(files(folder.path()), [file]);
    assert!(open(folder.path()).1.range(b"", None).eq([1, 2].map(|number| (key(number), value(number)))));
}

#[test]
fn a_file_that_a_copy_shares_stays_as_it_is() {
    let (folder, file) = with_one_value();
    let shared = folder.path().join("shared");
    std::fs::hard_link(file, &shared).expect("one disk has both");
    let (store, mut table) = open(folder.path());
    table.insert(key(2), value(2));
    checkpoint(&store, &mut table);
    assert!(std::fs::read(shared).expect("it is there") == value(1));
}

#[test]
fn a_disk_with_little_room_is_cleaned_in_small_steps_and_shared_values_stay_shared() {
    const COUNT: u32 = 1_500;
    let folder = TempDir::new().expect("a folder");
    let shared = |number: u32| [key(2 * number), key(2 * number + 1)];
    let (store, mut table) = open(folder.path());
    (0..COUNT).for_each(|number| shared(number).into_iter().for_each(|key| table.insert(key, value(number))));
    checkpoint(&store, &mut table);
    drop((table, store));

    let little = crate::DiskSpace::measured_by(folder.path(), |_| 9 << 20);
    let store = Store::open_with(folder.path(), &StoreOptions::with_cache(0), little).expect("it is whole");
    let mut table = store.table("kv").expect("as above");
    (0..COUNT).filter(|number| number % 30 != 0).flat_map(shared).for_each(|key| table.remove(&key));
    let mut reclaimed = None;
    while reclaimed.replace(store.reclaimed()) != Some(store.reclaimed()) {
        checkpoint(&store, &mut table);
    }
    let kept_bytes = COUNT as usize / 30 * VALUE_BYTES;
    until(&store, || (kept_bytes..kept_bytes * 11 / 10).contains(&file_bytes(folder.path())));
}
