//! Writes batches to the end of a segment, in whole pages and past the page cache.
//!
//! A log is read only when it opens, so caching it would cost a copy and push out pages of the store. The last page is written again with
//! the next batch, as the cache would do.
//!
//! The first sync of allocated space also has to mark it as written, which takes as long again. A long batch hardly notices that. So only
//! a short one writes zeros ahead for those after it, and never more than short batches have written since the last long one.
//!
//! Rejected: filling each segment with zeros beforehand, which writes each byte of a long value twice.

use std::io;

use super::disk::File;
use super::format::{FILLER, whole_sectors};
use crate::buffer::Trim as _;

/// A batch of up to this length is short.
const SHORT_BYTES_MAX: usize = 32 << 10;
/// The most zeros that a batch writes ahead, in pages. Its records wait for them.
const AHEAD_PAGES_MAX: usize = 64;

/// See the module.
pub(super) struct Appender {
    file: Box<dyn File>,
    file_bytes: u64,
    page_bytes: usize,
    /// What the last page has, unless it is full.
    last_page: Vec<u8>,
    /// The file has been written up to here, with batches or zeros.
    written_to: u64,
    /// What short batches have written since the last long one.
    short_bytes: usize,
    buffer: Vec<u8>,
}

impl Appender {
    /// Goes on at `end` of a segment, after which that has only zeros.
    pub fn open(file: Box<dyn File>, file_bytes: u64, end: u64) -> io::Result<Self> {
        let page_bytes = file.page_bytes();
        let mut last_page = vec![0; (end % page_bytes as u64) as usize];
        file.read_at(end - last_page.len() as u64, &mut last_page)?;
        file.bypass_cache();
        Ok(Self { file, file_bytes, page_bytes, last_page, written_to: end, short_bytes: 0, buffer: Vec::new() })
    }

    /// Goes on in an empty segment.
    pub fn roll(&mut self, file: Box<dyn File>, file_bytes: u64) {
        file.bypass_cache();
        self.file = file;
        self.file_bytes = file_bytes;
        self.written_to = 0;
        self.last_page.clear();
    }

    /// The length of the segment.
    pub fn file_bytes(&self) -> u64 {
        self.file_bytes
    }

    /// Writes `bytes` at `end`, where the last ones ended, and fills up their last sector. `fill` appends them to the memory from which the
    /// disk reads. `writes_ahead` allows zeros for later batches.
    pub fn append(
        &mut self,
        end: u64,
        bytes: usize,
        fill: impl FnOnce(&mut Vec<u8>),
        writes_ahead: bool,
    ) -> io::Result<()> {
        let batch_bytes = whole_sectors(bytes);
        self.short_bytes =
            if batch_bytes <= SHORT_BYTES_MAX { self.short_bytes.saturating_add(batch_bytes) } else { 0 };
        let offset = end - self.last_page.len() as u64;
        let used = self.last_page.len() + batch_bytes;
        let mut len = used;
        if writes_ahead && offset + used as u64 > self.written_to {
            len += self.short_bytes.min(AHEAD_PAGES_MAX * self.page_bytes);
        }
        let len = len.min((self.file_bytes - offset) as usize).next_multiple_of(self.page_bytes);

        // The disk reads from this memory, so it must begin at a page too.
        self.buffer.clear();
        self.buffer.reserve(self.page_bytes + len);
        let address = self.buffer.as_ptr().addr();
        let start = address.next_multiple_of(self.page_bytes) - address;
        self.buffer.resize(start, 0);
        self.buffer.append(&mut self.last_page);
        let filled = self.buffer.len() + bytes;
        fill(&mut self.buffer);
        assert_eq!(self.buffer.len(), filled, "a batch has the length that was announced");
        self.buffer.resize(start + used, FILLER);
        self.last_page.extend_from_slice(&self.buffer[start + used - used % self.page_bytes..]);
        self.buffer.resize(start + len, 0);
        self.written_to = self.written_to.max(offset + len as u64);
        self.file.write_at(offset, &self.buffer[start..])
    }

    pub fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }

    pub fn trim(&mut self) {
        self.buffer.clear();
        self.buffer.trim();
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _};
    use rand_chacha::ChaCha8Rng;

    use super::super::disk::{Disk as _, Folder};
    use super::*;

    const FILE_BYTES: u64 = 2 << 20;

    fn opened(folder: &Folder, end: u64) -> io::Result<Appender> {
        let file = folder.open("segment").or_else(|_| folder.create("segment"))?;
        file.reserve(FILE_BYTES)?;
        Appender::open(file, FILE_BYTES, end)
    }

    /// Recovery relies on this: whatever part of a write reaches the disk, earlier batches stay, and only zeros follow.
    #[test]
    fn a_segment_has_its_batches_and_then_zeros_after_each_write() -> io::Result<()> {
        for seed in 0..4 {
            let path = tempfile::TempDir::new()?;
            let mut random = ChaCha8Rng::seed_from_u64(seed);
            let folder = Folder::open(path.path())?;
            let mut appender = opened(&folder, 0)?;
            let mut expected = Vec::new();
            while (expected.len() as u64) < FILE_BYTES {
                let room = FILE_BYTES as usize - expected.len();
                let len_max = room.min([600, 9_000, 30_000, 200_000][random.random_range(0..4)]);
                let batch = vec![random.random_range(1..FILLER); random.random_range(1..=len_max)];
                appender.append(expected.len() as u64, batch.len(), |out| out.extend(&batch), true)?;
                expected.extend(&batch);
                expected.resize(whole_sectors(expected.len()), FILLER);
                let found = std::fs::read(path.path().join("segment"))?;
                let whole = [expected.clone(), vec![0; FILE_BYTES as usize - expected.len()]].concat();
                assert!(found == whole, "seed {seed}, after {} bytes", expected.len());
                if random.random_ratio(1, 8) {
                    appender = opened(&folder, expected.len() as u64)?;
                }
            }
        }
        Ok(())
    }

    #[test]
    fn short_batches_find_their_space_written_and_long_ones_cost_no_zeros() -> io::Result<()> {
        // How many batches reach space that was never written, and how many zeros lie where long batches go.
        let costs = |lengths: &[usize]| -> io::Result<(u32, u64)> {
            let path = tempfile::TempDir::new()?;
            let mut appender = opened(&Folder::open(path.path())?, 0)?;
            let (mut end, mut fresh_count, mut wasted_bytes) = (0, 0, 0);
            for &len in lengths {
                fresh_count += u32::from(end + len as u64 > appender.written_to);
                wasted_bytes += if len > SHORT_BYTES_MAX { appender.written_to - end } else { 0 };
                appender.append(end, len, |out| out.resize(out.len() + len, 1), true)?;
                end += len as u64;
            }
            Ok((fresh_count, wasted_bytes))
        };
        assert!(costs(&[4096; 500])?.0 <= 14);
        assert_eq!(costs(&[4096, 96 << 10].repeat(20))?.1, 20 * 4096);
        Ok(())
    }
}
