//! What each node has to do for a move. Pure functions of the state of the `_system` log.

use alloc::vec::Vec;

use quorate_model::NodeId;

use super::super::keyspaces::Replication;
use super::super::system::State;
use super::{Move, Stage, Step};
use quorate_protocols::chain::{Change, Configuration};

/// What the old or the new owner of a local keyspace does next.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Pass {
    /// Give this configuration to the node's chain member.
    ActOn(Configuration),
    /// Report this step.
    Say(Step),
    /// Report this step when all open requests are answered.
    SayWhenIdle(Step),
}

impl State {
    /// Whether the node has a part in the keyspace, or is to have one.
    #[must_use]
    pub fn has_part(&self, number: u32, node: NodeId) -> bool {
        self.keyspaces.get(&number).is_some_and(|keyspace| {
            let is_anywhere = keyspace.replication == Replication::Chain; // any node may be asked to join
            let may_vote =
                matches!(self.moves.get(&number), Some(Move { stage: Stage::Electing(Some(ready)), .. }) if *ready == node);
            is_anywhere || may_vote || keyspace.founders.contains(&node) || self.newcomer(number) == Some(node)
        })
    }

    /// The next node that copies the data to replace another node. `None` while a wanted replica is still copying.
    #[must_use]
    pub fn newcomer(&self, number: u32) -> Option<NodeId> {
        let (keyspace, Move { to, stage, .. }) = (self.keyspaces.get(&number)?, self.moves.get(&number)?);
        let waits = matches!(stage, Stage::Copying(lacking) if lacking.iter().any(|node| to.contains(node)));
        to.iter().copied().find(|node| !waits && !keyspace.founders.contains(node))
    }

    /// Whether the voters of a moving Paxos log are exactly the targets of the move.
    #[must_use]
    pub fn has_come(&self, number: u32) -> bool {
        let is_over = |ongoing: &Move| matches!(ongoing.stage, Stage::Electing(None));
        let mut leavers = self.leavers(number).into_iter().flatten();
        self.moves.get(&number).is_some_and(is_over) && self.newcomer(number).is_none() && leavers.next().is_none()
    }

    /// The next node to be replaced, preferably one that lacks data.
    pub(super) fn leaver(&self, number: u32) -> Option<NodeId> {
        self.leavers(number)?.max_by_key(|node| self.lacks(number, *node))
    }

    /// The nodes that hold the keyspace and are not targets of its move.
    fn leavers(&self, number: u32) -> Option<impl Iterator<Item = NodeId>> {
        let (keyspace, Move { to, .. }) = (self.keyspaces.get(&number)?, self.moves.get(&number)?);
        Some(keyspace.founders.iter().copied().filter(|node| !to.contains(node)))
    }

    /// Whether the node is a replica that still has to report that it has all data.
    #[must_use]
    pub fn lacks(&self, number: u32, node: NodeId) -> bool {
        matches!(self.moves.get(&number), Some(Move { stage: Stage::Copying(lacking), .. }) if lacking.contains(&node))
    }

    /// The nodes to which a departing gossip replica gives its data. That replica no longer serves requests.
    #[must_use]
    pub fn heirs(&self, number: u32, node: NodeId) -> Option<&[NodeId]> {
        let Move { to, stage, .. } = self.moves.get(&number)?;
        let is_whole = matches!(stage, Stage::Copying(lacking) if lacking.is_empty());
        (is_whole && !to.contains(&node)).then_some(to)
    }

    /// The next voters of a moving Paxos log. One node joins for each node that leaves, and unreachable nodes leave first. A newcomer that
    /// was a member before must ask all other voters what it had promised. So a single voter leaves only after the newcomer has joined. And
    /// no newcomer joins while a remaining voter is unreachable, because the log would have no leader until that voter returns.
    #[must_use]
    pub fn voters(&self, number: u32, is_there: impl Fn(NodeId) -> bool) -> Option<Vec<NodeId>> {
        let Stage::Electing(ready) = self.moves.get(&number)?.stage else { return None };
        let founders = &self.keyspaces.get(&number)?.founders;
        let may_go = ready.map_or(self.newcomer(number).is_none(), |_| founders.len() > 1);
        let goes = self.leavers(number)?.max_by_key(|node| !is_there(*node)).filter(|_| may_go);
        let mut nodes: Vec<_> = founders.iter().copied().filter(|node| Some(*node) != goes).collect();
        if ready.is_some() && !nodes.iter().all(|node| is_there(*node)) {
            return Some(founders.clone());
        }
        nodes.extend(ready);
        Some(nodes)
    }

    /// Whether the node is handing over a local keyspace, and therefore takes no new requests.
    #[must_use]
    pub fn hands_over(&self, number: u32, node: NodeId) -> bool {
        let has_it = self.keyspaces.get(&number).is_some_and(|keyspace| keyspace.founders == [node]);
        match self.moves.get(&number).map(|ongoing| &ongoing.stage) {
            Some(Stage::Given(_)) => has_it,
            Some(Stage::Yielded(chain)) => !chain.is_member(node),
            _ => false,
        }
    }

    /// What `node` does next to move a local keyspace. Its member acts on `present`, and `is_whole` says whether its joiner has caught up.
    #[must_use]
    pub fn pass(&self, number: u32, node: NodeId, present: &Configuration, is_whole: bool) -> Option<Pass> {
        let (keyspace, Move { stage, .. }) = (self.keyspaces.get(&number)?, self.moves.get(&number)?);
        let (has_it, newcomer) = (keyspace.founders == [node], self.newcomer(number));
        let after = |change| present.after(change).ok().map(Pass::ActOn);
        let is_behind = |chain: &Configuration| present.prefix_len() < chain.prefix_len();
        match stage {
            Stage::Passing(Some(chain)) | Stage::Given(chain) if is_behind(chain) => Some(Pass::ActOn(chain.clone())),
            _ if !has_it => None, // the newcomer waits until it is the owner
            Stage::Passing(chain) => match (present.joiner(), newcomer) {
                (Some(joiner), newcomer) if newcomer != Some(joiner) => after(Change::Leave(joiner)),
                (None, Some(newcomer)) => after(Change::Join(newcomer)),
                (None, None) => Some(Pass::Say(Step::Holds(node))), // the keyspace stays here
                (Some(_), _) if chain.as_ref() != Some(present) => Some(Pass::Say(Step::Line(present.clone()))),
                (Some(joiner), _) => is_whole.then_some(Pass::Say(Step::Holds(joiner))),
            },
            Stage::Given(_) => Some(Pass::SayWhenIdle(Step::Yields(node))),
            Stage::Yielded(chain) if is_behind(chain) => Some(Pass::ActOn(chain.clone())),
            Stage::Yielded(chain) if chain.is_member(node) => Some(Pass::Say(Step::Holds(node))),
            Stage::Yielded(_) => Some(Pass::Say(Step::Left(node))),
            Stage::Joining | Stage::Copying(_) | Stage::Electing(_) => None, // stages of other kinds
        }
    }
}
