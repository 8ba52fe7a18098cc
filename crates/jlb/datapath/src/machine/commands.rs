//! What the daemon and the machine's own tasks tell the thread for packets.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use quorate_fleet_catalog::report::{Probe, Report};
use quorate_fleet_catalog::stored::StoredFleet;
use quorate_model::Service;
use quorate_protocols::jlb::{DEPUTY, Flow, LocalMessage, Memory, Reason, ServiceAddress};
use tokio::sync::oneshot;

use super::roles::RunningRoles;
use super::{Plan, Standing};
use crate::health::Sample;
use crate::network::{Applied, Devices, Remark};
use crate::report::{Asked, Question};

pub(crate) enum Command {
    Fleet(Arc<StoredFleet>, oneshot::Sender<()>),
    Plan(Box<Plan>),
    Standing(oneshot::Sender<Standing>),
    Remembered(Memory),
    /// These flows have a socket.
    Connections(Vec<Flow>),
    /// These services have flows behind DNAT.
    Translated(BTreeSet<ServiceAddress>),
    /// All connections have been named. These services have some.
    Sweep(BTreeSet<ServiceAddress>),
    Sampled(Sample),
    /// Whether the health check with this name passes.
    Checked(String, bool),
    Repaired(Box<anyhow::Result<(Applied, Devices)>>),
    /// The addresses that have a route to announce, or why none has.
    Announced(Result<BTreeSet<IpAddr>, String>),
    Probed(ServiceAddress, Probe),
    Remarked(Remark),
    Stop,
    Vacate,
    HasConnections(oneshot::Sender<bool>),
    Report(oneshot::Sender<Report>),
    /// The answer is JSON.
    Question(Question, oneshot::Sender<Vec<u8>>),
}

impl RunningRoles {
    pub fn on_command(&mut self, command: Command) {
        match command {
            Command::Fleet(stored, done) => {
                self.on_stored(stored);
                let _ = done.send(()); // the process may be ending
            }
            Command::Plan(plan) => self.on_plan(*plan),
            Command::Standing(reply) => {
                let may_move = self.listed.as_ref().is_some_and(|listed| listed.roster.process.may_move(self.node()));
                let _ = reply.send(Standing { fleet: Arc::clone(&self.stored), may_move }); // the process may be ending
            }
            Command::Remarked(remark) => self.on_remarked(remark),
            Command::Remembered(memory) => {
                self.tell(Service::HostAgent, LocalMessage::Remembered(memory.clone()));
                self.tell(DEPUTY, LocalMessage::Remembered(memory));
            }
            Command::Connections(flows) => flows.iter().for_each(|flow| self.on_life(flow)),
            Command::Translated(services) => self.on_translated(services),
            Command::Sweep(connected) => self.sweep(connected),
            Command::Sampled(sample) => self.on_sampled(sample),
            Command::Checked(name, is_passed) => {
                if let Some(host) = &mut self.host {
                    host.verdicts.checked.insert(name, is_passed);
                }
                self.judge();
            }
            Command::Repaired(repaired) => {
                if let Some(network) = &mut self.kernel.network {
                    network.on_repaired(*repaired);
                }
                self.decide_routes();
            }
            Command::Announced(announced) => {
                if let Some(edge) = &mut self.edge {
                    edge.announced = announced.inspect_err(|why| tracing::warn!("this ingress {why}"));
                }
            }
            Command::Probed(service, probe) => {
                if let Some(edge) = self.edge.as_mut().filter(|edge| edge.probed.borrow().contains(&service)) {
                    edge.probes.insert(service, probe);
                }
            }
            Command::Vacate => self.kernel.leave(),
            Command::Stop => {
                self.host.iter_mut().for_each(|host| host.is_stopping = true);
                self.edge.iter_mut().for_each(|edge| edge.is_stopping = true);
                self.judge();
                self.decide_routes();
            }
            Command::HasConnections(reply) => {
                _ = reply.send(self.host.as_ref().is_some_and(|it| !it.connected.is_empty()))
            }
            Command::Report(reply) => _ = reply.send(self.report(None)),
            Command::Question(question, reply) => self.on_question(&question, reply),
        }
    }

    fn on_question(&mut self, question: &Question, reply: oneshot::Sender<Vec<u8>>) {
        let answer = match question.read(&self.stored, self.settings.address) {
            Some(Asked::Report(client)) => serde_json::to_vec(&self.report(client)),
            Some(Asked::Fleet) => self.fleet_for_operators(),
            Some(Asked::Order(order)) => return self.on_order(order, reply),
            None => return,
        };
        let _ = reply.send(answer.unwrap_or_default()); // the asker may have left
    }

    fn sweep(&mut self, connected: BTreeSet<ServiceAddress>) {
        let swept = self.expiry.sweep(|service| self.host.as_ref().is_some_and(|host| host.has_lost_server(service)));
        if let Some(maps) = self.kernel.maps() {
            swept.doubted.iter().for_each(|flow| maps.park(flow));
        }
        self.tell(Service::HostAgent, LocalMessage::Close(swept.ended));
        if let Some(host) = &mut self.host {
            // Datagrams open flows also where no server listens.
            let talking = swept.talking.into_iter().filter(|it| host.unfit.get(it) != Some(&Reason::NotListening));
            connected.iter().for_each(|service| host.probes.on_client(service));
            host.connected = connected.into_iter().chain(talking).collect();
        }
        self.release_addresses();
    }
}
