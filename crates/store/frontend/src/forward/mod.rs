//! Forwarding: a node that is not a member of a keyspace, or has lost touch with its chain for a moment, sends a
//! request to a member that can answer it. So clients may use any node. (Watches and observed elections are long-lived
//! streams, which find another node by themselves: see `watch/remote` and `elections`.)
//!
//! A node forwards a request only if it refused the request itself with [`Error::NoLeader`], since nothing was done
//! then. The receiver does not forward the request again. If all members refuse the request, the keyspace is being
//! moved, or this node has yet to learn where the keyspace is now. The request then waits, and is tried again.
//!
//! | the member crashes, or leaves the keyspace, while it has | then |
//! |-----------------------------------------------------------|------|
//! | a read | this node asks the next member |
//! | a write to a keyspace on a log | this node asks the next member: the write has an operation id, so it is applied only once |
//! | anything else | the client gets an error that says that the outcome is unknown |
//!
//! The request itself may be what crashed the member. So after one connection broke, the request goes to one more
//! member at most: it must not crash one node after the other.

mod connections;
mod ids;
mod messages;
mod peers;
mod serve;

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use quorate_kv::Span;
use quorate_model::NodeId;

use super::auth::Action;
use super::kv::{REROUTE_INTERVAL, REROUTE_WAIT_MAX};
use super::request::Retry;
use super::{Call, Error, Frontend, Reply, Request};
use connections::DIAL_MAX;
use ids::WriteId;
pub use peers::{AnswerStream, ClientPorts, Peer, Peers, RequestStream, reserve_for_answer};
use quorate_node::mounts::{LocalBackend, Mount};
pub use serve::serve;

/// From this feature level of the cluster on, all nodes accept requests on their node ports.
const NODE_PORTS_LEVEL: u32 = 2;
/// How long a request pauses between two attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// The outcome of a request to another node.
#[derive(Debug)]
pub enum Outcome {
    /// The node answered the request, or refused it.
    Answered(Result<Reply, Error>),
    /// The node did not receive the request.
    Unsent,
    /// The node may have received the request, and whether the request took effect is unknown.
    Unknown,
}

