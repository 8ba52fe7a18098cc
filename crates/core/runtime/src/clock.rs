//! The clocks of a node: the chip clock, which measures durations on this node, and the wall clock, for people.
//!
//! The chip clock is `CLOCK_MONOTONIC_RAW` plus the time for which the machine was suspended. `CLOCK_MONOTONIC_RAW` is the time stamp
//! counter of the processor, which the kernel scales and which can be read without a system call. So the chip clock never goes back, and
//! nothing can set it or change its speed.
//!
//! *Error.* The remaining error comes from the quartz, and from the calibration by the kernel when the machine started. Code that compares
//! durations of two nodes, such as leases, must allow a drift of [`DRIFT_PER_MILLION`](quorate_model::time::DRIFT_PER_MILLION).
//!
//! Rejected: `CLOCK_BOOTTIME` and `CLOCK_MONOTONIC`, whose speed a time service adjusts: chrony by up to 83,333 ppm (`maxslewrate`), which
//! is more than the tolerance of a short lease. Also rejected: reading the counter directly (`rdtsc`), because it does not count while the
//! machine is suspended.

use std::sync::atomic::{AtomicU64, Ordering};

use quorate_model::Instant;
use rustix::time::{ClockId, clock_gettime};

/// A reading of the chip clock of this node.
#[must_use]
pub fn now() -> Instant {
    /// How long the machine was suspended, as far as any reading has shown.
    static SUSPENDED: AtomicU64 = AtomicU64::new(0);
    /// The largest reading so far. If the clock of the kernel ever goes back, this one does not.
    static LATEST: AtomicU64 = AtomicU64::new(0);
    let nanoseconds = chip_nanoseconds(read, &SUSPENDED);
    Instant(LATEST.fetch_max(nanoseconds, Ordering::Relaxed).max(nanoseconds))
}

/// The chip clock, from the clocks of the kernel that `read` reads.
fn chip_nanoseconds(read: impl Fn(ClockId) -> u64, suspended: &AtomicU64) -> u64 {
    // In this order, the difference is never too large, however long the thread is interrupted between the two readings.
    let (with_suspend, without) = (read(ClockId::Boottime), read(ClockId::Monotonic));
    let seen = with_suspend.saturating_sub(without);
    let suspended = suspended.fetch_max(seen, Ordering::Relaxed).max(seen);
    read(ClockId::MonotonicRaw).saturating_add(suspended)
}

/// The chip clock without the time for which the machine was suspended.
#[must_use]
pub fn unsteered() -> Instant {
    Instant(read(ClockId::MonotonicRaw))
}

/// The clock of the system, whose speed a time service adjusts.
#[must_use]
pub fn steered() -> Instant {
    Instant(read(ClockId::Boottime))
}

fn read(clock: ClockId) -> u64 {
    let reading = clock_gettime(clock);
    reading.tv_sec.unsigned_abs().saturating_mul(1_000_000_000).saturating_add(reading.tv_nsec.unsigned_abs())
}

/// The wall clock, in milliseconds since 1970. It may jump in either direction, so nothing that must be correct may depend on it.
#[must_use]
pub fn wall_ms() -> u64 {
    // Unlike the other clocks it is read through libc, so that libfaketime can make it jump in tests.
    let since = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// The smallest epoch of a process that starts now: the milliseconds since a moment before any data folder was made. Counted from there,
/// epochs are small numbers in messages.
#[must_use]
pub fn epoch_min() -> u64 {
    const FIRST_EPOCH_MS: u64 = 1_790_000_000_000;
    wall_ms().saturating_sub(FIRST_EPOCH_MS)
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

    #[test]
    fn no_thread_ever_sees_the_clock_go_back() {
        let read = || {
            let mut last = now();
            for _ in 0..100_000 {
                let next = now();
                assert!(next >= last);
                last = next;
            }
        };
        std::thread::scope(|scope| {
            scope.spawn(read);
            scope.spawn(read);
        });
    }

    #[test]
    fn the_chip_clock_is_as_fast_as_the_system_clock() {
        let (chip, system) = (now(), std::time::Instant::now());
        while system.elapsed() < std::time::Duration::from_millis(50) {
            std::hint::spin_loop();
        }
        let (by_chip, by_system) = (now().since(chip), system.elapsed());
        let difference = by_chip.abs_diff(by_system);
        assert!(difference < std::time::Duration::from_millis(20), "{by_chip:?} and {by_system:?}");
    }

    #[test]
    fn the_wall_clock_shows_a_plausible_time() {
        assert!(wall_ms() > 1_700_000_000_000);
    }
}
