//! Recovery: reads a log back, and tells a torn end from damage.
//!
//! It starts at the last base whose cut has begun; see [`super::log`]. If the very file before a base ahead is lost, that looks like a cut.
//! The member then finds its store behind its log, as after the loss of a checkpoint.
//!
//! Batches are read in order, up to the first one that does not pass its checks. That batch may be part of a *torn end*: a crash
//! interrupted its write, and nobody was told that its records are durable. Recovery cuts a torn end off. Or the batch is *damaged*: it was
//! synced, and the disk returns other bytes. Recovery refuses such a log. Each of these tests shows damage:
//!
//! | test | why |
//! |------|-----|
//! | the head of a later segment says that this segment continues after the batch | a segment starts only after the one before is synced |
//! | a later batch says that the log was synced beyond this batch | each batch records how far the log was synced when it was written |
//! | no sector of the batch ends with zeros | a crash leaves unwritten sectors, which are zeros, but it does not change bits |
//!
//! One case remains undecided: the very last batch, damaged exactly where its payload had zeros at the end of a sector. An idle log writes
//! an empty batch after its last one, so this case also needs a crash within the same moment.
//!
//! Rejected: cutting the log at the first bad checksum, as most logs do. That silently loses acknowledged records. Source: Alagappan et
//! al., "Protocol-Aware Recovery for Consensus-Based Storage", FAST 2018.

use std::io;
use std::ops::{ControlFlow, RangeInclusive};

use super::disk::Disk;
use super::error::{Damage, OpenError, segment_name, segment_number};
use super::format::{
    BATCH_HEAD_BYTES, BatchHead, BatchKind, RecordAt, Records, SECTOR_BYTES, SegmentHead, WalPosition, is_zero,
    looks_torn,
};
use super::identity::io_error;
use super::migration::AHEAD_FORMAT;
use super::next_segment::PREPARE_BYTES;

