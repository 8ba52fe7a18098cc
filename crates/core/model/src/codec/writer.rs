//! Where values are encoded to. A long byte string is not copied: the writer keeps it, and its place among the other bytes.

use alloc::vec::Vec;
use core::iter::once;

use bytes::Bytes;

/// A shorter byte string is copied, which costs less than sharing it and writing it as a part of its own.
const SHARED_BYTES_MIN: usize = 2 << 10;

/// Encoded bytes.
#[derive(Debug, Default)]
pub struct Writer {
    own: Vec<u8>,
    /// The long byte strings, each with the number of own bytes before it.
    shared: Vec<(usize, Bytes)>,
    shared_bytes: usize,
    /// Whether long byte strings are copied too.
    is_flat: bool,
}

/// What a [`Writer`] had at some time.
#[derive(Clone, Copy, Debug, Default)]
pub struct Written {
    own_bytes: usize,
    shared_count: usize,
    shared_bytes: usize,
}

impl Written {
    /// How many bytes that were.
    #[must_use]
    pub fn bytes(self) -> usize {
        self.own_bytes + self.shared_bytes
    }
}

impl Writer {
    /// Appends to `out` what `write` writes, with a copy of each byte string.
    pub fn onto(out: &mut Vec<u8>, write: impl FnOnce(&mut Self)) {
        let mut writer = Self { own: core::mem::take(out), is_flat: true, ..Self::default() };
        write(&mut writer);
        *out = writer.own;
    }

    /// How many bytes it has.
    #[must_use]
    pub fn len(&self) -> usize {
        self.own.len() + self.shared_bytes
    }

    /// Whether it has none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The memory that it has taken, without the byte strings that it shares.
    #[must_use]
    pub fn capacity(&self) -> usize {
        self.own.capacity() + self.shared.capacity() * size_of::<(usize, Bytes)>()
    }

    /// Appends a byte.
    #[inline]
    pub fn push(&mut self, byte: u8) {
        self.own.push(byte);
    }

    /// Appends a copy of `bytes`.
    #[inline]
    pub fn extend_from_slice(&mut self, bytes: &[u8]) {
        self.own.extend_from_slice(bytes);
    }

    /// Appends `bytes`, without a copy if they are long.
    pub fn share(&mut self, bytes: &Bytes) {
        if self.is_flat || bytes.len() < SHARED_BYTES_MIN {
            return self.extend_from_slice(bytes);
        }
        self.shared.push((self.own.len(), bytes.clone()));
        self.shared_bytes += bytes.len();
    }

    /// Moves all bytes of `other` to the end. If there were none here, `other` gets this writer's memory.
    pub fn append(&mut self, other: &mut Self) {
        if self.is_empty() {
            return core::mem::swap(self, other);
        }
        self.shared.extend(other.shared.drain(..).map(|(at, bytes)| (self.own.len() + at, bytes)));
        self.shared_bytes += core::mem::take(&mut other.shared_bytes);
        self.own.append(&mut other.own);
    }

    /// What it has now.
    #[must_use]
    pub fn written(&self) -> Written {
        Written { own_bytes: self.own.len(), shared_count: self.shared.len(), shared_bytes: self.shared_bytes }
    }

    /// Drops what was written after `kept`.
    pub fn truncate(&mut self, kept: Written) {
        self.own.truncate(kept.own_bytes);
        self.shared.truncate(kept.shared_count);
        self.shared_bytes = kept.shared_bytes;
    }

    /// Drops all bytes, and keeps its memory.
    pub fn clear(&mut self) {
        self.truncate(Written::default());
    }

    /// Replaces bytes that were copied in right after `start`.
    pub(super) fn overwrite(&mut self, start: Written, bytes: &[u8]) {
        self.own[start.own_bytes..][..bytes.len()].copy_from_slice(bytes);
    }

    /// All bytes, in parts of which none is empty.
    pub fn parts(&self) -> impl Iterator<Item = &[u8]> {
        self.parts_after(Written::default())
    }

    /// The same for what was written after `start`.
    pub fn parts_after(&self, start: Written) -> impl Iterator<Item = &[u8]> {
        let shared = self.shared[start.shared_count..].iter().map(|(at, bytes)| (*at, &bytes[..]));
        let mut from = start.own_bytes;
        let pairs = shared.chain(once((self.own.len(), &[][..])));
        pairs
            .flat_map(move |(at, bytes)| [&self.own[core::mem::replace(&mut from, at)..at], bytes])
            .filter(|part| !part.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::super::{HEADER_BYTES, Header, Wire};
    use super::*;

    fn joined(writer: &Writer) -> Vec<u8> {
        writer.parts().collect::<Vec<_>>().concat()
    }

    #[test]
    fn shared_bytes_read_like_copied_ones_however_they_are_framed_moved_and_dropped() {
        let strings = [0, 1, SHARED_BYTES_MIN - 1, SHARED_BYTES_MIN].map(|len| Bytes::from(vec![len as u8 ^ 9; len]));
        // Each order of four steps: a frame with two strings, which then stays, is moved with those before it, or is dropped.
        for mut steps in 0..12_usize.pow(4) {
            let (mut first, mut second, mut expected) = (Writer::default(), Writer::default(), Vec::new());
            for last in &strings {
                let (value, kept) = ((strings[steps % 4].clone(), last.clone()), second.written());
                second.frame(7, |out| value.encode(out));
                let frame = second.parts_after(kept).collect::<Vec<_>>().concat();
                assert_eq!(frame[HEADER_BYTES..], value.to_bytes());
                assert_eq!(Header::read(&frame).and_then(|header| header.check(&frame[HEADER_BYTES..])), Ok(()));
                if steps / 4 % 3 == 0 {
                    second.truncate(kept);
                } else {
                    expected.extend(frame);
                }
                if steps / 4 % 3 == 1 {
                    first.append(&mut second);
                }
                steps /= 12;
            }
            assert_eq!([joined(&first), joined(&second)].concat(), expected);
            assert_eq!(first.len() + second.len(), expected.len());
        }
    }

    #[test]
    fn a_long_byte_string_stays_where_it_is() {
        let (long, mut first, mut second) = (Bytes::from(vec![1; 16_000]), Writer::default(), Writer::default());
        first.push(0);
        second.frame(7, |out| long.encode(out));
        first.append(&mut second);
        assert_eq!(first.parts().last().map(<[u8]>::as_ptr), Some(long.as_ptr()));
        assert!(first.capacity() < 1_000);
    }
}
