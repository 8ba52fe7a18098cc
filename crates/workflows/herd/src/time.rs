//! Pauses and the monotonic clock. At a node they are tokio's. On a thread that simulates, time is virtual: it stands still until the
//! simulation moves it to the next timer. The engine and its API take all their time from here, or from [`crate::Cluster::now`].
//!
//! Rejected: tokio's paused time, because its feature `test-util` adds a lock to every timer of the server.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::ops::Add;
use std::task::{Poll, Waker};
use std::time::Duration;

/// The shortest virtual pause, like tokio's. So a loop of pauses lets time pass.
const TICK: Duration = Duration::from_millis(1);

thread_local! {
    static TIMERS: RefCell<Option<Timers>> = const { RefCell::new(None) };
}

/// A reading of the monotonic clock.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Instant(std::time::Instant);

impl Instant {
    /// The present.
    #[must_use]
    pub fn now() -> Self {
        Self(with_timers(|timers| timers.begun + timers.elapsed).unwrap_or_else(std::time::Instant::now))
    }

    /// How much time has passed since then.
    #[must_use]
    pub fn elapsed(self) -> Duration {
        Self::now().0.saturating_duration_since(self.0)
    }

    /// How much time is left until then.
    #[must_use]
    pub fn remaining(self) -> Duration {
        self.0.saturating_duration_since(Self::now().0)
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0 + duration)
    }
}

/// Pauses the task.
pub async fn sleep(duration: Duration) {
    match with_timers(|timers| timers.set(duration)) {
        Some(timer) => poll_fn(|context| timer.poll(context.waker())).await,
        None => tokio::time::sleep(duration).await,
    }
}

/// Runs a future for at most so long. Returns `None` if the time is up first.
pub async fn timeout<T>(duration: Duration, future: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        output = future => Some(output),
        () = sleep(duration) => None,
    }
}

/// Makes the time of this thread virtual, until it is dropped.
pub struct VirtualTime(PhantomData<*const ()>);

impl VirtualTime {
    /// Stops the clock.
    #[must_use]
    pub fn begin() -> Self {
        let begun = std::time::Instant::now();
        TIMERS.set(Some(Timers { begun, elapsed: Duration::ZERO, count: 0, waiting: BTreeMap::new() }));
        Self(PhantomData)
    }

    /// Moves the clock to the first timer, and wakes its task. A simulation calls this whenever no task can run.
    pub fn advance() {
        let first = with_timers(|timers| {
            let ((due, _), waker) = timers.waiting.pop_first()?;
            timers.elapsed = due;
            Some(waker)
        });
        if let Some(waker) = first.flatten() {
            waker.wake();
        }
    }
}

impl Drop for VirtualTime {
    fn drop(&mut self) {
        drop(TIMERS.take());
    }
}

pub(crate) fn is_virtual() -> bool {
    with_timers(|_| ()).is_some()
}

struct Timers {
    begun: std::time::Instant,
    elapsed: Duration,
    /// How many timers were set, which orders those that are due together.
    count: u64,
    waiting: BTreeMap<(Duration, u64), Waker>,
}

impl Timers {
    fn set(&mut self, duration: Duration) -> Timer {
        self.count += 1;
        let key = (self.elapsed.saturating_add(duration.max(TICK)), self.count);
        self.waiting.insert(key, Waker::noop().clone());
        Timer(key)
    }
}

/// The key of a virtual timer. It has fired once it no longer waits.
struct Timer((Duration, u64));

impl Timer {
    fn poll(&self, waker: &Waker) -> Poll<()> {
        let waits = with_timers(|timers| timers.waiting.get_mut(&self.0).map(|known| known.clone_from(waker)));
        if waits.flatten().is_some() { Poll::Pending } else { Poll::Ready(()) }
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        drop(with_timers(|timers| timers.waiting.remove(&self.0)));
    }
}

fn with_timers<T>(work: impl FnOnce(&mut Timers) -> T) -> Option<T> {
    TIMERS.try_with(|timers| timers.borrow_mut().as_mut().map(work)).ok().flatten()
}
