//! Calls with one request and one answer, from the bytes of the request to the bytes of the answer, in protobuf or in JSON.
//!
//! Only parsing and writing a message know its type. All that is around them, here and in the servers for gRPC and JSON, is therefore
//! compiled once, and not for each of fifty calls.

use bytes::Bytes;
use prost::Message;
use quorate_etcd_messages::decode::{self, Allowance, Undecoded};
use quorate_etcd_messages::rpc::Rpc;
use quorate_frontend::{Error, Pending, offload_message};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tonic::{Response, Status};

use crate::call::{CallContext, SlowToEncode};
use crate::errors::{self, OrStatus};
use crate::{auth, cluster, election, kv, lease, lock, maintenance};

/// How the messages of a call are written.
#[derive(Clone, Copy)]
pub enum Encoding {
    /// As in gRPC.
    Protobuf,
    /// As in the JSON gateway.
    Json,
}

/// Writes an answer, on any thread.
type Writer = Box<dyn FnOnce() -> Result<Vec<u8>, Status> + Send>;

/// Answers a call. The answer keeps the extensions that its handler gave it.
pub fn answer(
    mut cx: CallContext,
    rpc: Rpc,
    request: Bytes,
    encoding: Encoding,
) -> Pending<'static, Response<Vec<u8>>, Status> {
    Box::pin(async move {
        let write = handle(&mut cx, rpc, request, encoding).await?;
        // The mark is taken away, or the finished bytes would queue for another thread again.
        let is_long = cx.response.extensions_mut().remove::<SlowToEncode>().is_some();
        let written = if is_long { offload_message(write).await.or_status()?? } else { write()? };
        Ok(cx.response.map(|()| written))
    })
}

async fn handle(cx: &mut CallContext, rpc: Rpc, request: Bytes, encoding: Encoding) -> Result<Writer, Status> {
    let allowance = Allowance::for_txn(cx.frontend.limits.requests.txn_ops_max());
    macro_rules! unary {
        ($handler:path) => {
            Ok(encoding.writer($handler(cx, encoding.parse_within(request, allowance)?).await?))
        };
    }
    if let Some(checking) = cx.check_login(rpc, &request) {
        checking.await.or_status()?;
    }
    match rpc {
        Rpc::Range => unary!(kv::range),
        Rpc::Put => unary!(kv::put),
        Rpc::DeleteRange => unary!(kv::delete_range),
        Rpc::Txn => unary!(kv::txn),
        Rpc::Compact => unary!(kv::compact),
        Rpc::LeaseGrant => unary!(lease::grant),
        Rpc::LeaseRevoke => unary!(lease::revoke),
        Rpc::LeaseTimeToLive => unary!(lease::time_to_live),
        Rpc::LeaseLeases => unary!(lease::list),
        Rpc::MemberAdd => unary!(cluster::add),
        Rpc::MemberRemove => unary!(cluster::remove),
        Rpc::MemberUpdate => unary!(cluster::update),
        Rpc::MemberList => unary!(cluster::list),
        Rpc::MemberPromote => unary!(cluster::promote),
        Rpc::Alarm => unary!(maintenance::alarm),
        Rpc::Status => unary!(maintenance::status),
        Rpc::Defragment => unary!(maintenance::defragment),
        Rpc::Hash => unary!(maintenance::hash),
        Rpc::HashKv => unary!(maintenance::hash_kv),
        Rpc::MoveLeader => unary!(maintenance::move_leader),
        Rpc::Downgrade => unary!(maintenance::downgrade),
        Rpc::AuthEnable => unary!(auth::enable),
        Rpc::AuthDisable => unary!(auth::disable),
        Rpc::AuthStatus => unary!(auth::status),
        Rpc::Authenticate => unary!(auth::authenticate),
        Rpc::UserAdd => unary!(auth::user_add),
        Rpc::UserGet => unary!(auth::user_get),
        Rpc::UserList => unary!(auth::user_list),
        Rpc::UserDelete => unary!(auth::user_delete),
        Rpc::UserChangePassword => unary!(auth::user_change_password),
        Rpc::UserGrantRole => unary!(auth::user_grant_role),
        Rpc::UserRevokeRole => unary!(auth::user_revoke_role),
        Rpc::RoleAdd => unary!(auth::role_add),
        Rpc::RoleGet => unary!(auth::role_get),
        Rpc::RoleList => unary!(auth::role_list),
        Rpc::RoleDelete => unary!(auth::role_delete),
        Rpc::RoleGrantPermission => unary!(auth::role_grant_permission),
        Rpc::RoleRevokePermission => unary!(auth::role_revoke_permission),
        Rpc::Lock => unary!(lock::lock),
        Rpc::Unlock => unary!(lock::unlock),
        Rpc::Campaign => unary!(election::campaign),
        Rpc::Proclaim => unary!(election::proclaim),
        Rpc::Leader => unary!(election::leader),
        Rpc::Resign => unary!(election::resign),
        // `grpc` and the JSON gateway answer those of these calls that they have.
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
    pub fn parse<M: Message + Default + DeserializeOwned + 'static>(self, request: Bytes) -> Result<M, Status> {
        self.parse_within(request, Allowance::USUAL)
    }

    fn parse_within<M>(self, request: Bytes, allowance: Allowance) -> Result<M, Status>
    where
        M: Message + Default + DeserializeOwned + 'static,
    {
        let decoded = match self {
            Self::Protobuf => decode::protobuf(request),
            Self::Json if request.trim_ascii().is_empty() => Ok(M::default()),
            Self::Json => decode::json(&request, allowance),
        };
        decoded.map_err(|error| self.refusal(error))
    }

    /// What etcd answers to a request that it cannot decode.
    pub fn refusal(self, error: Undecoded) -> Status {
        match (error, self) {
            (Undecoded::TooManyParts(_), _) => errors::status(&Error::TooManyOps),
            (Undecoded::Invalid(why), Self::Protobuf) => Status::internal(why),
            (Undecoded::Invalid(why), Self::Json) => Status::invalid_argument(why),
        }
    }

    fn writer<M: Message + Serialize + 'static>(self, answer: M) -> Writer {
        Box::new(move || match self {
            Self::Protobuf => Ok(answer.encode_to_vec()),
            Self::Json => to_json(&answer),
        })
    }
}

/// Writes an answer as JSON.
pub fn to_json(answer: &impl Serialize) -> Result<Vec<u8>, Status> {
    serde_json::to_vec(answer).map_err(|error| Status::internal(format!("the answer has no JSON form: {error}")))
}
