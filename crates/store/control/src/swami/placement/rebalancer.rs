//! Decides when the next shift of the plan is taken. It runs on the node that leads the `_system` log, and keeps nothing on disk.
//!
//! | when | it proposes |
//! |------|-------------|
//! | a target of its own move has left the chain, or the newcomer does not begin its copy in time | to cancel the move |
//! | a member of a sleeping chain has been down for [`CALM`], and a spare is up | to wake the chain, since the swami repairs no sleeping one |
//! | a node went or came, or the swami or an operator changed a chain, within [`CALM`] | nothing |
//! | any keyspace moves | nothing |
//! | else | the first shift of the plan |
//!
//! The swami takes a node with a slow disk out of its chains, and the plan would put it back for ever. So a node that does not keep a
//! place which it was given is *shunned*: it gets none for a while, and for twice as long each time.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use quorate_model::{Instant, NodeId};
use quorate_protocols::chain::Change;

use super::super::system::{Command, State};
use super::{PlacementCommand, Shift};

/// How long the cluster must be calm before a shift.
pub(super) const CALM: Duration = Duration::from_secs(30);
/// How long the newcomer of a shift may take to begin its copy. The copy itself takes as long as it needs.
pub(super) const JOIN_TIME_MAX: Duration = Duration::from_secs(60);
/// No chain is woken while so many have a joiner.
const REPAIRS_MAX: usize = 8;
/// How long a node must keep a place after the move.
const PROBATION: Duration = Duration::from_secs(60);
/// How long a node is shunned the first time, and at most.
pub(super) const SHUNNED_MIN: Duration = Duration::from_secs(600);
const SHUNNED_MAX: Duration = Duration::from_secs(24 * 3600);

/// See the module.
#[derive(Clone, Debug)]
pub struct Rebalancer {
    up: BTreeSet<NodeId>,
    /// Since when each node is down.
    down_since: BTreeMap<NodeId, Instant>,
    /// The chains that it has woken for a member that is still down. Gossip may be wrong, so each is woken once.
    woken: BTreeMap<u32, NodeId>,
    /// The revision of the last change of a chain that was no shift.
    disturbed: u64,
    calm_since: Instant,
    /// The revision of the last shift that it has seen.
    shifted: u64,
    /// When it first saw that shift.
    shifted_at: Instant,
    /// The revision at which the plan was last empty, with the same nodes up and none shunned.
    balanced: Option<u64>,
    arrivals: Vec<Arrival>,
    /// Since when each node is shunned, and for how long.
    shunned: BTreeMap<NodeId, (Instant, Duration)>,
}

/// A node that was given a place.
#[derive(Clone, Debug)]
struct Arrival {
    node: NodeId,
    keyspace: u32,
    /// When the move was last seen.
    at: Instant,
}

impl Rebalancer {
    /// The rebalancer of a node that leads from `now` on.
    #[must_use]
    pub fn new(state: &State, now: Instant) -> Self {
        let shifted = state.placement.last.as_ref().map_or(0, |(revision, _)| *revision);
        Self {
            up: BTreeSet::new(),
            down_since: BTreeMap::new(),
            woken: BTreeMap::new(),
            disturbed: 0,
            calm_since: now,
            shifted,
            shifted_at: now,
            balanced: None,
            arrivals: Vec::new(),
            shunned: BTreeMap::new(),
        }
    }

    /// What to propose now. `up` has the nodes that run.
    pub fn decide(&mut self, state: &State, up: &BTreeSet<NodeId>, now: Instant) -> Option<Command> {
        self.notice_disturbance(state, up, now);
        self.notice_absences(state, now);
        self.notice_arrival(state, now);
        self.shun_those_that_left(state, now);
        if let Some((revision, shift)) = state.shifting()
            && self.has_failed(state, *revision, shift, now)
        {
            return Some(Command::Placement(PlacementCommand::Cancel(*revision)));
        }
        if let Some((number, member)) = self.sleeping_in_need(state, now) {
            self.woken.insert(number, member);
            return Some(Command::Wake([number].into()));
        }
        if !state.rebalances() || !state.moves.is_empty() || now - self.calm_since < CALM {
            return None;
        }
        let shunned = self.shunned.iter().filter(|(_, (since, time))| now - *since < *time);
        let shunned: BTreeSet<_> = shunned.map(|(node, _)| *node).collect();
        if self.balanced == Some(state.revision) {
            return None;
        }
        let shift = state.plan(up, &shunned).next();
        self.balanced = (shift.is_none() && shunned.is_empty()).then_some(state.revision);
        shift.map(|shift| Command::Placement(PlacementCommand::Shift(shift)))
    }

