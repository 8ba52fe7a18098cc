//! A fleet of JLB as it is seen from outside its machines. Machines, nodes and the command line share this crate, which moves no packets.
//!
//! | module | has |
//! |--------|-----|
//! | [`stored`] | the key of the fleet, with its secret |
//! | [`service`] | the objects of services, in that key or in a file |
//! | [`change`] | what an operator can do to that key |
//! | [`report`] | what a machine says about itself |
//! | [`inquiry`] | asks all machines for their reports |
//! | [`status`] | the reports side by side, and the way of one flow. Neither has the secret |

pub mod address;
pub mod change;
pub mod inquiry;
pub mod report;
pub mod service;
pub mod status;
pub mod stored;

/// The port of GUE over UDP, and of reports over TCP.
pub const PORT: u16 = 6080;
/// The path of the fleet in `/v1`.
pub const PATH: &str = "/v1/jlb";
/// What is said about a cluster without the key of a fleet.
pub const NO_FLEET: &str = "this cluster has no JLB yet: `quorate jlb --help` shows how to start one";
