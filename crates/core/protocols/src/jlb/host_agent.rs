//! The host agent: accepts flows while its host is fit and has room, and is the truth about which flows the host has.
//!
//! An accepted flow is first only *reserved*, because the answer may be lost and another host may accept it too. It *opens* when an
//! ingress shows the ballot. Open flows outlive the process, since their sockets do.

mod claims;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use quorate_model::{Context, Event, NodeId, Pid, Process, Service};

use self::claims::Claims;
use super::audit::{Pages, after};
use super::{
    Affinity, Ballot, Fleet, Flow, FlowDirectory, Load, LocalMessage, Message, Mutant, Options, PAGE_FLOWS_MAX, Packet,
    PeerMessage, Reason, Record, Rendezvous, Revision, ServiceAddress, Stage, Timer, exactly, output, pid, send,
};
use crate::gossip::Roles;

/// How long a reservation waits for its first packet.
const RESERVED_FOR: Duration = Duration::from_secs(1);
/// How many flows are looked at for one page of a recall.
const SCANNED_FLOWS_MAX: usize = 512;

/// The host agent.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct HostAgent<D = Rendezvous> {
    epoch: u64,
    directory: D,
    options: Options,
    fleet: Arc<Fleet>,
    /// The first revision that it saw itself in, since it started or was removed. Until then it accepts nothing.
    joined: Option<Revision>,
    /// Offers from earlier revisions are refused.
    fence: Revision,
    /// What the disk has as [`Memory::floor`](super::Memory::floor).
    floor: u64,
    unfit: BTreeMap<ServiceAddress, Reason>,
    silent_egresses: BTreeSet<NodeId>,
    /// The greatest ballot of each tracker.
    latest: BTreeMap<NodeId, Ballot>,
    reserved: BTreeMap<Flow, Decision>,
    /// The keys are durable.
    open: BTreeMap<Flow, Open>,
    ending_count: usize,
    claims: Claims,
}

/// The offer that brought a flow to its host.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Decision {
    /// The tracker that made the offer.
    pub tracker: NodeId,
    /// The name of the offer.
    pub ballot: Ballot,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Open {
    /// `None` for a flow of an earlier epoch.
    decision: Option<Decision>,
    /// The last ingress that has asked for the flow.
    ingress: Option<NodeId>,
    /// The client has finished, so the flow is no load any more.
    is_ending: bool,
}

impl<D: FlowDirectory> HostAgent<D> {
    /// An agent that knows no fleet yet. `epoch` must differ from that of each earlier start on this machine.
    pub fn new(epoch: u64, directory: D, options: Options) -> Self {
        let (fleet, latest, reserved, open, claims) = Default::default();
        Self {
            epoch,
            directory,
            options,
            fleet,
            joined: None,
            fence: Revision::default(),
            floor: u64::MAX,
            unfit: BTreeMap::new(),
            silent_egresses: BTreeSet::new(),
            latest,
            reserved,
            open,
            ending_count: 0,
            claims,
        }
    }

    /// How many flows are reserved, or open and not ending.
    pub fn load(&self) -> u32 {
        (self.reserved.len() + self.open.len() - self.ending_count) as u32
    }

    /// How many flows are open.
    pub fn open_count(&self) -> usize {
        self.open.len()
    }

    /// Whether it has no reserved, open or claimed flows.
    pub fn is_empty(&self) -> bool {
        self.reserved.is_empty() && self.open.is_empty() && self.claims.flows.is_empty()
    }

    /// Whether packets of this flow reach their socket.
    pub fn is_open(&self, flow: &Flow) -> bool {
        self.open.contains_key(flow)
    }

    /// Whether the client of an open flow has finished.
    pub fn is_ending(&self, flow: &Flow) -> bool {
        self.open.get(flow).is_some_and(|open| open.is_ending)
    }

    /// Whether the trackers can know all its flows.
    pub fn is_settled(&self) -> bool {
        self.joined.is_some() && self.claims.flows.is_empty()
    }

