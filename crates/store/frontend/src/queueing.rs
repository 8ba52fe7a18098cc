//! The steps of a wait for a lock or an election: join the queue, wait for the turn, and leave if the client does not get it.
//!
//! The node that has the client's connection takes the steps, since only it can tell a client that is gone from a link that is cut. These three
//! may be sent again: the writes have operation ids, and the wait changes nothing. So the wait outlasts its route and its member.
//!
//! A client may repeat its request at another node, and hold the lock there. So after an error, the place is left before the client hears of it.
//! As in etcd, it stays until its lease ends if the client disconnects before the place is known, if no member answers, or if this node crashes.
//! Also as in etcd, the place of a client that disconnects is deleted even if that client has meanwhile asked another node with the same lease.

use std::time::Duration;

use bytes::Bytes;
use quorate_kv::lock::{Place, QueueRequest, queue_of};
use quorate_kv::{Command, Done, LeaseId, Span, Txn};
use tokio::time::timeout;

use crate::cluster::Topology;
use crate::declined::Declined;
use crate::error::{Error, Pending};
use crate::request::{Call, LockRequest, Reply, Request, TurnRequest, Written, expected, typed};

/// What carries out each step: this node's own stores, or the router.
pub(crate) trait Steps: Clone + Send + Sync + 'static {
    fn topology(&self) -> &Topology;
    fn take<'a>(&'a self, call: &'a Call, step: &'a Request) -> Pending<'a, Reply, Declined>;
}

pub(crate) async fn lock(steps: &impl Steps, call: &Call, request: &LockRequest) -> Result<Reply, Declined> {
    let LockRequest { name, lease, mode, value, has_other_locks, is_resumable, wait_ms } = request;
    let (place, there) = join(steps, call, name, &QueueRequest::lock(name, *lease, *mode, value.clone())).await?;
    // A place that existed already belongs to an earlier call, and may hold the lock. A client that named its place deletes it itself, or
    // continues to wait, perhaps at another node, so that place stays until its lease ends.
    let withdraw = (there.is_none() && !is_resumable).then(|| Withdraw::on_drop(steps, &place));
    // Only a client that holds other locks can complete a cycle, and such a client says that it does.
    let seeks_deadlock = there.is_none() && *has_other_locks;
    let waiting = turn(steps, call, &place, seeks_deadlock, *wait_ms != Some(0));
    let turned = match wait_ms.filter(|wait_ms| *wait_ms > 0) {
        None => waiting.await,
        Some(wait_ms) => match timeout(Duration::from_millis(wait_ms), waiting).await {
            Ok(turned) => turned,
            // The time may have gone by on the way to a member.
            Err(_) => turn(steps, call, &place, false, false).await,
        },
    };
    let may_not_wait = match &turned {
        Err(Declined::Refused(Error::Deadlock(_))) => true,
        Err(Declined::Refused(Error::LockHeld)) => *wait_ms == Some(0),
        _ => false,
    };
    match withdraw {
        Some(withdraw) => withdraw.on_ended(turned.as_ref().err()).await,
        None if may_not_wait => leave(steps, &place).await?,
        None => {}
    }
    turned
}

pub(crate) async fn campaign(
    steps: &impl Steps,
    call: &Call,
    name: &Bytes,
    lease: LeaseId,
    value: &Bytes,
) -> Result<Reply, Declined> {
    let (place, there) = join(steps, call, name, &QueueRequest::election(name, lease, value.clone())).await?;
    let withdraw = Withdraw::on_drop(steps, &place);
    let turned = async {
        if there.is_some_and(|there| there != *value) {
            steps.take(call, &Request::Proclaim(place.clone(), value.clone())).await?;
        }
        turn(steps, call, &place, false, true).await
    }
    .await;
    withdraw.on_ended(turned.as_ref().err()).await;
    turned
}

/// A lease has one place in each queue. If it has one already, this returns that place and the value of its key.
async fn join(
    steps: &impl Steps,
    call: &Call,
    name: &[u8],
    claim: &QueueRequest,
) -> Result<(Place, Option<Bytes>), Declined> {
    steps.topology().mounts.holding(&[Span::prefix(queue_of(name))])?; // one keyspace must have all places
    let (revision, done, _) = write(steps, &Call { operation_id: None, ..call.clone() }, claim.join()).await?;
    Ok(expected(claim.joined(revision, &typed(done)?))?)
}

async fn turn(
    steps: &impl Steps,
    call: &Call,
    place: &Place,
    seeks_deadlock: bool,
    waits: bool,
) -> Result<Reply, Declined> {
    steps.take(call, &Request::Turn(Box::new(TurnRequest { place: place.clone(), seeks_deadlock, waits }))).await
}

/// Leaves the queue, unless the place was lost already.
async fn leave(steps: &impl Steps, place: &Place) -> Result<(), Declined> {
    write(steps, &Call::of_node(), place.leave()).await.map(drop)
}

async fn write(steps: &impl Steps, call: &Call, txn: Txn) -> Result<Written<Done>, Declined> {
    Ok(typed(steps.take(call, &Request::Change(Command::Txn(txn))).await?)?)
}

/// Makes a client leave the queue if it disconnects while it waits.
struct Withdraw<S: Steps> {
    waiting: Option<(S, Place)>,
}

impl<S: Steps> Withdraw<S> {
    fn on_drop(steps: &S, place: &Place) -> Self {
        Self { waiting: Some((steps.clone(), place.clone())) }
    }

    /// The wait has ended, perhaps with an error.
    async fn on_ended(mut self, error: Option<&Declined>) {
        let stays =
            matches!(error, None | Some(Declined::NotHere | Declined::Refused(Error::NoLeader | Error::TimedOut)));
        if let Some((steps, place)) = self.waiting.as_ref().filter(|_| !stays) {
            let _ = leave(steps, place).await; // if this fails, the place disappears when its lease ends
        }
        self.waiting = None;
    }
}

impl<S: Steps> Drop for Withdraw<S> {
    fn drop(&mut self) {
        if let Some((steps, place)) = self.waiting.take() {
            tokio::spawn(async move {
                // If this fails, the place disappears when its lease ends.
                let _ = leave(&steps, &place).await;
            });
        }
    }
}
