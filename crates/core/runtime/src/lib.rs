//! The runtime runs processes with real sockets, a real disk and real clocks. It does their input and output, and takes no
//! decisions of its own.
//!
//! The layers of rooms, highest first:
//!
//! ```text
//! datagram              # encrypted messages between nodes, over UDP, and a host for processes that use them
//! host fuzz             # runs the processes of a node; entry points for fuzzers
//! wal                   # the write-ahead log, which keeps the records of processes
//! net background        # messages between nodes, over TCP and around broken links; threads of low priority
//! interference          # where `quorate dev` stands between a node and its network and disk
//! recorder              # the steps of this node, for a live trace
//! syncs work            # how long the syncs of all logs take; which loops are silent, but at work
//! clock flight buffer   # the chip clock and the wall clock; the most recent events; trimming after a burst
//! ```

pub mod background;
mod buffer;
pub mod clock;
pub mod datagram;
pub mod flight;
pub mod fuzz;
pub mod host;
pub mod interference;
pub mod net;
pub mod recorder;
mod syncs;
pub mod wal;
mod work;
