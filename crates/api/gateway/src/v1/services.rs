//! `/v1/services`: the services that proxies serve, and their targets.
//!
//! They are ordinary keys (`quorate_service_catalog::stored`), and `quorate_service_catalog::change` plans each change. These routes read
//! the keys for it, and run its transaction. Conflicts between services are checked only if the sender may read all of them.

use http::request::Parts;
use http::{HeaderName, Method, Response, StatusCode, header};
use quorate_etcd::decode::Allowance;
use quorate_frontend::offload_message;
use quorate_kv::{LeaseId, Range, Revision, Span, Txn};
use quorate_service_catalog::change::{self, Change, Edit, Rejected, Revisions, StoredKeys};
use quorate_service_catalog::effect::Scope;
use quorate_service_catalog::stored::{Changed, SETTINGS_BYTES_MAX, ServiceList, ServiceRow};
use quorate_service_catalog::{check_name, check_target_address};
use serde_json::Map;
use tonic::body::Body;

use super::error::Refused;
use super::kv::{found, txn_of};
use super::request::{Form, Query, Tags, decoded, read_body, text};
use crate::pages::{JSON, json_response, response, to_json};
use crate::service::Services;

/// How often a change starts again because another one came between its read and its write.
const ATTEMPTS_MAX: usize = 16;

/// Lists all services, or those with a route to one.
pub(super) async fn list(services: &Services, head: &Parts) -> Result<String, Refused> {
    let to = Query::of(head, &["to"])?.get("to").map(|name| text(name));
    let (_, keys) = read_keys(services, change::span_of_all()).await?;
    let encode = move || {
        let is_wanted = |row: &ServiceRow| to.as_ref().is_none_or(|to| has_route_to(row, to));
        to_json(&ServiceList { services: keys.mirror().rows_with_warnings(Scope::Cluster).filter(is_wanted).collect() })
    };
    Ok(offload_message(encode).await?)
}

fn has_route_to(row: &ServiceRow, service: &str) -> bool {
    row.settings["routes"].as_array().into_iter().flatten().any(|route| route["to"] == service)
}

/// Shows one service.
pub(super) async fn show(services: &Services, name: &str, head: &Parts) -> Result<Response<Body>, Refused> {
    Query::of(head, &[])?;
    check_name(name).map_err(Refused::bad_request)?;
    let row = read_row(services, name).await?;
    Ok(tagged(to_json(&row), Revision(row.revision)))
}

/// One service, with its warnings.
pub(super) async fn read_row(services: &Services, name: &str) -> Result<ServiceRow, Refused> {
    let (_, keys) = read_keys(services, change::span_of(name)).await?;
    let mut row = keys.mirror().rows_with_warnings(Scope::Part).next().ok_or_else(|| change::no_service(name))?;
    // What a plain service with a port of its own does depends on no other, and all keys may be many.
    let is_plain = row.settings.get("listen").is_some() && row.settings.get("routes").is_none();
    if !is_plain && let Some(all) = read_all(services).await? {
        let name = name.to_owned();
        let found =
            offload_message(move || all.mirror().rows_with_warnings(Scope::Cluster).find(|row| row.name == name));
        row = found.await?.unwrap_or(row);
    }
    Ok(row)
}

/// Writes, patches or deletes a service.
pub(super) async fn change(
    services: &Services,
    name: &str,
    head: &Parts,
    body: Body,
) -> Result<Response<Body>, Refused> {
    check_name(name).map_err(Refused::bad_request)?;
    let (change, mode) = read_change(head, body, &["if_revision", "dry_run"]).await?;
    commit(services, name, None, &change, mode).await
}

/// Writes, patches or deletes a target. `path` is `SERVICE/targets/ADDRESS`.
pub(super) async fn change_target(
    services: &Services,
    path: &str,
    head: &Parts,
    body: Body,
) -> Result<Response<Body>, Refused> {
    let (name, address) = path.split_once("/targets/").expect("the route has matched");
    let address = text(&decoded(address));
    check_name(name).map_err(Refused::bad_request)?;
    check_target_address(&address).map_err(Refused::bad_request)?;
    let parameters = ["if_revision", "dry_run", "lease"];
    let (change, mode) = read_change(head, body, &parameters[..if head.method == Method::PUT { 3 } else { 2 }]).await?;
    commit(services, name, Some(&address), &change, mode).await
}

/// Whether a change is made, or only checked.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Write,
    DryRun,
}

