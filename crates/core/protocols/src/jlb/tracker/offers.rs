//! How a secondary tracker finds a host: it offers the flow to random hosts, and last to the least loaded of those that rejected it.

use alloc::vec::Vec;
use core::time::Duration;

use quorate_model::{Context, NodeId, Service};

use super::Tracker;
use crate::jlb::{Ballot, Flow, FlowDirectory, Mutant, PeerMessage, Placement, Stage, Timer, exactly, send};

/// How many flows a tracker offers at a time.
const OFFERS_MAX: usize = 8192;
/// How long a host gets no offers after it was silent or full, if there are others.
const AVOIDED_FOR: Duration = Duration::from_secs(1);

/// The offers of one flow.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Offers {
    ingress: NodeId,
    /// Each offer, and the load with which it was rejected. The last one is open.
    made: Vec<(Placement, Option<u32>)>,
    is_last: bool,
    has_met_silence: bool,
}

impl<D: FlowDirectory> Tracker<D> {
    /// The most offers that one of its flows has had so far.
    pub fn hops(&self) -> usize {
        self.offers.values().map(|offers| offers.made.len()).max().unwrap_or(0)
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
        let hosts = self.fleet.as_ref().and_then(|fleet| fleet.services().get(&flow.service)).map_or(&[][..], |it| it);
        let avoids_all = hosts.iter().all(|host| self.avoided.contains(host));
        let is_endless = self.options.breaks(Mutant::NoHopLimit);
        let is_tried = |host: &NodeId| !is_endless && offers.made.iter().any(|(offer, _)| offer.host == *host);
        let untried: Vec<_> =
            hosts.iter().filter(|host| (avoids_all || !self.avoided.contains(host)) && !is_tried(host)).collect();
        let least_loaded = offers.made.iter().filter_map(|(offer, load)| Some(((*load)?, offer.host))).min();
        let has_hops = is_endless || offers.made.len() + 1 < self.options.hops_max as usize;
        let next = match least_loaded {
            _ if offers.is_last => None,
            Some((_, host)) if !has_hops || untried.is_empty() => Some((host, true)),
            _ if untried.is_empty() => None,
            _ => Some((**cx.choose(&untried), !has_hops)),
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

    pub(super) fn on_rejected(&mut self, flow: Flow, offer: Placement, load: Option<u32>, cx: &mut Context<'_, Self>) {
        let open = self.offers.get_mut(&flow).and_then(|offers| offers.made.last_mut());
        let Some((_, heard)) = open.filter(|(open, _)| *open == offer) else { return };
        *heard = load;
        if load.is_none() {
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
