//! A record: one version of a key, or its tombstone, as the table has it.
//!
//! `tag, revision, index, [create, version, lease], [previous place], depth, value`. Numbers are LEB128, and older revisions are stored as
//! differences, so a version has about 12 bytes before its value. The value is the rest, and reading it copies nothing.
//!
//! Each record has the place of the one before it, so the history of a key is a linked list that begins at the newest record. `depth` is
//! the length of this list. Every [`MILESTONE_EVERY`]th record also has a milestone, which is stored by key and revision. So reading an old
//! revision takes one search and a bounded number of steps, however often the key was written.

use alloc::vec::Vec;

use bytes::Bytes;
use quorate_model::codec::put_varint;
use quorate_model::{DecodeError, Reader, Wire, Writer};

use super::command::{KeyValue, LeaseId, Revision};
use super::layout::Place;
use super::table::{Head, Table};

/// How many records of a key's history lie between two milestones.
pub(crate) const MILESTONE_EVERY: u64 = 16;

const TOMBSTONE: u8 = 1;
const HAS_PREVIOUS: u8 = 2;
const TAGS: u8 = TOMBSTONE | HAS_PREVIOUS;

/// One version of a key, or its tombstone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Record<V = Bytes> {
    pub place: Place,
    pub previous: Option<Place>,
    /// The length of the history from this record back, itself included.
    pub depth: u64,
    /// `None` in a tombstone.
    pub version: Option<Version<V>>,
}

/// A record with only the length of its value. Reading it costs the same for any length.
pub(crate) type Summary = Record<usize>;

/// The content of a version.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Version<V = Bytes> {
    pub create: Revision,
    pub number: u64,
    pub lease: LeaseId,
    pub value: V,
}

impl<V> Record<V> {
    pub fn is_milestone(&self) -> bool {
        self.depth.is_multiple_of(MILESTONE_EVERY)
    }

    /// The lease of the version; 0 for a tombstone.
    pub fn lease(&self) -> LeaseId {
        self.version.as_ref().map_or(LeaseId(0), |version| version.lease)
    }
}

impl Summary {
    /// The length of the value; 0 for a tombstone.
    pub fn value_bytes(&self) -> usize {
        self.version.as_ref().map_or(0, |version| version.value)
    }
}

impl Record {
    /// The length of the value; 0 for a tombstone.
    pub fn value_bytes(&self) -> usize {
        self.version.as_ref().map_or(0, |version| version.value.len())
    }

    pub fn summary(&self) -> Summary {
        let version = self.version.as_ref().map(|&Version { create, number, lease, ref value }| Version {
            create,
            number,
            lease,
            value: value.len(),
        });
        Summary { place: self.place, previous: self.previous, depth: self.depth, version }
    }

    /// The tombstone that replaces this record if the key is deleted at `place`.
    pub fn tombstone(self, place: Place) -> Self {
        Self { place, previous: Some(self.place), depth: self.depth + 1, version: None }
    }

    /// The version as clients see it; `None` for a tombstone.
    pub fn key_value(self, key: Bytes) -> Option<KeyValue> {
        let version = self.version?;
        Some(KeyValue {
            key,
            create_revision: version.create,
            mod_revision: self.place.revision,
            version: version.number,
            value: version.value,
            lease: version.lease,
        })
    }

    pub fn to_bytes(&self) -> Bytes {
        let value: &[u8] = self.version.as_ref().map_or(&[], |version| &version.value);
        let mut bytes = Vec::with_capacity(self.head_bytes() + value.len());
        let tag = if self.version.is_none() { TOMBSTONE } else { 0 };
        bytes.push(tag | if self.previous.is_some() { HAS_PREVIOUS } else { 0 });
        Writer::onto(&mut bytes, |out| self.numbers(|number| put_varint(number, out)));
        bytes.extend_from_slice(value);
        Bytes::from(bytes)
    }

    fn head_bytes(&self) -> usize {
        let mut bytes = 1;
        self.numbers(|number| bytes += (u64::BITS - (number | 1).leading_zeros()).div_ceil(7) as usize);
        bytes
    }

    /// The numbers before the value, in order.
    fn numbers(&self, mut number: impl FnMut(u64)) {
        let Place { revision, index } = self.place;
        number(revision.0);
        number(index.into());
        if let Some(version) = &self.version {
            number(revision.0 - version.create.0);
            number(version.number);
            let lease = version.lease.0;
            number(((lease << 1) ^ (lease >> 63)) as u64); // zigzag, as `Wire` reads an `i64`
        }
        if let Some(previous) = self.previous {
            number(revision.0 - previous.revision.0);
            number(previous.index.into());
        }
        number(self.depth);
    }

