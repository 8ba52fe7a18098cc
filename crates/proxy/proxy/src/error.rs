//! Why a proxy does not start. A proxy that runs reports problems in its log and goes on.

use std::io;
use std::path::PathBuf;

/// Why a proxy did not start. A process that it was to take over from goes on serving.
#[derive(thiserror::Error, Debug)]
pub enum Error {
    /// The flags or the file are wrong, or ask for a port or a file that cannot be had. One line for each problem, with its remedy.
    #[error("{}", .0.join("\n"))]
    Configuration(Vec<String>),
    /// The socket for takeovers cannot be used.
    #[error("cannot use the takeover socket {}: {why}", path.display())]
    Takeover {
        /// The socket.
        path: PathBuf,
        /// What went wrong, and what to do.
        why: String,
    },
    /// The system has no thread or descriptor left.
    #[error("cannot start the proxy: {0}. Raise the limits on open files and processes, or use fewer --threads")]
    System(#[from] io::Error),
}

impl Error {
    pub(crate) fn configuration(line: String) -> Self {
        Self::Configuration(vec![line])
    }
}
