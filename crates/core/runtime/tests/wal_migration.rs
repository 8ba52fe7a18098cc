//! Migration: a release with a later format, which exists only in this test, opens a log of this release. The disk crashes after every
//! operation.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate_model::NodeId;
use quorate_runtime::wal::memory::MemoryDisk;
use quorate_runtime::wal::{FORMATS, Format, Identity, Log, OpenError, Options, Recovered, WriteBuffer};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

/// The formats of a later release, which writes the number of the stream before each record.
const LATER: &[Format] = &[FORMATS[0], FORMATS[1], Format { version: LATER_VERSION, upgrade: later }];
const LATER_VERSION: u32 = FORMATS[FORMATS.len() - 1].version + 1;

fn later(stream: u64, record: Bytes) -> Bytes {
    [&stream.to_le_bytes()[..], &record].concat().into()
}

/// The last record of each stream.
type State = BTreeMap<u64, Bytes>;

fn open(disk: &MemoryDisk, formats: &'static [Format]) -> Result<(Log, Recovered, State), OpenError> {
    let identity = Identity { cluster: "test".to_owned(), node: NodeId(1) };
    let options = Options {
        segment_bytes: 4096,
        batch_bytes_max: 1500,
        prepare_ahead: false,
        folder: Some(0x5eed),
        formats,
        ..Options::default()
    };
    let mut state = State::new();
    let (log, recovered) = Log::open(Arc::new(disk.clone()), &identity, options, |stream, record| {
        state.insert(stream, record);
    })?;
    Ok((log, recovered, state))
}

/// Writes some records, and appends the state after each of them to `states`.
fn write(log: &mut Log, states: &mut Vec<State>, rng: &mut ChaCha8Rng, make: fn(u64, Bytes) -> Bytes) {
    let mut buffer = WriteBuffer::default();
    for _ in 0..rng.random_range(1..5) {
        let (stream, fill) = (rng.random_range(0..3), rng.random());
        let record = make(stream, vec![fill; rng.random_range(1..900)].into());
        buffer.put(stream, |out| out.extend_from_slice(&record));
        let mut state = states.last().cloned().unwrap_or_default();
        state.insert(stream, record);
        states.push(state);
    }
    log.write(&mut buffer).expect("no fault was injected");
}

fn compact(log: &mut Log, states: &[State]) {
    let base: Vec<_> = states.last().expect("there is a state").clone().into_iter().collect();
    log.compact(base).expect("no fault was injected");
}

#[test]
fn a_log_can_be_opened_after_a_crash_at_any_step_of_its_migration() {
    let (mut image_count, mut refused_count) = (0, 0);
    for seed in 0..40 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let disk = MemoryDisk::recording();
        let (mut log, _, _) = open(&disk, FORMATS).expect("an empty disk takes a log");
        let mut old = vec![State::new()];
        for step in 0..8 {
            write(&mut log, &mut old, &mut rng, |_, record| record);
            if step == seed % 16 {
                compact(&mut log, &old);
            }
        }
        drop(log);
        let before = old.last().expect("it has states").clone();

        let began = disk.operation_count();
        let (mut log, recovered, state) = open(&disk, LATER).expect("a later release opens it");
        let upgraded: State = before.iter().map(|(&stream, record)| (stream, later(stream, record.clone()))).collect();
        assert_eq!(state, upgraded);
        let first = recovered.next_sequence;
        let mut states = vec![upgraded];
        let mut acknowledged = vec![(began, 0)];
        for step in 0..6 {
            write(&mut log, &mut states, &mut rng, later);
            acknowledged.push((disk.operation_count(), states.len() - 1));
            if step == 3 {
                compact(&mut log, &states);
            }
        }
        drop(log);

        for at in began..=disk.operation_count() {
            for image in 0..3 {
                let story = format!("seed {seed}, crash after operation {at}, image {image}");
                let mut same = rng.clone();
                let (_, recovered, state) =
                    open(&disk.crash(at, &mut rng), LATER).unwrap_or_else(|error| panic!("{story}: {error}"));
                let count = (recovered.next_sequence - first) as usize;
                let promised = acknowledged.iter().rfind(|(operations, _)| *operations <= at).expect("it began").1;
                assert!(count >= promised, "{story}: {promised} records were acknowledged, {count} came back");
                assert_eq!(state, states[count], "{story}");
                match open(&disk.crash(at, &mut same), FORMATS) {
                    Ok((_, _, state)) => assert_eq!(state, before, "{story}: the earlier release opens its own log"),
                    Err(OpenError::Format { found: LATER_VERSION, .. }) => refused_count += 1,
                    Err(error) => panic!("{story}: the earlier release does not recognise the later format: {error}"),
                }
                image_count += 1;
            }
        }
    }
    assert!(image_count > 2_000 && refused_count < image_count, "{image_count} images, {refused_count} refused");
}

#[test]
fn a_log_of_a_later_release_is_refused_and_not_changed() {
    let disk = MemoryDisk::recording();
    drop(open(&disk, LATER).expect("an empty disk takes a log"));
    let before = disk.operation_count();
    let error = open(&disk, FORMATS).err().expect("it is of a later release").to_string();
    assert!(error.contains("format 5, but this release reads 3 to 4: run the release that wrote it"), "{error}");
    assert_eq!(disk.operation_count(), before, "the log must not change");
}

/// It would take the base for the whole log, and remove the segments before it.
#[test]
fn the_previous_release_refuses_a_log_only_from_its_first_base_ahead_on() {
    let (disk, mut states) = (MemoryDisk::recording(), vec![State::new()]);
    let (mut log, _, _) = open(&disk, FORMATS).expect("an empty disk takes a log");
    write(&mut log, &mut states, &mut ChaCha8Rng::seed_from_u64(1), |_, record| record);
    compact(&mut log, &states);
    assert_eq!(open(&disk.copy(), &FORMATS[..1]).ok().map(|(_, _, state)| state), states.pop());
    log.compact_ahead([]).expect("no fault was injected");
    assert!(matches!(open(&disk.copy(), &FORMATS[..1]), Err(OpenError::Format { found: 4, .. })));
}
