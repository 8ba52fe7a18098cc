//! The command line.

pub mod client;
pub mod credentials;
pub mod dev;
pub mod endpoints;
pub mod help;
pub mod import;
pub mod key;
pub mod latency;
pub mod leading_flags;
pub mod man;
pub mod prove;
pub mod recover;
pub mod serve;
pub mod snapshot;
pub mod terminal;
pub mod wal;

pub use terminal::Output;
use terminal::{mention, say};

/// Set in the environment of a node that has to end when the process that started it ends.
pub const DIE_WITH_PARENT: &str = "QUORATE_DIE_WITH_PARENT";

/// What to call the member of a chain that has `at` members before it.
fn place(at: usize, member_count: usize) -> &'static str {
    match at {
        _ if member_count == 1 => "alone",
        0 => "head",
        at if at + 1 == member_count => "tail",
        _ => "middle",
    }
}
