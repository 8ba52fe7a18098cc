//! What a machine has heard about the hosts, and how it spreads new flows over them.
//!
//! A host's share follows its weight, and falls with the sixth power of its load. The loads are 0.1 s old, so sending all flows to the
//! least loaded host would overrun it. So all hosts well below the mean load get the same share, and none gets so little that its recovery
//! would go unnoticed.
//!
//! Rejected: the better of two random hosts. With three hosts it either starves the busiest until its load is gone, or gives it a ninth.
//! Source: Mitzenmacher, "How Useful Is Old Information?", 2000.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

use quorate_model::NodeId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Fleet, Flow, LOAD_STEPS, News, Reason, ServiceAddress, WEIGHT};

/// The factor by which a host of the mean load multiplies its weight.
const FAIR: u64 = 64;

/// The last news of each peer. A machine that sends none, such as one of an earlier release, counts as fit.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct HostLoads(BTreeMap<NodeId, Peer>);

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Peer {
    /// `None` while it is silent.
    news: Option<Arc<News>>,
    unfit: BTreeMap<ServiceAddress, Reason>,
}

impl HostLoads {
    pub(super) fn on_fleet(&mut self, fleet: &Fleet) {
        self.0.retain(|node, _| fleet.machines().get(node).is_some_and(|machine| machine.greets));
    }

    pub(super) fn on_heard(&mut self, fleet: &Fleet, node: NodeId, news: Option<Arc<News>>) {
        let Some(machine) = fleet.machines().get(&node) else { return };
        let verdicts = machine.services.iter().zip(news.iter().flat_map(|news| &news.verdicts));
        let unfit = verdicts.filter_map(|(service, verdict)| Some((*service, (*verdict)?))).collect();
        self.0.insert(node, Peer { news, unfit });
    }

    /// A rejection is newer than the last news, and holds until the next.
    pub(super) fn on_rejected(&mut self, host: NodeId, service: ServiceAddress, reason: Reason) {
        if reason != Reason::Limit {
            let unheard =
                || Peer { news: Some(Arc::new(News { weight: WEIGHT, ..News::default() })), ..Peer::default() };
            self.0.entry(host).or_insert_with(unheard).unfit.insert(service, reason);
        }
    }

    /// The last news of a peer that is not silent.
    #[must_use]
    pub fn news(&self, node: NodeId) -> Option<&News> {
        self.0.get(&node)?.news.as_deref()
    }

    /// Whether a peer should send news, and does not.
    #[must_use]
    pub fn is_silent(&self, node: NodeId) -> bool {
        self.0.get(&node).is_some_and(|peer| peer.news.is_none())
    }

    /// Why the host should get no new flows of this service.
    #[must_use]
    pub fn verdict(&self, host: NodeId, service: &ServiceAddress) -> Option<Reason> {
        let peer = self.0.get(&host)?;
        if peer.news.is_none() { Some(Reason::Silent) } else { peer.unfit.get(service).copied() }
    }

    /// The hosts that may get a new flow of the service at all.
    pub(super) fn takers(&self, fleet: &Fleet, service: &ServiceAddress) -> Vec<NodeId> {
        let may_take =
            |host: &NodeId| !fleet.needs_check(service) || self.verdict(*host, service) < Some(Reason::Check);
        fleet.hosts_of(service).iter().copied().filter(may_take).collect()
    }

    /// For each fit host of a service that has several, its load if all had loads by their weights, in [`LOAD_STEPS`].
    ///
    /// There is none if a host has a limit of its operator. The others would reject flows early, and so push that host over its limit.
    #[must_use]
    pub fn mean_loads(&self, fleet: &Fleet, service: &ServiceAddress) -> Vec<(NodeId, u32)> {
        let hosts = self.fittest(fleet.hosts_of(service), service);
        let finds_limit = |host: &NodeId| fleet.is_current(*host) && !fleet.machines()[host].has_limit;
        if hosts.len() < 2 || !hosts.iter().all(finds_limit) {
            return Vec::new();
        }
        let weights: u64 = hosts.iter().map(|host| self.weight(*host)).sum();
        let loads: u64 = hosts.iter().filter_map(|host| self.news(*host)).map(|news| u64::from(news.load)).sum();
        let mean = |host| u32::try_from(loads.saturating_mul(self.weight(host)) / weights).unwrap_or(u32::MAX);
        hosts.iter().map(|host| (*host, mean(*host))).collect()
    }

