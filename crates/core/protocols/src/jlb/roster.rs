//! The roster: the machines of a file agree on their fleet without a cluster. Those that hear each other share a *view*, which the lowest
//! of them, the *leader*, makes. Any machine goes on alone, so a cut network has a view in each part.
//!
//! | at          | event                                        | does                           | sends           |
//! |-------------|----------------------------------------------|--------------------------------|-----------------|
//! | any machine | a round of its links; a change of its own    |                                | all peers: Roll |
//! | leader      | its view differs from the rolls that it has  | makes the next view            | members: View   |
//! | leader      | a member's roll names an older view          |                                | member: View    |
//! | member      | View, from its leader                        | hands its roles that fleet     | all peers: Roll |
//!
//! **Why a flow is open at one host of a view**, after the steps of the [main argument](super):
//!
//! 10. No view has the revision right after another. So its trackers start anew, and recall from all its hosts. Two leaders make the same
//!     revision only while their files list different machines, and a member that has the other's view then gets a new one at once.
//! 11. A host answers the recall of a view only while it has that view, and nothing that a machine outside the view sends about flows counts.
//! 12. A view names one *parent*. A host that comes from any other view first hears of a fleet that lacks it, and gives up its flows (5).
//!     The hosts that keep theirs were all in the parent, where no two had the same flow.
//!
//! Rejected: a majority, since either of two machines has to go on alone. Also rejected: numbering views without gaps, which would spare the
//! recall. Two parts of a network would then give different fleets the same number.
//! Source: Chockler, Keidar and Vitenberg, "Group Communication Specifications", ACM Computing Surveys, 2001.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;

use quorate_model::{Context, Event, NodeId, Process};

use super::{
    Fleet, FleetMachine, LocalMessage, Message, Mutant, Options, PeerMessage, ROSTER, Record, Timer, output, send,
};
use crate::gossip::Roles;

/// The most machines of a fleet without a cluster.
pub const ROSTER_MACHINES_MAX: usize = 16;
/// Each new view begins the next block of so many revisions, in which each leader has a number of its own.
const BLOCK: u64 = 4 * ROSTER_MACHINES_MAX as u64;

/// Tells a view from all others. The default stands for none.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct ViewName {
    /// Of its fleet.
    pub revision: u64,
    /// The machine that has made it.
    pub leader: NodeId,
    /// The process that has made it.
    pub epoch: u64,
}

/// A fleet that a leader has made.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct View {
    /// Its name.
    pub name: ViewName,
    /// The view whose hosts keep their flows.
    pub parent: ViewName,
    /// Each machine that the file of a member lists. One that is no member has no role.
    pub machines: BTreeMap<NodeId, FleetMachine>,
}

/// What a machine wants to be in the fleet.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Candidacy {
    /// Its entry.
    pub machine: FleetMachine,
    /// The machines of its file.
    pub listed: BTreeSet<NodeId>,
    /// Whether its file names a cluster, into which the fleet moves when all members say so.
    pub names_cluster: bool,
}

/// What a machine tells its peers again and again.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Roll {
    /// Of the sender.
    pub candidacy: Arc<Candidacy>,
    /// The machine whose views it takes.
    pub leader: NodeId,
    /// The view that it has.
    pub view: ViewName,
}

/// The roster of one machine.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Roster {
    options: Options,
    candidacy: Arc<Candidacy>,
    view: Arc<View>,
    /// The other machines of its view.
    peers: BTreeMap<NodeId, Peer>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum Peer {
    /// It has sent no roll yet, and the links do not call it silent. No view is made meanwhile.
    Awaited,
    Silent,
    Present(Roll),
}

impl Roster {
    /// The roster of a process that has just started.
    #[must_use]
    pub fn new(candidacy: Candidacy, options: Options) -> Self {
        Self { options, candidacy: Arc::new(candidacy), view: Arc::default(), peers: BTreeMap::new() }
    }

    /// The last view that it has taken.
    #[must_use]
    pub fn view(&self) -> &View {
        &self.view
    }

