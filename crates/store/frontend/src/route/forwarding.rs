//! Forwarding: a node that is not a member of a keyspace, or has lost touch with its chain for a moment, sends a
//! request to a member that can answer it. So clients may use any node. (Watches and observed elections are long-lived
//! streams, which find another node by themselves: see `watch/remote` and `elections`.)
//!
//! A node forwards a request only if it declined the request with [`Declined::NotHere`], since nothing was done
//! then. The receiver does not forward the request again. If all members refuse the request, the keyspace is being
//! moved, or this node has yet to learn where the keyspace is now, or the cluster is starting. The request then waits, and is tried again.
//!
//! | the member crashes, or leaves the keyspace, while it has | then |
//! |-----------------------------------------------------------|------|
//! | a read, or the wait for a lock (see `queueing`) | this node asks the next member |
//! | a write to a keyspace on a log | this node asks the next member: the write has an operation id, so it is applied only once |
//! | anything else | the client gets an error that says that the outcome is unknown |
//!
//! A member that is paused or cut off breaks no connection, and only a chain removes it. So once that member is silent or unfit,
//! requests go to the others first, and the first two rows hold for those that wait for it. The node's own
//! writes end as in the third row then. The same rows hold for a member whose disk hangs, by the measure of the mesh.
//!
//! The request itself may be what crashed the member. So after one connection broke, the request goes to one more
//! member at most: it must not crash one node after the other.

use std::time::{Duration, Instant};

use super::Router;
use super::ids::WriteId;
use crate::cluster::{Peer, REROUTE_WAIT_MAX, SILENT_AFTER};
use crate::declined::Declined;
use crate::error::Error;
use crate::peers::{DIAL_MAX, Outcome, Traffic};
use crate::request::{Call, Reply, Request, Retry};
use quorate_model::Feature;

/// How long a request pauses between two attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// For how long a member that declines is asked again, rather than one that is silent. It may be waking up, or electing a leader.
const SILENT_SKIPPED_FOR: Duration = Duration::from_secs(4);

impl Router {
    /// A node that has just started does not know the keyspaces yet. Returns whether this had to wait.
    pub(super) async fn until_keyspace_known(&self, request: &Request) -> bool {
        let (began, mut has_waited) = (Instant::now(), false);
        while self.number_for(request) == Err(Error::NoLeader) && began.elapsed() < DIAL_MAX {
            has_waited = true;
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        has_waited
    }
}

/// One request that is tried at one member of its keyspace after the other.
pub(super) struct Forwarding<'f> {
    router: &'f Router,
    call: &'f Call,
    request: Request,
    /// The operation id that this node gave to the write, and whether the write may have one.
    id: Option<WriteId>,
    may_have_id: bool,
    /// The keyspace in which a member received this write, but never answered.
    unknown: Option<u32>,
    /// Whether a connection broke while a member had the request.
    has_lost_connection: bool,
    /// Whether this node has stopped waiting for a silent or slow member. It does that once, since the request may be what has frozen the member.
    has_given_up: bool,
    /// Whether the request came while this node was starting. The members of the default keyspace may be starting too.
    is_early: bool,
    /// When the request arrived, or when this node last gave up waiting for a member's answer.
    since: Instant,
}

impl<'f> Forwarding<'f> {
    pub fn new(router: &'f Router, call: &'f Call, request: Request) -> Self {
        // Below that level, a member would ignore the id of a write to an internal keyspace.
        let heeds_id =
            Feature::RoutedRequests.is_on(router.topology.level()) || !matches!(request, Request::Internal(..));
        let may_have_id = request.retry() == Retry::WithId && heeds_id && call.operation_id.is_none();
        Self {
            router,
            call,
            request,
            id: None,
            may_have_id,
            unknown: None,
            has_lost_connection: false,
            has_given_up: false,
            is_early: router.local.leader.is_starting(),
            since: Instant::now(),
        }
    }

    /// A refusal says that nothing was done. After one attempt with an unknown outcome, no later refusal can promise that.
    pub async fn run(mut self) -> Result<Reply, Error> {
        let done = self.try_all_members().await;
        done.map_err(|error| if self.unknown.is_some() { Error::TimedOut } else { error })
    }

    async fn try_all_members(&mut self) -> Result<Reply, Error> {
        self.is_early |= self.router.until_keyspace_known(&self.request).await;
        loop {
            if let Some(reply) = self.try_other_members().await? {
                return Ok(reply);
            }
            let number = self.router.number_for(&self.request)?;
            match self.router.local.answer(&self.call_for(number), &self.request).await {
                Err(Declined::NotHere) => {}
                done => return Ok(done?),
            }
        }
    }

