//! This node's member of the log that drives the store, with the same methods whether a chain or consensus orders that log.

use std::time::Duration;

use quorate_kv::{Command, LeaseId};
use quorate_model::NodeId;
use quorate_protocols::chain::{self, Fault, Place};
use quorate_protocols::paxos::log::{self, Item, Order};

use super::super::{Kv, Status};

/// See the module.
#[derive(Clone, Copy)]
pub(in crate::keyspace) enum Member<'c> {
    Chain(&'c chain::Node<Kv>),
    Consensus(&'c log::Node<Kv>),
}

/// The state of a member.
#[derive(Clone, Copy, Debug)]
pub(in crate::keyspace) struct Standing {
    /// Whether the member knows everything that was decided before it started.
    pub is_up_to_date: bool,
    /// Whether the node is a member, or is about to become one.
    pub has_place: bool,
    /// Whether the member receives a copy of the store.
    pub is_joining: bool,
    /// The last index of its log.
    pub last: u64,
    /// The last applied index.
    pub applied: u64,
    /// Whether the member orders the log and refuses new work because too much is uncommitted.
    pub has_backpressure: bool,
    /// What keeps the member from serving.
    pub fault: Option<Fault>,
}

impl<'c> Member<'c> {
    pub fn machine(self) -> &'c Kv {
        match self {
            Self::Chain(node) => node.machine(),
            Self::Consensus(node) => node.machine(),
        }
    }

    /// The node that orders the log, as far as this member knows.
    pub fn head(self, me: NodeId) -> Option<NodeId> {
        match self {
            Self::Chain(node) => Some(node.configuration().head()),
            Self::Consensus(node) => {
                let status = node.status();
                let leader = status.promised.node;
                // A node that has promised a ballot to itself, and does not lead yet, knows of no leader.
                Some(leader).filter(|leader| leader.0 > 0 && (status.leads || *leader != me))
            }
        }
    }

    /// The members of the log, as far as this member knows.
    pub fn members(self) -> Vec<NodeId> {
        match self {
            Self::Chain(node) => node.configuration().members().to_vec(),
            Self::Consensus(node) => node.members().nodes().to_vec(),
        }
    }

    pub fn standing(self) -> Standing {
        match self {
            Self::Chain(node) => {
                let status = node.status();
                let is_joining = status.place == Place::Joiner;
                Standing {
                    is_up_to_date: status.joined && status.committed >= status.read_barrier,
                    has_place: status.place != Place::None,
                    is_joining,
                    last: status.last,
                    applied: status.committed,
                    has_backpressure: status.backpressure,
                    fault: status.fault,
                }
            }
            Self::Consensus(node) => {
                let status = node.status();
                Standing {
                    // Leases that this member does not know yet are granted when their entries are applied.
                    is_up_to_date: status.leads,
                    has_place: true,
                    is_joining: false,
                    last: status.last,
                    applied: status.applied,
                    has_backpressure: status.has_backpressure,
                    fault: status.cannot_copy.then_some(Fault::CannotCopy),
                }
            }
        }
    }

    /// The commands that were applied after `index`, as far as the log still has them.
    pub fn applied_after(self, index: u64) -> Box<dyn Iterator<Item = (u64, &'c Command)> + 'c> {
        match self {
            Self::Chain(node) => Box::new(node.applied_after(index).map(|(index, entry)| (index, &entry.command))),
            Self::Consensus(node) => {
                Box::new(node.applied_after(index).filter_map(|(slot, item)| Some((slot, command(item)?))))
            }
        }
    }

    /// Whether the log has a grant of this lease that is not applied yet. A client may know of the grant already, from a node that has
    /// applied it.
    pub fn is_granting(self, lease: LeaseId) -> bool {
        let grants = |command: &Command| matches!(command, Command::LeaseGrant { id, .. } if *id == lease);
        match self {
            Self::Chain(node) => node.unapplied().any(|entry| grants(&entry.command)),
            Self::Consensus(node) => node.unapplied().filter_map(|(_, item)| command(item)).any(grants),
        }
    }

    /// The status of the loop. `leaseless_for` is the time for which it has had no lease.
    pub fn status(self, me: NodeId, leaseless_for: Duration) -> Status {
        let head = self.head(me).map_or(0, |head| head.0.into());
        let standing = self.standing();
        let (configuration, is_well, has_part) = match self {
            Self::Chain(node) => {
                let status = node.status();
                let is_well = status.joined && status.linked && status.fault.is_none();
                (node.configuration().prefix_len(), is_well, status.place == Place::Member)
            }
            Self::Consensus(node) => (node.status().promised.counter, head > 0 && standing.fault.is_none(), true),
        };
        let (log_index, applied_index) = (standing.last, standing.applied);
        let (serving, is_current) = (is_well && has_part, true);
        Status { head, configuration, log_index, applied_index, serving, has_part, leaseless_for, is_current }
    }
}

fn command(item: &Item<Command>) -> Option<&Command> {
    match item {
        Item::Entry(entry) => match &entry.command {
            Order::Command(command) => Some(command),
            Order::Members(_) => None,
        },
        Item::Nothing => None,
    }
}
