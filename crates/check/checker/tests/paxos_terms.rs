//! Leases that are longer than the fixed term, in every interleaving: one real member, and a stub for the other that keeps accounts.

use std::time::Duration;

use expect_test::{Expect, expect};
use quorate_checker::models::Lists;
use quorate_checker::{Alarms, Cast, Clocks, Explorer, Faults, View, explorable};
use quorate_model::level::LEVEL_MAX;
use quorate_model::{Context, Event, Instant, NodeId, Pid, Process};
use quorate_protocols::operation::{Entry, OperationId};
use quorate_protocols::paxos::Ballot;
use quorate_protocols::paxos::log::{
    Item, Lease, Members, Message, Mutant, Node, NodeOptions, Order, PeerMessage, Record, Timer,
};

use crate::support::explored::judged;

/// The fixed term is one tick, and the longest three.
const TICK: Duration = Duration::from_millis(1);
const LONG: Duration = Duration::from_millis(3);

const MEMBER: Pid = Pid::consensus(1, 0);
const STUB: Pid = Pid::consensus(2, 0);
const OBSERVER: Pid = Pid::outside(1, 0);

/// The ballot in which the stub leads, and a higher one of a third node.
const BALLOT: Ballot = Ballot { counter: 1, node: NodeId(2) };
const RIVAL: Ballot = Ballot { counter: 2, node: NodeId(3) };

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum Role {
    Member(Box<Node<Lists>>),
    /// It asks for a long lease twice, and then for the fixed term. Meanwhile the rival's `Prepare` is on its way.
    Leader {
        round: u64,
        asked: Instant,
        until: Instant,
    },
    /// It grants at most `term_max`, and proposes a change to the same members.
    Follower {
        term_max: Duration,
        until: Instant,
    },
}

explorable!(Role);

impl Process for Role {
    type Message = Message<Lists>;
    type Timer = Timer;
    type Record = Record<Lists>;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        let message = match (&mut *self, event) {
            (Self::Member(member), event) => return member.on(event.role(), &mut cx.role()),
            (_, Event::Message { message: Message::Peer(message), .. }) => Some(message),
            _ => None,
        };
        for answer in self.answers(message, cx.now) {
            cx.send(MEMBER, answer.into());
        }
    }

    fn replay(&mut self, record: Record<Lists>) {
        if let Self::Member(member) = self {
            member.replay(record);
        }
    }

    fn compact(&self) -> impl Iterator<Item = Record<Lists>> {
        self.member().into_iter().flat_map(Node::compact)
    }
}

impl Role {
    fn member(&self) -> Option<&Node<Lists>> {
        if let Self::Member(member) = self { Some(member) } else { None }
    }

    /// What a stub sends when it gets `message`, or at its start.
    fn answers(&mut self, message: Option<PeerMessage<Lists>>, now: Instant) -> Vec<PeerMessage<Lists>> {
        match (&mut *self, message) {
            (Self::Leader { .. }, None) => vec![
                PeerMessage::Renew { ballot: BALLOT, round: 1, term: LONG },
                PeerMessage::Prepare { ballot: RIVAL, applied: 0 },
            ],
            (Self::Leader { .. }, Some(PeerMessage::Confirmed { .. })) => self.count_on(TICK, now),
            (Self::Leader { .. }, Some(PeerMessage::Renewed { term, .. })) => self.count_on(term, now),
            (Self::Leader { .. }, Some(PeerMessage::Recall { nonce, .. })) => {
                vec![PeerMessage::Recalled { nonce, promised: BALLOT, votes: Vec::new() }]
            }
            (Self::Follower { .. }, None) => {
                let operation = OperationId { owner: STUB.node, epoch: 1, number: 1 };
                let entry =
                    Entry { operation, done_below: 1, command: Order::Members(vec![MEMBER.node, STUB.node].into()) };
                vec![PeerMessage::Nudge { applied: 0 }, PeerMessage::Propose { entry }]
            }
            (Self::Follower { .. }, Some(PeerMessage::Prepare { ballot, .. })) => {
                vec![PeerMessage::Promise { ballot, applied: 0, votes: Vec::new() }]
            }
            (Self::Follower { until, .. }, Some(PeerMessage::Confirm { ballot, round })) => {
                *until = (now + TICK).max(*until);
                vec![PeerMessage::Confirmed { ballot, round }]
            }
            (Self::Follower { until, term_max }, Some(PeerMessage::Renew { ballot, round, term })) => {
                let term = term.min(*term_max);
                *until = (now + term).max(*until);
                vec![PeerMessage::Renewed { ballot, round, term }]
            }
            (Self::Follower { .. }, Some(PeerMessage::Accept { ballot, first, .. })) => {
                vec![PeerMessage::Voted { ballot, index: first, applied: 0 }]
            }
            _ => Vec::new(), // the stub takes no part in that
        }
    }

    /// The leader's round was answered with `term`. It begins the next one.
    fn count_on(&mut self, term: Duration, now: Instant) -> Vec<PeerMessage<Lists>> {
        let Self::Leader { round, asked, until } = self else { return Vec::new() };
        *until = (*asked + term).max(*until);
        (*round, *asked) = (*round + 1, now);
        match *round {
            2 => vec![PeerMessage::Renew { ballot: BALLOT, round: 2, term: LONG }],
            3 => vec![PeerMessage::Confirm { ballot: BALLOT, round: 3 }],
            _ => Vec::new(),
        }
    }
}

