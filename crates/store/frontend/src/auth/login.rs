//! How clients prove who they are: a password gives a token, and an access key signs one request.

use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_control::auth::Secret;
use quorate_logging::Stage;
use quorate_runtime::clock;
use quorate_sigv4 as sigv4;

use super::Auth;
use super::audit::Event;
use super::needs::Need;
use super::passwords::parse_hash;
use super::policy::Policy;
use crate::error::{Error, Pending};
use crate::request::{Caller, Credentials};

/// How long a login may wait for its turn and its hash.
const LOGIN_WAIT_MAX: Duration = Duration::from_secs(10);
/// A refusal that cost no hash waits this long, so that a client that tries again at once takes little of the gateway.
const REFUSAL_DELAY: Duration = Duration::from_millis(100);
/// How far the time of a signature may be from this node's clock, in seconds.
const SKEW_MAX_S: u64 = 300;

impl Auth {
    /// Checks a password, and returns a token.
    ///
    /// # Errors
    /// [`Error::AuthNotEnabled`], [`Error::AuthFailed`], [`Error::TooManyLogins`]; see [`Error`].
    pub fn log_in<'a>(&'a self, caller: &'a Caller, name: &'a str, password: &'a [u8]) -> Pending<'a, String> {
        Box::pin(async move {
            let _stage = Stage::Auth.enter();
            if let Some(policy) = self.last_known_policy().await {
                match self.log_in_under(&policy, caller, name, password).await {
                    Err(Error::AuthFailed | Error::NoPassword) => {} // the present table may have this password
                    outcome => return outcome,
                }
            }
            let policy = self.replica.current().await?;
            if !policy.table.is_enabled() {
                return Err(Error::AuthNotEnabled);
            }
            self.log_in_under(&policy, caller, name, password).await
        })
    }

    async fn log_in_under(
        &self,
        policy: &Policy,
        caller: &Caller,
        name: &str,
        password: &[u8],
    ) -> Result<String, Error> {
        let token = tokio::time::timeout(LOGIN_WAIT_MAX, self.token_for(policy, caller, name, password)).await;
        let token = token.unwrap_or(Err(Error::TooManyLogins));
        let counter = if token.is_ok() { &self.logins } else { &self.login_failures };
        counter.fetch_add(1, Ordering::Relaxed);
        // An unknown name may be a password that was typed into the wrong field.
        let known = policy.subject(name).map_or("", |subject| subject.name);
        self.audit.write(Event::Login, caller, known, "log in".to_owned(), token.as_ref().err());
        if matches!(token, Err(Error::TooManyLogins | Error::NoPassword)) {
            tokio::time::sleep(REFUSAL_DELAY).await;
        }
        token
    }

    async fn token_for(&self, policy: &Policy, caller: &Caller, name: &str, password: &[u8]) -> Result<String, Error> {
        let subject = policy.subject(name);
        let hash = subject.map(|subject| subject.user.password.as_ref().ok_or(Error::NoPassword)).transpose()?;
        // The throttle comes before the cache, which would otherwise answer any number of guesses.
        let attempt = self.throttle.begin(caller.address, name).await?;
        let is_right = hash.is_some_and(|hash| self.passwords.is_remembered(hash, password)) || {
            let turn = attempt.turn_to_hash().await;
            self.passwords.verify(hash, password, turn).await?
        };
        let subject = subject.filter(|_| is_right).ok_or(Error::AuthFailed)?;
        attempt.succeed();
        self.tokens.issue(policy, subject)
    }

    /// The hash to store for a password. If the password is empty, `hashed` may have a bcrypt hash that was made elsewhere.
    ///
    /// # Errors
    /// [`Error::InvalidHash`], and [`Error::TooManyLogins`] if too many hashes wait.
    pub fn hash_password<'a>(&'a self, password: &'a str, hashed: &'a str) -> Pending<'a, Secret> {
        Box::pin(async move {
            if password.is_empty() && !hashed.is_empty() {
                return parse_hash(hashed).ok_or(Error::InvalidHash);
            }
            self.passwords.hash(password.as_bytes()).await
        })
    }

    /// Verifies the SigV4 signature in `authorization`, and returns the caller as the user of the access key.
    ///
    /// # Errors
    /// [`Error::InvalidSignature`]; see [`Error`].
    pub fn verify_signature<'a>(
        &'a self,
        caller: &'a Caller,
        authorization: &'a str,
        request: &'a sigv4::Request<'a>,
    ) -> Pending<'a, Caller> {
        Box::pin(async move {
            let policy = self.replica.current().await?;
            if !policy.table.is_enabled() {
                return Ok(caller.clone());
            }
            let verified = sigv4::Authorization::parse(authorization).and_then(|signature| {
                let id = signature.access_key_id.as_str();
                let secret = std::str::from_utf8(&policy.owner_of(id)?.user.access_keys.get(id)?.0).ok()?;
                let is_recent = sigv4::signed_at(request.headers)?.abs_diff(clock::wall_ms() / 1_000) <= SKEW_MAX_S;
                (is_recent && signature.verify(request, secret)).then(|| Credentials::AccessKey(id.into()))
            });
            let credentials = verified.ok_or_else(|| self.refuse(caller, "", &Need::User, Error::InvalidSignature))?;
            Ok(Caller { credentials, ..*caller })
        })
    }
}
