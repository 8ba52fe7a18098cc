//! All nodes that this one knows, with the standing of each, and the changes of these standings.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use quorate_model::{Instant, NodeId};
use quorate_protocols::gossip::{self, Fact, Incarnation, Profile};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

/// After this time without a word from gossip, a configured node counts as down.
const UNKNOWN_TIME_MAX: Duration = Duration::from_secs(30);

/// Whether a node takes part in the cluster, as far as this node knows.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Standing {
    /// It answers.
    Alive,
    /// It did not answer, and still has time to refute that it is dead.
    Suspected,
    /// It did not answer until that time was over.
    Dead,
    /// It announced that it leaves.
    Left,
    /// It is configured, but this node has never heard of it, or not for so long that it forgot the node.
    Unknown,
}

impl Standing {
    /// All values.
    pub const ALL: [Self; 5] = [Self::Alive, Self::Suspected, Self::Dead, Self::Left, Self::Unknown];

    /// The name that metrics and people use.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Suspected => "suspected",
            Self::Dead => "dead",
            Self::Left => "left",
            Self::Unknown => "unknown",
        }
    }
}

impl From<&gossip::Standing> for Standing {
    fn from(standing: &gossip::Standing) -> Self {
        match standing {
            gossip::Standing::Alive(_) => Self::Alive,
            gossip::Standing::Suspected { .. } => Self::Suspected,
            gossip::Standing::Dead => Self::Dead,
            gossip::Standing::Left => Self::Left,
        }
    }
}

/// What this node knows about another one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KnownNode {
    /// Its standing.
    pub standing: Standing,
    /// The incarnation that this standing belongs to.
    pub incarnation: Incarnation,
    /// What it last reported about itself; `None` before its first report.
    pub profile: Option<Arc<Profile>>,
    /// When gossip last changed this entry, on the clock of this node.
    pub news_at: Instant,
}

/// All nodes by number: the configured ones, and those that gossip has reported. Cloning is cheap, because clones share their content.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct KnownNodes(OrdMap<NodeId, KnownNode>);

impl KnownNodes {
    /// The configured nodes, before gossip has reported any.
    pub(super) fn of(configured: impl IntoIterator<Item = NodeId>, now: Instant) -> Self {
        Self(configured.into_iter().map(|node| (node, unknown(now))).collect())
    }

    /// The entry of `node`.
    #[must_use]
    pub fn get(&self, node: NodeId) -> Option<&KnownNode> {
        self.0.get(&node)
    }

    /// All nodes, in the order of their numbers.
    pub fn iter(&self) -> impl Iterator<Item = (NodeId, &KnownNode)> {
        self.0.iter().map(|(node, known)| (*node, known))
    }

    /// The number of nodes with this standing.
    #[must_use]
    pub fn count(&self, standing: Standing) -> usize {
        self.0.values().filter(|known| known.standing == standing).count()
    }

    /// Whether the node has stopped answering gossip, or is suspected of that.
    #[must_use]
    pub fn is_silent(&self, node: NodeId) -> bool {
        self.get(node).is_some_and(|entry| !matches!(entry.standing, Standing::Alive | Standing::Unknown))
    }

    /// The nodes that should get no new keyspace, since they do not run.
    #[must_use]
    pub fn down(&self, now: Instant) -> Vec<NodeId> {
        let is_down = |entry: &KnownNode| match entry.standing {
            Standing::Alive | Standing::Suspected => false,
            Standing::Dead | Standing::Left => true,
            Standing::Unknown => now.since(entry.news_at) > UNKNOWN_TIME_MAX,
        };
        self.iter().filter(|(_, entry)| is_down(entry)).map(|(node, _)| node).collect()
    }

    pub(super) fn learn(&mut self, fact: &Fact, now: Instant) {
        let before = self.0.get(&fact.node).and_then(|known| known.profile.clone());
        let profile = fact.profile().cloned().or(before);
        let standing = Standing::from(&fact.standing);
        self.0.insert(fact.node, KnownNode { standing, incarnation: fact.incarnation, profile, news_at: now });
    }

    pub(super) fn forget(&mut self, node: NodeId, is_configured: bool, now: Instant) {
        if is_configured {
            self.0.insert(node, unknown(now));
        } else {
            self.0.remove(&node);
        }
    }
}

fn unknown(now: Instant) -> KnownNode {
    KnownNode { standing: Standing::Unknown, incarnation: Incarnation::default(), profile: None, news_at: now }
}

/// A node has another standing now, or the same standing in a later epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Change {
    /// The node.
    pub node: NodeId,
    /// Its standing now.
    pub standing: Standing,
    /// The incarnation that this standing belongs to.
    pub incarnation: Incarnation,
}