    /// Sends the request to the other members of the keyspace, one after the other. `None` says to try again at this node.
    async fn try_other_members(&mut self) -> Result<Option<Reply>, Error> {
        if self.router.topology.was_removed() {
            return Err(Error::Removed);
        }
        let number = self.router.number_for(&self.request)?;
        if self.may_have_id && self.id.is_none() {
            self.id = self.router.in_flight.begin();
        }
        let is_moving = self.router.topology.state().moves.contains_key(&number);
        let mut may_succeed_later = is_moving || self.has_part(number);
        // In other keyspaces, a member that is starting declines, and is asked again.
        let (mut is_connecting, mut was_declined) = (self.is_early && number == 0, false);
        for peer in self.router.topology.others_with(number) {
            if was_declined && self.since.elapsed() < SILENT_SKIPPED_FOR && self.router.topology.is_silent(peer.node) {
                continue;
            }
            let sent_at = Instant::now();
            let outcome = tokio::select! {
                outcome = self.send(number, &peer) => Some(outcome),
                () = self.router.topology.until_left(number, peer.node), if self.may_resend(number) => None,
                () = self.router.topology.until_hanging(number, peer.node), if self.may_resend(number) && !self.has_given_up => {
                    self.has_given_up = true;
                    None
                }
                () = self.router.topology.until_silent(peer.node, self.least_wait(number)), if self.may_give_up(number) => {
                    self.has_given_up = true;
                    None
                }
            };
            if matches!(self.request, Request::Turn(_)) && sent_at.elapsed() > REROUTE_WAIT_MAX {
                // A wait may last for hours, and what has gone wrong before it does not count against the next attempt.
                (self.since, self.has_lost_connection, self.has_given_up) = (Instant::now(), false, false);
            }
            match outcome {
                // Between nodes, this error says that the member has declined the request.
                Some(Outcome::Answered(Err(Error::NoLeader))) => {
                    was_declined = number > 0;
                    may_succeed_later |= was_declined;
                }
                // A branch belongs to this keyspace, wherever its keys are now.
                Some(Outcome::Answered(Err(Error::KeysMoved))) if matches!(self.request, Request::Branch(..)) => {
                    return Err(Error::KeysMoved);
                }
                // This node will learn which keyspace has the keys now.
                Some(Outcome::Answered(Err(Error::KeysMoved | Error::NodesOnly))) => may_succeed_later = true,
                Some(Outcome::Unsent) => is_connecting |= self.router.peers.may_reach(peer.node),
                Some(Outcome::Unknown | Outcome::Severed) | None if self.may_resend(number) => {
                    if matches!(outcome, Some(Outcome::Unknown))
                        && std::mem::replace(&mut self.has_lost_connection, true)
                    {
                        return Err(Error::TimedOut);
                    }
                    self.unknown = (self.request.retry() != Retry::Freely).then_some(number);
                    (may_succeed_later, self.since) = (true, Instant::now());
                }
                Some(Outcome::Unknown | Outcome::Severed) | None => return Err(Error::TimedOut),
                Some(Outcome::Answered(Err(Error::TooManyOperationIds | Error::AnswerNotRemembered)))
                    if self.id.is_some() && self.unknown.is_none() =>
                {
                    // The store cannot remember this id, so the write is sent without one.
                    (self.id, self.may_have_id, may_succeed_later) = (None, false, true);
                    break;
                }
                Some(Outcome::Answered(done)) => return done.map(Some),
            }
        }
        let patience = match (is_moving, may_succeed_later) {
            (true, _) => self.router.topology.patience(),
            (false, true) => REROUTE_WAIT_MAX,
            (false, false) => DIAL_MAX,
        };
        if !(may_succeed_later || is_connecting) || self.since.elapsed() >= patience {
            return Err(Error::NoLeader);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
        // The keys are in another keyspace now, which cannot tell whether the write took effect in the old one.
        if self.unknown.is_some_and(|asked| self.router.number_for(&self.request).is_ok_and(|number| number != asked)) {
            return Err(Error::NoLeader);
        }
        Ok(None)
    }

    /// Whether this node is, or is about to become, a member of the keyspace, so that it will answer by itself once it has caught up. In the
    /// default keyspace that needs a leader, since etcd's clients expect a quick refusal without one.
    fn has_part(&self, number: u32) -> bool {
        let topology = &self.router.topology;
        match number {
            0 => self.router.local.leader.has_leader() && topology.state().members(0).contains(&topology.me()),
            _ => topology.state().has_part(number, topology.me()),
        }
    }

    /// The call, with the operation id that this node gave to the write if the keyspace remembers such ids.
    fn call_for(&self, number: u32) -> Call {
        let id = self.id.as_ref().filter(|_| self.router.topology.mounts.is_on_log(number)).map(WriteId::bytes);
        Call { operation_id: self.call.operation_id.clone().or(id), ..self.call.clone() }
    }

    /// Whether the request may go to another member when its outcome at the first one is unknown.
    fn may_resend(&self, number: u32) -> bool {
        match self.request.retry() {
            Retry::Freely => true,
            Retry::WithId => self.call_for(number).operation_id.is_some(),
            Retry::Never => false,
        }
    }

    /// Whether to stop waiting for a silent member. A client that cannot repeat its request is better off waiting, since the member may return.
    fn may_give_up(&self, number: u32) -> bool {
        !self.has_given_up && (self.may_resend(number) || matches!(self.request, Request::Internal(..)))
    }

    /// A request that cannot be sent again has more to lose from a wrong suspicion.
    fn least_wait(&self, number: u32) -> Duration {
        if self.may_resend(number) { Duration::ZERO } else { SILENT_AFTER }
    }

    async fn send(&self, number: u32, peer: &Peer) -> Outcome {
        let call = Call { forwarded_for: Some(number), ..self.call_for(number) };
        let traffic = if self.may_resend(number) { Traffic::Repeatable } else { Traffic::Unrepeatable };
        self.router.peers.send(peer.node, traffic, &call, &self.request).await
    }
}
