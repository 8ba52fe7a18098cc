//! The protocols: everything that sends messages. A protocol consists of roles, each role is a process, and each process is a file.
//!
//! This crate is `no_std`, so that the compiler rejects clocks, sockets, files and threads: see ARCHITECTURE.md.
#![no_std]
extern crate alloc;

pub mod abd;
pub mod alf;
pub mod chain;
pub mod gossip;
pub mod jlb;
mod message;
pub mod operation;
pub mod part;
pub mod paxos;
pub mod two_phase_commit;

pub use message::Message;
