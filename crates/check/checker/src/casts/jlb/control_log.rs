//! The stub of the control log: it numbers the fleets, and tells each machine those that concern it.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_model::{Context, Event, NodeId, Service};
use quorate_protocols::jlb::{Fleet, Machine, pid};

use super::{JlbRole, Message, ROLES};

/// The control log.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct ControlLog {
    fleet: Arc<Fleet>,
    /// The least epoch with which each machine may still register. A real registration cannot be late.
    epochs: BTreeMap<NodeId, u64>,
    /// The revision in which each host was last taken for dead.
    removals: BTreeMap<NodeId, u64>,
}

impl ControlLog {
    pub(super) fn new(fleet: Arc<Fleet>) -> Self {
        Self { fleet, epochs: BTreeMap::new(), removals: BTreeMap::new() }
    }

    pub(super) fn revision(&self) -> u64 {
        self.fleet.revision()
    }

    /// 0 for a machine that was never taken for dead as a host.
    pub(super) fn removal(&self, host: NodeId) -> u64 {
        self.removals.get(&host).copied().unwrap_or(0)
    }

    pub(super) fn on(&mut self, event: Event<JlbRole>, cx: &mut Context<'_, JlbRole>) {
        let Event::Message { from, message } = event else { return };
        match message {
            Message::Register(machine, _)
                if self.epochs.get(&from.node).is_some_and(|least| *least > machine.epoch) => {}
            Message::Register(machine, known)
                if self.fleet.machines().get(&from.node) != Some(&machine)
                    && (self.fleet.is_host(from.node) || known >= self.removal(from.node)) =>
            {
                self.epochs.insert(from.node, machine.epoch);
                self.change(from.node, Some(machine), cx);
            }
            Message::Register(_, known) if known < self.revision() => {
                cx.send(from, Message::Fleet(Arc::clone(&self.fleet)));
            }
            Message::Dead if self.fleet.machines().contains_key(&from.node) => {
                self.epochs.insert(from.node, u64::MAX);
                self.change(from.node, None, cx);
            }
            Message::Suspect(mut nodes) => {
                nodes.retain(|node| self.fleet.machines().contains_key(node));
                if nodes.is_empty() {
                    return;
                }
                let suspect = *cx.choose(&nodes);
                self.removals.extend(self.fleet.is_host(suspect).then_some((suspect, self.revision() + 1)));
                self.change(suspect, None, cx);
            }
            Message::Request(packet) => {
                cx.send(pid(Service::Ingress, NodeId(102)), Message::FleetAndRequest(Arc::clone(&self.fleet), packet));
            }
            _ => {} // nothing new
        }
    }

    fn change(&mut self, changed: NodeId, machine: Option<Machine>, cx: &mut Context<'_, JlbRole>) {
        let before = Arc::clone(&self.fleet);
        let mut machines = before.machines().clone();
        machines.remove(&changed);
        machines.extend(machine.map(|machine| (changed, machine)));
        self.fleet = Arc::new(Fleet::new(before.revision() + 1, machines));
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
