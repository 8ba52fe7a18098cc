//! Follows the configuration file: reads it when it has changed, and on SIGHUP.
//!
//! The path is polled. That also notices a file that is replaced by a rename or behind a symbolic link, and works on every file system.
//! A file that was written in place may be half written, so it is read only after it has stayed the same for a moment.

use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_service_catalog::{FILE_BYTES_MAX, File, FileError, Problem, ProxySettings};
use tokio::signal::unix::Signal;
use tokio::time::sleep;

use crate::{Error, Proxy};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The configuration file, as it was last read.
pub(crate) struct Source {
    path: PathBuf,
    stamp: Option<Stamp>,
    pub(crate) file: File,
}

/// What changes when a file does: its device, inode and size, and the time of its last change.
#[derive(Clone, Copy, PartialEq)]
struct Stamp(u64, u64, u64, i64, i64);

impl Stamp {
    /// None for a missing file, and for a pipe, which cannot be read twice.
    fn of(path: &Path) -> Option<Self> {
        let file = path.metadata().ok().filter(|file| file.is_file())?;
        Some(Self(file.dev(), file.ino(), file.size(), file.ctime(), file.ctime_nsec()))
    }
}

impl Source {
    pub(crate) fn open(path: &Path) -> Result<Self, Error> {
        Ok(Self { path: path.to_owned(), stamp: Stamp::of(path), file: read(path)? })
    }

    /// Puts the file into force for the first time. The predecessor may have applied a newer one while this process started.
    pub(crate) async fn begin(&mut self, proxy: &Proxy) -> Result<(), Error> {
        if Stamp::of(&self.path) != self.stamp {
            *self = Self::open(&self.path)?;
        }
        self.apply(proxy).await
    }

    /// Puts each new version into force, until the proxy drains. `settings` is the section `[proxy]` that it started with.
    pub(crate) async fn follow(mut self, proxy: Proxy, settings: ProxySettings, mut hangup: Signal) {
        loop {
            tokio::select! {
                _ = hangup.recv() => {}
                () = self.until_changed() => {}
            }
            if proxy.is_draining() {
                return;
            }
            match self.reload(&proxy).await {
                Ok(()) if self.file.settings == settings => tracing::info!("reloaded {}", self.path.display()),
                Ok(()) => tracing::warn!(
                    "reloaded the services of {}. The changes in [proxy] need a takeover or a restart",
                    self.path.display()
                ),
                Err(error) => {
                    proxy.counters().configurations_refused.fetch_add(1, Relaxed);
                    error.to_string().lines().for_each(|line| tracing::error!("{line}"));
                    tracing::error!("the previous configuration stays in force. Save the file again, or send SIGHUP");
                }
            }
        }
    }

    async fn until_changed(&self) {
        let mut last = self.stamp;
        loop {
            sleep(POLL_INTERVAL).await;
            let stamp = Stamp::of(&self.path);
            if stamp != self.stamp && stamp == last {
                return;
            }
            last = stamp;
        }
    }

    async fn reload(&mut self, proxy: &Proxy) -> Result<(), Error> {
        self.stamp = Stamp::of(&self.path);
        if self.stamp.is_none() {
            return Err(Error::configuration(format!("{} is gone, or is not a regular file", self.path.display())));
        }
        self.file = read(&self.path)?;
        self.apply(proxy).await
    }

    async fn apply(&self, proxy: &Proxy) -> Result<(), Error> {
        let of_sites =
            proxy.apply_whole(self.file.catalog.clone()).await.map_err(|problems| self.explain(&problems))?;
        if !of_sites.is_empty() {
            self.explain(&of_sites).to_string().lines().for_each(|line| tracing::error!("{line}"));
            tracing::error!("all other sites are in force. Mend the problem, and send SIGHUP");
        }
        self.warnings(proxy.settings()).iter().for_each(|warning| tracing::warn!("{warning}"));
        Ok(())
    }

    /// The settings that have no effect, each with its place in the file.
    pub(crate) fn warnings(&self, settings: &ProxySettings) -> Vec<String> {
        self.file.warnings(settings).iter().map(|warning| warning.in_file(self.path.display())).collect()
    }

    pub(crate) fn explain(&self, problems: &[Problem]) -> Error {
        in_file(&self.path, &self.file.locate(problems))
    }
}

fn read(path: &Path) -> Result<File, Error> {
    let mut bytes = Vec::new();
    std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)).map_err(
        |error| Error::configuration(format!("cannot read {}: {error}. Check the path of --config", path.display())),
    )?;
    File::parse(&bytes, path.parent().unwrap_or(path)).map_err(|errors| in_file(path, &errors))
}

fn in_file(path: &Path, errors: &[FileError]) -> Error {
    Error::Configuration(errors.iter().map(|error| error.in_file(path.display())).collect())
}
