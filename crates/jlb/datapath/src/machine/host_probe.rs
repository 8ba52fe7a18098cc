//! The probe of a host: it has an ingress send it a connection, as a client's would come. So the packets enter by the card, and pass XDP
//! and the firewall on their way to the server's socket. They come from the knocker's address, so the answers return to the agent.
//!
//! | step      | packet                                                    | answer                   |
//! |-----------|-----------------------------------------------------------|--------------------------|
//! | `Opening` | a SYN                                                     | SYN-ACK                  |
//! | `Filling` | a packet of full size, with bytes from before the stream  | any; the kernel drops the bytes |
//! | `Closing` | the end of the handshake, with a FIN                      | an acknowledgment of it  |
//!
//! The server sees a connection that ends without a byte. Each probe takes the next ingress, and after two failures through the same one
//! the host is unfit.
//!
//! A firewall may admit only the clients' networks, and refuse the knocker. So while no probe has ever had an answer, the clients decide:
//! the host is unfit only after some flows have come and none has become a connection, and it lets clients try again from time to time.

use std::collections::{BTreeMap, BTreeSet};

use etherparse::{IpSlice, TcpHeaderSlice};
use quorate_model::NodeId;
use quorate_protocols::gossip::Roles;
use quorate_protocols::jlb::{Flow, Packet, PeerMessage, ProbeMessage, Reason, ServiceAddress, Stage, Transport};

use super::roles::RunningRoles;
use super::{TICK, ticks_of};
use crate::answers::{HOPS, between, knocker};

/// After so many ticks a packet is sent again.
const REPEAT_TICKS: u64 = 3;
/// After so many ticks without an answer a step has failed.
const PATIENCE_TICKS: u64 = 12;
/// How long a new service waits for its first probe, and one that has failed for the next.
const PAUSE_TICKS: u64 = 1000 / TICK.as_millis() as u64;
/// After so many failures through one ingress, the host is unfit.
const FAILURES_MAX: u32 = 2;
/// So many flows may come in vain while no probe has had an answer, once in so many ticks.
const TRIAL_FLOWS_MAX: u32 = 5;
const TRIAL_TICKS: u64 = 300;
/// How many probes run at a time.
const RUNNING_MAX: usize = 32;
/// The ports of probes. Knocks have those above.
const PORTS: std::ops::Range<u16> = 0x4000..0x8000;
const WINDOW_BYTES: u16 = 1024;

/// The probes of one host.
#[derive(Default)]
pub(super) struct HostProbes {
    services: BTreeMap<ServiceAddress, History>,
    count: usize,
}

#[derive(Default)]
struct History {
    /// The tick of the next probe.
    due: u64,
    running: Option<Probe>,
    /// Through which ingresses the last probes have failed, in which step, and how many of them.
    failed: BTreeMap<NodeId, (Step, u32)>,
    /// The flows that have come in this trial.
    trial_flows: u32,
    has_had_answer: bool,
    has_had_client: bool,
    turn: usize,
}

struct Probe {
    flow: Flow,
    ingress: NodeId,
    step: Step,
    /// The tick in which the step began.
    since: u64,
    /// The server's next sequence number.
    next: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    Opening,
    Filling,
    Closing,
    /// The server has a tick to read the end of the stream, before a reset frees its socket.
    Done,
}

impl History {
    fn due_at(due: u64) -> Self {
        Self { due, ..Self::default() }
    }

    /// Whether the firewall is known to refuse only the knocker.
    fn is_void(&self) -> bool {
        self.has_had_client && !self.has_had_answer
    }
}

impl HostProbes {
    /// Whether clients do not reach this service.
    pub fn has_failed(&self, service: &ServiceAddress) -> bool {
        self.services.get(service).is_some_and(|history| {
            let counts = history.has_had_answer || (!history.has_had_client && history.trial_flows >= TRIAL_FLOWS_MAX);
            counts && history.failed.values().any(|(_, failures)| *failures >= FAILURES_MAX)
        })
    }

    /// A flow has come.
    pub fn on_opened(&mut self, service: &ServiceAddress) {
        if let Some(history) = self.services.get_mut(service) {
            history.trial_flows = history.trial_flows.saturating_add(1);
        }
    }

