//! Reads a log without opening it: all segments, batches and records, up to the end or to the first damage. This changes and locks nothing,
//! so the node must be stopped, or the log must be a copy.

use std::ops::ControlFlow;

use super::disk::Disk;
use super::error::{Damage, OpenError, segment_name};
use super::format::{BatchKind, Place};
use super::identity::{FolderIdentity, io_error};
use super::recover::{Item, Segments, Torn, WalkError};

/// One item of a log.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(tag = "row", rename_all = "snake_case")]
pub enum Row {
    /// A segment begins.
    Segment {
        /// The file of the segment.
        file: String,
        /// The number of compactions before this segment.
        generation: u64,
        /// Whether the generation begins here.
        is_base: bool,
        /// The sequence number of the first record that does not belong to the base.
        first_sequence: u64,
    },
    /// A batch begins.
    Batch {
        /// Where the batch begins.
        place: Place,
        /// The kind of the batch.
        kind: BatchKind,
        /// The number of the batch.
        batch: u64,
        /// The number of its records.
        record_count: u32,
        /// The size of its records, in bytes.
        body_bytes: u32,
        /// When the batch was written, the log was synced up to this place.
        synced: Place,
    },
    /// A record.
    Record {
        /// Where the record begins.
        place: Place,
        /// Its sequence number, or its index in the base.
        sequence: u64,
        /// The stream of the process that appended it.
        stream: u64,
        /// The size of its payload, in bytes.
        payload_bytes: usize,
    },
}

/// The result of reading a whole log.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Verdict {
    /// The cluster that the folder belongs to.
    pub cluster: String,
    /// The node that the folder belongs to.
    pub node: u32,
    /// The number of segments in use.
    pub segment_count: u64,
    /// The number of intact batches.
    pub batch_count: u64,
    /// The number of intact records.
    pub record_count: u64,
    /// The size of their payloads, in bytes.
    pub payload_bytes: u64,
    /// The torn end. This is normal after a crash, and the node cuts it off when it starts.
    pub torn: Option<Torn>,
    /// The first damage. A node refuses to start with such a log.
    pub damage: Option<Damage>,
}

/// A function that gets each item, with the payload if the item is a record. It can stop the walk.
pub type Visit<'v> = dyn FnMut(Row, Option<&[u8]>) -> ControlFlow<()> + 'v;

/// Passes the items of the log in `disk` to `visit`, until it stops, and returns the result of the check.
///
/// # Errors
/// If the identity file cannot be read, or if the disk fails. Damage is not an error here, but a part of the result.
pub fn inspect(disk: &dyn Disk, visit: &mut Visit<'_>) -> Result<Verdict, OpenError> {
    let missing = || OpenError::Identity { folder: disk.display(), what: "missing: this is no log folder".to_owned() };
    let identity = FolderIdentity::read(disk)?.ok_or_else(missing)?;
    let mut verdict = Verdict {
        cluster: identity.identity.cluster,
        node: identity.identity.node.0,
        segment_count: 0,
        batch_count: 0,
        record_count: 0,
        payload_bytes: 0,
        torn: None,
        damage: None,
    };
    let segments = Segments::list(disk, identity.folder).map_err(|source| io_error(disk, "list the files", source))?;
    let base = segments.base();
    let walked = match base {
        Ok(Some(base)) => segments.walk(base, &mut |seen| visit_row(&seen, &mut verdict, visit)),
        Ok(None) => {
            let first = Place { segment: segments.numbers.first().copied().unwrap_or(1), offset: 0 };
            Err(WalkError::Damage(Damage::at(first, "no segment with a compacted start is there")))
        }
        Err(error) => Err(error),
    };
    match walked {
        Ok(walked) => verdict.torn = walked.torn,
        Err(WalkError::Damage(damage)) => verdict.damage = Some(damage),
        Err(WalkError::Io(doing, source)) => return Err(io_error(disk, &doing, source)),
        Err(WalkError::Stopped) => {}
    }
    Ok(verdict)
}

/// Checks the log in `disk`.
///
/// # Errors
/// As [`inspect`].
pub fn verify(disk: &dyn Disk) -> Result<Verdict, OpenError> {
    inspect(disk, &mut |_, _| ControlFlow::Continue(()))
}

fn visit_row(seen: &Item<'_>, verdict: &mut Verdict, visit: &mut Visit<'_>) -> ControlFlow<()> {
    match seen {
        Item::Segment(head) => {
            verdict.segment_count += 1;
            let row = Row::Segment {
                file: segment_name(head.segment),
                generation: head.generation,
                is_base: head.is_base,
                first_sequence: head.first_sequence,
            };
            visit(row, None)
        }
        Item::Batch(place, head) => {
            verdict.batch_count += 1;
            let row = Row::Batch {
                place: *place,
                kind: head.kind,
                batch: head.batch,
                record_count: head.record_count,
                body_bytes: head.body_bytes,
                synced: head.synced,
            };
            visit(row, None)
        }
        Item::Record(_, record) => {
            verdict.record_count += 1;
            verdict.payload_bytes += record.payload.len() as u64;
            let row = Row::Record {
                place: record.place,
                sequence: record.sequence,
                stream: record.stream,
                payload_bytes: record.payload.len(),
            };
            visit(row, Some(record.payload))
        }
    }
}
