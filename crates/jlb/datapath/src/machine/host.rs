//! What a host does besides moving packets: it judges its servers, tells the agent, XDP and its peers, and ends flows.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

use quorate_events::Kind;
use quorate_fleet_catalog::address::{ipv4_of, node_of};
use quorate_fleet_catalog::status::explained;
use quorate_fleet_catalog::stored::WEIGHT_MAX;
use quorate_model::{Instant, NodeId, Service};
use quorate_protocols::jlb::{
    Affinity, Flow, LOAD_STEPS, LocalMessage, News, Packet, PeerMessage, Reason, ServiceAddress, Stage, Transport,
};
use quorate_runtime::clock;
use tokio::sync::{Notify, watch};

use super::host_probe::HostProbes;
use super::kernel::Network;
use super::roles::RunningRoles;
use super::verdicts::Verdicts;
use crate::health::Sample;
use crate::netlink::sockets::{self, Listener};
use crate::netlink::translated;
use crate::{Settings, answers, fragments};

/// The share of its weight with which a new host starts.
const FIRST_PERCENT: u128 = 10;
/// In which ticks it knocks.
const KNOCK_TICKS: u64 = 2;
/// For how many ticks a verdict has to hold before it becomes an event.
const NOTICE_TICKS: u64 = 20;
/// How many flows it ends in one tick after a deadline.
const ENDED_MAX: usize = 1000;
/// For how many ticks a mean load counts.
const MEAN_TICKS: u64 = 5;
/// Flows that last for so many ticks are a host's standing load.
const STANDING_TICKS: usize = 10;

/// What a host knows about itself.
pub(super) struct Host {
    /// In the operator's order.
    services: Vec<ServiceAddress>,
    /// With those that it has served before, whose flows may go on.
    pub watched: watch::Sender<BTreeSet<ServiceAddress>>,
    /// Asks for a sample at once.
    pub doubt: Arc<Notify>,
    pub verdicts: Verdicts,
    pub probes: HostProbes,
    /// The services that have had a flow behind DNAT.
    translated: BTreeSet<ServiceAddress>,
    /// Those with a connection, as the last sweep has found.
    pub connected: BTreeSet<ServiceAddress>,
    pub is_stopping: bool,
    pub unfit: BTreeMap<ServiceAddress, Reason>,
    /// As its operator has it.
    pub limit: u32,
    /// What follows from the mean load of its fellows, and the tick in which it has heard that.
    pub found_limit: Option<(u32, u64)>,
    weight: u32,
    start: Start,
    mean_load: u32,
    /// Its load in each of the last ticks.
    loads: [u32; STANDING_TICKS],
    /// The gravest reason that the last event has named.
    noticed: Option<Reason>,
    /// For how many ticks it has been another.
    unnoticed_ticks: u64,
}

/// How far the slow start is.
enum Start {
    Unfit,
    Since(Instant),
    Over,
}

impl Host {
    pub fn new(settings: &Settings) -> Self {
        Self {
            services: settings.services.clone(),
            watched: watch::Sender::new(settings.services.iter().copied().collect()),
            doubt: Arc::default(),
            verdicts: Verdicts::default(),
            probes: HostProbes::default(),
            translated: BTreeSet::new(),
            connected: BTreeSet::new(),
            is_stopping: false,
            unfit: BTreeMap::new(),
            limit: settings.options.limit,
            found_limit: None,
            weight: settings.host.weight,
            start: Start::Unfit,
            mean_load: 0,
            loads: [0; STANDING_TICKS],
            noticed: None,
            unnoticed_ticks: 0,
        }
    }

    /// A server may close its listener before the next sweep finds this connection, which must keep the route.
    pub fn on_opened(&mut self, flow: &Flow) {
        self.probes.on_opened(&flow.service);
        if !matches!(self.unfit.get(&flow.service), Some(Reason::NotListening | Reason::Stopping | Reason::Check)) {
            self.connected.insert(flow.service);
        }
    }

    /// Whether a service had a socket here, and has none. A server that was never seen may be behind DNAT and a firewall, and work.
    pub fn has_lost_server(&self, service: &ServiceAddress) -> bool {
        self.unfit.get(service) == Some(&Reason::NotListening) && self.verdicts.knocks.had_listener(service)
    }

    /// A host that has flows is warm.
    pub fn skip_slow_start(&mut self) {
        self.start = Start::Over;
    }

