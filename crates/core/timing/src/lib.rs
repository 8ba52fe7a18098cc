//! Durations as people write them, and growing pauses between attempts.
//!
//! Nothing here reads a clock or sleeps, so it serves tokio, plain threads and Herd's virtual time alike.

mod backoff;
pub mod duration;
pub mod size;

pub use backoff::Backoff;
