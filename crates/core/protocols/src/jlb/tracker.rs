//! The flow tracker: knows the placements of its flows, and tells ingresses. `offers` finds a host for a new flow, and `recall` learns
//! the flows from the hosts again. A tracker has no durable state.

mod doubts;
mod offers;
mod recall;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;

use quorate_model::{Context, Event, NodeId, Process, Service};

use self::doubts::Doubts;
use self::offers::Offers;
use self::recall::Recall;
use super::audit::Audit;
use super::{
    Fleet, Flow, FlowDirectory, HostLoads, LocalMessage, Message, Mutant, Options, PeerMessage, Placement, Record,
    Rendezvous, Revision, Stage, Timer, Trackers, send,
};

/// The flow tracker.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Tracker<D = Rendezvous> {
    me: NodeId,
    epoch: u64,
    directory: D,
    options: Options,
    /// The last fleet, if it has this tracker in this epoch. Otherwise the tracker does nothing.
    fleet: Option<Arc<Fleet>>,
    revision: Revision,
    placements: BTreeMap<Flow, Placement>,
    audit: Audit,

    /// The trackers of each fleet since the last complete recall. Empty if there was none.
    informed_among: Vec<Vec<NodeId>>,
    recalls: BTreeMap<NodeId, Recall>,
    doubts: Doubts,

    offers: BTreeMap<Flow, Offers>,
    sequence: u64,
    /// Hosts that were silent or full a moment ago.
    avoided: BTreeSet<NodeId>,
    host_loads: HostLoads,
}

impl<D: FlowDirectory> Tracker<D> {
    /// A tracker that knows no fleet yet. `epoch` must differ from that of each earlier start on this machine.
    pub fn new(me: NodeId, epoch: u64, directory: D, options: Options) -> Self {
        Self {
            me,
            epoch,
            directory,
            options,
            fleet: None,
            revision: Revision::default(),
            placements: BTreeMap::new(),
            audit: Audit::default(),
            informed_among: Vec::new(),
            recalls: BTreeMap::new(),
            offers: BTreeMap::new(),
            sequence: 0,
            avoided: BTreeSet::new(),
            doubts: Doubts::default(),
            host_loads: HostLoads::default(),
        }
    }

    /// As if it had recalled from all hosts of `fleet` and found no flows: for tests that begin with a running fleet.
    #[must_use]
    pub fn knowing(self, fleet: Arc<Fleet>) -> Self {
        let informed_among = alloc::vec![fleet.trackers().to_vec()];
        Self { revision: fleet.revision(), fleet: Some(fleet), informed_among, ..self }
    }

    /// The placements that it knows.
    pub fn placements(&self) -> &BTreeMap<Flow, Placement> {
        &self.placements
    }

    /// What it has heard about the other machines.
    pub fn host_loads(&self) -> &HostLoads {
        &self.host_loads
    }

    /// The revision of the last fleet that it has heard of.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Whether it neither knows nor offers a flow.
    pub fn is_empty(&self) -> bool {
        self.placements.is_empty() && self.offers.is_empty()
    }

    /// The trackers of a flow, if this is one of them.
    fn trackers_of(&self, flow: &Flow) -> Option<Trackers> {
        self.directory.locate(flow, self.fleet.as_ref()?.trackers()).filter(|trackers| trackers.include(self.me))
    }

    fn is_host(&self, node: NodeId) -> bool {
        self.fleet.as_ref().is_some_and(|fleet| fleet.is_host(node))
    }

    /// Sends a message to the ingress that has asked, or to the host that has asked in the place of one.
    fn answer(&self, ingress: NodeId, message: PeerMessage, cx: &mut Context<'_, Self>) {
        send(cx, if self.is_host(ingress) { Service::HostAgent } else { Service::Ingress }, ingress, message);
    }

    fn on_find(&mut self, ingress: NodeId, flow: Flow, stage: Stage, cx: &mut Context<'_, Self>) {
        let Some(Trackers { primary, secondary }) = self.trackers_of(&flow) else { return };
        if stage == Stage::Migrates(ingress)
            && !self.is_host(ingress)
            && !self.options.breaks(Mutant::PlacesEarlyClaims)
        {
            return; // a host claims the flow, and this tracker has yet to hear that the host is back
        }
        let is_informed = self.is_informed(&flow);
        if let Some(&Placement { host, ballot }) = self.placements.get(&flow) {
            // (2) A secondary cannot know whether the placement has reached the primary. (8) Nor can a primary in doubt, which may
            // have been the secondary.
            let ballot = (primary == self.me && self.doubts.is_empty()).then_some(ballot);
            self.answer(ingress, PeerMessage::Found { flow, host, ballot, is_new: false }, cx);
        } else if is_informed && !stage.opens() {
            self.answer(ingress, PeerMessage::NotFound(flow), cx);
        } else if primary == self.me {
            self.tell(secondary, PeerMessage::Place { revision: self.revision, flow, stage, ingress, is_informed }, cx);
        }
    }

