//! The requests that the adapter has passed to the node's client process, and that wait for their answers.

use quorate_kv::{Answer, Command, LeaseId, Query};
use quorate_model::Pid;
use quorate_protocols::chain::Request;
use quorate_protocols::operation::LocalMessage;
use quorate_runtime::host::{AdapterContext, Busy};
use tokio::sync::oneshot;

use super::super::{Message, Refusal, ReplyTo, Role, View};
use super::LogAdapter;
use super::shared_reads::{Reader, answer_readers};

/// A request that waits for its answer: who or what it was sent for.
pub(super) enum PendingRequest {
    Propose(ReplyTo<Result<Answer, Refusal>>),
    Read(Vec<Reader>),
    Peek(ReplyTo<Result<View, Refusal>>),
    /// From the adapter: ends an expired lease.
    Revoke(LeaseId),
    Chore(Chore),
    /// The [`Chore::Alarm`] for the comparison at this index.
    Corrupt(u64),
    /// Any other request of the adapter, which only has to know when it is done.
    Own(oneshot::Sender<()>),
}

impl PendingRequest {
    pub fn is_of_client(&self) -> bool {
        matches!(self, Self::Propose(_) | Self::Read(_) | Self::Peek(_))
    }
}

/// A request of the adapter itself, of which only one is in flight at a time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Chore {
    /// Raises or lowers an alarm.
    Alarm,
    /// Forgets operation ids.
    Forget,
    /// Raises the feature level.
    Level,
    /// Finds out how far the log is committed.
    CatchUp,
    /// Forgets old versions.
    Compaction,
    /// Lets the members compare their stores.
    Comparison,
}

impl LogAdapter {
    /// Returns the request's token, unless it is refused at once.
    pub(super) fn request(
        &mut self,
        pending: PendingRequest,
        request: Request<Command, Query>,
        cx: &mut AdapterContext<'_, Role>,
    ) -> Option<u64> {
        if self.withholds(&pending) || (pending.is_of_client() && self.is_spare(cx)) {
            self.refuse(pending, Refusal::NotMember);
            return None;
        }
        let token = self.token_next;
        self.token_next += 1;
        let client = Pid::client(self.options.me.0, self.options.keyspace);
        if cx.push(self.outside(), client, Message::Local(LocalMessage::Ask { token, request })) == Err(Busy) {
            self.refuse(pending, Refusal::Busy);
            return None;
        }
        self.pending.insert(token, pending);
        Some(token)
    }

    /// Proposes the command of a chore.
    pub(super) fn order(&mut self, chore: Chore, command: Command, cx: &mut AdapterContext<'_, Role>) {
        self.chores.insert(chore);
        self.request(PendingRequest::Chore(chore), Request::Command(command), cx);
    }

    /// Ends a request that gets no answer.
    pub(super) fn refuse(&mut self, pending: PendingRequest, refusal: Refusal) {
        match pending {
            PendingRequest::Propose(sender) => drop(sender.send(Err(refusal))),
            PendingRequest::Read(readers) => answer_readers(readers, &Err(refusal)),
            PendingRequest::Peek(sender) => drop(sender.send(Err(refusal))),
            PendingRequest::Revoke(lease) => self.lessor.ended(lease),
            PendingRequest::Chore(chore) => _ = self.chores.remove(&chore),
            PendingRequest::Corrupt(_) => _ = self.chores.remove(&Chore::Alarm),
            PendingRequest::Own(sender) => drop(sender),
        }
    }

    pub(super) fn on_refused(&mut self, token: u64, refusal: Refusal) {
        if let Some(pending) = self.pending.remove(&token) {
            self.refuse(pending, refusal);
        }
    }
}
