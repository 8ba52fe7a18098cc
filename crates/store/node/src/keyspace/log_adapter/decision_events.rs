//! Turns the decisions of the `_system` log into events, by comparing each state with the one before.
//!
//! All nodes see each decision, and one should record it: the leader, or else the node whose swami has proposed it and knows why. When the
//! lead changes at that very moment, a decision may be recorded twice, or without its reason.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_control::swami::{Chain, Explanation, Finding, LEASE, PATIENCE_MAX, State, Trouble, Unfit, Wanted};
use quorate_events::{Kind, Notice};
use quorate_model::NodeId;
use quorate_protocols::chain::{Change, Configuration};

/// See the module.
#[derive(Default)]
pub(super) struct DecisionEvents {
    /// What this node's swami has last proposed for each chain. It proposes one change at a time, but may do so before the one before
    /// was told.
    explanations: BTreeMap<u32, Vec<Explanation>>,
    /// Whether the node has learned nothing since its start. Its disk may have older chains and an older picture than its log.
    is_outdated: bool,
}

/// How many proposals are remembered for a chain.
const EXPLANATIONS_LEN_MAX: usize = 8;

impl DecisionEvents {
    pub fn at_start() -> Self {
        Self { is_outdated: true, ..Self::default() }
    }

    pub fn on_explanation(&mut self, explanation: Explanation) {
        let of_chain = self.explanations.entry(explanation.chain).or_default();
        if of_chain.len() == EXPLANATIONS_LEN_MAX {
            of_chain.remove(0);
        }
        of_chain.push(explanation);
    }

    /// What this node has to record of the decisions between two states.
    pub fn notices(&mut self, before: &State, now: &State, leads: bool) -> Vec<Notice> {
        let is_news = now.revision > before.revision && !std::mem::take(&mut self.is_outdated);
        if before.revision == 0 || now.revision <= before.revision {
            return Vec::new(); // the first state is no change
        }
        let mut notices = Vec::new();
        if leads {
            notices.extend(of_nodes(before, now));
            notices.extend(of_picture(before, now).into_iter().filter(|_| is_news));
            notices.extend(of_placement(before, now));
            notices.extend(of_keyspaces(before, now));
            notices.extend(of_quotas(before, now));
        }
        for (number, chain) in &now.chains {
            if let Some(old) = before.chains.get(number).filter(|old| old.revision != chain.revision) {
                let story = Story { before, now, number: *number, name: now.name_of(*number), chain };
                let explanations = self.explanations.get(number).map_or(&[][..], Vec::as_slice);
                notices.extend(story.since(old, explanations, leads && is_news));
            }
        }
        self.explanations.retain(|number, _| now.chains.contains_key(number));
        notices
    }
}

fn of_nodes(before: &State, now: &State) -> Vec<Notice> {
    let mut notices = Vec::new();
    let about = |kind, node: &NodeId, what: &str| Notice::new(kind, format!("node {} {what}", node.0)).node(node.0);
    for (node, registered) in &now.nodes {
        notices.push(match (before.nodes.get(node).map(|old| old.wanted), registered.wanted) {
            (None, _) => about(Kind::NodeAdded, node, &format!("was added, at {}", registered.addresses.peer)),
            (Some(old), wanted) if old == wanted => continue,
            (_, Wanted::Draining) => about(Kind::NodeDraining, node, "is being drained").because(ASKED),
            (_, Wanted::InService) => about(Kind::NodeRestored, node, "is in service again").because(ASKED),
            (_, Wanted::Leaving) => about(Kind::NodeLeaving, node, "is being removed").because(ASKED),
        });
    }
    for node in before.nodes.keys().filter(|node| !now.nodes.contains_key(node)) {
        let reason = format!("{ASKED}, and it holds no keyspace any more");
        notices.push(about(Kind::NodeRemoved, node, "was removed").because(reason));
    }
    if now.level > before.level {
        let message = format!("the cluster is at feature level {} from now on", now.level);
        notices.push(Notice::new(Kind::ClusterUpgraded, message).because("all nodes support it"));
    }
    notices
}

