//! The KV service.

use std::sync::Arc;

use crate::errors::{self, OrStatus};
use futures_util::stream;
use prost::Message;
use quorate_kv::{Range, Revision, SortOrder, SortTarget};
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status};

use super::convert::{self, header};
use super::streamed_answer::{Form, StreamedResponse};
use super::{call, previous};
use quorate_etcd_messages::etcdserverpb::{self as pb, kv_server};
use quorate_frontend::{
    Error, Frontend, MemoryPermit, RangeReply, RangeRequest, WholeRange, after, are_slow_to_encode, offload,
};
use quorate_node::keyspace::{InUse, View};

/// The service.
#[derive(Clone, Debug)]
pub struct Kv(pub Frontend);

/// An extension of a request: the client accepts a streamed answer in this form.
#[derive(Clone, Copy, Debug)]
pub struct AcceptsStream(pub Form);

/// An extension of a response: encoding the response takes long, so another thread should do it.
#[derive(Clone, Copy, Debug)]
pub struct SlowToEncode;

#[tonic::async_trait]
impl kv_server::Kv for Kv {
    async fn range(&self, request: Request<pb::RangeRequest>) -> Result<Response<pb::RangeResponse>, Status> {
        let frontend = &self.0;
        let call = call::with_caller(frontend, &request).or_status()?;
        let form = request.extensions().get().map(|AcceptsStream(form)| *form);
        let (page_bytes, shard) = previous::range(frontend, request.metadata());
        let request = request.into_inner();
        let serializable = request.serializable;
        let range = convert::range(request)?;
        let request = RangeRequest { range, serializable, page_bytes, accepts_stream: form.is_some(), shard };
        match (frontend.keys.range(&call, request).await.map_err(Error::of_read).or_status()?, form) {
            (RangeReply::Whole(WholeRange { revision, found, permit, is_slow_to_encode }), _) => {
                Ok(held(convert::found(Some(header(frontend, revision)), found), permit, is_slow_to_encode))
            }
            (RangeReply::Streamed(streamed_range), Some(form)) => {
                let streamed =
                    StreamedResponse::new(header(frontend, streamed_range.outline.revision), streamed_range, form)
                        .or_status()?;
                // A placeholder, which the streamed answer replaces.
                let mut response = Response::new(pb::RangeResponse::default());
                response.extensions_mut().insert(streamed);
                Ok(response)
            }
            (RangeReply::Streamed(_), None) => Err(errors::status(&Error::UnexpectedReply)), // the request accepted none
        }
    }

    type RangeStreamStream = BoxStream<pb::RangeStreamResponse>;

    async fn range_stream(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        let call = call::with_caller(&self.0, &request).or_status()?;
        self.0.leader.check(&call).or_status()?;
        let request = request.into_inner();
        let serializable = request.serializable;
        let range = convert::range(request)?;
        let filtered =
            [range.min_mod_revision, range.max_mod_revision, range.min_create_revision, range.max_create_revision];
        if range.sort_order == SortOrder::Descend || range.sort_target != SortTarget::Key {
            return Err(Status::unimplemented("etcdserver: RangeStream does not support custom sort"));
        }
        if filtered.iter().any(|revision| *revision != Revision(0)) {
            return Err(Status::unimplemented("etcdserver: RangeStream does not support revision filters"));
        }
        let (view, in_use, count) =
            self.0.keys.view_to_walk(&call, &range, serializable).await.map_err(Error::of_read).or_status()?;
        let header = header(&self.0, view.revision());
        let left = (range.limit > 0).then_some(range.limit);
        let chunks = RangeChunks { header, view: Arc::new(view), range, left, count, done: false, _in_use: in_use };
        Ok(Response::new(chunks.into_stream()))
    }

    async fn put(&self, request: Request<pb::PutRequest>) -> Result<Response<pb::PutResponse>, Status> {
        if let Some(shard) = previous::shard(&self.0, request.metadata()) {
            return previous::reshard(&self.0, shard, request).await;
        }
        let call = call::with_caller(&self.0, &request).or_status()?;
        let put = convert::put(fits(&self.0, request.into_inner()).or_status()?).or_status()?;
        let (revision, prev_kv, permit) = self.0.keys.put(&call, put).await.or_status()?;
        Ok(held(convert::put_done(Some(header(&self.0, revision)), prev_kv), permit, false))
    }

    async fn delete_range(
        &self,
        request: Request<pb::DeleteRangeRequest>,
    ) -> Result<Response<pb::DeleteRangeResponse>, Status> {
        let call = call::with_caller(&self.0, &request).or_status()?;
        let delete = convert::delete(fits(&self.0, request.into_inner()).or_status()?).or_status()?;
        let (revision, count, prev_kvs, permit) = self.0.keys.delete(&call, delete).await.or_status()?;
        let is_slow_to_encode = are_slow_to_encode(&prev_kvs);
        Ok(held(convert::delete_done(Some(header(&self.0, revision)), count, prev_kvs), permit, is_slow_to_encode))
    }

    async fn txn(&self, request: Request<pb::TxnRequest>) -> Result<Response<pb::TxnResponse>, Status> {
        let call = call::with_caller(&self.0, &request).or_status()?;
        let request = fits(&self.0, request.into_inner()).or_status()?;
        let serializable = !reads(&request).is_empty() && reads(&request).iter().all(|range| range.serializable);
        let txn = convert::txn(request, self.0.limits.txn_ops_max)?;
        let reply = self.0.keys.txn(&call, txn, serializable).await.or_status()?;
        let response = convert::txn_done(header(&self.0, reply.revision), reply.done);
        Ok(held(response, reply.permit, reply.is_slow_to_encode))
    }

    async fn compact(
        &self,
        request: Request<pb::CompactionRequest>,
    ) -> Result<Response<pb::CompactionResponse>, Status> {
        let call = call::with_caller(&self.0, &request).or_status()?;
        // A compacted revision cannot be read once this call returns, even if its bytes have yet to be freed. So there
        // is nothing more to wait for if the request sets `physical`.
        let revision = convert::revision(request.into_inner().revision);
        let revision = self.0.keys.compact(&call, revision).await.or_status()?;
        Ok(Response::new(pb::CompactionResponse { header: Some(header(&self.0, revision)) }))
    }
}

/// Builds a response that holds the memory reserved for it until the client has received it.
pub(super) fn held<T>(message: T, permit: Option<MemoryPermit>, is_slow_to_encode: bool) -> Response<T> {
    let mut response = Response::new(message);
    if let Some(permit) = permit {
        response.extensions_mut().insert(permit);
    }
    if is_slow_to_encode {
        response.extensions_mut().insert(SlowToEncode);
    }
    response
}

/// Refuses a request that is too large for the log.
fn fits<M: Message>(frontend: &Frontend, request: M) -> Result<M, Error> {
    if request.encoded_len() > frontend.limits.request_bytes_max { Err(Error::RequestTooLarge) } else { Ok(request) }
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
#[derive(Debug)]
struct RangeChunks {
    header: pb::ResponseHeader,
    view: Arc<View>,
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