    fn on_place(&mut self, ingress: NodeId, flow: Flow, stage: Stage, is_informed: bool, cx: &mut Context<'_, Self>) {
        match self.placements.get(&flow) {
            Some(&placement) => self.pass_back(ingress, flow, placement, cx),
            None if !is_informed && !self.is_informed(&flow) => {} // (4) the ingress asks again
            None if stage.opens() => self.begin_offers(ingress, flow, stage, cx),
            None => self.answer(ingress, PeerMessage::NotFound(flow), cx),
        }
    }

    fn pass_back(&mut self, ingress: NodeId, flow: Flow, placement: Placement, cx: &mut Context<'_, Self>) {
        let Some(Trackers { primary, .. }) = self.trackers_of(&flow) else { return };
        self.tell(primary, PeerMessage::Placed { revision: self.revision, flow, placement, ingress }, cx);
    }

    fn on_placed(&mut self, ingress: NodeId, flow: Flow, placement: Placement, cx: &mut Context<'_, Self>) {
        let Placement { host, ballot } = self.record(flow, placement, cx);
        self.answer(ingress, PeerMessage::Found { flow, host, ballot: Some(ballot), is_new: true }, cx);
    }

    /// Keeps the later of two placements, and returns it.
    fn record(&mut self, flow: Flow, placement: Placement, cx: &mut Context<'_, Self>) -> Placement {
        self.audit.start(&self.options, cx);
        let known = self.placements.entry(flow).or_insert(placement);
        if placement.ballot > known.ballot {
            *known = placement;
        }
        *known
    }

    /// Sends a message to the other tracker of a flow. The only tracker of a fleet is both.
    fn tell(&mut self, tracker: NodeId, message: PeerMessage, cx: &mut Context<'_, Self>) {
        if tracker == self.me {
            self.on_peer(tracker, message, cx)
        } else {
            send(cx, Service::Tracker, tracker, message)
        }
    }

    fn on_peer(&mut self, from: NodeId, message: PeerMessage, cx: &mut Context<'_, Self>) {
        let is_current = |revision| self.fleet.is_some() && revision == self.revision && self.doubts.is_empty();
        match message {
            PeerMessage::Find(flow, stage) => self.on_find(from, flow, stage, cx),
            PeerMessage::Place { revision, flow, stage, ingress, is_informed } if is_current(revision) => {
                self.on_place(ingress, flow, stage, is_informed, cx);
            }
            PeerMessage::Placed { revision, flow, placement, ingress }
                if is_current(revision) || self.options.breaks(Mutant::IgnoresRevision) =>
            {
                self.on_placed(ingress, flow, placement, cx);
            }
            PeerMessage::Accepted(flow, ballot) => self.on_accepted(flow, Placement { host: from, ballot }, cx),
            PeerMessage::Rejected { flow, ballot, load } => {
                self.on_rejected(flow, Placement { host: from, ballot }, load, cx);
            }
            PeerMessage::Closed(flows) => {
                for (flow, ballot) in flows {
                    if self.placements.get(&flow).is_some_and(|known| known.host == from && known.ballot <= ballot) {
                        self.placements.remove(&flow);
                    }
                }
            }
            PeerMessage::Sealed(seal) => self.doubts.on_sealed(from, seal),
            PeerMessage::Recalled { revision, after, flows, next } => {
                self.on_recalled(from, (revision, after), flows, next, cx);
            }
            _ => {} // of another revision, or meant for another role
        }
    }
}

impl<D: FlowDirectory> Process for Tracker<D> {
    type Message = Message;
    type Timer = Timer;
    type Record = Record;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        match event {
            Event::Message { from, message: Message::Peer(message) } => self.on_peer(from.node, message, cx),
            Event::Message { message: Message::Local(LocalMessage::Fleet(fleet)), .. }
                if fleet.revision() > self.revision =>
            {
                self.on_fleet(fleet, cx);
            }
            Event::Message { message: Message::Local(LocalMessage::Heard(node, news)), .. } => {
                if let Some(fleet) = &self.fleet {
                    self.host_loads.on_heard(fleet, node, news);
                }
            }
            Event::Alarm(Timer::Doubt) => self.on_doubt(cx),
            Event::Alarm(Timer::Flow(flow)) => self.on_silence(flow, cx),
            Event::Alarm(Timer::Recall(host)) => self.recall(host, cx),
            Event::Alarm(Timer::Pardon(host)) => _ = self.avoided.remove(&host),
            Event::Alarm(Timer::Audit) => self.audit.on_alarm(&self.placements, |placement| *placement, cx),
            _ => {} // the start, an old fleet, or meant for another role
        }
    }

    fn replay(&mut self, _: Record) {}

    fn compact(&self) -> impl Iterator<Item = Record> {
        core::iter::empty()
    }
}
