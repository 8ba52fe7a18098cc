//! The log itself: it writes and syncs batches, starts new segments, and compacts. [`super::Wal`] runs it on a thread of its own.
//!
//! *Compaction* replaces all records by a shorter list with the same result. (1) It writes this list as a *base* at the start of a new
//! *generation* of segments, and syncs it. (2) Only then it *cuts* the log, by removing the segment right before the base and then the
//! others. (3) A base *ahead* has that result only once the processes' own storage has caught up. Its cut waits for that, and records are
//! appended meanwhile. (4) [`super::recover`] starts after the last gap, and leaves out later bases. So it relies on a base only after its cut.
//!
//! Rejected: writing the base when the storage has caught up. It then repeats all records that came meanwhile, and new ones wait for that.
//!
//! *Cost*: one write and one data sync for each batch; one directory sync for each segment, ahead of time.

use std::collections::VecDeque;
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;

use super::Options;
use super::appender::Appender;
use super::disk::Disk;
use super::error::{OpenError, WalError, segment_name};
use super::format::{
    BATCH_HEAD_BYTES, BatchHead, BatchKind, RECORD_HEAD_BYTES, RecordAt, SECTOR_BYTES, SegmentHead, WalPosition,
    seal_records, whole_sectors,
};
use super::identity::{FolderIdentity, Identity, io_error};
use super::migration::{AHEAD_FORMAT, initial, upgraded};
use super::next_segment::{NextSegment, prepare};
use super::obsolete::ObsoleteSegments;
use super::recover::{Item, Segments, Torn, WalkEnd, WalkError, holds_no_record, repair};
use super::write_buffer::{Listed, WriteBuffer};

/// The length of the first segment, in bytes, if the options allow such a length. Later segments have their full length, so they have space
/// for the records that are being written when the disk becomes full.
const FIRST_SEGMENT_BYTES: u64 = 4 << 20;

/// The size of the writes of a base. New records wait until it is written, and each write waits for the disk.
const BASE_WRITE_BYTES: usize = 2 << 20;

/// What was found when a log was opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// The number of records that were read.
    pub record_count: u64,
    /// The sequence number of the next record.
    pub next_sequence: u64,
    /// The torn end that was cut off.
    pub torn: Option<Torn>,
    /// Whether the folder is new.
    pub is_new: bool,
    /// The random number of the folder.
    pub folder: u64,
}

/// An open log. Each [`WalError`] is final: the log must not be used any more. Records that were durable before still are.
pub struct Log {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) identity: FolderIdentity,
    pub(super) options: Options,
    generation: u64,
    /// The segment of the last base that was written since the log was opened, or 0.
    base_segment: u64,
    /// The full segments: number and length.
    sealed: VecDeque<(u64, u64)>,
    appender: Appender,
    /// The end of the last batch that was written.
    end: WalPosition,
    /// The end of the last batch that was synced.
    synced: WalPosition,
    next_batch: u64,
    previous_checksum: u32,
    next_sequence: u64,
    next_segment: NextSegment,
    obsolete: ObsoleteSegments,
    _lock: Box<dyn Send>,
}

impl Log {
    /// Opens or creates the log of `identity`, and passes every record (stream, payload) to `replay`, in order.
    ///
    /// # Errors
    /// See [`OpenError`]. The records that `replay` got must not be used then.
    pub fn open(
        disk: Arc<dyn Disk>,
        identity: &Identity,
        options: Options,
        mut replay: impl FnMut(u64, Bytes),
    ) -> Result<(Self, Recovered), OpenError> {
        let lock = disk.lock().map_err(|source| match source.kind() {
            io::ErrorKind::WouldBlock => OpenError::Locked { folder: disk.display() },
            _ => io_error(&*disk, "lock the folder", source),
        })?;
        let Some(found) = FolderIdentity::read_of(&*disk, options.formats)? else {
            return Self::create(disk, lock, identity, options);
        };
        found.check(identity, &*disk)?;
        let folder = found.folder;
        let segments = Segments::list(&*disk, folder)?;
        let bases = segments.bases(found.format)?;
        let (mut record_count, mut format) = (0, found.format);
        let walked = segments.walk(&bases, &mut |seen| {
            match seen {
                Item::Segment(head) => format = head.format,
                Item::Batch(..) => {}
                Item::Record(RecordAt { stream, payload, .. }) => {
                    record_count += 1;
                    replay(stream, upgraded(options.formats, format, stream, Bytes::copy_from_slice(payload)));
                }
            }
            ControlFlow::Continue(())
        });
        let walked = walked.map_err(|error| match error {
            WalkError::Failed(error) => error,
            WalkError::Stopped => unreachable!("the visitor does not stop"),
        })?;
        let repaired = repair(&*disk, &segments, &walked);
        repaired.map_err(|source| io_error(&*disk, "cut the torn end of the log", source))?;
        let (next_sequence, torn) = (walked.next_sequence, walked.torn.clone());
        let recovered = Recovered { record_count, next_sequence, torn, is_new: false, folder };
        let mut log = Self::after(walked, disk, found, options, lock)?;
        log.prepare_ahead();
        log.migrate(format)?;
        log.obsolete.remove(&log.disk, 0, log.options.prepare_ahead);
        Ok((log, recovered))
    }

