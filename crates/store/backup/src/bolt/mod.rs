//! bbolt, the file format of etcd: named buckets, each a B+ tree of pages. All numbers are little endian.
//!
//! | part | layout |
//! |------|--------|
//! | head of a node | page u64, kind u16, count u16, further pages u32 |
//! | pages 0 and 1 | head, magic u32, version u32, page size u32, flags u32, root u64, sequence u64, free list u64, pages u64, transaction u64, checksum u64 |
//! | element of a leaf | flags u32, distance to its key u32, key length u32, value length u32 |
//! | element of a branch | distance to its key u32, key length u32, child u64 |
//! | bucket, a value in the root's tree | root u64, sequence u64; if the root is 0, a leaf follows |
//!
//! Rejected: the published crates. `nut` panics on files without a free list, as etcd's are; the others have formats of their own.

mod reader;
mod writer;

pub use reader::Reader;
pub use writer::Writer;

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;
const HEAD_BYTES: usize = 16;
const ELEMENT_BYTES: usize = 16;
/// The bytes of a meta page between its head and its checksum.
const META_BYTES: usize = 56;

const BRANCH: u16 = 1;
const LEAF: u16 = 2;
const META: u16 = 4;

/// FNV-1a, the checksum of meta pages.
fn checksum(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use bytes::Bytes;

    use super::*;

    #[test]
    fn trees_of_any_depth_read_back_as_they_were_written() {
        // Long keys make deep trees of few entries.
        let entry = |n: u8| (Bytes::from(vec![n; 5_000]), Bytes::from(vec![n; usize::from(n % 4) * 7_000]));
        let mut writer = Writer::new(Cursor::new(Vec::new())).expect("memory");
        for len in 0..40 {
            (0..len).map(entry).try_for_each(|(key, value)| writer.push(key, value)).expect("memory");
            writer.end_bucket(&len.to_string()).expect("memory");
        }
        let mut reader = Reader::open(writer.finish().expect("memory")).expect("our own file");
        for len in 0..40 {
            assert!(reader.all(&len.to_string()).expect("a bucket").into_iter().eq((0..len).map(entry)), "{len}");
        }
    }
}