    pub fn weight(&self, settings: &Settings) -> u32 {
        let percent = match self.start {
            Start::Unfit => 0,
            Start::Since(since) => clock::now().since(since).as_millis() * 100,
            Start::Over => return self.weight,
        };
        let percent =
            percent.checked_div(settings.host.slow_start.as_millis()).unwrap_or(100).clamp(FIRST_PERCENT, 100);
        (self.weight * percent as u32 / 100).max(1)
    }

    /// The name of the reason for which a service is unfit.
    pub fn name_of(&self, service: &ServiceAddress, reason: Reason) -> &'static str {
        let is_of_server = self.verdicts.of_server(service) == Some(reason);
        if reason == Reason::Queue && !is_of_server { "probe" } else { reason.name() }
    }

    /// To its peers, a failed probe is a server that takes no connections, which all releases know. It does not fail a required check.
    fn verdict(&self, service: ServiceAddress) -> Option<Reason> {
        let probe = self.probes.has_failed(&self.verdicts.judged_for(service)).then_some(Reason::Queue);
        self.verdicts.of_server(&service).max(probe).max(self.is_stopping.then_some(Reason::Stopping))
    }
}

/// The egresses as XDP has them. `is_detour` says which of them only user space reaches.
pub(super) fn egresses(
    me: NodeId,
    all: impl Iterator<Item = NodeId> + Clone,
    is_detour: impl Fn(NodeId) -> bool,
) -> Vec<Ipv4Addr> {
    if all.clone().any(|egress| egress == me) {
        return Vec::new();
    }
    all.map(|egress| if is_detour(egress) { Ipv4Addr::UNSPECIFIED } else { ipv4_of(egress) }).collect()
}

impl RunningRoles {
    /// Takes over what the operator has set.
    pub(super) fn follow_settings(&mut self) {
        let Some(host) = &mut self.host else { return };
        let set = self.stored.settings.get(&self.settings.address).cloned().unwrap_or_default();
        host.weight = set.weight.unwrap_or(self.settings.host.weight).min(WEIGHT_MAX);
        host.limit = set.limit.unwrap_or(self.settings.options.limit);
        host.services = self.stored.served_by(self.settings.address, &self.settings.services);
        host.verdicts.follow(&host.services, &self.settings.host, &self.stored);
        host.watched.send_modify(|watched| watched.extend(&host.services));
        host.doubt.notify_one();
        self.kernel.serve(host.services.iter().map(|service| service.ip));
        self.tell_health();
        self.judge();
    }

    /// Takes each address from the machine that has neither a service nor a connection.
    pub(super) fn release_addresses(&self) {
        let Some((host, network)) = self.host.as_ref().zip(self.kernel.network.as_ref()) else { return };
        let kept: BTreeSet<_> = host.services.iter().chain(&host.connected).map(|service| service.ip).collect();
        network.setup.send_if_modified(|setup| {
            let is_news = !setup.is_complete || setup.served != kept;
            (setup.served, setup.is_complete) = (kept, true);
            is_news
        });
    }

    pub(super) fn on_sampled(&mut self, sample: Sample) {
        let Some(host) = &mut self.host else { return };
        sample.listening.keys().for_each(|service| host.verdicts.knocks.on_listener(*service));
        host.verdicts.sample = sample;
        self.judge();
    }

    pub(super) fn on_knock_answered(&mut self, packet: &[u8]) {
        if let Some(flow) = self.host.as_mut().and_then(|host| host.verdicts.knocks.on_answer(packet)) {
            if let Some(farewell) = answers::farewell(&flow).filter(|_| flow.service.transport == Transport::Tcp) {
                self.note(self.kernel.send_to_socket(&farewell));
            }
            // A server may have begun to listen since the last sample, so only conntrack can tell that this one is behind DNAT.
            if flow.service.transport == Transport::Udp || translated::is_in_use() {
                self.kernel.network.iter().for_each(Network::on_translated);
            }
        }
        self.judge();
    }

    pub(super) fn on_translated(&mut self, services: BTreeSet<ServiceAddress>) {
        if let Some((host, network)) = self.host.as_mut().zip(self.kernel.network.as_ref()) {
            host.translated.extend(services);
            network.on_translated();
        }
    }

    /// Decides for which services the host is fit, and tells all who need to know if that has changed.
    pub(super) fn judge(&mut self) {
        let Some(host) = &mut self.host else { return };
        let verdict = |service: &ServiceAddress| Some((*service, host.verdict(*service)?));
        let mut unfit: BTreeMap<_, _> = host.services.iter().filter_map(verdict).collect();
        // While the cluster is down, the fleet keeps the services of the process before.
        if let Some(listed) = self.fleet.machines().get(&node_of(self.settings.address)) {
            let own = BTreeSet::from_iter(&host.services);
            let ended = listed.services.iter().filter(|service| !own.contains(service));
            unfit.extend(ended.map(|service| (*service, Reason::NotListening)));
        }
        if matches!(host.start, Start::Unfit)
            && host.services.iter().any(|it| !unfit.get(it).is_some_and(|why| why.is_grave()))
        {
            host.start = Start::Since(clock::now());
        }
        if unfit != host.unfit {
            host.unfit = unfit;
            self.tell_health();
            self.tell_news();
        }
    }

