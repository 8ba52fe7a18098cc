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
use crate::health::Sample;
use crate::network::{Applied, Devices};
use crate::report::Question;

pub(crate) enum Command {
    Fleet(Arc<StoredFleet>, oneshot::Sender<()>),
    Remembered(Memory),
    /// These flows have a socket.
    Connections(Vec<Flow>),
    /// These services have flows behind DNAT.
    Translated(BTreeSet<ServiceAddress>),
    /// All connections have been named. These services have some.
    Sweep(BTreeSet<ServiceAddress>),
    Sampled(Sample),
    /// Whether the health check with this number passes.
    Checked(usize, bool),
    Repaired(anyhow::Result<(Applied, Devices)>),
    /// The addresses that have a route to announce, or why none has.
    Announced(Result<BTreeSet<IpAddr>, String>),
    Probed(ServiceAddress, Probe),
    Stop,
    HasConnections(oneshot::Sender<bool>),
    Report(Question, oneshot::Sender<Report>),
}

impl RunningRoles {
    pub fn on_command(&mut self, command: Command) {
        match command {
            Command::Fleet(stored, done) => {
                self.on_stored(stored);
                let _ = done.send(()); // the process may be ending
            }
            Command::Remembered(memory) => {
                self.tell(Service::HostAgent, LocalMessage::Remembered(memory.clone()));
                self.tell(DEPUTY, LocalMessage::Remembered(memory));
            }
            Command::Connections(flows) => flows.iter().for_each(|flow| self.on_life(flow)),
            Command::Translated(services) => self.on_translated(services),
            Command::Sweep(connected) => self.sweep(connected),
            Command::Sampled(sample) => self.on_sampled(sample),
            Command::Checked(number, is_passed) => {
                if let Some(host) = &mut self.host {
                    host.checked.insert(number, is_passed);
                }
                self.judge();
            }
            Command::Repaired(repaired) => {
                if let Some(network) = &mut self.kernel.network {
                    network.on_repaired(repaired);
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
            Command::Stop => {
                self.host.iter_mut().for_each(|host| host.is_stopping = true);
                self.edge.iter_mut().for_each(|edge| edge.is_stopping = true);
                self.judge();
                self.decide_routes();
            }
            Command::HasConnections(reply) => {
                _ = reply.send(self.host.as_ref().is_some_and(|it| !it.connected.is_empty()))
            }
            Command::Report(question, reply) => {
                if question.is_allowed(&self.stored, self.settings.address) {
                    let _ = reply.send(self.report(question.client)); // the asker may have left
                }
            }
        }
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
            host.connected = connected.into_iter().chain(talking).collect();
        }
        self.release_addresses();
    }
}
