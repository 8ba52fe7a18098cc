//! Hybrid clocks: Lamport clocks that stay close to wall time, so that people can read their numbers.
//!
//! If `a` happens before `b`, then the timestamp of `a` is smaller, whatever the wall clocks do. Nothing that must be correct depends on
//! the wall time in it.
//! Source: Kulkarni et al., "Logical Physical Clocks", OPODIS 2014, figure 5.

use crate::wire_struct;

/// A hybrid timestamp: milliseconds of wall time, then a counter.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct HybridTime {
    /// Milliseconds since 1970, by the wall clock that is furthest ahead of all that could influence this event.
    pub wall_ms: u64,
    /// Tells events with the same `wall_ms` apart.
    pub counter: u32,
}

impl HybridTime {
    /// The smallest timestamp after this one.
    #[must_use]
    pub fn successor(self) -> Self {
        match self.counter.checked_add(1) {
            Some(counter) => Self { counter, ..self },
            None => Self { wall_ms: self.wall_ms.saturating_add(1), counter: 0 },
        }
    }
}

/// A clock that creates hybrid timestamps.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct HybridClock {
    last: HybridTime,
}

impl HybridClock {
    /// The timestamp of a local event, or of sending a message; `wall_ms` is a reading of the wall clock.
    pub fn tick(&mut self, wall_ms: u64) -> HybridTime {
        self.last = self.last.successor().max(HybridTime { wall_ms, counter: 0 });
        self.last
    }

    /// The timestamp of receiving a message whose timestamp is `sent`.
    pub fn receive(&mut self, wall_ms: u64, sent: HybridTime) -> HybridTime {
        self.last = self.last.max(sent);
        self.tick(wall_ms)
    }
}

wire_struct!(HybridTime { wall_ms, counter });

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wall_clock_that_goes_back_does_not_turn_the_order() {
        let mut clock = HybridClock::default();
        let early = clock.tick(1_000);
        let late = clock.tick(400);
        assert!(late > early);
        let heard = clock.receive(300, HybridTime { wall_ms: 2_000, counter: 7 });
        assert_eq!(heard, HybridTime { wall_ms: 2_000, counter: 8 });
    }

    #[test]
    fn a_counter_at_its_end_makes_no_timestamp_twice() {
        let full = HybridTime { wall_ms: 2_000, counter: u32::MAX };
        assert_eq!(full.successor(), HybridTime { wall_ms: 2_001, counter: 0 });
    }
}
