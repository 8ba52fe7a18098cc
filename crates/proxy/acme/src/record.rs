//! All that is stored about the certificate of one service.
//!
//! Times are seconds since 1970, since they have to outlast a process.

use std::collections::BTreeSet;

use quorate_service_catalog::{Acme, Challenge};
use quorate_tls::Identity;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use time::OffsetDateTime;

use crate::pace::Limits;

/// The longest reason that is kept.
const REASON_CHARS_MAX: usize = 600;

/// See the module. It has no `Debug`, because it holds private keys.
#[derive(Serialize, Deserialize, Clone, PartialEq, Default)]
#[serde(default)]
pub(crate) struct Record {
    pub account: Option<Account>,
    pub issued: Option<Issued>,
    /// An earlier certificate with names that `issued` had to leave out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub earlier: Option<Issued>,
    pub order: Option<Order>,
    pub failure: Option<Failure>,
    /// The challenge that the next order tries, unless the settings name one.
    pub challenge: Option<Challenge>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub advice: Option<Advice>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait: Option<Wait>,
    /// Whether the next certificate is counted for its domains. A CA counts certificates there, and not attempts.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_counted: bool,
}

/// The account at a CA.
#[derive(Serialize, Deserialize, Clone, PartialEq)]
pub(crate) struct Account {
    pub directory: String,
    pub contact: Option<String>,
    /// Its URL and its key, as `instant-acme` writes them.
    pub credentials: Value,
    /// Whether other services have it too.
    #[serde(default)]
    pub is_shared: bool,
}

/// What is ordered, and where.
#[derive(Serialize, Deserialize, Clone, PartialEq)]
pub(crate) struct Wish {
    pub directory: String,
    pub domains: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub profile: Option<String>,
}

/// A certificate with its key, both in PEM.
#[derive(Serialize, Deserialize, Clone, PartialEq)]
pub(crate) struct Issued {
    pub wish: Wish,
    pub chain: String,
    pub key: String,
    pub received_at: u64,
    /// When the certificate becomes valid, and when it expires.
    #[serde(skip)]
    pub life: (u64, u64),
}

/// What the CA has said about renewing the certificate.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq)]
pub(crate) struct Advice {
    /// `None` if it gives no advice.
    pub renew_at: Option<u64>,
    pub ask_at: u64,
}

/// The wait of an order for the CA's limits. It ends early if the order or the limits change.
#[derive(Serialize, Deserialize, Clone, PartialEq)]
pub(crate) struct Wait {
    pub written_at: u64,
    pub until: u64,
    pub reason: String,
    pub wish: Wish,
    pub limits: Limits,
}

/// An order that is under way.
#[derive(Serialize, Deserialize, Clone, PartialEq)]
pub(crate) struct Order {
    pub wish: Wish,
    /// The key of the future certificate, in PEM.
    pub key: String,
    pub challenge: Challenge,
    /// Once the CA has taken the order.
    pub url: Option<String>,
    pub answers: Vec<Answer>,
}

/// The answer to the challenge of one domain.
#[derive(Serialize, Deserialize, Clone, PartialEq)]
pub(crate) struct Answer {
    pub domain: String,
    pub token: String,
    /// For DNS-01, the digest that is written into DNS.
    pub key_authorization: String,
}

/// The attempts that have failed since the last certificate, or since the settings were changed.
#[derive(Serialize, Deserialize, Clone, PartialEq)]
pub(crate) struct Failure {
    /// As JSON, so that a release that lacks one of the settings can read the record.
    pub settings: Value,
    #[serde(default)]
    pub written_at: u64,
    pub refusals: u32,
    pub outages: u32,
    pub retry_at: u64,
    pub reason: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rest: Option<Rest>,
}

/// The order that leaves out the names which have failed.
#[derive(Serialize, Deserialize, Clone, PartialEq)]
pub(crate) struct Rest {
    pub without: BTreeSet<String>,
    /// With which the other names did not fail.
    pub challenge: Option<Challenge>,
    pub retry_at: u64,
}

/// How an attempt has failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Setback {
    /// The CA cannot be reached, or is busy. The order stays.
    Outage,
    /// The CA limits the rate. The order stays, and the pause is that of a refusal.
    Limit,
    /// The CA has said no. The order is given up.
    Refusal,
    /// A refusal because the CA does not certify these names.
    Rejected(BTreeSet<String>),
    /// A refusal because the CA did not get the answer to the challenges of these names.
    Unproven(BTreeSet<String>),
}

impl Wish {
    pub fn of(settings: &Acme) -> Self {
        let directory = settings.accepted_directory().unwrap_or_default().to_owned();
        Self { directory, domains: settings.names(), profile: settings.profile.clone() }
    }
}

impl Issued {
    pub fn new(wish: Wish, chain: String, key: String, received_at: u64) -> Result<Self, String> {
        Self { wish, chain, key, received_at, life: (0, 0) }.checked()
    }

    pub fn identity(&self) -> Result<Identity, String> {
        Identity::from_pem(&self.chain, &self.key).map_err(|error| error.to_string())
    }

    /// A part of `span` that differs between certificates, and is the same at all proxies.
    pub fn share_of(&self, span: u64) -> u64 {
        xxhash_rust::xxh3::xxh3_64(self.chain.as_bytes()).checked_rem(span).unwrap_or(0)
    }

    fn checked(mut self) -> Result<Self, String> {
        let identity = self.identity()?;
        self.life = (identity.certificate().not_before, identity.certificate().not_after);
        Ok(self)
    }
}

impl Record {
    /// `place` is the name of the file or the key.
    pub fn parse(bytes: Option<&[u8]>, place: &str) -> Result<Self, String> {
        // The text of serde's error may quote a key.
        let damaged = || format!("{place} is damaged: restore it, or delete it to order another certificate");
        let mut record = bytes.map_or_else(|| Ok(Self::default()), serde_json::from_slice).map_err(|_| damaged())?;
        record.issued = record.issued.map(Issued::checked).transpose().map_err(|_| damaged())?;
        record.earlier = record.earlier.map(Issued::checked).transpose().map_err(|_| damaged())?;
        Ok(record)
    }

    /// A record with only the certificates.
    pub fn certificates(&self) -> Self {
        Self { issued: self.issued.clone(), earlier: self.earlier.clone(), ..Self::default() }
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("plain fields can be written")
    }
}

/// A text of the CA as one line of limited length.
pub(crate) fn one_line(text: &str) -> String {
    text.chars().take(REASON_CHARS_MAX).map(|letter| if letter.is_control() { ' ' } else { letter }).collect()
}

/// The wall clock, which is the one of certificates.
pub(crate) fn now() -> u64 {
    OffsetDateTime::now_utc().unix_timestamp().try_into().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_of_a_damaged_record_quotes_nothing() {
        let why = Record::parse(Some(br#"{"issued": "secret"}"#), "web.json").err().expect("it is damaged");
        assert!(why.starts_with("web.json is damaged") && !why.contains("secret"));
    }
}
