//! The command line of `quorate`, and the wiring of a node to the APIs that it serves.
//!
//! The layers of rooms, highest first:
//!
//! ```text
//! bench
//! cli
//! ```

pub mod bench;
pub mod cli;