    /// Creates the log: first a segment with an empty base, then the identity file, which marks the folder as complete.
    fn create(
        disk: Arc<dyn Disk>,
        lock: Box<dyn Send>,
        identity: &Identity,
        options: Options,
    ) -> Result<(Self, Recovered), OpenError> {
        let folder = options.folder.unwrap_or_else(rand::random);
        let list = Segments::list(&*disk, folder)?;
        // A crash during an earlier attempt leaves the first segments, without records.
        if list.numbers.iter().any(|&number| number > 2) {
            let what = "missing, though there is a log".to_owned();
            return Err(OpenError::Identity { folder: disk.display(), what });
        }
        for &number in &list.numbers {
            let is_empty = holds_no_record(&*disk, number)
                .map_err(|source| io_error(&*disk, &format!("read {}", segment_name(number)), source))?;
            if !is_empty {
                let what = "missing, though there is a log with records".to_owned();
                return Err(OpenError::Identity { folder: disk.display(), what });
            }
        }
        for &number in &list.numbers {
            let name = segment_name(number);
            disk.remove(&name).map_err(|source| io_error(&*disk, &format!("remove {name}"), source))?;
        }
        let first_bytes = options.segment_bytes.min(FIRST_SEGMENT_BYTES);
        let prepared = prepare(&*disk, 1, first_bytes);
        let (_, file_bytes) = prepared.map_err(|source| io_error(&*disk, "make the first segment", source))?;
        let start = WalPosition { segment: 1, offset: 0 };
        let empty = WalkEnd { end: start, next_sequence: 1, segments: vec![(1, file_bytes)], ..WalkEnd::default() };
        let identity = FolderIdentity { identity: identity.clone(), folder, format: initial(options.formats) };
        let mut log = Self::after(empty, disk, identity, options, lock)?;
        log.synced = WalPosition::default(); // not even the head of the segment is there
        let begun = log.begin_base().and_then(|()| log.end_base(0));
        begun.map_err(|error| io_error(&*log.disk, "make the first segment", io::Error::other(error)))?;
        log.identity.write(&*log.disk)?;
        log.prepare_ahead();
        let recovered = Recovered { next_sequence: 1, is_new: true, folder, ..Recovered::default() };
        Ok((log, recovered))
    }

    /// The log that goes on where a walk has ended.
    fn after(
        walked: WalkEnd,
        disk: Arc<dyn Disk>,
        identity: FolderIdentity,
        options: Options,
        lock: Box<dyn Send>,
    ) -> Result<Self, OpenError> {
        let mut sealed = VecDeque::from(walked.segments);
        let (_, file_bytes) = sealed.pop_back().expect("a walk that succeeds has read a segment");
        let name = segment_name(walked.end.segment);
        let opened = disk.open(&name).and_then(|file| Appender::open(file, file_bytes, walked.end.offset));
        let appender = opened.map_err(|source| io_error(&*disk, &format!("open {name}"), source))?;
        Ok(Self {
            disk,
            identity,
            options,
            generation: walked.generation,
            base_segment: 0,
            sealed,
            appender,
            end: walked.end,
            synced: walked.end,
            next_batch: walked.next_batch,
            previous_checksum: walked.previous_checksum,
            next_sequence: walked.next_sequence,
            next_segment: NextSegment::default(),
            obsolete: ObsoleteSegments::default(),
            _lock: lock,
        })
    }

    /// The sequence number of the next record.
    #[must_use]
    pub fn next_sequence(&self) -> u64 {
        self.next_sequence
    }