const ASKED: &str = "an operator asked for that";

/// Tells that the `_system` log has other members than before.
pub(super) fn of_voters(before: &[NodeId], now: &[NodeId]) -> Notice {
    let message = format!("nodes {} keep the `_system` log, instead of {}", listed(now, ", "), listed(before, ", "));
    let reason = "it is kept by nodes in service, and by as many as survive the most failures of nodes and zones";
    Notice::new(Kind::ClusterVoters, message).because(reason)
}

/// A stop and a distance are no faults, and the chains tell of them.
fn of_picture(before: &State, now: &State) -> Vec<Notice> {
    let faults = |state: &State| {
        let mut unfit = state.picture.by_node();
        unfit.retain(|_, unfit| unfit.is_fault());
        unfit
    };
    let (was_unfit, is_unfit, mut notices) = (faults(before), faults(now), Vec::new());
    for (node, unfit) in &is_unfit {
        // A fault that comes and goes is told once, since its probation goes on in between.
        let is_of_pace = |it: &Unfit| matches!(it.trouble, Trouble::SlowDisk | Trouble::HangingDisk);
        let is_alike = |earlier: &Unfit| earlier.trouble == unfit.trouble || (is_of_pace(earlier) && is_of_pace(unfit));
        if was_unfit.get(node).is_none_or(|earlier| !is_alike(earlier) && !unfit.is_over) {
            let message = format!("node {} {unfit}. {}", node.0, unfit.advice());
            notices.push(Notice::new(Kind::NodeUnfit, message).node(node.0));
        }
    }
    for node in was_unfit.keys().filter(|node| !is_unfit.contains_key(node)) {
        let message = format!("node {} reports no trouble any more", node.0);
        notices.push(Notice::new(Kind::NodeFit, message).node(node.0));
    }
    let (detoured, detours) = (&before.picture.detours, &now.picture.detours);
    for (NodeId(one), NodeId(other)) in detours.iter().filter(|pair| !detoured.contains(pair)) {
        let message = format!("messages between nodes {one} and {other} go through a third node");
        notices.push(Notice::new(Kind::NetworkDetour, message).because("their own link loses messages, or is cut"));
    }
    for (NodeId(one), NodeId(other)) in detoured.iter().filter(|pair| !detours.contains(pair)) {
        let message = format!("messages between nodes {one} and {other} go through no third node any more");
        notices.push(Notice::new(Kind::NetworkDirect, message));
    }
    notices
}

fn of_placement(before: &State, now: &State) -> Vec<Notice> {
    let mut notices = Vec::new();
    if now.rebalances() != before.rebalances() {
        let message = if now.rebalances() { "rebalancing is on" } else { "rebalancing is off" };
        notices.push(Notice::new(Kind::ClusterRebalancing, message.to_owned()));
    }
    if let Some((_, shift)) = now.placement.last.as_ref().filter(|(revision, _)| *revision > before.revision) {
        let name = now.name_of(shift.keyspace);
        let (from, to) = (listed(&shift.before, " > "), listed(&shift.after, " > "));
        let message = format!("the chain of {name} shifts from {from} to {to}");
        notices.push(Notice::new(Kind::KeyspaceShifted, message).keyspace(name).because(shift.why()));
    }
    notices
}

