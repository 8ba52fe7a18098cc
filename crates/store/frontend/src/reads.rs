//! Reads from views of the store. A gateway may share its thread with the event loop of a keyspace, which must renew
//! its leases in time. So every read that may take long runs on another thread.

use std::time::Instant;

use quorate_kv::budget::{Budget, COST_MAX};
use quorate_kv::{Answer, Command, Done, Found, KeyValue, OpDone, Range, Revision, SortTarget, Span, Txn, TxnDone};

use super::kv::{REROUTE_INTERVAL, REROUTE_WAIT_MAX};
use super::streamed_range::{LONG_BYTES, Measured, piece, sorting_bytes};
use super::{Error, Frontend, MemoryPermit, RangeReply, TxnReply, WholeRange, memory, offload};
use quorate_node::keyspace::{InUse, Keyspace, Refusal, View};

/// A read of no more than this many bytes takes less than a millisecond.
const SHORT_READ_BYTES: usize = 256 << 10;

/// Encoding no more than this many small keys takes about a millisecond.
const SHORT_LEN_MAX: usize = 4_096;

/// A deletion that costs more to answer is proposed without asking for the previous versions, which are read afterwards.
const DELETED_COST_MAX: usize = 4 * SHORT_READ_BYTES;

/// How much a transaction that writes nothing may read. It may read more than others, because only one node executes
/// it.
const READ_COST_MAX: usize = 4 * COST_MAX;
/// An answer is in memory twice: as it was read, and as it is encoded.
const COPIES_IN_MEMORY: usize = 2;
/// Answers up to this size are not counted against the memory limit: the call itself takes as much.
const FREE_BYTES: usize = 4 << 10;

impl Frontend {
    /// Refuses a command that would make every node read too much when it is applied, and reserves memory for its answer: once the
    /// command is done, it is too late to refuse it. Most commands are known to be small without reading anything.
    pub(super) async fn admit(&self, command: &Command) -> Result<Option<MemoryPermit>, Error> {
        let (all, read_back) = (self.keyspace.reading_cost(), command.read_back_bytes_max());
        if command.reading_cost_max(all) <= COST_MAX {
            let bytes_max = COPIES_IN_MEMORY * (command.answer_bytes_max(all) + read_back);
            if bytes_max <= FREE_BYTES {
                return Ok(None);
            }
            if let Some(permit) = memory::LONG.try_take_spare(bytes_max) {
                return Ok(Some(permit));
            }
        }
        let bytes = COPIES_IN_MEMORY * (self.answer_bytes(command).await? + read_back);
        if bytes <= FREE_BYTES {
            return Ok(None);
        }
        let pool = if bytes <= COPIES_IN_MEMORY * SHORT_READ_BYTES { &memory::SHORT } else { &memory::LONG };
        pool.take(bytes.min(pool.bytes_max())).await.map(Some)
    }

    /// About how long the answer to a command would be now. A node that cannot tell leaves the command to another member.
    async fn answer_bytes(&self, command: &Command) -> Result<usize, Error> {
        let view = self.local_view().await?;
        if let Some(bytes) = view.answer_bytes(command, Budget::of(SHORT_READ_BYTES)) {
            return Ok(bytes);
        }
        let command = command.clone();
        read_offloaded(&view, move |view| view.answer_bytes(&command, Budget::of(COST_MAX)))
            .await?
            .ok_or(Error::ReadsTooMuch)
    }

