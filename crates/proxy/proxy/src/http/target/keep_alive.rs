//! How old an idle HTTP/1 connection to a target may be.
//!
//! A target may close an idle connection while a request is on its way. The proxy cannot tell that from a target that failed while
//! it worked, so it cannot send a POST again. Such a request therefore takes only a connection that the target is sure to keep.
//!
//! | what is known                                     | a request that cannot be repeated | any request |
//! |---------------------------------------------------|-----------------------------------|-------------|
//! | nothing                                           | 0.5 s                             | 4 s         |
//! | the response said `Keep-Alive: timeout=T`         | T / 2                             | T           |
//! | the target has closed a connection of the age A   | at most A / 2, for a minute       |             |

use std::time::Duration;

use tokio::time::Instant;

/// Less than the 5 s after which Apache and Node.js close a connection. With the sweep's delay, it is up to 4 s.
const IDLE_MAX: Duration = Duration::from_secs(3);
/// Far less than the 2 s of gunicorn, which announces nothing.
const SURE_IDLE_MAX: Duration = Duration::from_millis(500);
/// A restart closes connections of any age. A busy target must not get a connection for each request because of that.
const SURE_IDLE_MIN: Duration = Duration::from_millis(10);
/// How long a close is remembered.
const MEMORY: Duration = Duration::from_secs(60);

/// Since when a connection is idle, and for how long its last response has promised to keep it.
#[derive(Clone, Copy)]
pub(super) struct Rest {
    pub since: Instant,
    pub announced: Option<Duration>,
}

impl Rest {
    pub fn has_expired(self, now: Instant) -> bool {
        now - self.since >= self.announced.map_or(IDLE_MAX, |announced| announced.min(IDLE_MAX))
    }
}

/// What the closes of one target have shown.
#[derive(Clone, Copy, Default)]
pub(super) struct KeepAlive {
    /// The age up to which a connection is trusted, and when that was learned.
    lesson: Option<(Duration, Instant)>,
}

impl KeepAlive {
    /// The target has closed a connection, at some time before `now`.
    pub fn on_close(&mut self, rest: Rest, now: Instant) {
        let limit = ((now - rest.since) / 2).max(SURE_IDLE_MIN);
        if limit < self.sure_idle_max(rest, now) {
            self.lesson = Some((limit, now));
        }
    }

    /// Whether a request that cannot be repeated may use the connection.
    pub fn is_sure(self, rest: Rest, now: Instant) -> bool {
        now - rest.since < self.sure_idle_max(rest, now)
    }

    /// Whether there is something to remember.
    pub fn has_lesson(self, now: Instant) -> bool {
        self.lesson.is_some_and(|(_, learned)| now - learned < MEMORY)
    }

    fn sure_idle_max(self, rest: Rest, now: Instant) -> Duration {
        let limit = rest.announced.map_or(SURE_IDLE_MAX, |announced| announced / 2);
        self.lesson.filter(|_| self.has_lesson(now)).map_or(limit, |(learned, _)| learned.min(limit))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_is_trusted_for_half_of_what_the_target_says_or_shows() {
        let (start, ms) = (Instant::now(), Duration::from_millis);
        let is_sure = |known: KeepAlive, announced: Option<u64>, since: u64, age: u64| {
            known.is_sure(Rest { since: start + ms(since), announced: announced.map(ms) }, start + ms(since + age))
        };
        let mut known = KeepAlive::default();
        assert!(is_sure(known, None, 0, 499) && !is_sure(known, None, 0, 500));
        assert!(is_sure(known, Some(2000), 0, 999) && !is_sure(known, Some(2000), 0, 1000));
        assert!(!is_sure(known, Some(0), 0, 0));
        for age in [300, 900] {
            known.on_close(Rest { since: start, announced: None }, start + ms(age));
        }
        assert!(is_sure(known, Some(9000), 1000, 149) && !is_sure(known, Some(9000), 1000, 150));
        assert!(is_sure(known, None, 61_000, 499));
    }
}
