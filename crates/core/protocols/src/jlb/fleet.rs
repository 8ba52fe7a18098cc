//! The machines of a JLB, as the control log has them at one revision.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::fmt;
use core::net::IpAddr;

use quorate_model::NodeId;

use super::{Amendment, ServiceAddress, Transport};
use crate::gossip::Roles;

/// The feature level of this release. Only a machine of this level is sent bids, probes and mean loads.
pub const LEVEL: u32 = 15;

/// Numbers the fleets.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Revision {
    /// The number that the control log has given. Each change raises it by one.
    pub stored: u64,
    /// How often the deputy has amended that fleet.
    pub step: u32,
}

impl Revision {
    /// A stored revision has so many bits. On the wire, the step has the others.
    pub const STORED_BITS: u32 = 44;

    /// Whether the deputy has made it.
    #[must_use]
    pub fn is_amended(self) -> bool {
        self.step > 0
    }

    pub(super) fn next_step(self) -> Option<Self> {
        let step = self.step + 1;
        (step >> (u64::BITS - Self::STORED_BITS) == 0).then_some(Self { step, ..self })
    }

    /// Whether `next` was made from this very fleet.
    pub(super) fn leads_to(self, next: Self) -> bool {
        Some(next) == self.next_step() || (!self.is_amended() && next == (self.stored + 1).into())
    }
}

impl From<u64> for Revision {
    fn from(stored: u64) -> Self {
        Self { stored, step: 0 }
    }
}

impl fmt::Debug for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_amended() { write!(f, "{}+{}", self.stored, self.step) } else { write!(f, "{}", self.stored) }
    }
}

/// Which packets go to the same host.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum Affinity {
    /// Those of one flow.
    #[default]
    Flow,
    /// Those of all flows from one client's address to one address of a service, while the hosts stay the same.
    Client,
    /// None need to: each datagram is served by itself, and no table has it. Connections stay flows.
    Datagram,
}

impl Affinity {
    /// What it means for this service.
    fn of(self, service: &ServiceAddress) -> Self {
        if self == Self::Datagram && service.transport == Transport::Tcp { Self::Flow } else { self }
    }
}

/// What the object of a service says about its flows.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Rules {
    /// In the place of the affinity of its hosts.
    pub affinity: Affinity,
    /// Whether a host whose check fails gets no flow, even if no host is better.
    pub needs_check: bool,
}

/// One machine.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct FleetMachine {
    /// Differs for each start of the machine's process.
    pub epoch: u64,
    /// What it does.
    pub roles: Roles,
    /// What it serves, if it is a host.
    pub services: Vec<ServiceAddress>,
    /// Whether it keeps its flows, but gets no new ones.
    pub is_draining: bool,
    /// Of its services.
    pub affinity: Affinity,
    /// Whether its release has links and a deputy.
    pub greets: bool,
    /// Whether its process has stopped or seems dead, while the machine keeps a role.
    pub is_away: bool,
    /// The feature level of its release; 0 for a release before [`LEVEL`].
    pub level: u32,
    /// Whether its operator has given it a limit.
    pub has_limit: bool,
    /// Without a cluster: a hash of the services in its file. So a new rule makes a new view, with which the processes get that rule.
    pub file_digest: u64,
}

/// All machines.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Fleet {
    revision: Revision,
    machines: BTreeMap<NodeId, FleetMachine>,
    trackers: Vec<NodeId>,
    egresses: Vec<NodeId>,
    /// For each service, the hosts that take new flows.
    services: BTreeMap<ServiceAddress, Vec<NodeId>>,
    /// Of each service whose hosts agree on one.
    affinities: BTreeMap<ServiceAddress, Affinity>,
    /// The services whose flows need a host that passes its check.
    checked: BTreeSet<ServiceAddress>,
    all_greet: bool,
    deputy: Option<NodeId>,
}