    /// Proposes a command to this keyspace. If it returns many deleted keys, another thread reads them, and not the keyspace's loop.
    pub(super) async fn propose_and_read(&self, command: &Command) -> Result<Answer, Error> {
        let may_be_long = command.reading_cost_max(self.keyspace.reading_cost()) > DELETED_COST_MAX;
        let Some(quiet) = may_be_long.then(|| command.without_previous()).flatten() else {
            return self.propose_once(command).await;
        };
        if self
            .keyspace
            .peek()
            .await
            .is_ok_and(|view| view.answer_bytes(command, Budget::of(DELETED_COST_MAX)).is_some())
        {
            return self.propose_once(command).await;
        }
        let Answer { revision, outcome } = self.propose_once(&quiet).await?;
        let Ok(mut done) = outcome else { return Ok(Answer { revision, outcome }) };
        // The command is done. If its answer cannot be read, nobody may take it for refused.
        let (view, command) = (self.keyspace.peek().await.map_err(|_| Refusal::Unknown)?, command.clone());
        let read = read_offloaded(&view, move |view| view.add_previous(&command, revision, &mut done).map(|()| done));
        let done = read.await.ok().and_then(Result::ok).ok_or(Refusal::Unknown)?;
        Ok(Answer { revision, outcome: Ok(done) })
    }

    /// The view from which to answer a read of `spans` at `revision` (0 is the newest). If the keys were moved, waits
    /// until this node knows their new keyspace, and reads there.
    pub async fn view_for(
        &self,
        serializable: bool,
        revision: Revision,
        spans: impl Fn() -> Vec<Span>,
    ) -> Result<View, Error> {
        let mut view = self.view_of_this_keyspace(serializable, revision, &spans).await?;
        let asked_at = Instant::now();
        while !view.has_all() && spans().iter().any(|span| view.is_elsewhere(span)) {
            if asked_at.elapsed() > REROUTE_WAIT_MAX {
                return Err(Error::KeysMoved);
            }
            tokio::time::sleep(REROUTE_INTERVAL).await;
            let Some(store) = self.store_after_move(&spans())? else { continue };
            view = store.view_of_this_keyspace(serializable, revision, &spans).await?;
        }
        Ok(view)
    }

    /// The same view of this keyspace alone, even if some of the keys were moved to another one.
    async fn view_of_this_keyspace(
        &self,
        serializable: bool,
        revision: Revision,
        spans: &impl Fn() -> Vec<Span>,
    ) -> Result<View, Error> {
        if serializable {
            return self.local_view().await;
        }
        // A client may have learned this revision from a write to any key, so the view must include the writes to all
        // keys.
        let by_key = self.limits.reads_by_key && revision == Revision(0);
        let view = self.keyspace.read(if by_key { spans() } else { vec![Span::all()] }).await?;
        if view.has_prepared() { Box::pin(self.view_without_doubt(view, &spans())).await } else { Ok(view) }
    }

    /// This node's own copy of the store, which may be stale. While this node catches up, it refuses, so that another
    /// member answers; if there is no other member, it waits until it has caught up.
    pub async fn local_view(&self) -> Result<View, Error> {
        let asked_at = Instant::now();
        loop {
            match self.keyspace.peek().await {
                Err(Refusal::Behind)
                    if asked_at.elapsed() < REROUTE_WAIT_MAX && self.others_with(self.number).is_empty() =>
                {
                    tokio::time::sleep(REROUTE_INTERVAL).await;
                }
                view => return Ok(view?),
            }
        }
    }

    /// A view from which the keys of `range` can be read piece by piece, and the number of these keys. The keyspace
    /// does not go to sleep while the returned [`InUse`] exists.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn view_to_walk(&self, range: &Range, serializable: bool) -> Result<(View, InUse, u64), Error> {
        let frontend = self.store_of([&range.span])?;
        self.check_revision_is_local(&range.span, range.revision)?;
        let view = frontend.view_for(serializable, range.revision, || vec![range.span.clone()]).await?;
        let count = count_keys(&view, range).await?;
        Ok((view, frontend.keyspace.in_use(), count))
    }

    /// A linearizable view of everything. It does not wait for prepared branches.
    pub async fn view_of_all(&self) -> Result<View, Error> {
        Ok(self.keyspace.read(vec![Span::all()]).await?)
    }
}

