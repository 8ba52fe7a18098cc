//! The records of a proxy without a cluster: one file for each service.
//!
//! A process that replaces a certificate by one with other settings keeps the record's lock until it stops serving the service. So two
//! proxies that share a folder by mistake do not replace each other's certificate for ever. Any other lock ends with its turn, since each
//! takes a descriptor.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use quorate_service_catalog::{Acme, check_name};
use quorate_tls::file;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::{RecordStore, Records, Store, Turn};

/// How often the folder is looked at, and a lock is tried.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A large folder is looked at less often: the pause is this many times as long as the look.
const PAUSE_PER_LOOK: u32 = 200;
/// How often the lock is tried before the wait is reported.
const LOCK_ATTEMPTS_MAX: usize = 10;

/// The folder for certificates within a proxy's `state`.
#[derive(Clone)]
pub struct Folder(Arc<Contents>);

struct Contents {
    path: PathBuf,
    records: Records,
    /// Held from the read of a file until `records` has it, so that an older read cannot overtake a newer one.
    reading: Mutex<()>,
}

/// What changes when a file does: its inode, its size, and the time of its last change.
type Stamp = (u64, u64, i64, i64);

impl Folder {
    /// Nothing is created before the first order.
    #[must_use]
    pub fn within(state: &Path) -> Self {
        Self(Arc::new(Contents { path: state.join("acme"), records: Records::default(), reading: Mutex::default() }))
    }

    /// Where a proxy of a cluster has its copy of a certificate.
    #[must_use]
    pub fn copy_of(&self, service: &str) -> PathBuf {
        self.0.path.join(format!("{service}.copy.json"))
    }

    fn path_of(&self, name: &str) -> PathBuf {
        self.0.path.join(format!("{name}.json"))
    }

    /// Returns whether the file could be read.
    async fn load(&self, service: &str) -> bool {
        let (_reading, path) = (self.0.reading.lock().await, self.path_of(service));
        let read = read(&path).await;
        let bytes = read.as_ref().map(Option::as_deref).map_err(Clone::clone);
        self.0.records.on_record(service, &path.display().to_string(), bytes);
        read.is_ok()
    }

    /// Loads the records that differ from `known`, which is `None` at first. Returns how long it took to list them.
    async fn look(&self, known: &mut Option<BTreeMap<String, Stamp>>) -> Duration {
        let (reading, path, began) = (self.0.reading.lock().await, self.0.path.clone(), Instant::now());
        let listed =
            blocking(move || list(&path).map_err(|error| format!("cannot read {}: {error}", path.display()))).await;
        let (took, before) = (began.elapsed(), known.take().unwrap_or_default());
        match listed {
            Err(why) => self.0.records.on_unreadable(why),
            Ok(mut stamps) => {
                self.0.records.on_listed(&BTreeSet::from_iter(stamps.keys().cloned()));
                drop(reading);
                for (service, stamp) in &mut stamps {
                    if before.get(service) != Some(stamp) && !self.load(service).await {
                        *stamp = Stamp::default();
                    }
                }
                *known = Some(stamps);
            }
        }
        took
    }
}

impl Store for Folder {
    fn records(&self) -> &Records {
        &self.0.records
    }

    fn follow(&self) -> BoxFuture<'_, Infallible> {
        Box::pin(async move {
            let mut known = None;
            loop {
                let took = self.look(&mut known).await;
                sleep((took * PAUSE_PER_LOOK).clamp(POLL_INTERVAL, 10 * POLL_INTERVAL)).await;
            }
        })
    }

    fn place(&self, name: &str) -> Arc<dyn RecordStore> {
        Arc::new(RecordFile { folder: self.clone(), name: name.to_owned(), claimed: OnceLock::new() })
    }
}

/// The records of services.
fn list(folder: &Path) -> io::Result<BTreeMap<String, Stamp>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
        entries => entries?,
    };
    let mut stamps = BTreeMap::new();
    for entry in entries {
        let entry = entry?;
        if let Some(service) = entry.file_name().to_str().and_then(|name| name.strip_suffix(".json"))
            && check_name(service).is_ok()
        {
            let stamp =
                fs::metadata(entry.path()).map(|file| (file.ino(), file.size(), file.ctime(), file.ctime_nsec()));
            stamps.insert(service.to_owned(), stamp.unwrap_or_default());
        }
    }
    Ok(stamps)
}

struct RecordFile {
    folder: Folder,
    name: String,
    claimed: OnceLock<Arc<File>>,
}

struct FileTurn<'a> {
    file: &'a RecordFile,
    lock: Arc<File>,
}

impl RecordFile {
    fn path(&self) -> PathBuf {
        self.folder.path_of(&self.name)
    }

    async fn load(&self) {
        if check_name(&self.name).is_ok() {
            self.folder.load(&self.name).await;
        }
    }
}

impl RecordStore for RecordFile {
    fn name(&self) -> String {
        self.path().display().to_string()
    }

    fn lock(&self) -> BoxFuture<'_, Result<Box<dyn Turn + '_>, String>> {
        Box::pin(async move {
            let lock = match self.claimed.get() {
                Some(claimed) => Arc::clone(claimed),
                None => Arc::new(lock(&self.path().with_extension("lock")).await?),
            };
            Ok(Box::new(FileTurn { file: self, lock }) as Box<dyn Turn>)
        })
    }

    fn check_current<'a>(&'a self, _: &'a Acme) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(std::future::ready(Ok(())))
    }
}

impl Turn for FileTurn<'_> {
    fn claim(&mut self) {
        self.file.claimed.get_or_init(|| Arc::clone(&self.lock));
    }

    fn read(&mut self) -> BoxFuture<'_, Result<Option<Vec<u8>>, String>> {
        Box::pin(async move { read(&self.file.path()).await })
    }

    fn write(&mut self, record: Vec<u8>) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let (path, lock) = (self.file.path(), Arc::clone(&self.lock));
            blocking(move || {
                let _lock = lock; // a write goes on when its turn is dropped, and must end before the next turn begins
                file::write_private(&path, record).map_err(|error| error.to_string())
            })
            .await?;
            self.file.load().await;
            Ok(())
        })
    }

    fn until_known(&mut self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            self.file.load().await;
            Ok(())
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
