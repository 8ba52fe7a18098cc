//! The protocols: everything that sends messages. A protocol consists of roles, each role is a process, and each process is a file.
//!
//! This crate is `no_std`, so that the compiler rejects clocks, sockets, files and threads: see ARCHITECTURE.md.
//!
//! The layers of rooms, highest first:
//!
//! ```text
//! labels
//! jlb
//! gossip
//! abd chain paxos
//! operation
//! alf mesh message part two_phase_commit
//! ```
#![no_std]
extern crate alloc;

pub mod abd;
pub mod alf;
pub mod chain;
pub mod gossip;
pub mod jlb;
mod labels;
pub mod mesh;
mod message;
pub mod operation;
pub mod part;
pub mod paxos;
pub mod two_phase_commit;

pub use message::Message;
