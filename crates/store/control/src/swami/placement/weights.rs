//! Weights: how much a keyspace counts for each of its nodes. An idle one counts 1, and a hot one more, by its writes.
//!
//! Writes are measured because each member applies all of them, while reads go to whichever member a client asks. A weight is in the
//! `_system` log, so any node makes the same plan. It rises within minutes, and falls only after a day, so that neither noise nor a daily
//! job moves data to and fro.

use core::time::Duration;

use quorate_model::Instant;

use super::super::system::State;

/// How often a node measures the writes of its keyspaces.
pub const WEIGHING_INTERVAL: Duration = Duration::from_secs(60);
/// So many writes a second add 1 to a weight.
const WRITES_PER_UNIT: u64 = 100;
const WEIGHT_MAX: u32 = 10_000;
/// How long a keyspace must stay far below its weight before that falls.
const COOLING: Duration = Duration::from_secs(25 * 3600);

impl State {
    /// How much the keyspace counts for each of its nodes.
    #[must_use]
    pub fn weight_of(&self, number: u32) -> u32 {
        self.placement.weights.get(&number).copied().unwrap_or(1)
    }

    pub(super) fn weigh(&mut self, number: u32, weight: u32) {
        if weight > 1 && !self.members(number).is_empty() {
            self.placement.weights.insert(number, weight.min(WEIGHT_MAX));
        } else {
            self.placement.weights.remove(&number);
        }
    }
}

/// Measures the weight of one keyspace by the growth of its revision.
#[derive(Clone, Copy, Debug)]
pub struct WriteMeter {
    revision: u64,
    at: Instant,
    /// The weight in the last interval.
    last: u32,
    /// Since when it is far below the recorded weight, and its greatest weight in that time.
    cooling: Option<(Instant, u32)>,
}

impl WriteMeter {
    /// Begins to measure.
    #[must_use]
    pub fn new(revision: u64, now: Instant) -> Self {
        Self { revision, at: now, last: 1, cooling: None }
    }

    /// Ends an interval. Returns the weight that should replace `recorded`, if any.
    pub fn changed(&mut self, recorded: u32, revision: u64, now: Instant) -> Option<u32> {
        let per_s = revision.saturating_sub(self.revision) / (now - self.at).as_secs().max(1);
        let weight = u32::try_from(1 + per_s / WRITES_PER_UNIT).map_or(WEIGHT_MAX, |weight| weight.min(WEIGHT_MAX));
        (self.revision, self.at) = (revision, now);
        let lasting = weight.min(core::mem::replace(&mut self.last, weight));
        let is_cool = is_far_above(recorded, lasting);
        let (since, peak) = self.cooling.unwrap_or((now, lasting));
        self.cooling = is_cool.then_some((since, peak.max(lasting)));
        if is_far_above(lasting, recorded) {
            return Some(lasting);
        }
        self.cooling.take_if(|(since, _)| now - *since >= COOLING).map(|(_, peak)| peak)
    }
}

/// Small weights get no wider margin: a node with many keyspaces would add up their errors.
fn is_far_above(high: u32, low: u32) -> bool {
    high >= low + (low / 2).max(1)
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    /// The recorded weight after each interval with so many writes a second.
    fn weights(rates: &[u64]) -> Vec<u32> {
        let (mut revision, mut now, mut recorded) = (7, Instant::default(), 1);
        let mut meter = WriteMeter::new(revision, now);
        let after = |rate: &u64| {
            revision += rate * WEIGHING_INTERVAL.as_secs();
            now = now + WEIGHING_INTERVAL;
            recorded = meter.changed(recorded, revision, now).unwrap_or(recorded);
            recorded
        };
        rates.iter().map(after).collect()
    }

    #[test]
    fn only_a_large_and_lasting_change_counts() {
        assert_eq!(weights(&[0, 9000, 0, 9000, 90, 90]), [1; 6], "bursts, and a small load");
        assert_eq!(weights(&[250, 250, 190, 190, 250, 250]), [1, 3, 3, 3, 3, 3]);
        assert_eq!(weights(&[2000, 3000, 2800, 1500, 1500, 2900, 2900]), [1, 21, 21, 21, 21, 21, 21]);
        assert_eq!(weights(&[2000, 2000, 4000, 5000, 0, 0]), [1, 21, 21, 41, 41, 41]);
    }

    #[test]
    fn a_daily_job_keeps_its_weight_and_an_idle_keyspace_loses_it() {
        let day = [&[5000; 3][..], &[0; 1437]].concat();
        assert!(weights(&day.repeat(4))[1..].iter().all(|weight| *weight == 51));
        let mut cooled = weights(&[&[2000, 2000, 200, 200][..], &[0; 3100]].concat());
        cooled.dedup();
        assert_eq!(cooled, [1, 21, 3, 1]);
    }
}
