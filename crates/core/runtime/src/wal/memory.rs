//! A disk in memory for tests. It records all operations, and can produce the states in which a crash may leave a real disk.
//!
//! It promises only what a real disk promises: a sector of 512 bytes is written completely or not at all. Of all sectors and name changes
//! that were not synced, any subset may have reached the disk, in any order. It can also fail a write, fail a sync, be full, and return
//! changed bytes. After a failed sync, the written bytes are lost, but the file still reads as if they were not, because the operating
//! system has marked the pages as clean.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rand::{Rng, RngExt};

use super::disk::{Disk, File};
use super::format::SECTOR_BYTES;

/// A disk in memory. Clones are the same disk.
#[derive(Clone, Default)]
pub struct MemoryDisk {
    inner: Arc<Mutex<Inner>>,
}

/// A fault of the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A write fails with an I/O error after half of its bytes.
    Write,
    /// A sync fails. The bytes that were not synced are lost, but can still be read before the next crash.
    Sync,
    /// The disk is full: files cannot grow, but can be written within their length.
    Full,
}

/// An operation on the disk. The states that a crash may leave follow from the operations.
#[derive(Clone, Debug)]
enum Operation {
    Create { name: String, file: u64 },
    Remove { name: String },
    Rename { from: String, to: String, file: u64 },
    SyncNames,
    Write { file: u64, offset: u64, bytes: Vec<u8> },
    Sync { file: u64 },
}

#[derive(Default)]
struct Inner {
    /// The files as a running process sees them: their names, and their contents.
    names: BTreeMap<String, u64>,
    contents: BTreeMap<u64, Vec<u8>>,
    next_file: u64,
    /// All operations, if the disk records them.
    history: Option<Vec<Operation>>,
    /// The next fault, and how many writes and syncs succeed before it.
    fault: Option<(u64, Fault)>,
}

impl MemoryDisk {
    fn of(inner: Inner) -> Self {
        Self { inner: Arc::new(Mutex::new(inner)) }
    }

    /// An empty disk that records its operations, as [`MemoryDisk::crash`] requires.
    #[must_use]
    pub fn recording() -> Self {
        Self::of(Inner { history: Some(Vec::new()), ..Inner::default() })
    }

    /// A copy of the files as a running process sees them.
    #[must_use]
    pub fn copy(&self) -> Self {
        let inner = self.inner();
        let (names, contents) = (inner.names.clone(), inner.contents.clone());
        Self::of(Inner { names, contents, next_file: inner.next_file, ..Inner::default() })
    }

    /// Like [`MemoryDisk::copy`], but the files of the copy are durable, and it records its operations.
    #[must_use]
    pub fn copy_recording(&self) -> Self {
        let inner = self.inner();
        let mut history = Vec::new();
        for (name, &file) in &inner.names {
            history.push(Operation::Create { name: name.clone(), file });
            history.push(Operation::Write { file, offset: 0, bytes: inner.contents[&file].clone() });
            history.push(Operation::Sync { file });
        }
        history.push(Operation::SyncNames);
        drop(inner);
        let copy = self.copy();
        copy.inner().history = Some(history);
        copy
    }

    /// Injects `fault` into the write or sync number `count` from now on, counted from 0.
    pub fn fail_after(&self, count: u64, fault: Fault) {
        self.inner().fault = Some((count, fault));
    }

    /// Ends all faults.
    pub fn heal(&self) {
        self.inner().fault = None;
    }

    /// The number of operations so far.
    #[must_use]
    pub fn operation_count(&self) -> usize {
        self.inner().history.as_ref().map_or(0, Vec::len)
    }

    /// The content of a file as a running process sees it.
    #[must_use]
    pub fn content(&self, name: &str) -> Option<Vec<u8>> {
        let inner = self.inner();
        inner.names.get(name).map(|file| inner.contents[file].clone())
    }

    /// Replaces the content of a file, for tests that damage it.
    pub fn set_content(&self, name: &str, bytes: Vec<u8>) {
        let mut inner = self.inner();
        let file = inner.names.get(name).copied().unwrap_or_else(|| inner.new_file(name));
        inner.contents.insert(file, bytes);
    }

