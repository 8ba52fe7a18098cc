//! The adapter's part for every keyspace but the default one. It follows the decisions that the loop of the default keyspace publishes, and
//! asks that loop how long leases have left.
//!
//! Leases belong to the default keyspace. When a lease is attached to a key of another keyspace, that keyspace has a *shadow lease* with
//! the same id and term. When the shadow lease expires, the head of its keyspace asks the default keyspace how long the lease has left, and
//! revokes the shadow lease only if the lease is gone. So a lease that is renewed keeps all its keys, in whichever keyspace they are. When
//! it ends, its keys in other keyspaces are deleted a little later.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_control::swami::Replication;
use quorate_kv::LeaseId;
use quorate_runtime::host::AdapterContext;
use tokio::sync::oneshot;

use super::super::{Keyspace, MoveReporter, Remaining, Role};
use super::LogAdapter;
use super::moving::Moving;

/// How soon to ask again for a lease that is about to end, or whose time is unknown.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// See the module.
pub struct SecondaryKeyspace {
    /// Whether the member serves without a lease.
    pub(super) is_alone: bool,
    pub(super) reporter: MoveReporter,
    /// This node's part in a move of the keyspace to other nodes.
    pub(super) moving: Moving,
    /// The default keyspace.
    default: Keyspace,
    /// Requests to the default keyspace for the time that a lease has left.
    remaining: BTreeMap<LeaseId, oneshot::Receiver<Remaining>>,
}

impl SecondaryKeyspace {
    /// For a keyspace of this kind. Only the members of a chain get leases from the swami.
    #[must_use]
    pub fn new(replication: Replication, reporter: MoveReporter, default: Keyspace) -> Self {
        let is_alone = replication != Replication::Chain;
        Self { is_alone, reporter, moving: Moving::default(), default, remaining: BTreeMap::new() }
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
        self.revoke(gone, cx);
    }
}
