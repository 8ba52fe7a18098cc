//! Why a node does not serve the default keyspace from its own data, by its own measurements and by the swami's picture.

use std::time::Duration;

use quorate_control::swami::{Trouble, Unfit};
use quorate_model::NodeId;
use quorate_protocols::chain::Place;

use super::Cluster;

/// See the module.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NotServing {
    /// It is a founder, and too few of these founders have agreed on their list.
    #[error(
        "this node serves nothing until a majority of its list of members ({}) has agreed on that list: start the others with --found \
         and the same list. Its log names those whose list differs",
        numbers(.0)
    )]
    Unagreed(Vec<NodeId>),
    /// It knows of no decision, not even of the founding. These are its first members.
    #[error(
        "this node is catching up, and has not heard from a majority yet. A new cluster serves when a majority of its founders \
         runs with the same list of members, which is {} here. The log names those whose list differs",
        numbers(.0)
    )]
    Unfounded(Vec<NodeId>),
    /// It knows of no decision, because its folder was lost and no leader has told it of any.
    #[error(
        "this node is catching up, and has not heard from a majority yet. Its folder holds nothing of what it decided, so it has no vote \
         until all other members have answered it: start those that are down. If this is a new cluster, its log says how to found one"
    )]
    LostVote,
    /// An operator has removed it.
    #[error("this node was removed from its cluster: stop it")]
    Removed,
    /// It is no member, and its syncs take this long.
    #[error(
        "this node's disk is slow, a sync takes {} ms: while that is far longer than at the members, it stays out of the chain, and \
         passes requests on to them",
        .0.as_millis()
    )]
    SlowDisk(Duration),
    /// The swami finds that work does not get through it, or not quickly.
    #[error("this node {}, so the others do without it as far as they can. {}", .0, .0.advice())]
    Unfit(Unfit),
    /// It is the joiner.
    #[error(
        "this node is catching up as the joiner. If its disk was slow, it becomes a member when the disk has stayed quick"
    )]
    Joining,
    /// It has no place in the chain.
    #[error("this node is no member of the chain, and passes requests on to the members")]
    Outside,
    /// It has no vote in a default keyspace of the kind `consensus`.
    #[error("this node is no voter of the default keyspace, and passes requests on to the voters")]
    Spare,
}

impl NotServing {
    /// Whether an operator should know of it. A healthy cluster has joiners and spares.
    #[must_use]
    pub fn is_trouble(&self) -> bool {
        match self {
            Self::Joining | Self::Outside | Self::Spare => false,
            Self::Unfit(unfit) => unfit.is_fault() && !unfit.is_over,
            Self::Unagreed(_) | Self::Unfounded(_) | Self::LostVote | Self::Removed | Self::SlowDisk(_) => true,
        }
    }

    fn of_place(place: Place, slow_sync: Option<Duration>) -> Option<Self> {
        match (place, slow_sync) {
            (Place::Member, _) => None,
            (_, Some(sync)) => Some(Self::SlowDisk(sync)),
            (Place::Joiner, None) => Some(Self::Joining),
            (Place::None, None) => Some(Self::Outside),
        }
    }
}

impl Cluster {
    /// Why this node, which is `me`, does not serve, if it does not. `None` for a member of a founded cluster, which has only to catch up.
    #[must_use]
    pub fn why_not_serving(&self, me: NodeId) -> Option<NotServing> {
        let is_hindered = !self.state.works(me) || !self.state.members(0).contains(&me);
        let unfit =
            self.state.picture.by_node().remove(&me).filter(|it| is_hindered && it.trouble != Trouble::SlowDisk);
        if self.awaits_founders {
            Some(NotServing::Unagreed(self.founders.clone()))
        } else if self.state.revision == 0 && self.has_lost_vote {
            Some(NotServing::LostVote)
        } else if self.state.revision == 0 {
            Some(NotServing::Unfounded(self.founders.clone()))
        } else if self.state.was_removed(me) {
            Some(NotServing::Removed)
        } else if let Some(unfit) = unfit {
            Some(NotServing::Unfit(unfit))
        } else if self.is_spare {
            Some(NotServing::Spare)
        } else {
            let status = &self.own.as_ref()?.status;
            NotServing::of_place(status.place, status.has_slow_disk.then_some(status.sync))
        }
    }
}

fn numbers(nodes: &[NodeId]) -> String {
    nodes.iter().map(|node| node.0.to_string()).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_has_lost_its_folder_does_not_take_its_cluster_for_a_new_one() {
        let nodes = vec![NodeId(1), NodeId(2), NodeId(3)];
        let mut cluster = Cluster {
            state: Default::default(),
            system: nodes.clone(),
            has_lost_vote: true,
            swami: None,
            own: None,
            is_spare: false,
            founders: nodes.clone(),
            awaits_founders: false,
        };
        assert_eq!(cluster.why_not_serving(NodeId(2)), Some(NotServing::LostVote));
        cluster.has_lost_vote = false;
        assert_eq!(cluster.why_not_serving(NodeId(2)), Some(NotServing::Unfounded(nodes)));
    }

    #[test]
    fn only_a_node_outside_the_write_path_blames_its_disk() {
        let slow = Duration::from_secs(1);
        assert_eq!(NotServing::of_place(Place::Member, Some(slow)), None);
        for place in [Place::Joiner, Place::None] {
            assert_eq!(NotServing::of_place(place, Some(slow)), Some(NotServing::SlowDisk(slow)));
            assert!(NotServing::of_place(place, None).is_some_and(|reason| !reason.is_trouble()));
        }
    }
}
