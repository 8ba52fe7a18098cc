//! The KV service.

use crate::call::{Answer, CallContext};
use crate::errors::{self, OrStatus};
use futures_util::stream;
use prost::Message;
use quorate_kv::{Command, Done, Range, Revision};
use tonic::Status;
use tonic::codegen::BoxStream;

use super::convert::{self, header};
use super::previous;
use super::streamed_answer::StreamedResponse;
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_frontend::{Error, RangeReply, RangeRequest, Request, WholeRange, after, are_slow_to_encode, offload};
use quorate_node::keyspace::{InUse, View};

pub async fn range(cx: &mut CallContext, request: pb::RangeRequest) -> Answer<pb::RangeResponse> {
    let call = cx.call()?;
    let (page_bytes, shard) = (previous::page_bytes(cx), previous::shard(cx));
    let serializable = request.serializable;
    let range = convert::range(request)?;
    let request = RangeRequest { range, serializable, page_bytes, accepts_stream: cx.streamed_form.is_some(), shard };
    match (cx.frontend.keys.range(&call, request).await.map_err(Error::of_read).or_status()?, cx.streamed_form) {
        (RangeReply::Whole(WholeRange { revision, found, permit, is_slow_to_encode }), _) => {
            cx.hold(permit, is_slow_to_encode);
            Ok(convert::found(cx.header(revision), found))
        }
        (RangeReply::Streamed(streamed), Some(form)) => {
            let header = header(&cx.frontend, streamed.outline.revision);
            cx.response.extensions_mut().insert(StreamedResponse::new(header, streamed, form).or_status()?);
            Ok(pb::RangeResponse::default()) // a placeholder, which the streamed answer replaces
        }
        (RangeReply::Streamed(_), None) => Err(errors::status(&Error::UnexpectedReply)), // the request accepted none
    }
}

pub async fn range_stream(cx: &CallContext, request: pb::RangeRequest) -> Answer<BoxStream<pb::RangeStreamResponse>> {
    let call = cx.call_under_leader()?;
    let serializable = request.serializable;
    let range = convert::range(request)?;
    let filtered =
        [range.min_mod_revision, range.max_mod_revision, range.min_create_revision, range.max_create_revision];
    if range.is_sorted() {
        return Err(Status::unimplemented("etcdserver: RangeStream does not support custom sort"));
    }
    if filtered.iter().any(|revision| *revision != Revision(0)) {
        return Err(Status::unimplemented("etcdserver: RangeStream does not support revision filters"));
    }
    let (view, in_use, count) =
        cx.frontend.keys.view_to_walk(&call, &range, serializable).await.map_err(Error::of_read).or_status()?;
    let header = header(&cx.frontend, view.revision());
    let left = (range.limit > 0).then_some(range.limit);
    let chunks = RangeChunks { header, view, range, left, count, done: false, _in_use: in_use };
    Ok(chunks.into_stream())
}

pub async fn put(cx: &mut CallContext, request: pb::PutRequest) -> Answer<pb::PutResponse> {
    if let Some(shard) = previous::shard(cx) {
        return previous::reshard(cx, shard, request).await;
    }
    let call = cx.call()?;
    let put = convert::put(fits(cx, request)?).or_status()?;
    let (revision, prev_kv, permit) = cx.frontend.keys.put(&call, put).await.or_status()?;
    cx.hold(permit, false);
    Ok(convert::put_done(cx.header(revision), prev_kv))
}

pub async fn delete_range(cx: &mut CallContext, request: pb::DeleteRangeRequest) -> Answer<pb::DeleteRangeResponse> {
    let call = cx.call()?;
    let delete = convert::delete(fits(cx, request)?).or_status()?;
    let (revision, count, prev_kvs, permit) = cx.frontend.keys.delete(&call, delete).await.or_status()?;
    cx.hold(permit, are_slow_to_encode(&prev_kvs));
    Ok(convert::delete_done(cx.header(revision), count, prev_kvs))
}

