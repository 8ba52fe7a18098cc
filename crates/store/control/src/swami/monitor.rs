//! What the deciding swami tracks for one chain: the leases that it granted, and the configuration that each node acts on.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use quorate_model::{Feature, Instant, NodeId};

use super::decide::Observed;
use super::system::Chain;
use quorate_protocols::chain::membership::Message;
use quorate_protocols::chain::{Change, Configuration};

/// The leases and reports of the nodes of one chain.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct ChainMonitor {
    /// The members and the joiner.
    replicas: BTreeMap<NodeId, ReplicaStatus>,
    /// The prefix length of the chain's current configuration.
    prefix_len: u64,
    /// When each node outside the chain last answered.
    heard: BTreeMap<NodeId, Instant>,
    /// The prefix length under which the tail reported that the joiner has caught up.
    caught_up: Option<u64>,
    /// To whom the present join is offered.
    offer: Offer,
    /// The member that was asked to retire, the chain's revision then, and whether it did.
    retiring: Option<(NodeId, u64, bool)>,
    /// The members that were asked before, with the revision. They may have got leases since, which a late answer does not cover.
    reprieved: BTreeSet<(NodeId, u64)>,
    /// Since when the joiner has been invited, under the current configuration.
    pub invited_since: Option<Instant>,
    /// The proposed change, until the log answers.
    pub pending: Option<PendingChange>,
}

/// Which epoch of the joiner may begin its join. Only the swami in whose lead a join appears offers it, so at most one epoch may.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
enum Offer {
    /// None: an earlier swami may have offered the join.
    #[default]
    Closed,
    /// The epoch that asks for a lease next.
    Open,
    /// This one.
    To(u64),
}

/// What the swami tracks for a member or the joiner.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct ReplicaStatus {
    /// The start of the node's lease and timeout, usually the last grant. `None` if the swami need not wait for the node.
    since: Option<Instant>,
    /// Until when a lease may be valid whose term was longer than the usual one.
    long_lease_ends: Option<Instant>,
    /// Whether the node has said that it has lost its data, and has got no lease since.
    is_empty: bool,
    /// When the node last asked for a lease, as a member or the joiner.
    asked: Option<Instant>,
    /// The greatest prefix length that the node has reported since it entered the chain.
    acts_on: u64,
}

impl ReplicaStatus {
    /// When the node's lease and its timeout, which lasts for `bound`, are over.
    fn ends(&self, bound: Duration) -> Option<Instant> {
        self.since.map(|since| since + bound).max(self.long_lease_ends)
    }
}

/// A request to the log that the swami repeats until it is answered. All attempts have one token, so that any answer counts, however long
/// it took. The pause doubles, so that a slow log is not flooded.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Repeated {
    pub token: u64,
    /// When the swami last sent the request.
    pub asked: Instant,
    /// How long the swami waits before it sends the request again.
    pub pause: Duration,
}

/// A change that the swami has proposed to the log.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct PendingChange {
    pub request: Repeated,
    pub change: Change,
    pub expected: u64,
}

impl ChainMonitor {
    /// Adopts the chain's current state. For each new node, `known` returns the start of its timeout and the time of its last renewal.
    pub fn learn(&mut self, chain: &Chain, known: impl Fn(NodeId) -> (Option<Instant>, Option<Instant>)) {
        if self.prefix_len != chain.configuration.prefix_len() {
            self.invited_since = None;
        }
        // In several changes, an empty member may have left and joined again.
        if self.prefix_len + 1 < chain.configuration.prefix_len() {
            self.replicas.values_mut().for_each(|replica| replica.is_empty = false);
        }
        self.prefix_len = chain.configuration.prefix_len();
        let replicas: BTreeSet<_> = chain.configuration.replicas().collect();
        self.replicas.retain(|node, _| replicas.contains(node));
        for node in replicas {
            self.replicas.entry(node).or_insert_with(|| {
                let (since, asked) = known(node);
                ReplicaStatus { since, long_lease_ends: None, is_empty: false, asked, acts_on: 0 }
            });
        }
        self.caught_up = self.caught_up.filter(|prefix_len| *prefix_len == chain.configuration.prefix_len());
        self.retiring = self.retiring.filter(|(_, revision, _)| *revision == chain.revision);
        self.reprieved.retain(|(_, revision)| *revision == chain.revision);
    }

    /// Forgets all signs of life if a node is gone from `next`, since each removal needs new ones.
    pub fn spend_signs_of_life(&mut self, next: &Configuration) {
        if self.replicas.keys().any(|node| next.replicas().all(|stays| stays != *node)) {
            self.replicas.values_mut().for_each(|replica| replica.asked = None);
        }
    }

