//! The records of a proxy without a cluster: one file for each service.
//!
//! A process keeps the lock on a record from its first order until it stops serving the service. So a successor waits for its
//! predecessor, and two proxies that share a folder by mistake do not replace each other's certificate for ever.

use std::convert::Infallible;
use std::fs::{DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_service_catalog::Acme;
use quorate_tls::file;
use tokio::sync::{Notify, watch};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use crate::{OnChange, RecordStore, Store, Turn};

/// How often a record is read, and its lock is tried.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often the lock is tried before the wait is reported.
const LOCK_ATTEMPTS_MAX: usize = 10;

/// The folder for certificates within a proxy's `state`.
#[derive(Clone)]
pub struct Folder(PathBuf);

impl Folder {
    /// Nothing is created before the first order.
    #[must_use]
    pub fn within(state: &Path) -> Self {
        Self(state.join("acme"))
    }

    /// Where a proxy of a cluster has its copy of a certificate.
    #[must_use]
    pub fn copy_of(&self, service: &str) -> PathBuf {
        self.0.join(format!("{service}.copy.json"))
    }
}

impl Store for Folder {
    fn place(&self, service: &str) -> Arc<dyn RecordStore> {
        let path = self.0.join(format!("{service}.json"));
        Arc::new(RecordFile { path, lock: OnceLock::new(), written: Notify::new(), known: watch::Sender::new(None) })
    }
}

struct RecordFile {
    path: PathBuf,
    lock: OnceLock<Arc<File>>,
    written: Notify,
    /// What the follower has passed on last.
    known: watch::Sender<Option<Vec<u8>>>,
}

impl RecordStore for RecordFile {
    fn name(&self) -> String {
        self.path.display().to_string()
    }

    fn follow<'a>(&'a self, on_change: &'a OnChange<'a>) -> BoxFuture<'a, Infallible> {
        Box::pin(async move {
            loop {
                match read(&self.path).await {
                    Ok(bytes) => {
                        on_change(Ok(bytes.as_deref()));
                        self.known.send_replace(bytes);
                    }
                    Err(why) => on_change(Err(why)),
                }
                let _ = timeout(POLL_INTERVAL, self.written.notified()).await; // either is a reason to read
            }
        })
    }

    fn lock<'a>(&'a self, _: &'a Acme) -> BoxFuture<'a, Result<Box<dyn Turn + 'a>, String>> {
        Box::pin(async move {
            if self.lock.get().is_none() {
                let _ = self.lock.set(Arc::new(lock(&self.path.with_extension("lock")).await?));
            }
            Ok(Box::new(FileTurn { file: self, last: None }) as Box<dyn Turn>)
        })
    }
}

struct FileTurn<'a> {
    file: &'a RecordFile,
    /// What it has read or written last.
    last: Option<Vec<u8>>,
}

impl Turn for FileTurn<'_> {
    fn read(&mut self) -> BoxFuture<'_, Result<Option<Vec<u8>>, String>> {
        Box::pin(async move {
            self.last = read(&self.file.path).await?;
            Ok(self.last.clone())
        })
    }

    fn write(&mut self, record: Vec<u8>) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            self.last = Some(record.clone());
            let (path, lock) = (self.file.path.clone(), self.file.lock.get().cloned());
            blocking(move || {
                let _lock = lock; // a write goes on when its turn is dropped, and must end before the next turn begins
                file::write_private(&path, record).map_err(|error| error.to_string())
            })
            .await?;
            self.file.written.notify_one();
            Ok(())
        })
    }

    fn until_known(&mut self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let mut known = self.file.known.subscribe();
            known.wait_for(|known| *known == self.last).await.map(drop).map_err(|error| error.to_string())
        })
    }
}

async fn lock(path: &Path) -> Result<File, String> {
    let cannot = |error| format!("cannot lock {}: {error}. Let this user write in the folder `state`", path.display());
    let owned = path.to_owned();
    let open = move || -> io::Result<File> {
        DirBuilder::new().recursive(true).mode(0o700).create(owned.parent().unwrap_or(&owned))?;
        File::options().append(true).create(true).mode(0o600).open(&owned)
    };
    let file = blocking(move || open().map_err(|error| error.to_string())).await.map_err(cannot)?;
    for _ in 0..LOCK_ATTEMPTS_MAX {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) => sleep(POLL_INTERVAL).await,
            Err(TryLockError::Error(error)) => return Err(cannot(error.to_string())),
        }
    }
    Err(format!("another process has locked {}: give each proxy a folder `state` of its own", path.display()))
}

/// The bytes of a file, unless it is missing.
pub(crate) async fn read(path: &Path) -> Result<Option<Vec<u8>>, String> {
    let path = path.to_owned();
    blocking(move || match file::read(&path) {
        Err(quorate_tls::Error::File { cause, .. }) if cause.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).map_err(|error| error.to_string()),
    })
    .await
}

/// Does work on files beside the thread of the health checks and the admin port.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    spawn_blocking(work).await.map_err(|error| error.to_string())?
}