async fn read_change(head: &Parts, body: Body, parameters: &[&str]) -> Result<(Change, Mode), Refused> {
    let query = Query::of(head, parameters)?;
    let mode = if query.flag("dry_run")? { Mode::DryRun } else { Mode::Write };
    let body = read_body(body, SETTINGS_BYTES_MAX).await?;
    Allowance::USUAL.check_json(&body).map_err(|error| Refused::bad_request(error.to_string()))?;
    let fields = if body.is_empty() { Ok(Map::new()) } else { serde_json::from_slice(&body) };
    let change = Change {
        edit: match head.method {
            Method::DELETE => Edit::Delete,
            Method::PATCH => Edit::Patch,
            _ => Edit::Replace,
        },
        fields: fields.map_err(|error| Refused::bad_request(format!("the body is no JSON object: {error}")))?,
        lease: query.lease()?.unwrap_or(LeaseId(0)),
        if_revision: query.number("if_revision", 0..=i64::MAX)?,
        if_match: revisions_in(head, &header::IF_MATCH)?,
        if_none_match: revisions_in(head, &header::IF_NONE_MATCH)?,
    };
    Ok((change, mode))
}

fn revisions_in(head: &Parts, header: &HeaderName) -> Result<Option<Revisions>, Refused> {
    Ok(Tags::of(&head.headers, header)?.map(|tags| match tags {
        Tags::Any => Revisions::Any,
        Tags::Of(tags) => Revisions::Of(tags.iter().map(|tag| tag.revision).collect()),
    }))
}

pub(super) async fn read_keys(services: &Services, span: Span) -> Result<(Revision, StoredKeys), Refused> {
    let (revision, found) = found(services, Range::of(span)).await?;
    Ok((revision, StoredKeys { kvs: found.kvs }))
}

/// Changes the service `name`, or its target with this address.
async fn commit(
    services: &Services,
    name: &str,
    address: Option<&str>,
    change: &Change,
    mode: Mode,
) -> Result<Response<Body>, Refused> {
    for _ in 0..ATTEMPTS_MAX {
        let (read_at, keys) = read_keys(services, change::span_of(name)).await?;
        let (txn, warnings) = match address {
            Some(address) => (change::plan_target(name, address, change, &keys)?, Vec::new()),
            None => plan_service(services, name, change, &keys).await?,
        };
        let ops_max = services.frontend().limits.txn_ops_max;
        if txn.success.len() > ops_max {
            let why = format!("one request changes at most {} targets: add or remove them in parts", ops_max - 1);
            return Err(Refused::bad_request(why));
        }
        let unchanged = || {
            json_response(StatusCode::OK, &Changed { revision: read_at.0, changed: false, warnings: warnings.clone() })
        };
        if mode == Mode::DryRun {
            txn_of(services, &services.call(), change::dry_run(txn)).await?;
            return Ok(unchanged());
        }
        if txn.success.is_empty() {
            return Ok(unchanged());
        }
        let reply = txn_of(services, &services.call(), txn).await?;
        if reply.done.succeeded {
            return Ok(tagged(
                to_json(&Changed { revision: reply.revision.0, changed: true, warnings }),
                reply.revision,
            ));
        }
    }
    Err(Refused::unavailable("nothing was changed: others change the service all the time. Try again"))
}

/// The transaction of a change, and its warnings.
async fn plan_service(
    services: &Services,
    name: &str,
    change: &Change,
    keys: &StoredKeys,
) -> Result<(Txn, Vec<String>), Refused> {
    let (txn, service) = change::plan_service(name, change, keys)?;
    let warnings = match read_all(services).await? {
        Some(all) => {
            let name = name.to_owned();
            offload_message(move || change::check_among_others(&name, service, &all, Scope::Cluster)).await??
        }
        None => change::check_among_others(name, service, keys, Scope::Part)?,
    };
    Ok((txn, warnings))
}

/// The keys of all services, if the sender may read them.
async fn read_all(services: &Services) -> Result<Option<StoredKeys>, Refused> {
    match read_keys(services, change::span_of_all()).await {
        Ok((_, all)) => Ok(Some(all)),
        Err(Refused(StatusCode::FORBIDDEN, _)) => Ok(None),
        Err(refused) => Err(refused),
    }
}

impl From<Rejected> for Refused {
    fn from(rejected: Rejected) -> Self {
        match rejected {
            Rejected::Invalid(why) => Self::bad_request(why),
            Rejected::Missing(why) => Self::not_found(why),
            Rejected::Conflict(why) => Self::conflict(why),
            Rejected::Outdated(why) => Self(StatusCode::PRECONDITION_FAILED, why),
        }
    }
}

fn tagged(body: String, revision: Revision) -> Response<Body> {
    let mut response = response(StatusCode::OK, JSON, body);
    response.headers_mut().insert(header::ETAG, Form::Raw.tag(revision));
    response
}