    /// Records that a join has appeared in this lead.
    pub fn open_offer(&mut self) {
        self.offer = Offer::Open;
    }

    /// Offers the join to this epoch of the joiner, unless it may have been offered to another one.
    pub fn offer_to(&mut self, epoch: u64) {
        if self.offer == Offer::Open {
            self.offer = Offer::To(epoch);
        }
    }

    /// The message that tells `node` of the chain's configuration, at feature level `level`.
    pub fn news_for(&self, node: NodeId, configuration: &Configuration, level: u32) -> Message {
        let configuration = configuration.clone();
        match self.offer {
            _ if !Feature::JoinOffers.is_on(level) || configuration.joiner() != Some(node) => {
                Message::Configure(configuration)
            }
            Offer::To(epoch) => Message::Offer { configuration, epoch: Some(epoch) },
            Offer::Closed | Offer::Open => Message::Offer { configuration, epoch: None },
        }
    }

    /// Restarts the timeout of every node at `now`.
    pub fn restart_timeouts(&mut self, now: Instant) {
        self.replicas.values_mut().for_each(|replica| replica.since = Some(now));
    }

    /// Whether the node is in the chain and acts on the current configuration. With an older configuration, a node may believe that it
    /// still has a former position, or may be running from an old disk.
    pub fn knows_its_position(&self, node: NodeId, prefix_len: u64) -> bool {
        self.replicas.contains_key(&node) && prefix_len >= self.prefix_len
    }

    /// Records a grant to a node that knows its position. `long_lease_ends` is its end, if its term is longer than the usual one.
    pub fn grant(&mut self, node: NodeId, long_lease_ends: Option<Instant>, now: Instant) {
        if let Some(replica) = self.replicas.get_mut(&node) {
            (replica.since, replica.asked) = (Some(now), Some(now));
            replica.is_empty = false; // its disk may be back
            replica.long_lease_ends = replica.long_lease_ends.max(long_lease_ends);
        }
    }

    /// Restarts the timeout of a node that is alive, and cannot get a lease yet.
    pub fn wait_for(&mut self, node: NodeId, now: Instant) {
        if let Some(replica) = self.replicas.get_mut(&node) {
            replica.since = Some(now);
        }
    }

    /// Records that a node has lost its data. A report for another prefix may be from before the node joined again.
    pub fn on_empty(&mut self, node: NodeId, prefix_len: u64) {
        if let Some(replica) = self.replicas.get_mut(&node).filter(|_| prefix_len == self.prefix_len) {
            replica.is_empty = true;
        }
    }

    /// Whether the node's last lease may still be valid, if a lease ends at most `bound` after it was granted.
    pub fn may_hold_lease(&self, node: NodeId, bound: Duration, now: Instant) -> bool {
        self.replicas.get(&node).and_then(|replica| replica.ends(bound)).is_some_and(|ends| now < ends)
    }

    /// Whether the node is about to leave. It may already be removed or have given up its lease, so it gets no new lease.
    pub fn is_leaving(&self, node: NodeId) -> bool {
        self.is_retiring(node) || self.pending.is_some_and(|pending| pending.change.removed() == Some(node))
    }

    /// Whether the node was asked to retire.
    pub fn is_retiring(&self, node: NodeId) -> bool {
        self.retiring.is_some_and(|(retiring, ..)| retiring == node)
    }

    /// Records which configuration a node acts on.
    pub fn on_acts_on(&mut self, node: NodeId, prefix_len: u64, now: Instant) {
        match self.replicas.get_mut(&node) {
            Some(replica) => replica.acts_on = replica.acts_on.max(prefix_len),
            None => drop(self.heard.insert(node, now)),
        }
    }

    /// The nodes to which the swami keeps sending the configuration: those that do not act on it yet, and the tail until it reports that
    /// the joiner has caught up, because that report may be lost.
    pub fn behind<'a>(&'a self, configuration: &'a Configuration) -> impl Iterator<Item = NodeId> + 'a {
        let is_awaited = configuration.joiner().is_some() && self.caught_up.is_none();
        let is_behind = move |(node, replica): &(&NodeId, &ReplicaStatus)| {
            replica.acts_on < configuration.prefix_len() || (is_awaited && **node == configuration.tail())
        };
        self.replicas.iter().filter(is_behind).map(|(node, _)| *node)
    }