impl Frontend {
    /// Answers a request at this node or, if there is no leader here, at a member of the keyspace.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn answer_or_forward(&self, call: &Call, request: Request) -> Result<Reply, Error> {
        let call = &self.authorize(call, Action::Request(&request)).await?;
        match self.answer_locally(call, &request).await {
            Err(Error::NoLeader) => self.forward(call, request).await,
            done => done,
        }
    }

    /// Answers a request at this node, without forwarding it.
    pub(super) async fn answer_locally(&self, call: &Call, request: &Request) -> Result<Reply, Error> {
        self.check_leader(call)?;
        match request {
            Request::Range(range) => Box::pin(self.range_locally(call, range)).await.map(Reply::Range),
            Request::Read(txn, serializable) => Box::pin(self.read_locally(txn, *serializable)).await.map(Reply::Read),
            Request::Change(command) => Box::pin(self.change_locally(call, command))
                .await
                .map(|(revision, done, _)| Reply::Changed(revision, done)),
            Request::GrantLease { id, term_ms, prolongs } => self.grant_locally(*id, *term_ms, *prolongs).await,
            Request::RevokeLease(lease) => Box::pin(self.revoke_locally(*lease)).await,
            Request::TimeToLive(lease, with_keys) => Box::pin(self.time_to_live_locally(*lease, *with_keys)).await,
            Request::Leases => Box::pin(self.leases_locally()).await,
            Request::Lock(request) => Box::pin(self.lock_locally(request)).await,
            Request::Unlock(key) => Box::pin(self.unlock_locally(key)).await,
            Request::Campaign { name, lease, value } => Box::pin(self.campaign_locally(name, *lease, value)).await,
            Request::Proclaim(place, value) => Box::pin(self.proclaim_locally(place, value)).await,
            Request::Leader(name) => Box::pin(self.leader_locally(name)).await,
            Request::Resign(place) => Box::pin(self.resign_locally(place)).await,
            Request::Reshard(shard, request) => Box::pin(self.serve_resharder(*shard, request)).await,
            Request::Branch(number, request) => Box::pin(self.branch_locally(*number, request)).await,
            Request::RefreshUsers => Box::pin(self.refresh_users_locally()).await,
            Request::CheckLease(check) => Box::pin(self.check_lease_locally(check)).await,
            Request::Internal(number, request) => Box::pin(self.internal_locally(*number, request)).await,
            Request::CorruptAlarms(number) => Box::pin(self.corrupt_alarms_locally(*number)).await,
            Request::LowerAlarm(number, alarm) => Box::pin(self.lower_alarm_locally(*number, *alarm)).await,
        }
    }

    /// Forwards a request that this node refused with [`Error::NoLeader`].
    pub(super) async fn forward(&self, call: &Call, request: Request) -> Result<Reply, Error> {
        if let Some(expected_number) = call.forwarded_for {
            let is_moved =
                request.shard().is_none() && self.number_for(&request).is_ok_and(|number| number != expected_number);
            return Err(if is_moved { Error::KeysMoved } else { Error::NoLeader });
        }
        Box::pin(Forwarding::new(self, call, request).run()).await
    }

    /// The number of the keyspace that a request addresses.
    fn number_for(&self, request: &Request) -> Result<u32, Error> {
        match (request, request.shard()) {
            (Request::CorruptAlarms(number) | Request::LowerAlarm(number, _) | Request::Internal(number, _), _) => {
                Ok(*number)
            }
            (Request::Branch(number, _), _) => Ok(*number),
            (Request::CheckLease(check), _) => Ok(check.keyspace),
            (_, Some(shard)) => Ok(shard.number),
            (_, None) => self.number_of(&Span::Key(request.key())),
        }
    }

    /// Whether this node sends requests to the client ports of other nodes, instead of their node ports. It does so
    /// while nodes of the previous release may be in the cluster, and after it was removed from the cluster: its former
    /// peers accept nothing from it on their node ports. With TLS on either port it never does, since the requests would
    /// travel in plain text.
    fn uses_client_ports(&self) -> bool {
        let mut urls = self.cluster.members.iter().flat_map(|member| &member.client_urls);
        (self.may_have_previous_release() || self.was_removed())
            && !self.dials_tls()
            && !urls.any(|url| url.starts_with("https://"))
    }

    /// Whether this node was removed from the cluster. Other nodes then answer its requests as those of any client.
    fn was_removed(&self) -> bool {
        let directory = self.mounts.directory();
        let state = &directory.borrow().state;
        state.level >= NODE_PORTS_LEVEL && !state.nodes.contains_key(&self.cluster.me())
    }

    /// What marks a request as forwarded for a keyspace. A removed node leaves its requests unmarked.
    pub(super) fn forwarded_for(&self, number: u32) -> Option<u32> {
        (!self.was_removed()).then_some(number)
    }

    /// Whether a node of the previous release may be in the cluster.
    pub fn may_have_previous_release(&self) -> bool {
        self.mounts.directory().borrow().state.level < NODE_PORTS_LEVEL
    }

    /// Whether this node is a member of a keyspace whose event loop does not run at present.
    pub(super) fn may_wake(&self, number: u32) -> bool {
        let runs = |mount: &Mount| mount.number == number && mount.backend.is_some();
        number > 0
            && self.mounts.directory().borrow().state.members(number).contains(&self.cluster.me())
            && !self.mounts.all().iter().any(runs)
    }

    /// If this node is a member of a keyspace that sleeps, wakes the keyspace and waits until it serves. Used for
    /// requests that are not forwarded.
    pub async fn awake(&self, number: u32) {
        let (asked_at, me) = (Instant::now(), self.cluster.me());
        while asked_at.elapsed() < REROUTE_WAIT_MAX
            && number > 0
            && self.mounts.directory().borrow().state.members(number).contains(&me)
        {
            let mounts = self.mounts.all();
            match mounts.iter().find(|mount| mount.number == number).map(|mount| &mount.backend) {
                Some(Some(LocalBackend::Store(keyspace)))
                    if !keyspace.status().await.is_ok_and(|status| status.serving) => {}
                Some(None) => self.mounts.wake(number),
                _ => return,
            }
            tokio::time::sleep(REROUTE_INTERVAL).await;
        }
    }

    /// Waits until this node learns that another node is not a member of the keyspace any more.
    pub(super) async fn until_left(&self, number: u32, node: NodeId) {
        let mut directory = self.mounts.directory();
        if directory.wait_for(|directory| !directory.state.members(number).contains(&node)).await.is_err() {
            pending().await // this node is shutting down
        }
    }

    /// The other members of a keyspace, as far as this node knows. The one that orders the writes comes first.
    pub(super) fn others_with(&self, number: u32) -> Vec<Peer> {
        let state = Arc::clone(&self.mounts.directory().borrow().state);
        let others = state.members(number).iter().filter(|node| **node != self.cluster.me());
        let reached =
            |node: &NodeId| Some(Peer { node: *node, client: state.nodes.get(node)?.addresses.client.clone() });
        others.filter_map(reached).collect()
    }
}

/// One request that is tried at one member of its keyspace after the other.
struct Forwarding<'f> {
    frontend: &'f Frontend,
    call: &'f Call,
    request: Request,
    /// The operation id that this node gave to the write, and whether the write may have one.
    id: Option<WriteId>,
    may_have_id: bool,
    /// The keyspace in which a member received this write, but never answered.
    unknown: Option<u32>,
    /// Whether a connection broke while a member had the request.
    has_lost_connection: bool,
    /// When the request arrived, or when this node last gave up waiting for a member's answer.
    since: Instant,
}

/// What to do next.
enum Next {
    Answer(Reply),
    /// Try again at this node.
    TryHere,
}