fn of_keyspaces(before: &State, now: &State) -> Vec<Notice> {
    let mut notices = Vec::new();
    let about = |kind, name: &str, what: &str| Notice::new(kind, format!("keyspace {name} {what}")).keyspace(name);
    for (number, keyspace) in now.keyspaces.iter().filter(|(number, _)| !before.keyspaces.contains_key(number)) {
        let (kind, nodes) = (keyspace.replication.name(), listed(now.members(*number), ", "));
        let what = format!("was created, of the kind {kind}, on nodes {nodes}");
        notices.push(about(Kind::KeyspaceCreated, &keyspace.name, &what));
    }
    for (_, keyspace) in before.keyspaces.iter().filter(|(number, _)| !now.keyspaces.contains_key(number)) {
        notices.push(about(Kind::KeyspaceDeleted, &keyspace.name, "was deleted"));
    }
    for (number, ongoing) in &now.moves {
        if before.moves.get(number).is_none_or(|old| old.to != ongoing.to) {
            let what = format!("moves to nodes {}", listed(&ongoing.to, ", "));
            notices.push(about(Kind::KeyspaceMoving, now.name_of(*number), &what));
        }
    }
    for number in before.moves.keys().filter(|number| !now.moves.contains_key(number) && !now.was_deleted(**number)) {
        let members = now.members(*number);
        let is_shift = before.shifting().is_some_and(|(_, shift)| shift.keyspace == *number);
        let is_given_up = is_shift && !before.moves[number].to.iter().all(|node| members.contains(node));
        let (name, members) = (now.name_of(*number), listed(members, ", "));
        notices.push(if is_given_up {
            let reason = "one of its targets has failed, was too slow, or was drained";
            about(Kind::KeyspaceMoved, name, &format!("ends its move early, on nodes {members}")).because(reason)
        } else {
            about(Kind::KeyspaceMoved, name, &format!("has moved to nodes {members}"))
        });
    }
    notices
}

fn of_quotas(before: &State, now: &State) -> Vec<Notice> {
    let mut were_full: BTreeSet<_> = before.full_user_quotas().map(|quota| quota.user).collect();
    let mut notices = Vec::new();
    for quota in now.full_user_quotas().filter(|quota| !were_full.remove(&quota.user)) {
        let message = format!("user {} has used up the quota, and can add no data", quota.user);
        let (used, allowed) = (now.used_bytes(&quota), quota.quota_bytes);
        let reason = format!("the user's keyspaces hold {used} bytes, and the quota is {allowed}");
        notices.push(Notice::new(Kind::AlarmRaised, message).because(reason));
    }
    let freed = were_full.iter().map(|user| Notice::new(Kind::AlarmLowered, format!("user {user} can add data again")));
    notices.extend(freed);
    notices
}

/// What has happened to one chain.
struct Story<'a> {
    before: &'a State,
    now: &'a State,
    number: u32,
    name: &'a str,
    chain: &'a Chain,
}

