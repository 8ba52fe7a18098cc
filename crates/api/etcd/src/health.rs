//! gRPC's health check: a node reports that it serves while there is a leader.

use tonic::Status;

use crate::call::{Answer, CallContext};
use crate::errors::OrStatus;
use quorate_etcd_messages::health::health_check_response::ServingStatus;
use quorate_etcd_messages::health::{HealthCheckRequest, HealthCheckResponse};
use quorate_etcd_messages::rpc::Rpc;
use quorate_frontend::Answers;

/// Whether the health of a service can be checked; the empty name is the server as a whole.
fn is_known(service: &str) -> bool {
    service.is_empty() || Rpc::ALL.iter().any(|rpc| rpc.names().0 == service)
}

fn answer(serving: bool) -> HealthCheckResponse {
    let status = if serving { ServingStatus::Serving } else { ServingStatus::NotServing };
    HealthCheckResponse { status: status as i32 }
}

pub async fn check(cx: &CallContext, request: HealthCheckRequest) -> Answer<HealthCheckResponse> {
    if !is_known(&request.service) {
        return Err(Status::not_found("unknown service"));
    }
    Ok(answer(cx.frontend.leader.has_leader()))
}

pub async fn watch(cx: &CallContext, request: HealthCheckRequest) -> Answer<Answers<HealthCheckResponse, Status>> {
    let known = is_known(&request.service);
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
