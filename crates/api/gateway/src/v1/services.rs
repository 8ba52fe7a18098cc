//! `/v1/services`: the services that proxies serve, and their targets.
//!
//! They are ordinary keys (`quorate_service_catalog::stored`). What these routes add to `/v1/kv` is validation: a change reads the keys, checks
//! the result, and writes it in a transaction that fails if the keys have changed meanwhile. Then the change starts again.
//!
//! Conflicts between services, such as two on one port, are checked only if the sender may read all services, and not under that
//! transaction. A proxy finds those that slip through, and reports them.

use std::collections::BTreeSet;

use bytes::Bytes;
use http::request::Parts;
use http::{Method, Response, StatusCode, header};
use quorate_frontend::compare_and_set::revision;
use quorate_kv::{Compare, Comparison, Delete, KeyValue, LeaseId, Op, Operand, Put, Range, Revision, Span, Txn};
use quorate_node::parse;
use quorate_service_catalog::stored::{
    self, Changed, Mirror, SERVICES_PREFIX, SETTINGS_BYTES_MAX, ServiceList, service_prefix, settings_key, target_key,
};
use quorate_service_catalog::{SERVICES_MAX, Service, TARGETS_MAX, Target, check_name, split_address};
use serde::Serialize;
use serde_json::{Map, Value};
use tonic::body::Body;

use super::error::Refused;
use super::kv::{found, txn_of};
use super::request::{Form, Query, Tags, decoded, read_body};
use crate::pages::{JSON, response};
use crate::service::Services;

/// How often a change starts again because another one came between its read and its write.
const ATTEMPTS_MAX: usize = 16;
/// How deep the tables of settings go.
const REMOVAL_DEPTH_MAX: usize = 2;

/// Lists all services.
pub(super) async fn list(services: &Services, head: &Parts) -> Result<String, Refused> {
    Query::of(head, &[])?;
    let keys = Keys::read(services, Span::prefix(Bytes::from(SERVICES_PREFIX))).await?;
    Ok(json(&ServiceList { services: keys.mirror().rows().collect() }))
}

/// Shows one service.
pub(super) async fn show(services: &Services, name: &str, head: &Parts) -> Result<Response<Body>, Refused> {
    Query::of(head, &[])?;
    check_name(name).map_err(Refused::bad_request)?;
    let row = Keys::read(services, span_of(name)).await?.mirror().rows().next().ok_or_else(|| no_service(name))?;
    Ok(tagged(json(&row), Revision(row.revision)))
}

/// Writes, patches or deletes a service.
pub(super) async fn change(
    services: &Services,
    name: &str,
    head: &Parts,
    body: Body,
) -> Result<Response<Body>, Refused> {
    check_name(name).map_err(Refused::bad_request)?;
    let wish = Wish::read(head, body, &["if_revision", "dry_run"]).await?;
    commit(services, &wish, || plan_service(services, name, &wish)).await
}

/// Writes, patches or deletes a target. `path` is `SERVICE/targets/ADDRESS`.
pub(super) async fn change_target(
    services: &Services,
    path: &str,
    head: &Parts,
    body: Body,
) -> Result<Response<Body>, Refused> {
    let (name, address) = path.split_once("/targets/").expect("the route has matched");
    let address = String::from_utf8_lossy(&decoded(address)).into_owned();
    check_name(name).map_err(Refused::bad_request)?;
    split_address(&address).map_err(Refused::bad_request)?;
    let parameters = ["if_revision", "dry_run", "lease"];
    let wish = Wish::read(head, body, &parameters[..if head.method == Method::PUT { 3 } else { 2 }]).await?;
    commit(services, &wish, || plan_target(services, name, &address, &wish)).await
}

/// What a request wants.
struct Wish {
    method: Method,
    fields: Map<String, Value>,
    lease: LeaseId,
    is_dry_run: bool,
    if_revision: Option<i64>,
    if_match: Option<Tags>,
    if_none_match: Option<Tags>,
}

impl Wish {
    async fn read(head: &Parts, body: Body, parameters: &[&str]) -> Result<Self, Refused> {
        let query = Query::of(head, parameters)?;
        let lease = query.get("lease").map_or(Ok(LeaseId(0)), |lease| parse::lease(&String::from_utf8_lossy(lease)));
        let is_dry_run = match query.get("dry_run").map(|value| &value[..]) {
            None | Some(b"false") => false,
            Some(b"true") => true,
            Some(_) => return Err(Refused::bad_request("`dry_run` is `true` or `false`".to_owned())),
        };
        let body = read_body(body, SETTINGS_BYTES_MAX).await?;
        let fields = if body.is_empty() { Ok(Map::new()) } else { serde_json::from_slice(&body) };
        Ok(Self {
            method: head.method.clone(),
            fields: fields.map_err(|error| Refused::bad_request(format!("the body is no JSON object: {error}")))?,
            lease: lease.map_err(Refused::bad_request)?,
            is_dry_run,
            if_revision: query.number("if_revision", 0..=i64::MAX)?,
            if_match: Tags::of(&head.headers, &header::IF_MATCH)?,
            if_none_match: Tags::of(&head.headers, &header::IF_NONE_MATCH)?,
        })
    }

