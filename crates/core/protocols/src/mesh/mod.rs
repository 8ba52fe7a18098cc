//! Mesh: each node finds out which of its links carry its work, and sends around those that do not, by way of one other node.
//!
//! | event | does | sends |
//! |-------|------|-------|
//! | a round, for a peer that was sent something | | peer: a greeting, as large as the largest write since the last one |
//! | a greeting | notes the sender's troubles | sender: an answer as large, which vouches for the nodes that the sender has trouble with |
//! | an answer is overdue | doubts the link, and takes a relay that vouches for the peer | some peers, at once: a large greeting |
//! | a peer has begun to doubt a node | | that node, at once: a large greeting |
//! | a loop of this node is at work on one long batch | | all peers, at once and in each round: a greeting that says so |
//! | an answer is far too late, and neither node stood still | the link is lossy, and on probation | |
//! | ten answers in a row come in time | the link is no longer lossy; its probation goes on | |
//!
//! One test covers a cut in either direction, lost large packets, heavy loss and a link that is too thin: in each, a greeting of the size of
//! the work is not answered in time. Greetings have a connection and a thread of their own, so a node that is merely busy answers them. Each
//! node also measures how long its own thread stood still, says so, and is given that much more time.
//!
//! The result is a [`Route`] for each peer, which the links follow for all protocols, and a [`Reach`], from which the swami and the members
//! of Paxos logs learn whom no route reaches. [`Delays`] say which peer answers soonest. Only liveness depends on any of them.
//!
//! The mesh is no [`Process`](quorate_model::Process), since it lies below the messages of processes. But it is as pure, so the simulator
//! runs the same code as a node.
//!
//! A process sends nothing during a step, and applying one large request may outlast a lease. The mesh speaks for it meanwhile, so that
//! nobody takes it for dead. That extends no lease.
//!
//! Rejected: timeouts that grow with the largest request allowed, which would slow every failover; small heartbeats, which pass where the
//! work does not; timing the work itself, which cannot tell a broken link from a long queue; routes over several relays,
//! since one is enough for a node that reaches any member of a healthy majority.
//!
//! Source: Alfatafta et al., "Toward a Generic Fault Tolerance Technique for Partial Network Partitioning", OSDI 2020; Dadgar, Phillips and
//! Currey, "Lifeguard", DSN 2018 (a node's own slowness).

mod delays;
mod link;
mod message;
mod route;
#[cfg(test)]
mod tests;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use quorate_model::time::Peak;
use quorate_model::{Instant, NodeId};

pub use delays::{Delays, distant_limit};
use link::{Answered, Link};
use message::Quality;
pub use message::{Greeting, PADDING_BYTES_MAX, Reach};
pub use route::{Outlook, Route};

/// How often a peer is greeted while it is in use. With the shortest wait for an answer, that finds a route before a lease has run out.
const ROUND: Duration = Duration::from_millis(40);

/// How many peers are asked at once for a way around a link.
const ASKED_LEN_MAX: usize = 8;

/// For how long a stall of this node counts: one to two such windows.
const STALL_WINDOW: Duration = Duration::from_secs(5);

/// One rule that is broken on purpose, to prove that tests notice it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Mutant {
    /// Takes no relay.
    NeverRelays,
    /// Sends only small greetings.
    GreetsSmall,
    /// Trusts a link again with its first answer.
    ForgetsLateness,
    /// Takes a link for lossy for seconds after one late answer, whatever the next ones show.
    BlamesChance,
    /// Blames the link for the time in which one of its nodes stood still.
    BlamesPauses,
    /// Does not say that a loop is at work.
    HidesWork,
}

/// The links of one node. Its host calls [`Mesh::poll`] after each other call, and at [`Mesh::due`].
#[derive(Clone, Debug)]
pub struct Mesh {
    me: NodeId,
    /// Tells this process from earlier ones of the node.
    epoch: u64,
    links: BTreeMap<NodeId, Link>,
    due: Option<Instant>,
    /// By how much this node has lately missed `due`.
    stalls: Peak,
    /// How long this node's syncs take.
    sync: Duration,
    /// The keyspaces whose loops are at work on one long batch.
    working: Vec<u32>,
    mutant: Option<Mutant>,
}

impl Mesh {
    /// The mesh of a process without peers.
    #[must_use]
    pub fn new(me: NodeId, epoch: u64) -> Self {
        Self {
            me,
            epoch,
            links: BTreeMap::new(),
            due: None,
            stalls: Peak::default(),
            sync: Duration::ZERO,
            working: Vec::new(),
            mutant: None,
        }
    }

    /// Breaks one rule.
    #[must_use]
    pub fn breaking(self, mutant: Mutant) -> Self {
        Self { mutant: Some(mutant), ..self }
    }

