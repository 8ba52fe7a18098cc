//! What an ingress does besides moving packets: it decides which addresses it can serve, and refuses what no host will take.
//!
//! **A route is announced** while the fleet has the ingress, it reaches a tracker, and it reaches a host that listens on that
//! address or still has connections. A check that fails everywhere may be wrong itself, so it takes no route. If its hosts reach no tracker either, a route stays: another ingress would do no better, and open
//! connections go on.
//!
//! **A connection is reset** only if no host can have it. The trackers must have said so twice, half a second apart, and meanwhile each
//! host must be heard, know the same fleet, and claim no flows. No host may be missing, since that one may only be cut off.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use quorate_events::Kind;
use quorate_fleet_catalog::address::{self, ipv4_of, node_of};
use quorate_fleet_catalog::report::Probe;
use quorate_fleet_catalog::stored::StoredMachine;
use quorate_model::{Instant, NodeId};
use quorate_protocols::gossip::Roles;
use quorate_protocols::jlb::{Affinity, Fleet, Flow, HostLoads, Packet, Reason, ServiceAddress, Stage, Transport};
use quorate_runtime::clock;
use tokio::sync::{mpsc, watch};

use super::Command;
use super::entry_probe::EntryProbes;
use super::holder::Holder;
use super::roles::RunningRoles;
use crate::answers;
use crate::fragments::Fragments;
use crate::report::Refusal;

/// For how many ticks an address has to be useless before its route is withdrawn, for each 100 machines. News is that much slower.
const USELESS_TICKS: usize = 5;
/// For how many ticks a silent host keeps a route. The fleet removes it sooner, unless the cluster or most machines are gone.
const SILENT_TICKS: u64 = 150;
const LOST_FOR: Duration = Duration::from_millis(500);
/// How many lost flows are remembered, and for how many ticks at least. TCP may wait for two minutes before it sends again.
const LOST_MAX: usize = 1 << 16;
const LOST_TICKS: u64 = 1300;
/// How many refusals are sent in one tick.
const REFUSALS_MAX: u32 = 100;
const FRAGMENT_TICKS: u64 = 10;

/// What an ingress knows besides its flows.
pub(super) struct Edge {
    /// The addresses that should have a route to announce, and those that have one.
    pub wanted: watch::Sender<BTreeSet<IpAddr>>,
    pub announced: Result<BTreeSet<IpAddr>, String>,
    /// For how many ticks each wanted address has been useless.
    useless: BTreeMap<IpAddr, usize>,
    /// Since which tick these hosts have been silent.
    silent: BTreeMap<NodeId, u64>,
    /// Those whose withdrawal was an event.
    withdrawn: BTreeSet<IpAddr>,
    pub is_stopping: bool,
    /// Whether a host's verdicts have changed since the routes were decided.
    pub has_news: bool,
    pub probed: watch::Sender<BTreeSet<ServiceAddress>>,
    pub probes: BTreeMap<ServiceAddress, Probe>,
    pub entries: EntryProbes,
    pub holder: Holder,
    /// The networks that may open flows, for each service that names any.
    allowed: BTreeMap<ServiceAddress, Arc<[IpNet]>>,
    pub fragments: Fragments,
    /// Whether the trackers know every connection that exists.
    knows_all: bool,
    /// Since when the trackers have not known these flows: the recent ones, and those before.
    lost: [HashMap<Flow, Instant>; 2],
    refusals_left: u32,
    pub refusals: u64,
}

impl Edge {
    pub fn new(commands: mpsc::Sender<Command>) -> Self {
        Self {
            wanted: watch::Sender::default(),
            announced: Ok(BTreeSet::new()),
            useless: BTreeMap::new(),
            silent: BTreeMap::new(),
            withdrawn: BTreeSet::new(),
            is_stopping: false,
            has_news: false,
            probed: watch::Sender::default(),
            probes: BTreeMap::new(),
            entries: EntryProbes::default(),
            holder: Holder::new(commands),
            allowed: BTreeMap::new(),
            fragments: Fragments::default(),
            knows_all: false,
            lost: Default::default(),
            refusals_left: REFUSALS_MAX,
            refusals: 0,
        }
    }

    fn is_lost_for_good(&mut self, flow: Flow) -> bool {
        if let Some(since) = self.lost.iter().find_map(|lost| lost.get(&flow)) {
            return clock::now().since(*since) >= LOST_FOR;
        }
        if self.lost[0].len() >= LOST_MAX {
            self.age_lost_flows();
        }
        self.lost[0].insert(flow, clock::now());
        false
    }

    fn age_lost_flows(&mut self) {
        self.lost[1] = std::mem::take(&mut self.lost[0]);
    }
}

