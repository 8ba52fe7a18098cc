//! The Election service.

use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use quorate_kv::LeaseId;
use quorate_kv::lock::{Place, queue_of};
use tonic::{Request, Response, Status};

use super::call;
use super::convert::{self, header};
use crate::errors::{EtcdError, OrStatus, queue_status};
use quorate_etcd_messages::v3electionpb::{self as pb, election_server};
use quorate_frontend::{Frontend, LeaderEvent, LeaderRequired};

/// The service.
#[derive(Clone, Debug)]
pub struct Election(pub Frontend);

#[tonic::async_trait]
impl election_server::Election for Election {
    async fn campaign(&self, request: Request<pb::CampaignRequest>) -> Result<Response<pb::CampaignResponse>, Status> {
        let call = call::with_caller(&self.0, &request).or_status()?;
        let pb::CampaignRequest { name, lease, value } = request.into_inner();
        let (revision, place) =
            self.0.elections.campaign(&call, name.clone(), LeaseId(lease), value).await.map_err(queue_status)?;
        let leader = pb::LeaderKey { name, key: place.key, rev: convert::wire(place.created.0), lease: place.lease.0 };
        Ok(Response::new(pb::CampaignResponse { header: Some(header(&self.0, revision)), leader: Some(leader) }))
    }

    async fn proclaim(&self, request: Request<pb::ProclaimRequest>) -> Result<Response<pb::ProclaimResponse>, Status> {
        let call = call::with_caller(&self.0, &request).or_status()?;
        let pb::ProclaimRequest { leader, value } = request.into_inner();
        let place = place(leader.ok_or(EtcdError::MissingLeader)?);
        let revision = self.0.elections.proclaim(&call, place, value).await.map_err(queue_status)?;
        Ok(Response::new(pb::ProclaimResponse { header: Some(header(&self.0, revision)) }))
    }

    async fn leader(&self, request: Request<pb::LeaderRequest>) -> Result<Response<pb::LeaderResponse>, Status> {
        let call = call::with_caller(&self.0, &request).or_status()?;
        let event = self.0.elections.leader(&call, request.into_inner().name).await.map_err(queue_status)?;
        Ok(Response::new(response(&self.0, event)))
    }

    type ObserveStream = BoxStream<'static, Result<pb::LeaderResponse, Status>>;

    async fn observe(&self, request: Request<pb::LeaderRequest>) -> Result<Response<Self::ObserveStream>, Status> {
        let call = call::with_caller(&self.0, &request).or_status()?;
        let leaders = LeaderRequired::new(
            &self.0.leader,
            &call,
            self.0.elections.observe(&call, request.into_inner().name).or_status()?,
        );
        let frontend = self.0.clone();
        Ok(Response::new(leaders.map(move |event| Ok(response(&frontend, event.map_err(queue_status)?))).boxed()))
    }

    async fn resign(&self, request: Request<pb::ResignRequest>) -> Result<Response<pb::ResignResponse>, Status> {
        let call = call::with_caller(&self.0, &request).or_status()?;
        let place = place(request.into_inner().leader.ok_or(EtcdError::MissingLeader)?);
        let revision = self.0.elections.resign(&call, place).await.map_err(queue_status)?;
        Ok(Response::new(pb::ResignResponse { header: Some(header(&self.0, revision)) }))
    }
}

fn response(frontend: &Frontend, LeaderEvent { revision, leader }: LeaderEvent) -> pb::LeaderResponse {
    pb::LeaderResponse { header: Some(header(frontend, revision)), kv: Some(convert::key_value(leader)) }
}

/// The queue place that a client's leader key describes.
pub(super) fn place(leader: pb::LeaderKey) -> Place {
    let pb::LeaderKey { name, key, rev, lease } = leader;
    Place { queue: queue_of(&name), key, created: convert::revision(rev), lease: LeaseId(lease) }
}