    /// (11) Whether the machine's processes may get this message.
    #[must_use]
    pub fn admits(&self, from: NodeId, message: &PeerMessage) -> bool {
        match message {
            PeerMessage::Hello { .. } | PeerMessage::Roll(_) | PeerMessage::View(_) | PeerMessage::Bids(_) => true,
            PeerMessage::Recall { revision, .. } if revision.stored != self.view.name.revision => {
                self.options.breaks(Mutant::RecallsAcrossViews)
            }
            _ => self.view.machines.get(&from).is_some_and(|machine| machine.roles != Roles::default()),
        }
    }

    /// Whether this machine has made its view, and all machines that it hears want to move into a cluster.
    #[must_use]
    pub fn may_move(&self, me: NodeId) -> bool {
        let is_willing = |(_, roll): (NodeId, &Roll)| roll.candidacy.names_cluster && roll.view == self.view.name;
        self.view.name.leader == me && self.candidacy.names_cluster && self.rolls().all(is_willing)
    }

    /// The links need a fleet to find the peers, so the first one has the machines of the file without roles.
    fn on_start(&mut self, cx: &mut Context<'_, Self>) {
        let machines = self.candidacy.listed.iter().map(|node| (*node, absent())).collect();
        self.view = Arc::new(View { machines, ..View::default() });
        self.follow_view(cx.me.node);
        hand_over(1, self.view.machines.clone(), cx);
    }

    fn on_heard(&mut self, node: NodeId, cx: &mut Context<'_, Self>) {
        if node == cx.me.node {
            self.call_roll(cx);
        } else if let Some(peer @ Peer::Silent) = self.peers.get_mut(&node) {
            *peer = Peer::Awaited;
            self.call_roll(cx);
        }
    }

    fn on_silent(&mut self, node: NodeId, cx: &mut Context<'_, Self>) {
        self.peers.entry(node).and_modify(|peer| *peer = Peer::Silent);
        self.lead(cx);
    }

    fn on_roll(&mut self, from: NodeId, roll: Roll, cx: &mut Context<'_, Self>) {
        let Some(peer @ (Peer::Awaited | Peer::Present(_))) = self.peers.get_mut(&from) else { return };
        let is_behind = roll.view.revision < self.view.name.revision;
        *peer = Peer::Present(roll);
        let before = self.view.name;
        self.lead(cx);
        if is_behind && self.view.name == before && before.leader == cx.me.node {
            send(cx, ROSTER, from, PeerMessage::View(Arc::clone(&self.view)));
        }
    }

    fn on_view(&mut self, from: NodeId, view: Arc<View>, cx: &mut Context<'_, Self>) {
        let me = cx.me.node;
        let is_by = |(node, roll): (NodeId, &Roll)| node == from && roll.candidacy.machine.epoch == view.name.epoch;
        let is_of_leader = from == self.leader(me) && self.rolls().any(is_by);
        let is_meant = view.machines.get(&me).is_some_and(|own| own.epoch == self.candidacy.machine.epoch);
        if is_of_leader && is_meant && view.name.revision > self.view.name.revision {
            self.take(view, cx);
        }
    }

    /// The rolls of the peers that can share a view with this machine. A peer cannot if it has gone on under a leader that this machine
    /// does not hear.
    fn rolls(&self) -> impl Iterator<Item = (NodeId, &Roll)> + Clone {
        let is_heard = |node| self.peers.get(&node) != Some(&Peer::Silent);
        let is_near =
            move |roll: &Roll| is_heard(roll.leader) || [self.view.name, self.view.parent].contains(&roll.view);
        self.peers.iter().filter_map(move |(node, peer)| match peer {
            Peer::Present(roll) if is_near(roll) => Some((*node, roll)),
            _ => None,
        })
    }

    fn leader(&self, me: NodeId) -> NodeId {
        self.rolls().map(|(node, _)| node).fold(me, NodeId::min)
    }

