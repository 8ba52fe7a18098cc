//! `/v1`: Quorate's own API, for shells and for languages that have no client for etcd.
//!
//! `routes` lists all requests. `openapi.json` describes each of them for people and programs. The API serves this file, and tests compare
//! it with the table and with a running node.
//!
//! | requests | answered by |
//! |----------|-------------|
//! | keys and transactions | `kv`, and `writes` for changes |
//! | names of keys, and the history of one | `keys` |
//! | leases | `leases` |
//! | changes, as a stream | `watch` |
//! | locks | `locks` |
//! | versions of a base, and the details that belong to each | `versions` |
//! | nodes and chains | `nodes`, `chains`, and `admin` for changes |
//! | how all nodes are, their alarms, and their figures of the last minutes | `status`, `alarms`, `figures` |
//! | what the cluster has decided and noticed | `events` |
//! | several of these lists, as one stream | `stream` |
//! | live traces: which step happened before which | `traces` |
//! | tickets, and the CA of the nodes | `trust` |
//! | keyspaces | `keyspaces`, and `rebalance` for where the cluster puts them |
//! | services and their targets, for proxies | `services` |
//! | the machines and flows of JLB | `jlb` |
//! | proxies, and live figures of services | `proxies` |
//! | settings of keyspaces and of the cluster | `settings` |
//! | how much this node logs | `log_level` |
//! | state machines, executions and activities | `workflows` |
//! | branches of two-phase commit that need a person | `commits` |
//! | users, logins, access keys, and who the caller is | `users` |
//! | roles, their permissions and grants | `roles` |
//! | the audit logs of all nodes | `audit` |
//! | scheduled backups and snapshots | `backups` |
//! | a debug bundle | `bundle` |
//!
//! `permission` says who may send each request. `questions` lists what a node asks the others for an answer about all nodes.
//! [`dev`] has the requests that exist only in `quorate dev`.

mod admin;
mod alarms;
mod audit;
mod backups;
mod bundle;
mod chains;
mod commits;
pub mod dev;
mod download;
mod error;
mod events;
mod fence;
mod figures;
mod jlb;
mod keys;
mod keyspaces;
mod kv;
mod leases;
mod locks;
mod log_level;
mod nodes;
mod page;
mod permission;
mod proxies;
mod questions;
mod rebalance;
mod request;
mod roles;
mod routes;
mod services;
mod settings;
mod status;
mod stream;
mod stream_places;
mod time;
mod traces;
mod trust;
mod users;
mod versions;
mod watch;
mod workflows;
mod writes;

use std::pin::pin;

use http::request::Parts;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use quorate_control::swami::Command;
use quorate_control::swami::placement::PlacementCommand;
use quorate_fleet_catalog::change::Change;
use quorate_frontend::auth::Action;
use quorate_model::Feature;
use quorate_model::NodeId;
use tonic::body::Body;