/// An item of the log that a walk visits.
pub enum Item<'a> {
    /// A segment begins.
    Segment(&'a SegmentHead),
    /// A complete batch begins.
    Batch(WalPosition, &'a BatchHead),
    /// A record of that batch.
    Record(RecordAt<'a>),
}

/// The torn end of a log: bytes that a crash left, and that nobody was told to be durable.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Torn {
    /// The segment file.
    pub file: String,
    /// The offset in the file at which the torn end starts.
    pub offset: u64,
    /// The number of bytes after that offset, up to the last one that is not zero.
    pub bytes: u64,
}

/// The end of a walk, with everything that is needed to append there.
#[derive(Clone, Debug, Default)]
pub struct WalkEnd {
    /// The end of the last complete batch.
    pub end: WalPosition,
    /// The number of the next batch.
    pub next_batch: u64,
    /// The checksum of the last batch.
    pub previous_checksum: u32,
    /// The sequence number of the next record.
    pub next_sequence: u64,
    /// The generation of the last segment.
    pub generation: u64,
    /// The segments that were read, in order: number, and length in bytes. That is the file's, unless a base follows.
    pub segments: Vec<(u64, u64)>,
    /// The torn end, if there is one.
    pub torn: Option<Torn>,
}

/// Why a walk did not reach the end of the log.
#[derive(Debug, thiserror::Error)]
pub enum WalkError {
    /// The log is damaged, or the disk failed.
    #[error(transparent)]
    Failed(#[from] OpenError),
    #[error("the visitor stopped the walk")]
    Stopped,
}

impl From<Damage> for WalkError {
    fn from(damage: Damage) -> Self {
        Self::Failed(damage.into())
    }
}

/// The segments of a folder.
pub struct Segments<'d> {
    disk: &'d dyn Disk,
    /// The random number of the data folder.
    pub folder: u64,
    /// The numbers of all segment files, in order.
    pub numbers: Vec<u64>,
}

impl<'d> Segments<'d> {
    /// Lists the segments of `disk`.
    pub fn list(disk: &'d dyn Disk, folder: u64) -> Result<Self, OpenError> {
        let names = disk.names().map_err(|source| io_error(disk, "list the files", source))?;
        let mut numbers: Vec<u64> = names.iter().filter_map(|name| segment_number(name)).collect();
        numbers.sort_unstable();
        Ok(Self { disk, folder, numbers })
    }

    /// The segments of the first and the last base that a walk passes, in a log of `format`. The last is the newest one that was completed.
    pub fn bases(&self, format: u32) -> Result<RangeInclusive<u64>, OpenError> {
        let mut bases = Vec::new();
        for &number in &self.numbers {
            if self.head(number)?.is_some_and(|head| head.is_base) {
                bases.push(number);
            }
        }
        // Older segments are removed only when a base is complete. So the oldest base must be complete, and the walk will report damage if
        // it is not.
        while let [_, .., newest] = bases[..]
            && !self.was_completed(newest)?
        {
            bases.pop(); // a crash interrupted this compaction, so the segments that it would have replaced still exist
        }
        let Some(&last) = bases.last() else {
            let first = WalPosition { segment: self.numbers.first().copied().unwrap_or(1), offset: 0 };
            return Err(Damage::at(first, "no segment with a compacted start is there").into());
        };
        let mut first = last;
        while format >= AHEAD_FORMAT && first > 0 && self.numbers.binary_search(&(first - 1)).is_ok() {
            first -= 1; // the walk reports damage if this ends at no base
        }
        Ok(first..=last)
    }

    /// Whether the base in segment `number` was written to its end. It may be damaged: then records that follow it show that.
    fn was_completed(&self, number: u64) -> Result<bool, OpenError> {
        let walked = self.walk(&(number..=number), &mut |seen| match seen {
            Item::Batch(_, head) if head.kind == BatchKind::BaseEnd => ControlFlow::Break(()),
            _ => ControlFlow::Continue(()),
        });
        match walked {
            Err(WalkError::Stopped) => return Ok(true),
            Err(WalkError::Failed(error @ OpenError::Io { .. })) => return Err(error),
            _ => {}
        }
        for &segment in self.numbers.iter().filter(|&&later| later >= number) {
            let (bytes, _) = self.read(segment)?;
            if self.heads_in(&bytes, WalPosition { segment, offset: 0 }).any(|head| head.kind == BatchKind::Records) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Visits all items from the first of `bases` up to the end of the log, without the records of later bases.
    pub fn walk(
        &self,
        bases: &RangeInclusive<u64>,
        visit: &mut dyn FnMut(Item<'_>) -> ControlFlow<()>,
    ) -> Result<WalkEnd, WalkError> {
        let from = *bases.start();
        let mut number = from;
        let (mut bytes, mut file_bytes) = self.read(number)?;
        let Some(mut head) = SegmentHead::decode(&bytes) else {
            return Err(Damage::at(WalPosition { segment: number, offset: 0 }, "the segment's head").into());
        };
        let mut walked = WalkEnd {
            next_batch: head.first_batch,
            previous_checksum: head.previous_checksum,
            next_sequence: head.first_sequence,
            generation: head.generation,
            ..WalkEnd::default()
        };
        let (mut base_index, first_generation) = (Some(0), head.generation);
        loop {
            self.check_head(&head, number, number == from, file_bytes, &walked)?;
            visit_or_stop(visit(Item::Segment(&head)))?;
            walked.segments.push((number, file_bytes));
            walked.end = WalPosition { segment: number, offset: SECTOR_BYTES as u64 };
            let bad = loop {
                match self.batch_at(&bytes, &walked, base_index) {
                    BatchAt::Batch(batch, checksum, body) => {
                        let place = walked.end;
                        visit_or_stop(visit(Item::Batch(place, &batch)))?;
                        if batch.kind == BatchKind::Records || walked.generation == first_generation {
                            for record in Records::new(self.folder, place, &batch, body) {
                                let record = record.expect("`batch_at` has checked all records of the batch");
                                visit_or_stop(visit(Item::Record(record)))?;
                            }
                        }
                        walked.end.offset += batch.disk_bytes();
                        walked.next_batch += 1;
                        walked.previous_checksum = checksum;
                        let count = u64::from(batch.record_count);
                        match batch.kind {
                            BatchKind::Records => walked.next_sequence += count,
                            BatchKind::Base => base_index = base_index.map(|index| index + count),
                            BatchKind::BaseEnd => base_index = None,
                        }
                    }
                    BatchAt::End => break None,
                    // The batch may end in zeros that were left out.
                    BatchAt::Bad { .. } if (bytes.len() as u64) < file_bytes => bytes.resize(file_bytes as usize, 0),
                    BatchAt::Bad { damage, looks_torn } => break Some((damage, looks_torn)),
                }
            };
            match self.head(number + 1)? {
                Some(next) if next.previous_end != walked.end.offset => {
                    let damage = bad.map_or_else(|| Damage::at(walked.end, "a synced batch is gone"), |(bad, _)| bad);
                    return Err(damage.into());
                }
                Some(next) => {
                    if next.is_base && base_index.is_none() {
                        if number >= *bases.end() {
                            return Ok(walked); // the start of an interrupted compaction
                        }
                        (base_index, walked.previous_checksum) = (Some(0), 0);
                        walked.generation += 1;
                        walked.segments.last_mut().expect("it has just been read").1 = walked.end.offset;
                    }
                    number += 1;
                    (bytes, file_bytes) = self.read(number)?;
                    head = next;
                }
                None if base_index.is_some() => {
                    let ends_early = || Damage::at(walked.end, "the compacted start of the log ends early");
                    return Err(bad.map_or_else(ends_early, |(damage, _)| damage).into());
                }
                None if number < *bases.end() => {
                    let gap = WalPosition { segment: number + 1, offset: 0 };
                    return Err(Damage::at(gap, "the segment's head").into());
                }
                None => {
                    walked.torn = self.torn_end(&bytes, walked.end, bad)?;
                    return Ok(walked);
                }
            }
        }
    }

    fn check_head(
        &self,
        head: &SegmentHead,
        number: u64,
        is_first: bool,
        file_bytes: u64,
        walked: &WalkEnd,
    ) -> Result<(), WalkError> {
        let what = if head.folder != self.folder || head.segment != number {
            "the segment belongs to another place or folder"
        } else if file_bytes < head.bytes {
            "the file is shorter than it was made"
        } else if is_first && !head.is_base {
            "the segments before are gone"
        } else if head.generation != walked.generation
            || head.first_batch != walked.next_batch
            || head.first_sequence != walked.next_sequence
            || head.previous_checksum != walked.previous_checksum
        {
            "the segment does not follow the one before"
        } else {
            return Ok(());
        };
        Err(Damage::at(WalPosition { segment: number, offset: 0 }, what).into())
    }

    fn batch_at<'b>(&self, bytes: &'b [u8], walked: &WalkEnd, base_index: Option<u64>) -> BatchAt<'b> {
        let place = walked.end;
        let start = place.offset as usize;
        let Some(sector) = bytes.get(start..start + SECTOR_BYTES) else {
            return BatchAt::End;
        };
        let Some((head, checksum)) = BatchHead::decode(sector, self.folder, place) else {
            if is_zero(sector) {
                return BatchAt::End;
            }
            return BatchAt::Bad { damage: Damage::at(place, "the batch's head"), looks_torn: looks_torn(sector) };
        };
        let (kind_fits, first_sequence) = match (head.kind, base_index) {
            (BatchKind::Records, None) => (true, walked.next_sequence),
            (BatchKind::Base | BatchKind::BaseEnd, Some(index)) => (true, index),
            _ => (false, 0),
        };
        if !kind_fits
            || head.first_sequence != first_sequence
            || head.batch != walked.next_batch
            || head.previous_checksum != walked.previous_checksum
        {
            let damage = Damage::at(place, "the batch does not follow the one before");
            return BatchAt::Bad { damage, looks_torn: false };
        }
        let body_start = start + BATCH_HEAD_BYTES;
        let Some(sectors) = bytes.get(start..start + head.disk_bytes() as usize) else {
            return BatchAt::Bad { damage: Damage::at(place, "the file ends within the batch"), looks_torn: false };
        };
        let body = &bytes[body_start..body_start + head.body_bytes as usize];
        if let Some(at) = Records::new(self.folder, place, &head, body).find_map(Result::err) {
            return BatchAt::Bad { damage: Damage::at(at, "the record's checksum"), looks_torn: looks_torn(sectors) };
        }
        BatchAt::Batch(head, checksum, body)
    }

    /// Decides whether the bytes after `end` are a torn end or damage. `end` is in the last segment that has a head.
    fn torn_end(&self, bytes: &[u8], end: WalPosition, bad: Option<(Damage, bool)>) -> Result<Option<Torn>, WalkError> {
        let rest = &bytes[end.offset as usize..];
        let mut torn_bytes = written_bytes(rest);
        let mut synced = self.last_synced(rest, end);
        let mut not_torn = bad.as_ref().is_some_and(|(_, looks_torn)| !looks_torn);
        for &number in self.numbers.iter().filter(|&&number| number > end.segment) {
            let (later, _) = self.read(number)?;
            let start = WalPosition { segment: number, offset: 0 };
            synced = synced.max(self.last_synced(&later, start));
            torn_bytes += written_bytes(&later);
            let sector = &later[..later.len().min(SECTOR_BYTES)];
            not_torn |= !is_zero(sector) && !looks_torn(sector);
            if SegmentHead::decode(&later).is_some() {
                let gap = WalPosition { segment: end.segment + 1, offset: 0 };
                return Err(Damage::at(gap, "the segment or its head is gone").into());
            }
        }
        if synced > end || not_torn {
            let damage = bad.map_or_else(|| Damage::at(end, "a batch that was synced is gone"), |(damage, _)| damage);
            return Err(damage.into());
        }
        let file = segment_name(end.segment);
        Ok((torn_bytes > 0).then_some(Torn { file, offset: end.offset, bytes: torn_bytes }))
    }

    /// The last place that any intact batch head in `bytes` calls synced.
    fn last_synced(&self, bytes: &[u8], start: WalPosition) -> WalPosition {
        self.heads_in(bytes, start).map(|head| head.synced).max().unwrap_or_default()
    }

    /// All intact batch heads in `bytes`, whether or not they follow each other.
    fn heads_in(&self, bytes: &[u8], start: WalPosition) -> impl Iterator<Item = BatchHead> {
        bytes.as_chunks::<SECTOR_BYTES>().0.iter().enumerate().filter_map(move |(index, sector)| {
            let place = WalPosition { offset: start.offset + (index * SECTOR_BYTES) as u64, ..start };
            Some(BatchHead::decode(sector, self.folder, place)?.0)
        })
    }

    /// The head of segment `number`. `None` if there is no such segment, or if it has no head.
    fn head(&self, number: u64) -> Result<Option<SegmentHead>, OpenError> {
        if self.numbers.binary_search(&number).is_err() {
            return Ok(None);
        }
        let mut sector = [0; SECTOR_BYTES];
        let file = self.disk.open(&segment_name(number)).map_err(|source| self.read_error(number, source))?;
        match file.read_at(0, &mut sector) {
            Ok(()) => Ok(SegmentHead::decode(&sector)),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            Err(error) => Err(self.read_error(number, error)),
        }
    }

    /// The content of a segment without most zeros at its end, and the length of its file. The last segment and the prepared one are mostly
    /// zeros, and many logs may open at once.
    fn read(&self, number: u64) -> Result<(Vec<u8>, u64), OpenError> {
        let read = || {
            let file = self.disk.open(&segment_name(number))?;
            file.forget_cache()?;
            let content = file.read_start(file.bytes_before_zeros()?)?;
            Ok((content, file.bytes()?))
        };
        read().map_err(|source| self.read_error(number, source))
    }

    fn read_error(&self, number: u64, source: io::Error) -> OpenError {
        io_error(self.disk, &format!("read {}", segment_name(number)), source)
    }
}

/// The bytes at a place where a batch may begin.
enum BatchAt<'b> {
    /// A complete batch: its head, the checksum of the head, and its records.
    Batch(BatchHead, u32, &'b [u8]),
    /// Unwritten space.
    End,
    /// A batch that does not pass its checks.
    Bad { damage: Damage, looks_torn: bool },
}

/// Overwrites the torn end that a crash left with zeros, and removes segments that do not belong to the chain.
/// It removes segments behind the end from the newest to the oldest, so that another crash leaves no gap.
pub(super) fn repair(disk: &dyn Disk, segments: &Segments<'_>, walked: &WalkEnd) -> io::Result<()> {
    let behind = segments.numbers.iter().rev().filter(|&&number| number > walked.end.segment);
    let before = segments.numbers.iter().filter(|&&number| number < walked.segments[0].0);
    for &number in behind.chain(before) {
        disk.sync_names()?; // the gap that made it obsolete must be durable first
        disk.remove(&segment_name(number))?;
        disk.sync_names()?;
    }
    let file = disk.open(&segment_name(walked.end.segment))?;
    if walked.torn.is_some() {
        let zeros = vec![0; PREPARE_BYTES];
        let bytes = file.bytes()?;
        let mut offset = walked.end.offset;
        while offset < bytes {
            let part = &zeros[..zeros.len().min((bytes - offset) as usize)];
            file.write_at(offset, part)?;
            offset += part.len() as u64;
        }
    }
    file.sync()
}

/// Whether segment `number` holds nothing but the start of a log without records.
pub(super) fn holds_no_record(disk: &dyn Disk, number: u64) -> io::Result<bool> {
    let first = disk.open(&segment_name(number))?.read_start(3 * SECTOR_BYTES as u64)?;
    // The head of the segment and the end of the empty base take two sectors. A record would be in the third.
    Ok(written_bytes(&first) <= 2 * SECTOR_BYTES as u64)
}

/// The number of bytes up to the last one that is not zero.
pub(super) fn written_bytes(bytes: &[u8]) -> u64 {
    let mut end = bytes.len();
    while end >= SECTOR_BYTES && is_zero(&bytes[end - SECTOR_BYTES..end]) {
        end -= SECTOR_BYTES;
    }
    bytes[..end].iter().rposition(|&byte| byte != 0).map_or(0, |last| last as u64 + 1)
}

fn visit_or_stop(flow: ControlFlow<()>) -> Result<(), WalkError> {
    if flow.is_break() { Err(WalkError::Stopped) } else { Ok(()) }
}
