//! How a secondary tracker finds a host: it offers the flow to fit hosts by their shares, and last to the least loaded of those that
//! rejected it. A host at which the flow would fail gets an offer only if all hosts are like that.

use alloc::vec::Vec;
use core::time::Duration;

use quorate_model::{Context, NodeId, Service};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Tracker;
use crate::jlb::{
    Affinity, Ballot, Flow, FlowDirectory, Load, Mutant, PeerMessage, Placement, Reason, Stage, Timer, exactly, send,
};

/// How many flows a tracker offers at a time.
const OFFERS_MAX: usize = 8192;
/// How long a host gets no offers after it was silent or full, if there are others.
const AVOIDED_FOR: Duration = Duration::from_secs(1);

/// The offers of one flow.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Offers {
    ingress: NodeId,
    /// Each offer, and the load with which it was rejected. The last one is open.
    made: Vec<(Placement, Option<Load>)>,
    is_last: bool,
    has_met_silence: bool,
}

impl Offers {
    /// An offer to an unfit host is free: that host gets no other one, from any flow, until its next news.
    fn hops(&self) -> usize {
        self.made.iter().filter(|(_, load)| load.is_none_or(|load| load.reason == Reason::Limit)).count()
    }
}

impl<D: FlowDirectory> Tracker<D> {
    /// The most offers that one of its flows has had so far, without those to unfit hosts.
    pub fn hops(&self) -> usize {
        self.offers.values().map(Offers::hops).max().unwrap_or(0)
    }

    pub(super) fn begin_offers(&mut self, ingress: NodeId, flow: Flow, stage: Stage, cx: &mut Context<'_, Self>) {
        if let Some(offers) = self.offers.get_mut(&flow) {
            offers.ingress = ingress;
            return;
        }
        if self.offers.len() >= OFFERS_MAX || self.placements.len() >= self.options.room_for(&flow) {
            return self.answer(ingress, PeerMessage::Refused(flow), cx);
        }
        let offers = Offers { ingress, made: Vec::new(), is_last: false, has_met_silence: false };
        match stage {
            // No other host has the keys of this connection, so its own takes it even while it drains.
            Stage::Migrates(host) if self.is_host(host) => {
                self.offer(flow, host, Offers { is_last: true, ..offers }, cx);
            }
            _ => self.next_offer(flow, offers, cx),
        }
    }

    fn next_offer(&mut self, flow: Flow, offers: Offers, cx: &mut Context<'_, Self>) {
        let Some(fleet) = &self.fleet else { return };
        let hosts = self.host_loads.usable(&self.host_loads.takers(fleet, &flow.service), &flow.service);
        let avoids_all = hosts.iter().all(|host| self.avoided.contains(host));
        let next = match fleet.affinity(&flow.service) {
            // A client moves if its host has no room. One that is only late keeps it.
            Affinity::Client if !offers.has_met_silence && offers.hops() < self.options.hops_max as usize => {
                let untried = hosts.iter().filter(|host| !offers.made.iter().any(|(offer, _)| offer.host == **host));
                self.host_loads.home(&Vec::from_iter(untried.copied()), &flow).map(|host| (host, true))
            }
            _ if offers.is_last => None,
            _ => self.next_host(&flow, &hosts, &offers, cx),
        };
        match next {
            Some((host, is_last)) => self.offer(flow, host, Offers { is_last, ..offers }, cx),
            None => {
                cx.stop(Timer::Flow(flow));
                // Otherwise the ingress asks again, and the next offers go to the hosts that are left.
                if avoids_all && !offers.has_met_silence {
                    self.answer(offers.ingress, PeerMessage::Refused(flow), cx);
                }
            }
        }
    }