use super::pages::{JSON, response};
use super::request_log::Asked;
use super::service::Services;
pub use super::survey::SilentNode;
pub use admin::{Copies, Head, Length};
pub use alarms::{AlarmList, AlarmName, AlarmRow, ListedAlarm, PATH as ALARMS_PATH};
pub use audit::{AuditPage, AuditRow, PATH as AUDIT_PATH};
pub use backups::{
    BackupList, PATH as BACKUPS_PATH, SCHEDULES_PATH as BACKUP_SCHEDULES_PATH, ScheduleList, ScheduleRow,
};
pub use bundle::{MANIFEST as BUNDLE_MANIFEST, Manifest, Missing, PATH as BUNDLE_PATH, bundle_name};
pub use chains::{
    ChainList, ChainRow, MemberRow, OwnRow, PATH as CHAINS_PATH, PictureRows, RegisteredRow, UnfitRow, VotersRow,
};
pub use commits::{BranchList, PATH as COMMITS_PATH, Resolve, Resolved, ShownBranch};
pub(super) use error::Refused;
pub use events::{EventList, LIMIT_MAX as EVENTS_LIMIT_MAX, PATH as EVENTS_PATH};
use fence::FENCE;
pub use keys::{HISTORY_PATH, KEYS_PATH};
pub use keyspaces::{KeyspaceList, KeyspaceRow, KeyspaceWish, PATH as KEYSPACES_PATH, Places, Revision, Shards};
pub use leases::{GrantedLease, LeasePage, LeaseRow, LeaseWish, LeasedKey, PATH as LEASES_PATH, ShownLease};
pub use locks::LockPage;
pub use log_level::{LogLevel, NewLogLevel, PATH as LOG_LEVEL_PATH};
pub use nodes::{NodeList, NodeRow, PATH as NODES_PATH, ProfileRow};
pub use questions::respondent;
pub use quorate_node::registration::{Newcomer, NodeAddress, Welcome};
pub use rebalance::{PATH as REBALANCE_PATH, RebalancePlan, ShiftRow, Switch};
pub(super) use request::read_body;
use request::{IDEMPOTENCY_KEY, decoded};
use routes::{DESCRIPTION, ROUTES, Route, parameter};
pub use settings::{NewValue, PATH as SETTINGS_PATH};
pub use status::{CanLose, ChainReport, Chains, Condition, MemberReport, OwnRows, PATH as STATUS_PATH, ZoneLoss};
pub use time::{PATH as TIME_PATH, TimeRow};
pub use traces::{Awaited, PATH as TRACES_PATH, RequestList, TraceList, TraceRow, TraceState, TraceWish};
pub use trust::{AcceptedTicket, CaStatus, NewTicket};
pub use versions::PATH as VERSIONS_PATH;
pub(super) use workflows::REGION;
pub use workflows::shards::{PATH as WORKFLOW_SHARDS_PATH, ShardWish};

/// Answers a request of `/v1`.
pub(crate) async fn respond(services: &Services, request: Request<Incoming>) -> Response<Body> {
    let (head, body) = request.into_parts();
    let method = if head.method == Method::HEAD { &Method::GET } else { &head.method };
    let path = head.uri.path();
    let matched =
        ROUTES.iter().filter(|(_, its, _)| its == method).find_map(|route| Some((route, parameter(route.2, path)?)));
    if let Some((&(route, _, pattern), parameter)) = matched {
        let asked = Asked::new([method.as_str(), pattern], services.client());
        let has_wait =
            head.uri.query().is_some_and(|query| query.split('&').any(|parameter| parameter.starts_with("wait=")));
        let waits = has_wait || route == Route::TakeLock || workflows::waits(route);
        let asked = if waits { asked.waiting() } else { asked };
        let answering = pin!(asked.time(answer(services, route, parameter, &head, Body::new(body))));
        let is_long_poll = (has_wait && method.is_safe()) || route == Route::ExchangeTasks;
        let answered = if is_long_poll {
            services.frontend().stop.ends_wait(answering).await.unwrap_or_else(|stopped| Err(stopped.into()))
        } else {
            answering.await
        };
        return answered
            .inspect_err(|refused| asked.on_refusal(refused.0, &refused.1))
            .unwrap_or_else(Refused::response);
    }
    if let Some(controls) = dev::installed().filter(|_| path.starts_with(dev::PREFIX)) {
        return Box::pin(dev::respond(controls, services, &head, body)).await.unwrap_or_else(Refused::response);
    }
    tracing::debug!(
        cause = "unknown route",
        client = services.client().map(tracing::field::display),
        "a request was refused"
    );
    let matching = ROUTES.iter().filter(|(.., pattern)| parameter(pattern, path).is_some());
    let methods = matching.map(|(_, method, _)| method.as_str()).collect::<Vec<_>>().join(", ");
    if methods.is_empty() {
        let why = format!("there is no {path}: `GET /v1/openapi.json` says what there is");
        return Refused::not_found(why).response();
    }
    let why = format!("{path} takes {methods}, not {method}");
    let mut response = Refused(StatusCode::METHOD_NOT_ALLOWED, why).response();
    let methods = HeaderValue::from_str(&methods).expect("methods are words");
    response.headers_mut().insert(header::ALLOW, methods);
    response
}

