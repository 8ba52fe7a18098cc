//! Shared reads: the linearizable reads of one batch ask the member once, and get the same view.
//!
//! Each of them still sees every write that was acknowledged before it began. (1) The host takes all requests of a batch from their queue
//! before it passes on the first, so each read began before the question was asked. (2) No read joins a question of an earlier batch.
//!
//! Rejected: joining a question that is already under way, whose answer may lack a write that was acknowledged meanwhile.

use std::sync::Arc;

use quorate_kv::{Query, Span};
use quorate_protocols::chain::Request;
use quorate_runtime::host::AdapterContext;
use quorate_runtime::recorder;

use super::super::{Refusal, ReplyTo, Role, View};
use super::{PendingRequest, Replica, Requests};

/// How many reads share one question.
const READERS_MAX: usize = 64;
/// While so many requests are unanswered, each read is a question of its own. So the client's limit on questions bounds the reads, too.
const PENDING_LEN_MAX: usize = 1_024;

/// The caller of a linearizable read.
pub(super) type Reader = ReplyTo<Result<Arc<View>, Refusal>>;

/// See the module.
#[derive(Default)]
pub(super) struct SharedReads {
    /// The token of the read that further reads of this batch may join.
    joinable: Option<u64>,
}

impl SharedReads {
    pub fn on_read(
        &mut self,
        replica: &Replica,
        requests: &mut Requests,
        spans: Vec<Span>,
        reader: Reader,
        cx: &mut AdapterContext<'_, Role>,
    ) {
        // A live trace shows the way of each request by itself.
        let may_share =
            spans.iter().any(Span::is_all) && requests.pending_len() < PENDING_LEN_MAX && !recorder::is_on();
        let shared = self.joinable.filter(|_| may_share).and_then(|token| requests.get_mut(token));
        if let Some(PendingRequest::Read(readers)) = shared
            && readers.len() < READERS_MAX
        {
            return readers.push(reader);
        }
        let token = requests.request(replica, PendingRequest::Read(vec![reader]), Request::Query(Query(spans)), cx);
        if may_share {
            self.joinable = token;
        }
    }

    /// Closes the question of this batch to further reads: step (2) of the argument.
    pub fn after_batch(&mut self) {
        self.joinable = None;
    }
}

/// Gives all readers the same answer.
pub(super) fn answer_readers(readers: Vec<Reader>, answer: &Result<Arc<View>, Refusal>) {
    for reader in readers {
        let _ = reader.send(answer.clone()); // the caller may have given up
    }
}
