//! Reads and writes of keys. Reads are answered from a view of the store. Everything else goes through the log.
//!
//! A linearizable read waits until this node's view holds every write that was acknowledged anywhere, to *any* key. The
//! reason is the revision in the answer: clients take it for the current revision of the whole store (Kubernetes reads
//! one key to learn which revision its caches must reach). [`Limits::reads_by_key`](super::Limits::reads_by_key) gives
//! this up for speed.

use std::borrow::Cow;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_kv::{Answer, Command, Delete, Done, KeyValue, LeaseId, Put, Refused, Revision, Span, Txn, check};

use super::auth::Action;
use super::capabilities::{Backend, leases_of};
use super::two_phase_commit::propose_in_turn;
use super::{
    Call, Error, Frontend, MemoryPermit, RangeReply, RangeRequest, Reply, Request, TxnReply, WholeRange, reads, shards,
    spans_of,
};

/// How long a request waits for this node to learn to which keyspace its keys were moved, and how often it checks. The
/// wait covers three writes to the `_system` log at round trips of 300 ms and syncs of 1 s.
pub(super) const REROUTE_WAIT_MAX: Duration = Duration::from_secs(7);
pub(super) const REROUTE_INTERVAL: Duration = Duration::from_millis(10);

/// The store's revision after a write, the result of the write, and the memory that is reserved for the result.
type Written<T> = (Revision, T, Option<MemoryPermit>);
/// The same for a deletion, whose result is the number of keys and their previous versions.
pub(super) type Deleted = (Revision, u64, Vec<KeyValue>, Option<MemoryPermit>);