/// A machine of an earlier release sends no news, and counts as reached.
fn is_reached(fleet: &Fleet, host_loads: &HostLoads, node: NodeId) -> bool {
    host_loads.news(node).is_some() || fleet.machines().get(&node).is_some_and(|machine| !machine.greets)
}

/// The addresses at which a packet would reach a server. A silent host `keeps` some for a while, since its
/// agent may only be restarting while XDP delivers.
fn served(fleet: &Fleet, host_loads: &HostLoads, keeps: impl Fn(NodeId, IpAddr) -> bool) -> BTreeSet<IpAddr> {
    let mut addresses = BTreeSet::new();
    for (host, machine) in fleet.machines().iter().filter(|(host, _)| fleet.is_host(**host)) {
        let is_reached = is_reached(fleet, host_loads, *host);
        let has_connections = host_loads.news(*host).map_or(machine.is_draining, |news| news.has_connections);
        for service in &machine.services {
            let listens = || !machine.is_draining && host_loads.verdict(*host, service) != Some(Reason::NotListening);
            let is_served = || if is_reached { has_connections || listens() } else { keeps(*host, service.ip) };
            if !addresses.contains(&service.ip) && is_served() {
                addresses.insert(service.ip);
            }
        }
    }
    addresses
}

impl RunningRoles {
    pub(super) fn on_tick_of_ingress(&mut self) {
        let (Some(edge), Some(ingress)) = (&mut self.edge, &self.ingress) else { return };
        let (fleet, host_loads) = (&self.fleet, ingress.process.host_loads());
        let is_current = |node| host_loads.news(node).is_some_and(|news| news.revision == fleet.revision());
        let is_settled = |host| is_current(host) && host_loads.news(host).is_some_and(|news| news.is_settled);
        edge.knows_all = fleet.all_greet()
            && self.stored.missed(clock::wall_ms()).next().is_none()
            && fleet.with_role(Roles::HOST_AGENT).all(is_settled)
            && fleet.trackers().iter().copied().all(is_current);
        if !edge.knows_all {
            edge.lost = Default::default();
        }
        if self.ticks.is_multiple_of(LOST_TICKS) {
            edge.age_lost_flows();
        }
        if self.ticks.is_multiple_of(FRAGMENT_TICKS) {
            edge.fragments.sweep();
        }
        edge.refusals_left = REFUSALS_MAX;
        edge.useless.values_mut().for_each(|ticks| *ticks += 1);
        let shares = |service: &ServiceAddress| {
            let hosts = host_loads.shares(fleet, service).into_iter().map(|(host, share)| (ipv4_of(host), share));
            Some((*service, Vec::from_iter(hosts))).filter(|(_, hosts)| !hosts.is_empty())
        };
        // XDP does not look at a datagram's source.
        let is_open = |service: &&ServiceAddress| !edge.allowed.contains_key(service);
        let flowless = fleet.services().keys().filter(|it| fleet.affinity(it) == Affinity::Datagram).filter(is_open);
        let spreads = flowless.filter_map(shares).collect();
        let detours = self.links.process.detours().map(|(peer, _)| ipv4_of(peer)).collect();
        self.kernel.tell_xdp(|maps| maps.set_detours(detours).and(maps.set_spreads(spreads)));
        self.decide_routes();
    }

    pub(super) fn follow_services(&mut self) {
        let Some(edge) = &mut self.edge else { return };
        // The other ports of a service with affinity open only for a client that needs them. An agent of an earlier release would pass a
        // probe's datagram on.
        let stored_first = |machine: &StoredMachine| address::service(machine.process.services.first()?).ok();
        let mut firsts: BTreeSet<_> = self.stored.machines.values().filter_map(stored_first).collect();
        edge.allowed.clear();
        for object in self.stored.services.values() {
            object.services().for_each(|service| _ = firsts.remove(&service));
            firsts.extend(object.services().next());
            let networks: Arc<[IpNet]> = object.allowed().into();
            if !networks.is_empty() {
                edge.allowed.extend(object.services().map(|service| (service, Arc::clone(&networks))));
            }
        }
        let is_probed = |service: &ServiceAddress| {
            let is_open = self.fleet.affinity(service) != Affinity::Client || firsts.contains(service);
            is_open && (service.transport == Transport::Tcp || self.fleet.all_greet())
        };
        let probed: BTreeSet<_> = self.fleet.services().keys().copied().filter(is_probed).collect();
        edge.probes.retain(|service, _| probed.contains(service));
        edge.probed.send_replace(probed);
    }

    /// Whether the client may open this flow. The machines of the fleet always may, since they probe.
    pub(super) fn is_allowed(&self, flow: &Flow) -> bool {
        let Some(networks) = self.edge.as_ref().and_then(|edge| edge.allowed.get(&flow.service)) else { return true };
        let is_own = self.kernel.network.as_ref().is_some_and(|network| network.is_own(flow.client));
        networks.iter().any(|network| network.contains(&flow.client))
            || is_own
            || self.stored.machines.contains_key(&flow.client)
    }