pub async fn txn(cx: &mut CallContext, request: pb::TxnRequest) -> Answer<pb::TxnResponse> {
    let call = cx.call()?;
    let request = fits(cx, request)?;
    let serializable = !reads(&request).is_empty() && reads(&request).iter().all(|range| range.serializable);
    let txn = convert::txn(request, cx.frontend.limits.txn_ops_max)?;
    let reply = cx.frontend.keys.txn(&call, txn, serializable).await.or_status()?;
    cx.hold(reply.permit, reply.is_slow_to_encode);
    Ok(convert::txn_done(header(&cx.frontend, reply.revision), reply.done))
}

pub async fn compact(cx: &CallContext, request: pb::CompactionRequest) -> Answer<pb::CompactionResponse> {
    // A compacted revision cannot be read once this call returns, even if its bytes have yet to be freed. So there
    // is nothing more to wait for if the request sets `physical`.
    let compact = Request::Change(Command::Compact(convert::revision(request.revision)));
    let (revision, ..): (_, Done, _) = cx.frontend.gate.ask(&cx.call()?, compact).await.or_status()?;
    Ok(pb::CompactionResponse { header: cx.header(revision) })
}

/// Refuses a request that is too large for the log.
fn fits<M: Message>(cx: &CallContext, request: M) -> Answer<M> {
    let is_too_large = request.encoded_len() > cx.frontend.limits.request_bytes_max;
    if is_too_large { Err(errors::status(&Error::RequestTooLarge)) } else { Ok(request) }
}

/// All range requests in a transaction.
fn reads(txn: &pb::TxnRequest) -> Vec<&pb::RangeRequest> {
    use pb::request_op::Request;
    let mut found = Vec::new();
    for op in txn.success.iter().chain(&txn.failure) {
        match &op.request {
            Some(Request::RequestRange(range)) => found.push(range),
            Some(Request::RequestTxn(txn)) => found.extend(reads(txn)),
            Some(Request::RequestPut(_) | Request::RequestDeleteRange(_)) | None => {}
        }
    }
    found
}

/// A range that is sent in chunks, all from one view. The last chunk has the header, the count, and whether there are
/// more keys.
struct RangeChunks {
    header: pb::ResponseHeader,
    view: View,
    range: Range,
    /// How many keys the limit still allows; `None` without a limit.
    left: Option<u64>,
    count: u64,
    done: bool,
    _in_use: InUse,
}

/// The size of a chunk: at most this many keys, and about this many bytes.
const CHUNK_KEYS: u64 = 512;
const CHUNK_BYTES: usize = 256 << 10;

impl RangeChunks {
    fn chunk(&mut self) -> Result<pb::RangeStreamResponse, Error> {
        let keys_max = self.left.map_or(CHUNK_KEYS, |left| left.min(CHUNK_KEYS));
        let found = quorate_frontend::piece(&self.view, &self.range, keys_max as usize, CHUNK_BYTES)?;
        let taken = found.kvs.len() as u64;
        self.left = self.left.map(|left| left - taken);
        self.done = !found.more || self.left == Some(0);
        let more = self.done && found.more;
        if let Some(last) = found.kvs.last() {
            self.range.span = after(&self.range.span, &last.key);
        }
        let mut response = convert::found(None, found);
        (response.count, response.more) = if self.done { (convert::wire(self.count), more) } else { (0, false) };
        response.header = self.done.then_some(self.header);
        Ok(pb::RangeStreamResponse { range_response: Some(response) })
    }

    /// Reads each chunk on another thread: at an old revision, one chunk may have to skip any number of newer keys.
    fn into_stream(self) -> BoxStream<pb::RangeStreamResponse> {
        Box::pin(stream::try_unfold(self, |mut chunks| async move {
            if chunks.done {
                return Ok(None);
            }
            offload(move || Ok(Some((chunks.chunk()?, chunks)))).await.flatten().or_status()
        }))
    }
}