    /// The hosts at which a flow would not fail. If there are none, those with the mildest reason.
    pub(super) fn usable(&self, hosts: &[NodeId], service: &ServiceAddress) -> Vec<NodeId> {
        least(hosts, |host| self.verdict(host, service).filter(|reason| reason.is_grave()))
    }

    /// The fit hosts. If there are none, those with the mildest reason.
    pub(super) fn fittest(&self, hosts: &[NodeId], service: &ServiceAddress) -> Vec<NodeId> {
        least(hosts, |host| self.verdict(host, service))
    }

    pub(super) fn weight(&self, host: NodeId) -> u64 {
        self.news(host).map_or(WEIGHT, |news| news.weight.max(1)).into()
    }

    /// The fittest hosts of a service, each with its share.
    #[must_use]
    pub fn shares(&self, fleet: &Fleet, service: &ServiceAddress) -> Vec<(NodeId, u64)> {
        self.shares_of(&self.fittest(&self.takers(fleet, service), service))
    }

    fn shares_of(&self, hosts: &[NodeId]) -> Vec<(NodeId, u64)> {
        let weights: u64 = hosts.iter().map(|host| self.weight(*host)).sum();
        let load = |host| self.news(host).map(|news| u64::from(news.load));
        let (mean_weight, loads) = (weights / hosts.len().max(1) as u64, hosts.iter().filter_map(|host| load(*host)));
        // One flow more at each host keeps idle hosts alike.
        let mean = loads.sum::<u64>() / hosts.len().max(1) as u64 + u64::from(LOAD_STEPS);
        let share = |host| {
            let own = load(host).map_or(mean, |load| load * mean_weight / self.weight(host) + u64::from(LOAD_STEPS));
            let ratio = (mean * FAIR / own).min(2 * FAIR);
            self.weight(host) * (ratio.pow(6) / FAIR.pow(5)).clamp(1, 2 * FAIR)
        };
        hosts.iter().map(|host| (*host, share(*host))).collect()
    }

    /// Whether anything has been heard, so that hosts may differ.
    pub(super) fn is_known(&self) -> bool {
        !self.0.is_empty()
    }

    /// One of `hosts`, by their shares. `ticket` is any evenly spread number.
    pub(super) fn draw(&self, hosts: &[NodeId], ticket: u64) -> Option<NodeId> {
        let shares = self.shares_of(hosts);
        let mut left = ticket.checked_rem(shares.iter().map(|(_, share)| share).sum())?;
        for (host, share) in shares {
            if left < share {
                return Some(host);
            }
            left -= share;
        }
        None
    }

    /// The host of all flows from one address, by rendezvous hashing. Load and weights play no part, since they would move clients.
    pub(super) fn home(&self, hosts: &[NodeId], flow: &Flow) -> Option<NodeId> {
        let client = Flow { client_port: 0, service: ServiceAddress::whole(flow.service.ip), ..*flow }.digest();
        let staying = least(hosts, |host| self.verdict(host, &flow.service).filter(|it| *it >= Reason::Stopping));
        staying.into_iter().max_by_key(|host| xxh3_64_with_seed(&host.0.to_le_bytes(), client))
    }
}

fn least(hosts: &[NodeId], verdict: impl Fn(NodeId) -> Option<Reason>) -> Vec<NodeId> {
    let mildest = hosts.iter().map(|host| verdict(*host)).min();
    hosts.iter().copied().filter(|host| Some(verdict(*host)) == mildest).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of 1,000 flows each host gets, from its weight and its flows.
    fn spread<const N: usize>(hosts: [(u32, u32); N]) -> [u64; N] {
        let peer = |(weight, flows)| {
            let news = News { weight, load: flows * LOAD_STEPS, ..News::default() };
            Peer { news: Some(Arc::new(news)), ..Peer::default() }
        };
        let host_loads = HostLoads((0..).map(NodeId).zip(hosts.map(peer)).collect());
        let shares = host_loads.shares_of(&Vec::from_iter(host_loads.0.keys().copied()));
        core::array::from_fn(|at| 1000 * shares[at].1 / shares.iter().map(|(_, share)| share).sum::<u64>())
    }

    #[test]
    fn shares_follow_the_weights_while_the_loads_do() {
        assert_eq!(spread([(100, 0), (300, 0)]), [250, 750]);
        assert_eq!(spread([(100, 1000), (300, 3000)]), [250, 750]);
    }

    #[test]
    fn a_slow_host_gets_few_flows_and_an_empty_one_is_not_overrun() {
        assert_eq!(spread([(100, 1), (100, 1), (100, 10)])[2], 3);
        assert!(spread([(100, 1000), (100, 1000), (100, 1000), (10, 0)])[3] < 100);
    }
}
