//! The bytes of a segment.
//!
//! ```text
//! sector 0             | segment head, 84 bytes, rest 0xff
//! sector a, whole ones | batch head, 64 bytes | record | record | ... | 0xff up to the end of the sector
//! sector b             | batch head ...
//! the rest             | zeros
//! record               | checksum u32 | length u32 | stream u64 | payload
//! ```
//!
//! All numbers are little-endian. Each checksum is CRC-32C and also covers the *place*: folder, segment, offset, and for a record its
//! sequence number. So bytes that were written to a wrong place, or that remained from an earlier time, do not pass.
//!
//! Each batch starts a new sector, so no sector with synced bytes ever changes. Disks write a sector of 512 bytes completely or
//! not at all, and sectors that were never written are zeros. So a batch that a crash interrupted has a sector that ends with zeros. Our
//! sectors never end with zeros, unless a payload does. If a batch does not pass and has no such sector, it was *damaged*.

use crc_fast::{CrcAlgorithm, Digest};

/// The unit that a disk writes completely or not at all.
pub const SECTOR_BYTES: usize = 512;

/// The bytes of a batch before its records.
pub const BATCH_HEAD_BYTES: usize = 64;

/// The bytes of a record before its payload.
pub const RECORD_HEAD_BYTES: usize = 16;

/// The largest payload of one record.
pub const PAYLOAD_BYTES_MAX: usize = 64 << 20;

/// The version of the log's format, and of the records that processes write. Each new version needs a function that converts records of the
/// version before; see [`super::migration`].
pub const FORMAT_VERSION: u32 = 3;

/// The byte that fills the rest of a sector. It is not zero, so that a written sector differs from an unwritten one.
pub const FILLER: u8 = 0xff;

const SEGMENT_MAGIC: u64 = u64::from_le_bytes(*b"QrSegmnt");
const BATCH_MAGIC: u32 = u32::from_le_bytes(*b"QrBt");

/// A sector that ends with this many zeros looks unwritten.
const TORN_ZEROS_LEN: usize = 16;

/// A position in the log. Positions are ordered as they are written.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, serde::Serialize)]
pub struct WalPosition {
    /// The number of the segment.
    pub segment: u64,
    /// The offset in it, in bytes.
    pub offset: u64,
}

/// The head of a segment. It describes the segment and the end of the one before.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SegmentHead {
    /// The version of the segment's format.
    pub format: u32,
    /// The random number of the data folder.
    pub folder: u64,
    /// The number of the segment.
    pub segment: u64,
    /// The length of the file. It was synced before this head was written, so a shorter file is damaged.
    pub bytes: u64,
    /// The number of compactions so far. All segments since the last compaction have the same generation.
    pub generation: u64,
    /// Whether the generation begins here.
    pub is_base: bool,
    /// The offset at which the segment before ends, which is synced up to there. 0 if there was no such segment.
    pub previous_end: u64,
    /// The number of the first batch.
    pub first_batch: u64,
    /// The sequence number of the first record that does not belong to the base.
    pub first_sequence: u64,
    /// The checksum of the batch before; 0 at a base.
    pub previous_checksum: u32,
}

/// The kind of a batch, with its number on disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum BatchKind {
    /// Records that processes appended.
    Records = 1,
    /// A part of the records with which a compaction replaced all earlier ones.
    Base = 2,
    /// The end of a complete base. It has no records.
    BaseEnd = 3,
}

/// The head of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BatchHead {
    /// The kind of the batch.
    pub kind: BatchKind,
    /// The size of its records, in bytes.
    pub body_bytes: u32,
    /// The number of its records.
    pub record_count: u32,
    /// The number of the batch. Batches are numbered without gaps.
    pub batch: u64,
    /// The sequence number of its first record; within a base, its index in the base.
    pub first_sequence: u64,
    /// When the batch was written, the log was synced up to this place.
    pub synced: WalPosition,
    /// The checksum of the batch before; 0 at the first batch of a generation.
    pub previous_checksum: u32,
}