async fn answer(
    services: &Services,
    route: Route,
    parameter: &str,
    head: &Parts,
    mut body: Body,
) -> Result<Response<Body>, Refused> {
    let services = &permission::check(services, route, parameter, head, &mut body).await?;
    let frontend = services.frontend();
    let number = || {
        let why = |_| Refused::not_found(format!("`{parameter}` is no number of a node or a keyspace"));
        parameter.parse::<u32>().map_err(why)
    };
    let takes_idempotency_key = matches!(route, Route::PutKey | Route::DeleteKey | Route::DeleteKeys | Route::Txn);
    if !takes_idempotency_key && !head.method.is_safe() && head.headers.contains_key(IDEMPOTENCY_KEY) {
        let why = "`idempotency-key` is for writes under `/v1/kv` and `/v1/txn`: leave it out here";
        return Err(Refused::bad_request(why));
    }
    if !takes_idempotency_key && !head.method.is_safe() && head.headers.contains_key(FENCE) {
        let why =
            format!("`{FENCE}` is for writes under `/v1/kv` and `/v1/txn`: this would be done though the lock is lost");
        return Err(Refused::bad_request(why));
    }
    let answer = match route {
        Route::Describe => DESCRIPTION.to_owned(),
        Route::ListKeys => return kv::list(services, head).await,
        Route::GetKey => return kv::get(services, decoded(parameter), head).await,
        Route::PutKey => return writes::put(services, decoded(parameter), head, body).await,
        Route::DeleteKey => return writes::delete(services, decoded(parameter), head).await,
        Route::DeleteKeys => return writes::delete_range(services, head).await,
        Route::ListNames => return keys::list(services, head).await,
        Route::CountKeys => return keys::count(services, head).await,
        Route::ShowHistory => return keys::history(services, decoded(parameter), head).await,
        Route::ListLeases => leases::list(services, head).await?,
        Route::GrantLease => leases::grant(services, head, body).await?,
        Route::RenewLease => leases::renew(services, parameter, head).await?,
        Route::ShowLease => leases::show(services, parameter, head).await?,
        Route::RevokeLease => leases::revoke(services, parameter, head).await?,
        Route::Txn => return writes::txn(services, head, body).await,
        Route::Watch => return watch::watch(services, head).await,
        Route::ListBases => versions::list(services, head).await?,
        Route::GetVersion => return versions::get(services, decoded(parameter), head).await,
        Route::PutVersion => return versions::put(services, decoded(parameter), head, body).await,
        Route::ForgetVersions => return versions::forget(services, decoded(parameter), head).await,
        Route::ListLocks => return locks::list(services, head).await,
        Route::GetLock => return locks::show(services, &decoded(parameter)).await,
        Route::TakeLock => return locks::take(services, decoded(parameter), body).await,
        Route::RenewLock => return locks::renew(services, &decoded(parameter), head).await,
        Route::ReleaseLock => return locks::release(services, &decoded(parameter), head).await,
        Route::ShowFleet => jlb::status(services, head).await?,
        Route::ShowFlow => jlb::flow(services, parameter, head).await?,
        Route::DrainHost => jlb::drain(services, parameter, head).await?,
        Route::SetHost => jlb::set(services, parameter, head).await?,
        Route::ResetHost => jlb::change(services, Change::Reset, parameter, head).await?,
        Route::UndrainHost => jlb::change(services, Change::Undrain, parameter, head).await?,
        Route::RemoveMachine => jlb::change(services, Change::Remove, parameter, head).await?,
        Route::ReadClock => time::read(),
        Route::ShowStatus => status::show(services, head).await?,
        Route::ShowKeyspaceStatus => status::of_keyspaces(services, head).await?,
        Route::ShowRoundTrips => status::round_trips(services, head).await?,
        Route::ListAlarms => alarms::list(services).await?,
        Route::DisarmAlarms => alarms::disarm(frontend, head).await?,
        Route::ListFigures => figures::list(services, head).await?,
        Route::ListOwnFigures => figures::own(services, head)?,
        Route::Stream => return stream::open(services, head).await,
        Route::ListNodes => nodes::list(frontend).await?,
        Route::Register => admin::register(frontend, admin::read(body).await?).await?,
        Route::Drain => admin::execute(frontend, Command::Drain(NodeId(number()?))).await?,
        Route::Restore => admin::execute(frontend, Command::Restore(NodeId(number()?))).await?,
        Route::Remove => admin::remove(frontend, NodeId(number()?), head).await?,
        Route::ListEvents => events::list(services, head).await?,
        Route::SubmitEvents => events::submit(services, body).await?,
        Route::ListTraces => traces::list(services).await,
        Route::RecordTrace => traces::record(services, admin::read(body).await?).await?,
        Route::ShowTrace => traces::show(services, parameter, head).await?,
        Route::DeleteTrace => traces::delete(services, parameter).await?,
        Route::StopTrace => traces::stop(services, parameter).await?,
        Route::ListTraceRequests => traces::requests(services, parameter, head).await?,
        Route::DrawTrace => traces::diagram(services, parameter, head).await?,
        Route::OrderTraceSteps => traces::order(services, parameter, head).await?,
        Route::AddTicket => trust::add_ticket(frontend, admin::read(body).await?).await?,
        Route::ShowCa => trust::show_ca(frontend).await?,
        Route::RotateCa => trust::rotate_ca(frontend).await?,
        Route::ListChains => chains::list(frontend).await?,
        Route::Lengthen => {
            let Length { length: len } = admin::read(body).await?;
            admin::execute(frontend, Command::SetLength { chain: number()?, len }).await?
        }
        Route::SetCopies => {
            let Copies { least: copies } = admin::read(body).await?;
            admin::reach_level(frontend, Feature::LeastCopies.level(), "a chain has least copies").await?;
            admin::execute(frontend, Command::SetLeastCopies { chain: number()?, copies }).await?
        }
        Route::Lead => {
            let Head { node } = admin::read(body).await?;
            admin::execute(frontend, Command::Lead { chain: number()?, node: NodeId(node) }).await?
        }
        Route::ShowRebalance => rebalance::show(frontend).await?,
        Route::SwitchRebalance => {
            let Switch { on } = admin::read(body).await?;
            rebalance::execute(frontend, PlacementCommand::Switch(on)).await?
        }
        Route::Release => rebalance::execute(frontend, PlacementCommand::Release(parameter.to_owned())).await?,
        Route::ListKeyspaces => keyspaces::list(frontend).await?,
        Route::ShowKeyspace => keyspaces::show(frontend, parameter).await?,
        Route::Create => {
            let wish: KeyspaceWish = admin::read(body).await?;
            services.authorize(Action::CreateKeyspace(&wish.name, &wish.prefix)).await?;
            keyspaces::create(frontend, wish).await?
        }
        Route::Move => {
            let Places { on } = admin::read(body).await?;
            let (name, to) = (parameter.to_owned(), on.into_iter().map(NodeId).collect());
            admin::execute(frontend, Command::Move { name, to }).await?
        }
        Route::Compact => {
            let Revision { revision } = admin::read(body).await?;
            keyspaces::compact(frontend, parameter, revision).await?
        }
        Route::Reshard => {
            let Shards { shards } = admin::read(body).await?;
            keyspaces::reshard(frontend, parameter, shards).await?
        }
        Route::Delete => keyspaces::delete(frontend, parameter.to_owned()).await?,
        Route::ShowSettings => settings::show(frontend).await?,
        Route::SetSetting => settings::set(frontend, parameter, head, admin::read(body).await?).await?,
        Route::UnsetSetting => settings::unset(frontend, parameter, head).await?,
        Route::ShowLogLevel => log_level::show(),
        Route::SetLogLevel => log_level::set(admin::read(body).await?)?,
        Route::UnsetLogLevel => log_level::unset(),
        workflows::routes!() => return Box::pin(workflows::answer(services, route, parameter, head, body)).await,
        Route::ListWorkflowShards => Box::pin(workflows::shards::list(services)).await?,
        Route::AddWorkflowShards => Box::pin(workflows::shards::add(services, admin::read(body).await?)).await?,
        Route::ListCommits => commits::list(frontend).await?,
        Route::ShowCommit => commits::show(frontend, parameter).await?,
        Route::ResolveCommit => commits::resolve(frontend, parameter, admin::read(body).await?).await?,
        Route::ListServices => services::list(services, head).await?,
        Route::ShowService => return services::show(services, parameter, head).await,
        Route::PutService | Route::PatchService | Route::DeleteService => {
            return services::change(services, parameter, head, body).await;
        }
        Route::ListLiveServices => proxies::live_services(services, head).await?,
        Route::ShowLiveService => proxies::live_service(services, parameter, head).await?,
        Route::ListReports => proxies::reports(services, parameter, head).await?,
        Route::ListProxies => proxies::list(services, head).await?,
        Route::PutTarget | Route::PatchTarget | Route::DeleteTarget => {
            return services::change_target(services, parameter, head, body).await;
        }
        Route::WhoAmI => users::who_am_i(services).await?,
        Route::LogIn => users::log_in(services, admin::read(body).await?).await?,
        Route::ShowAuth => users::status(frontend).await?,
        Route::EnableAuth => users::enable(services).await?,
        Route::DisableAuth => users::disable(services).await?,
        Route::ListUsers => users::list(frontend, head).await?,
        Route::CreateUser => users::create(services, admin::read(body).await?).await?,
        Route::ShowUser => users::show(frontend, parameter).await?,
        Route::DeleteUser => users::delete(services, parameter).await?,
        Route::SetPassword => users::set_password(services, parameter, admin::read(body).await?).await?,
        Route::GrantRole => users::grant_role(services, parameter, head).await?,
        Route::RevokeRole => users::revoke_role(services, parameter, head).await?,
        Route::ListRoles => roles::list(frontend, head).await?,
        Route::CreateRole => roles::create(services, admin::read(body).await?).await?,
        Route::ShowRole => roles::show(frontend, parameter).await?,
        Route::DeleteRole => roles::delete(services, parameter).await?,
        Route::AddPermission => roles::add_permission(services, parameter, head).await?,
        Route::RemovePermission => roles::remove_permission(services, parameter, head).await?,
        Route::ListGrants => roles::grants(frontend, parameter).await?,
        Route::AddGrant => roles::add_grant(services, parameter, head).await?,
        Route::RemoveGrant => roles::remove_grant(services, parameter, head).await?,
        Route::ListAccessKeys => users::access_keys(frontend, parameter).await?,
        Route::AddAccessKey => users::add_access_key(services, parameter).await?,
        Route::DeleteAccessKey => users::delete_access_key(services, parameter, head).await?,
        Route::ListAudit => Box::pin(audit::list(services, head)).await?,
        Route::ListBackups => Box::pin(backups::list(services, head)).await?,
        Route::ListBackupSchedules => crate::pages::to_json(&Box::pin(backups::schedules(services)).await),
        Route::SaveSnapshot => return backups::snapshot(services, head).await,
        Route::CollectBundle => return bundle::respond(services),
    };
    Ok(response(StatusCode::OK, JSON, answer))
}
