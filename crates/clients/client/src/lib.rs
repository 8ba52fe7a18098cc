//! Quorate's client library: keys, transactions, watches, leases, locks, elections, and workflows with their workers.
//!
//! | to                                              | start at                                                          |
//! |-------------------------------------------------|-------------------------------------------------------------------|
//! | name the nodes, use TLS, log in                 | [`Client::from_env`], [`Client::new`], [`Security`]               |
//! | read keys                                       | [`Client::get`], [`Client::entries`], [`Client::range`]           |
//! | write keys                                      | [`Client::put`], [`Client::compare_and_set`], [`Client::delete`]  |
//! | change several keys at once                     | [`Client::transaction`]                                           |
//! | hear of changes                                 | [`Client::watch`], [`Client::watch_prefix`]                       |
//! | keep keys for as long as a process runs         | [`Client::lease`]                                                 |
//! | let only one process work, and fence its writes | [`Client::lock`]                                                  |
//! | follow an election                              | [`Client::observe`]                                               |
//! | start, signal and await workflows               | [`Client::workflow`]                                              |
//! | do the tasks of workflows                       | [`Client::worker`]                                                |
//!
//! Each request goes to the next node when one fails. A write is done at most once, and an [`Error`] says whether it may have been done.
//!
//! ```no_run
#![doc = include_str!("../examples/nightly.rs")]
//! ```
//!
//! A lock has a duration. It lasts on as long as a node of the cluster answers. When none does, it ends here before anybody else can have
//! it. The process that measures this is also checked by the explorer and the simulator: [`quorate_protocols::alf`].

pub mod api;
mod client;
mod clock;
mod drive;
mod election;
pub mod endpoint;
mod entry;
mod error;
#[doc(hidden)] // shared with the commands of `quorate`, and not promised to other programs
pub mod failover;
pub mod http;
mod keys;
mod lease;
mod lock;
mod security;
mod transaction;
mod watch;
pub mod worker;
pub mod workflow;

pub use api::WhenCutOff;
pub use client::Client;
pub use election::{Leader, Observer};
pub use entry::{Entry, Listing};
pub use error::{AcquireError, Error};
pub use keys::Fenced;
pub use lease::Lease;
pub use lock::{Lock, LockOptions};
pub use quorate_protocols::alf::Loss;
pub use quorate_tls::{ClientOptions as TlsOptions, Connector};
pub use security::Security;
pub use transaction::{Committed, Comparison, Condition, Done, Operation, Transaction};
pub use watch::{Change, Watch};
