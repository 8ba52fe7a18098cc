//! A value that is built from files, and built again when they change.
//!
//! Operators replace a certificate and its key one after the other, and not always in one step. So a change counts only once two polls
//! in a row have seen the same content, and the old value stays in use for as long as the files make no valid one.
//!
//! Rejected: reading the files at each handshake, as etcd does, because a half-written file then fails handshakes; and comparing
//! modification times, which `cp -p` and container images preserve.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::PathBuf;
use std::sync::Arc;

use tokio::sync::watch;

use crate::{Error, file};

/// Owns the current value. Call [`Reloading::poll`] about once a second, on a thread that may block.
pub struct Reloading<T> {
    files: Vec<PathBuf>,
    build: Box<dyn Fn() -> Result<T, Error> + Send + Sync>,
    current: watch::Sender<Arc<T>>,
    /// The hash of the files that the current value was built from; `None` after a build has failed.
    built: Option<u64>,
    /// The hash of the files at the last poll.
    seen: u64,
}

impl<T> Reloading<T> {
    /// Builds the first value.
    ///
    /// # Errors
    /// When `build` fails.
    pub fn new(
        files: Vec<PathBuf>,
        build: impl Fn() -> Result<T, Error> + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        let seen = hash(&files);
        let current = watch::Sender::new(Arc::new(build()?));
        Ok(Self { files, build: Box::new(build), current, built: Some(seen), seen })
    }

    /// The current value, and each later one.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Arc<T>> {
        self.current.subscribe()
    }

    /// Reads the files, and says whether the value was replaced.
    ///
    /// # Errors
    /// At each poll while the files make no valid value. The old value stays.
    pub fn poll(&mut self) -> Result<bool, Error> {
        let before = std::mem::replace(&mut self.seen, hash(&self.files));
        if self.seen != before || self.built == Some(self.seen) {
            return Ok(false);
        }
        self.built = None;
        self.current.send_replace(Arc::new((self.build)()?));
        self.built = Some(self.seen);
        Ok(true)
    }
}

fn hash(files: &[PathBuf]) -> u64 {
    let mut hasher = DefaultHasher::new();
    for path in files {
        file::read(path).ok().hash(&mut hasher);
    }
    hasher.finish()
}
