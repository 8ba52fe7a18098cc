//! All that is stored about the certificate of one service, and when its next order is due.
//!
//! | state of the record                                          | an order is due            |
//! |--------------------------------------------------------------|----------------------------|
//! | no certificate, or one for other domains or from another CA  | at once                    |
//! | a certificate                                                | at two thirds of its life  |
//! | the last attempt with these settings has failed              | not before its pause ends  |
//!
//! Times are seconds since 1970, since they have to outlast a process.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_service_catalog::{Acme, Challenge};
use quorate_timing::Backoff;
use quorate_tls::Identity;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use time::OffsetDateTime;

/// The pauses while the CA cannot be reached, or is busy.
const AFTER_OUTAGE: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(600));
/// The pauses after refusals: 1, 4, 16 and 64 minutes, and so on. Let's Encrypt allows five failed validations in an hour.
const AFTER_REFUSAL: Backoff = Backoff::new(Duration::from_secs(60), Duration::from_secs(6 * 3600)).growing_by(300);
/// The longest pause that a CA may ask for. Let's Encrypt counts over a week.
const PAUSE_MAX_S: u64 = 7 * 86_400;
/// After so many failures, each pause is the longest.
const DOUBLINGS_MAX: u32 = 16;
/// The longest reason that is kept.
const REASON_CHARS_MAX: usize = 600;

/// See the module. It has no `Debug`, because it holds private keys.
#[derive(Serialize, Deserialize, Clone, PartialEq, Default)]
#[serde(default)]
pub(crate) struct Record {
    pub account: Option<Account>,
    pub issued: Option<Issued>,
    pub order: Option<Order>,
    pub failure: Option<Failure>,
    /// The challenge that the next order tries, unless the settings name one.
    pub challenge: Option<Challenge>,
}

/// The account at a CA.
#[derive(Serialize, Deserialize, Clone, PartialEq)]
pub(crate) struct Account {
    pub directory: String,
    pub contact: Option<String>,
    /// Its URL and its key, as `instant-acme` writes them.
    pub credentials: Value,
}

/// What is ordered, and where.
#[derive(Serialize, Deserialize, Clone, PartialEq)]
pub(crate) struct Wish {
    pub directory: String,
    pub domains: BTreeSet<String>,
}

/// A certificate with its key, both in PEM.
#[derive(Serialize, Deserialize, Clone, PartialEq)]
pub(crate) struct Issued {
    pub wish: Wish,
    pub chain: String,
    pub key: String,
    pub received_at: u64,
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
    pub key_authorization: String,
}

/// The attempts that have failed since the last certificate, or since the settings were changed.
#[derive(Serialize, Deserialize, Clone, PartialEq)]
pub(crate) struct Failure {
    /// As JSON, so that a release that lacks one of the settings can read the record.
    pub settings: Value,
    pub refusals: u32,
    pub outages: u32,
    pub retry_at: u64,
    pub reason: String,
}

/// Separates the reasons of two attempts.
const BEFORE: &str = ". The attempt before: ";

/// How an attempt has failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Setback {
    /// The CA cannot be reached, or is busy. The order stays.
    Outage,
    /// The CA limits the rate. The order stays, and the pause is that of a refusal.
    Limit,
    /// The CA has said no. The order is given up.
    Refusal,
    /// A refusal because the CA did not get the answer to a challenge.
    Unproven,
}

impl Wish {
    pub fn of(settings: &Acme) -> Self {
        Self { directory: settings.accepted_directory().unwrap_or_default().to_owned(), domains: settings.names() }
    }
}

impl Issued {
    pub fn identity(&self) -> Result<Identity, String> {
        Identity::from_pem(&self.chain, &self.key).map_err(|error| error.to_string())
    }

    fn renewal_at(&self, now: u64) -> u64 {
        let Ok(identity) = self.identity() else { return 0 };
        let certificate = identity.certificate();
        let life = certificate.not_after.saturating_sub(certificate.not_before);
        // If this clock is far ahead of the CA's, each certificate is due when it arrives. A time in the future is from such a clock.
        let earliest = if self.received_at <= now { self.received_at + (life / 3).max(1) } else { 0 };
        (certificate.not_after - life / 3).max(earliest)
    }
}

impl Record {
    /// `place` is the name of the file or the key.
    pub fn parse(bytes: Option<&[u8]>, place: &str) -> Result<Self, String> {
        // The text of serde's error may quote a key.
        let damaged = || format!("{place} is damaged: restore it, or delete it to order another certificate");
        let record = bytes.map_or_else(|| Ok(Self::default()), serde_json::from_slice).map_err(|_| damaged())?;
        if record.issued.as_ref().is_some_and(|issued| issued.identity().is_err()) {
            Err(damaged())
        } else {
            Ok(record)
        }
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("plain fields can be written")
    }

    /// When the next attempt is due.
    pub fn due_at(&self, settings: &Acme, now: u64) -> u64 {
        let fitting = self.issued.as_ref().filter(|issued| issued.wish == Wish::of(settings));
        let retry_at = self.failure_with(settings).map(|failure| failure.retry_at);
        // A later time is from a clock that was wrong.
        let retry_at = retry_at.filter(|at| *at <= now + 2 * PAUSE_MAX_S).unwrap_or(0);
        fitting.map_or(0, |issued| issued.renewal_at(now)).max(retry_at)
    }

    /// The failures that count for these settings. An operator that has changed them need not wait.
    pub fn failure_with(&self, settings: &Acme) -> Option<&Failure> {
        self.failure.as_ref().filter(|failure| failure.settings == as_json(settings))
    }

