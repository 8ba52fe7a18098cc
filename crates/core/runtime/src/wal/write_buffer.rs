//! The write buffer: records that wait to be written to the log. Their long values are not copied before that.

use quorate_model::Writer;

use super::format::{PAYLOAD_BYTES_MAX, RECORD_HEAD_BYTES, put_record_head};
use crate::buffer::Trim;

/// A record's stream, and the length of its payload.
pub(super) type Listed = (u64, usize);

/// Encoded records, in the order of their sequence numbers.
#[derive(Default)]
pub struct WriteBuffer {
    records: Vec<Listed>,
    payloads: Writer,
}

impl WriteBuffer {
    /// Adds a record. `write` appends its payload.
    ///
    /// # Panics
    /// If the payload is larger than [`PAYLOAD_BYTES_MAX`].
    pub fn put(&mut self, stream: u64, write: impl FnOnce(&mut Writer)) {
        let start = self.payloads.len();
        write(&mut self.payloads);
        let length = self.payloads.len() - start;
        assert!(
            length <= PAYLOAD_BYTES_MAX,
            "a record of {length} bytes is too large: the process that appends it must limit its size"
        );
        self.records.push((stream, length));
    }

    /// The number of records.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.records.len() as u64
    }

    /// Their size in the log.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.records.len() * RECORD_HEAD_BYTES + self.payloads.len()
    }

    /// Moves the records of `other` to the end of this buffer.
    pub fn append(&mut self, other: &mut Self) {
        self.records.append(&mut other.records);
        self.payloads.append(&mut other.payloads);
    }

    pub(super) fn clear(&mut self) {
        self.records.clear();
        self.payloads.clear();
    }

    /// The records, and a function that copies the next few of them to the end of a batch.
    pub(super) fn records(&self) -> (&[Listed], impl FnMut(&[Listed], &mut Vec<u8>)) {
        let (mut parts, mut part) = (self.payloads.parts(), &[][..]);
        let copy = move |records: &[Listed], out: &mut Vec<u8>| {
            for &(stream, length) in records {
                put_record_head(out, stream, length);
                let end = out.len() + length;
                while out.len() < end {
                    if part.is_empty() {
                        part = parts.next().expect("the payloads have the lengths that are listed");
                    }
                    let (copied, rest) = part.split_at(part.len().min(end - out.len()));
                    out.extend_from_slice(copied);
                    part = rest;
                }
            }
        };
        (&self.records, copy)
    }
}

impl Trim for WriteBuffer {
    fn trim(&mut self) {
        self.records.trim();
        self.payloads.trim();
    }
}