    /// The bytes in use, without prepared space.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.sealed.iter().map(|&(_, bytes)| bytes).sum::<u64>() + self.end.offset
    }

    /// The sequence number of the last record, which is durable.
    ///
    /// # Panics
    /// If records were written and not synced.
    #[must_use]
    pub fn durable_sequence(&self) -> u64 {
        assert!(self.synced == self.end, "the log would call records durable that it has not synced");
        self.next_sequence - 1
    }

    /// Writes and syncs all records of `buffer`, and leaves it empty. They are durable when this returns without an error.
    pub fn write(&mut self, buffer: &mut WriteBuffer) -> Result<(), WalError> {
        self.write_batches(BatchKind::Records, buffer, self.next_sequence).map(drop)
    }

    /// Writes an empty batch, which records that the last batch was synced. The empty batch itself is not synced. Recovery uses this to
    /// tell damage to the last batch from a torn end.
    pub fn mark_synced(&mut self) -> Result<(), WalError> {
        // At the end of a segment this is not needed: the head of the next segment records the same.
        if self.end.offset + SECTOR_BYTES as u64 > self.appender.file_bytes() {
            return Ok(());
        }
        self.write_batch(BatchKind::Records, &[], &mut |_, _| (), self.next_sequence)
    }

    /// Replaces all records that were written so far by `base` (stream, payload), which must have the same result.
    pub fn compact(&mut self, base: impl IntoIterator<Item = (u64, Bytes)>) -> Result<(), WalError> {
        self.write_base(base)?;
        self.cut()
    }

    /// Writes a `base` that replaces the records before it only at [`Log::cut`]. From now on 0.2.0 refuses the log. Does nothing if the
    /// disk has no space to note that.
    pub fn compact_ahead(&mut self, base: impl IntoIterator<Item = (u64, Bytes)>) -> Result<(), WalError> {
        match self.raise_format(AHEAD_FORMAT) {
            Ok(()) => self.write_base(base),
            Err(error) => match WalError::new("change the format of", self.disk.display(), &error) {
                WalError::Full { .. } => Ok(()),
                error => Err(error),
            },
        }
    }

    /// Takes the segments before the last base out of the log.
    pub fn cut(&mut self) -> Result<(), WalError> {
        let count = self.sealed.partition_point(|&(number, _)| number < self.base_segment);
        let Some((gap, _)) = self.sealed.drain(..count).next_back() else { return Ok(()) };
        ObsoleteSegments::make_gap(&*self.disk, gap).map_err(|error| failed("rename", gap, &error))?;
        self.obsolete.remove(&self.disk, gap, self.options.prepare_ahead);
        Ok(())
    }

    fn write_base(&mut self, base: impl IntoIterator<Item = (u64, Bytes)>) -> Result<(), WalError> {
        self.roll(true, SECTOR_BYTES)?;
        self.begin_base()?;
        let (segment, mut part, mut index) = (self.end.segment, WriteBuffer::default(), 0);
        for (stream, payload) in base {
            part.put(stream, |out| out.share(&payload));
            if part.bytes() >= BASE_WRITE_BYTES.min(self.options.batch_bytes_max) {
                index = self.write_batches(BatchKind::Base, &mut part, index)?;
            }
        }
        index = self.write_batches(BatchKind::Base, &mut part, index)?;
        self.end_base(index)?;
        assert!(self.synced == self.end, "a compaction would remove the old log before the new one is on disk");
        self.base_segment = segment;
        Ok(())
    }

    /// Writes the records of `buffer`, of which the first has the number `next`, and leaves it empty. Returns the number after the last.
    fn write_batches(&mut self, kind: BatchKind, buffer: &mut WriteBuffer, mut next: u64) -> Result<u64, WalError> {
        let (mut records, mut copy) = buffer.records();
        while !records.is_empty() {
            let (batch, rest) = records.split_at(self.batch_len(records));
            self.write_batch(kind, batch, &mut copy, next)?;
            (records, next) = (rest, next + batch.len() as u64);
            if kind == BatchKind::Records {
                self.next_sequence = next;
                self.sync()?;
            }
        }
        drop(copy);
        buffer.clear();
        Ok(next)
    }

    /// Whether the next segment could not be prepared, most likely because the disk is full. The log can still fill its current segment.
    /// Calls of this method repeat the preparation from time to time.
    pub fn is_short_of_space(&mut self) -> bool {
        if self.next_segment.poll(&self.disk) {
            self.prepare_ahead();
        }
        self.next_segment.is_short_of_space()
    }

    /// Whether no preparation of a segment is running or failed, so that [`Log::is_short_of_space`] cannot change by itself.
    #[must_use]
    pub fn is_prepared(&self) -> bool {
        self.next_segment.is_idle()
    }

    /// Syncs everything that was written.
    pub fn sync(&mut self) -> Result<(), WalError> {
        if self.synced != self.end {
            self.appender.sync().map_err(|error| failed("sync", self.end.segment, &error))?;
            self.synced = self.end;
        }
        Ok(())
    }

    /// How many of `records` the next batch has.
    fn batch_len(&self, records: &[Listed]) -> usize {
        let mut bytes = 0;
        let fitting = records.iter().take_while(|(_, length)| {
            bytes += RECORD_HEAD_BYTES + length;
            bytes <= self.options.batch_bytes_max
        });
        fitting.count().max(1)
    }

    fn write_batch(
        &mut self,
        kind: BatchKind,
        records: &[Listed],
        copy: &mut impl FnMut(&[Listed], &mut Vec<u8>),
        first_sequence: u64,
    ) -> Result<(), WalError> {
        let body_bytes: usize = records.iter().map(|(_, length)| RECORD_HEAD_BYTES + length).sum();
        let disk_bytes = whole_sectors(BATCH_HEAD_BYTES + body_bytes);
        if self.end.offset + disk_bytes as u64 > self.appender.file_bytes() {
            self.roll(false, disk_bytes)?;
        }
        let head = BatchHead {
            kind,
            body_bytes: u32::try_from(body_bytes).expect("a batch is one record or within batch_bytes_max"),
            record_count: records.len() as u32,
            batch: self.next_batch,
            first_sequence,
            synced: self.synced,
            previous_checksum: self.previous_checksum,
        };
        let (head, checksum) = head.encode(self.identity.folder, self.end);
        let place = WalPosition { offset: self.end.offset + BATCH_HEAD_BYTES as u64, ..self.end };
        let folder = self.identity.folder;
        self.append(BATCH_HEAD_BYTES + body_bytes, |out| {
            out.extend_from_slice(&head);
            let body_start = out.len();
            copy(records, out);
            seal_records(&mut out[body_start..], folder, place, first_sequence);
        })?;
        self.end.offset += disk_bytes as u64;
        self.next_batch += 1;
        self.previous_checksum = checksum;
        Ok(())
    }

    fn append(&mut self, bytes: usize, fill: impl FnOnce(&mut Vec<u8>)) -> Result<(), WalError> {
        let written = self.appender.append(self.end.offset, bytes, fill, self.options.prepare_ahead);
        written.map_err(|error| failed("write to", self.end.segment, &error))
    }

    pub(super) fn trim(&mut self) {
        self.appender.trim();
    }

    /// Continues in a new segment that has space for `batch_bytes`.
    pub(super) fn roll(&mut self, is_base: bool, batch_bytes: usize) -> Result<(), WalError> {
        self.sync()?;
        let number = self.end.segment + 1;
        let bytes = self.options.segment_bytes.max((SECTOR_BYTES + batch_bytes) as u64);
        let taken = self.next_segment.take(&self.disk, number, bytes);
        let (file, file_bytes) = taken.map_err(|error| failed("make", number, &error))?;
        // The space that a base leaves unused is no growth of the log.
        self.sealed.push_back((self.end.segment, if is_base { self.end.offset } else { self.appender.file_bytes() }));
        self.appender.roll(file, file_bytes);
        let previous_end = self.end.offset;
        self.end = WalPosition { segment: number, offset: 0 };
        if !is_base {
            self.write_head(false, previous_end)?;
        }
        self.prepare_ahead();
        Ok(())
    }

    fn begin_base(&mut self) -> Result<(), WalError> {
        self.generation += 1;
        self.previous_checksum = 0;
        let previous_end = self.synced.offset;
        self.write_head(true, previous_end)
    }

    fn end_base(&mut self, record_count: u64) -> Result<(), WalError> {
        self.write_batch(BatchKind::BaseEnd, &[], &mut |_, _| (), record_count)?;
        self.sync()
    }

    fn write_head(&mut self, is_base: bool, previous_end: u64) -> Result<(), WalError> {
        assert!(self.synced.offset == previous_end, "the head of a segment would call bytes synced that are not");
        let head = SegmentHead {
            format: initial(self.options.formats),
            folder: self.identity.folder,
            segment: self.end.segment,
            bytes: self.appender.file_bytes(),
            generation: self.generation,
            is_base,
            previous_end,
            first_batch: self.next_batch,
            first_sequence: self.next_sequence,
            previous_checksum: self.previous_checksum,
        };
        self.append(SECTOR_BYTES, |out| out.extend_from_slice(&head.encode()))?;
        self.end.offset = SECTOR_BYTES as u64;
        Ok(())
    }

    fn prepare_ahead(&mut self) {
        if self.options.prepare_ahead {
            self.next_segment.prepare_ahead(&self.disk, self.end.segment + 1, self.options.segment_bytes);
        }
    }
}

fn failed(doing: &'static str, segment: u64, error: &io::Error) -> WalError {
    WalError::new(doing, segment_name(segment), error)
}
