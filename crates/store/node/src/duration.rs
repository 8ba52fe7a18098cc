//! Durations as people write them.

pub use quorate_timing::duration::{milliseconds, number_of_seconds, parse as duration, seconds, some_seconds};