/// The number of keys in a range.
pub(super) async fn count_keys(view: &View, range: &Range) -> Result<u64, Error> {
    let counted = Range { count_only: true, ..range.clone() };
    Ok(read_offloaded(view, move |view| view.range(&counted)).await??.count)
}

/// Reads a range from a view of `keyspace`. A large answer is streamed if the client accepts that (`accepts_stream`).
pub(super) async fn read_range(
    keyspace: &Keyspace,
    view: &View,
    range: Range,
    accepts_stream: bool,
) -> Result<RangeReply, Error> {
    let revision = view.revision();
    if range.count_only {
        let found = Found { count: count_keys(view, &range).await?, ..Found::default() };
        return Ok(RangeReply::Whole(WholeRange { revision, found, ..WholeRange::default() }));
    }
    if let Some(found) = view.range_within(&range, SHORT_READ_BYTES)? {
        let bytes = COPIES_IN_MEMORY * kvs_bytes(&found.kvs);
        let permit = if bytes > FREE_BYTES { Some(memory::SHORT.try_take(bytes)) } else { None };
        if !matches!(permit, Some(None)) {
            return Ok(RangeReply::Whole(WholeRange {
                revision,
                found,
                permit: permit.flatten(),
                is_slow_to_encode: false,
            }));
        }
        drop(found); // release the result while this request waits for memory, since others wait for the same memory
        let permit = memory::SHORT.take(bytes).await?;
        let found = read_offloaded(view, move |view| view.range(&range)).await??;
        return Ok(RangeReply::Whole(WholeRange { revision, found, permit: Some(permit), is_slow_to_encode: false }));
    }
    let room = if range.is_sorted() { Some(reserve_for_sorting(view, &range, accepts_stream).await?) } else { None };
    // The other thread holds the memory, since it goes on if the client leaves.
    let (measured, room) = read_offloaded(view, move |view| (Measured::of(view, range), room)).await?;
    let measured = measured?;
    let whole_bytes = COPIES_IN_MEMORY * measured.bytes();
    let is_streamed = accepts_stream && whole_bytes > SHORT_READ_BYTES;
    let bytes = if is_streamed { measured.streaming_bytes } else { whole_bytes };
    let permit = match room {
        Some(room) => room.shrunk_to(bytes),
        None => memory::LONG.take(bytes).await?,
    };
    if is_streamed {
        return Ok(RangeReply::Streamed(measured.begin(permit, keyspace.in_use())));
    }
    offload(move || RangeReply::Whole(WholeRange::held(revision, measured.found(), Some(permit)))).await
}

/// Reserves the memory for sorting a range and for its answer at once, so that no request holds one part while it waits for the other.
async fn reserve_for_sorting(view: &View, range: &Range, accepts_stream: bool) -> Result<MemoryPermit, Error> {
    let keys_only = range.sort_target != SortTarget::Value && (range.keys_only || accepts_stream);
    let held = Range { keys_only, ..range.clone() };
    let bytes = read_offloaded(view, move |view| sorting_bytes(view, &held)).await??;
    memory::LONG.take(if accepts_stream { bytes + LONG_BYTES } else { COPIES_IN_MEMORY * bytes }).await
}

/// The part of the memory that [`Frontend::admit`] reserved which the result of the command needs.
pub(super) fn needed_for(done: &Done, permit: MemoryPermit) -> Option<MemoryPermit> {
    let bytes = match done {
        Done::Put(previous) => kvs_bytes(previous.as_slice()),
        Done::Delete(_, previous) => kvs_bytes(previous),
        Done::Txn(done) => txn_bytes(done),
        _ => 0,
    };
    Some(COPIES_IN_MEMORY * bytes).filter(|bytes| *bytes > FREE_BYTES).map(|bytes| permit.shrunk_to(bytes))
}

impl TxnReply {
    /// The reply to a transaction that went through the log, or that another node answered.
    pub(super) fn written(revision: Revision, done: TxnDone, permit: Option<MemoryPermit>) -> Self {
        Self { revision, is_slow_to_encode: is_txn_slow_to_encode(&done), done, permit }
    }
}

