//! Keeps the certificate of one service current. Three loops run side by side:
//!
//! | loop    | waits for                | does                                                                    |
//! |---------|--------------------------|-------------------------------------------------------------------------|
//! | follow  | a change of the record   | answers its challenges                                                  |
//! | install | another certificate      | puts it into force, and into the copy on disk                           |
//! | order   | the time of the next one | takes a turn, and makes an attempt unless another proxy was there first |
//!
//! The proxy that orders learns of challenges and certificates as all others do: from the record.

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_events::Kind;
use quorate_service_catalog::{Acme, Challenge};
use quorate_timing::{Backoff, duration};
use quorate_tls::file;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::authority::Authority;
use crate::folder::{self, blocking};
use crate::order::{Attempt, Stop};
use crate::record::{Issued, Record, Setback, now, one_line};
use crate::{LiveCertificate, RecordStore};

/// How often the wall clock is read, since it may jump.
const CLOCK_INTERVAL: Duration = Duration::from_secs(60);
/// The pause after each turn, in which its result arrives.
const TURN_INTERVAL: Duration = Duration::from_millis(500);
/// The pauses while the lock or the record cannot be had.
const AFTER_HINDRANCE: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(300));

/// See the module.
pub struct Keeper {
    /// The name of the service.
    pub service: Arc<str>,
    /// What it wants.
    pub settings: Acme,
    /// The challenge that its ports suggest.
    pub likely_challenge: Challenge,
    /// Where its record is.
    pub place: Arc<dyn RecordStore>,
    /// A file for a copy of the certificate, if the record is on other machines.
    pub copy: Option<PathBuf>,
    /// Gets the certificate and the answers to challenges.
    pub live: Arc<LiveCertificate>,
    /// Puts the certificate of `live` into force. It may block.
    pub on_certificate: Arc<dyn Fn() + Send + Sync>,
    /// Records an event: its kind, the service, what the service did, and why.
    pub on_event: fn(Kind, &str, &str, &str),
    /// Becomes true when a stored certificate is in force, or it is clear that none can be had at once.
    pub is_loaded: watch::Sender<bool>,
    /// Whether the proxy's ports are open. Nothing is ordered before, since the CA could not check it.
    pub is_listening: watch::Receiver<bool>,
}

/// The newest record, unless none has been read yet or it is damaged.
type Known = watch::Sender<Option<Record>>;

