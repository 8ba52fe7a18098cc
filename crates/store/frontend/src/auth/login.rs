//! How clients prove who they are: a password gives a token, and an access key signs one request.

use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_control::auth::Secret;
use quorate_runtime::clock;
use quorate_sigv4 as sigv4;

use super::audit::Event;
use super::caller::Credentials;
use super::needs::Need;
use super::policy::Policy;
use super::{Caller, passwords};
use crate::{Error, Frontend};

/// How long a login may wait for its turn and its hash.
const LOGIN_WAIT_MAX: Duration = Duration::from_secs(10);
/// A refusal that cost no hash waits this long, so that a client that tries again at once takes little of the gateway.
const REFUSAL_DELAY: Duration = Duration::from_millis(100);
/// How far the time of a signature may be from this node's clock, in seconds.
const SKEW_MAX_S: u64 = 300;

impl Frontend {
    /// Checks a password, and returns a token.
    ///
    /// # Errors
    /// [`Error::AuthNotEnabled`], [`Error::AuthFailed`], [`Error::TooManyLogins`]; see [`Error`].
    pub async fn log_in(&self, caller: &Caller, name: &str, password: &[u8]) -> Result<String, Error> {
        if let Some(policy) = self.last_known_policy().await {
            match self.log_in_under(&policy, caller, name, password).await {
                Err(Error::AuthFailed | Error::NoPassword) => {} // the present table may have this password
                outcome => return outcome,
            }
        }
        let policy = self.auth.replica.current().await?;
        if !policy.table.is_enabled() {
            return Err(Error::AuthNotEnabled);
        }
        self.log_in_under(&policy, caller, name, password).await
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
        let counter = if token.is_ok() { &self.auth.logins } else { &self.auth.login_failures };
        counter.fetch_add(1, Ordering::Relaxed);
        // An unknown name may be a password that was typed into the wrong field.
        let known = policy.subject(name).map_or("", |subject| subject.name);
        self.auth.audit.write(Event::Login, caller, known, "log in".to_owned(), token.as_ref().err());
        if matches!(token, Err(Error::TooManyLogins | Error::NoPassword)) {
            tokio::time::sleep(REFUSAL_DELAY).await;
        }
        token
    }

    async fn token_for(&self, policy: &Policy, caller: &Caller, name: &str, password: &[u8]) -> Result<String, Error> {
        let (auth, subject) = (&self.auth, policy.subject(name));
        let hash = subject.map(|subject| subject.user.password.as_ref().ok_or(Error::NoPassword)).transpose()?;
        // The throttle comes before the cache, which would otherwise answer any number of guesses.
        let attempt = auth.throttle.begin(caller.address, name).await?;
        let is_right = hash.is_some_and(|hash| auth.passwords.is_remembered(hash, password)) || {
            let turn = attempt.turn_to_hash().await;
            auth.passwords.verify(hash, password, turn).await?
        };
        let subject = subject.filter(|_| is_right).ok_or(Error::AuthFailed)?;
        attempt.succeed();
        auth.tokens.issue(policy, subject)
    }

    /// The hash to store for a password. If the password is empty, `hashed` may have a bcrypt hash that was made elsewhere.
    ///
    /// # Errors
    /// [`Error::InvalidHash`], and [`Error::TooManyLogins`] if too many hashes wait.
    pub async fn hash_password(&self, password: &str, hashed: &str) -> Result<Secret, Error> {
        if password.is_empty() && !hashed.is_empty() {
            return passwords::parse_hash(hashed).ok_or(Error::InvalidHash);
        }
        self.auth.passwords.hash(password.as_bytes()).await
    }

    /// Verifies the SigV4 signature in `authorization`, and returns the caller as the user of the access key.
    ///
    /// # Errors
    /// [`Error::InvalidSignature`]; see [`Error`].
    pub async fn verify_signature(
        &self,
        caller: &Caller,
        authorization: &str,
        request: &sigv4::Request<'_>,
    ) -> Result<Caller, Error> {
        let policy = self.auth.replica.current().await?;
        if !policy.table.is_enabled() {
            return Ok(caller.clone());
        }
        let verified = sigv4::Authorization::parse(authorization).and_then(|signature| {
            let id = signature.access_key_id.as_str();
            let secret = std::str::from_utf8(&policy.owner_of(id)?.user.access_keys.get(id)?.0).ok()?;
            let is_recent = sigv4::signed_at(request.headers)?.abs_diff(clock::wall_ms() / 1_000) <= SKEW_MAX_S;
            (is_recent && signature.verify(request, secret)).then(|| Credentials::AccessKey(id.into()))
        });
        let credentials = verified.ok_or_else(|| self.auth.refuse(caller, "", &Need::User, Error::InvalidSignature))?;
        Ok(Caller { credentials, ..*caller })
    }
}
