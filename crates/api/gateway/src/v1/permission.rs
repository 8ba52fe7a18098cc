//! The sender of a request to `/v1`, and the action of each route. Before a handler runs, both are checked, and the request counts for the rate
//! of its user.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::AUTHORIZATION;
use http::request::Parts;
use http_body_util::Full;
use quorate_control::auth::{Resource, Verb};
use quorate_control::swami::{DEFAULT, called};
use quorate_etcd::rpc::Rpc;
use quorate_frontend::auth::{Action, Caller};
use quorate_frontend::{Error, Frontend};
use quorate_sigv4 as sigv4;
use tonic::body::Body;

use super::Route;
use super::error::Refused;
use super::request::{decoded, read_body};
use crate::service::Services;

/// Checks a request, and returns the services for its sender.
pub(super) async fn check(
    services: &Services,
    route: Route,
    parameter: &str,
    head: &Parts,
    body: &mut Body,
) -> Result<Services, Refused> {
    let frontend = services.frontend();
    if frontend.auth.is_off() {
        return Ok(services.clone());
    }
    let services = services.for_caller(sender(frontend, services.call().caller, head, body).await?);
    let key = decoded(parameter);
    let (name, number) = (String::from_utf8_lossy(&key), parameter.parse::<u32>().ok());
    let (node, keyspace) = (number.unwrap_or(0).to_string(), keyspace_name(frontend, number));
    let action = match route {
        Route::Describe | Route::WhoAmI => Action::Public,
        Route::ReadClock => Action::Use,
        // What else these need depends on their queries, headers and bodies, and is checked once those are parsed.
        Route::ListKeys
        | Route::GetKey
        | Route::PutKey
        | Route::DeleteKey
        | Route::DeleteKeys
        | Route::ListNames
        | Route::CountKeys
        | Route::ShowHistory
        | Route::ListLeases
        | Route::GrantLease
        | Route::RenewLease
        | Route::ShowLease
        | Route::RevokeLease
        | Route::Txn
        | Route::Watch
        | Route::ListBases
        | Route::ListLocks
        | Route::SubmitEvents
        | Route::Create => Action::Use,
        // Services are keys, so the frontend checks each read and write of these.
        Route::ListServices
        | Route::ShowService
        | Route::PutService
        | Route::PatchService
        | Route::DeleteService
        | Route::ListLiveServices
        | Route::ShowLiveService
        | Route::ListReports
        | Route::ListProxies
        | Route::PutTarget
        | Route::PatchTarget
        | Route::DeleteTarget => Action::Use,
        // So is the fleet of JLB.
        Route::ShowFleet
        | Route::ShowFlow
        | Route::DrainHost
        | Route::UndrainHost
        | Route::SetHost
        | Route::ResetHost
        | Route::RemoveMachine => Action::Use,
        Route::GetVersion | Route::GetLock => Action::ReadBelow(&key),
        Route::PutVersion | Route::ForgetVersions | Route::TakeLock | Route::RenewLock | Route::ReleaseLock => {
            Action::ChangeBelow(&key)
        }
        Route::ShowStatus | Route::ShowRoundTrips | Route::ListFigures => Action::List(Resource::Node),
        Route::ShowKeyspaceStatus => Action::List(Resource::Keyspace),
        Route::ListOwnFigures | Route::Stream => Action::Status, // each topic of a stream is checked as its own route
        Route::ListAlarms => Action::Use,
        Route::DisarmAlarms => Action::Administer("Alarm"),
        Route::ListNodes | Route::ListChains | Route::ListEvents | Route::ShowCa => Action::List(Resource::Node),
        Route::ListTraces | Route::ShowTrace | Route::ListTraceRequests | Route::DrawTrace | Route::OrderTraceSteps => {
            Action::List(Resource::Node)
        }
        // A recording takes time and memory on all nodes.
        Route::RecordTrace | Route::StopTrace | Route::DeleteTrace => Action::Diagnose("record traces"),
        Route::Register => Action::Administer("register a node"), // a node sees everything
        Route::AddTicket => Action::Administer("make a ticket"),
        Route::RotateCa => Action::Administer("rotate the CA"),
        Route::Drain | Route::Restore | Route::Remove => Action::On(Verb::Change, Resource::Node, &node),
        Route::Lengthen | Route::SetCopies | Route::Lead => Action::On(Verb::Change, Resource::Keyspace, &keyspace),
        Route::SetSetting | Route::UnsetSetting => Action::Administer("change settings"), // nobody lifts their own quota
        Route::SwitchRebalance => Action::Administer("switch rebalancing"),
        Route::ListKeyspaces | Route::ShowSettings | Route::ShowRebalance => Action::List(Resource::Keyspace),
        Route::ShowKeyspace => Action::On(Verb::See, Resource::Keyspace, called(parameter)),
        Route::Move | Route::Release | Route::Compact | Route::Reshard | Route::Delete => {
            Action::On(Verb::Change, Resource::Keyspace, called(parameter))
        }
        Route::ShowLogLevel => Action::List(Resource::Node),
        Route::SetLogLevel | Route::UnsetLogLevel => Action::Administer("change the log level"),
        super::workflows::routes!() => Action::Use, // the operation behind each checks its grant
        Route::ListWorkflowShards => Action::List(Resource::Keyspace),
        Route::AddWorkflowShards => Action::Administer("add shards for workflows"),
        Route::ListCommits | Route::ShowCommit => Action::Administer("see branches in doubt"), // they show keys and values
        Route::ResolveCommit => Action::Administer("resolve a branch in doubt"),
        Route::LogIn => as_for(Rpc::Authenticate),
        Route::ShowAuth => as_for(Rpc::AuthStatus),
        Route::EnableAuth => as_for(Rpc::AuthEnable),
        Route::DisableAuth => as_for(Rpc::AuthDisable),
        Route::ListUsers => as_for(Rpc::UserList),
        Route::CreateUser => as_for(Rpc::UserAdd),
        Route::DeleteUser => as_for(Rpc::UserDelete),
        Route::SetPassword => as_for(Rpc::UserChangePassword),
        Route::GrantRole => as_for(Rpc::UserGrantRole),
        Route::RevokeRole => as_for(Rpc::UserRevokeRole),
        Route::ListRoles => as_for(Rpc::RoleList),
        Route::CreateRole => as_for(Rpc::RoleAdd),
        Route::DeleteRole => as_for(Rpc::RoleDelete),
        Route::AddPermission => as_for(Rpc::RoleGrantPermission),
        Route::RemovePermission => as_for(Rpc::RoleRevokePermission),
        Route::ShowRole | Route::ListGrants => Action::ShowRole(&name),
        Route::AddGrant | Route::RemoveGrant => Action::Administer("change grants"),
        Route::ShowUser | Route::ListAccessKeys => Action::ShowUser(&name),
        Route::AddAccessKey | Route::DeleteAccessKey => Action::Administer("change access keys"),
        Route::ListAudit => Action::Administer("read the audit log"),
        // The same grant as for the list of nodes, but without its exception for a node that knows no cluster yet.
        Route::ListBackups | Route::ListBackupSchedules => Action::On(Verb::See, Resource::Node, "*"),
        Route::SaveSnapshot => as_for(Rpc::Snapshot),
        Route::CollectBundle => Action::Diagnose("collect a debug bundle"),
    };
    let services = match route {
        Route::RenewLease | Route::RevokeLease | Route::RenewLock | Route::ReleaseLock | Route::Compact => services,
        super::workflows::routes!() => services, // each operation behind these is counted
        _ => services.enter(Some(action))?,
    };
    services.authorize(action).await?;
    Ok(services)
}

