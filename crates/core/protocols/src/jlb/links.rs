//! Links: each machine greets the machines that it works with, and so learns their news, and how it can reach them.
//!
//! A `Hello` says on which way its sender hears the receiver. So a machine knows that its own messages arrive, which hearing the other
//! one does not tell. While they do not, it also greets through other machines, in turn. Once one of these ways is confirmed, all
//! its messages for that peer take it, until the direct one works again.
//!
//! Silence is counted in a machine's own rounds, so a machine that was paused itself misses nobody.
//!
//! Rejected: removing a machine that one peer cannot reach. The other machines hear it well, and the cluster may be down.
//! Source: Andersen, Balakrishnan, Kaashoek and Morris, "Resilient Overlay Networks", SOSP 2001.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use quorate_model::{Context, Event, NodeId, Process, Wire};

use super::{
    Fleet, LINKS, LocalMessage, Message, Mutant, News, Options, PeerMessage, Record, Timer, exactly, output, send,
};
use crate::gossip::Roles;

/// The time between two rounds, in a fleet of up to 100 machines. In a larger one, it is 1 ms for each machine.
const ROUND: Duration = Duration::from_millis(100);
/// After so many rounds, a way counts as broken.
const SILENT_ROUNDS: u32 = 4;
/// After so many rounds without a confirmation, other ways are tried.
const DOUBTED_ROUNDS: u32 = 2;
/// After so many rounds, a silent tracker is named to the deputy. The cluster would have removed it by then.
const DEAD_ROUNDS: u32 = 8;
/// How many other ways are tried in a round.
const TRIED_MAX: usize = 2;

/// The links of one machine.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Links {
    options: Options,
    fleet: Arc<Fleet>,
    news: Arc<News>,
    links: BTreeMap<NodeId, Link>,
    /// The peers that it reached directly in the last round.
    relays: Vec<NodeId>,
    turn: usize,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Link {
    /// The rounds since the peer was heard directly.
    unheard: u32,
    /// The machine through which it is heard, and the age of that greeting in rounds.
    heard_through: Option<(NodeId, u32)>,
    /// The rounds since the peer said that it hears this machine.
    unconfirmed: u32,
    /// The machine through which it said so.
    relay: Option<NodeId>,
}

/// How a machine hears a peer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Hearing {
    /// As it should.
    Directly,
    /// Only through this machine.
    Through(NodeId),
    /// On no way.
    Not,
}

impl Link {
    const NEW: Self = Self { unheard: SILENT_ROUNDS, heard_through: None, unconfirmed: 0, relay: None };

    fn hearing(&self) -> Hearing {
        match self.heard_through {
            _ if self.unheard < SILENT_ROUNDS => Hearing::Directly,
            Some((relay, _)) => Hearing::Through(relay),
            None => Hearing::Not,
        }
    }

    fn is_silent(&self) -> bool {
        self.unconfirmed >= SILENT_ROUNDS
    }
}

impl Links {
    /// The links of a machine that knows no fleet yet.
    #[must_use]
    pub fn new(options: Options) -> Self {
        let (fleet, news, links, relays) = Default::default();
        Self { options, fleet, news, links, relays, turn: 0 }
    }

    /// Where to send a message for `to`, and what: the message itself, or the message in an envelope for a relay.
    #[must_use]
    pub fn route(&self, me: NodeId, to: NodeId, message: PeerMessage) -> (NodeId, PeerMessage) {
        match self.relay(to) {
            Some(relay) if !matches!(message, PeerMessage::Hello { .. } | PeerMessage::Relay { .. }) => {
                (relay, PeerMessage::Relay { from: me, to, message: message.to_bytes() })
            }
            _ => (to, message),
        }
    }

    /// The machine through which `to` is reached, if not directly.
    #[must_use]
    pub fn relay(&self, to: NodeId) -> Option<NodeId> {
        self.links.get(&to)?.relay
    }

