//! Admission: limits the number of requests in flight, so that those that are admitted get their answers in time.
//!
//! If a loop accepted more requests than it can answer, its queue would only grow. Each request would wait for longer than its client does,
//! and the loop would work for clients that have given up. Therefore the handle refuses requests beyond a limit at once, and the loop never
//! sees them. The limit follows from how long answers take. Time that is due to distance or to the disks is no sign of a queue, so an
//! answer may take longer where requests that are nearly alone take long, too.
//!
//! Source: Little's law (requests in flight = answers per second × time per answer).

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The longest time that an answer should take where links and disks are quick.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(1);
/// The same where they are slow. It stays well below the default timeout of a request.
const SLOW_ANSWER_TIME_MAX: Duration = Duration::from_secs(4);
/// An answer that comes sooner says nothing about slow links or disks, and takes no lock.
const QUICK: Duration = Duration::from_millis(100);
/// A request among at most so many waits in no queue.
const ALONE_MAX: usize = 8;
/// How long the slowest answer to such a request counts.
const UNQUEUED_FOR: Duration = Duration::from_secs(10);
/// The smallest limit. So few requests may be slow because of a node that died, not because of the queue.
const LIMIT_MIN: usize = 64;
/// The limit before anything was measured. Each answer that comes soon raises the limit by one, if most of the limit is in use.
const LIMIT_AT_START: usize = 1_024;
/// The largest limit.
const LIMIT_MAX: usize = 16_384;

/// See the module. Clones share the limit.
#[derive(Clone, Debug)]
pub struct Admission(Arc<Counts>);

#[derive(Debug)]
struct Counts {
    in_flight: AtomicUsize,
    limit: AtomicUsize,
    /// The slowest recent answer to a request that waited in no queue, and when it came.
    unqueued: Mutex<Option<(Duration, Instant)>>,
}

impl Default for Admission {
    fn default() -> Self {
        Self(Arc::new(Counts {
            in_flight: AtomicUsize::new(0),
            limit: AtomicUsize::new(LIMIT_AT_START),
            unqueued: Mutex::new(None),
        }))
    }
}

impl Admission {
    /// Admits a request, unless the limit is reached. The request is in flight until its [`Permit`] is dropped.
    pub fn admit(&self) -> Option<Permit> {
        let counts = Arc::clone(&self.0);
        let among = counts.in_flight.fetch_add(1, Ordering::Relaxed) + 1;
        let is_admitted = among <= counts.limit.load(Ordering::Relaxed);
        let permit = Permit { counts, among, began: Instant::now(), is_answered: false };
        is_admitted.then_some(permit) // the permit of a refused request is dropped, which uncounts the request
    }
}

/// A request in flight.
#[derive(Debug)]
pub struct Permit {
    counts: Arc<Counts>,
    /// How many requests were in flight when this one was admitted, with itself.
    among: usize,
    began: Instant,
    is_answered: bool,
}

impl Permit {
    /// The request was answered, and not refused.
    pub fn answered(mut self) {
        self.is_answered = true;
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let took = self.began.elapsed();
        if self.is_answered {
            self.counts.note_unqueued(self.among, took);
            self.counts.learn(self.among, took);
        } else if took > ANSWER_TIME_MAX / 2 {
            self.counts.learn(self.among, 2 * took); // the client gave up, and the answer would have taken longer
        }
        self.counts.in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Counts {
    /// Notes an answer, if its request waited in no queue and it is the slowest of those.
    fn note_unqueued(&self, among: usize, took: Duration) {
        if among <= ALONE_MAX && took >= QUICK && took >= self.unqueued() {
            *self.unqueued.lock().unwrap_or_else(PoisonError::into_inner) = Some((took, Instant::now()));
        }
    }

    fn unqueued(&self) -> Duration {
        let slowest = *self.unqueued.lock().unwrap_or_else(PoisonError::into_inner);
        slowest.filter(|(_, at)| at.elapsed() < UNQUEUED_FOR).map_or(Duration::ZERO, |(took, _)| took)
    }

    /// Adjusts the limit after one of `among` requests took this long. If two threads adjust it at once, one adjustment may be lost; the
    /// next answer repeats it.
    fn learn(&self, among: usize, took: Duration) {
        let limit = self.limit.load(Ordering::Relaxed);
        // Among others, a write also waits for the sync or the round trip that is under way.
        let unqueued = if took < QUICK { Duration::ZERO } else { self.unqueued() };
        let time_max = (ANSWER_TIME_MAX + unqueued * 2).min(SLOW_ANSWER_TIME_MAX);
        let learned = if took > time_max && among > LIMIT_MIN {
            // The number of requests that are answered in time at this pace.
            let in_time = among as f64 * time_max.as_secs_f64() / took.as_secs_f64();
            limit.min(in_time as usize).max(LIMIT_MIN)
        } else if took < time_max / 2 && among > limit / 2 {
            (limit + 1).min(LIMIT_MAX)
        } else {
            limit
        };
        if learned != limit {
            self.limit.store(learned, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many requests are admitted at once.
    fn limit(admission: &Admission) -> usize {
        let admitted: Vec<Permit> = (0..=LIMIT_MAX).map_while(|_| admission.admit()).collect();
        admitted.len()
    }

    #[test]
    fn answers_that_are_slow_without_a_queue_do_not_lower_the_limit() {
        let admission = Admission::default();
        admission.0.note_unqueued(1, ANSWER_TIME_MAX);
        admission.0.note_unqueued(500, ANSWER_TIME_MAX * 2);
        admission.0.learn(500, ANSWER_TIME_MAX * 2);
        assert_eq!(limit(&admission), LIMIT_AT_START);
        admission.0.learn(500, ANSWER_TIME_MAX * 6);
        assert_eq!(limit(&admission), 250, "a queue still counts");
    }

    #[test]
    fn the_limit_is_what_is_answered_in_time_and_grows_when_answers_come_sooner() {
        let admission = Admission::default();
        assert_eq!(limit(&admission), LIMIT_AT_START);
        for (among, took, then) in [
            (1_000, ANSWER_TIME_MAX * 4, 250),
            (250, ANSWER_TIME_MAX * 3 / 4, 250), // just in time
            (10, ANSWER_TIME_MAX / 4, 250),      // few requests do not show how long many would take
            (200, ANSWER_TIME_MAX / 4, 251),
            (3, ANSWER_TIME_MAX * 100, 251), // the request waited for something other than the queue
            (251, ANSWER_TIME_MAX * 100, LIMIT_MIN), // however long answers take, some requests are admitted
        ] {
            admission.0.learn(among, took);
            assert_eq!(limit(&admission), then, "{among} {took:?}");
        }
    }
}
