//! A stub for the swami, which changes the configuration of a chain according to a fixed plan.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_model::time::Staleness;
use quorate_model::{Context, Event, Instant, NodeId, Pid, Process};
use quorate_protocols::chain::membership::{self, Asked};
use quorate_protocols::chain::{Change, Configuration, Message, PeerMessage, Record, Timer};

use super::Lists;
use super::chain::CastMessage;

/// The decider repeats an unconfirmed configuration after one to two times this duration.
const TELL_AGAIN: Duration = Duration::from_millis(100);

/// Makes the changes of a plan in order. It admits a joiner when the tail reports that the joiner has caught up, and makes each other
/// change when a message from outside triggers it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Decider {
    plan: Vec<Change>,
    nodes: Vec<NodeId>,
    founded: Configuration,
    /// Durable: the newest configuration.
    newest: Configuration,
    /// How many changes have been triggered but not made yet.
    due: u32,
    /// The prefix length that each node has reported.
    acts_on: BTreeMap<NodeId, u64>,
    lease: Option<Lease>,
    /// The latest time at which each node may have been granted a read lease.
    granted: BTreeMap<NodeId, Instant>,
    /// The node that was asked to give up its lease, and the unique number of that request.
    retiring: Option<(NodeId, u64)>,
}

/// How the decider grants read leases.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Lease {
    /// The term, on the clock of the node that asked.
    pub term: Duration,
    /// How long the decider waits for a lease to expire, on its own clock: the term plus the possible drift.
    pub waits: Duration,
    /// Whether the decider asks a leaving node to give up its lease, which saves the wait.
    pub retires: bool,
}

impl Decider {
    pub(super) fn new(plan: Vec<Change>, nodes: Vec<NodeId>, founded: Configuration, lease: Option<Lease>) -> Self {
        let newest = founded.clone();
        let (acts_on, granted) = (BTreeMap::new(), BTreeMap::new());
        Self { plan, nodes, founded, newest, due: 0, acts_on, lease, granted, retiring: None }
    }

    /// The newest configuration.
    #[must_use]
    pub fn newest(&self) -> &Configuration {
        &self.newest
    }

    /// Whether the joiner is to be admitted next.
    #[must_use]
    pub fn waits_for_joiner(&self) -> bool {
        matches!(self.next(), Some(Change::Admit(_)))
    }

    fn next(&self) -> Option<Change> {
        let decided = self.newest.prefix_len() - self.founded.prefix_len();
        self.plan.get(usize::try_from(decided).ok()?).copied()
    }

    /// Decides on the joins and leaves that are due.
    fn decide_due(&mut self, cx: &mut Context<'_, Self>) {
        while self.due > 0
            && let Some(change @ (Change::Join(_) | Change::Leave(_) | Change::Lead(_))) = self.next()
        {
            if let Some((node, left)) = self.read_lease_of(change, cx.now) {
                if self.lease.is_some_and(|lease| lease.retires) {
                    let asked = self.retiring.filter(|(retiring, _)| *retiring == node);
                    let (_, revision) = *self.retiring.insert(asked.unwrap_or((node, cx.now.0)));
                    self.tell_one(node, membership::Message::Retire { revision }, cx);
                }
                return cx.set(Timer::Renew, left..left);
            }
            self.due -= 1;
            self.decide(change, cx);
        }
    }

    /// The node that `change` removes, and the time left on its read lease.
    fn read_lease_of(&self, change: Change, now: Instant) -> Option<(NodeId, Duration)> {
        let Change::Leave(node) = change else { return None };
        let (lease, granted) = (self.lease?, *self.granted.get(&node)?);
        let left = Staleness::proven(granted).remaining(lease.waits, now);
        (left > Duration::ZERO).then_some((node, left))
    }

    /// A node that reports its pace needs an invitation for its joiner.
    fn on_report(&mut self, from: Pid, asked: Asked, prefix_len: u64, cx: &mut Context<'_, Self>) {
        self.on_renew(from, asked, prefix_len, cx);
        if self.newest.joiner().is_some() && from.node == self.newest.tail() {
            self.tell_one(from.node, membership::Message::Invite { prefix_len: self.newest.prefix_len() }, cx);
        }
    }

    /// Grants a read lease, unless the node is about to leave or acts on an old configuration.
    fn on_renew(&mut self, from: Pid, asked: Asked, prefix_len: u64, cx: &mut Context<'_, Self>) {
        let leaves = self.due > 0 && self.next() == Some(Change::Leave(from.node));
        let knows = prefix_len == self.newest.prefix_len() && self.is_in_chain(from.node);
        let Some(lease) = self.lease.filter(|_| knows && !leaves) else { return };
        self.granted.insert(from.node, cx.now);
        self.retiring = self.retiring.filter(|(node, _)| *node != from.node);
        self.tell_one(from.node, membership::Message::Granted { asked, term: lease.term }, cx);
    }

