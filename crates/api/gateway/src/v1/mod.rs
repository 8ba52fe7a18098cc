//! `/v1`: Quorate's own API, for shells and for languages that have no client for etcd.
//!
//! Each module declares its routes, as `route` shows, and translates them for the frontend or another room.
//!
//! | requests | answered by |
//! |----------|-------------|
//! | keys and transactions | `kv`, and `writes` for changes |
//! | names of keys, and the history of one | `keys` |
//! | leases | `leases` |
//! | changes, as a stream | `watch` |
//! | locks | `locks` |
//! | versions of a base, and the details that belong to each | `versions` |
//! | nodes and chains | `nodes`, `chains` |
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
//! `permission` checks who sends a request, and `openapi` describes all routes. `questions` lists what a node asks the others for an answer about all nodes.
//! [`dev`] has the requests that exist only in `quorate dev`.

mod admin;
mod alarms;
mod audit;
mod backups;
mod bundle;
mod chains;
mod commits;
mod content;
pub mod dev;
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
mod openapi;
mod page;
mod parameter;
mod permission;
mod proxies;
mod questions;
mod rebalance;
mod request;
mod roles;
mod route;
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

use http::{HeaderValue, Method, Request, Response, header};
use hyper::body::Incoming;
use tonic::body::Body;

pub use super::bundle::{MANIFEST as BUNDLE_MANIFEST, Manifest, Missing, bundle_name};
pub use super::known::chains::{
    ChainList, ChainRow, MemberRow, OwnRow, PictureRows, RegisteredRow, UnfitRow, VotersRow,
};
pub use super::known::nodes::{NodeList, NodeRow, ProfileRow};
pub use super::refusal::Code;
use super::refusal::Refused;
use super::request_log::Asked;
use super::service::Services;
pub use super::survey::SilentNode;
pub use super::traces::{Awaited, RequestList, TraceRow, TraceState};
pub use alarms::{AlarmList, AlarmName, AlarmRow, ListedAlarm, PATH as ALARMS_PATH};
pub use audit::{AuditPage, AuditRow, PATH as AUDIT_PATH};
pub use backups::{
    BackupList, PATH as BACKUPS_PATH, SCHEDULES_PATH as BACKUP_SCHEDULES_PATH, ScheduleList, ScheduleRow,
};
pub use bundle::PATH as BUNDLE_PATH;
pub use chains::{Copies, Length, NewHead, PATH as CHAINS_PATH};
pub use commits::{BranchList, PATH as COMMITS_PATH, Resolve, Resolved, ShownBranch};
pub use events::{EventList, LIMIT_MAX as EVENTS_LIMIT_MAX, PATH as EVENTS_PATH};
use fence::FENCE;
pub use keys::{HISTORY_PATH, KEYS_PATH};
pub use keyspaces::{KeyspaceList, KeyspaceOptions, KeyspaceRow, PATH as KEYSPACES_PATH, Places, Revision, Shards};
pub use leases::{GrantedLease, LeasePage, LeaseRow, LeasedKey, NewLease, PATH as LEASES_PATH, ShownLease};
pub use locks::LockPage;
pub use log_level::{LogLevel, NewLogLevel, PATH as LOG_LEVEL_PATH};
pub use nodes::PATH as NODES_PATH;
pub use openapi::document as openapi;
use parameter::Position;
pub use questions::respondent;
pub use quorate_node::registration::{Newcomer, NodeAddress, Welcome};
pub use rebalance::{PATH as REBALANCE_PATH, RebalancePlan, ShiftRow, Switch};
pub(super) use request::read_body;
use request::{Head, IDEMPOTENCY_KEY};
use route::{Route, Waits, parameter};
pub use settings::{NewValue, PATH as SETTINGS_PATH};
pub use status::{
    CanLose, ChainReport, Chains, Condition, MachineEnds, MemberReport, OwnRows, PATH as STATUS_PATH, UnservedQueue,
    WorkflowTroubles, ZoneLoss,
};
pub use time::{PATH as TIME_PATH, TimeRow};
pub use traces::{NewTrace, PATH as TRACES_PATH, TraceList};
pub use trust::{AcceptedTicket, CaStatus, NewTicket};
pub use versions::PATH as VERSIONS_PATH;
pub(super) use workflows::REGION;
pub use workflows::shards::{PATH as WORKFLOW_SHARDS_PATH, ShardCount};

const MODULES: &[&[Route]] = &[
    kv::ROUTES,
    writes::ROUTES,
    keys::ROUTES,
    leases::ROUTES,
    watch::ROUTES,
    keyspaces::ROUTES,
    services::ROUTES,
    proxies::ROUTES,
    versions::ROUTES,
    locks::ROUTES,
    jlb::ROUTES,
    time::ROUTES,
    status::ROUTES,
    alarms::ROUTES,
    figures::ROUTES,
    stream::ROUTES,
    nodes::ROUTES,
    events::ROUTES,
    traces::ROUTES,
    trust::ROUTES,
    settings::ROUTES,
    log_level::ROUTES,
    workflows::machines::ROUTES,
    workflows::executions::ROUTES,
    workflows::tasks::ROUTES,
    workflows::policies::ROUTES,
    workflows::triggers::ROUTES,
    workflows::builds::ROUTES,
    workflows::shards::ROUTES,
    commits::ROUTES,
    chains::ROUTES,
    rebalance::ROUTES,
    users::ROUTES,
    roles::ROUTES,
    audit::ROUTES,
    backups::ROUTES,
    bundle::ROUTES,
    openapi::ROUTES,
];

