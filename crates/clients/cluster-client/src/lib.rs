//! The client of a cluster that our own commands and daemons use.
//!
//! | type            | what it is                                                                    |
//! |-----------------|-------------------------------------------------------------------------------|
//! | [`Cluster`]     | the endpoints; sends one request, in gRPC or JSON, to the first node that can |
//! | [`Session`]     | a connection to one node at a time, for a process that runs for months        |
//! | [`Lease`]       | a lease that such a process keeps alive                                       |
//! | [`Follower`]    | lists keys, then watches them, for a copy that stays current                  |
//! | [`Watch`]       | each change once and in order, whichever node reports it                      |
//! | [`SnapshotStream`] | the snapshot of one node, part by part                                     |
//! | [`EventSender`] | sends the events of a daemon to any node                                      |
//! | [`Credentials`] | certificates and a password                                                   |
//! | [`Channel`]     | a gRPC channel to one node, which logs in                                     |
//! | [`Error`]       | why a request failed, and whether it may be tried again                       |
//!
//! All of them turn from node to node with [`quorate_client::failover`]. Errors name the flags `--endpoints` and `--timeout`, which each of
//! our programs has. Rejected: one crate for us and for users, who would have to compile tonic and etcd's messages.

mod channel;
mod cluster;
mod credentials;
mod download;
mod error;
mod event_sender;
mod follower;
mod json;
mod lease;
mod session;
mod snapshot;
mod watch;

pub use channel::Channel;
pub use cluster::Cluster;
pub use credentials::Credentials;
pub use error::{Error, ErrorKind, START};
pub use event_sender::EventSender;
pub use follower::{Follower, Update};
pub use json::{Repeat, Route};
pub use lease::{Lease, whole_seconds};
pub use session::Session;
pub use snapshot::SnapshotStream;
pub use watch::{Watch, WatchStream};

/// The longest message that a session or a watch reads from a node: more than two of the largest values.
const MESSAGE_BYTES_MAX: usize = 40 << 20;
