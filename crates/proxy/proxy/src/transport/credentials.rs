//! The certificates and CAs of one side of a service, which follow their files.
//!
//! A replacement counts for the next handshake; open connections are not touched. Each certificate is followed by itself, so one that
//! is broken does not hold up the renewal of another. A replacement that is incomplete, lacks its key or is out of date leaves the old
//! certificate in use. At the start there is no old one, and an expired certificate only causes a warning: one forgotten name must not
//! keep a restarted proxy from serving all others.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use quorate_tls::{Certificate, Error, Identity, Reloading, Trust};
use tracing::{info, warn};

/// Warnings begin this many days before a certificate expires, or in the last quarter of its life if that is shorter.
const WARNING_DAYS: f64 = 14.0;
const SECONDS_PER_DAY: f64 = 86_400.0;

type Build<T> = Box<dyn Fn(&[Identity], Option<Trust>) -> Result<T, String> + Send + Sync>;

/// An acceptor or connector, and what it is built from.
pub(super) struct Credentials<T> {
    current: RwLock<Arc<T>>,
    sources: Mutex<Sources>,
    build: Build<T>,
}

impl<T> Credentials<T> {
    /// Reads pairs of a certificate and its key, and the CAs.
    pub(super) fn new<'a>(
        pairs: impl Iterator<Item = (&'a Path, &'a Path)>,
        ca: Option<&Path>,
        build: impl Fn(&[Identity], Option<Trust>) -> Result<T, String> + Send + Sync + 'static,
    ) -> Result<Self, String> {
        let sources = Sources::new(pairs, ca).map_err(|error| error.to_string())?;
        let current = RwLock::new(Arc::new(build(&sources.identities(), sources.trust())?));
        Ok(Self { current, sources: Mutex::new(sources), build: Box::new(build) })
    }

    pub(super) fn current(&self) -> Arc<T> {
        Arc::clone(&self.current.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Reads the files again. A change counts once two calls in a row have seen it.
    pub(super) fn reload(&self, service: &str) {
        let mut sources = self.sources.lock().unwrap_or_else(PoisonError::into_inner);
        if sources.poll(service) {
            self.replace(&sources, service);
        }
    }

    /// Builds the value again, since something has changed that `build` reads besides the files. It waits for a reload.
    pub(super) fn rebuild(&self, service: &str) {
        self.replace(&self.sources.lock().unwrap_or_else(PoisonError::into_inner), service);
    }

    fn replace(&self, sources: &Sources, service: &str) {
        match (self.build)(&sources.identities(), sources.trust()) {
            Ok(built) => *self.current.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(built),
            Err(why) => warn!("service {service} keeps its old certificates: {why}"),
        }
    }
}

struct Sources {
    identities: Vec<Source<Identity>>,
    trust: Option<Source<Trust>>,
}

impl Sources {
    fn new<'a>(pairs: impl Iterator<Item = (&'a Path, &'a Path)>, ca: Option<&Path>) -> Result<Self, Error> {
        let identity = |(cert, key): (&Path, &Path)| {
            let (cert, key, is_replacement) = (cert.to_owned(), key.to_owned(), AtomicBool::new(false));
            Source::new(vec![cert.clone(), key.clone()], move || {
                let identity = Identity::read(&cert, &key)?;
                if is_replacement.swap(true, Ordering::Relaxed) {
                    identity.certificate().check_dates()?;
                }
                Ok(identity)
            })
        };
        let trust = |ca: PathBuf| Source::new(vec![ca.clone()], move || Trust::read(&ca));
        let identities = pairs.map(identity).collect::<Result<_, _>>()?;
        Ok(Self { identities, trust: ca.map(Path::to_owned).map(trust).transpose()? })
    }

    fn identities(&self) -> Vec<Identity> {
        self.identities.iter().map(Source::value).collect()
    }

    fn trust(&self) -> Option<Trust> {
        self.trust.as_ref().map(Source::value)
    }

    /// Whether anything was replaced.
    fn poll(&mut self, service: &str) -> bool {
        let mut is_changed = self.trust.as_mut().is_some_and(|trust| trust.poll(service));
        for source in &mut self.identities {
            is_changed |= source.poll(service);
            source.warn_of_expiry(service);
        }
        is_changed
    }
}

/// One value from its files, and what was last logged about it.
struct Source<T> {
    /// Messages name the first.
    files: Vec<PathBuf>,
    reloading: Reloading<T>,
    complaint: Option<String>,
    warned_at_days_left: Option<i64>,
}

impl<T: Clone> Source<T> {
    fn new(files: Vec<PathBuf>, read: impl Fn() -> Result<T, Error> + Send + Sync + 'static) -> Result<Self, Error> {
        check_regular(&files)?;
        Ok(Self { reloading: Reloading::new(files.clone(), read)?, files, complaint: None, warned_at_days_left: None })
    }

    fn value(&self) -> T {
        T::clone(&self.reloading.subscribe().borrow())
    }

    fn poll(&mut self, service: &str) -> bool {
        let file = self.files[0].display();
        match check_regular(&self.files).and_then(|()| self.reloading.poll()).map_err(|error| error.to_string()) {
            Ok(true) => {
                info!("service {service} uses the new {file}");
                (self.complaint, self.warned_at_days_left) = (None, None);
                return true;
            }
            Err(why) if self.complaint.as_ref() != Some(&why) => {
                warn!("service {service} keeps the old {file}: {why}");
                self.complaint = Some(why);
            }
            _ => {} // nothing new
        }
        false
    }
}

impl Source<Identity> {
    /// Warns once a day.
    fn warn_of_expiry(&mut self, service: &str) {
        let identity = self.value();
        let certificate = identity.certificate();
        let days_left = certificate.days_left();
        let day = days_left.floor() as i64;
        if days_left < warning_days(certificate) && self.warned_at_days_left.replace(day) != Some(day) {
            let (file, verb) = (self.files[0].display(), if days_left < 0.0 { "expired" } else { "expires" });
            warn!("the certificate {file} of service {service} {verb} on {}: renew it", certificate.expiry());
        }
    }
}

/// Reading a pipe or a terminal would wait for ever, and with it health checks, changes and signals. A missing file is reported later.
fn check_regular(files: &[PathBuf]) -> Result<(), Error> {
    files.iter().try_for_each(|file| quorate_tls::file::check_regular(file))
}

fn warning_days(certificate: &Certificate) -> f64 {
    let life_days = certificate.not_after.saturating_sub(certificate.not_before) as f64 / SECONDS_PER_DAY;
    WARNING_DAYS.min(life_days / 4.0)
}
