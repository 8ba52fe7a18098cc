//! The command line.

pub mod channel;
pub mod client;
pub mod credentials;
pub mod dev;
pub mod endpoints;
pub mod import;
pub mod key;
pub mod latency;
pub mod man;
pub mod prove;
pub mod recover;
mod restart;
pub mod serve;
pub mod snapshot;
mod systemd;
pub mod wal;

/// Set in the environment of a node that has to end when the process that started it ends.
pub const DIE_WITH_PARENT: &str = "QUORATE_DIE_WITH_PARENT";

/// How to print.
#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Output {
    /// For people.
    #[default]
    Text,
    /// For programs: one JSON value, or one a line for streams. Answers look as in etcd's JSON gateway: keys and values are base64, and
    /// what is zero or empty is left out.
    Json,
}

/// What to call the member of a chain that has `at` members before it.
fn place(at: usize, member_count: usize) -> &'static str {
    match at {
        _ if member_count == 1 => "alone",
        0 => "head",
        at if at + 1 == member_count => "tail",
        _ => "middle",
    }
}

/// Writes a line to standard output like `println!`, but returns an error when the output is closed, instead of panicking. So
/// `quorate wal inspect | head` ends quietly.
macro_rules! say {
    ($($words:tt)*) => {
        std::io::Write::write_fmt(&mut std::io::stdout(), format_args!("{}\n", format_args!($($words)*)))?
    };
}
pub(crate) use say;

/// The same for a command that has to go on when the output is closed: the line is lost.
macro_rules! mention {
    ($($words:tt)*) => {
        drop(std::io::Write::write_fmt(&mut std::io::stdout(), format_args!("{}\n", format_args!($($words)*))))
    };
}
pub(crate) use mention;
