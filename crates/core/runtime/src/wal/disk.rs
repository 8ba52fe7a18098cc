//! The interface to a disk: a folder of files. Written bytes are durable only after [`File::sync`], and changes of names only after
//! [`Disk::sync_names`].
//!
//! The interface is small, so that [`super::memory`] can replace the disk in tests and produce everything that a crash may leave.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Advice, FallocateFlags, FlockOperation, OFlags};

use super::format::is_zero;

/// A folder that holds one log. All errors are those of the operating system.
pub trait Disk: Send + Sync {
    /// The names of all files, in any order.
    fn names(&self) -> io::Result<Vec<String>>;

    /// Opens a file that exists.
    fn open(&self, name: &str) -> io::Result<Box<dyn File>>;

    /// Creates an empty file. Replaces a file that has the name.
    fn create(&self, name: &str) -> io::Result<Box<dyn File>>;

    /// Removes a file. Until [`Disk::sync_names`], a crash may bring it back.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Removes a file that nobody will read again. A crash may leave a part of it.
    fn discard(&self, name: &str) -> io::Result<()> {
        self.remove(name)
    }

    /// Renames a file. Replaces a file that has the new name.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Replaces the content of a file, or creates it, atomically and durably.
    ///
    /// # Errors
    /// What the operating system says. The file then has either its old content or the new one.
    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let new_name = format!("{name}.new");
        let new = self.create(&new_name)?;
        new.write_at(0, bytes)?;
        new.sync()?;
        self.rename(&new_name, name)?;
        self.sync_names()
    }

    /// Makes creations, removals and renames durable.
    fn sync_names(&self) -> io::Result<()>;

    /// Locks the folder for this process until the value is dropped.
    ///
    /// # Errors
    /// [`io::ErrorKind::WouldBlock`] when another process has the lock.
    fn lock(&self) -> io::Result<Box<dyn Send>>;

    /// The path of the folder, for messages to people.
    fn display(&self) -> String;
}

/// One file of a [`Disk`]. All errors are those of the operating system.
pub trait File: Send {
    /// Its length in bytes.
    fn bytes(&self) -> io::Result<u64>;

    /// Fills `buffer` with the bytes from `offset` on.
    ///
    /// # Errors
    /// What the operating system says; [`io::ErrorKind::UnexpectedEof`] when the file is too short.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;

    /// Reads the whole file, or its first `bytes_max`.
    fn read_start(&self, bytes_max: u64) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; self.bytes()?.min(bytes_max) as usize];
        self.read_at(0, &mut bytes)?;
        Ok(bytes)
    }

    /// Its length without the zeros at its end, rounded up to whole blocks of 64 KiB or to the end of the file.
    fn bytes_before_zeros(&self) -> io::Result<u64> {
        let mut end = self.bytes()?;
        let mut block = vec![0; end.min(ZEROS_BYTES) as usize];
        while end > 0 {
            let from = (end - 1) / ZEROS_BYTES * ZEROS_BYTES;
            let block = &mut block[..(end - from) as usize];
            self.read_at(from, block)?;
            if !is_zero(block) {
                break;
            }
            end = from;
        }
        Ok(end)
    }

    /// Writes all of `bytes` at `offset`. Until [`File::sync`], a crash may lose any part of them.
    ///
    /// # Errors
    /// What the operating system says. A part of the bytes may be written then.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// The unit in which the file is best written.
    fn page_bytes(&self) -> usize;

    /// Lets writes go past the page cache, if the file system can. They must be whole pages then, also in memory, and nothing may be read.
    fn bypass_cache(&self) {}

    /// Allocates space on the disk for the first `bytes`, which read as zeros where nothing was written. Returns whether the file system
    /// supports this.
    ///
    /// # Errors
    /// What the operating system says, most often that the disk is full.
    fn reserve(&self, bytes: u64) -> io::Result<bool>;

    /// Makes all written bytes durable. After an error it is unknown which of them are on the disk. A second call would prove nothing,
    /// because the operating system may have dropped the pages (Rebello et al., ATC 2020).
    fn sync(&self) -> io::Result<()>;

    /// Drops the cached pages of the file, so that the next reads come from the disk. After a failed sync, the cache may hold pages that
    /// are marked as written and are not on the disk.
    fn forget_cache(&self) -> io::Result<()>;
}

/// A real folder. All errors are those of the operating system.
#[derive(Clone, Debug)]
pub struct Folder {
    path: PathBuf,
}