/// Runs a transaction that writes nothing on the view.
pub(super) async fn read_txn(view: &View, txn: Txn) -> Result<TxnReply, Error> {
    let revision = view.revision();
    if let Some(done) = view.txn_read(&txn, Budget::of(SHORT_READ_BYTES))? {
        let permit = memory::SHORT.try_take(COPIES_IN_MEMORY * txn_bytes(&done)).ok_or(Error::TooManyRequests)?;
        return Ok(TxnReply { revision, done, permit: Some(permit), is_slow_to_encode: false });
    }
    // The size of the answer is unknown until it was read, so reserve memory for the largest one.
    let room = memory::LONG.take(READ_COST_MAX.min(memory::LONG.bytes_max())).await?;
    let done = read_offloaded(view, move |view| view.txn_read(&txn, Budget::of(READ_COST_MAX))).await??;
    let done = done.ok_or(Error::ReadsTooMuch)?;
    drop(room);
    let permit = memory::LONG.take(COPIES_IN_MEMORY * txn_bytes(&done)).await?;
    Ok(TxnReply { revision, done, permit: Some(permit), is_slow_to_encode: true })
}

impl WholeRange {
    /// An answer that is large unless it has a single value.
    pub(super) fn held(revision: Revision, found: Found, permit: Option<MemoryPermit>) -> Self {
        let is_slow_to_encode = found.kvs.len() > 1; // a single value is quick to encode, whatever its size
        Self { revision, found, permit, is_slow_to_encode }
    }

    /// An answer that was received from another node.
    pub fn received(revision: Revision, found: Found) -> Self {
        if are_slow_to_encode(&found.kvs) {
            Self::held(revision, found, None)
        } else {
            Self { revision, found, ..Self::default() }
        }
    }
}

/// Whether encoding these keys takes so long that another thread should do it.
#[must_use]
pub fn are_slow_to_encode(kvs: &[KeyValue]) -> bool {
    kvs.len() > SHORT_LEN_MAX || kvs.len() > 1 && kvs_bytes(kvs) > SHORT_READ_BYTES
}

/// The same for the result of a transaction.
pub(super) fn is_txn_slow_to_encode(done: &TxnDone) -> bool {
    txn_bytes(done) > SHORT_READ_BYTES
}

fn txn_bytes(done: &TxnDone) -> usize {
    let bytes = |answer: &OpDone| match answer {
        OpDone::Range(found) => kvs_bytes(&found.kvs),
        OpDone::Txn(done) => txn_bytes(done),
        OpDone::Put(previous) => kvs_bytes(previous.as_slice()),
        OpDone::Delete(_, previous) => kvs_bytes(previous),
    };
    done.answers.iter().map(bytes).sum()
}

fn kvs_bytes(kvs: &[KeyValue]) -> usize {
    kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum()
}

/// The largest page that a request may ask for.
const PAGE_BYTES_MAX: usize = 4 << 20;

/// Reads the first keys of a range, up to about `bytes_max` bytes.
pub(super) async fn read_page(view: &View, range: Range, bytes_max: usize) -> Result<WholeRange, Error> {
    let (revision, bytes_max) = (view.revision(), bytes_max.min(PAGE_BYTES_MAX));
    let keys_max = usize::try_from(range.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
    let permit = memory::SHORT.take(COPIES_IN_MEMORY * bytes_max).await?;
    let found = read_offloaded(view, move |view| piece(view, &range, keys_max, bytes_max)).await??;
    Ok(WholeRange { revision, found, permit: Some(permit), is_slow_to_encode: false })
}

/// Runs `read` on another thread.
pub(super) async fn read_offloaded<T: Send + 'static>(
    view: &View,
    read: impl FnOnce(&View) -> T + Send + 'static,
) -> Result<T, Error> {
    let view = view.clone();
    offload(move || read(&view)).await
}
