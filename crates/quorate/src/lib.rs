//! The command line of `quorate`. All of it is in this library, so that the binary has nothing to compile again.
//!
//! The layers of rooms, highest first:
//!
//! ```text
//! program
//! cli
//! ```

pub mod cli;
pub mod program;
