//! The command line of `quorate`. All of it is in this library, so that the binary has nothing to compile again.
//!
//! The layers of rooms, highest first:
//!
//! ```text
//! program
//! bench
//! cli
//! ```

pub mod bench;
pub mod cli;
pub mod program;
