//! Consensus by Paxos: any majority decides, and a leader is needed only for speed.
//!
//! Read [`register`] first: the write-once register explains the whole protocol. [`log`] is a log of such registers under one leader, which
//! drives a machine.
//!
//! Source: Lamport, "The Part-Time Parliament", 1998, and "Paxos Made Simple", 2001.

mod ballot;
pub mod log;
pub mod register;

pub use ballot::Ballot;
