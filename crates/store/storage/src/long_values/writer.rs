//! Takes the long values out of the changes of one checkpoint, and keeps the sums of their files.

use std::collections::{BTreeSet, HashMap};
use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use fjall::Error;
use quorate_kv::HEAD_BYTES;

use super::reference::belongs_apart;
use super::{LONG_VALUES, Reference, SUM_PREFIX, Stored, Use, ValueFile, ValueFiles};

/// A file takes no more values at this size, or at one part in [`FILE_SHARE`] of all files. All are open, so there must be few.
const FILE_BYTES: u64 = 32 << 20;
const FILE_SHARE: u64 = 64;
/// A torn write may damage a whole page, so none is written twice.
const PAGE_BYTES: u64 = 4 << 10;
/// So many bytes are gathered for one write.
const GATHERED_BYTES: usize = 256 << 10;

/// The engine's key of a file, and its new sum. `None` if nothing refers to the file.
type Sum = (Bytes, Option<Bytes>);

/// See the module.
pub(crate) struct Writer<'a> {
    keyspace: &'a Path,
    before: &'a ValueFiles,
    after: ValueFiles,
    /// The files that are being emptied.
    closed: &'a BTreeSet<u32>,
    is_allowed: bool,
    file_bytes: u64,
    /// The file that this checkpoint appends to.
    open: Option<u32>,
    gathered: Vec<u8>,
    /// The values that this checkpoint has written or replaced, by their length and head. Another key may have the same.
    known: HashMap<(usize, Bytes), (Reference, Option<Bytes>)>,
    /// The values that it has moved, by their old file and offset.
    moved: HashMap<(u32, u64), Reference>,
}

impl<'a> Writer<'a> {
    /// For the engine's keyspace in the folder `keyspace`.
    pub fn new(keyspace: &'a Path, before: &'a ValueFiles, closed: &'a BTreeSet<u32>, is_allowed: bool) -> Self {
        let file_bytes = FILE_BYTES.max(before.bytes() / FILE_SHARE);
        let (after, gathered, known, moved) = (before.clone(), Vec::new(), HashMap::new(), HashMap::new());
        Self { keyspace, before, after, closed, is_allowed, file_bytes, open: None, gathered, known, moved }
    }

    /// The checkpoint replaces or removes an entry that had this reference.
    pub fn release(&mut self, reference: &Reference) -> Result<(), Error> {
        let sum = &mut self.used(reference.file())?.referenced_bytes;
        *sum = sum.checked_sub(reference.len() as u64).ok_or(Error::Unrecoverable)?;
        let reference = reference.detached();
        self.known.entry((reference.len(), reference.head().start)).or_insert((reference, None));
        Ok(())
    }

    /// What the engine's entry holds for `value`. One that lies apart already is moved.
    pub fn entry(&mut self, value: Stored) -> Result<Bytes, Error> {
        let reference = match value {
            Stored::Whole(value) if !belongs_apart(&value, self.is_allowed) => return Ok(value),
            Stored::Whole(value) => self.find_or_append(value)?,
            Stored::Apart(old) => self.move_once(&old)?,
        };
        self.used(reference.file())?.referenced_bytes += reference.len() as u64;
        Ok(reference.into_entry())
    }

    /// Makes the values durable. Returns the files, and the sums that have changed as the engine's entries, in order.
    pub fn finish(mut self) -> Result<(ValueFiles, Vec<Sum>), Error> {
        self.close()?;
        if self.after.next_number != self.before.next_number {
            File::open(self.keyspace.join(LONG_VALUES))?.sync_all()?;
            File::open(self.keyspace)?.sync_all()?;
        }
        let mut sums = Vec::new();
        self.after.by_number.retain(|number, used| {
            let sum = Some(used.referenced_bytes).filter(|sum| *sum > 0);
            if sum != self.before.by_number.get(number).map(|before| before.referenced_bytes) {
                let key = [&[SUM_PREFIX][..], &number.to_be_bytes()].concat();
                sums.push((key.into(), sum.map(|sum| Bytes::copy_from_slice(&sum.to_be_bytes()))));
            }
            sum.is_some()
        });
        Ok((self.after, sums))
    }

    fn used(&mut self, number: u32) -> Result<&mut Use, Error> {
        self.after.by_number.get_mut(&number).ok_or(Error::Unrecoverable)
    }

    fn find_or_append(&mut self, value: Bytes) -> Result<Reference, Error> {
        let key = (value.len(), value.slice(..HEAD_BYTES));
        match self.known.get(&key) {
            Some((known, Some(written))) if written.as_ptr() == value.as_ptr() || *written == value => {
                return Ok(known.clone());
            }
            Some((known, None)) if known.has_checksum_of(&value) && self.before.read(known)? == value => {
                return Ok(known.clone());
            }
            _ => {}
        }
        let reference = self.append(&value)?;
        self.known.insert(key, (reference.clone(), Some(value)));
        Ok(reference)
    }

    fn move_once(&mut self, old: &Reference) -> Result<Reference, Error> {
        let place = (old.file(), old.offset());
        if let Some(moved) = self.moved.get(&place) {
            return Ok(moved.clone());
        }
        let moved = self.append(&self.before.read(old)?)?;
        self.moved.insert(place, moved.clone());
        Ok(moved)
    }

    fn append(&mut self, value: &[u8]) -> Result<Reference, Error> {
        let number = match self.open {
            Some(number) if self.after.by_number[&number].bytes < self.file_bytes => number,
            _ => self.open_next()?,
        };
        let used = self.used(number)?;
        let reference = Reference::new(number, used.bytes, value);
        used.bytes += value.len() as u64;
        if self.gathered.len() + value.len() <= GATHERED_BYTES {
            self.gathered.extend_from_slice(value);
        } else {
            let mut file = &self.after.by_number[&number].file.file;
            file.write_all(&self.gathered)?;
            file.write_all(value)?;
            self.gathered.clear();
        }
        Ok(reference)
    }

    /// Goes on with the newest file, or begins one.
    fn open_next(&mut self) -> Result<u32, Error> {
        self.close()?;
        // A file with another link belongs to a copy of the store, too.
        if let Some((&number, used)) = self.after.by_number.iter_mut().next_back()
            && used.bytes < self.file_bytes
            && !self.closed.contains(&number)
            && used.file.file.metadata()?.nlink() == 1
        {
            used.bytes = used.bytes.next_multiple_of(PAGE_BYTES);
            used.file.file.set_len(used.bytes)?;
            return Ok(*self.open.insert(number));
        }
        let (folder, number) = (self.keyspace.join(LONG_VALUES), self.after.next_number);
        std::fs::create_dir_all(&folder)?;
        let path = folder.join(number.to_string());
        let file = File::options().read(true).append(true).create_new(true).open(&path)?;
        let file = Arc::new(ValueFile { path, file, is_obsolete: false.into() });
        self.after.by_number.insert(number, Use { file, bytes: 0, referenced_bytes: 0 });
        self.after.next_number += 1;
        Ok(*self.open.insert(number))
    }

    fn close(&mut self) -> io::Result<()> {
        let Some(number) = self.open.take() else { return Ok(()) };
        let mut file = &self.after.by_number[&number].file.file;
        file.write_all(&self.gathered)?;
        self.gathered.clear();
        file.sync_data()
    }
}
