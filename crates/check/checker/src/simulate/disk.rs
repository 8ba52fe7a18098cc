//! The disk of a simulated process: a log of frames, of which the end may not be durable.
//!
//! A crash keeps any prefix of the bytes that were not synced, so it may tear a record. What is read back must be whole
//! frames; a torn end is cut, and only what was not synced can be torn.

use bytes::Bytes;
use quorate_model::codec::{HEADER_BYTES, Header, put_frame};
use quorate_model::{DecodeError, Wire};

use super::Draw;

/// The kind of a record's frame. The simulator has streams and files of its own.
const RECORD: u8 = 1;

#[derive(Clone, Debug, Default)]
pub(super) struct Disk {
    synced: Vec<u8>,
    /// Written and not synced, with the end of each record.
    written: Vec<u8>,
    ends: Vec<usize>,
    ahead: Option<Ahead>,
}

/// A base that waits for the storage of the process.
#[derive(Clone, Debug)]
struct Ahead {
    base: Vec<u8>,
    /// How many of the synced bytes it replaces.
    replaced_bytes: usize,
    /// How far the storage must be durable for that.
    stored: u64,
}

/// What a crash left on the disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct CrashOutcome {
    /// How many unsynced records survived.
    pub kept: usize,
    /// Whether the record after them is there in part.
    pub torn: bool,
}

impl Disk {
    pub fn write(&mut self, record: &impl Wire) {
        put_frame(RECORD, &mut self.written, |out| record.encode(out));
        self.ends.push(self.written.len());
    }

    pub fn unsynced_count(&self) -> usize {
        self.ends.len()
    }

    /// The first `count` written records are durable from now on. Gives them back, read as they stand on disk.
    pub fn sync(&mut self, count: usize) -> Result<Vec<Bytes>, DecodeError> {
        let end = if count == 0 { 0 } else { self.ends[count - 1] };
        let bytes: Vec<u8> = self.written.drain(..end).collect();
        self.synced.extend_from_slice(&bytes);
        self.ends.drain(..count);
        for later in &mut self.ends {
            *later -= end;
        }
        let (records, used) = read(Bytes::from(bytes))?;
        assert!(used == end, "what was written is whole frames");
        Ok(records)
    }

    /// Simulates a power failure. `tear` allows the cut to fall inside a record.
    pub fn crash(&mut self, draw: &mut Draw, tear: bool) -> CrashOutcome {
        let kept = draw.below(self.ends.len() as u64 + 1) as usize;
        let whole = if kept == 0 { 0 } else { self.ends[kept - 1] };
        let next = self.ends.get(kept).map_or(0, |end| end - whole);
        let part = if tear && next > 1 { draw.below(next as u64) as usize } else { 0 };
        self.synced.extend_from_slice(&self.written[..whole + part]);
        self.written.clear();
        self.ends.clear();
        self.ahead = None;
        CrashOutcome { kept, torn: part > 0 }
    }

    /// Reads the log and cuts its torn end.
    pub fn recover(&mut self) -> Result<Vec<Bytes>, DecodeError> {
        let (records, used) = read(Bytes::copy_from_slice(&self.synced))?;
        self.synced.truncate(used);
        Ok(records)
    }

    /// Replaces the whole log by equivalent records.
    pub fn compact<R: Wire>(&mut self, records: impl Iterator<Item = R>) {
        (self.synced, self.ahead) = (framed(records), None);
    }

    /// Writes a base ahead of the process's storage.
    pub fn compact_ahead<R: Wire>(&mut self, (stored, records): (u64, Vec<R>)) {
        self.ahead = Some(Ahead { base: framed(records.into_iter()), replaced_bytes: self.synced.len(), stored });
    }

    /// Lets that base replace the records before it, if the storage is far enough.
    pub fn on_stored(&mut self, stored: u64) {
        if let Some(Ahead { base, replaced_bytes, .. }) = self.ahead.take_if(|ahead| ahead.stored <= stored) {
            self.synced.splice(..replaced_bytes, base);
        }
    }
}

fn framed<R: Wire>(records: impl Iterator<Item = R>) -> Vec<u8> {
    let mut bytes = Vec::new();
    records.for_each(|record| put_frame(RECORD, &mut bytes, |out| record.encode(out)));
    bytes
}

/// The records of a log, and how many of its bytes are whole frames.
fn read(bytes: Bytes) -> Result<(Vec<Bytes>, usize), DecodeError> {
    let mut records = Vec::new();
    let mut at = 0;
    while at < bytes.len() {
        let header = match Header::read(&bytes[at..]) {
            Ok(header) => header,
            Err(DecodeError::Short) => break,
            Err(other) => return Err(other),
        };
        let begin = at + HEADER_BYTES;
        let Some(end) = begin.checked_add(header.payload_bytes).filter(|end| *end <= bytes.len()) else { break };
        let payload = bytes.slice(begin..end);
        header.check(&payload)?;
        records.push(payload);
        at = end;
    }
    Ok((records, at))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_keeps_what_was_synced_and_a_prefix_of_the_rest() {
        for seed in 0..200 {
            let mut draw = Draw::seeded(seed, 0);
            let mut disk = Disk::default();
            for record in 0_u64..6 {
                disk.write(&(record * 1000));
            }
            assert_eq!(disk.sync(2), Ok(vec![0_u64.to_bytes(), 1000_u64.to_bytes()]));
            let left = disk.crash(&mut draw, true);
            let records = disk.recover().expect("a torn end is cut");
            assert_eq!(records, (0..2 + left.kept as u64).map(|record| (record * 1000).to_bytes()).collect::<Vec<_>>());
            disk.write(&7_u64);
            assert_eq!(disk.sync(1), Ok(vec![7_u64.to_bytes()]));
            assert_eq!(disk.recover().map(|records| records.len()), Ok(3 + left.kept), "after the cut end");
        }
    }
}