    /// The egresses that get its replies: those that are not silent, or else all.
    pub fn egresses(&self) -> impl Iterator<Item = NodeId> + Clone {
        let all = self.fleet.egresses();
        let are_all_silent = self.silent_egresses.len() == all.len();
        all.iter().copied().filter(move |egress| are_all_silent || !self.silent_egresses.contains(egress))
    }

    /// What brought an open flow here, if that was in this epoch.
    pub fn decision(&self, flow: &Flow) -> Option<Decision> {
        self.open.get(flow)?.decision
    }

    /// Whether it would reject even a last offer.
    pub fn is_full(&self) -> bool {
        self.reserved.len() + self.open.len() >= self.options.flows_max as usize
    }

    /// A flow of an earlier epoch gets a ballot above all that were made before this epoch, and below all later ones.
    fn ballot_of(&self, open: &Open) -> Ballot {
        open.decision
            .map_or(Ballot { revision: self.joined.unwrap_or_default(), sequence: 0 }, |decision| decision.ballot)
    }

    fn on_fleet(&mut self, fleet: Arc<Fleet>, cx: &mut Context<'_, Self>) {
        if self.joined.is_some() && !self.takes_part_in(fleet.revision()) {
            self.leave(cx);
        }
        self.silent_egresses.retain(|egress| fleet.egresses().contains(egress));
        self.fleet = fleet;
        match self.fleet.epoch_of(cx.me.node, Roles::HOST_AGENT) {
            None => self.give_up(cx),
            Some(epoch) if epoch == self.epoch && self.joined.is_none() => {
                // No earlier epoch has promised a later revision than this.
                (self.joined, self.fence) = (Some(self.fleet.revision()), self.fleet.revision());
                self.claim(cx);
            }
            Some(_) => {} // nothing new, or still its earlier epoch
        }
    }

    /// (9) An amendment admits a host only to its own stored fleet, since the process before may have taken part in later ones.
    fn takes_part_in(&self, revision: Revision) -> bool {
        self.joined.is_some_and(|joined| !joined.is_amended() || revision.stored <= joined.stored)
    }

    fn leave(&mut self, cx: &mut Context<'_, Self>) {
        self.joined = None;
        core::mem::take(&mut self.reserved).into_keys().for_each(|flow| cx.stop(Timer::Flow(flow)));
    }

    fn on_offer(&mut self, flow: Flow, offer: Decision, is_last: bool, cx: &mut Context<'_, Self>) {
        let Decision { tracker, ballot } = offer;
        let latest = self.latest.entry(tracker).or_default();
        // (1) A ballot is accepted once, so a placement that has ended never comes back.
        let is_new = ballot > *latest || self.options.breaks(Mutant::AcceptsTwice);
        *latest = ballot.max(*latest);
        let is_current = (ballot.revision >= self.fence || self.options.breaks(Mutant::AcceptsOldOffers))
            && self.reserved.get(&flow).is_none_or(|reserved| reserved.ballot < ballot);
        let has_room = self.reserved.len() + self.open.len() < self.options.room_for(&flow);
        let is_able = self.takes_part_in(ballot.revision) && has_room;
        let verdict = self.unfit.get(&flow.service).copied();
        // The tracker's news may be old, and a replica must not take a single write. A flow that it claims is no new one.
        let is_barred = self.fleet.needs_check(&flow.service)
            && verdict >= Some(Reason::Check)
            && !self.claims.flows.contains(&flow);
        let is_willing = (is_last && !is_barred) || (verdict.is_none() && self.load() < self.options.limit);
        if !(is_new && is_current && is_able && is_willing) {
            let load = is_able.then(|| Load { reason: verdict.unwrap_or(Reason::Limit), flows: self.load() });
            return send(cx, Service::Tracker, tracker, PeerMessage::Rejected { flow, ballot, load });
        }
        if let Some(open) = self.open.get_mut(&flow) {
            open.decision = open.decision.filter(|decision| decision.ballot > ballot).or(Some(offer));
        } else {
            self.reserved.insert(flow, offer);
            cx.set(Timer::Flow(flow), exactly(RESERVED_FOR));
        }
        send(cx, Service::Tracker, tracker, PeerMessage::Accepted(flow, ballot));
    }

