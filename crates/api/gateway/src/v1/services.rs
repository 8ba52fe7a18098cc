//! `/v1/services`: the services that proxies serve, and their targets.
//!
//! They are ordinary keys (`quorate_service_catalog::stored`), and `quorate_service_catalog::change` plans each change. These routes read
//! the keys for it, and run its transaction. Conflicts between services are checked only if the sender may read all of them.

use http::{HeaderName, Method, header};
use quorate_etcd::decode::Allowance;
use quorate_frontend::offload_message;
use quorate_kv::{LeaseId, Range, Revision, Span, Txn};
use quorate_service_catalog::change::{self, Change, Edit, Rejected, Revisions, StoredKeys};
use quorate_service_catalog::effect::Scope;
use quorate_service_catalog::stored::{Changed, SETTINGS_BYTES_MAX, ServiceList, ServiceRow};
use quorate_service_catalog::{check_name, check_target_address};
use serde_json::Map;

use super::content::{Reply, Sent, Served};
use super::kv::{found, txn_of};
use super::parameter::{Parameter, SERVICE, in_path, query};
use super::permission::Needs;
use super::request::Head;
use super::request::{Form, Query, Tags, decoded, text};
use super::route::routes;
use crate::refusal::{Code, Refused};
use crate::service::Services;
use quorate_service_catalog::{Service, TargetSettings};

/// How often a change starts again because another one came between its read and its write.
const ATTEMPTS_MAX: usize = 16;

const IF_REVISION: Parameter = query("if_revision", "Change it only if it is at this revision; 0: if it does not exist. Otherwise 412. `If-Match` and `If-None-Match` do the \
            same.").number();
const DRY_RUN: Parameter = query("dry_run", "Check the change, and write nothing.").flag();
const ADDRESS: Parameter =
    in_path("address", "`host:port`, or `unix:/path` with its slashes percent-encoded.").example("127.0.0.1:9001");

routes! {
    |services, name, head, body|

    /// List the services that proxies serve.
    listServices: GET "/v1/services" -> ServiceList {
        needs: Needs::Login,
        run: list(services, head),
        parameters: &[query("to", "Only the services with a route to this one.")],
    }

    /// Show a service and its targets.
    ///
    /// Answer: the service. `etag` is the revision of its settings.
    showService: GET "/v1/services/{service}" -> ServiceRow {
        needs: Needs::Login,
        run: show(services, name, head),
        parameters: &[SERVICE],
    }

    /// Create a service, or replace its settings.
    ///
    /// With `targets`, the list replaces all targets that have no lease; without, the targets stay.
    putService: PUT "/v1/services/{service}" (Service) -> Changed {
        needs: Needs::Login,
        run: change(services, name, head, body),
        parameters: &[SERVICE, IF_REVISION, DRY_RUN],
        example: r#"{"listen": ["127.0.0.1:8080"], "policy": "two-choices"}"#,
    }

    /// Change some settings of a service.
    ///
    /// The body is a JSON merge patch (RFC 7396): `null` restores a default.
    patchService: PATCH "/v1/services/{service}" (Service) -> Changed {
        needs: Needs::Login,
        run: change(services, name, head, body),
        parameters: &[SERVICE, IF_REVISION, DRY_RUN],
        example: r#"{"policy": "least-connections"}"#,
    }

    /// Delete a service and its targets.
    ///
    /// Succeeds also if there is none.
    deleteService: DELETE "/v1/services/{service}" -> Changed {
        needs: Needs::Login,
        run: change(services, name, head, body),
        parameters: &[SERVICE, IF_REVISION, DRY_RUN],
    }

    /// Add a target, or replace its settings.
    ///
    /// With `lease`, the target disappears when the lease ends.
    putTarget: PUT "/v1/services/{service}/targets/{address}" (TargetSettings) -> Changed {
        needs: Needs::Login,
        run: change_target(services, name, head, body),
        parameters: &[
            SERVICE,
            ADDRESS,
            IF_REVISION,
            DRY_RUN,
            query("lease", "A lease, in hexadecimal. A target that has no lease cannot get one: 409."),
        ],
        example: r#"{"weight": 3}"#,
    }

    /// Change some settings of a target.
    ///
    /// The body is a JSON merge patch (RFC 7396). The target keeps its lease.
    patchTarget: PATCH "/v1/services/{service}/targets/{address}" (TargetSettings) -> Changed {
        needs: Needs::Login,
        run: change_target(services, name, head, body),
        parameters: &[SERVICE, ADDRESS, IF_REVISION, DRY_RUN],
        example: r#"{"draining": true}"#,
    }

    /// Remove a target.
    ///
    /// Succeeds also if there is none.
    deleteTarget: DELETE "/v1/services/{service}/targets/{address}" -> Changed {
        needs: Needs::Login,
        run: change_target(services, name, head, body),
        parameters: &[SERVICE, ADDRESS, IF_REVISION, DRY_RUN],
    }
}

