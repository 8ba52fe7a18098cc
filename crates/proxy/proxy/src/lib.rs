//! Quorate's load balancer for layers 7 and 4.
//!
//! [`Proxy`] turns a catalog of services into a [`Table`], and runs one [`Worker`] on each core. A worker accepts a [`Client`], and passes
//! it through `transport` to `http` or to a relay. Those ask the service's `backend` for a target.
//!
//! The layers of rooms, highest first:
//!
//! ```text
//! command explain
//! reload
//! (server table transport http  # one unit: a worker of `server` runs the others, and they use that worker's state
//!  entrance health dns admin access_log certificates fuzz)
//! backend guard
//! error events failures responses spans
//! ```

pub mod access_log;
mod admin;
pub mod backend;
mod certificates;
mod command;
mod dns;
mod entrance;
mod error;
pub mod events;
pub mod explain;
mod failures;
pub mod fuzz;
mod guard;
mod health;
mod http;
mod reload;
mod responses;
mod server;
mod spans;
mod table;
pub mod transport;

pub use admin::{Admin, Following};
pub use command::{Options, run, warnings_of_flags};
pub use error::Error;
pub use server::{Client, Counters, Proxy, Worker};
pub use table::{Served, Table};
