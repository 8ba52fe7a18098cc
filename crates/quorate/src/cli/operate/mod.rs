//! The commands that look at a cluster, change it, save it and bring it back.

pub mod alarm;
mod backups;
pub mod chain;
pub mod debug;
pub mod events;
pub mod import;
pub mod log_level;
pub mod node;
pub mod rebalance;
pub mod recover;
pub mod settings;
pub mod snapshot;
pub mod status;
pub mod time;
pub mod wal;