/// The action of the call of etcd's API that does the same. So both need the same right, and leave the same line in the audit log.
fn as_for(rpc: Rpc) -> Action<'static> {
    crate::permission::action(rpc).expect("the action of these calls does not depend on their message")
}

/// Besides tokens and certificates, `/v1` takes a password (`curl -u`) or a signature with each request.
pub(super) async fn sender(
    frontend: &Frontend,
    caller: Caller,
    head: &Parts,
    body: &mut Body,
) -> Result<Caller, Refused> {
    let header = head.headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()).unwrap_or_default();
    match header.split_once(' ') {
        Some((sigv4::ALGORITHM, _)) => {
            let bytes = read_body(std::mem::take(body), frontend.limits.request_bytes_max).await?;
            let payload_hash = &sigv4::sha256_hex(&bytes);
            *body = Body::new(Full::new(bytes));
            let request = sigv4::Request { method: &head.method, uri: &head.uri, headers: &head.headers, payload_hash };
            Ok(frontend.auth.verify_signature(&caller, header, &request).await?)
        }
        Some((scheme, encoded)) if scheme.eq_ignore_ascii_case("basic") => {
            let text = STANDARD.decode(encoded).ok().and_then(|bytes| String::from_utf8(bytes).ok());
            let (name, password) = text.as_deref().and_then(|text| text.split_once(':')).unwrap_or_default();
            match frontend.auth.log_in(&caller, name, password.as_bytes()).await {
                Err(Error::AuthNotEnabled) => Ok(caller),
                token => Ok(caller.with_token(token?.as_bytes())),
            }
        }
        _ => Ok(caller),
    }
}

/// The name of the keyspace with this number. An unknown one has the empty name, which only the pattern `*` matches.
fn keyspace_name(frontend: &Frontend, number: Option<u32>) -> String {
    let Some(number) = number else { return String::new() };
    let mounts = frontend.mounts.all();
    let name = mounts.iter().find(|mount| mount.number == number).map(|mount| mount.called());
    name.unwrap_or(if number == 0 { DEFAULT } else { "" }).to_owned()
}