    /// Whether messages pass between this machine and `peer` in both directions, without a relay.
    #[must_use]
    pub fn is_direct(&self, peer: NodeId) -> bool {
        let is_direct = |link: &Link| link.hearing() == Hearing::Directly && link.relay.is_none() && !link.is_silent();
        self.links.get(&peer).is_some_and(is_direct)
    }

    /// The peers that are reached only through another machine, each with that machine.
    pub fn detours(&self) -> impl Iterator<Item = (NodeId, NodeId)> {
        self.links.iter().filter_map(|(peer, link)| Some((*peer, link.relay?)))
    }

    /// The peers that are reached on no way.
    pub fn silent(&self) -> impl Iterator<Item = NodeId> {
        self.links.iter().filter(|(_, link)| link.is_silent()).map(|(peer, _)| *peer)
    }

    /// Whether it reaches a tracker, or is one. A tracker that does not greet counts as reached.
    #[must_use]
    pub fn reaches_tracker(&self) -> bool {
        self.fleet.trackers().iter().any(|tracker| !self.links.get(tracker).is_some_and(Link::is_silent))
    }

    fn on_fleet(&mut self, fleet: Arc<Fleet>, cx: &mut Context<'_, Self>) {
        let me = cx.me.node;
        let before = core::mem::take(&mut self.links);
        for peer in fleet.machines().keys().filter(|peer| are_peers(&fleet, me, **peer)) {
            self.links.insert(*peer, before.get(peer).cloned().unwrap_or(Link::NEW));
        }
        for link in self.links.values_mut() {
            link.relay = link.relay.filter(|relay| fleet.machines().contains_key(relay));
        }
        self.fleet = fleet;
        let new: Vec<_> = self.links.keys().copied().filter(|peer| !before.contains_key(peer)).collect();
        new.into_iter().for_each(|peer| self.greet(peer, cx));
    }

    /// A new verdict does not wait for the next round.
    fn on_news(&mut self, news: Arc<News>, cx: &mut Context<'_, Self>) {
        let is_urgent = news.verdicts != self.news.verdicts;
        self.news = news;
        if is_urgent {
            self.greet_all(cx);
        }
    }

    fn on_hello(&mut self, peer: NodeId, way: Hearing, hearing: Hearing, news: Arc<News>, cx: &mut Context<'_, Self>) {
        let Some(link) = self.links.get_mut(&peer) else { return };
        let before = link.hearing();
        match (way, link.heard_through) {
            (Hearing::Through(relay), Some((known, rounds))) if relay != known && rounds < DOUBTED_ROUNDS => {}
            (Hearing::Through(relay), _) => link.heard_through = Some((relay, 0)),
            _ => link.unheard = 0,
        }
        (link.relay, link.unconfirmed) = match hearing {
            Hearing::Directly => (None, 0),
            Hearing::Through(relay) => (Some(relay), 0),
            Hearing::Not => (None, link.unconfirmed.max(DOUBTED_ROUNDS - 1)),
        };
        if !link.is_silent() {
            output(cx, LocalMessage::Heard(peer, Some(news)));
        }
        if link.hearing() != before {
            self.greet(peer, cx);
        }
    }

    fn on_round(&mut self, cx: &mut Context<'_, Self>) {
        for (peer, link) in &mut self.links {
            link.unheard = (link.unheard + 1).min(SILENT_ROUNDS);
            link.heard_through = link.heard_through.map(|(relay, rounds)| (relay, rounds + 1));
            link.heard_through = link.heard_through.filter(|(_, rounds)| *rounds < SILENT_ROUNDS);
            link.unconfirmed = (link.unconfirmed + 1).min(DEAD_ROUNDS);
            if link.is_silent() {
                link.relay = None;
                output(cx, LocalMessage::Heard(*peer, None));
            }
        }
        let is_direct = |link: &Link| link.relay.is_none() && link.unconfirmed <= DOUBTED_ROUNDS;
        self.relays = self.links.iter().filter(|(_, link)| is_direct(link)).map(|(peer, _)| *peer).collect();
        self.greet_all(cx);
        self.name_dead_tracker(cx);
        if self.fleet.machines().contains_key(&cx.me.node) {
            output(cx, LocalMessage::Heard(cx.me.node, Some(Arc::clone(&self.news))));
        }
        cx.set(Timer::Round, exactly(ROUND.max(Duration::from_millis(self.fleet.machines().len() as u64))));
    }

