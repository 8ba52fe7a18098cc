//! Time in a distributed system: clocks and durations, and the order of events that messages create.

mod happens_before;
mod hybrid;
mod instant;
mod latency;
mod punctuality;
mod staleness;
mod vector;

pub use happens_before::{Order, happens_before, message_path};
pub use hybrid::{HybridClock, HybridTime};
pub use instant::Instant;
pub use latency::Latency;
pub use punctuality::Punctuality;
pub use staleness::{DRIFT_PER_MILLION, Staleness};
pub use vector::VectorClock;
