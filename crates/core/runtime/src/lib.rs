//! The runtime runs processes with real sockets, a real disk and real clocks. It is the only part of Quorate that does input and output,
//! and it takes no decisions of its own.
//!
//! | module | what it does |
//! |--------|--------------|
//! | `host` | runs the processes of a node |
//! | `wal` | the write-ahead log, which keeps the records of processes |
//! | `net` | messages between nodes, over TCP |
//! | `datagram` | encrypted messages between nodes, over UDP, and a host for processes that use them |
//! | `clock` | the chip clock and the wall clock |
//! | `flight` | the flight recorder: the most recent events |

pub mod background;
pub mod clock;
pub mod datagram;
pub mod flight;
pub mod fuzz;
pub mod host;
pub mod net;
pub mod wal;