    fn breaks(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    /// Replaces the set of other nodes.
    pub fn set_peers(&mut self, peers: &[NodeId]) {
        self.links.retain(|node, _| peers.contains(node));
        for node in peers.iter().filter(|node| **node != self.me) {
            self.links.entry(*node).or_default();
        }
    }

    /// Notes that this many bytes were written for `node` at once, or passed on to it.
    pub fn note_use(&mut self, node: NodeId, bytes: usize) {
        if let Some(link) = self.links.get_mut(&node) {
            link.note_use(bytes);
        }
    }

    /// Notes how long this node's syncs take now, which its peers learn with each greeting.
    pub fn note_sync(&mut self, sync: Duration) {
        self.sync = sync;
    }

    /// Notes which keyspaces have a loop that is at work on one long batch. The host says so before each poll.
    pub fn note_work(&mut self, keyspaces: Vec<u32>) {
        if self.breaks(Mutant::HidesWork) {
            return;
        }
        let has_begun = self.working.is_empty();
        self.working = keyspaces;
        for link in self.links.values_mut().filter(|_| !self.working.is_empty()) {
            if has_begun { link.urge(0) } else { link.note_use(0) }
        }
    }

    /// The greetings for `node` have a new connection, so the open one is repeated at once.
    pub fn on_connected(&mut self, node: NodeId) {
        if let Some(link) = self.links.get_mut(&node) {
            link.repeat();
        }
    }

    /// When to call [`Mesh::poll`] at the latest.
    #[must_use]
    pub fn due(&self) -> Instant {
        self.due.unwrap_or_default()
    }

    /// Judges the links, chooses the routes, and returns the greetings to send.
    pub fn poll(&mut self, now: Instant) -> Vec<(NodeId, Greeting)> {
        self.notice_stall(now);
        let stall = self.stall();
        let mut has_new_doubt = false;
        for link in self.links.values_mut() {
            has_new_doubt |= link.doubt_if_overdue(stall, now);
        }
        self.choose_routes(now);
        if has_new_doubt || self.links.values().any(|link| link.seeks_relay(now)) {
            self.ask_around(has_new_doubt);
        }
        let due: Vec<_> = self.links.iter_mut().filter_map(|(node, link)| Some((*node, link.greet(now)?))).collect();
        let next = self.links.values().map(|link| link.due(stall, now)).filter(|due| now < *due).min();
        self.due = Some(next.map_or(now + ROUND, |next| next.min(now + ROUND)));
        due.into_iter().map(|(node, padding_bytes)| (node, self.greeting(now, padding_bytes, now))).collect()
    }

    /// Handles the greeting of a peer, and returns the answer.
    pub fn on_greeting(&mut self, from: NodeId, greeting: &Greeting, now: Instant) -> Greeting {
        self.notice_stall(now);
        self.learn(from, greeting, now);
        let age = |node: &NodeId| Some((*node, self.links.get(node)?.last_answer_age(now)?));
        let vouched = greeting.troubled.keys().filter_map(age).collect();
        Greeting { vouched, ..self.greeting(greeting.sent, greeting.padding.len(), now) }
    }

    /// Handles the answer of a peer.
    pub fn on_answer(&mut self, from: NodeId, answer: &Greeting, now: Instant) {
        self.notice_stall(now);
        let stall = if self.breaks(Mutant::BlamesPauses) { Duration::ZERO } else { self.stall().max(answer.stall) };
        let (remembers, forgives) = (!self.breaks(Mutant::ForgetsLateness), !self.breaks(Mutant::BlamesChance));
        if let Some(link) = self.links.get_mut(&from) {
            match link.on_answer(answer, stall, now) {
                Some(Answered::Late { sent }) if remembers => link.note_lateness(sent, now),
                Some(Answered::InTime) if forgives => link.note_timeliness(),
                _ => {}
            }
        }
        self.learn(from, answer, now);
    }

    /// Notes a peer's troubles, and tests each link of ours that it has begun to doubt the other end of.
    fn learn(&mut self, from: NodeId, news: &Greeting, now: Instant) {
        let Some(link) = self.links.get_mut(&from) else { return };
        for node in link.learn(news, now) {
            let suspect = if node == self.me { from } else { node };
            if let Some(link) = self.links.get_mut(&suspect) {
                link.urge(PADDING_BYTES_MAX);
            }
        }
    }

    /// Greets the nearest peers: at once for a new doubt, which they should hear of, and else in the next round.
    fn ask_around(&mut self, is_news: bool) {
        let mut others: Vec<_> = self.links.values_mut().filter(|link| !link.is_doubted()).collect();
        others.sort_by_key(|link| link.round_trip());
        for link in others.into_iter().take(ASKED_LEN_MAX) {
            if is_news { link.urge(PADDING_BYTES_MAX) } else { link.note_use(0) }
        }
    }

    /// The time by which this node has missed its alarm counts against no peer.
    fn notice_stall(&mut self, now: Instant) {
        let Some(due) = self.due.filter(|due| *due <= now) else { return };
        self.stalls.note(now - due, STALL_WINDOW, now);
        self.due = Some(now);
        if !self.breaks(Mutant::BlamesPauses) {
            self.links.values_mut().for_each(|link| link.excuse(now - due));
        }
    }

    fn stall(&self) -> Duration {
        self.stalls.longest()
    }

    fn greeting(&self, sent: Instant, padding_bytes: usize, now: Instant) -> Greeting {
        let qualities = self.links.iter().map(|(node, link)| (*node, link.quality(now)));
        let troubled = qualities.filter(|(_, quality)| *quality != Quality::Good).collect();
        let padding = message::padding(if self.breaks(Mutant::GreetsSmall) { 0 } else { padding_bytes });
        Greeting {
            sent,
            epoch: self.epoch,
            stall: self.stall(),
            sync: self.sync,
            working: self.working.clone(),
            troubled,
            vouched: BTreeMap::new(),
            padding,
        }
    }
}
