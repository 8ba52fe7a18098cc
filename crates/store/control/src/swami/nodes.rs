//! Registers, drains and removes nodes. The table in [`super::system`] lists the commands.

use alloc::vec::Vec;

use quorate_model::{Feature, NodeId};

use super::refusal::{Refusal, check};
use super::system::{Addresses, Answer, NODE_COUNT_MAX, Registered, State, Wanted};

impl Registered {
    /// Whether the node has a client address. A node without one was added, but has never run.
    #[must_use]
    pub fn has_begun(&self) -> bool {
        !self.addresses.client.is_empty()
    }

    /// Whether keyspaces may be placed on the node.
    #[must_use]
    pub fn is_in_service(&self) -> bool {
        self.wanted == Wanted::InService && self.has_begun()
    }
}

impl State {
    /// Whether the node was removed. One that has joined after this state is merely unknown.
    #[must_use]
    pub fn was_removed(&self, node: NodeId) -> bool {
        node.0 <= self.last_node_number && !self.nodes.contains_key(&node)
    }

    /// Whether the node is being drained, and nothing needs it any more. `voters` are the members of the `_system` log.
    #[must_use]
    pub fn is_drained(&self, node: NodeId, voters: &[NodeId]) -> bool {
        let is_draining = self.nodes.get(&node).is_some_and(|known| known.wanted == Wanted::Draining);
        is_draining && !voters.contains(&node) && !self.is_placed(node)
    }

    pub(super) fn node_mut(&mut self, node: NodeId) -> Result<&mut Registered, Refusal> {
        self.nodes.get_mut(&node).ok_or(Refusal::UnknownNode(node))
    }

    pub(super) fn holder_of(&self, peer: &str) -> Option<NodeId> {
        self.nodes.iter().find(|(_, node)| node.addresses.peer == peer).map(|(id, _)| *id)
    }

    pub(super) fn add(&mut self, node: NodeId, addresses: Addresses) {
        self.last_node_number = self.last_node_number.max(node.0);
        self.nodes.insert(node, Registered { addresses, added: self.revision, wanted: Wanted::InService });
    }

    pub(super) fn register(&mut self, addresses: &Addresses) -> Result<Answer, Refusal> {
        check(addresses)?;
        if let Some(node) = self.holder_of(&addresses.peer) {
            let is_leaving = self.node_mut(node)?.wanted == Wanted::Leaving;
            return if is_leaving { Err(Refusal::Leaving(node)) } else { Ok(Answer::Registered(node)) };
        }
        if self.nodes.len() >= NODE_COUNT_MAX || self.last_node_number == u32::MAX {
            return Err(Refusal::Full);
        }
        self.next_revision();
        let node = NodeId(self.last_node_number + 1);
        self.add(node, addresses.clone());
        Ok(Answer::Registered(node))
    }

    pub(super) fn update(&mut self, node: NodeId, addresses: &Addresses) -> Result<Answer, Refusal> {
        check(addresses)?;
        if let Some(other) = self.holder_of(&addresses.peer).filter(|other| *other != node) {
            return Err(Refusal::Taken(other));
        }
        self.node_mut(node)?.addresses = addresses.clone();
        Ok(self.done())
    }

    pub(super) fn want(&mut self, node: NodeId, wanted: Wanted) -> Result<Answer, Refusal> {
        let takes_back = wanted == Wanted::InService && Feature::RevocableRemovals.is_on(self.level);
        if self.node_mut(node)?.wanted == Wanted::Leaving && !takes_back {
            return Err(Refusal::Leaving(node));
        }
        if wanted != Wanted::InService {
            self.reassign_keyspaces(node)?;
        }
        self.node_mut(node)?.wanted = wanted;
        Ok(Answer::Done { revision: self.raise_revision_for(node) })
    }

    /// Raises the revision after the node's wanted status or its roles have changed, and returns it.
    pub(super) fn raise_revision_for(&mut self, node: NodeId) -> u64 {
        let revision = self.next_revision();
        // Pending changes of this node's chains were decided on its old status, and must be refused.
        for chain in self.chains.values_mut() {
            if chain.configuration.replicas().any(|other| other == node) {
                chain.revision = revision;
            }
        }
        revision
    }

    pub(super) fn remove(&mut self, node: NodeId) -> Result<Answer, Refusal> {
        self.node_mut(node)?;
        self.reassign_keyspaces(node)?;
        self.node_mut(node)?.wanted = Wanted::Leaving;
        let revision = self.raise_revision_for(node);
        self.forget_removed_nodes();
        Ok(Answer::Done { revision })
    }

    /// Forgets nodes that are being removed and hold no keyspace any more.
    pub(super) fn forget_removed_nodes(&mut self) {
        let left = self.nodes.iter().filter(|(id, node)| node.wanted == Wanted::Leaving && !self.is_placed(**id));
        let left: Vec<_> = left.map(|(id, _)| *id).collect();
        for node in left {
            self.nodes.remove(&node);
            self.placement.forget_node(node);
            self.node_roles.remove(&node);
            self.roster.forget_node(node);
        }
    }
}