    /// A client has completed a handshake.
    pub fn on_client(&mut self, service: &ServiceAddress) {
        if let Some(history) = self.services.get_mut(service) {
            history.has_had_client = true;
        }
    }

    /// Whether a packet of this flow is a probe's.
    pub fn is_own(flow: &Flow) -> bool {
        flow.client == knocker(flow.client) && PORTS.contains(&flow.client_port)
    }
}

impl Probe {
    /// The probe's own sequence numbers begin at 0.
    fn packet(&self, mtu: usize) -> Option<Packet> {
        let Flow { client, client_port, service } = self.flow;
        let tcp =
            |sequence| Some(between(client, service.ip, HOPS)?.tcp(client_port, service.port, sequence, WINDOW_BYTES));
        let filling = vec![0; mtu.checked_sub(tcp(0)?.size(0))?];
        let (headers, payload, stage) = match self.step {
            Step::Opening => (tcp(0)?.syn(), &[][..], Stage::Opens),
            Step::Filling => {
                (tcp(1_u32.wrapping_sub(filling.len() as u32))?.ack(self.next), &filling[..], Stage::Continues)
            }
            Step::Closing => (tcp(1)?.ack(self.next).fin(), &[][..], Stage::Ends),
            Step::Done => (tcp(2)?.rst(), &[][..], Stage::Ends),
        };
        let mut bytes = Vec::new();
        headers.write(&mut bytes, payload).ok()?;
        Some(Packet { flow: self.flow, stage, returns: 0, bytes: bytes.into() })
    }
}

impl RunningRoles {
    pub(super) fn on_tick_of_host_probes(&mut self) {
        let Some(host) = self.host.as_mut().filter(|_| self.settings.probe_every.is_some()) else { return };
        let wanted = BTreeSet::from_iter(host.verdicts.judged().filter(|service| service.transport == Transport::Tcp));
        let (probes, now) = (&mut host.probes, self.ticks);
        probes.services.retain(|service, history| history.running.is_some() || wanted.contains(service));
        for service in wanted {
            let history = probes.services.entry(service).or_insert_with(|| History::due_at(now + PAUSE_TICKS));
            // A probe would tell nothing about a server that is known to be gone or stuck.
            if matches!(host.verdicts.of_server(&service), Some(Reason::NotListening | Reason::Queue)) {
                history.failed.clear();
                history.due = now + PAUSE_TICKS;
            }
            if now.is_multiple_of(TRIAL_TICKS) {
                history.trial_flows = 0;
            }
        }
        let ages = probes.services.iter().filter_map(|(service, it)| Some((*service, it.running.as_ref()?)));
        let ages = Vec::from_iter(ages.map(|(service, probe)| (service, probe.step, now - probe.since)));
        let due = probes.services.iter().filter(|(_, history)| history.running.is_none() && history.due <= now);
        let due = Vec::from_iter(due.map(|(service, _)| *service).take(RUNNING_MAX.saturating_sub(ages.len())));
        for (service, step, age) in ages {
            match (step, age) {
                (Step::Done, 2..) | (_, PATIENCE_TICKS..) => self.end_probe(service),
                _ if age > 0 && age.is_multiple_of(REPEAT_TICKS) => self.send_probe(service),
                _ => {}
            }
        }
        due.into_iter().for_each(|service| self.begin_probe(service));
    }

    fn begin_probe(&mut self, service: ServiceAddress) {
        let me = self.node();
        let is_usable = |node: &NodeId| self.fleet.is_current(*node) && self.links.process.is_direct(*node);
        let mut ingresses = Vec::from_iter(self.fleet.with_role(Roles::INGRESS).filter(is_usable));
        if ingresses.is_empty() {
            ingresses.extend(self.fleet.epoch_of(me, Roles::INGRESS).map(|_| me));
        }
        let Some(probes) = self.host.as_mut().map(|host| &mut host.probes) else { return };
        let Some(history) = probes.services.get_mut(&service) else { return };
        history.failed.retain(|ingress, _| ingresses.contains(ingress));
        // A first failure is tried again at once, through the same ingress.
        history.turn += usize::from(history.failed.values().all(|(_, failures)| *failures >= FAILURES_MAX));
        let Some(&ingress) = history.turn.checked_rem(ingresses.len()).map(|at| &ingresses[at]) else { return };
        probes.count += 1;
        let client_port = PORTS.start + (probes.count % PORTS.len()) as u16;
        let flow = Flow { client: knocker(service.ip), client_port, service };
        history.running = Some(Probe { flow, ingress, step: Step::Opening, since: self.ticks, next: 0 });
        self.kernel.speed_up(&flow, me);
        self.send_probe(service);
    }

