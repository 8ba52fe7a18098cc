//! One node: opens its data folder, runs a loop for each keyspace, and knows the other members. It serves no API.
//!
//! ARCHITECTURE.md lists the modules in layers. Start at [`node`], which opens and runs the first loop.

pub mod bootstrap;
pub mod config;
pub mod duration;
pub mod files;
pub mod folder;
pub mod hex;
pub mod keyspace;
pub mod membership;
pub mod metrics;
pub mod mounts;
pub mod node;
pub mod parse;
pub mod peer_tls;
mod question;
pub mod recovery;
pub mod registration;
pub mod repair;
pub mod responder;
pub mod settings;
pub mod snapshot;
