//! A stub for a node of a chain. It asks for leases, acts on configurations, retires, and as the tail reports that a joiner has caught up.
//! It holds no data, so the properties only check which nodes may serve, and when.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_control::swami::Message;
use quorate_model::{Context, Event, Instant, NodeId, Pid, Process, wire_enum};
use quorate_protocols::chain::Configuration;
use quorate_protocols::chain::membership;

use super::swami_role::SwamiTimer;

/// A rule of the node that a test breaks on purpose.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum NodeMutant {
    /// Counts its lease from the arrival of the grant.
    CountsFromGrant,
    /// Accepts grants that it requested before it retired.
    ServesAgain,
}

/// The timers of the stub.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum NodeTimer {
    /// Ask for a lease.
    Renew,
    /// The joiner has finished copying.
    Copied,
}

/// A durable record of the stub.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum NodeRecord {
    /// The node acts on this configuration.
    Configured(Configuration),
    /// As the tail, it commits nothing without the joiner under the prefix of this length.
    CaughtUp(u64),
}

/// The stub for a node of a chain.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct ChainNode {
    swamis: Vec<Pid>,
    renew_every: Duration,
    mutant: Option<NodeMutant>,

    // Durable.
    configuration: Option<Configuration>,
    caught_up: BTreeSet<u64>,

    // Volatile.
    /// Grants for requests up to this time are void: the node sent them in an earlier epoch, or before it retired.
    not_before: Option<Instant>,
    read_lease: Option<(Instant, Duration)>,
    heard_len: u64,
}

impl ChainNode {
    /// A node that begins with `configuration`, if it is a member from the beginning.
    #[must_use]
    pub fn new(swamis: Vec<Pid>, configuration: Option<Configuration>, renew_every: Duration) -> Self {
        Self {
            swamis,
            renew_every,
            mutant: None,
            configuration,
            caught_up: BTreeSet::new(),
            not_before: None,
            read_lease: None,
            heard_len: 0,
        }
    }

    /// Breaks one rule.
    #[must_use]
    pub fn breaking(mut self, mutant: NodeMutant) -> Self {
        self.mutant = Some(mutant);
        self
    }

    /// Whether this node, `me`, would serve at `now` on its clock: it considers itself a member, and holds a lease.
    #[must_use]
    pub fn serves(&self, me: NodeId, now: Instant) -> bool {
        let is_member = self.configuration.as_ref().is_some_and(|it| it.is_member(me));
        is_member && self.read_lease.is_some_and(|(from, term)| now < from + term)
    }

    /// The configuration that the node acts on.
    #[must_use]
    pub fn configuration(&self) -> Option<&Configuration> {
        self.configuration.as_ref()
    }

    /// The prefix lengths under which this node was the tail, and the joiner caught up.
    #[must_use]
    pub fn caught_up(&self) -> &BTreeSet<u64> {
        &self.caught_up
    }

    fn prefix_len(&self) -> u64 {
        self.configuration.as_ref().map_or(0, Configuration::prefix_len)
    }

    fn is_placed(&self, me: NodeId) -> bool {
        self.configuration.as_ref().is_some_and(|it| it.is_member(me) || it.joiner() == Some(me))
    }

    fn tell(&self, message: &membership::Message, cx: &mut Context<'_, Self>) {
        for swami in &self.swamis {
            cx.send(*swami, Message::Membership(message.clone()));
        }
    }

    fn send_acts_on(&self, cx: &mut Context<'_, Self>) {
        let prefix_len = self.prefix_len();
        let caught_up = self.caught_up.contains(&prefix_len);
        let heard_len = self.heard_len.max(prefix_len);
        self.tell(&membership::Message::ActsOn { prefix_len, heard_len, caught_up }, cx);
    }

    fn renew(&self, cx: &mut Context<'_, Self>) {
        let asked = membership::Asked { epoch: 0, at: cx.now };
        let (prefix_len, is_answered) = (self.prefix_len(), true);
        self.tell(&membership::Message::Renew { asked, prefix_len, is_answered }, cx);
        cx.set(SwamiTimer::Node(NodeTimer::Renew), self.renew_every..self.renew_every);
    }

    fn start_copy(&self, cx: &mut Context<'_, Self>) {
        let Some(configuration) = &self.configuration else { return };
        let is_tail = configuration.tail() == cx.me.node;
        if is_tail && configuration.joiner().is_some() && !self.caught_up.contains(&self.prefix_len()) {
            cx.set(SwamiTimer::Node(NodeTimer::Copied), self.renew_every..self.renew_every * 4);
        }
    }

    fn on_membership(&mut self, from: Pid, message: membership::Message, cx: &mut Context<'_, Self>) {
        match message {
            membership::Message::Granted { asked, term } => {
                let asked = asked.at;
                let is_old = self.not_before.is_some_and(|not_before| asked <= not_before);
                if is_old && self.mutant != Some(NodeMutant::ServesAgain) {
                    return;
                }
                let from = if self.mutant == Some(NodeMutant::CountsFromGrant) { cx.now } else { asked };
                if self.read_lease.is_none_or(|(known, _)| known <= from) {
                    self.read_lease = Some((from, term));
                }
            }
            membership::Message::Configure(next) => {
                if next.prefix_len() > self.prefix_len() {
                    cx.append(self, NodeRecord::Configured(next));
                    if !self.is_placed(cx.me.node) {
                        self.read_lease = None;
                    }
                    self.start_copy(cx);
                }
                self.send_acts_on(cx);
            }
            membership::Message::Retire { revision } => {
                (self.read_lease, self.not_before) = (None, Some(cx.now));
                cx.send(from, Message::Membership(membership::Message::Retired { revision }));
            }
            _ => {} // meant for a swami
        }
    }
}

impl Process for ChainNode {
    type Message = Message;
    type Timer = SwamiTimer;
    type Record = NodeRecord;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        match event {
            Event::Start => {
                self.not_before = Some(cx.now);
                self.start_copy(cx);
                cx.set(SwamiTimer::Node(NodeTimer::Renew), Duration::from_nanos(1)..self.renew_every);
            }
            Event::Message { from, message: Message::Membership(message) } => self.on_membership(from, message, cx),
            Event::Alarm(SwamiTimer::Node(NodeTimer::Renew)) => self.renew(cx),
            Event::Alarm(SwamiTimer::Node(NodeTimer::Copied)) => {
                let configuration = self.configuration.as_ref();
                if configuration.is_some_and(|it| it.tail() == cx.me.node && it.joiner().is_some()) {
                    let prefix_len = self.prefix_len();
                    cx.append(self, NodeRecord::CaughtUp(prefix_len));
                    self.send_acts_on(cx);
                }
            }
            Event::Message { .. } | Event::Alarm(_) => {} // meant for others
        }
    }

    fn replay(&mut self, record: NodeRecord) {
        match record {
            NodeRecord::Configured(configuration) => self.configuration = Some(configuration),
            NodeRecord::CaughtUp(prefix_len) => {
                self.caught_up.insert(prefix_len);
            }
        }
    }

    fn compact(&self) -> impl Iterator<Item = NodeRecord> {
        let caught_up = self.caught_up.iter().map(|prefix_len| NodeRecord::CaughtUp(*prefix_len));
        self.configuration.clone().map(NodeRecord::Configured).into_iter().chain(caught_up)
    }
}

wire_enum! { NodeRecord, "stand-in's record", 1 => Configured(configuration), 2 => CaughtUp(prefix_len), }