impl Keeper {
    /// Runs until it is dropped, which loses nothing.
    pub fn run(self) -> BoxFuture<'static, Infallible> {
        Box::pin(async move {
            let known = Known::new(None);
            let on_change = |read: Result<Option<&[u8]>, String>| self.on_change(read, &known);
            tokio::select! {
                never = self.place.follow(&on_change) => never,
                never = self.install_each(known.subscribe()) => never,
                never = self.order_when_due(known.subscribe()) => never,
            }
        })
    }

    fn on_change(&self, read: Result<Option<&[u8]>, String>, known: &Known) {
        match read.and_then(|bytes| Record::parse(bytes, &self.place.name())) {
            Ok(record) => {
                self.live.write().unreadable = None;
                if known.borrow().as_ref() != Some(&record) {
                    self.live.on_record(&record, &self.settings);
                    known.send_replace(Some(record));
                }
            }
            Err(why) => {
                if self.live.write().unreadable.replace(why.clone()).is_none() {
                    tracing::warn!("service {} cannot follow its certificate: {why}", self.service);
                    known.send_replace(None);
                }
            }
        }
    }

    async fn install_each(&self, mut known: watch::Receiver<Option<Record>>) -> Infallible {
        let mut copied = self.read_copy().await;
        let mut installed = None;
        // Proxies of several clusters may share the folder, and the name of a service.
        let is_wanted = |issued: &&Issued| !issued.wish.domains.is_disjoint(&self.settings.names());
        if let Some(issued) = copied.as_ref().filter(is_wanted).filter(|_| self.live.identity().is_none()) {
            self.install(issued).await;
            installed = Some(issued.clone());
        }
        if self.live.identity().is_some() {
            self.put_into_force().await; // the last keeper may have installed it after the settings were changed
            self.is_loaded.send_replace(true);
        }
        loop {
            let _ = known.changed().await; // the sender outlives this loop
            let issued = known.borrow_and_update().as_ref().and_then(|record| record.issued.clone());
            if let Some(issued) = issued {
                if installed.as_ref() != Some(&issued) {
                    self.install(&issued).await;
                }
                if copied.as_ref() != Some(&issued) && self.write_copy(&issued).await {
                    copied = Some(issued.clone());
                }
                installed = Some(issued);
            }
            self.is_loaded.send_replace(true);
        }
    }

    async fn install(&self, issued: &Issued) {
        let Ok(identity) = issued.identity() else { return }; // `Record::parse` has checked it
        let (names, expiry) = (identity.certificate().hosts.join(", "), identity.certificate().expiry());
        self.live.write().identity = Some(identity);
        self.put_into_force().await;
        tracing::info!("service {} uses the certificate for {}, valid until {expiry}", self.service, one_line(&names));
    }

    async fn put_into_force(&self) {
        let on_certificate = Arc::clone(&self.on_certificate);
        let _ = tokio::task::spawn_blocking(move || on_certificate()).await; // it fails only when the runtime shuts down
    }

    async fn read_copy(&self) -> Option<Issued> {
        let path = self.copy.as_ref()?;
        let read = folder::read(path).await;
        let record = read.and_then(|bytes| Record::parse(bytes.as_deref(), &path.display().to_string()));
        record.inspect_err(|why| tracing::warn!("service {} has no copy: {why}", self.service)).ok()?.issued
    }

    /// The copy lacks the account and the order, which only a proxy with a turn needs. Returns whether it was written.
    async fn write_copy(&self, issued: &Issued) -> bool {
        let Some(path) = self.copy.clone() else { return false };
        let bytes = Record { issued: Some(issued.clone()), ..Record::default() }.to_bytes();
        let written = blocking(move || file::write_private(&path, bytes).map_err(|error| error.to_string())).await;
        written
            .inspect_err(|why| tracing::warn!("service {} keeps no copy of its certificate: {why}", self.service))
            .is_ok()
    }

    async fn order_when_due(&self, mut known: watch::Receiver<Option<Record>>) -> Infallible {
        let _ = self.is_listening.clone().wait_for(|is_listening| *is_listening).await;
        let mut backoff = AFTER_HINDRANCE;
        loop {
            let now = now();
            let due_at = known.borrow_and_update().as_ref().map(|record| record.due_at(&self.settings, now));
            let wait = due_at.map_or(CLOCK_INTERVAL, |at| Duration::from_secs(at.saturating_sub(now)));
            if !wait.is_zero() {
                let _ = timeout(wait.min(CLOCK_INTERVAL), known.changed()).await; // either is a reason to look
                continue;
            }
            let hindrance = self.take_turn().await.err();
            self.live.write().hindrance.clone_from(&hindrance);
            let pause = if let Some(why) = hindrance {
                let pause = backoff.next_pause();
                self.on_failure(&why, pause);
                pause
            } else {
                backoff.reset();
                TURN_INTERVAL
            };
            sleep(pause).await;
        }
    }

    /// Fails if the outcome is not in the record.
    async fn take_turn(&self) -> Result<(), String> {
        let settings = self.settings.clone();
        let authority = blocking(move || Authority::new(&settings)).await?;
        let mut turn = self.place.lock(&self.settings).await?;
        let mut record = Record::parse(turn.read().await?.as_deref(), &self.place.name())?;
        if record.due_at(&self.settings, now()) > now() {
            return Ok(()); // another proxy was there first
        }
        let mut attempt = Attempt {
            service: &self.service,
            settings: &self.settings,
            likely_challenge: self.likely_challenge,
            authority: &authority,
            turn: &mut *turn,
            record: &mut record,
        };
        let (setback, why) = match attempt.run().await {
            Ok(()) => {
                self.on_success(&record);
                return Ok(());
            }
            Err(Stop::Store(why)) => return Err(why),
            Err(Stop::Authority(setback, why)) => (setback, why),
            Err(Stop::BadNonce) => (Setback::Outage, "the CA refuses its own nonces".to_owned()),
            Err(Stop::NoAccount(why)) => {
                record.account = None;
                (Setback::Refusal, format!("the account is gone, so the next attempt opens another: {why}"))
            }
        };
        let why = one_line(&why);
        let pause = record.on_setback(&self.settings, (setback, &why), authority.retry_after(), now());
        turn.write(record.to_bytes()).await?;
        self.on_failure(&why, pause);
        Ok(())
    }

    fn on_success(&self, record: &Record) {
        self.live.received.fetch_add(1, Relaxed);
        let names = Vec::from_iter(self.settings.names()).join(", ");
        let next = quorate_tls::date(record.due_at(&self.settings, now()));
        tracing::info!("service {} got a certificate for {names}, and renews it at {next}", self.service);
        let reason = format!("the CA has issued it for {names}; it is renewed at {next}");
        (self.on_event)(Kind::ServiceCertified, &self.service, "got a certificate", &reason);
    }

    fn on_failure(&self, why: &str, pause: Duration) {
        self.live.failures.fetch_add(1, Relaxed);
        let what = format!("got no certificate, and tries again in {}", duration::format(pause));
        tracing::warn!("service {} {what}: {why}", self.service);
        (self.on_event)(Kind::ServiceUncertified, &self.service, &what, why);
    }
}
