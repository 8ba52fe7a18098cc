//! The Amazon States Language as a pure state machine, with compensation.
//!
//! [`definition`] turns the text of a state machine into a checked syntax tree, whose leaves are the paths, templates and
//! conditions of [`expression`]. Nothing here has a clock or a source of chance: time is a parameter, the rest is a [`Host`].
//!
//! The layers of rooms, highest first:
//!
//! ```text
//! test_engine test_run test_state
//! execution graph
//! mock_file
//! definition
//! dataset expression
//! json
//! host number time
//! ```
#![no_std]

extern crate alloc;

pub mod dataset;
pub mod definition;
pub mod execution;
pub mod expression;
pub mod graph;
mod host;
pub mod json;
pub mod mock_file;
pub mod number;
pub mod test_engine;
pub mod test_run;
mod test_state;
pub mod time;

pub use definition::{Definition, Diagnostic};
pub use graph::{Mark, graph};
pub use host::Host;
pub use test_state::{ResultCheck, test_state};
