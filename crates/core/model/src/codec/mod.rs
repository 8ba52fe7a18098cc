//! The codec: how records and messages become bytes, and how bytes that this build cannot read are refused.
//!
//! | part | what it has |
//! |------|-------------|
//! | [`Wire`] | a value that has bytes |
//! | `writer` | where values are encoded to, without a copy of long byte strings |
//! | `values` | the bytes of numbers, texts, lists and maps |
//! | `derive` | [`wire_struct!`](crate::wire_struct) and [`wire_enum!`](crate::wire_enum), which write `Wire` for structs and enums |
//! | `frame` | frames: a length and a checksum around a payload |
//!
//! The codec guesses nothing. It refuses a version, a kind or an enum's tag that it does not know, with an error that names what it found.

mod derive;
mod frame;
#[cfg(test)]
mod tests;
mod values;
mod writer;

use alloc::vec::Vec;
use core::fmt;

use bytes::{Buf, Bytes};
pub use frame::{FRAME_BYTES_MAX, HEADER_BYTES, Header, WIRE_VERSION, checksum, put_frame};
pub use values::{COUNT_MAX, decode_count, put_varint};
pub use writer::{Writer, Written};

/// Why bytes were refused. They changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes end early. On a stream, more may follow; in a file, this is the torn end.
    #[error("the bytes end early")]
    Short,
    /// Bytes follow where the value should have ended.
    #[error("{count} bytes follow where the value should end")]
    Trailing {
        /// How many.
        count: usize,
    },
    /// The frame does not begin as ours do: another protocol speaks.
    #[error("not a Quorate frame: another protocol speaks on this port or file")]
    NotOurs,
    /// The frame has another version than this build speaks.
    #[error("wire version {found}, but this build speaks version {WIRE_VERSION}: upgrade the older side")]
    Version {
        /// The version found.
        found: u8,
    },
    /// This build does not know the value of the enum `what`.
    #[error("unknown {what} {value}: it was written by a newer build")]
    Unknown {
        /// Which enum.
        what: &'static str,
        /// The value found.
        value: u64,
    },
    /// The checksum does not match: the bytes were damaged.
    #[error("the checksum does not fit: the bytes were damaged")]
    Checksum,
    /// A length is beyond its bound.
    #[error("length {length} is beyond the bound of {bound}")]
    TooLong {
        /// The length found.
        length: u64,
        /// The bound.
        bound: u64,
    },
    /// A text is not UTF-8, or a number does not fit its type.
    #[error("malformed {0}")]
    Malformed(&'static str),
}

/// A value that has one encoding. Decoding what was encoded gives the same value back.
pub trait Wire: Sized {
    /// Appends the encoding to `out`.
    fn encode(&self, out: &mut Writer);

    /// Takes one value from the front of `input`.
    ///
    /// # Errors
    /// When the bytes are not the encoding of a value; `input` is then somewhere inside them.
    fn decode(input: &mut Reader) -> Result<Self, DecodeError>;

    /// Whether this is a message that must not wait behind others. Such messages are small and rare, and useless when they
    /// are late: a request to renew a lease is one.
    fn is_urgent(&self) -> bool {
        false
    }

    /// The encoding as bytes of its own.
    fn to_bytes(&self) -> Bytes {
        let mut out = Vec::new();
        Writer::onto(&mut out, |out| self.encode(out));
        Bytes::from(out)
    }

    /// The value that `bytes` encode, all of them.
    ///
    /// # Errors
    /// When they encode no value, or more than one.
    fn from_bytes(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(bytes);
        let value = Self::decode(&mut reader)?;
        reader.end()?;
        Ok(value)
    }
}

/// Bytes to decode from. Decoded byte strings are slices of these bytes, not copies.
#[derive(Clone, Debug)]
pub struct Reader {
    bytes: Bytes,
    /// How many values that may hold values of their own kind are being read.
    depth: usize,
}

impl Reader {
    /// A reader of `bytes`.
    #[must_use]
    pub fn new(bytes: Bytes) -> Self {
        Self { bytes, depth: 0 }
    }

    /// How many bytes are left.
    #[must_use]
    pub fn left(&self) -> usize {
        self.bytes.len()
    }

    /// The next byte, without taking it.
    #[must_use]
    pub fn peek(&self) -> Option<u8> {
        self.bytes.first().copied()
    }

    /// Takes one byte.
    ///
    /// # Errors
    /// When none is left.
    #[inline]
    pub fn byte(&mut self) -> Result<u8, DecodeError> {
        let byte = *self.bytes.first().ok_or(DecodeError::Short)?;
        self.bytes.advance(1);
        Ok(byte)
    }

    /// Takes `length` bytes.
    ///
    /// # Errors
    /// When fewer are left.
    #[inline]
    pub fn take(&mut self, length: usize) -> Result<Bytes, DecodeError> {
        if length > self.bytes.len() {
            return Err(DecodeError::Short);
        }
        Ok(self.bytes.split_to(length))
    }

    /// Takes `LENGTH` bytes.
    ///
    /// # Errors
    /// When fewer are left.
    pub fn array<const LENGTH: usize>(&mut self) -> Result<[u8; LENGTH], DecodeError> {
        let bytes = *self.bytes.first_chunk().ok_or(DecodeError::Short)?;
        self.bytes.advance(LENGTH);
        Ok(bytes)
    }

    /// Takes an unsigned number of up to ten bytes, seven bits each (LEB128).
    ///
    /// # Errors
    /// When the bytes end early or the number does not fit 64 bits.
    #[inline]
    pub fn varint(&mut self) -> Result<u64, DecodeError> {
        let mut value = 0_u64;
        for (index, &byte) in self.bytes.iter().enumerate().take(10) {
            if index == 9 && byte > 1 {
                return Err(DecodeError::Malformed("number"));
            }
            value |= u64::from(byte & 0x7f) << (7 * index);
            if byte & 0x80 == 0 {
                self.bytes.advance(index + 1);
                return Ok(value);
            }
        }
        if self.bytes.len() >= 10 { Err(DecodeError::Malformed("number")) } else { Err(DecodeError::Short) }
    }

    /// Takes a value of a kind that may hold values of the same kind. At most `depth_max` of them may be within each other: without a
    /// bound, a few hostile megabytes would exhaust the stack.
    ///
    /// # Errors
    /// When they are deeper, or the bytes are not the encoding of a value.
    pub fn nested<T: Wire>(&mut self, depth_max: usize) -> Result<T, DecodeError> {
        if self.depth == depth_max {
            return Err(DecodeError::TooLong { length: depth_max as u64 + 1, bound: depth_max as u64 });
        }
        self.depth += 1;
        let value = T::decode(self);
        self.depth -= 1;
        value
    }

    /// Checks that nothing is left.
    ///
    /// # Errors
    /// When something is.
    pub fn end(&self) -> Result<(), DecodeError> {
        if self.bytes.is_empty() { Ok(()) } else { Err(DecodeError::Trailing { count: self.bytes.len() }) }
    }
}

/// Asserts that `value` has the bytes that these hexadecimal digits are, and that they are read as the same value. For tests that pin a
/// format which disks and other releases hold.
///
/// # Panics
/// If one of both is not so.
pub fn assert_bytes<T: Wire + fmt::Debug>(value: &T, digits: &str) {
    let bytes = value.to_bytes();
    assert_eq!(alloc::format!("{bytes:x}"), digits, "{value:?}");
    let decoded = T::from_bytes(bytes.clone());
    assert_eq!(decoded.map(|decoded| decoded.to_bytes()), Ok(bytes), "{value:?}");
}
