//! The adapter's part for every keyspace but the default one. It follows the decisions that the loop of the default keyspace publishes, and
//! asks that loop how long leases have left.
//!
//! Leases belong to the default keyspace. When a lease is attached to a key of another keyspace, that keyspace has a *shadow lease* with
//! the same id and term. When the shadow lease expires, the head of its keyspace asks the default keyspace how long the lease has left, and
//! revokes the shadow lease only if the lease is gone. So a lease that is renewed keeps all its keys, in whichever keyspace they are. When
//! it ends, its keys in other keyspaces are deleted a little later.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_control::cluster::SYSTEM_KEYSPACE;
use quorate_kv::{Command, LeaseId};
use quorate_model::{NodeId, Pid};
use quorate_protocols::chain::Request;
use quorate_protocols::operation::LocalMessage;
use quorate_runtime::host::AdapterContext;
use tokio::sync::oneshot;

use super::super::{Keyspace, Message, MoveReporter, Remaining, Role};
use super::moving::Moving;
use super::{LogAdapter, PendingRequest};

/// How soon to ask again for a lease that is about to end, or whose time is unknown.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// See the module.
pub struct SecondaryKeyspace {
    /// Whether the member serves without a lease.
    is_alone: bool,
    /// This node's part in a move of the keyspace to other nodes.
    pub(super) moving: Moving,
    /// The nodes whose swamis the member of the chain was last told to request its lease from.
    swamis: Vec<NodeId>,
    /// The default keyspace.
    default: Keyspace,
    /// Requests to the default keyspace for the time that a lease has left.
    remaining: BTreeMap<LeaseId, oneshot::Receiver<Remaining>>,
}

impl SecondaryKeyspace {
    /// For a keyspace whose member serves without a lease.
    #[must_use]
    pub fn alone(reporter: MoveReporter, default: Keyspace) -> Self {
        let moving = Moving::new(reporter);
        Self { is_alone: true, moving, swamis: Vec::new(), default, remaining: BTreeMap::new() }
    }

    /// For a chain whose members are decided by the swami.
    #[must_use]
    pub fn following(reporter: MoveReporter, default: Keyspace) -> Self {
        Self { is_alone: false, ..Self::alone(reporter, default) }
    }

    pub(super) fn is_alone(&self) -> bool {
        self.is_alone
    }

    /// Tells the member of the chain where to request its lease.
    pub(super) fn tick(&mut self, member: Pid, cx: &mut AdapterContext<'_, Role>) {
        let swamis = self.moving.system_members();
        if self.is_alone || swamis == self.swamis {
            return;
        }
        let pids = swamis.iter().map(|node| Pid::swami(node.0, SYSTEM_KEYSPACE)).collect();
        let outside = Pid { service: quorate_model::Service::Outside, ..member };
        if cx.push(outside, member, Message::Local(LocalMessage::Swamis(pids))).is_ok() {
            self.swamis = swamis;
        } // else the next tick tries again
    }
}

impl LogAdapter {
    /// Asks the default keyspace how long these leases have left, because their shadow leases have expired.
    pub(super) fn request_remaining(&mut self, due: Vec<LeaseId>, cx: &AdapterContext<'_, Role>) {
        let Some(secondary) = &mut self.secondary else { return };
        for lease in due {
            match secondary.default.ask_remaining(lease) {
                Some(answer) => drop(secondary.remaining.insert(lease, answer)),
                None => self.lessor.extend(lease, RETRY_DELAY, cx.now),
            }
        }
    }

    /// Revokes shadow leases whose lease is gone, and extends all others.
    pub(super) fn end_shadow_leases(&mut self, cx: &mut AdapterContext<'_, Role>) {
        let Some(secondary) = &mut self.secondary else { return };
        let mut gone = Vec::new();
        let lessor = &mut self.lessor;
        secondary.remaining.retain(|lease, answer| {
            match answer.try_recv() {
                Err(oneshot::error::TryRecvError::Empty) => return true,
                Ok(Ok(None)) => gone.push(*lease),
                Ok(Ok(Some(time))) => {
                    // A client may revoke the lease early, so the adapter asks at least three times per term.
                    let left = time.remaining_ms.min(time.granted_ms / 3);
                    let left = Duration::from_millis(left.unsigned_abs()).max(RETRY_DELAY);
                    lessor.extend(*lease, left, cx.now);
                }
                Ok(Err(_)) | Err(_) => lessor.extend(*lease, RETRY_DELAY, cx.now),
            }
            false
        });
        for lease in gone {
            self.request(PendingRequest::Revoke(lease), Request::Command(Command::LeaseRevoke(lease)), cx);
        }
    }
}
