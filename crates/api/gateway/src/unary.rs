//! Calls with one request and one answer, from the bytes of the request to the bytes of the answer, in protobuf or in JSON.
//!
//! Only parsing and writing a message know its type. All that is around them, here and in the servers for gRPC and JSON, is therefore
//! compiled once, and not for each of fifty calls.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use prost::Message;
use quorate_etcd::errors::OrStatus;
use quorate_etcd::rpc::Rpc;
use quorate_etcd::{Auth, ClusterService, Election, Kv, Lease, Lock, Maintenance, SlowToEncode};
use quorate_etcd_messages::etcdserverpb::{
    auth_server::Auth as _, cluster_server::Cluster as _, kv_server::Kv as _, lease_server::Lease as _,
    maintenance_server::Maintenance as _,
};
use quorate_etcd_messages::{v3electionpb::election_server::Election as _, v3lockpb::lock_server::Lock as _};
use quorate_frontend::{Frontend, offload_message};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tonic::{Request, Response, Status};

/// How the messages of a call are written.
#[derive(Clone, Copy)]
pub(super) enum Encoding {
    Protobuf,
    Json,
}

/// An answer that is written already, or that another thread is to write because it is long.
enum Answer {
    Written(Vec<u8>),
    Long(Box<dyn FnOnce() -> Result<Vec<u8>, Status> + Send>),
}

/// Answers a call. The answer keeps the extensions that its service gave it.
pub(super) fn answer(
    frontend: Frontend,
    rpc: Rpc,
    request: Request<Bytes>,
    encoding: Encoding,
) -> BoxFuture<'static, Result<Response<Vec<u8>>, Status>> {
    Box::pin(async move {
        let (metadata, answer, extensions) = call_service(frontend, rpc, request, encoding).await?.into_parts();
        let written = match answer {
            Answer::Written(written) => written,
            Answer::Long(write) => offload_message(write).await.or_status()??,
        };
        Ok(Response::from_parts(metadata, written, extensions))
    })
}

async fn call_service(
    frontend: Frontend,
    rpc: Rpc,
    request: Request<Bytes>,
    encoding: Encoding,
) -> Result<Response<Answer>, Status> {
    macro_rules! unary {
        ($service:ident.$method:ident) => {
            encoding.write($service(frontend).$method(encoding.parse(request)?).await?)
        };
    }
    match rpc {
        Rpc::Range => unary!(Kv.range),
        Rpc::Put => unary!(Kv.put),
        Rpc::DeleteRange => unary!(Kv.delete_range),
        Rpc::Txn => unary!(Kv.txn),
        Rpc::Compact => unary!(Kv.compact),
        Rpc::LeaseGrant => unary!(Lease.lease_grant),
        Rpc::LeaseRevoke => unary!(Lease.lease_revoke),
        Rpc::LeaseTimeToLive => unary!(Lease.lease_time_to_live),
        Rpc::LeaseLeases => unary!(Lease.lease_leases),
        Rpc::MemberAdd => unary!(ClusterService.member_add),
        Rpc::MemberRemove => unary!(ClusterService.member_remove),
        Rpc::MemberUpdate => unary!(ClusterService.member_update),
        Rpc::MemberList => unary!(ClusterService.member_list),
        Rpc::MemberPromote => unary!(ClusterService.member_promote),
        Rpc::Alarm => unary!(Maintenance.alarm),
        Rpc::Status => unary!(Maintenance.status),
        Rpc::Defragment => unary!(Maintenance.defragment),
        Rpc::Hash => unary!(Maintenance.hash),
        Rpc::HashKv => unary!(Maintenance.hash_kv),
        Rpc::MoveLeader => unary!(Maintenance.move_leader),
        Rpc::Downgrade => unary!(Maintenance.downgrade),
        Rpc::AuthEnable => unary!(Auth.auth_enable),
        Rpc::AuthDisable => unary!(Auth.auth_disable),
        Rpc::AuthStatus => unary!(Auth.auth_status),
        Rpc::Authenticate => unary!(Auth.authenticate),
        Rpc::UserAdd => unary!(Auth.user_add),
        Rpc::UserGet => unary!(Auth.user_get),
        Rpc::UserList => unary!(Auth.user_list),
        Rpc::UserDelete => unary!(Auth.user_delete),
        Rpc::UserChangePassword => unary!(Auth.user_change_password),
        Rpc::UserGrantRole => unary!(Auth.user_grant_role),
        Rpc::UserRevokeRole => unary!(Auth.user_revoke_role),
        Rpc::RoleAdd => unary!(Auth.role_add),
        Rpc::RoleGet => unary!(Auth.role_get),
        Rpc::RoleList => unary!(Auth.role_list),
        Rpc::RoleDelete => unary!(Auth.role_delete),
        Rpc::RoleGrantPermission => unary!(Auth.role_grant_permission),
        Rpc::RoleRevokePermission => unary!(Auth.role_revoke_permission),
        Rpc::Lock => unary!(Lock.lock),
        Rpc::Unlock => unary!(Lock.unlock),
        Rpc::Campaign => unary!(Election.campaign),
        Rpc::Proclaim => unary!(Election.proclaim),
        Rpc::Leader => unary!(Election.leader),
        Rpc::Resign => unary!(Election.resign),
        // `json` and `grpc` answer those of these calls that they have.
        Rpc::Watch
        | Rpc::LeaseKeepAlive
        | Rpc::Snapshot
        | Rpc::Observe
        | Rpc::RangeStream
        | Rpc::HealthCheck
        | Rpc::HealthWatch => Err(Status::unimplemented("only for gRPC")),
    }
}