fn all_routes() -> impl Iterator<Item = &'static Route> {
    MODULES.iter().copied().flatten()
}

/// The first route that matches, and what `path` has in place of its braces.
fn find<'p>(method: &str, path: &'p str) -> Option<(&'static Route, &'p str)> {
    all_routes().filter(|route| route.method == method).find_map(|route| Some((route, parameter(route.path, path)?)))
}

/// Answers a request of `/v1`.
pub(crate) async fn respond(services: &Services, request: Request<Incoming>) -> Response<Body> {
    let (parts, body) = request.into_parts();
    let uri = parts.uri.clone();
    let method = if parts.method == Method::HEAD { "GET" } else { parts.method.as_str() };
    if let Some((route, parameter)) = find(method, uri.path()) {
        return serve(services, parameter, &Head { parts, route }, Body::new(body)).await;
    }
    if let Some(controls) = dev::installed().filter(|_| uri.path().starts_with(dev::PREFIX)) {
        return Box::pin(dev::respond(controls, services, &parts, body)).await.unwrap_or_else(Refused::response);
    }
    let client = services.client().map(tracing::field::display);
    tracing::debug!(cause = "unknown route", client, "a request was refused");
    unknown_route(method, uri.path())
}

/// Answers, and logs a request that fails or is slow.
async fn serve(services: &Services, parameter: &str, head: &Head, body: Body) -> Response<Body> {
    let Route { method, path, waits, .. } = *head.route;
    let has_wait = head.uri.query().is_some_and(|query| query.split('&').any(|pair| pair.starts_with("wait=")));
    let asked = Asked::new([method, path], services.client());
    let asked = if has_wait || waits != Waits::IfAsked { asked.waiting() } else { asked };
    let answering = pin!(asked.time(answer(services, parameter, head, body)));
    let answered = if (has_wait && head.method.is_safe()) || waits == Waits::AsLongPoll {
        services.frontend().stop.ends_wait(answering).await.unwrap_or_else(|stopped| Err(stopped.into()))
    } else {
        answering.await
    };
    let answered = answered.map_err(|refused| match refused {
        Refused(Code::OutcomeUnknown, _) if head.method.is_safe() => quorate_frontend::Error::ReadTimedOut.into(),
        refused => refused,
    });
    answered.inspect_err(|Refused(code, why)| asked.on_refusal(code.status(), why)).unwrap_or_else(Refused::response)
}

/// The only way from a client to a route, so that none skips the check of permissions and rates.
async fn answer(services: &Services, parameter: &str, head: &Head, mut body: Body) -> Result<Response<Body>, Refused> {
    let services = &permission::check(services, parameter, head, &mut body).await?;
    let is_ignored = |name| {
        !head.method.is_safe()
            && head.headers.contains_key(name)
            && !head.route.names(Position::Header).any(|known| known == name)
    };
    if is_ignored(IDEMPOTENCY_KEY) {
        let why = "`idempotency-key` is for writes under `/v1/kv` and `/v1/txn`: leave it out here";
        return Err(Refused::bad_request(why));
    }
    if is_ignored(FENCE) {
        let why =
            format!("`{FENCE}` is for writes under `/v1/kv` and `/v1/txn`: this would be done though the lock is lost");
        return Err(Refused::bad_request(why));
    }
    // Other parameters that a route does not know may do no harm, and programs written for earlier releases may send them.
    let is_dry = |pair: &str| pair.split('=').next() == Some("dry_run") && pair != "dry_run=false";
    if !head.method.is_safe()
        && head.uri.query().is_some_and(|query| query.split('&').any(is_dry))
        && !head.route.names(Position::Query).any(|known| known == "dry_run")
    {
        return Err(Refused::bad_request("there is no parameter `dry_run` here: this would really be done"));
    }
    (head.route.run)(services, parameter, head, body).await
}

fn unknown_route(method: &str, path: &str) -> Response<Body> {
    let matching = all_routes().filter(|route| parameter(route.path, path).is_some());
    let methods = matching.map(|route| route.method).collect::<Vec<_>>().join(", ");
    if methods.is_empty() {
        let why = format!("there is no {path}: `GET /v1/openapi.json` says what there is");
        return Refused(Code::NoSuchRoute, why).response();
    }
    let mut response = Refused(Code::MethodNotAllowed, format!("{path} takes {methods}, not {method}")).response();
    let methods = HeaderValue::from_str(&methods).expect("methods are words");
    response.headers_mut().insert(header::ALLOW, methods);
    response
}

/// A `GET` that this node sends to itself. `uri` names a route without braces.
fn own_request(uri: &str) -> Result<Head, Refused> {
    let request = Request::get(uri).body(()).map_err(|error| Refused::bad_request(error.to_string()))?;
    let (parts, ()) = request.into_parts();
    let (route, _) =
        find("GET", parts.uri.path()).ok_or_else(|| Refused(Code::NoSuchRoute, format!("there is no {uri}")))?;
    Ok(Head { parts, route })
}
