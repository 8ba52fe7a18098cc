//! The commands of the store: keys, leases, locks, versions and keyspaces.

pub mod browse;
pub mod elect;
pub mod key;
mod key_file;
pub mod keys;
pub mod keyspace;
pub mod lease;
pub mod lock;
pub mod txn;
pub mod version;
pub mod watch;
