//! Requests between nodes over their client ports, in etcd's messages.
//!
//! Nodes of the previous release forward requests in this way, with additional metadata. While such a node may be in
//! the cluster, this node understands that metadata and sends it. From feature level 2 on, nodes use their node ports
//! (`frontend/route`), and a request with such metadata is refused. To ignore the metadata would be wrong: a node that
//! has not heard of the new level yet would take all keys for those of one shard, or write twice. A node that was removed
//! is refused at the node ports, so it forwards its clients' ordinary requests to the client ports, without metadata.
//!
//! | metadata | meaning |
//! |----------|---------|
//! | `quorate-passed-on` | the keyspace for which the request was forwarded |
//! | `quorate-passed-as` | the operation id that the forwarding node gave to a write |
//! | `quorate-shard` | the one shard that the request is for, and of how many; the value of such a put is a resharder's request |
//! | `quorate-page-bytes` | after how many bytes the answer to a range ends |
//! | `quorate-term-ms` | the term of a lease; an existing lease is extended to at least this term |
//! | `quorate-claim-bin`, `quorate-fence` | the options of a lock request, and the fence in its answer |

mod reserving;
mod send;
pub(crate) mod unparsed;

use crate::call::CallContext;
use crate::errors::OrStatus;
use quorate_kv::Revision;
use quorate_kv::lock::Mode;
use quorate_kv::once::ForwardedId;
use quorate_kv::share::Page;
use quorate_model::Wire;
use serde::{Deserialize, Serialize};
use tonic::Status;
use tonic::metadata::KeyRef;

use quorate_etcd_messages::etcdserverpb as pb;
use quorate_etcd_messages::mvccpb;
use quorate_frontend::{Call, Error, LockRequest, Pending, Reply, Request, ReshardRequest, Shard, TERM_MS_MIN, typed};
pub use send::{error, nodes};

const FORWARDED_FOR: &str = "quorate-passed-on";
const FORWARDED_ID: &str = "quorate-passed-as";
const SHARD: &str = "quorate-shard";
const PAGE_BYTES: &str = "quorate-page-bytes";
const TERM_MS: &str = "quorate-term-ms";
const CLAIM: &str = "quorate-claim-bin";
const FENCE: &str = "quorate-fence";

/// The metadata value `name`, if a node of the previous release may have sent it.
fn metadata_value<T: std::str::FromStr>(cx: &CallContext, name: &str) -> Option<T> {
    if !cx.has_own_metadata {
        return None;
    }
    let value = cx.metadata.get(name).filter(|_| cx.frontend.topology.may_have_previous_release())?;
    value.to_str().ok()?.parse().ok()
}

/// The options of a call that another node may have forwarded.
///
/// # Errors
/// When there is metadata of nodes, and no node of the previous release can be in the cluster.
pub(super) fn call(cx: &CallContext) -> Result<Call, Error> {
    let is_of_nodes = |key: KeyRef<'_>| match key {
        KeyRef::Ascii(key) => [FORWARDED_FOR, FORWARDED_ID, SHARD, PAGE_BYTES, TERM_MS].contains(&key.as_str()),
        KeyRef::Binary(key) => key.as_str() == CLAIM,
    };
    if cx.has_own_metadata && !cx.frontend.topology.may_have_previous_release() && cx.metadata.keys().any(is_of_nodes) {
        return Err(Error::NodesOnly);
    }
    let id = |text: String| {
        let mut numbers = text.split('/').map_while(|number| number.parse().ok());
        Some(ForwardedId { session: numbers.next()?, number: numbers.next()?, finished_below: numbers.next()? }.id())
    };
    Ok(Call {
        operation_id: metadata_value(cx, FORWARDED_ID).and_then(id),
        forwarded_for: metadata_value(cx, FORWARDED_FOR),
        ..Call::default()
    })
}

pub(super) fn shard(cx: &CallContext) -> Option<Shard> {
    let text: String = metadata_value(cx, SHARD)?;
    let (number, count) = text.split_once('/')?;
    Some(Shard { number: number.parse().ok()?, count: count.parse().ok()? })
}

/// After how many bytes the answer to a range ends.
pub(super) fn page_bytes(cx: &CallContext) -> Option<u64> {
    metadata_value(cx, PAGE_BYTES)
}

/// The exact term of a lease, which need not be in whole seconds.
pub(super) fn term_ms(cx: &CallContext) -> Option<i64> {
    metadata_value(cx, TERM_MS).map(|term_ms| i64::max(term_ms, TERM_MS_MIN))
}

/// Answers a put that names a shard: it contains a resharder's request.
pub(super) fn reshard(cx: &CallContext, shard: Shard, request: pb::PutRequest) -> Pending<'_, pb::PutResponse, Status> {
    Box::pin(async move {
        let call = call(cx).or_status()?;
        let wanted = ReshardRequest::from_bytes(request.value).or_status()?;
        let reply = cx.frontend.gate.answer(&call, Request::Reshard(shard, wanted)).await.or_status()?;
        let value = match reply {
            Reply::Resharded(answer) => answer.to_bytes(),
            reply => typed::<_, Page>(reply).or_status()?.to_bytes(),
        };
        let answer = mvccpb::KeyValue { value, ..Default::default() };
        Ok(pb::PutResponse { header: None, prev_kv: Some(answer) })
    })
}

/// The options of a lock request. The field names are part of the encoding.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct EncodedLock {
    is_shared: bool,
    value: String,
    is_within: bool,
    is_named: bool,
    wait_ms: Option<u64>,
}

/// The request with the options that a node of the previous release has sent along.
pub(super) fn with_lock_options(cx: &CallContext, request: LockRequest) -> LockRequest {
    let encoded = cx.metadata.get_bin(CLAIM).filter(|_| cx.frontend.topology.may_have_previous_release());
    let options = encoded.and_then(|encoded| serde_json::from_slice(&encoded.to_bytes().ok()?).ok());
    let Some(EncodedLock { is_shared, value, is_within, is_named, wait_ms }) = options else { return request };
    let mode = if is_shared { Mode::Shared } else { Mode::Exclusive };
    LockRequest { mode, value: value.into(), has_other_locks: is_within, is_resumable: is_named, wait_ms, ..request }
}

/// Adds the lock's fence to the answer.
pub(super) fn set_fence(cx: &mut CallContext, fence: Revision) {
    cx.response.metadata_mut().insert(FENCE, fence.0.into());
}