impl<'f> Forwarding<'f> {
    fn new(frontend: &'f Frontend, call: &'f Call, request: Request) -> Self {
        let may_have_id = request.retry() == Retry::WithId && call.operation_id.is_none() && !frontend.was_removed();
        let (id, unknown, has_lost_connection, since) = (None, None, false, Instant::now());
        Self { frontend, call, request, id, may_have_id, unknown, has_lost_connection, since }
    }

    /// A refusal says that nothing was done. After one attempt with an unknown outcome, no later refusal can promise that.
    async fn run(mut self) -> Result<Reply, Error> {
        let done = self.try_all_members().await;
        done.map_err(|error| if self.unknown.is_some() { Error::TimedOut } else { error })
    }

    async fn try_all_members(&mut self) -> Result<Reply, Error> {
        loop {
            let number = match self.try_other_members().await? {
                Next::Answer(reply) => return Ok(reply),
                Next::TryHere => self.frontend.number_for(&self.request)?,
            };
            match self.frontend.answer_locally(&self.call_for(number), &self.request).await {
                Err(Error::NoLeader) => {}
                done => return done,
            }
        }
    }

    /// Sends the request to the other members of the keyspace, one after the other.
    async fn try_other_members(&mut self) -> Result<Next, Error> {
        let number = self.frontend.number_for(&self.request)?;
        if self.may_have_id && self.id.is_none() {
            self.id = self.frontend.peers.in_flight.begin();
        }
        let is_moving = self.frontend.mounts.directory().borrow().state.moves.contains_key(&number);
        let mut may_succeed_later = is_moving || self.has_part(number);
        let mut is_dialing = false;
        for peer in self.frontend.others_with(number) {
            let outcome = tokio::select! {
                outcome = self.send(number, &peer) => Some(outcome),
                () = self.frontend.until_left(number, peer.node), if self.may_resend(number) => None,
            };
            match outcome {
                Some(Outcome::Answered(Err(Error::NoLeader))) => may_succeed_later |= number > 0,
                // A branch belongs to this keyspace, wherever its keys are now.
                Some(Outcome::Answered(Err(Error::KeysMoved))) if matches!(self.request, Request::Branch(..)) => {
                    return Err(Error::KeysMoved);
                }
                // This node will learn which keyspace has the keys now.
                Some(Outcome::Answered(Err(Error::KeysMoved | Error::NodesOnly))) => may_succeed_later = true,
                Some(Outcome::Unsent) => is_dialing |= self.frontend.peers.may_reach(peer.node),
                Some(Outcome::Unknown) | None if self.may_resend(number) => {
                    if outcome.is_some() && std::mem::replace(&mut self.has_lost_connection, true) {
                        return Err(Error::TimedOut);
                    }
                    self.unknown = Some(number).filter(|_| self.request.retry() != Retry::Freely);
                    (may_succeed_later, self.since) = (true, Instant::now());
                }
                Some(Outcome::Unknown) | None => return Err(Error::TimedOut),
                Some(Outcome::Answered(Err(Error::TooManyOperationIds | Error::AnswerNotRemembered)))
                    if self.id.is_some() && self.unknown.is_none() =>
                {
                    // The store cannot remember this id, so the write is sent without one.
                    (self.id, self.may_have_id, may_succeed_later) = (None, false, true);
                    break;
                }
                Some(Outcome::Answered(done)) => return done.map(Next::Answer),
            }
        }
        let patience = match (is_moving, may_succeed_later) {
            (true, _) => self.frontend.leases.patience(),
            (false, true) => REROUTE_WAIT_MAX,
            (false, false) => DIAL_MAX,
        };
        if !(may_succeed_later || is_dialing) || self.since.elapsed() >= patience {
            return Err(Error::NoLeader);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
        // The keys are in another keyspace now, which cannot tell whether the write took effect in the old one.
        if self.unknown.is_some_and(|asked| self.frontend.number_for(&self.request).is_ok_and(|number| number != asked))
        {
            return Err(Error::NoLeader);
        }
        Ok(Next::TryHere)
    }

    /// Whether this node is, or is about to become, a member of a keyspace other than the default one.
    fn has_part(&self, number: u32) -> bool {
        let directory = self.frontend.mounts.directory();
        number > 0 && directory.borrow().state.has_part(number, self.frontend.cluster.me())
    }

    /// The call, with the operation id that this node gave to the write if the keyspace remembers such ids.
    fn call_for(&self, number: u32) -> Call {
        let id = self.id.as_ref().filter(|_| self.frontend.mounts.is_on_log(number)).map(WriteId::bytes);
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

    async fn send(&self, number: u32, peer: &Peer) -> Outcome {
        let call = Call { forwarded_for: self.frontend.forwarded_for(number), ..self.call_for(number) };
        let Frontend { shared, .. } = self.frontend;
        let outcome = shared.peers.send(self.frontend.uses_client_ports(), peer, &call, &self.request).await;
        shared.leases.on_announced_term(shared.peers.answered_term.load(Ordering::Relaxed));
        outcome
    }
}
