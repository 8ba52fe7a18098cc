//! Quorate's client library: locks whose holder knows until when it may use them, writes under those locks, and elections.
//!
//! ```no_run
#![doc = include_str!("../examples/nightly.rs")]
//! ```
//!
//! A lock has a duration. It lasts on as long as a node of the cluster answers. When none does, it ends here before anybody else can have
//! it. The process that measures this is also checked by the explorer and the simulator: [`quorate_protocols::alf`].
//!
//! [`Client::observe`] follows an election, and [`Security`] has TLS and passwords. For watches and transactions, use any etcd client.

pub mod api;
mod client;
mod clock;
mod drive;
mod election;
pub mod endpoint;
mod error;
#[doc(hidden)] // shared with the commands of `quorate`, and not promised to other programs
pub mod failover;
pub mod http;
mod keys;
mod lock;
mod security;

pub use api::WhenCutOff;
pub use client::Client;
pub use election::{Leader, Observer};
pub use error::{AcquireError, Error};
pub use keys::Fenced;
pub use lock::{Lock, LockOptions};
pub use quorate_protocols::alf::Loss;
pub use quorate_tls::{ClientOptions as TlsOptions, Connector};
pub use security::Security;