impl Story<'_> {
    fn since(&self, old: &Chain, explanations: &[Explanation], leads: bool) -> Vec<Notice> {
        let (mut notices, name) = (Vec::new(), self.name);
        if leads && old.wanted_len != self.chain.wanted_len {
            let (wanted, earlier) = (self.chain.wanted_len, old.wanted_len);
            let message = format!("the chain of {name} is to have {wanted} members instead of {earlier}");
            notices.push(Notice::new(Kind::ChainResized, message));
        }
        let mut configuration = old.configuration.clone();
        let mut decided_after = old.changes.back().map_or(0, |(revision, _)| *revision);
        for &(revision, change) in self.chain.changes.iter().filter(|(revision, _)| *revision > old.revision) {
            // The chain remembers only its last changes, so a node that was away may not know all steps.
            let Ok(next) = configuration.after(change) else { break };
            let fits = |it: &&Explanation| it.change == change && (decided_after..revision).contains(&it.revision);
            let own = explanations.iter().rfind(fits);
            if (leads && !self.is_reordering(revision, change)) || own.is_some() {
                let finding = own.and_then(|explanation| explanation.finding);
                notices.extend(self.of_change(change, finding, &configuration, &next));
            }
            (configuration, decided_after) = (next, revision);
        }
        notices.into_iter().map(|notice| notice.keyspace(name)).collect()
    }

    /// Whether the change is a part of a shift, which has an event of its own.
    fn is_reordering(&self, revision: u64, change: Change) -> bool {
        let Some((end, shift)) = &self.now.placement.last else { return false };
        let is_within = revision <= *end && end - revision < shift.after.len() as u64;
        matches!(change, Change::Lead(_)) && shift.keyspace == self.number && shift.newcomer().is_none() && is_within
    }

    fn of_change(
        &self,
        change: Change,
        finding: Option<Finding>,
        before: &Configuration,
        after: &Configuration,
    ) -> Vec<Notice> {
        let name = self.name;
        let about = |kind, node: NodeId, what: &str| {
            Notice::new(kind, format!("node {} {what} the chain of {name}", node.0)).node(node.0)
        };
        let members = listed(after.members(), " > ");
        match change {
            Change::Join(node) => vec![about(Kind::MemberJoining, node, "begins to join").because(self.need(before))],
            Change::Admit(node) => {
                let reason = format!("it has caught up, and the chain is {members}");
                vec![about(Kind::MemberJoined, node, "joined").because(reason)]
            }
            Change::Leave(node) | Change::Vacate(node) => {
                let kind = match finding {
                    Some(
                        Finding::Unwanted
                        | Finding::Unfit(Unfit { trouble: Trouble::Stopping | Trouble::Distance, .. }),
                    ) => Kind::MemberRetired,
                    _ => Kind::MemberLeft,
                };
                let what = if before.is_member(node) { "left" } else { "no longer joins" };
                let mut reason = self.reason(node, finding);
                if before.is_member(node) && has_waited_longest(finding) {
                    reason.push_str(WAITED_LONGEST);
                }
                let mut notices = vec![about(kind, node, what).because(reason)];
                if before.head() == node {
                    let reason = format!("node {} has left, and the chain is {members}", node.0);
                    notices.push(about(Kind::LeaderChanged, after.head(), "is the head of").because(reason));
                }
                if after.is_held() && !before.is_held() {
                    let reason = "too few members have its data; they go on when another node has copied it";
                    notices.push(Notice::new(Kind::ChainHeld, format!("writes to {name} wait")).because(reason));
                }
                notices
            }
            Change::Lead(node) if finding.is_some() => {
                let reason = format!("a joiner needs a live tail to copy from: {}", self.reason(node, finding));
                vec![about(Kind::LeaderChanged, node, "moves from the tail to the front of").because(reason)]
            }
            Change::Lead(node) => {
                let reason = "an operator or an earlier leader asked for that";
                vec![about(Kind::LeaderChanged, node, "is the head of").because(reason)]
            }
            Change::Reopen => {
                let reason = format!("enough members have its data again: {members}");
                vec![Notice::new(Kind::ChainReopened, format!("writes to {name} go on")).because(reason)]
            }
        }
    }

    /// Why the chain takes another node.
    fn need(&self, configuration: &Configuration) -> String {
        let (len, wanted) = (configuration.members().len(), self.chain.wanted_len);
        if len < wanted as usize {
            format!("the chain has {len} of {wanted} members")
        } else {
            "it is to replace a member".to_owned()
        }
    }

    /// Why a node cannot stay where it is.
    fn reason(&self, node: NodeId, finding: Option<Finding>) -> String {
        let millis = |time: Duration| time.as_millis();
        match finding {
            None => "an earlier leader decided that".to_owned(),
            Some(Finding::LostData) => "it has lost its data".to_owned(),
            Some(Finding::Unfit(unfit)) => format!("it {unfit}"),
            Some(Finding::Lapsed) => "it runs, and let its lease run out".to_owned(),
            Some(Finding::Silent(None)) => "the node that decides has not heard it since its own start".to_owned(),
            Some(Finding::Silent(Some((silence, sync)))) => {
                format!("silent for {} ms, and its last sync took {} ms", millis(silence), millis(sync))
            }
            Some(Finding::Slow { sync, usual }) => {
                format!("its disk is slow: a sync takes {} ms, and {} ms at the others", millis(sync), millis(usual))
            }
            Some(Finding::Unwanted) => self.why_unwanted(node),
        }
    }

    fn why_unwanted(&self, node: NodeId) -> String {
        let is_moving = [self.before, self.now].iter().any(|state| state.moves.contains_key(&self.number));
        match self.now.nodes.get(&node).map(|registered| registered.wanted) {
            Some(Wanted::Draining) => "the node is being drained".to_owned(),
            Some(Wanted::Leaving) | None => "the node is being removed".to_owned(),
            Some(Wanted::InService) if !self.now.fits(node, self.number) => {
                "the node does not have the role for it".to_owned()
            }
            Some(Wanted::InService) if is_moving => "the keyspace moves to other nodes".to_owned(),
            Some(Wanted::InService) => format!("the chain is to have {} members", self.chain.wanted_len),
        }
    }
}

