//! Leases of clients. Only the head keeps their time, so all adapters ask the head by [`PeerRpc`].
//!
//! A head whose own lease has run out may have been replaced. It holds its answers and revocations back until it has its lease again, or
//! until a command has passed its chain that it proposed after them. Both prove that no other node was the head at that time, and a later
//! head counts each lease from its full term.

use std::collections::HashMap;
use std::time::Duration;

use quorate_kv::{Command, LeaseId};
use quorate_model::{Instant, NodeId, Pid};
use quorate_protocols::chain::Request;
use quorate_runtime::host::AdapterContext;

use super::super::lessor::Lessor;
use super::super::peer_rpc::{PeerRpc, PeerRpcBody, PeerRpcId};
use super::super::tick_timer::TickTimer;
use super::super::{LeaseTime, Refusal, ReplyTo};
use super::shadow_leases::ShadowLeases;
use super::{PendingRequest, Replica, Requests, Role};

/// How long an RPC waits for its answer before it is sent again.
const RPC_TIMEOUT: Duration = Duration::from_millis(500);
/// How many RPCs may wait for leases whose grant is not applied here yet.
const DEFERRED_RPCS_MAX: usize = 4_096;

/// See the module.
pub(super) struct Leases {
    rpcs: HashMap<PeerRpcId, PendingRpc>,
    /// RPCs of other adapters about leases that this node does not know yet.
    deferred_rpcs: Vec<(Pid, PeerRpc)>,
    lessor: Lessor,
    shadows: ShadowLeases,
    /// Asks for a tick when the next lease expires.
    timer: TickTimer,
}

/// An RPC to the head's adapter that waits for its answer.
struct PendingRpc {
    body: PeerRpcBody,
    sent_at: Instant,
    /// The head to which it was sent, if there was one.
    sent_to: Option<NodeId>,
    caller: PeerRpcCaller,
}

pub(super) enum PeerRpcCaller {
    KeepAlive(ReplyTo<Result<Option<i64>, Refusal>>),
    Remaining(ReplyTo<Result<Option<LeaseTime>, Refusal>>),
}

impl PeerRpcCaller {
    fn is_gone(&self) -> bool {
        match self {
            Self::KeepAlive(sender) => sender.is_closed(),
            Self::Remaining(sender) => sender.is_closed(),
        }
    }
}

/// Only the leader of the default keyspace takes over. Other keyspaces end a lease when it is gone there, which no later leader can undo.
fn new_lessor(replica: &Replica) -> Lessor {
    if replica.has_voters() { Lessor::taking_over() } else { Lessor::default() }
}

impl Leases {
    pub fn new(replica: &Replica, timer: TickTimer) -> Self {
        Self {
            rpcs: HashMap::new(),
            deferred_rpcs: Vec::new(),
            lessor: new_lessor(replica),
            shadows: ShadowLeases::default(),
            timer,
        }
    }

    /// The revocation of this lease was answered or refused.
    pub fn on_revocation_ended(&mut self, lease: LeaseId) {
        self.lessor.ended(lease);
    }

    /// On the head, lets the lessor follow the log. Any other node forgets the times of leases.
    pub fn update_lessor(&mut self, replica: &Replica, requests: &mut Requests, cx: &mut AdapterContext<'_, Role>) {
        if !replica.is_head(cx) {
            self.lessor = new_lessor(replica);
            return;
        }
        if let Some(applied) = self.lessor.take_over() {
            requests.request(replica, PendingRequest::Own(applied), Request::Command(Command::LeaseTakeOver), cx);
        }
        self.lessor.update(replica.member(cx), cx.now);
    }

    /// Revokes leases that have expired. It runs after a batch, so that renewals in the same batch still count. `ticked_at` is the
    /// time of the batch, if it had a tick.
    pub fn revoke_expired(
        &mut self,
        replica: &Replica,
        requests: &mut Requests,
        ticked_at: Option<Instant>,
        cx: &mut AdapterContext<'_, Role>,
    ) {
        let confirmed = self.lessor.unconfirmed.proven_at.take();
        let proven_at = if replica.keeps_time(cx) { ticked_at } else { confirmed };
        if let Some(proven_at) = proven_at {
            let due = self.lessor.due(replica.member(cx).machine().view(), proven_at, cx.now);
            if let Some(secondary) = &replica.secondary {
                self.shadows.request_remaining(due, &secondary.default, &mut self.lessor, cx.now);
                let gone = self.shadows.take_gone(&mut self.lessor, cx.now);
                self.revoke(replica, requests, gone, cx);
            } else {
                self.revoke(replica, requests, due, cx);
            }
        }
        // Until its keys are counted, the store is slow to delete many of them. It counts some with each tick.
        let is_counting = replica.member(cx).machine().view().is_counting();
        self.timer.set(if is_counting { Some(cx.now) } else { self.lessor.next() });
    }

    fn revoke(
        &mut self,
        replica: &Replica,
        requests: &mut Requests,
        leases: Vec<LeaseId>,
        cx: &mut AdapterContext<'_, Role>,
    ) {
        for id in leases {
            let command = if replica.has_voters() {
                Command::LeaseExpire { id, taken_over_at: replica.member(cx).machine().view().leases_taken_over_at() }
            } else {
                Command::LeaseRevoke(id)
            };
            if requests.request(replica, PendingRequest::Revoke(id), Request::Command(command), cx).is_none() {
                self.lessor.ended(id);
            }
        }
    }