    /// The host of the next offer, and whether that is the last.
    fn next_host(
        &self,
        flow: &Flow,
        hosts: &[NodeId],
        offers: &Offers,
        cx: &mut Context<'_, Self>,
    ) -> Option<(NodeId, bool)> {
        let avoids_all = hosts.iter().all(|host| self.avoided.contains(host));
        let is_endless = self.options.breaks(Mutant::NoHopLimit);
        let is_tried = |host: &NodeId| !is_endless && offers.made.iter().any(|(offer, _)| offer.host == *host);
        let untried =
            hosts.iter().copied().filter(|host| (avoids_all || !self.avoided.contains(host)) && !is_tried(host));
        let untried = self.host_loads.fittest(&Vec::from_iter(untried), &flow.service);
        let verdict = untried.first().and_then(|host| self.host_loads.verdict(*host, &flow.service));
        let rejections = offers.made.iter().filter(|(offer, _)| hosts.contains(&offer.host));
        let weighed =
            |host, load: Load| (load.reason, (u64::from(load.flows) << 16) / self.host_loads.weight(host), host);
        let least_loaded = rejections.filter_map(|(offer, load)| Some(weighed(offer.host, (*load)?))).min();
        let has_hops = is_endless || offers.hops() + 1 < self.options.hops_max as usize;
        match least_loaded {
            // No host that is left is better than one that has rejected.
            Some((reason, _, host)) if untried.is_empty() || verdict.is_some_and(|it| reason <= it) => {
                Some((host, true))
            }
            // The search among fit hosts has been long enough.
            Some((Reason::Limit, _, host)) if !has_hops => Some((host, true)),
            _ if untried.is_empty() => None,
            // Without news all hosts are alike, and an exploration tries each.
            _ if !self.host_loads.is_known() => Some((*cx.choose(&untried), !has_hops)),
            // If the best hosts are known to be unfit, asking them first would only bring rejections.
            _ => {
                let ticket = xxh3_64_with_seed(&self.sequence.to_le_bytes(), flow.digest());
                Some((self.host_loads.draw(&untried, ticket)?, !has_hops || verdict.is_some()))
            }
        }
    }

    fn offer(&mut self, flow: Flow, host: NodeId, mut offers: Offers, cx: &mut Context<'_, Self>) {
        self.sequence += 1;
        let ballot = Ballot { revision: self.revision, sequence: self.sequence };
        send(cx, Service::HostAgent, host, PeerMessage::Offer { flow, ballot, is_last: offers.is_last });
        cx.set(Timer::Flow(flow), exactly(self.options.patience));
        offers.made.push((Placement { host, ballot }, None));
        self.offers.insert(flow, offers);
    }

    /// Also takes the late answer to an earlier offer. The reservations that lose are told to nobody, and expire.
    pub(super) fn on_accepted(&mut self, flow: Flow, placement: Placement, cx: &mut Context<'_, Self>) {
        let is_made = |offers: &&Offers| offers.made.iter().any(|(offer, _)| *offer == placement);
        let Some(&Offers { ingress, .. }) = self.offers.get(&flow).filter(is_made) else { return };
        self.offers.remove(&flow);
        cx.stop(Timer::Flow(flow));
        let placement = self.record(flow, placement, cx);
        self.pass_back(ingress, flow, placement, cx);
    }

    pub(super) fn on_rejected(&mut self, flow: Flow, offer: Placement, load: Option<Load>, cx: &mut Context<'_, Self>) {
        let open = self.offers.get_mut(&flow).and_then(|offers| offers.made.last_mut());
        let Some((_, heard)) = open.filter(|(open, _)| *open == offer) else { return };
        *heard = load;
        if let Some(load) = load {
            self.host_loads.on_rejected(offer.host, flow.service, load.reason);
        } else {
            self.avoided.insert(offer.host);
            cx.set(Timer::Pardon(offer.host), exactly(AVOIDED_FOR));
        }
        let offers = self.offers.remove(&flow).expect("the offer was found there");
        self.next_offer(flow, offers, cx);
    }

    pub(super) fn on_silence(&mut self, flow: Flow, cx: &mut Context<'_, Self>) {
        let Some(offers) = self.offers.get_mut(&flow) else { return };
        offers.has_met_silence = true;
        let (offer, _) = *offers.made.last().expect("offers are kept from the first one on");
        self.on_rejected(flow, offer, None, cx);
    }
}
