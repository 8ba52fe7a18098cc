//! The write buffer: records that wait to be written to the log.

use super::format::put_record;

/// Encoded records, in the order of their sequence numbers.
#[derive(Default)]
pub struct WriteBuffer {
    /// The records, as [`put_record`] makes them.
    pub bytes: Vec<u8>,
    /// The number of records.
    pub count: u64,
}

impl WriteBuffer {
    /// Adds a record. `write` appends its payload.
    pub fn put(&mut self, stream: u64, write: impl FnOnce(&mut Vec<u8>)) {
        put_record(&mut self.bytes, stream, write);
        self.count += 1;
    }

    /// Moves the records of `other` to the end of this buffer.
    pub fn append(&mut self, other: &mut Self) {
        if self.bytes.is_empty() {
            std::mem::swap(&mut self.bytes, &mut other.bytes);
        } else {
            self.bytes.extend_from_slice(&other.bytes);
        }
        other.bytes.clear();
        self.count += std::mem::take(&mut other.count);
    }
}