    /// Makes the next view, if this machine is the leader and its view is outdated.
    fn lead(&mut self, cx: &mut Context<'_, Self>) {
        let me = cx.me.node;
        if self.leader(me) != me || self.peers.values().any(|peer| *peer == Peer::Awaited) {
            return;
        }
        let members = self.rolls().map(|(node, roll)| (node, &roll.candidacy)).chain([(me, &self.candidacy)]);
        let listed = members.clone().flat_map(|(_, candidacy)| &candidacy.listed);
        let mut machines = BTreeMap::from_iter(listed.map(|node| (*node, absent())));
        machines.extend(members.map(|(node, candidacy)| (node, candidacy.machine.clone())));
        let own = self.view.name;
        let can_follow = |(_, roll): (NodeId, &Roll)| roll.view == own || roll.view.revision < own.revision;
        if own.leader == me && machines == self.view.machines && self.rolls().all(can_follow) {
            return;
        }
        let latest = self.rolls().map(|(_, roll)| roll.view.revision).fold(own.revision, u64::max);
        let number = machines.range(..me).count().min(ROSTER_MACHINES_MAX) as u64;
        // (10) The revision before it is free too, for step 12.
        let revision = (latest / BLOCK + 1) * BLOCK + 2 * number + 2;
        let name = ViewName { revision, leader: me, epoch: self.candidacy.machine.epoch };
        let view = Arc::new(View { name, parent: self.commonest_view(), machines });
        for (node, _) in self.rolls() {
            send(cx, ROSTER, node, PeerMessage::View(Arc::clone(&view)));
        }
        self.take(view, cx);
    }

    /// The view that most members have, so that few hosts give up their flows. A roll may be older than the view that its sender has.
    fn commonest_view(&self) -> ViewName {
        let latest = |view: ViewName| if view == self.view.parent { self.view.name } else { view };
        let views = self.rolls().map(|(_, roll)| roll.view).chain([self.view.name]);
        let views = views.filter(|view| *view != ViewName::default()).map(latest);
        let count = |view: &ViewName| views.clone().filter(|other| other == view).count();
        views.clone().max_by_key(|view| (count(view), *view)).unwrap_or_default()
    }

    fn take(&mut self, view: Arc<View>, cx: &mut Context<'_, Self>) {
        if view.parent != self.view.name && !self.options.breaks(Mutant::MergesFlows) {
            let mut machines = view.machines.clone();
            machines.insert(cx.me.node, absent());
            hand_over(view.name.revision - 1, machines, cx); // (12)
        }
        hand_over(view.name.revision, view.machines.clone(), cx);
        self.view = view;
        self.follow_view(cx.me.node);
        self.call_roll(cx);
    }

    fn follow_view(&mut self, me: NodeId) {
        self.peers.retain(|node, _| self.view.machines.contains_key(node));
        for node in self.view.machines.keys().filter(|node| **node != me) {
            self.peers.entry(*node).or_insert(Peer::Awaited);
        }
    }

    fn call_roll(&self, cx: &mut Context<'_, Self>) {
        let leader = self.leader(cx.me.node);
        let roll = Roll { candidacy: Arc::clone(&self.candidacy), leader, view: self.view.name };
        for (node, _) in self.peers.iter().filter(|(_, peer)| **peer != Peer::Silent) {
            send(cx, ROSTER, *node, PeerMessage::Roll(roll.clone()));
        }
    }
}

/// The entry of a machine that is no member. The links greet it all the same.
fn absent() -> FleetMachine {
    FleetMachine { greets: true, is_away: true, ..FleetMachine::default() }
}

fn hand_over(revision: u64, machines: BTreeMap<NodeId, FleetMachine>, cx: &mut Context<'_, Roster>) {
    output(cx, LocalMessage::Agreed(Arc::new(Fleet::new(revision, machines))));
}

impl Process for Roster {
    type Message = Message;
    type Timer = Timer;
    type Record = Record;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        match event {
            Event::Start => self.on_start(cx),
            Event::Message { from, message: Message::Peer(message) } => match message {
                PeerMessage::Roll(roll) => self.on_roll(from.node, roll, cx),
                PeerMessage::View(view) => self.on_view(from.node, view, cx),
                _ => {} // meant for another process
            },
            Event::Message { message: Message::Local(message), .. } => match message {
                LocalMessage::Heard(node, Some(_)) => {
                    self.on_heard(node, cx);
                    self.lead(cx);
                }
                LocalMessage::Heard(node, None) => self.on_silent(node, cx),
                LocalMessage::Candidacy(candidacy) => {
                    self.candidacy = candidacy;
                    self.call_roll(cx);
                    self.lead(cx);
                }
                _ => {} // the same
            },
            Event::Alarm(_) => {} // it sets none
        }
    }

    fn replay(&mut self, _: Record) {}

    fn compact(&self) -> impl Iterator<Item = Record> {
        core::iter::empty()
    }
}
