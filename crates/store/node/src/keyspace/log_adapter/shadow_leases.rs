//! Shadow leases: how the keys of other keyspaces end with their lease.
//!
//! Leases belong to the default keyspace. When a lease is attached to a key of another keyspace, that keyspace has a *shadow lease* with
//! the same id and term. When the shadow lease expires, the head of its keyspace asks the default keyspace how long the lease has left, and
//! revokes the shadow lease only if the lease is gone. So a lease that is renewed keeps all its keys, in whichever keyspace they are. When
//! it ends, its keys in other keyspaces are deleted a little later.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_kv::LeaseId;
use quorate_model::Instant;
use tokio::sync::oneshot;

use super::super::lessor::Lessor;
use super::super::{Keyspace, Remaining};

/// How soon to ask again for a lease that is about to end, or whose time is unknown.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// See the module.
#[derive(Default)]
pub(super) struct ShadowLeases {
    /// Requests to the default keyspace for the time that a lease has left.
    remaining: BTreeMap<LeaseId, oneshot::Receiver<Remaining>>,
}

impl ShadowLeases {
    /// Asks the default keyspace how long these leases have left, because their shadow leases have expired.
    pub fn request_remaining(&mut self, due: Vec<LeaseId>, default: &Keyspace, lessor: &mut Lessor, now: Instant) {
        for lease in due {
            match default.ask_remaining(lease) {
                Some(answer) => drop(self.remaining.insert(lease, answer)),
                None => lessor.extend(lease, RETRY_DELAY, now),
            }
        }
    }

    /// Returns the shadow leases whose lease is gone, and extends all others.
    pub fn take_gone(&mut self, lessor: &mut Lessor, now: Instant) -> Vec<LeaseId> {
        let mut gone = Vec::new();
        self.remaining.retain(|lease, answer| {
            match answer.try_recv() {
                Err(oneshot::error::TryRecvError::Empty) => return true,
                Ok(Ok(None)) => gone.push(*lease),
                Ok(Ok(Some(time))) => {
                    // A client may revoke the lease early, so the adapter asks at least three times per term.
                    let left = time.remaining_ms.min(time.granted_ms / 3);
                    let left = Duration::from_millis(left.unsigned_abs()).max(RETRY_DELAY);
                    lessor.extend(*lease, left, now);
                }
                Ok(Err(_)) | Err(_) => lessor.extend(*lease, RETRY_DELAY, now),
            }
            false
        });
        gone
    }
}
