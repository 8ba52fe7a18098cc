//! The nodes, chains and keyspaces that this node heard of last, in a file of its data folder.
//!
//! A node that starts while no other node answers reads there which keyspace serves which keys, and where the other nodes are.

use std::path::Path;
use std::{fs, io};

use quorate_control::swami::State;
use quorate_model::Wire as _;

/// The name of the file.
pub const FILE: &str = "keyspaces.state";

/// What the file in the folder `data` says. Without a readable file, the node knows of nothing.
#[must_use]
pub fn read(data: &Path) -> State {
    let bytes = fs::read(data.join(FILE)).unwrap_or_default();
    State::from_bytes(bytes.into()).unwrap_or_default()
}

/// Replaces the file as a whole.
///
/// # Errors
/// When the folder cannot be written.
pub fn write(data: &Path, state: &State) -> io::Result<()> {
    crate::folder::replace_file(data, FILE, state.to_bytes())
}
