//! All processes that a node runs, over the real store: see [`quorate_control::cluster`].

use quorate_control::cluster;

use super::Kv;

/// A process of a node.
pub type Role = cluster::Role<Kv>;
/// A message of any of these processes.
pub type Message = cluster::Message<Kv>;
/// A record in the log of the node.
pub type Record = cluster::Record<Kv>;
pub use cluster::Timer;
