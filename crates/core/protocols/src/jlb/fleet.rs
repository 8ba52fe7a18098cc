//! The machines of a JLB, as the control log has them at one revision.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::fmt;

use quorate_model::NodeId;

use super::ServiceAddress;
use crate::gossip::Roles;

/// One machine.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct FleetMachine {
    /// Differs for each start of the machine's process.
    pub epoch: u64,
    /// What it does.
    pub roles: Roles,
    /// What it serves, if it is a host.
    pub services: Vec<ServiceAddress>,
    /// Whether it keeps its flows, but gets no new ones.
    pub is_draining: bool,
}

/// All machines.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Fleet {
    revision: u64,
    machines: BTreeMap<NodeId, FleetMachine>,
    trackers: Vec<NodeId>,
    egresses: Vec<NodeId>,
    /// For each service, the hosts that take new flows.
    services: BTreeMap<ServiceAddress, Vec<NodeId>>,
}

impl Fleet {
    /// The fleet at `revision`. Each change raises the revision by one.
    #[must_use]
    pub fn new(revision: u64, machines: BTreeMap<NodeId, FleetMachine>) -> Self {
        let mut fleet = Self { revision, machines, ..Self::default() };
        fleet.trackers = fleet.with_role(Roles::TRACKER).collect();
        fleet.egresses = fleet.with_role(Roles::EGRESS).collect();
        for (node, machine) in fleet.machines.iter().filter(|(_, machine)| machine.roles.has(Roles::HOST_AGENT)) {
            for service in &machine.services {
                fleet.services.entry(*service).or_default().extend((!machine.is_draining).then_some(*node));
            }
        }
        fleet
    }

    /// The number of this fleet.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// All machines.
    #[must_use]
    pub fn machines(&self) -> &BTreeMap<NodeId, FleetMachine> {
        &self.machines
    }

    /// The machines that have a role.
    pub fn with_role(&self, role: Roles) -> impl Iterator<Item = NodeId> {
        self.machines.iter().filter(move |(_, machine)| machine.roles.has(role)).map(|(node, _)| *node)
    }

    /// The epoch of a machine, if it has this role.
    #[must_use]
    pub fn epoch_of(&self, node: NodeId, role: Roles) -> Option<u64> {
        self.machines.get(&node).filter(|machine| machine.roles.has(role)).map(|machine| machine.epoch)
    }

    /// Whether a machine is a host.
    #[must_use]
    pub fn is_host(&self, node: NodeId) -> bool {
        self.epoch_of(node, Roles::HOST_AGENT).is_some()
    }

    /// Whether a host of the `earlier` fleet is gone.
    #[must_use]
    pub fn has_lost_hosts_of(&self, earlier: &Self) -> bool {
        earlier.with_role(Roles::HOST_AGENT).any(|host| !self.is_host(host))
    }

    /// The flow trackers.
    #[must_use]
    pub fn trackers(&self) -> &[NodeId] {
        &self.trackers
    }

    /// The egresses.
    #[must_use]
    pub fn egresses(&self) -> &[NodeId] {
        &self.egresses
    }

    /// For each service, the hosts that take new flows.
    #[must_use]
    pub fn services(&self) -> &BTreeMap<ServiceAddress, Vec<NodeId>> {
        &self.services
    }
}

// Short, since traces and diagrams are full of them.
impl fmt::Debug for Fleet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "revision {}", self.revision)
    }
}