impl SegmentHead {
    /// Encodes the head as the first sector of the segment.
    #[must_use]
    pub fn encode(&self) -> [u8; SECTOR_BYTES] {
        let mut out = [FILLER; SECTOR_BYTES];
        out[0..8].copy_from_slice(&SEGMENT_MAGIC.to_le_bytes());
        out[8..12].copy_from_slice(&self.format.to_le_bytes());
        out[12..16].copy_from_slice(&u32::from(self.is_base).to_le_bytes());
        let Self { folder, segment, bytes, generation, previous_end, first_batch, first_sequence, .. } = *self;
        let numbers = [folder, segment, bytes, generation, previous_end, first_batch, first_sequence];
        out[16..72].copy_from_slice(numbers.map(u64::to_le_bytes).as_flattened());
        out[72..80].copy_from_slice(&u64::from(self.previous_checksum).to_le_bytes());
        let checksum = checksum(&[&out[..80], &out[84..]]);
        out[80..84].copy_from_slice(&checksum.to_le_bytes());
        out
    }

    /// Decodes the first sector of a segment. Returns `None` if it is not an intact head.
    #[must_use]
    pub fn decode(sector: &[u8]) -> Option<Self> {
        let sector = sector.first_chunk::<SECTOR_BYTES>()?;
        if u64_at(sector, 0) != SEGMENT_MAGIC
            || u32_at(sector, 12) > 1
            || u32_at(sector, 80) != checksum(&[&sector[..80], &sector[84..]])
        {
            return None;
        }
        Some(Self {
            format: u32_at(sector, 8),
            folder: u64_at(sector, 16),
            segment: u64_at(sector, 24),
            bytes: u64_at(sector, 32),
            generation: u64_at(sector, 40),
            is_base: u32_at(sector, 12) == 1,
            previous_end: u64_at(sector, 48),
            first_batch: u64_at(sector, 56),
            first_sequence: u64_at(sector, 64),
            previous_checksum: u32_at(sector, 72),
        })
    }
}

impl BatchHead {
    /// Encodes the head for a batch at `place`. Also returns its checksum.
    #[must_use]
    pub fn encode(&self, folder: u64, place: WalPosition) -> ([u8; BATCH_HEAD_BYTES], u32) {
        let mut out = [0; BATCH_HEAD_BYTES];
        out[0..4].copy_from_slice(&BATCH_MAGIC.to_le_bytes());
        out[4..8].copy_from_slice(&(self.kind as u32).to_le_bytes());
        out[8..12].copy_from_slice(&self.body_bytes.to_le_bytes());
        out[12..16].copy_from_slice(&self.record_count.to_le_bytes());
        out[16..24].copy_from_slice(&self.batch.to_le_bytes());
        out[24..32].copy_from_slice(&self.first_sequence.to_le_bytes());
        out[32..40].copy_from_slice(&self.synced.segment.to_le_bytes());
        out[40..48].copy_from_slice(&self.synced.offset.to_le_bytes());
        out[48..52].copy_from_slice(&self.previous_checksum.to_le_bytes());
        let checksum = checksum(&[&place_bytes(folder, place), &out[..60]]);
        out[60..64].copy_from_slice(&checksum.to_le_bytes());
        (out, checksum)
    }

    /// Decodes the head of a batch at `place`. Also returns its checksum. Returns `None` if the bytes are not an intact head for this
    /// place.
    #[must_use]
    pub fn decode(bytes: &[u8], folder: u64, place: WalPosition) -> Option<(Self, u32)> {
        let head = bytes.first_chunk::<BATCH_HEAD_BYTES>()?;
        if u32_at(head, 0) != BATCH_MAGIC {
            return None;
        }
        let checksum = checksum(&[&place_bytes(folder, place), &head[..60]]);
        if u32_at(head, 60) != checksum {
            return None;
        }
        let kinds = [BatchKind::Records, BatchKind::Base, BatchKind::BaseEnd];
        let kind = kinds.into_iter().find(|kind| *kind as u32 == u32_at(head, 4))?;
        let head = Self {
            kind,
            body_bytes: u32_at(head, 8),
            record_count: u32_at(head, 12),
            batch: u64_at(head, 16),
            first_sequence: u64_at(head, 24),
            synced: WalPosition { segment: u64_at(head, 32), offset: u64_at(head, 40) },
            previous_checksum: u32_at(head, 48),
        };
        Some((head, checksum))
    }