impl Fleet {
    /// The fleet at `revision`.
    #[must_use]
    pub fn new(revision: impl Into<Revision>, machines: BTreeMap<NodeId, FleetMachine>) -> Self {
        let mut fleet = Self { revision: revision.into(), machines, ..Self::default() };
        fleet.trackers = fleet.with_role(Roles::TRACKER).collect();
        fleet.egresses = fleet.with_role(Roles::EGRESS).collect();
        for (node, machine) in fleet.machines.iter().filter(|(_, machine)| machine.roles.has(Roles::HOST_AGENT)) {
            for service in &machine.services {
                fleet.services.entry(*service).or_default().extend((!machine.is_draining).then_some(*node));
                let own = machine.affinity.of(service);
                let agreed = fleet.affinities.entry(*service).or_insert(own);
                if *agreed != own {
                    *agreed = Affinity::Flow;
                }
            }
        }
        let is_fit = |machine: &FleetMachine| !machine.roles.has(Roles::TRACKER) && !machine.is_away;
        fleet.all_greet = fleet.machines.values().all(|machine| machine.greets);
        fleet.deputy = fleet.machines.iter().find(|(_, it)| fleet.all_greet && is_fit(it)).map(|(node, _)| *node);
        fleet
    }

    /// This fleet, with the rules of the services that have an object.
    #[must_use]
    pub fn with_rules(mut self, all: impl Iterator<Item = (ServiceAddress, Rules)>) -> Self {
        for (service, rules) in all {
            self.affinities.insert(service, rules.affinity.of(&service));
            if rules.needs_check {
                self.checked.insert(service);
            }
        }
        self
    }

    /// Whether a host whose check fails gets no flow of this service.
    #[must_use]
    pub fn needs_check(&self, service: &ServiceAddress) -> bool {
        self.checked.contains(service)
    }

    /// Whether a machine has a role, and is of this release or a later one.
    #[must_use]
    pub fn is_current(&self, node: NodeId) -> bool {
        self.machines.get(&node).is_some_and(|machine| machine.level >= LEVEL)
    }

    /// This stored fleet, with what its deputy has changed.
    #[must_use]
    pub fn amended(&self, amendment: &Amendment) -> Self {
        let mut machines = self.machines.clone();
        for (node, machine) in &mut machines {
            machine.epoch = amendment.epochs.get(node).copied().unwrap_or(machine.epoch);
        }
        // A dismissed tracker keeps its entry, so that its links tell when it is back.
        let trackers = self.trackers.iter().copied().filter(|node| !amendment.dismissed.contains(node)).collect();
        Self { revision: amendment.revision, machines, trackers, ..self.clone() }
    }

    /// Whether no machine is of a release without links and a deputy.
    #[must_use]
    pub fn all_greet(&self) -> bool {
        self.all_greet
    }

    /// The machine that amends this fleet, if all greet: the first that is there and is no tracker. If it were one, its death would take
    /// both kinds of seals.
    #[must_use]
    pub fn deputy(&self) -> Option<NodeId> {
        self.deputy
    }

    /// The machines whose seals can show that this fleet was never amended.
    pub(super) fn witnesses(&self) -> impl Iterator<Item = NodeId> {
        self.deputy.into_iter().flat_map(|deputy| self.trackers.iter().copied().chain([deputy]))
    }

    /// Which packets of the service go to the same host.
    #[must_use]
    pub fn affinity(&self, service: &ServiceAddress) -> Affinity {
        self.affinities.get(service).copied().unwrap_or_default()
    }

    /// The hosts that take new flows of the service.
    #[must_use]
    pub fn hosts_of(&self, service: &ServiceAddress) -> &[NodeId] {
        self.services.get(service).map_or(&[], |hosts| hosts)
    }

    /// Whether a service has this address.
    #[must_use]
    pub fn serves(&self, ip: IpAddr) -> bool {
        self.services.range(ServiceAddress::whole(ip)..).next().is_some_and(|(service, _)| service.ip == ip)
    }

    /// The number of this fleet.
    #[must_use]
    pub fn revision(&self) -> Revision {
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
        let is_dismissed = role == Roles::TRACKER && !self.trackers.contains(&node);
        self.machines.get(&node).filter(|machine| machine.roles.has(role) && !is_dismissed).map(|machine| machine.epoch)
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
        write!(f, "revision {:?}", self.revision)
    }
}