    /// The record in `bytes` from our own table.
    pub fn of(bytes: Bytes) -> Self {
        Self::decode(bytes).expect("entries of the table are valid, and those from a disk were verified")
    }

    /// The place of the record in `bytes` from our own table.
    pub fn place_of(bytes: &Bytes) -> Place {
        let mut input = Reader::new(bytes.clone());
        let place = input.byte().and_then(|_| place(&mut input));
        place.expect("entries of the table are valid, and those from a disk were verified")
    }

    /// Decodes a record.
    ///
    /// # Errors
    /// When the bytes are no record.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut input = Reader::new(bytes);
        let tag = input.byte()?;
        if tag & !TAGS != 0 {
            return Err(DecodeError::Unknown { what: "record tag", value: tag.into() });
        }
        let place = place(&mut input)?;
        let before = |distance: u64| place.revision.0.checked_sub(distance).map(Revision);
        let mut version = None;
        if tag & TOMBSTONE == 0 {
            let create = before(input.varint()?).ok_or(DecodeError::Malformed("creating revision"))?;
            let number = input.varint()?;
            version = Some(Version { create, number, lease: LeaseId(i64::decode(&mut input)?), value: Bytes::new() });
        }
        let mut previous = None;
        if tag & HAS_PREVIOUS != 0 {
            let revision = before(input.varint()?).ok_or(DecodeError::Malformed("previous revision"))?;
            previous = Some(Place { revision, index: index(&mut input)? });
        }
        let depth = input.varint()?;
        if let Some(version) = &mut version {
            version.value = input.take(input.left())?;
        }
        input.end()?;
        Ok(Self { place, previous, depth, version })
    }
}

/// How much is read of the records in a table: all their [`Bytes`], or only the [`Head`].
pub(crate) trait Reading: Sized {
    fn at(table: &impl Table, at: &[u8]) -> Option<Self>;

    fn between(table: &impl Table, from: &[u8], end: &[u8]) -> impl Iterator<Item = (Bytes, Self)>;

    fn summary(&self) -> Summary;
}

impl Reading for Bytes {
    fn at(table: &impl Table, at: &[u8]) -> Option<Self> {
        table.get(at)
    }

    fn between(table: &impl Table, from: &[u8], end: &[u8]) -> impl Iterator<Item = (Bytes, Self)> {
        table.range(from, Some(end))
    }

    fn summary(&self) -> Summary {
        Record::of(self.clone()).summary()
    }
}

impl Head {
    /// The shortest head of `value`. `None` if that is no record.
    #[must_use]
    pub fn of_record(value: &Bytes) -> Option<Self> {
        let numbers_bytes = value.len() - Record::decode(value.clone()).ok()?.value_bytes();
        Some(Self { len: value.len(), start: value.slice(..numbers_bytes) })
    }
}

impl Reading for Head {
    fn at(table: &impl Table, at: &[u8]) -> Option<Self> {
        table.head(at)
    }

    fn between(table: &impl Table, from: &[u8], end: &[u8]) -> impl Iterator<Item = (Bytes, Self)> {
        table.heads(from, Some(end))
    }

    fn summary(&self) -> Summary {
        let mut summary = self.start.summary();
        summary.version.iter_mut().for_each(|version| version.value += self.len - self.start.len());
        summary
    }
}

fn place(input: &mut Reader) -> Result<Place, DecodeError> {
    Ok(Place { revision: Revision(input.varint()?), index: index(input)? })
}

fn index(input: &mut Reader) -> Result<u32, DecodeError> {
    u32::try_from(input.varint()?).map_err(|_| DecodeError::Malformed("index of a change"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_reads_back_as_it_was_written() {
        let place = |revision, index| Place { revision: Revision(revision), index };
        let version =
            Version { create: Revision(3), number: 9, lease: LeaseId(-4), value: Bytes::from_static(b"the value") };
        let records = [
            Record { place: place(12, 700), previous: Some(place(9, 1)), depth: 16, version: Some(version.clone()) },
            Record { place: place(3, 0), previous: None, depth: 1, version: Some(version) },
            Record { place: place(u64::MAX, u32::MAX), previous: Some(place(1, 0)), depth: 2, version: None },
        ];
        for record in records {
            let bytes = record.to_bytes();
            let value_bytes = record.version.as_ref().map_or(0, |version| version.value.len());
            assert_eq!(record.head_bytes() + value_bytes, bytes.len(), "memory was asked for that is not used");
            assert_eq!(Record::decode(bytes.clone()), Ok(record));
            for length in 0..bytes.len().min(6) {
                assert!(Record::decode(bytes.slice(..length)).is_err(), "a cut head was read");
            }
        }
        assert!(Record::decode(Bytes::from_static(&[4, 1, 1])).is_err(), "an unknown tag was read");
    }
}
