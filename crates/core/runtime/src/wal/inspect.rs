//! Reads a log without opening it: all segments, batches and records, up to the end or to the first damage. This changes and locks nothing,
//! so the node must be stopped, or the log must be a copy.

use std::ops::ControlFlow;

use super::disk::Disk;
use super::error::{Damage, OpenError, segment_name};
use super::format::{BatchHead, BatchKind, RecordAt, SegmentHead, WalPosition};
use super::identity::FolderIdentity;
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
        place: WalPosition,
        /// The kind of the batch.
        kind: BatchKind,
        /// The number of the batch.
        batch: u64,
        /// The number of its records.
        record_count: u32,
        /// The size of its records, in bytes.
        body_bytes: u32,
        /// When the batch was written, the log was synced up to this place.
        synced: WalPosition,
    },
    /// A record.
    Record {
        /// Where the record begins.
        place: WalPosition,
        /// Its sequence number, or its index in the base.
        sequence: u64,
        /// The stream of the process that appended it.
        stream: u64,
        /// The size of its payload, in bytes.
        payload_bytes: usize,
    },
}

/// The result of reading a whole log.
#[derive(Clone, Debug, PartialEq, Eq, Default, serde::Serialize)]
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
    let FolderIdentity { identity, folder, format } = FolderIdentity::read(disk)?.ok_or_else(missing)?;
    let mut verdict = Verdict { cluster: identity.cluster, node: identity.node.0, ..Verdict::default() };
    let segments = Segments::list(disk, folder)?;
    let bases = segments.bases(format).map_err(WalkError::Failed);
    match bases.and_then(|bases| segments.walk(&bases, &mut |seen| visit_row(&seen, &mut verdict, visit))) {
        Ok(walked) => verdict.torn = walked.torn,
        Err(WalkError::Failed(OpenError::Damaged(damage))) => verdict.damage = Some(damage),
        Err(WalkError::Failed(error)) => return Err(error),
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
    match *seen {
        Item::Segment(&SegmentHead { segment, generation, is_base, first_sequence, .. }) => {
            verdict.segment_count += 1;
            visit(Row::Segment { file: segment_name(segment), generation, is_base, first_sequence }, None)
        }
        Item::Batch(place, &BatchHead { kind, batch, record_count, body_bytes, synced, .. }) => {
            verdict.batch_count += 1;
            visit(Row::Batch { place, kind, batch, record_count, body_bytes, synced }, None)
        }
        Item::Record(RecordAt { place, sequence, stream, payload }) => {
            verdict.record_count += 1;
            verdict.payload_bytes += payload.len() as u64;
            visit(Row::Record { place, sequence, stream, payload_bytes: payload.len() }, Some(payload))
        }
    }
}