    fn send_probe(&mut self, service: ServiceAddress) {
        let probe = self.host.as_ref().and_then(|host| host.probes.services.get(&service)?.running.as_ref());
        if let Some((ingress, packet)) = probe.and_then(|probe| Some((probe.ingress, probe.packet(self.kernel.mtu())?)))
        {
            self.send_directly(ingress, Some(&PeerMessage::Probe(ProbeMessage::Bounce(packet))));
        }
    }

    /// The server has sent this segment to a probe.
    pub(super) fn on_probe_answered(&mut self, flow: Flow, bytes: &[u8]) {
        let history = self.host.as_mut().and_then(|host| host.probes.services.get_mut(&flow.service));
        let Some(history) = history else { return };
        let Some(probe) = history.running.as_mut().filter(|probe| probe.flow == flow) else { return };
        let Ok(ip) = IpSlice::from_slice(bytes) else { return };
        let Ok(tcp) = TcpHeaderSlice::from_slice(ip.payload().payload) else { return };
        probe.step = match probe.step {
            _ if ip.payload().ip_number != etherparse::IpNumber::TCP => return,
            Step::Opening if tcp.syn() => {
                probe.next = tcp.sequence_number().wrapping_add(1);
                history.has_had_answer = true;
                Step::Filling
            }
            // Under a flood of SYNs the kernel keeps no handshake, and answers with a reset.
            Step::Filling if !tcp.syn() => Step::Closing,
            Step::Closing if tcp.rst() || tcp.acknowledgment_number() == 2 => Step::Done,
            _ => return,
        };
        probe.since = self.ticks;
        if probe.step != Step::Done {
            self.send_probe(flow.service);
        }
    }

    fn end_probe(&mut self, service: ServiceAddress) {
        let me = self.node();
        let Some(history) = self.host.as_mut().and_then(|host| host.probes.services.get_mut(&service)) else { return };
        let Some(probe) = history.running.take() else { return };
        if probe.step == Step::Done {
            history.failed.remove(&probe.ingress);
        } else if probe.ingress == me || self.links.process.is_direct(probe.ingress) {
            let before = history.failed.get(&probe.ingress).map_or(0, |(_, failures)| *failures);
            history.failed.insert(probe.ingress, (probe.step, before.saturating_add(1)));
        }
        let every = self.settings.probe_every.map_or(0, ticks_of);
        history.due = self.ticks + if history.failed.is_empty() || history.is_void() { every } else { PAUSE_TICKS };
        self.kernel.forget(&probe.flow);
        if let Some(reset) = (Probe { step: Step::Done, ..probe }).packet(self.kernel.mtu()) {
            self.note(self.kernel.send_to_socket(&reset.bytes));
        }
    }

    /// What has failed, with the likely cause and its remedy.
    pub(super) fn faults_of_host_probes(&self) -> Vec<String> {
        let histories = self.host.iter().flat_map(|host| &host.probes.services).filter(|(_, it)| !it.is_void());
        let failures = histories.filter_map(|(service, history)| Some((service, history.failed.first_key_value()?)));
        let fault = |(service, (ingress, (step, _))): (&ServiceAddress, (&NodeId, &(Step, u32)))| {
            let cause = match step {
                Step::Opening => format!(
                    "a SYN from {} gets no answer. Let the firewall accept the port from that address, on all devices, quorate0 included",
                    knocker(service.ip)
                ),
                _ => format!(
                    "a handshake begins, but a packet of {} bytes is lost. Give all machines an --mtu that the network \
                     between them carries, and let a reverse-path filter accept this address",
                    self.kernel.mtu()
                ),
            };
            format!("has failed the probe of {service} through {}: {cause}", self.addresses.of(*ingress))
        };
        failures.map(fault).collect()
    }
}
