//! The Lock service.

use crate::call::{Answer, CallContext};
use crate::errors::queue_status;
use quorate_kv::LeaseId;
use quorate_kv::lock::Place;

use quorate_etcd_messages::v3lockpb as pb;
use quorate_frontend::{LockRequest, Request};

pub async fn lock(cx: &CallContext, request: pb::LockRequest) -> Answer<pb::LockResponse> {
    let wanted = LockRequest::new(request.name, LeaseId(request.lease));
    let (revision, place): (_, Place) =
        cx.frontend.gate.ask(&cx.call()?, Request::Lock(wanted)).await.map_err(queue_status)?;
    Ok(pb::LockResponse { header: cx.header(revision), key: place.key })
}

pub async fn unlock(cx: &CallContext, request: pb::UnlockRequest) -> Answer<pb::UnlockResponse> {
    let revision = cx.frontend.gate.ask(&cx.call()?, Request::Unlock(request.key)).await.map_err(queue_status)?;
    Ok(pb::UnlockResponse { header: cx.header(revision) })
}
