//! The Lock service.

use crate::errors::{OrStatus, queue_status};
use quorate_kv::LeaseId;
use tonic::{Request, Response, Status};

use super::convert::header;
use super::{call, previous};
use quorate_etcd_messages::v3lockpb::{self as pb, lock_server};
use quorate_frontend::{Frontend, LockRequest};

/// The service.
#[derive(Clone, Debug)]
pub struct Lock(pub Frontend);

#[tonic::async_trait]
impl lock_server::Lock for Lock {
    async fn lock(&self, request: Request<pb::LockRequest>) -> Result<Response<pb::LockResponse>, Status> {
        let call = call::with_caller(&self.0, &request).or_status()?;
        let claim = previous::claim(&self.0, request.metadata());
        let pb::LockRequest { name, lease } = request.into_inner();
        let wanted = LockRequest::new(name, LeaseId(lease));
        let wanted = if let Some(claim) = claim { claim.of(wanted) } else { wanted };
        let (revision, place) = self.0.locks.lock(&call, wanted).await.map_err(queue_status)?;
        let mut response = Response::new(pb::LockResponse { header: Some(header(&self.0, revision)), key: place.key });
        previous::set_fence(&mut response, place.created);
        Ok(response)
    }

    async fn unlock(&self, request: Request<pb::UnlockRequest>) -> Result<Response<pb::UnlockResponse>, Status> {
        let call = call::with_caller(&self.0, &request).or_status()?;
        let revision = self.0.locks.unlock(&call, request.into_inner().key).await.map_err(queue_status)?;
        Ok(Response::new(pb::UnlockResponse { header: Some(header(&self.0, revision)) }))
    }
}