    /// Whether the move that `shift` began at `revision` should end. While it lasts, the swami takes no other spare.
    fn has_failed(&self, state: &State, revision: u64, shift: &Shift, now: Instant) -> bool {
        let (Some(chain), Some(newcomer)) = (state.chains.get(&shift.keyspace), shift.newcomer()) else { return true };
        let changes = chain.changes.iter().filter(|(at, _)| *at > revision);
        let has_lost_target =
            changes.filter_map(|(_, change)| change.removed()).any(|node| shift.after.contains(&node));
        let is_late = !self.up.contains(&newcomer) || now - self.shifted_at >= JOIN_TIME_MAX;
        has_lost_target || (is_late && !holds(state, shift.keyspace, newcomer))
    }

    /// A sleeping chain that could replace a member which has long been down, and that member.
    fn sleeping_in_need(&self, state: &State, now: Instant) -> Option<(u32, NodeId)> {
        let joining = state.chains.iter().filter(|(number, it)| it.configuration.joiner() != state.follower(**number));
        if self.down_since.is_empty() || !state.rebalances() || joining.count() >= REPAIRS_MAX {
            return None;
        }
        let is_gone = |node: &&NodeId| self.down_since.get(node).is_some_and(|since| now - *since >= CALM);
        state.chains.keys().filter(|number| !self.woken.contains_key(number)).find_map(|number| {
            let members = state.members(*number);
            let gone = members.iter().find(is_gone)?;
            let has_source = members.iter().any(|node| self.up.contains(node));
            let has_spare =
                self.up.iter().any(|node| !members.contains(node) && state.serves_as(*node, state.role_of(*number)));
            (has_source && has_spare && state.sleeps(*number)).then_some((*number, *gone))
        })
    }

    fn notice_absences(&mut self, state: &State, now: Instant) {
        let down = state.nodes.keys().filter(|node| !self.up.contains(node));
        self.down_since = down.map(|node| (*node, self.down_since.get(node).copied().unwrap_or(now))).collect();
        self.woken.retain(|number, node| self.down_since.contains_key(node) && state.members(*number).contains(node));
    }

    fn notice_disturbance(&mut self, state: &State, up: &BTreeSet<NodeId>, now: Instant) {
        let last = state.placement.last.as_ref();
        // The changes before the last shift are those of earlier shifts, or were waited for.
        let is_foreign = |number: u32, revision: u64, change: Change| {
            last.is_none_or(|(shifted, shift)| revision > *shifted && !shift.causes(number, change))
        };
        let changes = state.chains.iter().filter_map(|(number, chain)| Some((*number, *chain.changes.back()?)));
        let foreign = changes.filter(|(number, (revision, change))| is_foreign(*number, *revision, *change));
        let disturbed = foreign.map(|(_, (revision, _))| revision).max().unwrap_or(0);
        if disturbed > self.disturbed || *up != self.up {
            self.disturbed = disturbed.max(self.disturbed);
            self.up.clone_from(up);
            self.calm_since = now;
            self.balanced = None;
        }
    }

    fn notice_arrival(&mut self, state: &State, now: Instant) {
        let Some((revision, shift)) = state.placement.last.as_ref().filter(|(revision, _)| *revision > self.shifted)
        else {
            return;
        };
        self.shifted = *revision;
        self.shifted_at = now;
        self.arrivals.retain(|arrival| arrival.keyspace != shift.keyspace || shift.after.contains(&arrival.node));
        if let Some(node) = shift.newcomer() {
            self.arrivals.push(Arrival { node, keyspace: shift.keyspace, at: now });
        }
    }

    fn shun_those_that_left(&mut self, state: &State, now: Instant) {
        for arrival in self.arrivals.iter_mut().filter(|arrival| state.moves.contains_key(&arrival.keyspace)) {
            arrival.at = now;
        }
        self.arrivals.retain(|arrival| now - arrival.at < PROBATION && state.is_movable(arrival.keyspace));
        let has_left = |arrival: &mut Arrival| {
            !state.moves.contains_key(&arrival.keyspace) && !holds(state, arrival.keyspace, arrival.node)
        };
        for Arrival { node, .. } in self.arrivals.extract_if(.., has_left) {
            let next = match self.shunned.get(&node) {
                Some(&(since, time)) if now - since < time => (since, time), // it has lost several places at once
                Some(&(_, time)) => (now, SHUNNED_MAX.min(time * 2)),
                None => (now, SHUNNED_MIN),
            };
            self.shunned.insert(node, next);
        }
        self.shunned.retain(|node, (since, time)| state.nodes.contains_key(node) && now - *since < *time + SHUNNED_MAX);
    }
}

/// Whether the node is a member of the chain, or its joiner.
fn holds(state: &State, number: u32, node: NodeId) -> bool {
    state.chains.get(&number).is_some_and(|chain| chain.configuration.replicas().any(|other| other == node))
}
