//! Frames: `magic, version, kind, length, checksum, payload`.
//!
//! The length is checked against a bound before anything is allocated. The checksum (CRC-32C) covers the header and the payload.

use alloc::vec::Vec;

use crc_fast::{CrcAlgorithm, Digest};

use super::{DecodeError, Writer, Written};

/// The version of the wire format that this build speaks.
pub const WIRE_VERSION: u8 = 1;

/// The largest payload of a frame. Larger ones are refused before they are read.
pub const FRAME_BYTES_MAX: usize = 64 << 20;

/// The bytes of a frame before its payload.
pub const HEADER_BYTES: usize = 12;

const MAGIC: [u8; 2] = *b"Qr";

/// A frame's header. Reading it checks everything but the checksum, which covers the payload too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// What the payload is. Each kind of stream or file has its own numbers.
    pub kind: u8,
    /// The length of the payload.
    pub payload_bytes: usize,
    checksum: u32,
}

impl Header {
    /// Reads a header.
    ///
    /// # Errors
    /// When the bytes are too few, not ours, of another version, or announce more than [`FRAME_BYTES_MAX`].
    pub fn read(bytes: &[u8]) -> Result<Self, DecodeError> {
        let head: &[u8; HEADER_BYTES] = bytes.first_chunk().ok_or(DecodeError::Short)?;
        if head[..2] != MAGIC {
            return Err(DecodeError::NotOurs);
        }
        if head[2] != WIRE_VERSION {
            return Err(DecodeError::Version { found: head[2] });
        }
        let length = u32::from_le_bytes([head[4], head[5], head[6], head[7]]);
        if length as usize > FRAME_BYTES_MAX {
            return Err(DecodeError::TooLong { length: length.into(), bound: FRAME_BYTES_MAX as u64 });
        }
        let checksum = u32::from_le_bytes([head[8], head[9], head[10], head[11]]);
        Ok(Self { kind: head[3], payload_bytes: length as usize, checksum })
    }

    /// Checks `payload` against the header.
    ///
    /// # Errors
    /// When it is not what was written.
    pub fn check(&self, payload: &[u8]) -> Result<(), DecodeError> {
        if payload.len() != self.payload_bytes
            || frame_checksum(self.kind, payload.len(), checksum(payload)) != self.checksum
        {
            return Err(DecodeError::Checksum);
        }
        Ok(())
    }
}

impl Writer {
    /// Appends a frame around the payload that `write` appends.
    ///
    /// # Panics
    /// If the payload is larger than [`FRAME_BYTES_MAX`]; callers bound what they write.
    pub fn frame(&mut self, kind: u8, write: impl FnOnce(&mut Self)) {
        self.extend_from_slice(&[MAGIC[0], MAGIC[1], WIRE_VERSION, kind]);
        let numbers = self.written();
        self.extend_from_slice(&[0; 8]);
        let payload = self.written();
        write(self);
        self.end_frame(kind, numbers, payload);
    }

    fn end_frame(&mut self, kind: u8, numbers: Written, payload: Written) {
        let payload_bytes = self.len() - payload.bytes();
        assert!(payload_bytes <= FRAME_BYTES_MAX, "a frame's payload is bounded by its writer");
        let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
        self.parts_after(payload).for_each(|part| digest.update(part));
        let checksum = frame_checksum(kind, payload_bytes, digest.finalize() as u32);
        self.overwrite(numbers, [payload_bytes as u32, checksum].map(u32::to_le_bytes).as_flattened());
    }
}

/// [`Writer::frame`] for a vector.
pub fn put_frame(kind: u8, out: &mut Vec<u8>, write: impl FnOnce(&mut Writer)) {
    Writer::onto(out, |out| out.frame(kind, write));
}

fn frame_checksum(kind: u8, payload_bytes: usize, payload_checksum: u32) -> u32 {
    let length = (payload_bytes as u32).to_le_bytes();
    let head = [WIRE_VERSION, kind, length[0], length[1], length[2], length[3]];
    payload_checksum ^ checksum(&head).rotate_left(7)
}

/// CRC-32C of `bytes`.
#[must_use]
pub fn checksum(bytes: &[u8]) -> u32 {
    crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, bytes) as u32
}