fn empty_member(mutant: Option<Mutant>) -> Node<Lists> {
    let members = Members::first(vec![MEMBER.node, STUB.node]).expect("two members");
    let lease = Some(Lease { term: TICK, drift_per_million: 0 });
    let options = NodeOptions { lease, term_max: LONG, patience_max: Some(LONG), ..NodeOptions::default() };
    let member = Node::new(MEMBER.node, members, options, Lists::default()).observed_by(OBSERVER).at_level(LEVEL_MAX);
    mutant.into_iter().fold(member, Node::breaking)
}

fn with_stub(stub: Role, mutant: Option<Mutant>) -> Cast<Role> {
    let mut member = empty_member(mutant);
    member.replay(Node::nothing_to_recall());
    if matches!(stub, Role::Leader { .. }) {
        member.replay(Record::Promised(BALLOT)); // so that its first answer waits for no record
    }
    let cast = Cast::new().process(MEMBER, Role::Member(Box::new(member))).process(STUB, stub);
    cast.absent(OBSERVER).absent(Pid::client(1, 0))
}

fn member<'a>(view: &View<'a, Role>) -> Option<&'a Node<Lists>> {
    view.process(MEMBER).and_then(Role::member)
}

/// Until when the stub counts on a lease, or is bound by one.
fn until(view: &View<'_, Role>) -> Instant {
    match view.process(STUB) {
        Some(Role::Leader { until, .. } | Role::Follower { until, .. }) => *until,
        _ => Instant(0),
    }
}

fn explored(word: &str, cast: &Cast<Role>, faults: Faults, tick_max: u32, expected: Expect) {
    let explorer = Explorer::new(cast).faults(faults.alarms(Alarms::Never).same_max(1));
    judged(word, explorer.clocks(Clocks { rates: vec![TICK], tick_max }), expected);
}

/// The member follows the stub.
fn following(mutant: Option<Mutant>) -> Cast<Role> {
    let has_promised = |view: &View<'_, Role>| member(view).is_some_and(|member| member.status().promised == RIVAL);
    with_stub(Role::Leader { round: 1, asked: Instant(0), until: Instant(0) }, mutant)
        .always("a member honours its grant", move |view| !has_promised(view) || view.now(STUB) >= until(view))
        .sometimes("a long lease is granted", |view| until(view) > view.now(STUB) + TICK)
        .sometimes("the rival gets its promise", has_promised)
        .disks_may_be_lost(move |_, nth| Role::Member(Box::new(empty_member(mutant).with_nonce(nth))), |_, _| true)
}

fn crash() -> Faults {
    Faults::none().crashes(1).crash_only([MEMBER])
}

fn lost_disk() -> Faults {
    Faults::none().disk_losses(1, [MEMBER])
}

#[test]
fn a_member_honours_a_long_lease_over_a_restart_and_a_lost_disk() {
    explored("holds", &following(None), crash(), 3, expect!["holds: 54044 states, 160522 transitions, depth 18"]);
    explored("holds", &following(None), lost_disk(), 3, expect!["holds: 156430 states, 481947 transitions, depth 19"]);
}

#[test]
fn members_that_do_not_honour_a_long_lease_are_refuted() {
    let refuted = |mutant, faults, expected| explored("refuted", &following(Some(mutant)), faults, 3, expected);
    refuted(Mutant::ForgetsTerm, crash(), expect!["refuted in 10 steps: a member honours its grant"]);
    refuted(Mutant::ForgetsTerm, lost_disk(), expect!["refuted in 11 steps: a member honours its grant"]);
    refuted(Mutant::GrantsUnsyncedTerm, crash(), expect!["refuted in 6 steps: a member honours its grant"]);
    refuted(Mutant::ShortensGrant, Faults::none(), expect!["refuted in 8 steps: a member honours its grant"]);
}

/// The member leads, and the stub grants two ticks at most.
fn leading(mutant: Option<Mutant>) -> Cast<Role> {
    let leads_until = |view: &View<'_, Role>| member(view).map_or(Instant(0), Node::leads_until);
    let is_long = move |view: &View<'_, Role>| leads_until(view) > view.now(MEMBER) + TICK;
    let is_changing = |view: &View<'_, Role>| {
        member(view).is_some_and(|member| member.unapplied().map(|(_, item)| item).any(Item::changes_members))
    };
    with_stub(Role::Follower { term_max: TICK * 2, until: Instant(0) }, mutant)
        .always("a lease ends before its grant", move |view| leads_until(view) <= until(view))
        .always("no long lease outlasts a change of members", move |view| !(is_long(view) && is_changing(view)))
        .sometimes("the leader has a long lease", is_long)
        .sometimes("the change is proposed", is_changing)
}

#[test]
fn a_leader_counts_only_on_what_was_granted_and_changes_members_only_under_a_short_lease() {
    explored("holds", &leading(None), Faults::none(), 3, expect!["holds: 180387 states, 547285 transitions, depth 25"]);
    let refuted = |mutant, expected| explored("refuted", &leading(Some(mutant)), Faults::none(), 3, expected);
    refuted(Mutant::CountsOnWantedTerm, expect!["refuted in 8 steps: a lease ends before its grant"]);
    refuted(Mutant::ChangesUnderLongLease, expect!["refuted in 14 steps: no long lease outlasts a change of members"]);
}

/// A copy of the answer to the first round arrives after the change, and is taken for the answer to the first round since.
#[test]
fn a_leader_that_counts_its_rounds_anew_after_a_change_of_members_is_refuted() {
    explored(
        "refuted",
        &leading(Some(Mutant::CountsRoundsAnew)),
        Faults::none().copies(1),
        2,
        expect!["refuted in 9 steps: a lease ends before its grant"],
    );
}
