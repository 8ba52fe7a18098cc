//! Addresses. A process knows the addresses of the processes that it talks to; processes are never nested in each other.

use core::fmt;

use crate::{wire_enum, wire_struct};

/// A node: one running `quorate serve`. Its number is configured, and unique in the cluster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct NodeId(pub u32);

/// What a process does for its node. The numbers are on the wire, so a new service takes the next free one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Service {
    /// A member of a chain.
    Chain,
    /// The process that accepts requests on a node and retries them until they are answered.
    Client,
    /// A sender outside the system: a connection, a test, a person.
    Outside,
    /// A member of the cluster, which gossips.
    Gossip,
    /// An acceptor of a write-once register: it promises and votes.
    Acceptor,
    /// A proposer of a write-once register: it asks the acceptors to choose a value.
    Proposer,
    /// A learner of a write-once register: it finds out which value was chosen.
    Learner,
    /// A member of a log that is ordered by consensus.
    Consensus,
    /// The process that decides who the members of chains are.
    Swami,
    /// A storage of atomic registers.
    Storage,
    /// The coordinator of a two-phase commit.
    Coordinator,
    /// A participant of a two-phase commit.
    Participant,
    /// Takes the packets of clients into JLB.
    Ingress,
    /// Knows which host has a flow.
    Tracker,
    /// Accepts flows for its host.
    HostAgent,
    /// Sends the replies of hosts to clients.
    Egress,
}

/// The address of a process: its node, its service, and its shard.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Pid {
    /// The node that runs the process.
    pub node: NodeId,
    /// What the process does.
    pub service: Service,
    /// Tells processes with the same node and service apart, counted from 0: the number of a keyspace, or of an outside sender.
    pub shard: u32,
}

impl Pid {
    /// The chain member of `shard` on `node`.
    #[must_use]
    pub const fn chain(node: u32, shard: u32) -> Self {
        Self { node: NodeId(node), service: Service::Chain, shard }
    }

    /// The client of `shard` on `node`.
    #[must_use]
    pub const fn client(node: u32, shard: u32) -> Self {
        Self { node: NodeId(node), service: Service::Client, shard }
    }

    /// The gossip member of `node`.
    #[must_use]
    pub const fn gossip(node: u32) -> Self {
        Self { node: NodeId(node), service: Service::Gossip, shard: 0 }
    }

    /// The acceptor of register `shard` on `node`.
    #[must_use]
    pub const fn acceptor(node: u32, shard: u32) -> Self {
        Self { node: NodeId(node), service: Service::Acceptor, shard }
    }

    /// The proposer of register `shard` on `node`.
    #[must_use]
    pub const fn proposer(node: u32, shard: u32) -> Self {
        Self { node: NodeId(node), service: Service::Proposer, shard }
    }

    /// The learner of register `shard` on `node`.
    #[must_use]
    pub const fn learner(node: u32, shard: u32) -> Self {
        Self { node: NodeId(node), service: Service::Learner, shard }
    }

    /// The member on `node` of the consensus log of `shard`.
    #[must_use]
    pub const fn consensus(node: u32, shard: u32) -> Self {
        Self { node: NodeId(node), service: Service::Consensus, shard }
    }

    /// The process on `node` that decides who the members of chains are, and uses the log of `shard`.
    #[must_use]
    pub const fn swami(node: u32, shard: u32) -> Self {
        Self { node: NodeId(node), service: Service::Swami, shard }
    }

    /// The storage on `node` of the atomic registers of `shard`.
    #[must_use]
    pub const fn storage(node: u32, shard: u32) -> Self {
        Self { node: NodeId(node), service: Service::Storage, shard }
    }

    /// The coordinator on `node` of the run `shard` of a two-phase commit.
    #[must_use]
    pub const fn coordinator(node: u32, shard: u32) -> Self {
        Self { node: NodeId(node), service: Service::Coordinator, shard }
    }

    /// The participant on `node` of the run `shard` of a two-phase commit.
    #[must_use]
    pub const fn participant(node: u32, shard: u32) -> Self {
        Self { node: NodeId(node), service: Service::Participant, shard }
    }

    /// The outside sender number `shard` at `node`.
    #[must_use]
    pub const fn outside(node: u32, shard: u32) -> Self {
        Self { node: NodeId(node), service: Service::Outside, shard }
    }
}

impl fmt::Debug for Pid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Pid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let service = match self.service {
            Service::Chain => "node",
            Service::Client => "client",
            Service::Outside => "outside",
            Service::Gossip => "member",
            Service::Acceptor => "acceptor",
            Service::Proposer => "proposer",
            Service::Learner => "learner",
            Service::Consensus => "member",
            Service::Swami => "swami",
            Service::Storage => "storage",
            Service::Coordinator => "coordinator",
            Service::Participant => "participant",
            Service::Ingress => "ingress",
            Service::Tracker => "tracker",
            Service::HostAgent => "host",
            Service::Egress => "egress",
        };
        write!(f, "{service}{}", self.node.0)?;
        if self.shard > 0 {
            write!(f, ".{}", self.shard)?;
        }
        Ok(())
    }
}

wire_struct!(NodeId { 0 });

wire_enum! { Service, "service",
    1 => Chain,
    2 => Client,
    3 => Outside,
    4 => Gossip,
    5 => Acceptor,
    6 => Proposer,
    7 => Learner,
    8 => Consensus,
    9 => Swami,
    10 => Storage,
    11 => Coordinator,
    12 => Participant,
    13 => Ingress,
    14 => Tracker,
    15 => HostAgent,
    16 => Egress,
}

wire_struct!(Pid { node, service, shard });