    /// Checks the conditions on the key, which people call `what`.
    fn check(&self, what: &str, present: Option<&KeyValue>) -> Result<(), Refused> {
        let now = revision_of(present);
        let matches = |tags: &Tags| match tags {
            Tags::Any => now > 0,
            Tags::Of(tags) => tags.iter().any(|tag| tag.revision == now),
        };
        let why = match now {
            _ if self.if_revision.is_none_or(|wanted| wanted == now)
                && self.if_match.as_ref().is_none_or(matches)
                && !self.if_none_match.as_ref().is_some_and(matches) =>
            {
                return Ok(());
            }
            0 => format!("nothing was changed: there is no {what}"),
            _ if self.if_revision == Some(0) || self.if_none_match == Some(Tags::Any) => {
                format!(
                    "the {what} exists already: change it with `quorate service update`, `quorate target set` or PATCH"
                )
            }
            _ => format!("nothing was changed: the {what} is at revision {now}. Read it again before you change it"),
        };
        Err(Refused(StatusCode::PRECONDITION_FAILED, why))
    }

    /// The new value of a key, as JSON.
    fn applied_to(&self, present: Option<&KeyValue>) -> Result<Value, Refused> {
        let mut value = match present.filter(|kv| self.method == Method::PATCH && !kv.value.is_empty()) {
            None => Value::Null,
            Some(kv) => serde_json::from_slice(&kv.value).map_err(|_| {
                conflict(
                    "what is stored is no JSON: replace it, with `quorate service update --file` or PUT".to_owned(),
                )
            })?,
        };
        stored::merge(&mut value, self.fields.clone().into());
        Ok(value)
    }
}

/// Keys as they were at one revision.
struct Keys {
    revision: Revision,
    kvs: Vec<KeyValue>,
}

impl Keys {
    async fn read(services: &Services, span: Span) -> Result<Self, Refused> {
        let (revision, found) = found(services, Range::of(span)).await?;
        Ok(Self { revision, kvs: found.kvs })
    }

    fn get(&self, key: &str) -> Option<&KeyValue> {
        self.kvs.iter().find(|kv| kv.key == key)
    }

    fn mirror(&self) -> Mirror {
        let mut mirror = Mirror::default();
        self.kvs.iter().for_each(|kv| mirror.put(&kv.key, &kv.value, kv.mod_revision.0, kv.lease.0));
        mirror
    }

    /// The condition that a key is still as it was read.
    fn unchanged(&self, key: &str) -> Compare {
        revision(&Bytes::from(key.to_owned()), Comparison::Equal, revision_of(self.get(key)))
    }
}

/// A change that has been checked, and the revision at which its keys were read.
struct Plan(Txn, Revision);

async fn commit<F: Future<Output = Result<Plan, Refused>>>(
    services: &Services,
    wish: &Wish,
    plan: impl Fn() -> F,
) -> Result<Response<Body>, Refused> {
    for _ in 0..ATTEMPTS_MAX {
        let Plan(txn, read_at) = plan().await?;
        let ops_max = services.frontend().limits.txn_ops_max;
        if txn.success.len() > ops_max {
            let why = format!("one request changes at most {} targets: add or remove them in parts", ops_max - 1);
            return Err(Refused::bad_request(why));
        }
        if wish.is_dry_run {
            // Permissions are checked for both branches, also for one that cannot be taken.
            let never = revision(&Bytes::from(SERVICES_PREFIX), Comparison::Less, 0);
            let compare = txn.compare.iter().map(|own| Compare { span: own.span.clone(), ..never.clone() }).collect();
            txn_of(services, &services.call(), Txn { compare, ..txn.clone() }).await?;
        }
        if wish.is_dry_run || txn.success.is_empty() {
            return Ok(response(StatusCode::OK, JSON, json(&Changed { revision: read_at.0, changed: false })));
        }
        let reply = txn_of(services, &services.call(), txn).await?;
        if reply.done.succeeded {
            return Ok(tagged(json(&Changed { revision: reply.revision.0, changed: true }), reply.revision));
        }
    }
    Err(Refused::unavailable("nothing was changed: others change the service all the time. Try again".to_owned()))
}

