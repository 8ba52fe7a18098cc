//! The fuzz target for snapshots: no file makes the reader panic or loop, and a store takes whatever the reader accepts.

use std::io::{self, Cursor};
use std::ops::ControlFlow;
use std::sync::LazyLock;

use quorate_kv::{Command, Delete, Kv, LeaseId, MemoryTable, Put, Revision, Span};
use quorate_model::Machine as _;

use crate::users::Auth;
use crate::{Checksum, Piece, SavedKeyspace, SavedSettings, Snapshot, SnapshotWriter, entry, export_history};

static SAMPLE: LazyLock<Vec<u8>> = LazyLock::new(|| save(&sample_store()).expect("memory takes every write"));

/// Reads `bytes` as a file. Few such files get past the meta page, so it also reads them as changes to a valid file: each three bytes are
/// a position and its new value.
pub fn snapshot(bytes: &[u8]) {
    let _ = restore(bytes);
    let mut file = SAMPLE.clone();
    for [low, high, value] in bytes.as_chunks().0 {
        file[usize::from(u16::from_le_bytes([*low, *high])) % SAMPLE.len()] = *value;
    }
    let _ = restore(&file);
}

/// Restores the default keyspace, and returns its hash.
fn restore(file: &[u8]) -> io::Result<u32> {
    let (mut snapshot, mut kv) = (Snapshot::open(Cursor::new(file), Checksum::Ignored)?, Kv::<MemoryTable>::default());
    let totals = snapshot.keyspaces()?[0].totals.expect("the default keyspace is never left out");
    snapshot.auth()?;
    snapshot.settings()?;
    snapshot.leases(0)?;
    snapshot.history(0, |entry| {
        kv.import(entry);
        Ok(())
    })?;
    kv.apply(0, &Command::Compact(totals.compacted));
    kv.sweep();
    Ok(hash(&kv))
}

fn hash(kv: &Kv<MemoryTable>) -> u32 {
    entry::hash_kv(kv.view(), kv.view().revision(), None).expect("the present revision can be read")
}

fn sample_store() -> Kv<MemoryTable> {
    let mut kv = Kv::default();
    kv.apply(0, &Command::LeaseGrant { id: LeaseId(1), term_ms: 1_500 });
    for n in 0..24_u8 {
        kv.apply(0, &Command::Put(Put { lease: LeaseId((n % 2).into()), ..Put::new(vec![n % 7], vec![0; 900]) }));
        kv.apply(0, &Command::Delete(Delete { span: Span::Key(vec![n % 3].into()), prev_kv: false }));
    }
    kv.apply(0, &Command::Compact(Revision(9)));
    kv
}

fn save(kv: &Kv<MemoryTable>) -> io::Result<Vec<u8>> {
    let (mut writer, mut pieces) = (SnapshotWriter::new(Cursor::new(Vec::new()))?, Vec::new());
    let _ = export_history(kv.view(), |piece| {
        pieces.push(piece);
        ControlFlow::Continue(())
    });
    let Some(&Piece::End(totals)) = pieces.last() else { unreachable!("an export ends with its totals") };
    pieces.into_iter().try_for_each(|piece| writer.add(0, piece))?;
    let keyspaces = vec![SavedKeyspace::default_on(1, Some(totals))];
    Ok(writer.finish(keyspaces, &SavedSettings::default(), &Auth::default())?.into_inner())
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _};
    use rand_chacha::ChaCha8Rng;

    use super::*;

    #[test]
    fn a_whole_file_gives_the_same_store_and_the_checksum_finds_damage() {
        assert_eq!(restore(&SAMPLE).expect("it is whole"), hash(&sample_store()));
        let open = |file: &[u8]| Snapshot::open(Cursor::new(file), Checksum::Required)?.leases(0);
        assert_eq!(open(&SAMPLE).expect("it is whole"), [(LeaseId(1), 2_000)]);
        for at in [0, 9_000, SAMPLE.len() - 32, SAMPLE.len() - 1] {
            let mut file = SAMPLE.clone();
            file[at] ^= 1;
            assert!(open(&file).is_err() && open(&SAMPLE[..at]).is_err(), "{at}");
        }
    }

    #[test]
    fn a_branch_that_is_its_own_child_is_refused() {
        let mut file = SAMPLE.clone();
        let branch = file.chunks_mut(4_096).find(|page| page[8..12] == [1, 0, 2, 0]).expect("a branch of two leaves");
        branch.copy_within(..8, 24);
        assert!(restore(&file).is_err_and(|error| error.to_string().contains("no tree")));
    }

    #[test]
    fn no_change_to_a_file_makes_the_reader_or_the_store_panic() {
        let mut chance = ChaCha8Rng::seed_from_u64(1);
        let used: Vec<_> = (0..SAMPLE.len()).filter(|at| SAMPLE[*at] != 0).collect();
        for _ in 0..5_000 {
            let mut change = |_| {
                let at =
                    used[chance.random_range(0..used.len())] + chance.random_range(0..4) * chance.random_range(0..2);
                [at as u8, (at >> 8) as u8, chance.random::<u8>() >> chance.random_range(0..8)]
            };
            snapshot([(); 2].map(&mut change).as_flattened());
        }
    }
}
