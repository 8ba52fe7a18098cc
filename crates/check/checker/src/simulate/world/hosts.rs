//! The hosts of a simulated run. Each runs the mesh of its node, sends on the routes that it finds, and tells the processes the node's condition.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_model::{NodeId, Pid, Service, Wire as _};
use quorate_protocols::mesh::{Greeting, Mesh, Route};
use quorate_protocols::operation::Condition;

use super::{ScheduledEvent, World};
use crate::cast::{Linking, News};
use crate::simulate::hosted::Input;

/// What the host of one node keeps.
#[derive(Default)]
pub(super) struct Host {
    /// `None` while the node is down, or if the cast has no mesh.
    mesh: Option<Mesh>,
    /// The number of the setting of the mesh's alarm.
    setting: u64,
    relays: BTreeMap<NodeId, NodeId>,
    pub condition: Condition,
    /// The length of the processes' pause, if they are at work in it.
    pub works_for: Option<Duration>,
}

/// A greeting or an answer on its way. Nodes are counted from 0.
pub(super) struct Greeted {
    pub from: usize,
    pub to: usize,
    is_answer: bool,
    greeting: Greeting,
}

impl World<'_> {
    /// The processes of a node have started.
    pub(super) fn start_host(&mut self, node: usize) {
        let Some(hosting) = &self.outline.hosting else { return };
        let is_disk_full = self.nodes[node].host.condition.is_disk_full;
        self.nodes[node].host = Host::default();
        if let Linking::Mesh(alter) = hosting.links {
            let mut mesh = alter(Mesh::new(self.nodes[node].id, self.sequence));
            mesh.set_peers(&self.outline.nodes());
            self.nodes[node].host.mesh = Some(mesh);
            self.poll_mesh(node);
        }
        if is_disk_full {
            self.fill_disk(node, true);
        }
    }

    pub(super) fn end_host(&mut self, node: usize) {
        self.nodes[node].host.mesh = None;
    }

    pub(super) fn end_work(&mut self, node: usize) {
        if let Some(time) = self.nodes[node].host.works_for.take() {
            self.tell(node, &News::Excuse(time));
            self.poll_mesh(node);
        }
    }

    pub(super) fn fill_disk(&mut self, node: usize, is_full: bool) {
        self.tell(node, if is_full { &News::NoSpace } else { &News::SpaceAgain });
        self.change_condition(node, |condition| condition.is_disk_full = is_full);
    }

    pub(super) fn change_condition(&mut self, node: usize, change: impl FnOnce(&mut Condition)) {
        let before = self.nodes[node].host.condition.clone();
        change(&mut self.nodes[node].host.condition);
        if self.nodes[node].host.condition != before {
            self.tell(node, &News::Condition(self.nodes[node].host.condition.clone()));
        }
    }

    fn tell(&mut self, node: usize, news: &News) {
        let Some(hosting) = &self.outline.hosting else { return };
        for seat in 0..self.seats.len() {
            let it = &self.seats[seat];
            if it.node == node
                && it.is_up()
                && let Some(message) = (hosting.tells)(it.pid, news.clone())
            {
                let from = Pid::outside(it.pid.node.0, it.pid.shard);
                self.step(seat, Input::Message { from, message });
            }
        }
    }

    /// Notes that a node sends this many bytes to another one, and returns the relay that they pass, if any.
    pub(super) fn use_route(&mut self, from: usize, to: usize, bytes: usize) -> Option<usize> {
        let target = self.nodes[to].id;
        let mesh = self.nodes[from].host.mesh.as_mut()?;
        mesh.note_use(target, bytes);
        let Route::Via(relay) = mesh.route(target) else { return None };
        mesh.note_use(relay, bytes);
        let relay = self.nodes.iter().position(|node| node.id == relay)?;
        self.nodes[relay].host.mesh.iter_mut().for_each(|mesh| mesh.note_use(target, bytes));
        Some(relay)
    }

    /// Whether a node passes bytes on.
    pub(super) fn relays(&self, node: usize) -> bool {
        self.nodes[node].host.mesh.is_some() && self.nodes[node].paused.is_none()
    }

    pub(super) fn on_mesh_alarm(&mut self, node: usize, setting: u64) {
        if self.nodes[node].host.setting == setting {
            self.poll_mesh(node);
        }
    }

    pub(super) fn on_greeted(&mut self, Greeted { from, to, is_answer, greeting }: Greeted) {
        let (sender, now) = (self.nodes[from].id, self.nodes[to].clock.reading(self.now));
        let Some(mesh) = &mut self.nodes[to].host.mesh else { return };
        if is_answer {
            mesh.on_answer(sender, &greeting, now);
        } else {
            let greeting = mesh.on_greeting(sender, &greeting, now);
            self.send_greeting(Greeted { from: to, to: from, is_answer: true, greeting });
        }
        self.poll_mesh(to);
    }

    fn poll_mesh(&mut self, node: usize) {
        let clock = self.nodes[node].clock;
        let now = clock.reading(self.now);
        self.setting_count += 1;
        let (setting, host) = (self.setting_count, &mut self.nodes[node].host);
        let Some(mesh) = &mut host.mesh else { return };
        let is_working = host.works_for.is_some();
        let working = self.seats.iter().filter(|it| is_working && it.node == node);
        let keyspaces = working.filter(|it| matches!(it.pid.service, Service::Chain | Service::Consensus));
        mesh.note_work(keyspaces.map(|it| it.pid.shard).collect());
        let (greetings, outlook, due) = (mesh.poll(now), mesh.outlook(now), mesh.due());
        host.setting = setting;
        let is_rerouted = !is_working && std::mem::replace(&mut host.relays, outlook.relays) != host.relays;
        self.after(Duration::from_nanos(clock.real(due - now) + 1), ScheduledEvent::MeshAlarm { node, setting });
        for (to, greeting) in greetings {
            let to = self.nodes.iter().position(|node| node.id == to).expect("the peers are the nodes");
            self.send_greeting(Greeted { from: node, to, is_answer: false, greeting });
        }
        if !is_working {
            self.change_condition(node, |condition| condition.reach = outlook.reach);
        }
        if is_rerouted {
            self.tell(node, &News::Rerouted);
        }
    }

    fn send_greeting(&mut self, greeted: Greeted) {
        let bytes = greeted.greeting.to_bytes().len();
        let fate = self.network.fate(greeted.from, greeted.to, &self.links, &mut self.draw);
        if let Some(delay) = fate.first
            && let Some(passage) = self.passage(greeted.from, greeted.to, bytes)
        {
            self.after(delay + passage, ScheduledEvent::Greeted(Box::new(greeted)));
        }
    }
}