impl Folder {
    /// Opens the folder at `path`, or creates it.
    pub fn open(path: impl AsRef<Path>) -> io::Result<Self> {
        let path = path.as_ref().to_path_buf();
        fs::create_dir_all(&path)?;
        Ok(Self { path })
    }

    /// Opens the folder at `path`, which must exist.
    pub fn existing(path: impl AsRef<Path>) -> io::Result<Self> {
        let path = path.as_ref().to_path_buf();
        fs::read_dir(&path)?;
        Ok(Self { path })
    }

    /// Frees the disk space of the zeros at the ends of all files. The files still read as before. Nothing else may write to the folder
    /// meanwhile.
    ///
    /// # Errors
    /// What the operating system says, also if the file system does not support this.
    pub fn free_trailing_zeros(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.path)? {
            let file = fs::File::options().read(true).write(true).open(entry?.path())?;
            let bytes = file.metadata()?.len();
            let end = file.bytes_before_zeros()?;
            if end < bytes {
                rustix::fs::fallocate(&file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, end, bytes - end)?;
            }
        }
        Ok(())
    }
}

/// The size of the blocks that are searched for zeros.
const ZEROS_BYTES: u64 = 64 << 10;

/// Most disks have sectors of this size inside, whatever they show.
const PAGE_BYTES: usize = 4 << 10;

/// A file is discarded in parts of this size. If the file system tells the disk which space is free, all syncs wait while it does so.
const DISCARD_BYTES: u64 = 4 << 20;

/// The file that carries the lock of the folder. It has no content.
const LOCK_NAME: &str = "lock";

impl Disk for Folder {
    fn names(&self) -> io::Result<Vec<String>> {
        let entries = fs::read_dir(&self.path)?.collect::<io::Result<Vec<_>>>()?;
        Ok(entries.iter().filter_map(|entry| entry.file_name().into_string().ok()).collect())
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        let path = self.path.join(name);
        match fs::File::options().read(true).write(true).open(&path) {
            // A copy of a log may be read-only.
            Err(error) if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem) => {
                Ok(Box::new(fs::File::open(path)?))
            }
            other => Ok(Box::new(other?)),
        }
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn File>> {
        let options = fs::File::options().read(true).write(true).create(true).truncate(true).clone();
        Ok(Box::new(options.open(self.path.join(name))?))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path.join(name))
    }

    fn discard(&self, name: &str) -> io::Result<()> {
        let path = self.path.join(name);
        let file = fs::File::options().write(true).open(&path)?;
        let mut bytes = file.metadata()?.len();
        while bytes > DISCARD_BYTES {
            bytes -= DISCARD_BYTES;
            file.set_len(bytes)?;
        }
        fs::remove_file(path)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))
    }

    fn sync_names(&self) -> io::Result<()> {
        fs::File::open(&self.path)?.sync_all()
    }

    fn lock(&self) -> io::Result<Box<dyn Send>> {
        let options = fs::File::options().read(true).write(true).create(true).truncate(false).clone();
        let file = options.open(self.path.join(LOCK_NAME))?;
        rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive)?;
        Ok(Box::new(file))
    }

    fn display(&self) -> String {
        self.path.display().to_string()
    }
}

impl File for fs::File {
    fn bytes(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.read_exact_at(buffer, offset)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        match self.write_all_at(bytes, offset) {
            // This disk needs larger pages to bypass the cache.
            Err(error) if error.kind() == ErrorKind::InvalidInput => {
                rustix::fs::fcntl_setfl(self, OFlags::empty())?;
                self.write_all_at(bytes, offset)
            }
            written => written,
        }
    }

    fn page_bytes(&self) -> usize {
        PAGE_BYTES
    }

    fn bypass_cache(&self) {
        let _ = rustix::fs::fcntl_setfl(self, OFlags::DIRECT); // the same writes work through the cache
    }

    fn reserve(&self, bytes: u64) -> io::Result<bool> {
        match rustix::fs::fallocate(self, FallocateFlags::empty(), 0, bytes) {
            // Some file systems do not support this. The caller then writes zeros, which take the space.
            Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::NOSYS) => Ok(false),
            other => Ok(other.map(|()| true)?),
        }
    }

    fn sync(&self) -> io::Result<()> {
        crate::interference::before_sync();
        self.sync_data()
    }

    fn forget_cache(&self) -> io::Result<()> {
        self.sync_data()?;
        Ok(rustix::fs::fadvise(self, 0, None, Advice::DontNeed)?)
    }
}
