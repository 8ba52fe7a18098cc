//! What the tests share: how they explore and simulate, and small protocols to try the tools on, each with its mutants.

pub mod abd;
pub mod counter;
pub mod explored;
pub mod replicas;
pub mod simulated;
pub mod timed_chain;