    /// Records the tail's report that the joiner has caught up.
    pub fn mark_caught_up(&mut self, prefix_len: u64) {
        self.caught_up = Some(prefix_len);
    }

    /// Records that the swami asks the member to retire.
    pub fn retire(&mut self, node: NodeId, revision: u64) {
        if self.retiring.is_none_or(|(retiring, at, _)| (retiring, at) != (node, revision)) {
            self.reprieve();
            self.retiring = Some((node, revision, false));
        }
    }

    /// Lets the member that was asked to retire have leases again.
    pub fn reprieve(&mut self) {
        self.reprieved.extend(self.retiring.take().map(|(node, revision, _)| (node, revision)));
    }

    /// Records that a member has retired, and returns whether that is news. Ignores an answer for another revision, and one that may be for an
    /// earlier request.
    pub fn on_retired(&mut self, node: NodeId, revision: u64) -> bool {
        let is_news = self.retiring == Some((node, revision, false)) && !self.reprieved.contains(&(node, revision));
        if is_news {
            self.retiring = Some((node, revision, true));
        }
        is_news
    }

    /// The input of `decide` at `now`. `bound` gives each node's timeout. A node is responsive if it renewed within `lately`, and has its data.
    pub fn observed(
        &self,
        bound: impl Fn(NodeId) -> Duration,
        lately: Duration,
        now: Instant,
        suspected: &BTreeSet<NodeId>,
    ) -> Observed {
        let may_serve = self.replicas.keys().copied().filter(|node| self.may_hold_lease(*node, bound(*node), now));
        let is_there =
            |replica: &ReplicaStatus| !replica.is_empty && replica.asked.is_some_and(|asked| now <= asked + lately);
        Observed {
            may_serve: may_serve.collect(),
            there: self.replicas.iter().filter(|(_, replica)| is_there(replica)).map(|(node, _)| *node).collect(),
            heard: self
                .heard
                .iter()
                .filter(|(node, heard)| now < **heard + bound(**node))
                .map(|(node, _)| *node)
                .collect(),
            suspected: suspected.clone(),
            caught_up: self.caught_up.is_some(),
            retired: self.retiring.filter(|(.., retired)| *retired).map(|(node, ..)| node),
            empty: self.replicas.iter().filter(|(_, replica)| replica.is_empty).map(|(node, _)| *node).collect(),
            ..Observed::default()
        }
    }

    /// The time until the next node times out.
    pub fn next_timeout(&self, bound: impl Fn(NodeId) -> Duration, now: Instant) -> Option<Duration> {
        let ends = self.replicas.iter().filter_map(|(node, replica)| replica.ends(bound(*node)));
        ends.filter(|end| now < *end).min().map(|end| end - now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_is_asked_to_retire_a_second_time_is_not_believed() {
        let retired_after = |asked: &[u32]| {
            let mut monitor = ChainMonitor::default();
            asked.iter().for_each(|node| monitor.retire(NodeId(*node), 13));
            monitor.on_retired(NodeId(3), 13);
            monitor.observed(|_| Duration::ZERO, Duration::ZERO, Instant(0), &BTreeSet::new()).retired
        };
        assert_eq!(retired_after(&[2, 3, 3]), Some(NodeId(3)));
        assert_eq!(retired_after(&[3, 2, 3]), None);
    }

    #[test]
    fn a_member_is_empty_until_it_gets_a_lease_or_may_have_joined_again() {
        let is_empty_after = |changes: u64, is_granted: bool| {
            let chain = |prefix_len| Chain {
                revision: prefix_len,
                wanted_len: 2,
                configuration: Configuration::new(prefix_len, [1, 2].map(NodeId).into()),
                changes: [].into(),
            };
            let mut monitor = ChainMonitor::default();
            monitor.learn(&chain(1), |_| (None, None));
            monitor.on_empty(NodeId(2), 1);
            monitor.learn(&chain(1 + changes), |_| (None, None));
            if is_granted {
                monitor.grant(NodeId(2), None, Instant(0));
            }
            !monitor.observed(|_| Duration::ZERO, Duration::ZERO, Instant(0), &BTreeSet::new()).empty.is_empty()
        };
        assert!(is_empty_after(1, false));
        assert!(!is_empty_after(0, true));
        assert!(!is_empty_after(3, false));
    }

    #[test]
    fn only_the_first_answer_of_a_retired_member_is_news() {
        let mut monitor = ChainMonitor::default();
        monitor.retire(NodeId(3), 13);
        assert_eq!([(); 2].map(|()| monitor.on_retired(NodeId(3), 13)), [true, false]);
    }
}