    fn on_deliver(&mut self, ingress: NodeId, packet: Packet, ballot: Option<Ballot>, cx: &mut Context<'_, Self>) {
        self.open_reserved(packet.flow, ballot, cx);
        self.open.entry(packet.flow).and_modify(|open| open.ingress = Some(ingress));
        self.on_forward(ingress, packet, cx);
    }

    /// A primary has told this ballot. If the reservation has ended, the trackers are told that.
    fn open_reserved(&mut self, flow: Flow, ballot: Option<Ballot>, cx: &mut Context<'_, Self>) {
        let decision = self.reserved.get(&flow).copied().filter(|reserved| Some(reserved.ballot) == ballot);
        if decision.is_some() || self.options.breaks(Mutant::OpensAnything) {
            self.reserved.remove(&flow);
            self.claims.flows.remove(&flow);
            cx.stop(Timer::Flow(flow));
            cx.append(self, Record::Added(flow, cx.me.node));
        }
        match (self.open.get_mut(&flow), ballot) {
            (Some(open), _) => open.decision = decision.or(open.decision),
            (None, Some(ballot)) => self.announce([(flow, ballot, None)], cx),
            (None, None) => {}
        }
    }

    fn on_forward(&mut self, ingress: NodeId, packet: Packet, cx: &mut Context<'_, Self>) {
        let Some(open) = self.open.get_mut(&packet.flow) else {
            if self.fleet.affinity(&packet.flow.service) == Affinity::Datagram {
                return output(cx, LocalMessage::Request(packet));
            }
            return send(cx, Service::Ingress, ingress, PeerMessage::Returned(packet));
        };
        // A client may use the port again before the host has noticed that the last socket is gone.
        let is_ending = packet.stage == Stage::Ends || (open.is_ending && !packet.stage.opens());
        self.ending_count = self.ending_count + usize::from(is_ending) - usize::from(open.is_ending);
        open.is_ending = is_ending;
        output(cx, LocalMessage::Request(packet));
    }

    fn on_reply(&self, packet: Packet, cx: &mut Context<'_, Self>) {
        let count = if self.fleet.egresses().contains(&cx.me.node) { 0 } else { self.egresses().count() as u64 };
        let at = packet.flow.digest().checked_rem(count);
        match at.and_then(|at| self.egresses().nth(at as usize)) {
            Some(egress) => send(cx, Service::Egress, egress, PeerMessage::Reply(packet)),
            None => output(cx, LocalMessage::Reply(packet)),
        }
    }

    fn on_close(&mut self, flows: Vec<Flow>, cx: &mut Context<'_, Self>) {
        let mut closed = Vec::new();
        for flow in flows {
            self.claims.flows.remove(&flow);
            let Some(open) = self.open.get(&flow) else { continue };
            closed.push((flow, self.ballot_of(open), open.ingress));
            cx.append(self, Record::Removed(flow));
        }
        self.announce(closed, cx);
    }

    fn announce(&self, closed: impl IntoIterator<Item = (Flow, Ballot, Option<NodeId>)>, cx: &mut Context<'_, Self>) {
        let mut pages = Pages::default();
        for (flow, ballot, ingress) in closed {
            ingress.into_iter().for_each(|ingress| pages.add(pid(Service::Ingress, ingress), flow, ballot));
            if let Some(trackers) = self.directory.locate(&flow, self.fleet.trackers()) {
                let other = (trackers.secondary != trackers.primary).then_some(trackers.secondary);
                for tracker in other.into_iter().chain([trackers.primary]) {
                    pages.add(pid(Service::Tracker, tracker), flow, ballot);
                }
            }
        }
        pages.send(PeerMessage::Closed, cx);
    }

    fn on_audit(&self, from: Pid, flows: Vec<(Flow, Ballot)>, cx: &mut Context<'_, Self>) {
        let mut pages = Pages::default();
        for (flow, ballot) in flows {
            if !self.open.contains_key(&flow) && self.reserved.get(&flow).is_none_or(|it| it.ballot != ballot) {
                pages.add(from, flow, ballot);
            }
        }
        pages.send(PeerMessage::Closed, cx);
    }

