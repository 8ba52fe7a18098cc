//! The adapter's part for every keyspace but the default one. It follows the decisions that the loop of the default keyspace publishes.

use quorate_control::swami::Replication;

use super::super::{Keyspace, MoveReporter};

/// See the module.
pub struct SecondaryKeyspace {
    /// Whether the member serves without a lease.
    pub(super) is_alone: bool,
    pub(super) reporter: MoveReporter,
    /// This node is handing the keyspace over to another node, and accepts no new requests.
    pub(super) hands_over: bool,
    /// The default keyspace.
    pub(super) default: Keyspace,
}

impl SecondaryKeyspace {
    /// For a keyspace of this kind. Only the members of a chain get leases from the swami.
    #[must_use]
    pub fn new(replication: Replication, reporter: MoveReporter, default: Keyspace) -> Self {
        let is_alone = replication != Replication::Chain;
        Self { is_alone, reporter, hands_over: false, default }
    }
}
