//! The header `quorate-fence` names the lock that protects a write. Once the lock is lost, the write is refused.
//!
//! The header is `FENCE@KEY`, as `POST /v1/locks/...` answers. A header cannot contain every character, so the key may be percent-encoded.
//! If a key contains `%` itself, `50%25/1f` can mean two keys; then it means the one that was created at the revision `FENCE`.

use http::HeaderMap;
use percent_encoding::percent_decode;
use quorate_kv::{Range, Revision, Span};

use super::kv::found;
use crate::refusal::{Code, Refused};
use crate::service::Services;
use quorate_node::parse::{self, Fence};

/// The name of the header.
pub(super) const FENCE: &str = "quorate-fence";

/// The lock that a request names, if it names one.
pub(super) async fn fence(services: &Services, headers: &HeaderMap) -> Result<Option<Fence>, Refused> {
    let Some(value) = headers.get(FENCE) else { return Ok(None) };
    let decoded = parse::fence(&percent_decode(value.as_bytes()).decode_utf8_lossy()).map_err(Refused::bad_request)?;
    match parse::fence(&String::from_utf8_lossy(value.as_bytes())) {
        Ok(written) if written != decoded && was_created(services, &written).await? => Ok(Some(written)),
        _ => Ok(Some(decoded)),
    }
}

/// Whether the key was created at the revision of the fence. This reads the key as of that revision: a client may send a write again after
/// it gave the lock back, and that has to be the same write.
async fn was_created(services: &Services, fence: &Fence) -> Result<bool, Refused> {
    let look = |revision| Range { revision, keys_only: true, ..Range::of(Span::Key(fence.key.clone())) };
    let there = match found(services, look(fence.created)).await {
        Err(Refused(Code::Compacted, _)) => found(services, look(Revision(0))).await, // that revision is compacted
        there => there,
    };
    match there {
        Ok((_, found)) => Ok(found.kvs.iter().any(|kv| kv.create_revision == fence.created)),
        // The revision or its history does not exist here, so the write will be refused.
        Err(Refused(code, _)) if code.is_lasting() => Ok(false),
        Err(refused) => Err(refused),
    }
}
