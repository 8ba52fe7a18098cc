//! The requests that the adapter has passed to the node's client process, and that wait for their answers.

use std::collections::{BTreeSet, HashMap};

use quorate_kv::{Answer, Command, LeaseId, Query};
use quorate_model::Pid;
use quorate_protocols::chain::Request;
use quorate_protocols::operation::LocalMessage;
use quorate_runtime::clock;
use quorate_runtime::host::{AdapterContext, Busy};
use tokio::sync::oneshot;

use super::super::{Message, Refusal, ReplyTo, Role, View};
use super::shared_reads::{Reader, answer_readers};
use super::{Replica, SystemAdapter};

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

/// See the module.
pub(super) struct Requests {
    pending: HashMap<u64, PendingRequest>,
    /// The chores that are in flight.
    chores: BTreeSet<Chore>,
    token_next: u64,
}

impl Requests {
    pub fn new() -> Self {
        // RPCs of an earlier epoch may still be answered, so no token is ever used twice.
        Self { pending: HashMap::new(), chores: BTreeSet::new(), token_next: clock::wall_ms() << 20 }
    }

    /// A number that no other request or RPC of this node has.
    pub fn new_token(&mut self) -> u64 {
        let token = self.token_next;
        self.token_next += 1;
        token
    }

    /// How many requests wait for their answers.
    pub fn pending_len(&self) -> usize {
        self.pending.len()
    }

    /// The request with this token, while it waits.
    pub fn get_mut(&mut self, token: u64) -> Option<&mut PendingRequest> {
        self.pending.get_mut(&token)
    }

    /// Ends the wait of the request with this token, and returns it.
    pub fn take(&mut self, token: u64) -> Option<PendingRequest> {
        self.pending.remove(&token)
    }

    pub fn is_in_flight(&self, chore: Chore) -> bool {
        self.chores.contains(&chore)
    }

    /// Notes that a chore is in flight. Returns false if it was so already.
    pub fn begin(&mut self, chore: Chore) -> bool {
        self.chores.insert(chore)
    }

    pub fn end(&mut self, chore: Chore) {
        self.chores.remove(&chore);
    }

    /// Returns the request's token, unless it is refused at once.
    pub fn request(
        &mut self,
        replica: &Replica,
        pending: PendingRequest,
        request: Request<Command, Query>,
        cx: &mut AdapterContext<'_, Role>,
    ) -> Option<u64> {
        if withholds(replica, &pending) || (pending.is_of_client() && replica.is_spare(cx)) {
            self.refuse(pending, Refusal::NotMember);
            return None;
        }
        let token = self.new_token();
        let client = Pid::client(replica.options.me.0, replica.options.keyspace);
        if cx.push(replica.outside(), client, Message::Local(LocalMessage::Ask { token, request })) == Err(Busy) {
            self.refuse(pending, Refusal::Busy);
            return None;
        }
        self.pending.insert(token, pending);
        Some(token)
    }

    /// Proposes the command of a chore.
    pub fn order(&mut self, replica: &Replica, chore: Chore, command: Command, cx: &mut AdapterContext<'_, Role>) {
        self.chores.insert(chore);
        self.request(replica, PendingRequest::Chore(chore), Request::Command(command), cx);
    }

    /// Ends a request that gets no answer.
    pub fn refuse(&mut self, pending: PendingRequest, refusal: Refusal) {
        match pending {
            PendingRequest::Propose(sender) => drop(sender.send(Err(refusal))),
            PendingRequest::Read(readers) => answer_readers(readers, &Err(refusal)),
            PendingRequest::Peek(sender) => drop(sender.send(Err(refusal))),
            PendingRequest::Revoke(_) => {} // the caller tells the lessor
            PendingRequest::Chore(chore) => self.end(chore),
            PendingRequest::Corrupt(_) => self.end(Chore::Alarm),
            PendingRequest::Own(sender) => drop(sender),
        }
    }
}

/// Whether the node refuses a request although its member might answer: another node is about to have the keyspace, or too few
/// founders have agreed on the cluster.
fn withholds(replica: &Replica, pending: &PendingRequest) -> bool {
    (pending.is_of_client() && replica.hands_over())
        || replica.system.as_ref().is_some_and(SystemAdapter::awaits_founders)
}
