//! Flows and their packets.

use alloc::vec::Vec;
use core::fmt;
use core::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use quorate_model::{NodeId, Wire, Writer};

/// The protocol of layer 4.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Transport {
    /// A flow is a connection.
    Tcp,
    /// A flow is all datagrams between two ports, until they pause for long.
    Udp,
}

/// Where clients reach a service.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ServiceAddress {
    /// The virtual address, which routers lead to the ingresses.
    pub ip: IpAddr,
    /// The port.
    pub port: u16,
    /// The protocol.
    pub transport: Transport,
}

/// The packets from one port of a client to one service.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Flow {
    /// The client's address.
    pub client: IpAddr,
    /// The client's port.
    pub client_port: u16,
    /// The service.
    pub service: ServiceAddress,
}

/// What a packet means for its flow.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Stage {
    /// It may be the first one: a SYN, or any datagram.
    Opens,
    /// It continues a connection of this host from a new address, as QUIC can.
    Migrates(NodeId),
    /// It makes sense only if the flow exists.
    Continues,
    /// The client has finished: a FIN or a reset.
    Ends,
}

/// An IP packet of a flow.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Packet {
    /// The flow.
    pub flow: Flow,
    /// What the packet means for the flow.
    pub stage: Stage,
    /// How often a host has returned it.
    pub returns: u32,
    /// The packet, from its IP header on.
    pub bytes: Bytes,
}

impl ServiceAddress {
    /// Stands for all services of an address. It is less than each of them.
    #[must_use]
    pub fn whole(ip: IpAddr) -> Self {
        Self { ip, port: 0, transport: Transport::Tcp }
    }
}

impl Stage {
    /// Whether a flow that has no host gets one for this packet.
    #[must_use]
    pub fn opens(self) -> bool {
        matches!(self, Self::Opens | Self::Migrates(_))
    }
}

impl Flow {
    /// A hash that is the same on all machines and in all releases.
    #[must_use]
    pub fn digest(&self) -> u64 {
        let mut bytes = Vec::with_capacity(48);
        Writer::onto(&mut bytes, |out| self.encode(out));
        xxhash_rust::xxh3::xxh3_64(&bytes)
    }
}

impl fmt::Display for ServiceAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let transport = if self.transport == Transport::Tcp { "tcp" } else { "udp" };
        write!(f, "{}/{transport}", SocketAddr::new(self.ip, self.port))
    }
}

impl fmt::Debug for ServiceAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

// Short, since traces and diagrams are full of them.
impl fmt::Debug for Flow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", SocketAddr::new(self.client, self.client_port))
    }
}