    /// A host takes a quarter more than its fellows have, and one flow. It knows its own load of the moment, which no tracker does.
    /// A standing load raises the limit: shares even that out gently, where rejections would send every new flow to an empty host.
    ///
    /// Source: Mirrokni, Thorup and Zadimoghaddam, "Consistent Hashing with Bounded Loads", SODA 2018.
    pub(super) fn on_mean_load(&mut self, mean: u32) {
        let Some(host) = &mut self.host else { return };
        let standing = host.loads.into_iter().min().unwrap_or(0);
        let mean = mean.max(standing.saturating_mul(LOAD_STEPS));
        let limit = (mean.saturating_add(mean / 4) / LOAD_STEPS).max(1) + 1;
        if host.found_limit.replace((limit, self.ticks)).is_none_or(|(before, _)| before != limit) {
            self.tell_health();
        }
    }

    fn tell_health(&mut self) {
        let Some(host) = &self.host else { return };
        let limit = host.found_limit.map_or(host.limit, |(found, _)| found.min(host.limit));
        let unfit = host.unfit.clone();
        self.kernel.tell_xdp(|maps| {
            maps.settings.limit = limit;
            maps.set_verdicts(&unfit)
        });
        self.tell(Service::HostAgent, LocalMessage::Health(limit, unfit));
    }

    /// The part of the news that only a host has.
    pub(super) fn news_of_host(&self) -> Option<News> {
        let host = self.host.as_ref()?;
        let agent = &self.agent.as_ref()?.process;
        let listed = self.fleet.machines().get(&node_of(self.settings.address))?;
        let verdicts = listed.services.iter().map(|service| host.unfit.get(service).copied());
        let takes_no_flows = |service| listed.is_draining || host.unfit.contains_key(service);
        Some(News {
            weight: host.weight(&self.settings),
            load: host.mean_load,
            verdicts: if host.unfit.is_empty() { Vec::new() } else { verdicts.collect() },
            is_settled: agent.is_settled(),
            has_connections: host.connected.iter().any(takes_no_flows),
            ..News::default()
        })
    }

    pub(super) fn on_tick_of_host(&mut self) {
        let (Some(host), Some(agent)) = (&mut self.host, &self.agent) else { return };
        host.loads[self.ticks as usize % STANDING_TICKS] = agent.process.load();
        let load = u64::from(agent.process.load()) * u64::from(LOAD_STEPS);
        host.mean_load = ((u64::from(host.mean_load) * 3 + load) / 4).min(u32::MAX.into()) as u32;
        let has_lost_limit = host.found_limit.take_if(|(_, since)| self.ticks - *since > MEAN_TICKS).is_some();
        let me = node_of(self.settings.address);
        let usable = match self.fleet.egresses().contains(&me) {
            true => Vec::new(),
            false => egresses(me, agent.process.egresses(), |egress| self.links.process.relay(egress).is_some()),
        };
        let is_flowless = |service: &&ServiceAddress| self.fleet.affinity(service) == Affinity::Datagram;
        let flowless = host.services.iter().filter(is_flowless).map(|service| (*service, Vec::new())).collect();
        self.kernel.tell_xdp(|maps| maps.set_egresses(usable));
        // The table of an ingress has these services too.
        if self.edge.is_none() {
            self.kernel.tell_xdp(|maps| maps.set_spreads(flowless));
        }
        if has_lost_limit {
            self.tell_health();
        }
        if self.ticks.is_multiple_of(KNOCK_TICKS) {
            self.knock();
        }
        self.judge();
        self.notice_verdict();
        if self.is_past_deadline() {
            let ended = self.expiry.take(ENDED_MAX);
            for flow in ended.iter().filter(|flow| flow.service.transport == Transport::Tcp) {
                let _ = sockets::abort(flow); // else an ingress resets the client, once that sends again
            }
            self.tell(Service::HostAgent, LocalMessage::Close(ended));
        }
    }