async fn plan_service(services: &Services, name: &str, wish: &Wish) -> Result<Plan, Refused> {
    let (keys, key) = (Keys::read(services, span_of(name)).await?, settings_key(name));
    wish.check(&format!("service {name}"), keys.get(&key))?;
    let (service, success) = match (&wish.method, keys.get(&key)) {
        (&Method::DELETE, _) if keys.kvs.is_empty() => (None, Vec::new()),
        (&Method::DELETE, _) => (None, vec![Op::Delete(Delete { span: span_of(name), prev_kv: false })]),
        (&Method::PATCH, None) => return Err(no_service(name)),
        (_, present) => {
            let (service, writes) = writes_of(name, wish, wish.applied_to(present)?, &keys)?;
            (Some(service), writes)
        }
    };
    check_among_others(services, name, service).await?;
    let newest = keys.kvs.iter().map(|kv| revision_of(Some(kv))).max().unwrap_or(0);
    let nothing_newer = Compare { span: span_of(name), result: Comparison::Less, operand: Operand::Mod(newest + 1) };
    Ok(Plan(Txn { compare: vec![keys.unchanged(&key), nothing_newer], success, failure: Vec::new() }, keys.revision))
}

/// The service that `value` describes, with the targets that it will have, and the writes that lead there.
fn writes_of(name: &str, wish: &Wish, value: Value, keys: &Keys) -> Result<(Service, Vec<Op>), Refused> {
    let not_understood = |error: String| Refused::bad_request(format!("the settings are not understood: {error}"));
    let mut service: Service = stored::read_value(&value).map_err(not_understood)?;
    // What is stored may have keys of a later release, and those can be removed.
    if keys.get(&settings_key(name)).is_none_or(|kv| serde_json::from_slice::<Service>(&kv.value).is_ok()) {
        let errors =
            removals(&wish.fields, 1).into_iter().filter_map(|removal| stored::read_value::<Service>(&removal).err());
        errors.filter(|error| error.starts_with("unknown field")).map(not_understood).try_for_each(Err)?;
    }
    let settings = json(&Service { targets: Vec::new(), ..service.clone() });
    if settings.len() > SETTINGS_BYTES_MAX {
        let why = format!("the settings are longer than {SETTINGS_BYTES_MAX} bytes: divide the routes among services");
        return Err(Refused::bad_request(why));
    }
    let mut writes = vec![Op::Put(Put::new(settings_key(name), settings))];
    for target in &mut service.targets {
        let key = target_key(name, &target.address);
        // A patch that only names a target leaves its weight, group and drain as they are.
        if wish.method == Method::PATCH
            && stored::write_target(target) == "{}"
            && let Some(present) = keys.get(&key).and_then(|kv| stored::read_target(&target.address, &kv.value).ok())
        {
            *target = present;
        }
        let value = stored::write_target(target);
        if keys.get(&key).is_none_or(|kv| kv.value != value || kv.lease != LeaseId(0)) {
            writes.push(Op::Put(Put::new(key, value)));
        }
    }
    let listed: BTreeSet<_> = service.targets.iter().map(|target| target.address.clone()).collect();
    for (address, kv) in targets_in(name, keys).filter(|(address, _)| !listed.contains(*address)) {
        if wish.fields.contains_key("targets") && kv.lease == LeaseId(0) {
            writes.push(Op::Delete(Delete { span: Span::Key(kv.key.clone()), prev_kv: false }));
        } else {
            service.targets.extend(stored::read_target(address, &kv.value));
        }
    }
    check(name, &service)?;
    Ok((service, writes))
}

/// A patch for each key that `fields` removes.
fn removals(fields: &Map<String, Value>, depth: usize) -> Vec<Value> {
    let within = |value: &Value| match value {
        Value::Null => vec![Value::Null],
        Value::Object(inner) if depth < REMOVAL_DEPTH_MAX => removals(inner, depth + 1),
        _ => Vec::new(),
    };
    fields
        .iter()
        .flat_map(|(key, value)| within(value).into_iter().map(move |inner| serde_json::json!({ key: inner })))
        .collect()
}

fn targets_in<'k>(name: &str, keys: &'k Keys) -> impl Iterator<Item = (&'k str, &'k KeyValue)> + use<'k> {
    let prefix = target_key(name, "");
    keys.kvs.iter().filter_map(move |kv| Some((str::from_utf8(&kv.key).ok()?.strip_prefix(&prefix)?, kv)))
}