    /// A machine that reaches no tracker at all is probably cut off itself.
    fn name_dead_tracker(&self, cx: &mut Context<'_, Self>) {
        let is_dead = |tracker: &&NodeId| self.links.get(tracker).is_some_and(|link| link.unconfirmed == DEAD_ROUNDS);
        if let Some(dead) = self.fleet.trackers().iter().find(is_dead).filter(|_| self.reaches_tracker()) {
            output(cx, LocalMessage::Dead(*dead));
        }
    }

    fn greet_all(&mut self, cx: &mut Context<'_, Self>) {
        Vec::from_iter(self.links.keys().copied()).into_iter().for_each(|peer| self.greet(peer, cx));
        self.turn = (self.turn + TRIED_MAX) % self.relays.len().max(1);
    }

    fn greet(&self, peer: NodeId, cx: &mut Context<'_, Self>) {
        let link = &self.links[&peer];
        let hello = |way| PeerMessage::Hello { way, hearing: link.hearing(), news: Arc::clone(&self.news) };
        send(cx, LINKS, peer, hello(Hearing::Directly));
        let tries = link.unconfirmed >= DOUBTED_ROUNDS && !self.options.breaks(Mutant::NeverRelays);
        let others = self.relays.iter().cycle().skip(self.turn).take(TRIED_MAX.min(self.relays.len()));
        for relay in link.relay.iter().chain(others.filter(|other| tries && **other != peer)) {
            let message = hello(Hearing::Through(*relay)).to_bytes();
            send(cx, LINKS, *relay, PeerMessage::Relay { from: cx.me.node, to: peer, message });
        }
    }
}

/// Whether two machines send each other anything.
fn are_peers(fleet: &Fleet, one: NodeId, other: NodeId) -> bool {
    let (Some(first), Some(second)) = (fleet.machines().get(&one), fleet.machines().get(&other)) else { return false };
    let needs = |own: Roles, other: Roles| {
        let serves_hosts = other.has(Roles::INGRESS) || other.has(Roles::EGRESS);
        (own.has(Roles::TRACKER) && other != Roles::EGRESS) || (own.has(Roles::HOST_AGENT) && serves_hosts)
    };
    let has_deputy = fleet.deputy().is_some_and(|deputy| deputy == one || deputy == other);
    // Only a roster has machines without a role, and wants to hear when they are back.
    let is_absent = first.roles == Roles::default() || second.roles == Roles::default();
    let is_needed = has_deputy || is_absent || needs(first.roles, second.roles) || needs(second.roles, first.roles);
    one != other && first.greets && second.greets && is_needed
}

impl Process for Links {
    type Message = Message;
    type Timer = Timer;
    type Record = Record;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        match event {
            Event::Start | Event::Alarm(Timer::Round) => self.on_round(cx),
            Event::Message { from, message: Message::Peer(PeerMessage::Hello { way, hearing, news }) } => {
                self.on_hello(from.node, way, hearing, news, cx);
            }
            Event::Message { message: Message::Local(LocalMessage::Fleet(fleet)), .. } => self.on_fleet(fleet, cx),
            Event::Message { message: Message::Local(LocalMessage::News(news)), .. } => self.on_news(news, cx),
            _ => {} // meant for a role
        }
    }

    fn replay(&mut self, _: Record) {}

    fn compact(&self) -> impl Iterator<Item = Record> {
        core::iter::empty()
    }
}
