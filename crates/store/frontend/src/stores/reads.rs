//! Reads from views of the store. A gateway may share its thread with the event loop of a keyspace, which must renew
//! its leases in time. So every read that may take long runs on another thread.

use bytes::Bytes;
use quorate_kv::budget::{Budget, COST_MAX};
use quorate_kv::{Done, Found, Range, SortTarget, Span, Txn};
use quorate_node::keyspace::{Keyspace, View};

use super::streamed_range::{LONG_BYTES, Measured, piece, sorting_bytes};
use crate::error::{Error, Pending};
use crate::limits::{LONG, MemoryPermit, SHORT, offload, offload_cold};
use crate::request::{RangeReply, TxnReply, WholeRange, kvs_bytes, txn_bytes};

/// A read of no more than this many bytes takes less than a millisecond.
pub(super) const SHORT_READ_BYTES: usize = 256 << 10;
/// A range of up to so many bytes, such as a page of Kubernetes, is read once. A longer one is measured first, and then read again.
const READ_ONCE_BYTES: usize = 2 << 20;

/// How much a transaction that writes nothing may read. It may read more than others, because only one node executes
/// it.
const READ_COST_MAX: usize = 4 * COST_MAX;
/// An answer is in memory twice: as it was read, and as it is encoded.
pub(crate) const COPIES_IN_MEMORY: usize = 2;
/// Answers up to this size are not counted against the memory limit: the call itself takes as much.
pub(super) const FREE_BYTES: usize = 4 << 10;

/// The number of keys in a range.
async fn count_keys(view: &View, range: &Range) -> Result<u64, Error> {
    let counted = Range { count_only: true, ..range.clone() };
    Ok(read_offloaded(view, move |view| view.range(&counted)).await??.count)
}

/// Reads a range from a view of `keyspace`. A large answer is streamed if the client accepts that (`accepts_stream`).
pub(crate) async fn read_range(
    keyspace: &Keyspace,
    view: &View,
    range: Range,
    accepts_stream: bool,
) -> Result<RangeReply, Error> {
    let may_take_long = range.count_only || (!matches!(range.span, Span::Key(_)) && view.is_cold());
    let found = if may_take_long { None } else { view.range_within(&range, SHORT_READ_BYTES)? };
    let Some(found) = found else { return read_long_range(keyspace, view, range, accepts_stream).await };
    let bytes = COPIES_IN_MEMORY * kvs_bytes(&found.kvs);
    let permit = if bytes > FREE_BYTES { SHORT.try_take(bytes) } else { None };
    if bytes > FREE_BYTES && permit.is_none() {
        drop(found); // release the result while this request waits for memory, since others wait for the same memory
        return read_when_memory_is_free(view, range, bytes).await;
    }
    Ok(RangeReply::Whole(WholeRange { revision: view.revision(), found, permit, is_slow_to_encode: false }))
}

fn read_when_memory_is_free(view: &View, range: Range, bytes: usize) -> Pending<'_, RangeReply> {
    Box::pin(async move {
        let permit = Some(SHORT.take(bytes).await?);
        let found = read_offloaded(view, move |view| view.range(&range)).await??;
        Ok(RangeReply::Whole(WholeRange { revision: view.revision(), found, permit, is_slow_to_encode: false }))
    })
}

/// Counts or reads a range on another thread.
fn read_long_range<'a>(
    keyspace: &'a Keyspace,
    view: &'a View,
    range: Range,
    accepts_stream: bool,
) -> Pending<'a, RangeReply> {
    Box::pin(async move {
        let revision = view.revision();
        if range.count_only {
            let found = Found { count: count_keys(view, &range).await?, ..Found::default() };
            return Ok(RangeReply::Whole(WholeRange { revision, found, ..WholeRange::default() }));
        }
        if let Some(whole) = read_once(view, &range).await? {
            return Ok(RangeReply::Whole(whole));
        }
        let room =
            if range.is_sorted() { Some(reserve_for_sorting(view, &range, accepts_stream).await?) } else { None };
        // The other thread holds the memory, since it goes on if the client leaves.
        let (measured, room) = read_offloaded(view, move |view| (Measured::of(view, range), room)).await?;
        let measured = measured?;
        let whole_bytes = COPIES_IN_MEMORY * measured.bytes();
        let is_streamed = accepts_stream && whole_bytes > SHORT_READ_BYTES;
        let bytes = if is_streamed { measured.streaming_bytes } else { whole_bytes };
        let permit = match room {
            Some(room) => room.shrunk_to(bytes),
            None => LONG.take(bytes).await?,
        };
        if is_streamed {
            return Ok(RangeReply::Streamed(measured.begin(permit, keyspace.in_use())));
        }
        offload(move || RangeReply::Whole(WholeRange::held(revision, measured.found(), Some(permit)))).await
    })
}

