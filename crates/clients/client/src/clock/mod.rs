//! The chip clock. It never goes back, nobody can set it, and it counts while the machine is suspended.

#[cfg(any(target_os = "linux", target_os = "android"))]
mod linux;

#[cfg(any(target_os = "linux", target_os = "android"))]
use linux::nanoseconds;
use quorate_model::Instant;

/// A reading, which means something only in this process.
pub fn now() -> Instant {
    Instant(nanoseconds())
}

/// On Apple's systems `CLOCK_MONOTONIC` counts during sleep, and the clock of the standard library does not.
#[cfg(target_vendor = "apple")]
fn nanoseconds() -> u64 {
    let reading = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    reading.tv_sec.unsigned_abs() * 1_000_000_000 + reading.tv_nsec.unsigned_abs()
}

/// On Windows the standard library reads the performance counter, which counts during sleep.
#[cfg(windows)]
fn nanoseconds() -> u64 {
    static START: std::sync::LazyLock<std::time::Instant> = std::sync::LazyLock::new(std::time::Instant::now);
    u64::try_from(START.elapsed().as_nanos()).unwrap_or(u64::MAX)
}
