//! The control log: it numbers the fleets, and tells each machine those that concern it. One step of it is one compare-and-set of a
//! machine's daemon, and decides with the same rules, `jlb::membership`.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_model::{Context, Event, NodeId, Pid, Service};
use quorate_protocols::gossip::Roles;
use quorate_protocols::jlb::membership::{Tenure, may_join, roles_after_removal};
use quorate_protocols::jlb::{Fleet, FleetMachine, Options, pid};

use super::{JlbRole, Message, ROLES, pid_of};

/// The control log.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct ControlLog {
    fleet: Arc<Fleet>,
    options: Options,
    /// The least epoch with which each machine may still register. A real registration cannot be late.
    epochs: BTreeMap<NodeId, u64>,
    /// The revision in which each host was last taken for dead. Only the properties know it.
    removals: BTreeMap<NodeId, u64>,
}

impl ControlLog {
    pub(super) fn new(fleet: Arc<Fleet>, options: Options) -> Self {
        Self { fleet, options, epochs: BTreeMap::new(), removals: BTreeMap::new() }
    }

    pub(super) fn revision(&self) -> u64 {
        self.fleet.revision().stored
    }

    pub(super) fn deputy(&self) -> Option<NodeId> {
        self.fleet.deputy()
    }

    pub(super) fn is_host(&self, node: NodeId) -> bool {
        self.fleet.is_host(node)
    }

    /// 0 for a machine that was never taken for dead as a host.
    pub(super) fn removal(&self, host: NodeId) -> u64 {
        self.removals.get(&host).copied().unwrap_or(0)
    }

    pub(super) fn on(&mut self, event: Event<JlbRole>, cx: &mut Context<'_, JlbRole>) {
        let Event::Message { from, message } = event else { return };
        match message {
            Message::Register(machine, heard) => self.on_register(from, machine, heard, cx),
            Message::Dead if self.listed(from.node).is_some() => {
                self.epochs.insert(from.node, u64::MAX);
                self.remove(from.node, cx);
            }
            Message::Suspect(mut nodes) => {
                nodes.retain(|node| self.listed(*node).is_some());
                if nodes.is_empty() {
                    return;
                }
                let suspect = *cx.choose(&nodes);
                if self.is_host(suspect) {
                    self.removals.insert(suspect, self.revision() + 1);
                }
                self.remove(suspect, cx);
            }
            Message::Touch => {
                self.fleet = Arc::new(Fleet::new(self.revision() + 1, self.fleet.machines().clone()));
                for node in self.fleet.trackers().iter().copied().chain(self.fleet.deputy()) {
                    cx.send(pid_of(node), Message::Fleet(Arc::clone(&self.fleet)));
                }
            }
            Message::Request(packet) => {
                cx.send(pid(Service::Ingress, NodeId(102)), Message::FleetAndRequest(Arc::clone(&self.fleet), packet));
            }
            _ => {} // nothing new
        }
    }

    fn on_register(&mut self, from: Pid, machine: FleetMachine, heard: u64, cx: &mut Context<'_, JlbRole>) {
        if self.epochs.get(&from.node).is_some_and(|least| *least > machine.epoch) {
            return;
        }
        let is_change = self.fleet.machines().get(&from.node) != Some(&machine);
        if is_change && may_join(Tenure::from(&machine), self.listed(from.node), self.revision(), heard, &self.options)
        {
            self.epochs.insert(from.node, machine.epoch);
            self.change(from.node, Some(machine), cx);
        } else if heard < self.revision() {
            cx.send(from, Message::Fleet(Arc::clone(&self.fleet)));
        }
    }

    /// Anybody may be taken for dead at any time, which includes all that `may_remove` allows.
    fn remove(&mut self, node: NodeId, cx: &mut Context<'_, JlbRole>) {
        let machine = self.fleet.machines()[&node].clone();
        if let Some(roles) = roles_after_removal(Tenure::from(&machine), self.listed(node)) {
            let rest = (roles != Roles::default()).then_some(FleetMachine { roles, ..machine });
            self.change(node, rest, cx);
        }
    }

    fn listed(&self, node: NodeId) -> Option<Tenure> {
        self.fleet.machines().get(&node).map(Tenure::from)
    }

    fn change(&mut self, changed: NodeId, machine: Option<FleetMachine>, cx: &mut Context<'_, JlbRole>) {
        let before = Arc::clone(&self.fleet);
        let mut machines = before.machines().clone();
        machines.remove(&changed);
        machines.extend(machine.map(|machine| (changed, machine)));
        self.fleet = Arc::new(Fleet::new(before.revision().stored + 1, machines));
        // The others hear of it when they poll. That keeps explorations small, and their fleets old.
        let is_dead = self.epochs.get(&changed) == Some(&u64::MAX);
        for (service, roles, first) in ROLES {
            let is_told =
                service == Service::Tracker || (service == Service::Ingress && is_dead && before.is_host(changed));
            let others = self.fleet.with_role(roles).filter(|node| is_told && *node != changed);
            let own = (first..first + 100).contains(&changed.0) && !is_dead;
            for node in others.chain(own.then_some(changed)) {
                cx.send(pid(service, node), Message::Fleet(Arc::clone(&self.fleet)));
            }
        }
    }
}