/// Reads a range in one pass on another thread. `None` if it is too long for that, or if no memory is to spare.
async fn read_once(view: &View, range: &Range) -> Result<Option<WholeRange>, Error> {
    // Until the store has counted its keys, a page also scans all keys after it. That must not hold up the short reads of a cold store.
    let is_short_and_cold = view.is_cold() && !(range.limit > 0 && view.is_counting());
    let (view, range) = (view.clone(), range.clone());
    let read = move || {
        let reserve = |bytes| Some((bytes, SHORT.try_take_spare(COPIES_IN_MEMORY * bytes)?));
        let Some((bytes, room)) = reserve(READ_ONCE_BYTES).or_else(|| reserve(SHORT_READ_BYTES)) else {
            return Ok(None);
        };
        let Some(mut found) = view.range_for(&range, Budget::of(bytes))? else { return Ok(None) };
        if range.keys_only {
            // A key from a disk shares its memory with values.
            found.kvs.iter_mut().for_each(|kv| kv.key = Bytes::copy_from_slice(&kv.key));
        }
        let permit = Some(room.shrunk_to(COPIES_IN_MEMORY * kvs_bytes(&found.kvs) + size_of_val(&found.kvs[..])));
        Ok(Some(WholeRange { permit, ..WholeRange::received(view.revision(), found) }))
    };
    if is_short_and_cold { offload_cold(read).await? } else { offload(read).await? }
}

/// Reserves the memory for sorting a range and for its answer at once, so that no request holds one part while it waits for the other.
async fn reserve_for_sorting(view: &View, range: &Range, accepts_stream: bool) -> Result<MemoryPermit, Error> {
    let keys_only = range.sort_target != SortTarget::Value && (range.keys_only || accepts_stream);
    let held = Range { keys_only, ..range.clone() };
    let bytes = read_offloaded(view, move |view| sorting_bytes(view, &held)).await??;
    LONG.take(if accepts_stream { bytes + LONG_BYTES } else { COPIES_IN_MEMORY * bytes }).await
}

/// The part of the memory reserved for the answer to a command which its result needs.
pub(crate) fn needed_for(done: &Done, permit: MemoryPermit) -> Option<MemoryPermit> {
    let bytes = match done {
        Done::Put(previous) => kvs_bytes(previous.as_slice()),
        Done::Delete(_, previous) => kvs_bytes(previous),
        Done::Txn(done) => txn_bytes(done),
        _ => 0,
    };
    Some(COPIES_IN_MEMORY * bytes).filter(|bytes| *bytes > FREE_BYTES).map(|bytes| permit.shrunk_to(bytes))
}

/// Runs a transaction that writes nothing on the view.
pub(crate) async fn read_txn(view: &View, txn: Txn) -> Result<TxnReply, Error> {
    let revision = view.revision();
    if let Some(done) = view.txn_read(&txn, Budget::of(SHORT_READ_BYTES))? {
        let permit = SHORT.try_take(COPIES_IN_MEMORY * txn_bytes(&done)).ok_or(Error::TooManyRequests)?;
        return Ok(TxnReply { revision, done, permit: Some(permit), is_slow_to_encode: false });
    }
    // The size of the answer is unknown until it was read, so reserve memory for the largest one.
    let room = LONG.take(READ_COST_MAX.min(LONG.bytes_max())).await?;
    let done = read_offloaded(view, move |view| view.txn_read(&txn, Budget::of(READ_COST_MAX))).await??;
    let done = done.ok_or(Error::ReadsTooMuch)?;
    drop(room);
    let permit = LONG.take(COPIES_IN_MEMORY * txn_bytes(&done)).await?;
    Ok(TxnReply { revision, done, permit: Some(permit), is_slow_to_encode: true })
}

/// The largest page that a request may ask for.
const PAGE_BYTES_MAX: usize = 4 << 20;

/// Reads the first keys of a range, up to about `bytes_max` bytes.
pub(crate) fn read_page(view: &View, range: Range, bytes_max: usize) -> Pending<'_, WholeRange> {
    Box::pin(async move {
        let (revision, bytes_max) = (view.revision(), bytes_max.min(PAGE_BYTES_MAX));
        let keys_max = usize::try_from(range.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        let permit = SHORT.take(COPIES_IN_MEMORY * bytes_max).await?;
        let found = read_offloaded(view, move |view| piece(view, &range, keys_max, bytes_max)).await??;
        Ok(WholeRange { revision, found, permit: Some(permit), is_slow_to_encode: false })
    })
}

/// Runs `read` on another thread.
pub(crate) async fn read_offloaded<T: Send + 'static>(
    view: &View,
    read: impl FnOnce(&View) -> T + Send + 'static,
) -> Result<T, Error> {
    let view = view.clone();
    offload(move || read(&view)).await
}