    /// A packet that belongs to no flow. The holder of an address answers a ping, as any machine of its network does.
    pub(super) fn on_other_protocol(&mut self, bytes: &[u8]) {
        let to = etherparse::IpSlice::from_slice(bytes).map(|ip| ip.destination_addr());
        let is_held = to.is_ok_and(|to| self.takeover.as_ref().is_some_and(|takeover| takeover.process.holds(to)));
        let edge = self.edge.as_mut().filter(|edge| is_held && edge.refusals_left > 0);
        let Some((edge, (client, answer))) = edge.zip(answers::to_ping(bytes)) else {
            return self.refuse(Refusal::OtherProtocol);
        };
        edge.refusals_left -= 1;
        self.note(self.kernel.send_to_client(client, &answer));
    }

    pub(super) fn decide_routes(&mut self) {
        self.choose_addresses();
        self.bid();
    }

    fn choose_addresses(&mut self) {
        let closed = self.closed_entries();
        let (Some(edge), Some(ingress), Some(network)) = (&mut self.edge, &self.ingress, &self.kernel.network) else {
            return;
        };
        let (fleet, host_loads, me) = (&self.fleet, ingress.process.host_loads(), self.settings.address);
        let before = edge.wanted.borrow().clone();
        let silent = fleet.with_role(Roles::HOST_AGENT).filter(|host| !is_reached(fleet, host_loads, *host));
        edge.silent = silent.map(|host| (host, edge.silent.get(&host).copied().unwrap_or(self.ticks))).collect();
        let is_recent = |since: &u64| self.ticks - since < SILENT_TICKS;
        let keeps = |host, address| before.contains(&address) && edge.silent.get(&host).is_some_and(is_recent);
        let mut able = &served(fleet, host_loads, keeps) & &network.ready();
        let mut why = "it reaches no host whose server listens there";
        if !closed.is_empty() {
            able.retain(|address| network.entry_for(*address).is_none_or(|entry| !closed.contains(&entry)));
            why = "the probe of its entry fails";
        }
        if !fleet.trackers().iter().any(|tracker| is_reached(fleet, host_loads, *tracker)) {
            let heard = Vec::from_iter(fleet.with_role(Roles::HOST_AGENT).filter_map(|host| host_loads.news(host)));
            let is_alone = heard.is_empty() || heard.iter().any(|news| news.reaches_tracker);
            able.retain(|address| before.contains(address) && !is_alone);
            why = if is_alone { "it reaches no tracker" } else { why };
        }
        if fleet.epoch_of(node_of(me), Roles::INGRESS).is_none() {
            (able, why) = (BTreeSet::new(), "the fleet lacks it");
        }
        edge.useless =
            (&before - &able).into_iter().map(|it| (it, edge.useless.get(&it).copied().unwrap_or(0))).collect();
        able.extend(
            edge.useless
                .iter()
                .filter(|(_, ticks)| **ticks < USELESS_TICKS * fleet.machines().len().div_ceil(100).max(1))
                .map(|(address, _)| *address),
        );
        edge.has_news = false;
        if edge.is_stopping {
            edge.wanted.send_if_modified(|wanted| !std::mem::take(wanted).is_empty());
        } else if able != before {
            for address in &before - &able {
                edge.withdrawn.insert(address);
                let message = format!("the ingress {me} of JLB has withdrawn its route for {address}");
                self.observers.notice(me, Kind::JlbWithdrawn, message, why);
            }
            for address in able.iter().filter(|address| edge.withdrawn.remove(address)) {
                let message = format!("the ingress {me} of JLB has a route for {address} again");
                self.observers.notice(me, Kind::JlbAnnounced, message, "it reaches a host whose server listens");
            }
            edge.wanted.send_replace(able);
        }
    }

    /// The ingress has dropped this packet, since it knows of no host for it.
    pub(super) fn on_lost(&mut self, packet: &Packet) {
        let Some(edge) = &mut self.edge else { return };
        let is_refused = match (packet.flow.service.transport, packet.stage) {
            (Transport::Tcp, Stage::Opens) => true,
            (Transport::Tcp, _) => edge.knows_all && edge.is_lost_for_good(packet.flow),
            (Transport::Udp, _) => edge.knows_all,
        };
        if let Some(refusal) = (is_refused && edge.refusals_left > 0).then(|| answers::refusal(packet)).flatten() {
            (edge.refusals_left, edge.refusals) = (edge.refusals_left - 1, edge.refusals + 1);
            self.note(self.kernel.send_to_client(refusal.flow.client, &refusal.bytes));
        }
    }
}
