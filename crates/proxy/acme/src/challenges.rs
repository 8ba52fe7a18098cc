//! The answers to the challenges of all open orders. Every port gives them, also for a site that this proxy is yet to learn of.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{Acquire, Release};
use std::sync::{PoisonError, RwLock, RwLockReadGuard};

use quorate_service_catalog::Challenge;
use quorate_tls::Proof;

use crate::record::{Answer, Order};

/// See the module.
#[derive(Default)]
pub struct Challenges {
    /// By the name of the service. Only a few orders are open at a time.
    open: RwLock<BTreeMap<String, Vec<Open>>>,
    has_proofs: AtomicBool,
}

struct Open {
    answer: Answer,
    /// For TLS-ALPN-01. Without one, the challenge is HTTP-01.
    proof: Option<Proof>,
}

impl Challenges {
    /// The answer to a challenge of the kind HTTP-01.
    pub fn key_authorization(&self, token: &str) -> Option<String> {
        let all = self.read();
        let found = all.values().flatten().find(|open| open.proof.is_none() && open.answer.token == token)?;
        Some(found.answer.key_authorization.clone())
    }

    /// Whether a CA may ask for a [`Self::proof`]. It takes no lock.
    pub fn has_proofs(&self) -> bool {
        self.has_proofs.load(Acquire)
    }

    /// The answer to a challenge of the kind TLS-ALPN-01.
    pub fn proof(&self, domain: &str) -> Option<Proof> {
        let all = self.read();
        all.values().flatten().filter(|open| open.answer.domain == domain).find_map(|open| open.proof.clone())
    }

    /// Answers the challenges of this order of a service, and no others of that service.
    pub(crate) fn set(&self, service: &str, order: Option<&Order>) {
        let mut answers = Vec::new();
        for (challenge, answer) in order.iter().flat_map(|order| order.answers.iter().map(|it| (order.challenge, it))) {
            let proof = match challenge {
                Challenge::Dns01 => continue,
                Challenge::Http01 => Ok(None),
                Challenge::TlsAlpn01 => Proof::new(&answer.domain, &answer.key_authorization).map(Some),
            };
            match proof {
                Ok(proof) => answers.push(Open { answer: answer.clone(), proof }),
                Err(error) => tracing::warn!("cannot answer the challenge for {:?}: {error}", answer.domain),
            }
        }
        let mut all = self.open.write().unwrap_or_else(PoisonError::into_inner);
        if answers.is_empty() {
            all.remove(service);
        } else {
            all.insert(service.to_owned(), answers);
        }
        self.has_proofs.store(all.values().flatten().any(|open| open.proof.is_some()), Release);
    }

    fn read(&self) -> RwLockReadGuard<'_, BTreeMap<String, Vec<Open>>> {
        self.open.read().unwrap_or_else(PoisonError::into_inner)
    }
}
