//! The records of a process that seldom writes, in one small file that is replaced as a whole.
//!
//! A log would need a thread and a segment for a number that changes once in an epoch. Instead, each write puts the shortest list of
//! records with the same durable state into a new file, syncs it, and renames it over the old one. A crash leaves one of the two files,
//! complete.

use std::io;
use std::sync::Arc;

use quorate_model::codec::put_frame;
use quorate_model::{DecodeError, Wire};

use crate::wal::{Disk, read_frame};

const RECORDS_KIND: u8 = 0x1e;

/// The most bytes of the file that are read.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// A file that holds the records of one process.
pub struct RecordFile {
    disk: Arc<dyn Disk>,
    name: &'static str,
}

impl RecordFile {
    /// The file `name` on `disk`, which need not exist.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, name: &'static str) -> Self {
        Self { disk, name }
    }

    /// The records that were written last. Empty if the file does not exist.
    ///
    /// # Errors
    /// When the disk fails, or the file does not hold what was written to it. The text names the file.
    pub fn read<R: Wire>(&self) -> Result<Vec<R>, String> {
        let (name, folder) = (self.name, self.disk.display());
        match self.bytes() {
            Ok(bytes) => decode(&bytes).map_err(|error| format!("{name} in {folder} is damaged: {error}")),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(format!("cannot read {name} in {folder}: {error}")),
        }
    }

    fn bytes(&self) -> io::Result<Vec<u8>> {
        self.disk.open(self.name)?.read_start(FILE_BYTES_MAX) // the frame of a longer file does not pass its checks
    }

    /// Replaces all records by `records`, atomically and durably.
    ///
    /// # Errors
    /// When the disk fails. The file then has either the old records or the new ones.
    pub fn write<R: Wire>(&self, records: impl Iterator<Item = R>) -> io::Result<()> {
        let records: Vec<R> = records.collect();
        let mut bytes = Vec::new();
        put_frame(RECORDS_KIND, &mut bytes, |out| records.encode(out));
        self.disk.replace(self.name, &bytes)
    }
}

fn decode<R: Wire>(bytes: &[u8]) -> Result<Vec<R>, DecodeError> {
    let mut reader = read_frame(bytes, RECORDS_KIND)?;
    let records = Vec::decode(&mut reader)?;
    reader.end()?;
    Ok(records)
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand_chacha::ChaCha8Rng;

    use super::*;
    use crate::wal::memory::{Fault, MemoryDisk};

    fn file(disk: &MemoryDisk) -> RecordFile {
        RecordFile::new(Arc::new(disk.clone()), "records")
    }

    fn read(disk: &MemoryDisk) -> Vec<u64> {
        file(disk).read().expect("it is whole")
    }

    #[test]
    fn a_crash_leaves_the_last_records_or_the_ones_before() {
        let disk = MemoryDisk::recording();
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut written = vec![(0, Vec::new())];
        for last in 1..5_u64 {
            file(&disk).write([last, last * 1000].into_iter()).expect("the disk is fine");
            written.push((disk.operation_count(), vec![last, last * 1000]));
        }
        let mut between = 0;
        for operation_count in 0..=disk.operation_count() {
            let done = written.iter().rposition(|(at, _)| *at <= operation_count).expect("nothing is there at first");
            for _ in 0..100 {
                let held = read(&disk.crash(operation_count, &mut rng));
                let newer = written.get(done + 1).map(|(_, records)| records);
                between += usize::from(newer == Some(&held));
                assert!(held == written[done].1 || newer == Some(&held), "{held:?} after {operation_count}");
            }
        }
        assert!(between > 0, "a write that was not acknowledged can be there");
    }

    #[test]
    fn a_failed_write_leaves_the_old_records() {
        for fault in [Fault::Write, Fault::Sync, Fault::Full] {
            let disk = MemoryDisk::recording();
            file(&disk).write([1_u64].into_iter()).expect("the disk is fine");
            disk.fail_after(0, fault);
            file(&disk).write([2_u64].into_iter()).expect_err("it fails");
            disk.heal();
            assert_eq!(read(&disk), [1]);
        }
    }

    #[test]
    fn every_changed_bit_is_detected() {
        let disk = MemoryDisk::recording();
        file(&disk).write([7_u64, 1 << 40].into_iter()).expect("the disk is fine");
        let whole = disk.content("records").expect("it was written");
        for bit in 0..whole.len() * 8 {
            let mut changed = whole.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            disk.set_content("records", changed);
            file(&disk).read::<u64>().expect_err("a bit is wrong");
        }
        for length in 0..whole.len() {
            disk.set_content("records", whole[..length].to_vec());
            file(&disk).read::<u64>().expect_err("it is too short");
        }
    }
}
