//! What each node is for. A node reports that from its configuration, and gets only the keyspaces that fit.
//!
//! | role | the node may get |
//! |------|------------------|
//! | `store` | every keyspace but the shards of workflows, and a vote in the `_system` log |
//! | `workflow` | the shards of workflows, whose heads run the executions |
//!
//! A chain treats a member that does not fit like one that is drained: the member stays until another node has replaced it. While writes
//! wait, a node without the role `store` may stand in. One without the role `workflow` never does, since it could not run the executions.

use quorate_model::{Feature, NodeId, wire_struct};
pub use quorate_protocols::gossip::Roles;

use super::refusal::Refusal;
use super::system::{Answer, Registered, State};

/// The name of the first shard of workflows, with which the names of all others begin.
pub const WORKFLOWS: &str = "@workflows";

/// What a node is for. The default has both roles, and no settings for calls.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct NodeRoles {
    /// `STORE`, `WORKFLOW`, or both.
    pub roles: Roles,
    /// A digest of what its workflows may call. A node with another digest might fail the calls of a shard.
    pub calls: u64,
}

impl Default for NodeRoles {
    fn default() -> Self {
        Self { roles: Roles::STORE.and(Roles::WORKFLOW), calls: 0 }
    }
}

/// The role that the keyspace with this name needs.
#[must_use]
pub fn role_for(name: &str) -> Roles {
    if name.starts_with(WORKFLOWS) { Roles::WORKFLOW } else { Roles::STORE }
}

impl State {
    /// What the node is for.
    #[must_use]
    pub fn node_roles(&self, node: NodeId) -> NodeRoles {
        self.node_roles.get(&node).copied().unwrap_or_default()
    }

    /// Whether the node is in service, and has the role.
    #[must_use]
    pub fn serves_as(&self, node: NodeId, role: Roles) -> bool {
        self.nodes.get(&node).is_some_and(Registered::is_in_service) && self.node_roles(node).roles.has(role)
    }

    /// The nodes in service that have the role.
    pub fn serving_as(&self, role: Roles) -> impl Iterator<Item = NodeId> {
        self.nodes.keys().copied().filter(move |node| self.serves_as(*node, role))
    }

    /// The role that the keyspace with this number needs.
    #[must_use]
    pub fn role_of(&self, number: u32) -> Roles {
        role_for(self.name_of(number))
    }

    /// Whether the node has the role that the keyspace needs.
    #[must_use]
    pub fn fits(&self, node: NodeId, number: u32) -> bool {
        self.node_roles.get(&node).is_none_or(|node_roles| node_roles.roles.has(self.role_of(number)))
    }

    /// Whether the node may join the chain while writes wait.
    pub(super) fn can_stand_in(&self, node: NodeId, number: u32) -> bool {
        self.fits(node, number) || self.role_of(number) == Roles::STORE
    }

    /// Whether the node would make the calls of the keyspace as `head` does. Only the shards of workflows make calls.
    pub(super) fn calls_alike(&self, node: NodeId, head: NodeId, number: u32) -> bool {
        self.node_roles(node).calls == self.node_roles(head).calls || self.role_of(number) != Roles::WORKFLOW
    }

    pub(super) fn set_node_roles(&mut self, node: NodeId, node_roles: NodeRoles) -> Result<Answer, Refusal> {
        if !Feature::NodeRoles.is_on(self.level) {
            return Err(Refusal::Level(Feature::NodeRoles.level()));
        }
        self.node_mut(node)?;
        self.node_roles.insert(node, node_roles);
        self.node_roles.retain(|_, node_roles| *node_roles != NodeRoles::default());
        let moving = self.moves.keys().copied().filter(|number| self.chains.contains_key(number));
        let unfit: alloc::vec::Vec<_> = moving.filter(|number| !self.fits(node, *number)).collect();
        for number in unfit {
            self.drop_target(number, node);
        }
        Ok(Answer::Done { revision: self.raise_revision_for(node) })
    }
}

wire_struct!(NodeRoles { roles, calls });