impl Frontend {
    /// Reads keys.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn range(&self, call: &Call, request: RangeRequest) -> Result<RangeReply, Error> {
        let call = &self.authorize(call, Action::Read(&request.range.span)).await?;
        let is_single_store = matches!(request.range.span, Span::Key(_)) || request.shard.is_some();
        if is_single_store {
            self.range_or_forward(call, request).await
        } else {
            shards::range(self, call, request).await
        }
    }

    /// Reads keys, and waits for the whole answer.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn range_whole(&self, call: &Call, request: RangeRequest) -> Result<WholeRange, Error> {
        match self.range(call, RangeRequest { accepts_stream: false, ..request }).await? {
            RangeReply::Whole(whole) => Ok(whole),
            RangeReply::Streamed(streamed_range) => streamed_range.whole().await,
        }
    }

    /// Reads keys of one keyspace or one shard, here or at another node.
    pub(super) async fn range_or_forward(&self, call: &Call, request: RangeRequest) -> Result<RangeReply, Error> {
        match self.range_locally(call, &request).await {
            Err(Error::NoLeader) => match self.forward(call, Request::Range(request)).await? {
                Reply::Range(reply) => Ok(reply),
                _ => Err(Error::UnexpectedReply),
            },
            done => done,
        }
    }

    /// Reads keys at this node.
    pub(super) async fn range_locally(&self, call: &Call, request: &RangeRequest) -> Result<RangeReply, Error> {
        self.check_leader(call)?;
        let RangeRequest { range, serializable, page_bytes, accepts_stream, shard } = request;
        let frontend = match self.backend_in(*shard, &range.span)? {
            Backend::Store(frontend) => frontend,
            Backend::Registers(registers) => {
                let (revision, found) = registers.find(range).await?;
                return Ok(RangeReply::Whole(WholeRange { revision, found, ..WholeRange::default() }));
            }
        };
        self.check_revision_is_local(&range.span, range.revision)?;
        let view = frontend.view_for(*serializable, range.revision, || vec![range.span.clone()]).await?;
        if shard.is_some_and(|shard| !shard.is_answered_by(&view)) {
            return Err(Error::KeysMoved);
        }
        match page_bytes {
            Some(bytes_max) if !range.is_sorted() && !range.count_only => {
                reads::read_page(&view, range.clone(), *bytes_max as usize).await.map(RangeReply::Whole)
            }
            _ => reads::read_range(&frontend.keyspace, &view, range.clone(), *accepts_stream).await,
        }
    }

    /// Writes a key. Returns the previous version if the request asks for it.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn put(&self, call: &Call, put: Put) -> Result<Written<Option<KeyValue>>, Error> {
        match self.change(call, Command::Put(put)).await? {
            (revision, Done::Put(prev_kv), permit) => Ok((revision, prev_kv, permit)),
            _ => Err(Error::UnexpectedReply),
        }
    }

    /// Deletes keys. Returns how many were deleted, and their previous versions if the request asks for them.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn delete(&self, call: &Call, delete: Delete) -> Result<Deleted, Error> {
        let is_single_store = matches!(delete.span, Span::Key(_));
        if is_single_store {
            self.delete_or_forward(call, delete).await
        } else {
            let call = &self.authorize(call, Action::Command(&Command::Delete(delete.clone()))).await?;
            shards::delete(self, call, delete).await
        }
    }

    /// Deletes keys of one keyspace, here or at another node.
    pub(super) async fn delete_or_forward(&self, call: &Call, delete: Delete) -> Result<Deleted, Error> {
        match self.change(call, Command::Delete(delete)).await? {
            (revision, Done::Delete(count, prev_kvs), permit) => Ok((revision, count, prev_kvs, permit)),
            _ => Err(Error::UnexpectedReply),
        }
    }

    /// Runs a transaction: reads and writes several keys at one revision. If the transaction writes nothing,
    /// `serializable` lets this node answer from its own copy, which may be stale. Keys of several keyspaces
    /// take [two-phase commit](crate::two_phase_commit).
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn txn(&self, call: &Call, txn: Txn, serializable: bool) -> Result<TxnReply, Error> {
        let is_read = txn.is_read_only() && call.operation_id.is_none();
        let request = if is_read { Request::Read(txn, serializable) } else { Request::Change(Command::Txn(txn)) };
        let call = &self.authorize(call, Action::Request(&request)).await?;
        let local = match &request {
            Request::Change(command) => self.change_locally(call, command).await,
            read => match self.answer_locally(call, read).await {
                Ok(Reply::Read(reply)) => return Ok(reply),
                other => Err(other.err().unwrap_or(Error::UnexpectedReply)),
            },
        };
        let reply = match local {
            Ok((revision, Done::Txn(done), permit)) => return Ok(TxnReply::written(revision, done, permit)),
            Ok(_) => Err(Error::UnexpectedReply),
            Err(Error::NoLeader) => self.forward(call, request.clone()).await,
            Err(error) => Err(error),
        };
        match (reply, request) {
            (Ok(Reply::Read(reply)), _) => Ok(reply),
            (Ok(Reply::Changed(revision, Done::Txn(done))), _) => Ok(TxnReply::written(revision, done, None)),
            (Err(refusal), Request::Read(txn, _) | Request::Change(Command::Txn(txn)))
                if Self::may_coordinate(call, &refusal) =>
            {
                Box::pin(self.coordinate(call, txn, refusal)).await
            }
            (other, _) => Err(other.err().unwrap_or(Error::UnexpectedReply)),
        }
    }

    /// Runs a transaction that writes nothing, at this node.
    pub(super) async fn read_locally(&self, txn: &Txn, serializable: bool) -> Result<TxnReply, Error> {
        let spans = spans_of(txn);
        let frontend = self.store_of(&spans)?;
        let view = frontend.view_for(serializable, newest_revision_of(txn), || spans.clone()).await?;
        reads::read_txn(&view, txn.clone()).await
    }

    /// Compacts the default keyspace: removes all versions that were superseded at or before `revision`.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn compact(&self, call: &Call, revision: Revision) -> Result<Revision, Error> {
        self.change(call, Command::Compact(revision)).await.map(|(revision, ..)| revision)
    }

    /// Runs a write, here or at another node. Returns the store's revision after the write, and its result.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn change(&self, call: &Call, command: Command) -> Result<Written<Done>, Error> {
        let call = &self.authorize(call, Action::Command(&command)).await?;
        match self.change_locally(call, &command).await {
            Err(Error::NoLeader) => match self.forward(call, Request::Change(command)).await? {
                Reply::Changed(revision, done) => Ok((revision, done, None)),
                _ => Err(Error::UnexpectedReply),
            },
            done => done,
        }
    }

    /// Runs a write at this node.
    pub(super) async fn change_locally(&self, call: &Call, command: &Command) -> Result<Written<Done>, Error> {
        self.check_leader(call)?;
        let id = call.operation_id.as_ref();
        if command.payload_bytes() > self.limits.request_bytes_max {
            return Err(Error::RequestTooLarge);
        }
        let backend = match command {
            Command::Put(put) => self.backend([&Span::Key(put.key.clone())])?,
            Command::Delete(delete) => self.backend([&delete.span])?,
            Command::Txn(txn) => Backend::Store(self.store_of(&spans_of(txn))?),
            _ => Backend::Store(Cow::Borrowed(self)),
        };
        match (backend, command) {
            (Backend::Store(frontend), _) => {
                let command = with_id(id, command.clone());
                frontend.check_kind(&command)?;
                frontend.propose_with_permit(command).await.map(|(written, _)| written)
            }
            (Backend::Registers(registers), Command::Put(put)) => {
                registers.check_id(id)?;
                Ok((registers.put(put).await?, Done::Put(None), None))
            }
            (Backend::Registers(registers), Command::Delete(delete)) => {
                registers.check_id(id)?;
                let (revision, count) = registers.delete(delete).await?;
                Ok((revision, Done::Delete(count, Vec::new()), None))
            }
            // The match on `command` above lets only puts and deletions get here.
            (Backend::Registers(_), _) => Err(Error::UnexpectedReply),
        }
    }

    /// Proposes a command to the keyspace that this frontend addresses. If the keyspace answers that the command's keys
    /// were moved, waits until this node knows the new keyspace, and proposes the command there.
    pub async fn propose(&self, command: Command) -> Result<(Revision, Done), Error> {
        self.propose_with_permit(command).await.map(|((revision, done, _), _)| (revision, done))
    }

    /// Like [`Frontend::propose`], for a result that a client may read slowly. Also returns the frontend of the keyspace that took
    /// the command, in which alone the revision has a meaning.
    pub(super) async fn propose_with_permit(&self, command: Command) -> Result<(Written<Done>, Cow<'_, Self>), Error> {
        check::decodable(&command)?;
        let mut taken_by = Cow::Borrowed(self);
        let mut permit = self.admit(&command).await?;
        let mut answer = self.propose_and_read(&command).await?;
        let refused_at = Instant::now();
        while answer.outcome == Err(Refused::Elsewhere) && refused_at.elapsed() < REROUTE_WAIT_MAX {
            tokio::time::sleep(REROUTE_INTERVAL).await;
            let Some(store) = self.store_after_move(&spans_of_command(&command))? else { continue };
            drop(permit);
            permit = store.admit(&command).await?;
            answer = store.propose_and_read(&command).await?;
            taken_by = store;
        }
        let done = answer.outcome?;
        let permit = permit.and_then(|permit| reads::needed_for(&done, permit));
        Ok(((answer.revision, done, permit), taken_by))
    }

    /// Proposes a command to this keyspace. All leases live in the default keyspace. If the command names a lease that
    /// only the default keyspace knows, this first creates a copy (a shadow) of the lease in this keyspace.
    pub(super) async fn propose_once(&self, command: &Command) -> Result<Answer, Error> {
        let answer = propose_in_turn(&self.keyspace, command, self.keyspace.patience()).await?;
        if self.number == 0 || answer.outcome != Err(Refused::LeaseNotFound) {
            return Ok(answer);
        }
        for lease in leases_of(command) {
            if !self.create_lease_shadow(lease).await? {
                return Ok(answer);
            }
        }
        propose_in_turn(&self.keyspace, command, self.keyspace.patience()).await
    }

    /// Creates a shadow of a lease in this keyspace. Returns whether the lease exists.
    pub(super) async fn create_lease_shadow(&self, lease: LeaseId) -> Result<bool, Error> {
        let Some(time) = self.leases.remaining(lease).await? else { return Ok(false) };
        let shadow = Command::LeaseGrant { id: lease, term_ms: time.granted_ms };
        match self.keyspace.propose(shadow).await?.outcome {
            Ok(_) | Err(Refused::LeaseExists) => Ok(true),
            Err(refused) => Err(refused.into()),
        }
    }
}

/// Wraps a command so that it is applied only once, if it has an operation id. Only writes of keys take an id.
fn with_id(id: Option<&Bytes>, command: Command) -> Command {
    match id {
        Some(id) if matches!(command, Command::Put(_) | Command::Delete(_) | Command::Txn(_)) => {
            Command::Once { id: id.clone(), command: Box::new(command) }
        }
        _ => command,
    }
}

fn spans_of_command(command: &Command) -> Vec<Span> {
    match command {
        Command::Put(put) => vec![Span::Key(put.key.clone())],
        Command::Delete(delete) => vec![delete.span.clone()],
        Command::Txn(txn) => spans_of(txn),
        Command::Once { command, .. } => spans_of_command(command),
        _ => Vec::new(),
    }
}

/// The newest revision that a transaction asks to read at.
fn newest_revision_of(txn: &Txn) -> Revision {
    use quorate_kv::Op;
    let revisions = txn.success.iter().chain(&txn.failure).map(|op| match op {
        Op::Range(range) => range.revision,
        Op::Txn(txn) => newest_revision_of(txn),
        Op::Put(_) | Op::Delete(_) => Revision(0),
    });
    revisions.max().unwrap_or(Revision(0))
}
