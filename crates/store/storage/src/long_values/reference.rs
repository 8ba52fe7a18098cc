//! What the engine holds for a key: the value itself, or a reference to it.

use bytes::Bytes;
use quorate_kv::{HEAD_BYTES, Head};
use xxhash_rust::xxh3::xxh3_64;

/// How a reference begins. No value of an earlier release begins so: each has a tag or a number first, and this is neither.
const MARK: [u8; 10] = [0xff; 10];
/// A value of at least this length lies apart from its entry. A shorter one costs less to merge than to look up.
const LONG_VALUE_BYTES: usize = 2 << 10;

const FILE_AT: usize = MARK.len();
const OFFSET_AT: usize = FILE_AT + 4;
const LEN_AT: usize = OFFSET_AT + 8;
const CHECKSUM_AT: usize = LEN_AT + 4;
const HEAD_AT: usize = CHECKSUM_AT + 8;

/// A value, or the way to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Stored {
    Whole(Bytes),
    Apart(Reference),
}

impl Stored {
    /// Reads the value of one of the engine's entries.
    pub fn of_entry(value: Bytes) -> Self {
        if looks_like_reference(&value) { Self::Apart(Reference(value)) } else { Self::Whole(value) }
    }

    pub fn head(self) -> Head {
        match self {
            Self::Whole(value) => value.into(),
            Self::Apart(reference) => reference.head(),
        }
    }

    /// What it takes in memory.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Whole(bytes) | Self::Apart(Reference(bytes)) => bytes.len(),
        }
    }

    /// The same, without the engine's block in which it was found.
    pub fn detached(&self) -> Self {
        match self {
            Self::Whole(value) => Self::Whole(Bytes::copy_from_slice(value)),
            Self::Apart(reference) => Self::Apart(reference.detached()),
        }
    }
}

fn looks_like_reference(value: &[u8]) -> bool {
    value.len() == HEAD_AT + HEAD_BYTES && value.starts_with(&MARK)
}

/// Whether `value` belongs in a file. The previous release cannot read such files, so a long one only if that `is_allowed`.
pub(super) fn belongs_apart(value: &[u8], is_allowed: bool) -> bool {
    (is_allowed && value.len() >= LONG_VALUE_BYTES) || looks_like_reference(value)
}

/// The mark, the number of a file, and the offset, length, checksum and head of a value in it. Numbers are big-endian.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Reference(Bytes);

impl Reference {
    pub(super) fn new(file: u32, offset: u64, value: &[u8]) -> Self {
        let len = u32::try_from(value.len()).expect("a value is no longer than a record of the log");
        let (file, offset, checksum) = (file.to_be_bytes(), offset.to_be_bytes(), xxh3_64(value).to_be_bytes());
        Self([&MARK[..], &file, &offset, &len.to_be_bytes(), &checksum, &value[..HEAD_BYTES]].concat().into())
    }

    /// The same, without the engine's block in which it was found.
    pub(super) fn detached(&self) -> Self {
        Self(Bytes::copy_from_slice(&self.0))
    }

    pub(super) fn into_entry(self) -> Bytes {
        self.0
    }

    fn field<const LEN: usize>(&self, at: usize) -> [u8; LEN] {
        *self.0[at..].first_chunk().expect("all references have one length")
    }

    pub(super) fn file(&self) -> u32 {
        u32::from_be_bytes(self.field(FILE_AT))
    }

    pub(super) fn offset(&self) -> u64 {
        u64::from_be_bytes(self.field(OFFSET_AT))
    }

    pub(super) fn len(&self) -> usize {
        u32::from_be_bytes(self.field(LEN_AT)) as usize
    }

    pub(super) fn has_checksum_of(&self, value: &[u8]) -> bool {
        u64::from_be_bytes(self.field(CHECKSUM_AT)) == xxh3_64(value)
    }

    pub(super) fn head(&self) -> Head {
        Head { start: self.0.slice(HEAD_AT..), len: self.len() }
    }
}