const WAITED_LONGEST: &str = "; the cluster waits this long if most nodes were late in the last minute, as on a busy machine, \
                              or if failover_min_ms says so";

/// Whether the swami's longest timeout has ended the silence. A longer one has another cause, such as a time without a leader.
fn has_waited_longest(finding: Option<Finding>) -> bool {
    let longest = PATIENCE_MAX..PATIENCE_MAX + LEASE.term;
    matches!(finding, Some(Finding::Silent(Some((silence, _)))) if longest.contains(&silence))
}

fn listed(nodes: &[NodeId], separator: &str) -> String {
    nodes.iter().map(|node| node.0.to_string()).collect::<Vec<_>>().join(separator)
}

#[cfg(test)]
mod tests {
    use quorate_control::swami::placement::PlacementCommand;
    use quorate_control::swami::{Addresses, Command, Founded, Picture, System};
    use quorate_model::Feature;
    use quorate_model::Machine as _;

    use super::*;

    fn founded() -> System {
        let addresses = |node: u32| Addresses { peer: format!("peer:{node}"), client: format!("client:{node}") };
        let nodes = (1..=3).map(|node| (NodeId(node), addresses(node))).collect();
        let chains = [(0, Founded { wanted_len: 3, members: (1..=3).map(NodeId).collect() })].into();
        let mut system = System::default();
        system.apply(0, &Command::Found { nodes, chains });
        system
    }

    /// Applies a change as a swami would that has this finding.
    fn propose(system: &mut System, events: &mut DecisionEvents, change: Change, finding: Option<Finding>) {
        let revision = system.state().chains[&0].revision;
        events.on_explanation(Explanation { chain: 0, revision, change, finding });
        system.apply(0, &Command::Change { chain: 0, change, expected: revision });
    }

    fn told(events: &mut DecisionEvents, before: &State, system: &System, leads: bool) -> Vec<String> {
        events.notices(before, system.state(), leads).iter().map(Notice::sentence).collect()
    }

    #[test]
    fn each_of_several_changes_between_two_looks_has_its_own_reason() {
        let (mut system, mut events) = (founded(), DecisionEvents::default());
        let before = system.state().clone();
        let silent = Finding::Silent(Some((Duration::from_millis(310), Duration::from_millis(290))));
        propose(&mut system, &mut events, Change::Leave(NodeId(1)), Some(silent));
        propose(&mut system, &mut events, Change::Join(NodeId(1)), None);
        propose(&mut system, &mut events, Change::Admit(NodeId(1)), None);
        system.apply(0, &Command::Drain(NodeId(1)));
        propose(&mut system, &mut events, Change::Leave(NodeId(1)), Some(Finding::Unwanted));
        let expected = [
            "node 1 is being drained: an operator asked for that",
            "node 1 left the chain of default: silent for 310 ms, and its last sync took 290 ms",
            "node 2 is the head of the chain of default: node 1 has left, and the chain is 2 > 3",
            "node 1 begins to join the chain of default: the chain has 2 of 3 members",
            "node 1 joined the chain of default: it has caught up, and the chain is 2 > 3 > 1",
            "node 1 left the chain of default: the node is being drained",
        ];
        assert_eq!(told(&mut events, &before, &system, true), expected);
        assert_eq!(told(&mut events, &before, &system, false), expected[1..], "it has just lost the lead");
        assert!(told(&mut DecisionEvents::default(), &before, &system, false).is_empty(), "a follower says nothing");
        assert_eq!(
            told(&mut DecisionEvents::at_start(), &before, &system, true),
            expected[..1],
            "they were told before a restart"
        );
    }

