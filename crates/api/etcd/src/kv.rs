//! The KV service.

use std::collections::VecDeque;

use crate::call::{Answer, CallContext};
use crate::errors::{self, OrStatus};
use futures_util::stream::{self, Fuse};
use futures_util::{StreamExt as _, TryStreamExt as _};
use prost::Message;
use quorate_kv::{Command, Done, Found, KeyValue};
use tonic::codegen::BoxStream;

use super::convert::{self, header};
use super::streamed_answer::StreamedResponse;
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_frontend::{
    Deleted, Error, MemoryPermit, Pages, RangeReply, RangeRequest, Request, StreamedRange, WholeRange,
    are_slow_to_encode,
};

pub async fn range(cx: &mut CallContext, request: pb::RangeRequest) -> Answer<pb::RangeResponse> {
    let call = cx.call()?;
    let serializable = request.serializable;
    let range = convert::range(request)?;
    let request = RangeRequest { serializable, accepts_stream: cx.streamed_form.is_some(), ..RangeRequest::new(range) };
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
    let call = cx.call()?;
    let serializable = request.serializable;
    let range = convert::range(request)?;
    let request = RangeRequest { serializable, accepts_stream: true, ..RangeRequest::new(range) };
    let (revision, count, more, pages) =
        match cx.frontend.keys.range(&call, request).await.map_err(Error::of_read).or_status()? {
            RangeReply::Streamed(StreamedRange { outline, pages }) => {
                (outline.revision, outline.count, outline.more, pages)
            }
            RangeReply::Whole(WholeRange { revision, found, permit, .. }) => {
                let held = stream::iter(permit).filter_map(async |_: MemoryPermit| None);
                (revision, found.count, found.more, stream::iter([Ok(found.kvs)]).chain(held).boxed())
            }
        };
    let end = convert::found(cx.header(revision), Found { kvs: Vec::new(), count, more });
    Ok(Chunks { pages: pages.fuse(), unsent: VecDeque::new(), end }.into_stream())
}

pub async fn put(cx: &mut CallContext, request: pb::PutRequest) -> Answer<pb::PutResponse> {
    let call = cx.call()?;
    let put = convert::put(fits(cx, request)?).or_status()?;
    let (revision, prev_kv, permit) = cx.frontend.keys.put(&call, put).await.or_status()?;
    cx.hold(permit, false);
    Ok(convert::put_done(cx.header(revision), prev_kv))
}

pub async fn delete_range(cx: &mut CallContext, request: pb::DeleteRangeRequest) -> Answer<pb::DeleteRangeResponse> {
    let call = cx.call()?;
    let delete = convert::delete(fits(cx, request)?).or_status()?;
    let Deleted { revision, count, previous, permit } = cx.frontend.keys.delete(&call, delete).await.or_status()?;
    cx.hold(permit, are_slow_to_encode(&previous));
    Ok(convert::delete_done(cx.header(revision), count, previous))
}

pub async fn txn(cx: &mut CallContext, request: pb::TxnRequest) -> Answer<pb::TxnResponse> {
    let call = cx.call()?;
    let request = fits(cx, request)?;
    let serializable = !reads(&request).is_empty() && reads(&request).iter().all(|range| range.serializable);
    let txn = convert::txn(request, cx.frontend.limits.requests.txn_ops_max())?;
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
    let is_too_large = request.encoded_len() > cx.frontend.limits.requests.bytes_max();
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

/// The answer to a range, cut into the messages of a stream.
struct Chunks {
    pages: Fuse<Pages>,
    /// The keys of the pages that were read.
    unsent: VecDeque<KeyValue>,
    /// What the last chunk has besides its keys: the header, the count, and whether there are more keys.
    end: pb::RangeResponse,
}

/// The size of a chunk: at most this many keys, and about this many bytes.
const CHUNK_KEYS: usize = 512;
const CHUNK_BYTES: usize = 256 << 10;

impl Chunks {
    fn into_stream(self) -> BoxStream<pb::RangeStreamResponse> {
        Box::pin(stream::try_unfold(Some(self), async |chunks| match chunks {
            Some(chunks) => chunks.next().await.map(Some).map_err(Error::of_read).or_status(),
            None => Ok(None),
        }))
    }

    /// The next chunk, and the rest if there is one.
    async fn next(mut self) -> Result<(pb::RangeStreamResponse, Option<Self>), Error> {
        let (mut kvs, mut bytes) = (Vec::new(), 0);
        while kvs.len() < CHUNK_KEYS && bytes < CHUNK_BYTES && self.has_more().await? {
            let kv = self.unsent.pop_front().expect("there are more");
            bytes += kv.key.len() + kv.value.len();
            kvs.push(convert::key_value(kv));
        }
        let (response, rest) = if self.has_more().await? { (Default::default(), Some(self)) } else { (self.end, None) };
        Ok((pb::RangeStreamResponse { range_response: Some(pb::RangeResponse { kvs, ..response }) }, rest))
    }

    async fn has_more(&mut self) -> Result<bool, Error> {
        while self.unsent.is_empty()
            && let Some(page) = self.pages.try_next().await?
        {
            self.unsent = page.into();
        }
        Ok(!self.unsent.is_empty())
    }
}
