//! A key that expires. It is renewed when half of its time is up, and stays in use while that takes long or fails.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_runtime::clock;
use tokio::time::Instant;

use crate::{Error, Key};

/// A key is renewed after this time at the latest, also one that names no end.
const USED_FOR_MAX: Duration = Duration::from_secs(1800);
/// The pause after a renewal that has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A new key, and when it expires, in milliseconds since 1970.
pub(crate) type Issued = (Key, Option<i64>);

#[derive(Default)]
pub(crate) struct Temporary {
    current: Mutex<Option<Current>>,
    /// Has the last failure without a key, and its time. It counts for all who waited for that attempt.
    renewing: tokio::sync::Mutex<Option<(String, Instant)>>,
}

#[derive(Clone)]
struct Current {
    key: Key,
    renew_at: Instant,
    expires: Instant,
}

impl Temporary {
    /// The key. `issue` is awaited only if a new one is due.
    pub async fn key(&self, issue: impl Future<Output = Result<Issued, Error>>) -> Result<Key, Error> {
        let asked = Instant::now();
        let mut failure = match (self.valid(), self.renewing.try_lock()) {
            (Some(current), Err(_)) => return Ok(current.key),
            (_, Ok(renewing)) => renewing,
            (None, Err(_)) => self.renewing.lock().await,
        };
        if let Some(current) = self.valid().filter(|current| Instant::now() < current.renew_at) {
            return Ok(current.key);
        }
        if let Some((why, _)) = failure.as_ref().filter(|(_, at)| *at > asked) {
            return Err(Error::Unsent(why.clone()));
        }
        let renewed = match issue.await {
            Ok((key, expires_ms)) => {
                let left_ms = expires_ms.map(|at| u64::try_from(at).unwrap_or(0).saturating_sub(clock::wall_ms()));
                let left = left_ms.map_or(Duration::MAX, Duration::from_millis).min(2 * USED_FOR_MAX);
                Current { key, renew_at: Instant::now() + left / 2, expires: Instant::now() + left }
            }
            Err(error) => {
                let Some(current) = self.valid() else {
                    *failure = Some((error.to_string(), Instant::now()));
                    return Err(error);
                };
                Current { renew_at: Instant::now() + RETRY_PAUSE, ..current }
            }
        };
        Ok(self.current().insert(renewed).key.clone())
    }

    pub fn has_key(&self) -> bool {
        self.valid().is_some()
    }

    fn valid(&self) -> Option<Current> {
        self.current().clone().filter(|current| Instant::now() < current.expires)
    }

    fn current(&self) -> MutexGuard<'_, Option<Current>> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
