//! Locks, and how they are requested.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocols::alf::{Loss, Terms};
use tokio::sync::{mpsc, oneshot};

use crate::api::{NewLock, WhenCutOff, token_of};
use crate::client::{Client, random};
use crate::clock;
use crate::drive::{Driver, Place, Shared};
use crate::error::{AcquireError, Error};
use crate::keys::Fenced;

/// The default duration of a lock.
const DURATION: Duration = Duration::from_secs(10);
/// The shortest duration. The holder must be able to renew the lock several times in it.
const DURATION_MIN: Duration = Duration::from_millis(200);

impl Client {
    /// A request for a lock, to be configured and then sent with [`LockOptions::hold`].
    pub fn lock(&self, name: impl Into<String>) -> LockOptions {
        LockOptions { client: self.clone(), name: name.into(), duration: DURATION, wish: NewLock::default() }
    }
}

/// How a lock is requested.
#[derive(Clone, Debug)]
#[must_use = "nothing is asked for before `hold` or `acquire`"]
pub struct LockOptions {
    client: Client,
    name: String,
    duration: Duration,
    wish: NewLock,
}

impl LockOptions {
    /// How long the lock lasts when no node answers its holder any more. Default 10 s, at least 200 ms.
    pub fn duration(self, duration: Duration) -> Self {
        Self { duration: duration.max(DURATION_MIN), ..self }
    }

    /// Lets others share the lock.
    pub fn shared(mut self) -> Self {
        self.wish.shared = true;
        self
    }

    /// What happens to the lock when its holder is cut off. Default [`WhenCutOff::Release`].
    pub fn when_cut_off(mut self, when_cut_off: WhenCutOff) -> Self {
        self.wish.when_cut_off = when_cut_off;
        self
    }

    /// Who holds it, for others that wait.
    pub fn owner(mut self, owner: impl Into<String>) -> Self {
        self.wish.owner = Some(owner.into());
        self
    }

    /// What it is used for, for others that wait.
    pub fn reason(mut self, reason: impl Into<String>) -> Self {
        self.wish.reason = Some(reason.into());
        self
    }

    /// What the leader of an election proclaims. It is stored in the lock's key, where observers see it.
    pub fn value(mut self, value: impl Into<String>) -> Self {
        self.wish.value = Some(value.into());
        self
    }

    /// How long to wait for the lock. Default: as long as it takes. Zero does not wait.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.wish.wait_ms = Some(u64::try_from(wait.as_millis()).unwrap_or(u64::MAX));
        self
    }

    /// Names the lease of another lock that the program already holds, or several leases with commas between. If the holder of this lock
    /// waits for that one, directly or through others, the request is refused.
    pub fn within(mut self, lease: impl Into<String>) -> Self {
        self.wish.within = Some(lease.into());
        self
    }

    /// Waits for the lock. Dropping the future leaves the queue.
    ///
    /// # Errors
    /// See [`Error`]. The client then does not hold the lock, and has left the queue.
    ///
    /// # Panics
    /// If the system has no random numbers.
    pub async fn hold(self) -> Result<Lock, Error> {
        let Self { client, name, duration, mut wish } = self;
        if name.is_empty() {
            return Err(Error::invalid("a lock or an election needs a name, and this one is empty"));
        }
        let lease = format!("{:x}", (random() >> 1).max(1));
        wish.lease = Some(lease.clone());
        wish.duration_ms = Some(i64::try_from(duration.as_millis()).unwrap_or(i64::MAX));
        let terms = match wish.when_cut_off {
            WhenCutOff::Release => Terms::of(duration),
            WhenCutOff::Block => Terms { duration: FOR_EVER, margin: Duration::ZERO, ..Terms::of(duration) },
        };
        let shared = Arc::new(Shared::new(terms));
        let (orders, ordered) = mpsc::channel(1);
        let (granted, grant) = oneshot::channel();
        let place = Place { client, name, lease, wish };
        let driver = Driver::new(place.clone(), Arc::clone(&shared), ordered, granted);
        place.client.in_background(driver.run());
        let (fence, key) = grant.await.unwrap_or_else(|_| Err(Error::Unreachable("the program ends".to_owned())))?;
        let fenced = place.client.fenced(token_of(fence, &key));
        Ok(Lock { place, key, fenced, orders, shared })
    }

    /// The same as [`LockOptions::hold`], with an error that has only three cases.
    ///
    /// # Errors
    /// See [`AcquireError`].
    pub async fn acquire(self) -> Result<Lock, AcquireError> {
        Ok(self.hold().await?)
    }
}

