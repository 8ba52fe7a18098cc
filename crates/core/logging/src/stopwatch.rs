//! Divides the time of one request among its stages.
//!
//! Every request is timed, since nobody knows beforehand which will be slow. So the stopwatch reads the kernel's coarse clock, which is
//! a load from memory, and moves once in a tick of 1 to 10 ms. That is exact enough for a request that took long.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use crate::settings;

/// The times of `STAGES` stages, which are numbered from 0.
#[derive(Clone, Copy, Debug)]
pub struct Stopwatch<const STAGES: usize> {
    stage: u8,
    /// When that stage was entered. It wraps after 49 days.
    entered_ms: u32,
    spent_ms: [u32; STAGES],
}

impl<const STAGES: usize> Stopwatch<STAGES> {
    /// Starts in `stage`.
    #[must_use]
    pub fn start(stage: u8) -> Self {
        Self { stage, entered_ms: now_ms(), spent_ms: [0; STAGES] }
    }

    /// Counts the time from now on for `stage`, which may have been entered before.
    pub fn enter(&mut self, stage: u8) {
        let now_ms = now_ms();
        let spent_ms = &mut self.spent_ms[usize::from(self.stage)];
        *spent_ms = spent_ms.saturating_add(now_ms.wrapping_sub(self.entered_ms));
        (self.stage, self.entered_ms) = (stage, now_ms);
    }

    /// The milliseconds of each stage up to now.
    #[must_use]
    pub fn read_ms(mut self) -> [u64; STAGES] {
        self.enter(self.stage);
        self.spent_ms.map(u64::from)
    }
}

/// Whether a request that took so long is logged as slow.
#[must_use]
pub fn is_slow(took_ms: u64) -> bool {
    settings().slow_request.is_some_and(|threshold| Duration::from_millis(took_ms) >= threshold)
}

fn now_ms() -> u32 {
    let now = clock_gettime(ClockId::MonotonicCoarse);
    (now.tv_sec as u32).wrapping_mul(1_000).wrapping_add(now.tv_nsec as u32 / 1_000_000)
}