    fn on_recall(
        &mut self,
        tracker: NodeId,
        revision: Revision,
        trackers: &[NodeId],
        start: Option<Flow>,
        cx: &mut Context<'_, Self>,
    ) {
        if revision.stored > self.floor && !self.options.breaks(Mutant::RecallsEarly) {
            return output(cx, LocalMessage::Floor(revision.stored)); // (9) the tracker asks again
        }
        if revision > self.fence {
            // (3) The pages show only open flows, so no older reservation may open behind them.
            self.fence = revision;
            self.latest.retain(|_, ballot| ballot.revision >= revision);
            let keeps = self.options.breaks(Mutant::KeepsReservations);
            self.reserved.retain(|_, reserved| keeps || reserved.ballot.revision >= revision);
        }
        let (mut flows, mut next) = (Vec::new(), None);
        for (at, (flow, open)) in self.open.range(after(start)).enumerate() {
            if self.directory.locate(flow, trackers).is_some_and(|both| both.include(tracker)) {
                flows.push((*flow, self.ballot_of(open)));
            }
            if flows.len() == PAGE_FLOWS_MAX || at == SCANNED_FLOWS_MAX {
                next = Some(*flow);
                break;
            }
        }
        send(cx, Service::Tracker, tracker, PeerMessage::Recalled { revision, after: start, flows, next });
    }

    fn on_peer(&mut self, from: Pid, message: PeerMessage, cx: &mut Context<'_, Self>) {
        match message {
            PeerMessage::Forward(packet) => self.on_forward(from.node, packet, cx),
            PeerMessage::Deliver(packet, ballot) => self.on_deliver(from.node, packet, ballot, cx),
            PeerMessage::Offer { flow, ballot, is_last } => {
                self.on_offer(flow, Decision { tracker: from.node, ballot }, is_last, cx);
            }
            PeerMessage::Found { flow, host, ballot, .. } => self.on_found(flow, host, ballot, cx),
            PeerMessage::Audit(flows) => self.on_audit(from, flows, cx),
            PeerMessage::Recall { revision, trackers, after } if self.takes_part_in(revision) => {
                self.on_recall(from.node, revision, &trackers, after, cx);
            }
            _ => {} // too early, or meant for another role
        }
    }
}

impl<D: FlowDirectory> Process for HostAgent<D> {
    type Message = Message;
    type Timer = Timer;
    type Record = Record;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        match event {
            Event::Message { from, message: Message::Peer(message) } => self.on_peer(from, message, cx),
            Event::Message { message: Message::Local(message), .. } => match message {
                LocalMessage::Fleet(fleet) if fleet.revision() > self.fleet.revision() => self.on_fleet(fleet, cx),
                LocalMessage::Reply(packet) => self.on_reply(packet, cx),
                LocalMessage::Close(flows) => self.on_close(flows, cx),
                LocalMessage::Health(limit, unfit) => (self.options.limit, self.unfit) = (limit, unfit),
                LocalMessage::Remembered(memory) => self.floor = memory.floor,
                LocalMessage::Heard(node, Some(_)) => _ = self.silent_egresses.remove(&node),
                LocalMessage::Heard(node, None) if self.fleet.egresses().contains(&node) => {
                    self.silent_egresses.insert(node);
                }
                _ => {} // an old fleet, or meant for another role
            },
            Event::Alarm(Timer::Flow(flow)) => {
                let expired = self.reserved.remove(&flow);
                self.announce(expired.map(|reserved| (flow, reserved.ballot, None)), cx);
            }
            Event::Alarm(Timer::Claim) => self.claim(cx),
            _ => {} // the start; it sets no other alarms
        }
    }

    fn replay(&mut self, record: Record) {
        match record {
            Record::Added(flow, _) => _ = self.open.entry(flow).or_default(),
            Record::Removed(flow) => {
                self.ending_count -= usize::from(self.open.remove(&flow).is_some_and(|open| open.is_ending));
            }
        }
    }

    fn compact(&self) -> impl Iterator<Item = Record> {
        self.open.keys().map(|flow| Record::Added(*flow, NodeId::default()))
    }
}