    /// Tries again to answer the RPCs that named an unknown lease, and sends the answers that are confirmed by now.
    pub fn answer_deferred_rpcs(
        &mut self,
        replica: &Replica,
        requests: &mut Requests,
        cx: &mut AdapterContext<'_, Role>,
    ) {
        for (from, rpc) in std::mem::take(&mut self.deferred_rpcs) {
            self.on_peer_rpc(replica, from, rpc, cx);
        }
        let is_sure = replica.keeps_time(cx);
        let unsure_since = self.lessor.unchecked_since().filter(|_| !is_sure);
        let unconfirmed = &mut self.lessor.unconfirmed;
        let answers = if is_sure { unconfirmed.take_all(cx.now) } else { unconfirmed.take_confirmed(cx.now) };
        if let Some(sender) = unconfirmed.begin(unsure_since, cx.now) {
            // A level never falls, so this command changes nothing. No alarm refuses it.
            requests.request(replica, PendingRequest::Propose(sender.into()), Request::Command(Command::Level(0)), cx);
        }
        for (id, body) in answers {
            self.deliver_rpc(replica, PeerRpc { id, body }, NodeId(id.node), cx);
        }
    }

    /// Sends the head's answer, as soon as this node knows that it is the head.
    fn answer_rpc(&mut self, replica: &Replica, answer: PeerRpc, cx: &mut AdapterContext<'_, Role>) {
        if replica.keeps_time(cx) {
            self.deliver_rpc(replica, answer, NodeId(answer.id.node), cx);
        } else {
            self.lessor.unconfirmed.add(answer);
        }
    }

    /// Hands an RPC to the adapter of a node, which may be this one.
    fn deliver_rpc(&mut self, replica: &Replica, rpc: PeerRpc, to: NodeId, cx: &mut AdapterContext<'_, Role>) {
        if to == replica.options.me {
            self.on_peer_rpc(replica, replica.outside(), rpc, cx);
        } else {
            replica.send_rpc(rpc, to, cx);
        }
    }

    /// Keeps an RPC about an unknown lease. Another node may have applied the grant and told the client, before this node applies it.
    fn defer_rpc(&mut self, from: Pid, rpc: PeerRpc) {
        if self.deferred_rpcs.len() < DEFERRED_RPCS_MAX {
            self.deferred_rpcs.push((from, rpc)); // else the other adapter sends it again
        }
    }

    /// Handles a request of another adapter, or its answer. A request that this node cannot answer is deferred, or dropped and sent again.
    pub fn on_peer_rpc(&mut self, replica: &Replica, from: Pid, rpc: PeerRpc, cx: &mut AdapterContext<'_, Role>) {
        let now = cx.now;
        let is_request = matches!(rpc.body, PeerRpcBody::KeepAlive(_) | PeerRpcBody::Remaining(_));
        if is_request && !replica.is_head(cx) {
            return;
        }
        match rpc.body {
            PeerRpcBody::KeepAlive(lease) => {
                let member = replica.member(cx);
                let Some(term) = self.lessor.renew(lease, member, now) else { return self.defer_rpc(from, rpc) };
                self.answer_rpc(replica, PeerRpc { id: rpc.id, body: PeerRpcBody::KeptAlive(term) }, cx);
            }
            PeerRpcBody::Remaining(lease) => {
                let member = replica.member(cx);
                let Some(time) = self.lessor.time(lease, member, now) else { return self.defer_rpc(from, rpc) };
                let body = PeerRpcBody::RemainingIs(time);
                self.answer_rpc(replica, PeerRpc { id: rpc.id, body }, cx);
            }
            PeerRpcBody::Holds(..) | PeerRpcBody::CaughtUp => {} // not about leases: the adapter hands these to other roles
            PeerRpcBody::KeptAlive(term) => {
                if let Some(PendingRpc { caller: PeerRpcCaller::KeepAlive(sender), .. }) = self.rpcs.remove(&rpc.id) {
                    let _ = sender.send(Ok(term));
                }
            }
            PeerRpcBody::RemainingIs(time) => {
                if let Some(PendingRpc { caller: PeerRpcCaller::Remaining(sender), .. }) = self.rpcs.remove(&rpc.id) {
                    let _ = sender.send(Ok(time));
                }
            }
        }
    }

    /// Asks the adapter of the head, which may be this one.
    pub fn call_head(
        &mut self,
        replica: &Replica,
        requests: &mut Requests,
        body: PeerRpcBody,
        caller: PeerRpcCaller,
        cx: &mut AdapterContext<'_, Role>,
    ) {
        let id = PeerRpcId { node: replica.options.me.0, number: requests.new_token() };
        let head = replica.head(cx);
        self.rpcs.insert(id, PendingRpc { body, sent_at: cx.now, sent_to: head, caller });
        if let Some(head) = head {
            self.deliver_rpc(replica, PeerRpc { id, body }, head, cx);
        } // else `resend_rpcs` sends it when there is a head
    }

    /// Sends RPCs again that got no answer in time, or whose head was replaced. A late answer to an earlier attempt still counts.
    pub fn resend_rpcs(&mut self, replica: &Replica, cx: &mut AdapterContext<'_, Role>) {
        let now = cx.now;
        self.rpcs.retain(|_, rpc| !rpc.caller.is_gone());
        let Some(head) = replica.head(cx) else { return };
        let mut late = Vec::new();
        for (id, rpc) in &mut self.rpcs {
            if now - rpc.sent_at >= RPC_TIMEOUT || rpc.sent_to != Some(head) {
                (rpc.sent_at, rpc.sent_to) = (now, Some(head));
                late.push(PeerRpc { id: *id, body: rpc.body });
            }
        }
        for rpc in late {
            self.deliver_rpc(replica, rpc, head, cx);
        }
    }
}