/// Follows the changes of the known nodes, beginning with one change for each node that is known at first. A reader that is slow sees only the
/// last of several changes of a node: nothing is queued for it.
pub struct Changes {
    known_nodes: watch::Receiver<KnownNodes>,
    compared: KnownNodes,
    changes: VecDeque<Change>,
}

impl Changes {
    pub(super) fn of(known_nodes: watch::Receiver<KnownNodes>) -> Self {
        let mut this = Self { known_nodes, compared: KnownNodes::default(), changes: VecDeque::new() };
        this.compare();
        this
    }

    /// Waits for the next change. Returns `None` once membership has ended.
    pub async fn next(&mut self) -> Option<Change> {
        loop {
            if let Some(change) = self.changes.pop_front() {
                return Some(change);
            }
            self.known_nodes.changed().await.ok()?;
            self.compare();
        }
    }

    /// Compares the known nodes with those that were compared last.
    fn compare(&mut self) {
        let now = self.known_nodes.borrow_and_update().clone();
        for item in self.compared.0.diff(&now.0) {
            let (node, known) = match item {
                DiffItem::Add(node, known) => (*node, known),
                DiffItem::Update { old: (_, old), new: (node, new) } if is_change(old, new) => (*node, new),
                DiffItem::Update { .. } => continue, // its profile changed, or it refuted a suspicion between two comparisons
                DiffItem::Remove(..) => continue,    // it was dead or had left before
            };
            self.changes.push_back(Change { node, standing: known.standing, incarnation: known.incarnation });
        }
        self.compared = now;
    }
}

fn is_change(old: &KnownNode, new: &KnownNode) -> bool {
    (old.standing, old.incarnation.epoch) != (new.standing, new.incarnation.epoch)
}

#[cfg(test)]
mod tests {
    use quorate_protocols::gossip::Addresses;

    use super::*;

    fn fact(node: u32, epoch: u64, count: u64, standing: gossip::Standing) -> Fact {
        Fact { node: NodeId(node), incarnation: Incarnation { epoch, count }, standing }
    }

    fn alive() -> gossip::Standing {
        gossip::Standing::Alive(Arc::new(Profile::at(Addresses::all(([10, 0, 0, 1], 1).into()))))
    }

    fn found(changes: &mut Changes) -> Vec<(u32, Standing, u64)> {
        changes.compare();
        changes.changes.drain(..).map(|change| (change.node.0, change.standing, change.incarnation.epoch)).collect()
    }

    #[test]
    fn only_a_new_standing_or_epoch_is_a_change() {
        let (sender, receiver) = watch::channel(KnownNodes::of([NodeId(1), NodeId(2)], Instant(0)));
        let mut changes = Changes::of(receiver);
        assert_eq!(found(&mut changes), [(1, Standing::Unknown, 0), (2, Standing::Unknown, 0)]);
        let learn = |fact: Fact| sender.send_modify(|known_nodes| known_nodes.learn(&fact, Instant(1)));
        learn(fact(1, 1, 0, alive()));
        learn(fact(3, 1, 0, alive()));
        assert_eq!(found(&mut changes), [(1, Standing::Alive, 1), (3, Standing::Alive, 1)]);
        learn(fact(1, 1, 1, alive()));
        assert_eq!(found(&mut changes), [], "only its profile changed");
        learn(fact(1, 1, 1, gossip::Standing::Dead));
        learn(fact(1, 2, 0, alive()));
        assert_eq!(found(&mut changes), [(1, Standing::Alive, 2)], "the last of several changes");
        learn(fact(3, 1, 1, gossip::Standing::Left));
        assert_eq!(found(&mut changes), [(3, Standing::Left, 1)]);
    }

    #[test]
    fn a_dead_node_keeps_its_profile_until_it_is_forgotten() {
        let mut known_nodes = KnownNodes::of([NodeId(1)], Instant(0));
        for node in [1, 2] {
            known_nodes.learn(&fact(node, 1, 0, alive()), Instant(1));
            known_nodes.learn(&fact(node, 1, 0, gossip::Standing::Dead), Instant(2));
            assert!(known_nodes.get(NodeId(node)).is_some_and(|known| known.profile.is_some()));
        }
        assert_eq!(known_nodes.count(Standing::Dead), 2);
        known_nodes.forget(NodeId(1), true, Instant(3));
        known_nodes.forget(NodeId(2), false, Instant(3));
        assert_eq!(known_nodes.get(NodeId(1)).map(|known| known.standing), Some(Standing::Unknown));
        assert_eq!(known_nodes.iter().count(), 1);
    }
}