    #[test]
    fn a_shift_that_reorders_is_one_event_with_its_reason() {
        let mut system = founded();
        system.apply(0, &Command::Level(Feature::Zones.level()));
        let before = system.state().clone();
        system.apply(0, &Command::Placement(PlacementCommand::Begin { is_default_movable: true }));
        system.apply(0, &Command::Placement(PlacementCommand::Zone(NodeId(1), "a".into())));
        system.apply(0, &Command::Placement(PlacementCommand::Zone(NodeId(3), "a".into())));
        let shift = system.state().plan(&(1..=3).map(NodeId).collect(), &[].into()).next().expect("1 and 3 are apart");
        system.apply(0, &Command::Placement(PlacementCommand::Shift(shift)));
        let expected = [
            "rebalancing is on",
            "the chain of default shifts from 1 > 2 > 3 to 1 > 3 > 2: its writes enter a zone more than once",
        ];
        assert_eq!(told(&mut DecisionEvents::default(), &before, &system, true), expected);
    }

    #[test]
    fn a_fault_that_comes_and_goes_is_told_once_and_a_stop_is_no_fault() {
        let mut system = founded();
        system.apply(0, &Command::Level(quorate_model::LEVEL_MAX));
        let mut tell = |unfit: &[(u32, Trouble, bool)], detours: &[(u32, u32)]| {
            let unfit = unfit.iter().map(|&(node, trouble, is_over)| (NodeId(node), Unfit { trouble, is_over }));
            let detours = detours.iter().map(|(one, other)| (NodeId(*one), NodeId(*other))).collect();
            let picture = Picture { unfit: [(0, unfit.collect())].into(), detours, ..Picture::default() };
            let before = system.state().clone();
            system.apply(0, &Command::Picture(picture));
            told(&mut DecisionEvents::default(), &before, &system, true)
        };
        let full = "node 3 has a full disk. Free some space on its disk, or enlarge the disk";
        assert_eq!(tell(&[(3, Trouble::FullDisk, false)], &[]), [full]);
        assert_eq!(tell(&[(3, Trouble::FullDisk, true)], &[]), [""; 0]);
        assert_eq!(tell(&[(2, Trouble::Stopping, false), (3, Trouble::FullDisk, false)], &[]), [""; 0]);
        let detour = "messages between nodes 1 and 2 go through a third node: their own link loses messages, or is cut";
        assert_eq!(tell(&[], &[(1, 2)]), ["node 3 reports no trouble any more", detour]);
    }

    #[test]
    fn the_longest_wait_for_a_member_is_explained() {
        let (mut system, mut events) = (founded(), DecisionEvents::default());
        let before = system.state().clone();
        let silent = Finding::Silent(Some((PATIENCE_MAX, Duration::ZERO)));
        propose(&mut system, &mut events, Change::Leave(NodeId(3)), Some(silent));
        let sentences = told(&mut events, &before, &system, true);
        assert!(sentences[0].ends_with(WAITED_LONGEST), "{sentences:?}");
    }

    #[test]
    fn a_proposal_that_was_refused_explains_no_later_change() {
        let (mut system, mut events) = (founded(), DecisionEvents::default());
        let change = Change::Leave(NodeId(3));
        events.on_explanation(Explanation { chain: 0, revision: 1, change, finding: Some(Finding::Lapsed) });
        system.apply(0, &Command::Lead { chain: 0, node: NodeId(2) });
        let before = system.state().clone();
        propose(&mut system, &mut events, change, None);
        let expected = ["node 3 left the chain of default: an earlier leader decided that"];
        assert_eq!(told(&mut events, &before, &system, true), expected);
    }
}
