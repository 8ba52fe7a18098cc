//! Connects the [roster](quorate_protocols::jlb::roster) to a machine whose fleet is listed in a file, and has no cluster.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use crc_fast::{CrcAlgorithm, checksum};
use quorate_fleet_catalog::address::node_of;
use quorate_fleet_catalog::change::Change;
use quorate_fleet_catalog::report::Order;
use quorate_fleet_catalog::stored::{Secret, StoredFleet, StoredMachine};
use quorate_protocols::jlb::{Candidacy, Fleet, LocalMessage, Options, ROSTER, Roster, pid};
use quorate_runtime::clock;
use tokio::sync::oneshot;

use super::driver::Driver;
use super::roles::RunningRoles;

/// What a machine without a cluster knows by itself.
#[derive(Clone, PartialEq, Debug)]
pub struct Plan {
    /// The secrets, services and machines of its file. Only its own entry is filled in, and only its own drain and settings are there.
    pub fleet: StoredFleet,
    /// Whether the file names a cluster, which this machine reaches.
    pub names_cluster: bool,
    /// What keeps the machine from following its file.
    pub fault: Option<String>,
}

impl Plan {
    fn candidacy(&self, me: IpAddr) -> Candidacy {
        let mut machine = self.fleet.entry(me, &self.fleet.machines[&me]);
        let services = serde_json::to_vec(&self.fleet.services).unwrap_or_default();
        machine.file_digest = checksum(CrcAlgorithm::Crc64Nvme, &services);
        let listed = self.fleet.machines.keys().copied().map(node_of).collect();
        Candidacy { machine, listed, names_cluster: self.names_cluster }
    }
}

/// Where such a machine stands.
pub struct Standing {
    /// Its view.
    pub fleet: Arc<StoredFleet>,
    /// Whether it is the machine that should move that fleet into a cluster now.
    pub may_move: bool,
}

/// What only such a machine has.
pub(super) struct Listed {
    pub plan: Plan,
    pub roster: Driver<Roster>,
    /// Since when each machine has been no member, in milliseconds since 1970. It is 0 once an operator has called it gone.
    absent: BTreeMap<IpAddr, u64>,
}

impl Listed {
    pub fn new(me: IpAddr, plan: Plan, options: Options) -> Self {
        let roster = Driver::new(pid(ROSTER, node_of(me)), Roster::new(plan.candidacy(me), options));
        Self { plan, roster, absent: BTreeMap::new() }
    }
}

impl RunningRoles {
    pub(super) fn on_plan(&mut self, plan: Plan) {
        let Some(listed) = &mut self.listed else { return };
        plan.fleet.machines.keys().for_each(|address| self.addresses.add(*address));
        let candidacy = Arc::new(plan.candidacy(self.settings.address));
        listed.plan = plan;
        self.on_agreed(&Arc::clone(&self.fleet));
        self.tell(ROSTER, LocalMessage::Candidacy(candidacy));
    }

    /// Puts the machines of `agreed` into the fleet of the plan.
    pub(super) fn on_agreed(&mut self, agreed: &Fleet) {
        let (Some(listed), me) = (&mut self.listed, self.settings.address) else { return };
        let mut stored = listed.plan.fleet.clone();
        stored.revision = agreed.revision().stored;
        stored.machines.clear();
        let before = std::mem::take(&mut listed.absent);
        for (node, machine) in agreed.machines() {
            let address = self.addresses.of(*node);
            if address.is_ipv4() != me.is_ipv4() {
                continue; // only the file of another machine has its address so far
            }
            stored.machines.insert(address, StoredMachine::from(machine));
            if machine.is_draining && address != me {
                stored.draining.insert(address);
            }
            if !agreed.is_host(*node) && address != me {
                listed.absent.insert(address, before.get(&address).copied().unwrap_or_else(clock::wall_ms));
            }
        }
        stored.missing.clone_from(&listed.absent);
        let fleet = Arc::new(stored.with_rules(Fleet::new(agreed.revision(), agreed.machines().clone())));
        if fleet.trackers() != self.fleet.trackers() && fleet.is_host(node_of(me)) {
            let members = Vec::from_iter(fleet.trackers().iter().map(|node| self.addresses.of(*node).to_string()));
            tracing::info!("the fleet is now {}", members.join(", "));
        }
        self.follow(Arc::new(stored), Arc::clone(&fleet), |machine| machine.pass_on(&LocalMessage::Fleet(fleet)));
    }

    /// The fleet as JSON, without its secrets. A machine with a cluster answers `null`.
    pub(super) fn fleet_for_operators(&self) -> serde_json::Result<Vec<u8>> {
        let mut fleet = StoredFleet::clone(&self.stored);
        fleet.secret = Secret::written(String::new());
        fleet.other_secret = None;
        serde_json::to_vec(&self.listed.as_ref().map(|_| fleet))
    }

    /// Answers with `null`, or with the reason for a refusal.
    pub(super) fn on_order(&mut self, order: Order, reply: oneshot::Sender<Vec<u8>>) {
        let me = self.settings.address;
        let epoch = self.stored.tenure(me).map(|tenure| tenure.epoch);
        let refusal = match &mut self.listed {
            None => Some("it runs with a cluster"),
            Some(_) if epoch != Some(order.epoch) || self.stored.revision != order.revision => {
                Some("its fleet has just changed: try again")
            }
            Some(_) if order.subject == me => {
                let _ = self.observers.orders.try_send((order.change, reply)); // without room, the asker gets no answer
                return;
            }
            Some(listed) if order.change == Change::Remove => {
                listed.absent.entry(order.subject).and_modify(|since_ms| *since_ms = 0);
                self.on_agreed(&Arc::clone(&self.fleet));
                None
            }
            Some(_) => Some("the order is for another machine"),
        };
        let _ = reply.send(serde_json::json!(refusal).to_string().into_bytes()); // the asker may have left
    }
}
