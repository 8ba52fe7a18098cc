//! Runs the roles of JLB (`quorate_protocols::jlb`) on real packets.
//!
//! ```text
//!   network card --> programs (XDP) --> known flows, at once
//!                       | all else
//!                    kernel --> TUN device: bare packets --> machine --> the processes --> records --> the programs' maps
//!                           \-> UDP socket: GUE ----------/
//! ```
//!
//! The user-space path is complete by itself, and the programs only take work from it. So machines with and without XDP work together.
//!
//! The layers of rooms, highest first:
//!
//! ```text
//! liveness                      # finds dead machines by gossip
//! (machine health network probe # one unit: the thread for packets, and the tasks that send it commands
//!  report programs gue packet fragments answers)
//! netlink                       # asks the kernel about sockets
//! ```

mod answers;
mod fragments;
mod gue;
mod health;
mod liveness;
mod machine;
mod netlink;
mod network;
mod packet;
mod probe;
mod programs;
mod report;

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

pub use health::Check;
pub use liveness::{Evidence, Suspicion, watch_machines};
pub use machine::{Handle, Observers, Origin, Plan, Standing, start};
pub use network::{default_address, hold_routes, own_addresses};
use quorate_fleet_catalog::PORT;
use quorate_protocols::gossip::Roles;
use quorate_protocols::jlb::{Affinity, Options, ServiceAddress};

/// The UDP port of gossip.
pub const GOSSIP_PORT: u16 = 6079;

/// How packets are moved.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Path {
    /// By a program in the network card's driver.
    NativeXdp,
    /// By the same program, after the kernel has made its own buffer of the packet.
    GenericXdp,
    /// By this process, through a TUN device and a UDP socket.
    UserSpace,
}

impl Path {
    /// All of them, the fastest first.
    pub const ALL: [Self; 3] = [Self::NativeXdp, Self::GenericXdp, Self::UserSpace];

    /// Its name in flags and reports.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::NativeXdp => "native-xdp",
            Self::GenericXdp => "generic-xdp",
            Self::UserSpace => "user-space",
        }
    }
}

/// What one machine does.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The address at which the other machines reach it. It is also its name.
    pub address: IpAddr,
    /// Its roles.
    pub roles: Roles,
    /// What it serves, as a host. Without any, it serves the objects of the fleet.
    pub services: Vec<ServiceAddress>,
    /// The addresses of the cluster's nodes, which no service may take from an ingress.
    pub nodes: Vec<IpAddr>,
    /// `None` takes the fastest that works.
    pub path: Option<Path>,
    /// The network cards that carry its packets. If it is empty, all that have an address do.
    pub devices: Vec<String>,
    /// The smallest MTU between the machines. `None` takes that of the machine's own device.
    pub mtu: Option<u32>,
    /// A folder on a BPF file system, in which programs and flows outlive the process.
    pub pins: PathBuf,
    /// Of the processes.
    pub options: Options,
    /// How many packets of new flows XDP passes to user space in a second, on each core.
    pub new_flows_max: u32,
    /// After how long without a client's datagram a host closes a UDP flow.
    pub udp_idle: Duration,
    /// How a host judges itself.
    pub host: HostOptions,
    /// How often an ingress and a host probe each service. `None` is never.
    pub probe_every: Option<Duration>,
}

/// How a host judges itself.
#[derive(Clone, Debug)]
pub struct HostOptions {
    /// Its share of new flows, beside that of the other hosts.
    pub weight: u32,
    /// For how long its weight grows, if it starts without flows.
    pub slow_start: Duration,
    /// From how many percent on, a server has no CPU left. `None` ignores the CPU.
    pub cpu_max: Option<u32>,
    /// With so many connections in its accept queue, a server is unfit. So it is with more than half of its backlog.
    pub queue_max: u32,
    /// Its health checks.
    pub checks: Vec<Check>,
    /// Of all its services.
    pub affinity: Affinity,
}

/// Removes what machines have left in the kernel: programs, flows, the TUN device and its routes.
///
/// # Errors
/// While the machine's process runs, or without the right to change the network.
pub fn clean(address: IpAddr, pins: &std::path::Path) -> anyhow::Result<()> {
    let _running = machine::bind(address)?;
    programs::unpin(&programs::folder(pins, address))?;
    network::remove()
}
