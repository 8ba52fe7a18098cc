//! Peak EWMA: an average of a target's latency that jumps to a high sample at once, and comes down gradually.
//!
//! A failure counts as a slow answer, or a target that fails fast would look best. The estimate fades with time, so a target that
//! was slow once is tried again. It does not fade while a request waits for its answer, or a target that hangs would look better and
//! better. A stream that has been answered does not count: it may last for hours, and brings no further sample.
//!
//! Source: the load balancers of Finagle and Linkerd.

use core::time::Duration;

use crate::Outcome;

/// In this time, a sample loses 63 % of its influence.
const DECAY: Duration = Duration::from_secs(1);
/// The least latency that a failure counts as.
const FAILURE_LATENCY: Duration = Duration::from_secs(1);

/// The recent latency of one target.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PeakEwma {
    seconds: f64,
    updated: Duration,
}

impl PeakEwma {
    /// The estimate after one more answer.
    pub fn with(earlier: Option<Self>, outcome: Outcome, latency: Duration, now: Duration) -> Self {
        let sample = if outcome == Outcome::Success { latency } else { latency.max(FAILURE_LATENCY) }.as_secs_f64();
        let excess = earlier.map_or(0.0, |earlier| (earlier.seconds - sample).max(0.0) * earlier.kept(now));
        Self { seconds: sample + excess, updated: now }
    }

    pub fn seconds(self, unanswered: u32, now: Duration) -> f64 {
        if unanswered == 0 { self.seconds * self.kept(now) } else { self.seconds }
    }

    fn kept(self, now: Duration) -> f64 {
        libm::exp(-now.saturating_sub(self.updated).as_secs_f64() / DECAY.as_secs_f64())
    }
}