    /// The disk after a crash that followed the first `operation_count` operations. It has everything that was synced, and a random part of
    /// the rest.
    pub fn crash(&self, operation_count: usize, rng: &mut impl Rng) -> Self {
        let inner = self.inner();
        let history = inner.history.as_ref().expect("only a recording disk can be crashed");
        let mut image = Image::default();
        for operation in &history[..operation_count] {
            image.apply(operation);
        }
        let kept_per_mille = [0, 100, 500, 900, 1000][rng.random_range(0..5)];
        image.end(|| rng.random_range(0..1000) < kept_per_mille);
        let Image { names, contents, .. } = image;
        Self::of(Inner { names, contents, next_file: inner.next_file, ..Inner::default() })
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Inner {
    fn record(&mut self, operation: impl FnOnce() -> Operation) {
        if let Some(history) = &mut self.history {
            history.push(operation());
        }
    }

    fn new_file(&mut self, name: &str) -> u64 {
        let file = self.next_file;
        self.next_file += 1;
        self.names.insert(name.to_owned(), file);
        self.contents.insert(file, Vec::new());
        file
    }

    fn fault(&mut self) -> Option<Fault> {
        let (count, fault) = self.fault.as_mut()?;
        if *count > 0 {
            *count -= 1;
            return None;
        }
        let fault = *fault;
        if fault != Fault::Full {
            self.fault = None;
        }
        Some(fault)
    }
}

/// The state of the disk while its history is replayed: what is durable, and what is not.
#[derive(Default)]
struct Image {
    names: BTreeMap<String, u64>,
    contents: BTreeMap<u64, Vec<u8>>,
    /// Name changes that are not durable.
    changes: Vec<Operation>,
    /// Sectors that are not durable, oldest first: file, offset, and the bytes that were written within one sector.
    sectors: Vec<(u64, usize, Vec<u8>)>,
}

impl Image {
    fn apply(&mut self, operation: &Operation) {
        match operation {
            Operation::Write { file, offset, bytes } => {
                let (mut offset, mut rest) = (*offset as usize, &bytes[..]);
                while !rest.is_empty() {
                    let (part, after) = rest.split_at(rest.len().min(SECTOR_BYTES - offset % SECTOR_BYTES));
                    self.sectors.push((*file, offset, part.to_vec()));
                    (offset, rest) = (offset + part.len(), after);
                }
            }
            Operation::Sync { file } => {
                for (_, offset, bytes) in self.sectors.extract_if(.., |(owner, ..)| owner == file) {
                    write(self.contents.entry(*file).or_default(), offset, &bytes);
                }
            }
            Operation::SyncNames => {
                for change in std::mem::take(&mut self.changes) {
                    self.change(&change);
                }
            }
            change => self.changes.push(change.clone()),
        }
    }

    /// Ends the replay with a crash. `keep` decides for each change and sector that is not durable whether it has reached the disk.
    fn end(&mut self, mut keep: impl FnMut() -> bool) {
        for change in std::mem::take(&mut self.changes) {
            if keep() {
                self.change(&change);
            }
        }
        for (file, offset, bytes) in std::mem::take(&mut self.sectors) {
            if keep() {
                write(self.contents.entry(file).or_default(), offset, &bytes);
            }
        }
        self.contents.retain(|file, _| self.names.values().any(|named| named == file));
        for &file in self.names.values() {
            self.contents.entry(file).or_default();
        }
    }

    fn change(&mut self, change: &Operation) {
        match change {
            Operation::Create { name, file } => {
                self.names.insert(name.clone(), *file);
            }
            Operation::Remove { name } => {
                self.names.remove(name);
            }
            Operation::Rename { from, to, file } => {
                self.names.retain(|name, named| name != from || named != file);
                self.names.insert(to.clone(), *file);
            }
            Operation::SyncNames | Operation::Write { .. } | Operation::Sync { .. } => {
                unreachable!("`apply` keeps only changes of names here")
            }
        }
    }
}

/// Writes into the content of a file, which grows if need be.
fn write(content: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    let end = offset + bytes.len();
    content.resize(end.max(content.len()), 0);
    content[offset..end].copy_from_slice(bytes);
}

struct MemoryFile {
    disk: MemoryDisk,
    file: u64,
}

impl Disk for MemoryDisk {
    fn names(&self) -> io::Result<Vec<String>> {
        Ok(self.inner().names.keys().cloned().collect())
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        let file = *self.inner().names.get(name).ok_or(io::ErrorKind::NotFound)?;
        Ok(Box::new(MemoryFile { disk: self.clone(), file }))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn File>> {
        let mut inner = self.inner();
        let file = inner.new_file(name);
        inner.record(|| Operation::Create { name: name.to_owned(), file });
        drop(inner);
        Ok(Box::new(MemoryFile { disk: self.clone(), file }))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut inner = self.inner();
        inner.names.remove(name).ok_or(io::ErrorKind::NotFound)?;
        inner.record(|| Operation::Remove { name: name.to_owned() });
        Ok(())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut inner = self.inner();
        let file = inner.names.remove(from).ok_or(io::ErrorKind::NotFound)?;
        inner.names.insert(to.to_owned(), file);
        inner.record(|| Operation::Rename { from: from.to_owned(), to: to.to_owned(), file });
        Ok(())
    }

    fn sync_names(&self) -> io::Result<()> {
        self.inner().record(|| Operation::SyncNames);
        Ok(())
    }

    fn lock(&self) -> io::Result<Box<dyn Send>> {
        Ok(Box::new(()))
    }

    fn display(&self) -> String {
        "memory".to_owned()
    }
}

impl File for MemoryFile {
    fn bytes(&self) -> io::Result<u64> {
        Ok(self.disk.inner().contents[&self.file].len() as u64)
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let inner = self.disk.inner();
        let content = &inner.contents[&self.file];
        let start = offset as usize;
        let part = content.get(start..start + buffer.len()).ok_or(io::ErrorKind::UnexpectedEof)?;
        buffer.copy_from_slice(part);
        Ok(())
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut inner = self.disk.inner();
        let is_longer = offset + bytes.len() as u64 > inner.contents[&self.file].len() as u64;
        let (bytes, result) = match inner.fault() {
            None => (bytes, Ok(())),
            Some(Fault::Full) if !is_longer => (bytes, Ok(())),
            Some(Fault::Full) => (&bytes[..0], Err(io::ErrorKind::StorageFull.into())),
            Some(_) => (&bytes[..bytes.len() / 2], Err(io::Error::other("injected"))),
        };
        let file = self.file;
        write(inner.contents.get_mut(&file).expect("an open file has content"), offset as usize, bytes);
        inner.record(|| Operation::Write { file, offset, bytes: bytes.to_vec() });
        result
    }

    /// More than a sector, so that crashes also meet writes of sectors that were synced before.
    fn page_bytes(&self) -> usize {
        2 * SECTOR_BYTES
    }

    fn reserve(&self, bytes: u64) -> io::Result<bool> {
        let mut inner = self.disk.inner();
        if matches!(inner.fault, Some((0, Fault::Full))) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let file = self.file;
        let content = inner.contents.get_mut(&file).expect("an open file has content");
        let offset = content.len();
        let added = (bytes as usize).saturating_sub(offset);
        content.resize(offset + added, 0);
        inner.record(|| Operation::Write { file, offset: offset as u64, bytes: vec![0; added] });
        Ok(true)
    }

    fn sync(&self) -> io::Result<()> {
        let mut inner = self.disk.inner();
        let file = self.file;
        if matches!(inner.fault(), None | Some(Fault::Full)) {
            inner.record(|| Operation::Sync { file });
            return Ok(());
        }
        // The operating system marks the pages as clean, so a later sync does not write them. The writes are removed from the history.
        for done in inner.history.iter_mut().flatten().rev() {
            match done {
                Operation::Sync { file: of } if *of == file => break,
                Operation::Write { file: of, offset, bytes } if *of == file => (*offset, *bytes) = (0, Vec::new()),
                _ => {}
            }
        }
        Err(io::Error::other("injected"))
    }

    fn forget_cache(&self) -> io::Result<()> {
        self.sync()
    }
}