    /// The bytes that the whole batch takes on disk.
    #[must_use]
    pub fn disk_bytes(&self) -> u64 {
        whole_sectors(BATCH_HEAD_BYTES + self.body_bytes as usize) as u64
    }
}

/// A record in a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordAt<'a> {
    /// Where the record begins.
    pub place: WalPosition,
    /// Its sequence number, or its index in the base.
    pub sequence: u64,
    /// The stream of the process that appended it.
    pub stream: u64,
    /// The payload.
    pub payload: &'a [u8],
}

/// An iterator over the records of one batch, which checks each record.
pub struct Records<'a> {
    folder: u64,
    place: WalPosition,
    sequence: u64,
    left_count: u32,
    body: &'a [u8],
}

impl<'a> Records<'a> {
    /// The records in `body`, for a batch with `head` at `place`.
    #[must_use]
    pub fn new(folder: u64, place: WalPosition, head: &BatchHead, body: &'a [u8]) -> Self {
        let place = WalPosition { offset: place.offset + BATCH_HEAD_BYTES as u64, ..place };
        Self { folder, place, sequence: head.first_sequence, left_count: head.record_count, body }
    }
}

impl<'a> Iterator for Records<'a> {
    /// A record, or the place of a record that does not pass its check. Nothing follows after that.
    type Item = Result<RecordAt<'a>, WalPosition>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.left_count == 0 && self.body.is_empty() {
            return None;
        }
        let Some(record) = self.take_intact() else {
            (self.left_count, self.body) = (0, &[]);
            return Some(Err(self.place));
        };
        Some(Ok(record))
    }
}

impl<'a> Records<'a> {
    /// Takes the next record, if the head of the batch has announced one more and it passes its check.
    fn take_intact(&mut self) -> Option<RecordAt<'a>> {
        self.left_count = self.left_count.checked_sub(1)?;
        let (head, rest) = self.body.split_first_chunk::<RECORD_HEAD_BYTES>()?;
        let (payload, rest) = rest.split_at_checked(u32_at(head, 4) as usize)?;
        let stream = u64_at(head, 8);
        if u32_at(head, 0) != record_checksum(self.folder, self.place, self.sequence, stream, payload) {
            return None;
        }
        let record = RecordAt { place: self.place, sequence: self.sequence, stream, payload };
        self.place.offset += (RECORD_HEAD_BYTES + payload.len()) as u64;
        self.sequence += 1;
        self.body = rest;
        Some(record)
    }
}

/// Appends the head of a record whose place is unknown. Its payload follows, and [`seal_records`] completes it.
pub(super) fn put_record_head(out: &mut Vec<u8>, stream: u64, payload_bytes: usize) {
    out.extend_from_slice(&[0; 4]);
    out.extend_from_slice(&(payload_bytes as u32).to_le_bytes());
    out.extend_from_slice(&stream.to_le_bytes());
}

/// Writes the checksums of records, when their place is known.
pub(super) fn seal_records(records: &mut [u8], folder: u64, mut place: WalPosition, mut sequence: u64) {
    let mut at = 0;
    while at < records.len() {
        let end = at + RECORD_HEAD_BYTES + u32_at(&records[at..], 4) as usize;
        let stream = u64_at(&records[at..], 8);
        let checksum = record_checksum(folder, place, sequence, stream, &records[at + RECORD_HEAD_BYTES..end]);
        records[at..at + 4].copy_from_slice(&checksum.to_le_bytes());
        place.offset += (end - at) as u64;
        sequence += 1;
        at = end;
    }
}

