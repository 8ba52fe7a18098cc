//! One program for all tests: it is linked once, and tests that wait do so side by side.

mod datagram_seal;
mod fuzz;
mod kernel_datagram;
mod kernel_host;
mod kernel_net;
mod kernel_wal;
mod support;
mod wal_crash;
mod wal_migration;
