//! Tokens. The default kind is `USER.EXPIRY.MAC`: an HMAC over the user, the revision of the password and the expiry, under a key from
//! the `_system` log. So it works on every node and after restarts, and it ends with its user, its password, or authentication itself.
//!
//! etcd counts a token's time from its last use, and some clients rely on that and never log in again. So a node that sees a token in the
//! second half of its time extends the token in its own memory.

use std::collections::HashMap;
use std::sync::Mutex;
use std::sync::atomic::Ordering;

use anyhow::{Context as _, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use quorate_control::auth::Status;
use quorate_node::config::AuthConfig;
use quorate_runtime::clock;
use ring::hmac;

use super::jwt::Jwt;
use super::policy::{Policy, Subject};
use crate::error::Error;
use crate::lock;
use crate::request::Token;

const TTL_S: u64 = 3_600;
/// How many tokens a node extends. Beyond that, clients log in again.
const EXTENDED_MAX: usize = 10_000;

#[derive(Default)]
pub(super) struct Tokens {
    ttl_s: u64,
    jwt: Option<Jwt>,
    extended: Mutex<Extended>,
}

#[derive(Default)]
struct Extended {
    /// The new expiry, by the token's MAC.
    expiries_s: HashMap<Vec<u8>, u64>,
    swept_s: u64,
}

impl Tokens {
    pub fn new(config: &AuthConfig) -> anyhow::Result<Self> {
        let setting = config.token.as_deref().unwrap_or("simple");
        let jwt = match setting.split_once(',').unwrap_or((setting, "")) {
            ("simple", "") => None,
            ("jwt", options) => Some(Jwt::new(options).context("cannot use the JWT settings of --auth-token")?),
            _ => bail!("--auth-token is `simple`, or like `jwt,sign-method=RS256,priv-key=FILE,ttl=5m`"),
        };
        let ttl_s = config.token_ttl_s.unwrap_or(TTL_S);
        ensure!(ttl_s > 0, "--auth-token-ttl is at least 1 second");
        Ok(Self { ttl_s, jwt, ..Self::default() })
    }

    pub fn issue(&self, policy: &Policy, subject: Subject<'_>) -> Result<String, Error> {
        let now_s = clock::wall_ms() / 1_000;
        if let Some(jwt) = &self.jwt {
            return jwt.issue(subject.name, policy.table.revision, now_s).ok_or(Error::VerifyOnly);
        }
        let claims = format!("{}.{}", BASE64.encode(subject.name), now_s.saturating_add(self.ttl_s));
        let mac = hmac::sign(&key(policy).ok_or(Error::AuthNotEnabled)?, &signed(&claims, subject));
        Ok(format!("{claims}.{}", BASE64.encode(mac)))
    }

    pub fn verify<'p>(&self, policy: &'p Policy, token: &Token) -> Result<Subject<'p>, Error> {
        let text = std::str::from_utf8(&token.text.0).map_err(|_| Error::InvalidToken)?;
        let (now_s, was_accepted) = (clock::wall_ms() / 1_000, token.was_accepted.load(Ordering::Relaxed));
        let (subject, is_live) = match &self.jwt {
            Some(jwt) => {
                let claims = jwt.verify(text).ok_or(Error::InvalidToken)?;
                let subject = policy.subject(&claims.username).ok_or(Error::InvalidToken)?;
                if claims.revision < subject.user.password_revision {
                    return Err(Error::OldToken);
                }
                (subject, (claims.nbf.unwrap_or(0)..=claims.exp).contains(&now_s))
            }
            None => self.verify_simple(policy, text, now_s).ok_or(Error::InvalidToken)?,
        };
        token.was_accepted.fetch_or(is_live, Ordering::Relaxed);
        if is_live || was_accepted { Ok(subject) } else { Err(Error::InvalidToken) }
    }

    /// The user of a genuine token, and whether the token has time left.
    fn verify_simple<'p>(&self, policy: &'p Policy, text: &str, now_s: u64) -> Option<(Subject<'p>, bool)> {
        let (claims, mac) = text.rsplit_once('.')?;
        let ((name, expiry), mac) = (claims.split_once('.')?, BASE64.decode(mac).ok()?);
        let subject = policy.subject(std::str::from_utf8(&BASE64.decode(name).ok()?).ok()?)?;
        hmac::verify(&key(policy)?, &signed(claims, subject), &mac).ok()?;
        Some((subject, self.extend(mac, expiry.parse().ok()?, now_s)))
    }

    /// Notes a use of a token, and returns whether the token has time left.
    fn extend(&self, mac: Vec<u8>, expiry_s: u64, now_s: u64) -> bool {
        if now_s + self.ttl_s / 2 < expiry_s {
            return true;
        }
        let mut extended = lock(&self.extended);
        if std::mem::replace(&mut extended.swept_s, now_s) != now_s {
            extended.expiries_s.retain(|_, expiry_s| now_s <= *expiry_s);
        }
        let is_extended = extended.expiries_s.contains_key(&mac);
        if is_extended || (now_s <= expiry_s && extended.expiries_s.len() < EXTENDED_MAX) {
            extended.expiries_s.insert(mac, now_s.saturating_add(self.ttl_s));
        }
        is_extended || now_s <= expiry_s
    }
}

fn key(policy: &Policy) -> Option<hmac::Key> {
    let Status::On { token_key } = &policy.table.status else { return None };
    Some(hmac::Key::new(hmac::HMAC_SHA256, &token_key.0))
}

fn signed(claims: &str, subject: Subject<'_>) -> Vec<u8> {
    [&subject.user.password_revision.to_le_bytes()[..], claims.as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_lasts_while_it_is_used_and_never_returns_after_it_expired() {
        let tokens = Tokens { ttl_s: 100, ..Tokens::default() };
        for (mac, now_s, is_live) in
            [(1, 10, true), (2, 90, true), (1, 101, false), (2, 190, true), (2, 291, false), (2, 291, false)]
        {
            assert_eq!(tokens.extend(vec![mac], 100, now_s), is_live, "token {mac} at {now_s}");
        }
    }
}
