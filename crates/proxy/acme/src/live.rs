//! What handshakes, requests and reports read of an automatic certificate. It outlives changes of the settings, so a service keeps its
//! certificate until the one for other domains has arrived.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use quorate_service_catalog::{Acme, CertificateReport, Challenge};
use quorate_tls::{Identity, Proofs, date};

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
    pub identity: Option<Identity>,
    /// The answers to HTTP-01, by token.
    tokens: BTreeMap<String, String>,
    proofs: Option<Arc<Proofs>>,
    is_ordering: bool,
    due_at: Option<u64>,
    /// Why the last attempt of any proxy has failed.
    failure: Option<String>,
    /// Why this proxy cannot read the record.
    pub unreadable: Option<String>,
    /// Why this proxy cannot order.
    pub hindrance: Option<String>,
}

impl LiveCertificate {
    /// The certificate, once there is one.
    pub fn identity(&self) -> Option<Identity> {
        self.read().identity.clone()
    }

    /// The answer to a challenge of the kind HTTP-01, while the CA may ask for it.
    pub fn key_authorization(&self, token: &str) -> Option<String> {
        self.read().tokens.get(token).cloned()
    }

    /// The answers to challenges of the kind TLS-ALPN-01, while the CA may ask for them.
    pub fn proofs(&self) -> Option<Arc<Proofs>> {
        self.read().proofs.clone()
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
        let certificate = state.identity.as_ref().map(Identity::certificate);
        let word = certificate.map_or("missing", |its| if its.not_after < now { "expired" } else { "valid" });
        CertificateReport {
            state: word.to_owned(),
            domains: certificate.map_or_else(|| settings.names().into_iter().collect(), |its| its.hosts.clone()),
            expires: certificate.map(quorate_tls::Certificate::expiry),
            is_ordering: state.is_ordering,
            next_order: state.due_at.filter(|at| *at > now).map(date),
            problem,
        }
    }

    /// Answers the challenges of `record`, and no others.
    pub(crate) fn on_record(&self, record: &Record, settings: &Acme) {
        let (mut tokens, mut proofs) = (BTreeMap::new(), None::<Proofs>);
        if let Some(order) = &record.order {
            for answer in &order.answers {
                match order.challenge {
                    Challenge::Http01 => drop(tokens.insert(answer.token.clone(), answer.key_authorization.clone())),
                    Challenge::TlsAlpn01 => {
                        if let Err(error) =
                            proofs.get_or_insert_default().add(&answer.domain, &answer.key_authorization)
                        {
                            tracing::warn!("cannot answer the challenge for {:?}: {error}", answer.domain);
                        }
                    }
                }
            }
        }
        let (now, proofs) = (now(), proofs.map(Arc::new));
        let due_at = record.due_at(settings, now);
        let failure = record.failure_with(settings).map(|failure| failure.reason.clone());
        let mut state = self.write();
        (state.tokens, state.proofs) = (tokens, proofs);
        (state.is_ordering, state.due_at) = (record.order.is_some() && due_at <= now, Some(due_at));
        (state.failure, state.hindrance) = (failure, None);
    }

    fn read(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }
}