/// Refuses a change that gives this or another service a problem that it does not have now. `service` is `None` for a deletion.
async fn check_among_others(services: &Services, name: &str, service: Option<Service>) -> Result<(), Refused> {
    let mirror = match Keys::read(services, Span::prefix(Bytes::from(SERVICES_PREFIX))).await {
        Err(Refused(StatusCode::FORBIDDEN, _)) => return Ok(()),
        keys => keys?.mirror(),
    };
    if service.is_some() && !mirror.has_room(name, None) {
        return Err(conflict(format!("there are {SERVICES_MAX} services already: delete one first")));
    }
    let mut catalog = mirror.catalog().0;
    let before = catalog.problems();
    match service {
        Some(service) => catalog.services.insert(name.to_owned(), service),
        None => catalog.services.remove(name),
    };
    let new = catalog.problems().into_iter().find(|problem| !before.contains(problem));
    new.map_or(Ok(()), |problem| Err(conflict(format!("nothing was changed, since it would lead to this: {problem}"))))
}

async fn plan_target(services: &Services, name: &str, address: &str, wish: &Wish) -> Result<Plan, Refused> {
    let (keys, key) = (Keys::read(services, span_of(name)).await?, target_key(name, address));
    let (present, settings) = (keys.get(&key), settings_key(name));
    if wish.method != Method::DELETE && keys.get(&settings).is_none() {
        return Err(no_service(name));
    }
    wish.check(&format!("target {address}"), present)?;
    let success = match (&wish.method, present) {
        (&Method::DELETE, None) => Vec::new(),
        (&Method::DELETE, Some(kv)) => vec![Op::Delete(Delete { span: Span::Key(kv.key.clone()), prev_kv: false })],
        (&Method::PATCH, None) => {
            return Err(Refused::not_found(format!("{name} has no target {address}: `quorate target add` adds one")));
        }
        (_, Some(kv)) if kv.lease == LeaseId(0) && wish.lease != LeaseId(0) => {
            return Err(conflict(format!("{address} is a target without a lease: remove it before you register it")));
        }
        (_, None) if targets_in(name, &keys).count() >= TARGETS_MAX => {
            return Err(conflict(format!("{name} has {TARGETS_MAX} targets already: remove one first")));
        }
        _ => {
            let value = wish.applied_to(present)?.to_string();
            let target = stored::read_target(address, value.as_bytes()).map_err(Refused::bad_request)?;
            check_in(name, keys.get(&settings), &target)?;
            let (lease, ignore_lease) = (wish.lease, wish.method == Method::PATCH);
            vec![Op::Put(Put { lease, ignore_lease, ..Put::new(key.clone(), stored::write_target(&target)) })]
        }
    };
    let compare = vec![keys.unchanged(&settings), keys.unchanged(&key)];
    Ok(Plan(Txn { compare, success, failure: Vec::new() }, keys.revision))
}

/// Checks that a target fits its service. Targets can also be changed while the settings cannot be read.
fn check_in(name: &str, settings: Option<&KeyValue>, target: &Target) -> Result<(), Refused> {
    let service = settings.and_then(|kv| serde_json::from_slice::<Service>(&kv.value).ok());
    let service = service.filter(|service| service.problems(name).is_empty());
    service.map_or(Ok(()), |service| check(name, &Service { targets: vec![target.clone()], ..service }))
}

fn check(name: &str, service: &Service) -> Result<(), Refused> {
    let problems: Vec<_> = service.problems(name).iter().map(ToString::to_string).collect();
    if !problems.is_empty() {
        return Err(Refused::bad_request(problems.join("; ")));
    }
    // A file shows groups and targets together. Here they come one by one, and a canary must not get a full share in between.
    let unweighted = service.targets.iter().find(|target| target.group.is_some() && service.groups.is_empty());
    unweighted.map_or(Ok(()), |target| {
        let (address, group) = (&target.address, target.group());
        Err(Refused::bad_request(format!(
            "{address} would be in the group {group}, which has no weight: `quorate service update {name} --group {group}=WEIGHT` gives it one"
        )))
    })
}

fn span_of(name: &str) -> Span {
    Span::prefix(Bytes::from(service_prefix(name)))
}

/// The revision of a key's last change; 0 if the key does not exist.
fn revision_of(kv: Option<&KeyValue>) -> i64 {
    kv.map_or(0, |kv| kv.mod_revision.0.cast_signed())
}

fn no_service(name: &str) -> Refused {
    Refused::not_found(format!("there is no service {name}: `quorate service list` shows which there are"))
}

fn conflict(why: String) -> Refused {
    Refused(StatusCode::CONFLICT, why)
}

fn json(answer: &impl Serialize) -> String {
    serde_json::to_string(answer).expect("plain fields can be written")
}

fn tagged(body: String, revision: Revision) -> Response<Body> {
    let mut response = response(StatusCode::OK, JSON, body);
    response.headers_mut().insert(header::ETAG, Form::Raw.tag(revision));
    response
}
