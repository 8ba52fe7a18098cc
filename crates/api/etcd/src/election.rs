//! The Election service.

use futures_util::StreamExt as _;
use quorate_kv::LeaseId;
use quorate_kv::lock::{Place, queue_of};
use tonic::codegen::BoxStream;

use super::convert::{self, header};
use crate::call::{Answer, CallContext};
use crate::errors::{EtcdError, OrStatus, queue_status};
use quorate_etcd_messages::v3electionpb as pb;
use quorate_frontend::{Frontend, LeaderEvent, Request};

pub async fn campaign(cx: &CallContext, request: pb::CampaignRequest) -> Answer<pb::CampaignResponse> {
    let pb::CampaignRequest { name, lease, value } = request;
    let campaign = Request::Campaign { name: name.clone(), lease: LeaseId(lease), value };
    let (revision, place): (_, Place) = cx.frontend.gate.ask(&cx.call()?, campaign).await.map_err(queue_status)?;
    let leader = pb::LeaderKey { name, key: place.key, rev: convert::wire(place.created.0), lease: place.lease.0 };
    Ok(pb::CampaignResponse { header: cx.header(revision), leader: Some(leader) })
}

pub async fn proclaim(cx: &CallContext, request: pb::ProclaimRequest) -> Answer<pb::ProclaimResponse> {
    let call = cx.call()?;
    let place = place(request.leader.ok_or(EtcdError::MissingLeader)?);
    let revision = cx.frontend.gate.ask(&call, Request::Proclaim(place, request.value)).await.map_err(queue_status)?;
    Ok(pb::ProclaimResponse { header: cx.header(revision) })
}

pub async fn leader(cx: &CallContext, request: pb::LeaderRequest) -> Answer<pb::LeaderResponse> {
    let event = cx.frontend.gate.ask(&cx.call()?, Request::Leader(request.name)).await.map_err(queue_status)?;
    Ok(response(&cx.frontend, event))
}

/// Reports each leader of an election.
pub async fn observe(cx: &CallContext, request: pb::LeaderRequest) -> Answer<BoxStream<pb::LeaderResponse>> {
    let call = cx.call()?;
    let leaders = cx.frontend.elections.observe(&call, request.name).or_status()?;
    let leaders = cx.frontend.leader.required_for(&call, leaders);
    let frontend = cx.frontend.clone();
    Ok(leaders.map(move |event| Ok(response(&frontend, event.map_err(queue_status)?))).boxed())
}

pub async fn resign(cx: &CallContext, request: pb::ResignRequest) -> Answer<pb::ResignResponse> {
    let call = cx.call()?;
    let place = place(request.leader.ok_or(EtcdError::MissingLeader)?);
    let revision = cx.frontend.gate.ask(&call, Request::Resign(place)).await.map_err(queue_status)?;
    Ok(pb::ResignResponse { header: cx.header(revision) })
}

fn response(frontend: &Frontend, LeaderEvent { revision, leader }: LeaderEvent) -> pb::LeaderResponse {
    pb::LeaderResponse { header: Some(header(frontend, revision)), kv: Some(convert::key_value(leader)) }
}

/// The queue place that a client's leader key describes.
pub(super) fn place(leader: pb::LeaderKey) -> Place {
    let pb::LeaderKey { name, key, rev, lease } = leader;
    Place { queue: queue_of(&name), key, created: convert::revision(rev), lease: LeaseId(lease) }
}