impl Encoding {
    /// Parses the message of a request. In JSON, too, an empty body is an empty message.
    pub fn parse<M: Message + Default + DeserializeOwned>(self, request: Request<Bytes>) -> Result<Request<M>, Status> {
        let (metadata, extensions, body) = request.into_parts();
        let message = match self {
            Self::Protobuf => M::decode(body).map_err(|error| Status::internal(error.to_string()))?,
            Self::Json if body.trim_ascii().is_empty() => M::default(),
            Self::Json => from_json(&body).map_err(|error| Status::invalid_argument(error.to_string()))?,
        };
        Ok(Request::from_parts(metadata, extensions, message))
    }

    fn write<M: Message + Serialize + 'static>(self, response: Response<M>) -> Result<Response<Answer>, Status> {
        let (metadata, message, mut extensions) = response.into_parts();
        let write = move || match self {
            Self::Protobuf => Ok(message.encode_to_vec()),
            Self::Json => serde_json::to_vec(&message).map_err(no_json_form),
        };
        // The mark is taken away, or the finished bytes would queue for another thread again.
        let is_long = extensions.remove::<SlowToEncode>().is_some();
        let answer = if is_long { Answer::Long(Box::new(write)) } else { Answer::Written(write()?) };
        Ok(Response::from_parts(metadata, answer, extensions))
    }
}

/// Parses JSON. As in protobuf's JSON mapping, a null field counts as left out. Hardly any request has one, so null fields are removed only
/// when the JSON cannot be parsed with them.
pub(super) fn from_json<M: DeserializeOwned>(json: &[u8]) -> Result<M, serde_json::Error> {
    serde_json::from_slice(json).or_else(|error| {
        let mut value = serde_json::from_slice(json)?;
        if leave_out_nulls(&mut value) { M::deserialize(value) } else { Err(error) }
    })
}

/// Removes all fields that are null, and returns whether there were any. Recursion is bounded, because serde_json reads at most 128 levels.
fn leave_out_nulls(value: &mut Value) -> bool {
    let within = |found, value| leave_out_nulls(value) || found;
    match value {
        Value::Object(fields) => {
            let len = fields.len();
            fields.retain(|_, field| !field.is_null());
            let has_lost = fields.len() < len;
            fields.values_mut().fold(has_lost, within)
        }
        Value::Array(items) => items.iter_mut().fold(false, within),
        _ => false,
    }
}

pub(super) fn no_json_form(error: serde_json::Error) -> Status {
    Status::internal(format!("the answer has no JSON form: {error}"))
}