/// `bytes` rounded up to whole sectors.
#[must_use]
pub fn whole_sectors(bytes: usize) -> usize {
    bytes.next_multiple_of(SECTOR_BYTES)
}

/// Whether any sector of `bytes` looks unwritten at its end, as after a crash.
#[must_use]
pub fn looks_torn(bytes: &[u8]) -> bool {
    bytes.chunks(SECTOR_BYTES).any(|sector| {
        let tail = &sector[sector.len().saturating_sub(TORN_ZEROS_LEN)..];
        sector.len() < SECTOR_BYTES || is_zero(tail)
    })
}

/// Whether all of `bytes` are zero.
#[must_use]
pub fn is_zero(bytes: &[u8]) -> bool {
    let (words, tail) = bytes.as_chunks::<32>();
    words.iter().all(|word| *word == [0; 32]) && tail.iter().all(|&byte| byte == 0)
}

fn record_checksum(folder: u64, place: WalPosition, sequence: u64, stream: u64, payload: &[u8]) -> u32 {
    let mut head = [0; 48];
    head[..24].copy_from_slice(&place_bytes(folder, place));
    head[24..32].copy_from_slice(&sequence.to_le_bytes());
    head[32..40].copy_from_slice(&stream.to_le_bytes());
    head[40..48].copy_from_slice(&(payload.len() as u64).to_le_bytes());
    checksum(&[&head, payload])
}

fn place_bytes(folder: u64, place: WalPosition) -> [u8; 24] {
    let mut out = [0; 24];
    out[..8].copy_from_slice(&folder.to_le_bytes());
    out[8..16].copy_from_slice(&place.segment.to_le_bytes());
    out[16..].copy_from_slice(&place.offset.to_le_bytes());
    out
}

fn checksum(parts: &[&[u8]]) -> u32 {
    let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
    for part in parts {
        digest.update(part);
    }
    digest.finalize() as u32
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from(u32_at(bytes, at)) | u64::from(u32_at(bytes, at + 4)) << 32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_passes_only_at_its_place() {
        let mut body = Vec::new();
        put_record_head(&mut body, 7, 7);
        body.extend_from_slice(b"payload");
        put_record_head(&mut body, 8, 0);
        let place = WalPosition { segment: 3, offset: 1024 };
        let head = BatchHead {
            kind: BatchKind::Records,
            body_bytes: body.len() as u32,
            record_count: 2,
            batch: 5,
            first_sequence: 40,
            synced: WalPosition { segment: 3, offset: 512 },
            previous_checksum: 9,
        };
        let (bytes, checksum) = head.encode(1, place);
        seal_records(&mut body, 1, WalPosition { offset: place.offset + BATCH_HEAD_BYTES as u64, ..place }, 40);
        let passes = |folder, place: WalPosition, first_sequence| {
            let records = Records::new(folder, place, &BatchHead { first_sequence, ..head }, &body);
            (BatchHead::decode(&bytes, folder, place).is_some(), records.filter(Result::is_ok).count())
        };
        assert_eq!(BatchHead::decode(&bytes, 1, place), Some((head, checksum)));
        assert_eq!(passes(1, place, 40), (true, 2));
        assert_eq!(passes(2, place, 40), (false, 0), "another folder");
        assert_eq!(passes(1, WalPosition { segment: 4, ..place }, 40), (false, 0), "another segment");
        assert_eq!(passes(1, WalPosition { offset: 1536, ..place }, 40), (false, 0), "another offset");
        assert_eq!(passes(1, place, 41).1, 0, "another sequence number");
    }

    #[test]
    fn only_a_sector_that_ends_with_zeros_looks_torn() {
        let mut sectors = [FILLER; 2 * SECTOR_BYTES];
        assert!(!looks_torn(&sectors));
        sectors[SECTOR_BYTES - 16..SECTOR_BYTES].fill(0);
        assert!(looks_torn(&sectors));
        assert!(looks_torn(&[1; 100]), "a file that ends within a sector");
        assert!(is_zero(&[0; 77]) && !is_zero(&[0, 0, 1]));
    }
}
