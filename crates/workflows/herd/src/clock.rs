//! The time of workflows: the wall clock without its short jumps.
//!
//! A wall clock that is wrong for a few seconds would end every wait and every timeout, remove old executions, and leave timers and
//! schedules in the future. So the time goes on with the monotonic clock while the wall clock is off, and follows a jump only once it has
//! lasted. The longer the wall clock was steady before, the longer that is: a clock that is corrected soon after a start was probably wrong.
//! The end of a jump is followed with the same delay as its beginning, so the time is wrong for as long as the wall clock was.
//!
//! A node may also start with a wrong clock, or keep one. `board` and the schedules let nothing wait for a time that came from there.

use quorate_states_language::time::Millis;

/// The largest jump that the time follows at once.
const STEP_MS_MAX: u64 = 1_000;
/// The shortest and the longest time for which a jump must last.
const PATIENCE_MS_MIN: u64 = 10_000;
const PATIENCE_MS_MAX: u64 = 60_000;

/// See the module.
#[derive(Default)]
pub(crate) struct Clock {
    trusted: Option<Offset>,
    /// What the wall clock has said since it jumped.
    doubted: Option<Offset>,
    /// What it said before the last jump that was followed, and how long that jump had to last.
    former: Option<(Offset, Millis)>,
}

/// What the clock says.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Reading {
    pub now: Millis,
    /// By how many milliseconds the time has just followed a jump.
    pub jumped: Option<i64>,
}

/// How far the wall clock is ahead of the monotonic one, and since which monotonic time.
#[derive(Clone, Copy)]
struct Offset {
    millis: i64,
    since: Millis,
}

impl Clock {
    /// Takes a reading of both clocks. It must be called every few seconds, so that it sees each jump begin and end.
    pub fn read(&mut self, wall: Millis, monotonic: Millis) -> Reading {
        let seen = Offset { millis: wall.cast_signed() - monotonic.cast_signed(), since: monotonic };
        let trusted = self.trusted.get_or_insert(seen);
        if trusted.is_near(seen) {
            trusted.millis = seen.millis;
            self.doubted = None;
            return Reading { now: wall, jumped: None };
        }
        let doubted = self.doubted.filter(|doubted| doubted.is_near(seen));
        let doubted = Offset { since: doubted.unwrap_or(seen).since, ..seen };
        let patience = match self.former {
            Some((former, patience)) if former.is_near(seen) => patience,
            _ => doubted.since.saturating_sub(trusted.since).clamp(PATIENCE_MS_MIN, PATIENCE_MS_MAX),
        };
        if monotonic.saturating_sub(doubted.since) < patience {
            self.doubted = Some(doubted);
            return Reading { now: monotonic.saturating_add_signed(trusted.millis), jumped: None };
        }
        let jumped = Some(seen.millis - trusted.millis);
        let former = Some((*trusted, patience));
        *self = Self { trusted: Some(doubted), doubted: None, former };
        Reading { now: wall, jumped }
    }
}

impl Offset {
    fn is_near(self, other: Self) -> bool {
        self.millis.abs_diff(other.millis) <= STEP_MS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BEGUN: Millis = 1_800_000_000_000;
    const DAY: i64 = 86_400_000;

    /// How far the time is off in each second, while the wall clock is off by `shift`.
    fn errors(seconds: u64, shift: impl Fn(u64) -> i64) -> Vec<i64> {
        let mut clock = Clock::default();
        let error = |second: u64| {
            let right = BEGUN + second * 1000;
            clock.read(right.saturating_add_signed(shift(second)), second * 1000).now.cast_signed()
                - right.cast_signed()
        };
        (0..seconds).map(error).collect()
    }

    #[test]
    fn short_jumps_change_nothing_however_often_they_come() {
        for jump in [DAY, -DAY, 2_000] {
            assert_eq!(errors(200, |second| if second % 10 == 0 { 0 } else { jump }), [0; 200]);
            assert_eq!(errors(200, |second| if (100..159).contains(&second) { jump } else { 0 }), [0; 200]);
        }
    }

    #[test]
    fn a_jump_that_lasts_is_followed_and_sooner_after_a_start() {
        for (at, followed) in [(2, 12), (30, 60), (500, 560)] {
            let errors = errors(600, |second| if second < at { -DAY } else { 0 });
            assert_eq!(errors.iter().position(|error| *error == 0), Some(followed));
            assert!(errors[..followed].iter().all(|error| *error == -DAY));
        }
    }

    #[test]
    fn the_time_is_wrong_no_longer_than_the_wall_clock_was() {
        for (at, length) in [(2, 15), (2, 50), (30, 45), (100, 90)] {
            let errors = errors(400, |second| if (at..at + length).contains(&second) { -DAY } else { 0 });
            assert_eq!(errors.iter().filter(|error| **error != 0).count() as u64, length);
        }
    }

    #[test]
    fn a_clock_that_is_steered_is_followed_at_once() {
        let drift = |second: u64| second.cast_signed() * 80;
        assert_eq!(errors(100, drift), (0..100).map(drift).collect::<Vec<_>>());
    }
}
