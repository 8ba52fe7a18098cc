//! What the tests share: how they explore, simulate and play scenarios, and small protocols to try the tools on, each with its mutants.

pub mod abd;
pub mod counter;
pub mod explored;
pub mod gossip_crowd;
pub mod gray;
pub mod large_cluster;
pub mod replicas;
pub mod scenario;
pub mod shrink;
pub mod simulated;
pub mod timed_chain;
