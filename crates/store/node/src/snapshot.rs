//! Reads the snapshot files of the first release: the default keyspace's table, with a checksum. `quorate_backup` has today's format.
//!
//! ```text
//! "QUORSNP1"                                    8 bytes
//! frame: the counters                           each frame: its length (u32, little endian), then so many bytes
//! frames: entries                               each entry: key length (u32), key, value length (u32), value
//! frame of length 0
//! zeros up to a multiple of 512
//! SHA-256 of everything before                  32 bytes
//! ```

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt as _;

use anyhow::{Context as _, anyhow, ensure};
use bytes::{Buf, Bytes};
use quorate_kv::{Chunk, Outline, Restore, Table};
use quorate_model::DecodeError;
use ring::digest;

const MAGIC: &[u8; 8] = b"QUORSNP1";
const BLOCK_BYTES: u64 = 512;
const CHECKSUM_BYTES: usize = 32;
/// The largest frame that this accepts: an entry of the largest possible request, with a margin.
const FRAME_BYTES_MAX: usize = 64 << 20;
const DAMAGED: &str = "the snapshot is damaged: its checksum does not fit";
const UNREADABLE: &str = "the snapshot could not be read";

/// Whether the file is in this format. Its position does not change.
#[must_use]
pub fn is_first_format(file: &File) -> bool {
    let mut magic = [0; MAGIC.len()];
    file.read_exact_at(&mut magic, 0).is_ok() && magic == *MAGIC
}

fn padding(length: u64) -> u64 {
    length.next_multiple_of(BLOCK_BYTES) - length
}

/// Reads a snapshot, and restores its store into the empty `table`. Calls `pause` after each frame, to let the table catch up.
///
/// # Errors
/// When the file cannot be read, is no snapshot, is damaged, or has contents that no store could have written.
pub fn read<T: Table>(
    source: impl Read,
    table: T,
    pause: impl Fn(&T) -> io::Result<()>,
) -> anyhow::Result<quorate_kv::View<T>> {
    let begin = |head| Restore::new(table, head);
    let restore = walk(source, begin, |restore, entries| {
        restore.take(Chunk { entries, last: false }).map_err(malformed)?;
        pause(restore.table()).context(UNREADABLE)
    })?;
    restore.finish().map_err(malformed)
}

/// Verifies a snapshot, and returns a summary of its contents.
///
/// # Errors
/// As for [`read`].
pub fn check(source: impl Read) -> anyhow::Result<Outline> {
    walk(source, Outline::of, |_, _| Ok(()))
}

fn malformed(error: DecodeError) -> anyhow::Error {
    anyhow!("the snapshot makes no store: {error}")
}

/// Reads a snapshot. `begin` receives the counters and creates a state. `take` adds the entries of each frame to that
/// state. The state is returned only if the checksum at the end is correct.
fn walk<S>(
    source: impl Read,
    begin: impl FnOnce(Bytes) -> Result<S, DecodeError>,
    mut take: impl FnMut(&mut S, Vec<(Bytes, Bytes)>) -> anyhow::Result<()>,
) -> anyhow::Result<S> {
    let mut input = Hashing { source, hash: digest::Context::new(&digest::SHA256), read: 0 };
    ensure!(input.take(MAGIC.len())?[..] == MAGIC[..], "this is not a snapshot of a Quorate store");
    let mut made = begin(input.frame()?).map_err(malformed)?;
    loop {
        let mut frame = input.frame()?;
        if frame.is_empty() {
            break;
        }
        let mut entries = Vec::new();
        while !frame.is_empty() {
            entries.push((part(&mut frame)?, part(&mut frame)?));
        }
        take(&mut made, entries)?;
    }
    input.take(usize::try_from(padding(input.read)).expect("below 512"))?;
    let wanted = input.hash.clone().finish();
    ensure!(input.take(CHECKSUM_BYTES)?[..] == *wanted.as_ref(), DAMAGED);
    Ok(made)
}

fn part(frame: &mut Bytes) -> anyhow::Result<Bytes> {
    let length = frame.try_get_u32_le().map_err(|_| anyhow!(DAMAGED))? as usize;
    ensure!(length <= frame.len(), DAMAGED);
    Ok(frame.split_to(length))
}

struct Hashing<R> {
    source: R,
    hash: digest::Context,
    read: u64,
}

impl<R: Read> Hashing<R> {
    fn take(&mut self, length: usize) -> anyhow::Result<Bytes> {
        let mut bytes = vec![0; length];
        self.source.read_exact(&mut bytes).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => anyhow!(DAMAGED),
            _ => anyhow::Error::new(error).context(UNREADABLE),
        })?;
        self.hash.update(&bytes);
        self.read += length as u64;
        Ok(bytes.into())
    }

    fn frame(&mut self) -> anyhow::Result<Bytes> {
        let length = self.take(4)?.get_u32_le() as usize;
        ensure!(length <= FRAME_BYTES_MAX, DAMAGED);
        self.take(length)
    }
}
