//! Time in a distributed system: clocks and durations.

mod hybrid;
mod instant;
mod latency;
mod peak;
mod probation;
mod punctuality;
mod staleness;

pub use hybrid::{HybridClock, HybridTime};
pub use instant::Instant;
pub use latency::Latency;
pub use peak::{Peak, RoundTrips};
pub use probation::Probation;
pub use punctuality::Punctuality;
pub use staleness::{DRIFT_PER_MILLION, Staleness};