    fn knock(&mut self) {
        let Some(host) = &mut self.host else { return };
        let verdicts = &mut host.verdicts;
        let mut silent = Vec::from_iter(verdicts.judged().filter(|it| !verdicts.sample.listening.contains_key(it)));
        // A server would get the datagram. So none is sent where no DNAT can be, or to a socket that has come since the last sample.
        if silent.iter().any(|service| service.transport == Transport::Udp) {
            let listeners = translated::is_in_use().then(|| sockets::listeners(Transport::Udp).ok()).flatten();
            let has =
                |listener: &Listener, it: &ServiceAddress| listener.address.port == it.port && listener.takes(it.ip);
            let is_free =
                |it: &ServiceAddress| listeners.as_ref().is_some_and(|all| !all.iter().any(|own| has(own, it)));
            silent.retain(|service| service.transport == Transport::Tcp || is_free(service));
        }
        verdicts.knocks.round(&silent).iter().for_each(|knock| self.note(self.kernel.send_to_socket(knock)));
    }

    fn notice_verdict(&mut self) {
        let (Some(host), me) = (&mut self.host, self.settings.address) else { return };
        let gravest = host.unfit.iter().rev().max_by_key(|(_, reason)| **reason);
        let reason = gravest.map(|(_, reason)| *reason);
        host.unnoticed_ticks = if reason == host.noticed { 0 } else { host.unnoticed_ticks + 1 };
        if host.unnoticed_ticks < NOTICE_TICKS {
            return;
        }
        (host.noticed, host.unnoticed_ticks) = (reason, 0);
        let (kind, wish, because) = match gravest {
            None => (Kind::JlbFit, "new flows again".to_owned(), "its servers are fit"),
            Some((service, reason)) => {
                (Kind::JlbUnfit, format!("no new flows of {service}"), explained(host.name_of(service, *reason)))
            }
        };
        self.observers.notice(me, kind, format!("the host {me} of JLB wants {wish}"), because);
    }

    fn is_past_deadline(&self) -> bool {
        self.stored.deadline_ms(self.settings.address).is_some_and(|deadline_ms| deadline_ms <= clock::wall_ms())
    }

    /// Looks at a message before the agent does.
    pub(super) fn before_agent(&mut self, message: &PeerMessage) {
        let (Some(host), Some(agent)) = (&self.host, &self.agent) else { return };
        match message {
            // No other host is better, and this server may be back.
            PeerMessage::Offer { flow, is_last: true, .. }
                if host.unfit.get(&flow.service) == Some(&Reason::NotListening) =>
            {
                host.doubt.notify_one();
            }
            // A client that uses its port again would keep the flow alive for ever. So if this host wants no new connections, the flow ends
            // here, and the SYN is returned.
            PeerMessage::Forward(Packet { flow, stage: Stage::Opens, .. })
            | PeerMessage::Deliver(Packet { flow, stage: Stage::Opens, .. }, _)
                if flow.service.transport == Transport::Tcp && agent.process.is_open(flow) =>
            {
                let is_wanted = self.fleet.hosts_of(&flow.service).contains(&node_of(self.settings.address))
                    && !host.unfit.contains_key(&flow.service);
                let has_no_socket_here = host.translated.contains(&flow.service) && !agent.process.is_ending(flow);
                if !is_wanted && !has_no_socket_here && matches!(sockets::exists(flow), Ok(false)) {
                    self.close(*flow);
                }
            }
            _ => {}
        }
    }

    fn close(&mut self, flow: Flow) {
        self.expiry.remove(&flow);
        self.tell(Service::HostAgent, LocalMessage::Close(vec![flow]));
    }

    /// Gives a client's packet to its server.
    pub(super) fn deliver(&mut self, packet: &Packet) {
        if let Some(answer) = answers::to_probe(packet) {
            let verdict = self.host.as_ref().and_then(|host| host.unfit.get(&packet.flow.service));
            let is_served = !verdict.is_some_and(|reason| reason.is_grave());
            if let Some(answer) = if is_served { Some(answer) } else { answers::refusal(packet) } {
                self.tell(Service::HostAgent, LocalMessage::Reply(answer));
            }
            return self.close(packet.flow);
        }
        // A QUIC connection finds its host even while that is drained.
        if self.is_past_deadline() {
            return;
        }
        self.on_life(&packet.flow);
        if self.host.as_ref().is_some_and(|host| !host.verdicts.sample.listening.contains_key(&packet.flow.service))
            && let Some(pieces) = fragments::cut_for_forwarding(&packet.bytes, self.counts.packets as u32)
        {
            return pieces.iter().for_each(|piece| self.note(self.kernel.send_to_socket(piece)));
        }
        self.note(self.kernel.send_to_socket(&packet.bytes));
    }
}