/// A lock that blocks lasts until it is released.
const FOR_EVER: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// A lock that is held until it is unlocked, dropped or lost.
pub struct Lock {
    place: Place,
    key: String,
    fenced: Fenced,
    orders: mpsc::Sender<oneshot::Sender<()>>,
    shared: Arc<Shared>,
}

impl fmt::Debug for Lock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lock").field("key", &self.key).field("remaining", &self.remaining()).finish_non_exhaustive()
    }
}

impl Lock {
    /// Its name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.place.name
    }

    /// The lease that it is held with, in hexadecimal. Keys with this lease are deleted with the lock; see also [`LockOptions::within`].
    #[must_use]
    pub fn lease(&self) -> &str {
        &self.place.lease
    }

    /// The lock's key. It exists as long as the lock is held, and was created at the revision [`Lock::fence`].
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// A number that grows with each grant of the lock; `None` once the lock is lost. What the lock protects should refuse a lower number
    /// than it has seen.
    #[must_use]
    pub fn fence(&self) -> Option<u64> {
        self.shared.holder().fence()
    }

    /// The age of the newest proof that the lock is held, by the chip clock, counted from before its request; `None` once the lock is lost.
    #[must_use]
    pub fn staleness(&self) -> Option<Duration> {
        self.shared.holder().staleness(clock::now())
    }

    /// How long the lock may be used if no node answers any more; zero once it is lost. Check before each use, since the machine may have
    /// been suspended.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.shared.holder().remaining(clock::now())
    }

    /// How long it is at least until somebody else can have the lock: [`Lock::remaining`], and some time to finish work in progress.
    #[must_use]
    pub fn until_others(&self) -> Duration {
        self.shared.holder().until_others(clock::now())
    }

    /// The value of the header `quorate-fence` for a write, which is refused once the lock is lost, however late it arrives. `None` once
    /// the lock is lost.
    #[must_use]
    pub fn token(&self) -> Option<String> {
        self.fence().map(|fence| token_of(fence, &self.key))
    }

    /// Writes that the cluster refuses once the lock is lost. Clone the result to give it to other tasks.
    #[must_use]
    pub fn fenced(&self) -> &Fenced {
        &self.fenced
    }

    /// Asks the cluster whether the lock is still held. The next heartbeat at the latest reveals that somebody broke the lock. This is for
    /// programs that must know earlier, such as at the end of a short piece of work. When no node answers, the last known state counts.
    ///
    /// # Errors
    /// When the lock is lost, and how.
    pub async fn confirm(&self) -> Result<(), Loss> {
        let Some(fence) = self.fence() else { return Err(self.shared.loss().unwrap_or(Loss::Unreachable)) };
        let has_run_out = self.remaining().is_zero(); // after a suspension, the holder may not have noticed yet
        match self.place.is_held(fence).await {
            Some(false) => Err(Loss::Taken),
            None if has_run_out => Err(Loss::Unreachable),
            _ => Ok(()),
        }
    }

    /// Calls `callback` when the lock is lost, or at once if it is. Somebody else may have the lock after [`Lock::until_others`].
    pub fn on_failure(&self, callback: impl FnOnce(Loss) + Send + 'static) {
        self.shared.on_failure(Box::new(callback));
    }

    /// Releases the lock. Waits until a node confirms it, but no longer than the lock would have lasted.
    pub async fn unlock(self) {
        let (done, is_done) = oneshot::channel();
        if self.orders.send(done).await.is_ok() {
            let _ = is_done.await; // an error means that the lock was lost before
        }
    }

    /// Releases the lock as [`Lock::unlock`] does, and says whether it was held until then.
    ///
    /// # Errors
    /// When the lock was lost, and how. Somebody else may have worked under it at the same time.
    pub async fn finish(self) -> Result<(), Loss> {
        let is_held = self.confirm().await;
        self.unlock().await;
        is_held
    }
}
