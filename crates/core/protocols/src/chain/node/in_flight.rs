//! Operations that were in flight when their node left the chain. The node's client should still get an answer, not an error.
//!
//! | at | event | does | sends |
//! |----|-------|------|-------|
//! | node that is not a member | Order that it accepted as a member | nothing | head: Propose, which needs an answer |
//! | node that is not a member | Order of anything else | nothing, and never will | own client: Refused |
//! | member | Order that is applied in the snapshot from which it started | nothing | head: Propose, which needs an answer |
//! | head | Propose that needs an answer, of something new | orders it | |
//! | head | the same, applied already | nothing | the client: Applied, or Refused if no node kept the answer |
//!
//! **Why each operation is applied once.**
//! 1. A retried operation keeps its id, so the sessions apply it once.
//! 2. A node never forwards an operation that it refuses, neither before nor afterwards, so the user may retry elsewhere under a new id. A
//!    refusal may be delayed, so the node remembers it until the client reports that it has received it.

use alloc::vec;
use alloc::vec::Vec;

use quorate_model::{Context, Machine, NodeId, Pid, Service};

use super::super::message::{Entry, OperationId, PeerMessage};
use super::{Mutant, Node};
use crate::operation::{ANSWER_BYTES_MAX, AnswerCache, LocalMessage};

/// What a node knows about operations beyond the replicated sessions: the state of its own client's, and the answers to those of others.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct InFlight<A> {
    /// The newest operation of our own client that we accepted as a member.
    accepted: OperationId,
    /// The ranges of our own client's operations that we refused. Each excludes its start and includes its end.
    refused: Vec<(OperationId, OperationId)>,
    /// Our own client knows the outcome of all operations below this one.
    over_below: OperationId,
    /// Answers to operations of other nodes' clients.
    answers: AnswerCache<A>,
}

impl<A> InFlight<A> {
    /// Before the client of `me` asked for anything.
    pub(super) fn new(me: NodeId) -> Self {
        let none = OperationId { owner: me, epoch: 0, number: 0 };
        Self { accepted: none, refused: Vec::new(), over_below: none, answers: AnswerCache::default() }
    }
}

impl<M: Machine> Node<M> {
    /// Whether we refuse this operation: we are not a member and did not accept it as one, or we have refused it before.
    pub(super) fn refuses(&mut self, entry: &Entry<M::Command>, cx: &mut Context<'_, Self>) -> bool {
        let (operation, is_member) = (entry.operation, self.is_member());
        if operation.owner != self.me {
            return !is_member;
        }
        if self.swamis.is_empty() {
            if is_member {
                self.in_flight.accepted = self.in_flight.accepted.max(operation);
            } else {
                cx.send(cx.own_client(), LocalMessage::Refused(operation).into());
            }
            return !is_member;
        }
        let InFlight { accepted, refused, over_below, .. } = &mut self.in_flight;
        if operation < *over_below {
            return true; // a retry from before the client knew the outcome
        }
        *over_below = (*over_below).max(OperationId { number: entry.done_below, ..operation });
        refused.retain(|(_, up_to)| *up_to >= *over_below);
        let was_refused = refused.iter().any(|(after, up_to)| (*after < operation) && (operation <= *up_to));
        if !was_refused && (is_member || operation <= *accepted) {
            *accepted = (*accepted).max(operation);
            return false;
        }
        match refused.last_mut().filter(|(after, _)| after == accepted) {
            Some((_, up_to)) => *up_to = (*up_to).max(operation),
            None if was_refused => {}
            None => refused.push((*accepted, operation)),
        }
        cx.send(cx.own_client(), LocalMessage::Refused(operation).into());
        true
    }

    /// The size of the longest useful answer. If no client waits here, that is the longest answer that the cache keeps.
    pub(super) fn answer_bytes_max(&self, operation: OperationId) -> usize {
        if operation.owner == self.me && operation.epoch == self.in_flight.accepted.epoch {
            usize::MAX
        } else if self.swamis.is_empty() {
            0 // nobody asks for it later
        } else {
            ANSWER_BYTES_MAX
        }
    }

    /// An operation of another node's client was applied. That node answers it, unless it leaves.
    pub(super) fn keep_answer(&mut self, operation: OperationId, answer: M::Answer) {
        if self.swamis.is_empty() || self.breaks(Mutant::ForgetsOthers) {
            return;
        }
        let bytes = M::answer_weight(&answer);
        self.in_flight.answers.keep(operation, answer, bytes, |operation| self.sessions.is_over(operation));
    }

    /// Answers an applied operation whose own node does not have the answer. Returns whether we replied.
    pub(super) fn answer_for(&self, operation: OperationId, cx: &mut Context<'_, Self>) -> bool {
        let client = Pid { node: operation.owner, service: Service::Client, ..cx.me };
        if let Some(answer) = self.in_flight.answers.answer(operation) {
            cx.send(client, PeerMessage::Applied(vec![(operation, answer.clone())]).into());
        } else if self.is_head() {
            cx.send(client, PeerMessage::Refused { operation, executed: true }.into());
        } else {
            return false;
        }
        true
    }
}
