//! gRPC's health check: a node reports that it serves while there is a leader.

use tonic::Status;

use crate::call::{Answer, CallContext};
use crate::errors::OrStatus;
use quorate_etcd_messages::health::health_check_response::ServingStatus;
use quorate_etcd_messages::health::{HealthCheckRequest, HealthCheckResponse};
use quorate_frontend::Answers;

/// The services whose health can be checked; the empty name is the server as a whole.
const SERVICES: [&str; 10] = [
    "",
    "etcdserverpb.KV",
    "etcdserverpb.Watch",
    "etcdserverpb.Lease",
    "etcdserverpb.Cluster",
    "etcdserverpb.Maintenance",
    "etcdserverpb.Auth",
    "v3lockpb.Lock",
    "v3electionpb.Election",
    "grpc.health.v1.Health",
];

fn answer(serving: bool) -> HealthCheckResponse {
    let status = if serving { ServingStatus::Serving } else { ServingStatus::NotServing };
    HealthCheckResponse { status: status as i32 }
}

pub async fn check(cx: &CallContext, request: HealthCheckRequest) -> Answer<HealthCheckResponse> {
    if !SERVICES.contains(&request.service.as_str()) {
        return Err(Status::not_found("unknown service"));
    }
    Ok(answer(cx.frontend.leader.has_leader()))
}

pub async fn watch(cx: &CallContext, request: HealthCheckRequest) -> Answer<Answers<HealthCheckResponse, Status>> {
    let known = SERVICES.contains(&request.service.as_str());
    let mut leadership = cx.frontend.leader.changes();
    Ok(Answers::of(|sender| async move {
        if !known {
            let status = ServingStatus::ServiceUnknown as i32;
            sender.send(HealthCheckResponse { status }).await.or_status()?;
            // The protocol keeps the stream open, in case the service becomes known.
            return std::future::pending().await;
        }
        loop {
            let serving = leadership.borrow_and_update().is_none();
            sender.send(answer(serving)).await.or_status()?;
            if leadership.changed().await.is_err() {
                return Ok(());
            }
        }
    }))
}
