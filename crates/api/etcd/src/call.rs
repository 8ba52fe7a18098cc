//! The options of a call, which a client sends in gRPC's metadata.

use bytes::Bytes;
use quorate_etcd_messages::metadata::{HAS_LEADER, OPERATION_ID};
use quorate_kv::once::check_id;
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Request};

use super::previous;
use quorate_frontend::auth::Caller;
use quorate_frontend::{Call, Error, Frontend};

/// Reads the options of a call from its metadata.
///
/// # Errors
/// When the operation id is empty or too long, or the request has metadata that only nodes of the previous release may send.
pub(super) fn of(frontend: &Frontend, metadata: &MetadataMap) -> Result<Call, Error> {
    let mut call = Call { requires_leader: requires_leader(metadata), ..previous::call(frontend, metadata)? };
    if let Some(id) = metadata.get(OPERATION_ID) {
        check_id(id.as_bytes())?;
        call.operation_id = Some(Bytes::copy_from_slice(id.as_bytes()));
    }
    Ok(call)
}

/// The options of a call together with its caller, for a request whose permissions the frontend checks.
///
/// # Errors
/// As for [`of`].
pub(super) fn with_caller<T>(frontend: &Frontend, request: &Request<T>) -> Result<Call, Error> {
    with_caller_in(frontend, request.metadata(), request.extensions())
}

/// Not generic, so that it is compiled once for all types of messages.
fn with_caller_in(frontend: &Frontend, metadata: &MetadataMap, extensions: &Extensions) -> Result<Call, Error> {
    Ok(Call { caller: caller_in(metadata, extensions), ..of(frontend, metadata)? })
}

/// Who sent a request. The JSON gateway says so in an extension.
pub(super) fn caller<T>(request: &Request<T>) -> Caller {
    caller_in(request.metadata(), request.extensions())
}

fn caller_in(metadata: &MetadataMap, extensions: &Extensions) -> Caller {
    extensions.get().cloned().unwrap_or_else(|| Caller::of(metadata.as_ref(), extensions.get()))
}

/// Whether the client wants an error when there is no leader.
pub(super) fn requires_leader(metadata: &MetadataMap) -> bool {
    metadata.get(HAS_LEADER).is_some_and(|wanted| wanted.as_bytes() == b"true")
}
