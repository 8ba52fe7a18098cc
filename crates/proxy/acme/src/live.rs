//! What handshakes and reports read of an automatic certificate. It outlives changes of the settings, so a service keeps its
//! certificate until the one for other domains has arrived.

use std::sync::atomic::AtomicU64;
use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use quorate_service_catalog::{Acme, CertificateReport};
use quorate_tls::{Identity, date};

use crate::plan::Goal;
use crate::record::{Record, now};

/// See the module.
#[derive(Default)]
pub struct LiveCertificate {
    state: RwLock<State>,
    /// The certificates that this process has received from a CA.
    pub received: AtomicU64,
    /// The attempts of this process that have failed.
    pub failures: AtomicU64,
}

#[derive(Default)]
pub(crate) struct State {
    /// The newest first.
    pub identities: Vec<Identity>,
    is_ordering: bool,
    due_at: Option<u64>,
    /// Why the last attempt of any proxy has failed.
    failure: Option<String>,
    /// Why the next order has to wait.
    wait: Option<String>,
    /// Why this proxy cannot read the record.
    pub unreadable: Option<String>,
    /// Why this proxy cannot order.
    pub hindrance: Option<String>,
}

impl LiveCertificate {
    /// The certificate, once there is one.
    pub fn identity(&self) -> Option<Identity> {
        self.read().identities.first().cloned()
    }

    /// That certificate, and perhaps an earlier one with further names.
    pub fn identities(&self) -> Vec<Identity> {
        self.read().identities.clone()
    }

    /// Why the last attempt has failed, or why this proxy cannot use the record.
    pub fn problem(&self) -> Option<String> {
        let state = self.read();
        [&state.unreadable, &state.hindrance, &state.failure].into_iter().find_map(Clone::clone)
    }

    /// Its state, for people.
    pub fn report(&self, settings: &Acme) -> CertificateReport {
        let problem = self.problem();
        let (state, now) = (self.read(), now());
        let certificate = state.identities.first().map(Identity::certificate);
        let word = certificate.map_or("missing", |its| if its.not_after < now { "expired" } else { "valid" });
        CertificateReport {
            state: word.to_owned(),
            domains: certificate.map_or_else(|| settings.names().into_iter().collect(), |its| its.hosts.clone()),
            expires: certificate.map(quorate_tls::Certificate::expiry),
            is_ordering: state.is_ordering,
            next_order: state.due_at.filter(|at| *at > now).map(date),
            problem: problem.or_else(|| state.wait.clone()),
        }
    }

    pub(crate) fn on_record(&self, record: &Record, goal: &Goal) {
        let now = now();
        let plan = record.plan(goal, now);
        let mut state = self.write();
        (state.is_ordering, state.due_at) = (record.order.is_some() && plan.due_at <= now, Some(plan.due_at));
        state.failure = record.failure_for(goal).map(|failure| failure.reason.clone());
        state.wait = record.wait_for(&plan.wish, goal).map(|wait| wait.reason.clone());
        (state.unreadable, state.hindrance) = (None, None);
    }

    fn read(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }
}