/// Lists all services, or those with a route to one.
async fn list(services: &Services, head: &Head) -> Served<ServiceList> {
    let to = Query::of(head)?.get("to").map(|name| text(name));
    let (_, keys) = read_keys(services, change::span_of_all()).await?;
    let encode = move || {
        let is_wanted = |row: &ServiceRow| to.as_ref().is_none_or(|to| has_route_to(row, to));
        Reply::of(&ServiceList {
            services: keys.mirror().rows_with_warnings(Scope::Cluster).filter(is_wanted).collect(),
        })
    };
    Ok(offload_message(encode).await?)
}

fn has_route_to(row: &ServiceRow, service: &str) -> bool {
    row.settings["routes"]
        .as_array()
        .into_iter()
        .flatten()
        .any(|route| route["to"] == service || route["split"].get(service).is_some())
}

/// Shows one service.
async fn show(services: &Services, name: &str, head: &Head) -> Served<ServiceRow> {
    Query::of(head)?;
    check_name(name).map_err(Refused::bad_request)?;
    let row = read_row(services, name).await?;
    Ok(Reply::of(&row).tagged(Form::Raw.tag(Revision(row.revision))))
}

/// One service, with its warnings.
pub(super) async fn read_row(services: &Services, name: &str) -> Result<ServiceRow, Refused> {
    let (_, keys) = read_keys(services, change::span_of(name)).await?;
    let mut row = keys.mirror().rows_with_warnings(Scope::Part).next().ok_or_else(|| change::no_service(name))?;
    // What a plain service with a port of its own does depends on no other, and all keys may be many.
    let is_plain =
        ["listen", "hosts"].iter().any(|key| row.settings.get(key).is_some()) && row.settings.get("routes").is_none();
    if !is_plain && let Some(all) = read_all(services).await? {
        let name = name.to_owned();
        let found =
            offload_message(move || all.mirror().rows_with_warnings(Scope::Cluster).find(|row| row.name == name));
        row = found.await?.unwrap_or(row);
    }
    Ok(row)
}

/// Writes, patches or deletes a service.
async fn change<T>(services: &Services, name: &str, head: &Head, body: Sent<T>) -> Served<Changed> {
    check_name(name).map_err(Refused::bad_request)?;
    let (change, mode) = read_change(head, body).await?;
    commit(services, name, None, &change, mode).await
}

/// Writes, patches or deletes a target. `path` is `SERVICE/targets/ADDRESS`.
async fn change_target<T>(services: &Services, path: &str, head: &Head, body: Sent<T>) -> Served<Changed> {
    let (name, address) = path.split_once("/targets/").expect("the route has matched");
    let address = text(&decoded(address));
    check_name(name).map_err(Refused::bad_request)?;
    check_target_address(&address).map_err(Refused::bad_request)?;
    let (change, mode) = read_change(head, body).await?;
    commit(services, name, Some(&address), &change, mode).await
}

/// Whether a change is made, or only checked.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Write,
    DryRun,
}

async fn read_change<T>(head: &Head, body: Sent<T>) -> Result<(Change, Mode), Refused> {
    let query = Query::of(head)?;
    let mode = if query.flag("dry_run")? { Mode::DryRun } else { Mode::Write };
    let body = body.bytes(SETTINGS_BYTES_MAX).await?;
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

fn revisions_in(head: &Head, header: &HeaderName) -> Result<Option<Revisions>, Refused> {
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
) -> Served<Changed> {
    for _ in 0..ATTEMPTS_MAX {
        let (read_at, keys) = read_keys(services, change::span_of(name)).await?;
        let (txn, warnings) = match address {
            Some(address) => (change::plan_target(name, address, change, &keys)?, Vec::new()),
            None => plan_service(services, name, change, &keys).await?,
        };
        let ops_max = services.frontend().limits.requests.txn_ops_max();
        if txn.success.len() > ops_max {
            let why = format!("one request changes at most {} targets: add or remove them in parts", ops_max - 1);
            return Err(Refused::bad_request(why));
        }
        let unchanged = || Reply::of(&Changed { revision: read_at.0, changed: false, warnings: warnings.clone() });
        if mode == Mode::DryRun {
            txn_of(services, &services.call(), change::dry_run(txn)).await?;
            return Ok(unchanged());
        }
        if txn.success.is_empty() {
            return Ok(unchanged());
        }
        let reply = txn_of(services, &services.call(), txn).await?;
        if reply.done.succeeded {
            let changed = Changed { revision: reply.revision.0, changed: true, warnings };
            return Ok(Reply::of(&changed).tagged(Form::Raw.tag(reply.revision)));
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
        Err(Refused(Code::PermissionDenied, _)) => Ok(None),
        Err(refused) => Err(refused),
    }
}

impl From<Rejected> for Refused {
    fn from(rejected: Rejected) -> Self {
        match rejected {
            Rejected::Invalid(why) => Self::bad_request(why),
            Rejected::Missing(why) => Self::not_found(why),
            Rejected::Conflict(why) => Self::conflict(why),
            Rejected::Outdated(why) => Self(Code::PreconditionFailed, why),
        }
    }
}
