//! gRPC's health check: a node reports that it serves while there is a leader.

use tonic::{Request, Response, Status};

use crate::errors::OrStatus;
use quorate_etcd_messages::health::health_check_response::ServingStatus;
use quorate_etcd_messages::health::{HealthCheckRequest, HealthCheckResponse, health_server};
use quorate_frontend::{Answers, Frontend};

/// The Health service.
#[derive(Clone, Debug)]
pub struct Health(pub Frontend);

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

#[tonic::async_trait]
impl health_server::Health for Health {
    async fn check(&self, request: Request<HealthCheckRequest>) -> Result<Response<HealthCheckResponse>, Status> {
        if !SERVICES.contains(&request.get_ref().service.as_str()) {
            return Err(Status::not_found("unknown service"));
        }
        Ok(Response::new(answer(self.0.leader.has_leader())))
    }

    type WatchStream = Answers<HealthCheckResponse, Status>;

    async fn watch(&self, request: Request<HealthCheckRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let known = SERVICES.contains(&request.get_ref().service.as_str());
        let mut leadership = self.0.leader.changes();
        Ok(Response::new(Answers::of(|sender| async move {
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
        })))
    }
}