    /// Notes a failed attempt, after which the CA has asked to wait for `retry_after`. Returns the pause.
    pub fn on_setback(
        &mut self,
        settings: &Acme,
        (setback, reason): (Setback, &str),
        retry_after: Duration,
        now: u64,
    ) -> Duration {
        let mut reason = reason.to_owned();
        let (mut refusals, mut outages) = self.failure_with(settings).map_or((0, 0), |so| (so.refusals, so.outages));
        let pause = if setback == Setback::Outage {
            outages = outages.saturating_add(1);
            AFTER_OUTAGE.pause_after((outages - 1).min(DOUBLINGS_MAX))
        } else {
            refusals = refusals.saturating_add(1);
            let tried = self.order.take_if(|_| setback != Setback::Limit).map(|order| order.challenge);
            let has_other = setback == Setback::Unproven && settings.challenge.is_none();
            if has_other {
                // The challenge that the operator has prepared may be the one before.
                let before = self.failure_with(settings).and_then(|failure| failure.reason.split(BEFORE).next());
                reason.extend(before.into_iter().flat_map(|before| [BEFORE, before]));
                self.challenge = Challenge::ALL.iter().copied().find(|other| Some(*other) != tried);
            }
            // The first failed challenge costs no pause, since the other may work.
            let earlier = (refusals - 1).checked_sub(has_other.into());
            earlier.map_or(Duration::ZERO, |earlier| AFTER_REFUSAL.pause_after(earlier.min(DOUBLINGS_MAX)))
        };
        let pause = pause.max(retry_after).min(Duration::from_secs(PAUSE_MAX_S));
        let (settings, retry_at) = (as_json(settings), now + pause.as_secs());
        self.failure = Some(Failure { settings, refusals, outages, retry_at, reason });
        pause
    }
}

/// A text of the CA as one line of limited length.
pub(crate) fn one_line(text: &str) -> String {
    text.chars().take(REASON_CHARS_MAX).map(|letter| if letter.is_control() { ' ' } else { letter }).collect()
}

fn as_json(settings: &Acme) -> Value {
    serde_json::to_value(settings).unwrap_or_default()
}

/// The wall clock, which is the one of certificates.
pub(crate) fn now() -> u64 {
    OffsetDateTime::now_utc().unix_timestamp().try_into().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use quorate_tls::{Key, Subject};

    use super::*;

    const DAY: u64 = 86_400;

    fn settings(domain: &str) -> Acme {
        Acme { domains: vec![domain.into()], directory: Some("https://127.0.0.1:1/dir".into()), ..Acme::default() }
    }

    /// With a certificate of 90 days, and the time at which that becomes valid.
    fn certified() -> (Record, u64) {
        let key = Key::generate().expect("a key");
        let subject = Subject { validity: Duration::from_secs(90 * DAY - 3600), ..Subject::default() };
        let chain = key.self_signed(&subject).expect("a certificate");
        let mut issued = Issued { wish: Wish::of(&settings("a.test")), chain, key: key.pem(), received_at: 0 };
        issued.received_at = issued.identity().expect("they match").certificate().not_before;
        let start = issued.received_at;
        (Record { issued: Some(issued), ..Record::default() }, start)
    }

    #[test]
    fn an_order_is_due_at_two_thirds_or_when_the_wish_changes() {
        let (record, start) = certified();
        assert_eq!(record.due_at(&settings("A.test"), start), start + 60 * DAY);
        assert_eq!(record.due_at(&settings("b.test"), start), 0);
        let elsewhere = Acme { directory: Some("https://127.0.0.1:2/dir".into()), ..settings("a.test") };
        assert_eq!(record.due_at(&elsewhere, start), 0);
    }

    #[test]
    fn a_wrong_clock_neither_orders_in_a_loop_nor_stops_renewals() {
        let (mut record, start) = certified();
        let ahead = start + 365 * DAY;
        record.issued.as_mut().expect("it has one").received_at = ahead;
        record.on_setback(&settings("a.test"), (Setback::Outage, ""), Duration::ZERO, ahead);
        assert_eq!(record.due_at(&settings("a.test"), ahead), ahead + 30 * DAY);
        assert_eq!(record.due_at(&settings("a.test"), start), start + 60 * DAY);
    }

    #[test]
    fn no_hour_has_more_than_five_failed_validations() {
        let (mut record, settings) = (Record::default(), settings("a.test"));
        let mut attempts = vec![0];
        while attempts.len() < 40 {
            let now = attempts[attempts.len() - 1];
            record.on_setback(&settings, (Setback::Unproven, ""), Duration::ZERO, now);
            attempts.push(record.due_at(&settings, now));
        }
        assert_eq!(attempts[..6], [0, 0, 60, 300, 1260, 5100]);
        assert!(attempts.windows(6).all(|six| six[5] - six[0] > 3600));
        assert_eq!(attempts[39] - attempts[38], 6 * 3600);
    }

    #[test]
    fn the_pause_that_a_ca_asks_for_is_bounded_and_ends_with_the_settings() {
        let mut record = Record::default();
        record.on_setback(&settings("a.test"), (Setback::Outage, ""), Duration::MAX, 1);
        assert_eq!(record.due_at(&settings("a.test"), 1), 1 + 7 * DAY);
        assert_eq!(record.due_at(&settings("b.test"), 1), 0);
    }

    #[test]
    fn the_error_of_a_damaged_record_quotes_nothing() {
        let why = Record::parse(Some(br#"{"issued": "secret"}"#), "web.json").err().expect("it is damaged");
        assert!(why.starts_with("web.json is damaged") && !why.contains("secret"));
    }
}
