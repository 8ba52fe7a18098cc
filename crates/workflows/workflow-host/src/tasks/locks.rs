//! The field `Lock` of a state: one of the cluster's ordinary locks, so programs and `quorate lock` contend for it, too. Its lease never
//! ends by itself, because the execution outlives every node. The lease's id follows from the holder, so a second call finds the first one's
//! place.

use bytes::Bytes;
use quorate_client::api::{FOR_EVER_MS, Saying};
use quorate_frontend::auth::Action;
use quorate_frontend::{Call, Error, Frontend, LockRequest, Request};
use quorate_herd::LockHolder;
use quorate_kv::lock::{Mode, Place, QueueRequest};
use quorate_kv::{LeaseId, Revision};
use quorate_runtime::clock;
use quorate_states_language::execution::CallFailure;

use super::{call_of, insist};

pub(crate) async fn lock(frontend: &Frontend, holder: LockHolder) -> Result<u64, CallFailure> {
    let (author, lease, name) = (call_of(holder.author.as_deref()), lease_of(&holder), Bytes::from(holder.name));
    let saying = Saying { owner: holder.execution_arn, since_ms: Some(clock::wall_ms()), ..Saying::default() };
    let value = serde_json::to_vec(&saying).expect("plain fields can be written").into();
    let request = LockRequest { value, is_resumable: true, ..LockRequest::new(name.clone(), lease) };
    let take = || async {
        frontend.gate.admit_ahead(&author, &Request::Lock(request.clone())).await?;
        let call = frontend.gate.authorize(&author, Action::ChangeBelow(&name)).await?;
        frontend.gate.answer(&call, Request::GrantLease { id: lease, term_ms: FOR_EVER_MS, prolongs: true }).await?;
        frontend.gate.ask::<(Revision, Place)>(&call, Request::Lock(request.clone())).await
    };
    Ok(insist(take).await?.1.created.0)
}

/// Needs no permission: an author who has lost it must not leave the lock behind.
pub(crate) async fn unlock(frontend: &Frontend, holder: LockHolder) -> Result<(), Error> {
    let (call, lease) = (Call::of_node(), lease_of(&holder));
    // In another keyspace than the default one, the key would outlive its lease for a third of the term.
    let key = QueueRequest::lock(holder.name.as_bytes(), lease, Mode::Exclusive, Bytes::new()).key();
    let is_over = |error: Error| match crate::stores::classified(error.clone()) {
        quorate_herd::Error::Refused(_) => Ok(()), // there is no such lease, or there can be no such lock
        _ => Err(error),
    };
    frontend.gate.answer(&call, Request::Unlock(key)).await.map(drop).or_else(is_over)?;
    frontend.gate.answer(&call, Request::RevokeLease(lease)).await.map(drop).or_else(is_over)
}

fn lease_of(holder: &LockHolder) -> LeaseId {
    LeaseId((holder.id >> 1).max(1).cast_signed())
}
