//! Keeps the certificate of one service current. Two loops run side by side:
//!
//! | loop    | waits for                | does                                                                    |
//! |---------|--------------------------|-------------------------------------------------------------------------|
//! | install | another record           | puts its certificate into force, and into the copy on disk              |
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

use crate::account::SharedAccount;
use crate::authority::Authority;
use crate::folder::{self, blocking};
use crate::order::{Attempt, NO_DNS_COMMAND};
use crate::plan::{Goal, Plan};
use crate::record::{Issued, Record, Setback, now, one_line};
use crate::records::Known;
use crate::stop::Stop;
use crate::{Accounts, LiveCertificate, RecordStore, Turn, advice};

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
    /// What all keepers of the proxy have in common.
    pub accounts: Arc<Accounts>,
    /// A file for a copy of the certificate, if the record is on other machines.
    pub copy: Option<PathBuf>,
    /// Gets the certificate.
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

impl Keeper {
    /// Runs until it is dropped, which loses nothing.
    pub fn run(self) -> BoxFuture<'static, Infallible> {
        let known = self.accounts.store.records().subscribe(&self.service);
        Box::pin(async move {
            let limits = self.accounts.settings.limits_at(self.settings.accepted_directory().unwrap_or_default());
            let goal = Goal { settings: self.settings.clone(), limits, since: now() };
            tokio::select! {
                never = self.install_each(&goal, known.clone()) => never,
                never = self.order_when_due(&goal, known) => never,
            }
        })
    }

    async fn install_each(&self, goal: &Goal, mut known: watch::Receiver<Known>) -> Infallible {
        let mut copied = self.read_copy().await.unwrap_or_default();
        let mut installed = Record::default();
        // Proxies of several clusters may share the folder, and the name of a service.
        let is_wanted = |issued: &Issued| !issued.wish.domains.is_disjoint(&self.settings.names());
        if copied.issued.as_ref().is_some_and(is_wanted) && self.live.identity().is_none() {
            self.install(&copied).await;
            installed = copied.clone();
        }
        if self.live.identity().is_some() {
            self.put_into_force().await; // the last keeper may have installed it after the settings were changed
            self.is_loaded.send_replace(true);
        }
        loop {
            let newest = known.borrow_and_update().clone();
            match &newest {
                Known::Unread => {}
                Known::Unreadable(why) => {
                    if self.live.write().unreadable.replace(why.clone()).is_none() {
                        tracing::warn!("service {} cannot follow its certificate: {why}", self.service);
                    }
                }
                Known::Read(record) => {
                    self.live.on_record(record, goal);
                    let certificates = record.certificates();
                    if record.issued.is_some() && installed != certificates {
                        self.install(&certificates).await;
                        installed = certificates.clone();
                    }
                    if record.issued.is_some() && copied != certificates && self.write_copy(&certificates).await {
                        copied = certificates;
                    }
                }
            }
            if newest != Known::Unread {
                self.is_loaded.send_replace(true);
            }
            let _ = known.changed().await; // `Records` keeps the sender while there is a receiver
        }
    }

    async fn install(&self, record: &Record) {
        // `Record::parse` has checked them.
        let identities = Vec::from_iter(record.issued.iter().chain(&record.earlier).flat_map(Issued::identity));
        let Some(identity) = identities.first() else { return };
        let (names, expiry) = (identity.certificate().hosts.join(", "), identity.certificate().expiry());
        self.live.write().identities = identities;
        self.put_into_force().await;
        tracing::info!("service {} uses the certificate for {}, valid until {expiry}", self.service, one_line(&names));
    }

    async fn put_into_force(&self) {
        let on_certificate = Arc::clone(&self.on_certificate);
        let _ = tokio::task::spawn_blocking(move || on_certificate()).await; // it fails only when the runtime shuts down
    }

    async fn read_copy(&self) -> Option<Record> {
        let path = self.copy.as_ref()?;
        let read = folder::read(path).await;
        let record = read.and_then(|bytes| Record::parse(bytes.as_deref(), &path.display().to_string()));
        record.inspect_err(|why| tracing::warn!("service {} has no copy: {why}", self.service)).ok()
    }

    /// The copy lacks the account and the order, which only a proxy with a turn needs. Returns whether it was written.
    async fn write_copy(&self, certificates: &Record) -> bool {
        let Some(path) = self.copy.clone() else { return false };
        let bytes = certificates.to_bytes();
        let written = blocking(move || file::write_private(&path, bytes).map_err(|error| error.to_string())).await;
        written
            .inspect_err(|why| tracing::warn!("service {} keeps no copy of its certificate: {why}", self.service))
            .is_ok()
    }

    async fn order_when_due(&self, goal: &Goal, mut known: watch::Receiver<Known>) -> Infallible {
        let _ = self.is_listening.clone().wait_for(|is_listening| *is_listening).await;
        let (place, account) = (self.accounts.store.place(&self.service), self.accounts.of(&self.settings));
        let mut backoff = AFTER_HINDRANCE;
        loop {
            let wait = time_to_turn(&known.borrow_and_update(), goal);
            if !wait.is_zero() {
                let _ = timeout(wait.min(CLOCK_INTERVAL), known.changed()).await; // either is a reason to look
                continue;
            }
            let permit = account.turns.acquire().await;
            if !time_to_turn(&known.borrow(), goal).is_zero() {
                continue; // another proxy was there first
            }
            // On the heap, since most of thousands of keepers only wait.
            let hindrance = Box::pin(self.take_turn(goal, &*place, &account)).await.err();
            drop(permit);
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
    async fn take_turn(&self, goal: &Goal, place: &dyn RecordStore, account: &SharedAccount) -> Result<(), String> {
        let settings = self.settings.clone();
        let authority = blocking(move || Authority::new(&settings)).await?;
        let mut turn = place.lock().await?;
        let mut record = Record::parse(turn.read().await?.as_deref(), &place.name())?;
        let plan = record.plan(goal, now());
        if plan.due_at <= now() {
            place.check_current(&self.settings).await?;
            if !self.order((goal, &plan), (&authority, account), &mut *turn, &mut record).await? {
                return Ok(());
            }
        } else if record.advice_due_at(now()) > now() {
            return Ok(()); // another proxy was there first
        }
        advice::ask(&self.service, &authority, &mut record).await;
        turn.write(record.to_bytes()).await
    }

    /// Whether the service has got a certificate.
    async fn order(
        &self,
        (goal, plan): (&Goal, &Plan),
        (authority, account): (&Authority, &SharedAccount),
        turn: &mut dyn Turn,
        record: &mut Record,
    ) -> Result<bool, String> {
        let (service, operator, likely_challenge) = (&*self.service, &self.accounts.settings, self.likely_challenge);
        if self.settings.demanded_challenge() == Some(Challenge::Dns01) && operator.dns_command.is_none() {
            return Err(NO_DNS_COMMAND.to_owned());
        }
        let presented = Vec::new();
        let mut attempt =
            Attempt { service, goal, plan, operator, likely_challenge, authority, account, turn, record, presented };
        let (setback, why) = match attempt.run().await {
            Ok(()) => {
                self.on_success(plan);
                return Ok(true);
            }
            Err(Stop::Store(why)) => return Err(why),
            Err(Stop::Later(wait)) => {
                tracing::info!("service {service} orders at {}: {}", quorate_tls::date(wait.until), wait.reason);
                record.wait = Some(*wait);
                return turn.write(record.to_bytes()).await.map(|()| false);
            }
            Err(Stop::Authority(setback, why)) => (setback, why),
            Err(Stop::BadNonce) => (Setback::Outage, "the CA refuses its own nonces".to_owned()),
            Err(Stop::NoAccount(why)) => {
                let gone = record.account.take().map(|account| account.credentials);
                let is_gone = |shared: &mut crate::record::Account| Some(&shared.credentials) == gone.as_ref();
                // If this fails, the next attempt meets the same refusal, and tries again.
                let _ = account.update(&mut |shared| drop(shared.account.take_if(is_gone))).await;
                (Setback::Refusal, format!("the account is gone, so the next attempt opens another: {why}"))
            }
        };
        let (why, now) = (one_line(&why), now());
        record.on_setback((goal, plan), (setback, &why), authority.retry_after(), now);
        turn.write(record.to_bytes()).await?;
        self.on_failure(&why, Duration::from_secs(record.plan(goal, now).due_at.saturating_sub(now)));
        Ok(false)
    }

    fn on_success(&self, plan: &Plan) {
        self.live.received.fetch_add(1, Relaxed);
        let names = Vec::from_iter(plan.wish.domains.iter().map(String::as_str)).join(", ");
        tracing::info!("service {} got a certificate for {names}", self.service);
        let reason = format!("the CA has issued it for {names}");
        (self.on_event)(Kind::ServiceCertified, &self.service, "got a certificate", &reason);
    }

    fn on_failure(&self, why: &str, pause: Duration) {
        self.live.failures.fetch_add(1, Relaxed);
        let what = format!("got no certificate, and tries again in {}", duration::format(pause));
        tracing::warn!("service {} {what}: {why}", self.service);
        (self.on_event)(Kind::ServiceUncertified, &self.service, &what, why);
    }
}

fn time_to_turn(known: &Known, goal: &Goal) -> Duration {
    let Known::Read(record) = known else { return CLOCK_INTERVAL };
    let now = now();
    Duration::from_secs(record.plan(goal, now).due_at.min(record.advice_due_at(now)).saturating_sub(now))
}
