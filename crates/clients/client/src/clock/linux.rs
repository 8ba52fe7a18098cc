//! The chip clock on Linux: the raw clock, which no time service steers, plus the time during which the machine was suspended.

use std::sync::atomic::{AtomicU64, Ordering};

use rustix::time::{ClockId, clock_gettime};

pub fn nanoseconds() -> u64 {
    /// How long the machine was suspended, as far as this process has seen.
    static SUSPENDED: AtomicU64 = AtomicU64::new(0);
    chip_nanoseconds(read, &SUSPENDED)
}

/// The chip clock, from the clocks of the kernel that `read` reads.
fn chip_nanoseconds(read: impl Fn(ClockId) -> u64, suspended: &AtomicU64) -> u64 {
    // In this order, the difference is never too large, however long the thread is interrupted between the two readings.
    let (with_suspend, without) = (read(ClockId::Boottime), read(ClockId::Monotonic));
    let seen = with_suspend.saturating_sub(without);
    let suspended = suspended.fetch_max(seen, Ordering::Relaxed).max(seen);
    read(ClockId::MonotonicRaw).saturating_add(suspended)
}

fn read(clock: ClockId) -> u64 {
    let reading = clock_gettime(clock);
    reading.tv_sec.unsigned_abs() * 1_000_000_000 + reading.tv_nsec.unsigned_abs()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_chip_clock_ignores_a_time_service_and_counts_a_suspend() {
        // Of 1,200 ns, chrony adds or takes 100 at most.
        for (steered, suspended) in [(1_300, 0), (1_100, 0), (1_100, 5_000)] {
            let kernel = |clock| match clock {
                ClockId::MonotonicRaw => 1_200,
                ClockId::Boottime => steered + suspended,
                _ => steered,
            };
            assert_eq!(chip_nanoseconds(kernel, &AtomicU64::new(0)), 1_200 + suspended);
        }
    }
}