    /// A node has given up its read lease.
    fn on_retired(&mut self, node: NodeId, revision: u64, cx: &mut Context<'_, Self>) {
        if self.retiring == Some((node, revision)) {
            self.retiring = None;
            self.granted.remove(&node);
            self.decide_due(cx);
        }
    }

    fn tell_one(&self, node: NodeId, message: membership::Message, cx: &mut Context<'_, Self>) {
        cx.send(Pid { node, ..cx.me }, Message::Peer(PeerMessage::Membership(message)));
    }

    fn is_in_chain(&self, node: NodeId) -> bool {
        self.newest.is_member(node) || self.newest.joiner() == Some(node)
    }

    fn decide(&mut self, change: Change, cx: &mut Context<'_, Self>) {
        let next = self.newest.after(change).expect("a plan is made of changes that can follow");
        cx.append(self, Record::Configured(next));
        self.tell(cx);
    }

    fn on_acts_on(&mut self, from: NodeId, prefix_len: u64, caught_up: bool, cx: &mut Context<'_, Self>) {
        let known = self.acts_on.entry(from).or_default();
        *known = prefix_len.max(*known);
        let of_newest = prefix_len == self.newest.prefix_len() && from == self.newest.tail();
        if let Some(change @ Change::Admit(_)) = self.next()
            && caught_up
            && of_newest
        {
            self.decide(change, cx);
            self.decide_due(cx);
        }
        if self.behind().next().is_none() {
            cx.stop(Timer::Retry);
        }
    }

    fn on_membership(&mut self, from: Pid, message: membership::Message, cx: &mut Context<'_, Self>) {
        match message {
            membership::Message::ActsOn { prefix_len, heard_len, caught_up } => {
                self.on_acts_on(from.node, prefix_len, caught_up, cx);
                if heard_len > prefix_len {
                    self.tell_one(from.node, membership::Message::Configure(self.newest.clone()), cx);
                }
            }
            membership::Message::Renew { asked, prefix_len, .. } => self.on_renew(from, asked, prefix_len, cx),
            membership::Message::RenewAt { asked, prefix_len, .. } => self.on_report(from, asked, prefix_len, cx),
            membership::Message::Report(ref report) => self.on_report(from, report.asked, report.prefix_len, cx),
            membership::Message::Retired { revision } => self.on_retired(from.node, revision, cx),
            _ => {} // meant for a node
        }
    }

    /// The nodes that have not confirmed the newest configuration.
    fn behind(&self) -> impl Iterator<Item = NodeId> {
        let founded = self.founded.prefix_len();
        let acts_on = move |node: &NodeId| self.acts_on.get(node).copied().unwrap_or(founded);
        self.nodes.iter().copied().filter(move |node| acts_on(node) < self.newest.prefix_len())
    }

    fn tell(&self, cx: &mut Context<'_, Self>) {
        for node in self.behind() {
            self.tell_one(node, membership::Message::Configure(self.newest.clone()), cx);
        }
        if self.behind().next().is_some() {
            cx.set(Timer::Retry, TELL_AGAIN..TELL_AGAIN * 2);
        }
    }
}

impl Process for Decider {
    type Message = CastMessage;
    type Timer = Timer;
    type Record = Record<Lists>;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        match event {
            Event::Message { from, message: Message::Peer(PeerMessage::Membership(message)) } => {
                self.on_membership(from, message, cx)
            }
            Event::Message { message: Message::Peer(PeerMessage::Relay(_)), .. } => {
                self.due += 1;
                self.decide_due(cx);
            }
            Event::Alarm(Timer::Renew) => self.decide_due(cx),
            Event::Start => {
                // The grants of earlier epochs are forgotten, but none was later than now.
                if self.lease.is_some() {
                    self.granted = self.nodes.iter().map(|node| (*node, cx.now)).collect();
                }
                self.tell(cx);
            }
            Event::Alarm(_) => self.tell(cx),
            Event::Message { .. } => {} // meant for a node
        }
    }

    fn replay(&mut self, record: Record<Lists>) {
        if let Record::Configured(configuration) = record {
            self.newest = configuration;
        }
    }

    fn compact(&self) -> impl Iterator<Item = Record<Lists>> {
        [Record::Configured(self.newest.clone())].into_iter()
    }
}
