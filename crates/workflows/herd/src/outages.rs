//! When this node could last not serve the executions of a shard. The interpreter's module `patience` says what follows from that.
//!
//! | the node | knows it because |
//! |----------|------------------|
//! | has stood still, or had no processor | its pulse is late |
//! | could not reach the shard | a request has failed |
//! | has taken over from another head | its term has begun |

use std::sync::Mutex;
use std::time::Duration;

use quorate_states_language::execution::Outage;
use quorate_states_language::time::Millis;

use crate::time::Instant;
use crate::{Error, lock};

pub(crate) const PULSE_INTERVAL: Duration = Duration::from_millis(250);
/// A pulse that has been missing for so long shows that the node has stood still.
const PULSE_GAP_MAX: Duration = Duration::from_secs(1);
/// Two troubles are one outage if no more than this lies between them, which is above the longest pause before a retry.
const BREAK_MAX: Duration = Duration::from_secs(2);

/// The outage whose postponement reaches furthest, lengthened by those that followed.
#[derive(Default)]
pub(crate) struct Outages(Mutex<Option<(Instant, Duration)>>);

/// The sign of life of this node's engine.
#[derive(Default)]
pub(crate) struct Pulse {
    last: Mutex<Option<Instant>>,
    stalls: Outages,
}

impl Outages {
    /// Records trouble that has lasted so long, up to now.
    pub fn add(&self, lasted: Duration) {
        let mut known = lock(&self.0);
        let earlier = known.map_or(Duration::ZERO, |(ended, length)| match ended.elapsed() {
            since if since <= lasted + BREAK_MAX => length + since,
            since => length.saturating_sub(since),
        });
        *known = Some((Instant::now(), lasted.max(earlier)));
    }

    /// Runs a request to the shard. A refusal concerns only that request.
    pub async fn observe<T>(&self, request: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let begun = Instant::now();
        let outcome = request.await;
        if matches!(outcome, Err(Error::Unavailable(_) | Error::Unknown(_))) {
            self.add(begun.elapsed());
        }
        outcome
    }

    /// The outage by the time of an execution, which is `now`.
    pub fn at(&self, now: Millis) -> Option<Outage> {
        let (ended, length) = (*lock(&self.0))?;
        Some(outage(ended, length, now))
    }
}

/// An outage by the time of an execution, which is `now`.
pub(crate) fn outage(ended: Instant, length: Duration, now: Millis) -> Outage {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    Outage { ended: now.saturating_sub(millis(ended.elapsed())), millis: millis(length) }
}

impl Pulse {
    pub fn begin(&self) {
        *lock(&self.last) = Some(Instant::now());
    }

    /// The times at which the node stood still. Whoever runs first after one finds it.
    pub fn stalls(&self) -> &Outages {
        if let Some(last) = &mut *lock(&self.last) {
            let gap = std::mem::replace(last, Instant::now()).elapsed();
            if gap > PULSE_GAP_MAX {
                self.stalls.add(gap);
            }
        }
        &self.stalls
    }

    pub fn has_stalled_since(&self, then: Instant) -> bool {
        lock(&self.stalls().0).is_some_and(|(ended, _)| ended > then)
    }
}
