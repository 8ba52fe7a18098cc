//! The load of a node: the share of the machine's processors that its process uses.

use std::time::Duration;

use quorate_model::Instant;
use quorate_runtime::clock;
use rustix::time::{ClockId, clock_gettime};

/// By how much the load must differ from the load that was reported last before it is reported again, in thousandths: each report is gossip
/// that every node passes on.
const REPORT_STEP_PER_MILLE: u16 = 100;

/// Measures the load from one call of [`LoadMeter::changed`] to the next.
pub(super) struct LoadMeter {
    measured_at: Instant,
    used: Duration,
    reported_per_mille: u16,
}

impl LoadMeter {
    pub fn new() -> Self {
        Self { measured_at: clock::now(), used: used(), reported_per_mille: 0 }
    }

    /// The load since the last call, in thousandths of all processors, if it differs enough to be reported.
    pub fn changed(&mut self) -> Option<u16> {
        let (now, used) = (clock::now(), used());
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let load = per_mille(used.saturating_sub(self.used), now.since(self.measured_at), processors);
        (self.measured_at, self.used) = (now, used);
        self.report(load)
    }

    fn report(&mut self, load: u16) -> Option<u16> {
        if load.abs_diff(self.reported_per_mille) < REPORT_STEP_PER_MILLE {
            return None;
        }
        self.reported_per_mille = load;
        Some(load)
    }
}

fn used() -> Duration {
    let reading = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(reading.tv_sec as u64, reading.tv_nsec as u32)
}

fn per_mille(used: Duration, elapsed: Duration, processors: usize) -> u16 {
    let whole = elapsed.as_nanos() * processors as u128;
    if whole == 0 {
        return 0;
    }
    u16::try_from(used.as_nanos() * 1000 / whole).map_or(1000, |load| load.min(1000))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_load_is_the_share_of_all_processors_that_was_used() {
        let second = Duration::from_secs(1);
        assert_eq!(per_mille(second, second, 2), 500);
        assert_eq!(per_mille(second * 9, second, 2), 1000, "the two clocks are read one after the other");
        assert_eq!(per_mille(second, Duration::ZERO, 2), 0);
    }

    #[test]
    fn a_load_near_the_reported_one_is_not_reported() {
        let mut meter = LoadMeter::new();
        let reported: Vec<_> = [50, 99, 100, 150, 199, 201, 105, 101].map(|load| meter.report(load)).into();
        assert_eq!(reported, [None, None, Some(100), None, None, Some(201), None, Some(101)]);
    }
}
