//! The pages for people, health probes and Prometheus.

use std::slice;

use http::{Method, Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::body::Incoming;
use quorate_kv::{AlarmKind, Range, Span};
use serde::Serialize;
use tonic::body::Body;

use quorate_etcd::{cluster_version, errors};
use quorate_frontend::{Call, Frontend, RangeRequest};
use quorate_node::keyspace::{Refusal, View};
use quorate_node::metrics::AsMember;

pub(super) const JSON: &str = "application/json";
pub(super) const TEXT: &str = "text/plain; charset=utf-8";
/// When a client that sent too much may try again. The header counts whole seconds, and no rate makes a request wait for longer than one.
pub(super) const RETRY_AFTER: http::HeaderValue = http::HeaderValue::from_static("1");

/// A response with a short body.
pub(super) fn response(status: StatusCode, kind: &'static str, body: impl Into<bytes::Bytes>) -> Response<Body> {
    let mut response = streamed(kind, Body::new(Full::new(body.into())));
    *response.status_mut() = status;
    response
}

/// A response with a short body of JSON.
pub(super) fn json_response(status: StatusCode, body: &impl Serialize) -> Response<Body> {
    response(status, JSON, to_json(body))
}

pub(super) fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("plain fields can be written")
}

/// A successful response with any body.
pub(super) fn streamed(kind: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    response.headers_mut().insert(header::CONTENT_TYPE, http::HeaderValue::from_static(kind));
    response
}

/// Answers with the page at the request's path.
pub(super) async fn page(frontend: &Frontend, request: &Request<Incoming>) -> Response<Body> {
    let path = request.uri().path();
    if request.method() == Method::OPTIONS {
        return response(StatusCode::OK, TEXT, "");
    }
    let query = Query(request.uri().query().unwrap_or(""));
    let get = matches!(*request.method(), Method::GET | Method::HEAD);
    match path {
        _ if !get && is_page(path) => response(StatusCode::METHOD_NOT_ALLOWED, TEXT, "Method Not Allowed\n"),
        _ if !get => not_found(),
        "/version" => {
            let (version, cluster) = (frontend.etcd_version(), cluster_version(frontend.etcd_version()));
            let versions = serde_json::json!({ "etcdserver": version, "etcdcluster": cluster, "storage": cluster });
            json_response(StatusCode::OK, &versions)
        }
        "/health" => health(frontend, query).await,
        "/metrics" => response(StatusCode::OK, quorate_metrics::CONTENT_TYPE, metrics(frontend).await),
        "/debug/vars" => {
            let arguments: Vec<String> = std::env::args().collect();
            let view = match frontend.keyspace.peek().await {
                Ok(view) => Some(view),
                Err(Refusal::Behind | Refusal::NotMember) => None, // this node has no current copy
                Err(_) => return response(StatusCode::SERVICE_UNAVAILABLE, TEXT, "the keyspace does not answer\n"),
            };
            let view = view.as_ref();
            let vars = serde_json::json!({
                "cmdline": arguments, "calls": frontend.metrics.totals(), "revision": view.map(|view| view.revision().0),
                "keys": view.map(View::keys), "bytes_in_use": view.map(View::bytes_in_use), "leases": view.map(View::lease_count),
            });
            json_response(StatusCode::OK, &vars)
        }
        _ => match probed(path) {
            Some(checks) => checked(frontend, checks, query).await,
            None => console(request).unwrap_or_else(not_found),
        },
    }
}

/// The text of `/metrics`.
pub(super) async fn metrics(frontend: &Frontend) -> String {
    // Metrics matter most while a node is in trouble, so the page is served even then. Only a node that is behind or no member
    // leaves out the figures of its store, because they would look current.
    let view = match frontend.keyspace.peek().await {
        Err(Refusal::Behind | Refusal::NotMember) => None,
        view => Some(view.unwrap_or_else(|_| frontend.keyspace.published())),
    };
    let member = AsMember {
        id: frontend.cluster.member_id,
        version: frontend.etcd_version(),
        is_learner: frontend.is_learner(),
        quota_bytes: frontend.quota_bytes(),
    };
    let mut page = frontend.metrics.page(view.as_ref(), member);
    for mount in frontend.mounts.all().iter() {
        page.labelled(&[("keyspace", &mount.name)], |page| mount.metrics.put_metrics(page));
    }
    page.into_text()
}

/// A file of the web console, or the way there.
fn console(request: &Request<Incoming>) -> Option<Response<Body>> {
    let response = quorate_console::respond(request.uri().path(), request.headers())?;
    Some(response.map(|file| Body::new(Full::new(bytes::Bytes::from_static(file)))))
}

/// The checks that a path names: all of `/livez` or of `/readyz`, or one of them.
fn probed(path: &str) -> Option<&'static [Check]> {
    let live = path.strip_prefix("/livez").map(|rest| (LIVE, rest));
    match live.or_else(|| Some((READY, path.strip_prefix("/readyz")?)))? {
        (checks, "" | "/") => Some(checks),
        (checks, one) => checks.iter().find(|check| one.strip_prefix('/') == Some(check.name())).map(slice::from_ref),
    }
}

/// Whether the path is one of the pages that reveal nothing about keys.
pub(super) fn is_page(path: &str) -> bool {
    matches!(path, "/version" | "/health" | "/metrics" | "/debug/vars")
        || path.starts_with("/livez")
        || path.starts_with("/readyz")
}

fn not_found() -> Response<Body> {
    response(StatusCode::NOT_FOUND, TEXT, "404 page not found\n")
}

/// The query string of a URL.
#[derive(Clone, Copy)]
struct Query<'a>(&'a str);

impl<'a> Query<'a> {
    fn pairs(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.0.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")))
    }

    fn has(self, name: &str, value: &str) -> bool {
        self.pairs().any(|pair| pair == (name, value))
    }
}

async fn health(frontend: &Frontend, query: Query<'_>) -> Response<Body> {
    let reason = unhealthy(frontend, query).await;
    let body = serde_json::json!({
        "health": if reason.is_none() { "true" } else { "false" }, "reason": reason.clone().unwrap_or_default(),
    });
    let (status, counter) = match reason {
        None => (StatusCode::OK, &frontend.metrics.health_successes),
        Some(_) => (StatusCode::SERVICE_UNAVAILABLE, &frontend.metrics.health_failures),
    };
    counter.inc();
    json_response(status, &body)
}

async fn unhealthy(frontend: &Frontend, query: Query<'_>) -> Option<String> {
    let serializable = query.has("serializable", "true");
    if follows(frontend) && !serializable {
        return Check::ForwardedRead.fails(frontend).await.map(|error| format!("RANGE ERROR:{error}"));
    }
    let alarms = match frontend.keyspace.peek().await {
        Ok(view) => view.alarms(),
        Err(Refusal::Behind) if serializable => return None, // the node is alive, and a restart would not help
        Err(Refusal::Behind) => return Some(format!("RANGE ERROR:{}", why_behind(frontend).await)),
        Err(refusal) => return Some(format!("RANGE ERROR:{refusal}")),
    };
    for alarm in alarms {
        let kind = match alarm.kind {
            AlarmKind::NoSpace => "NOSPACE",
            AlarmKind::Corrupt => "CORRUPT",
        };
        if !query.has("exclude", kind) {
            return Some(format!("ALARM {kind}"));
        }
    }
    if !serializable && !frontend.leader.has_leader() {
        return Some("RAFT NO LEADER".to_owned());
    }
    let check = if serializable { Check::SerializableRead } else { Check::LinearizableRead };
    check.fails(frontend).await.map(|error| format!("RANGE ERROR:{error}"))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Check {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
    ForwardedRead,
}

const LIVE: &[Check] = &[Check::SerializableRead];
const READY: &[Check] = &[Check::DataCorruption, Check::SerializableRead, Check::LinearizableRead, Check::NonLearner];
const SPARE: &[Check] = &[Check::ForwardedRead];

impl Check {
    fn name(self) -> &'static str {
        match self {
            Self::DataCorruption => "data_corruption",
            Self::SerializableRead => "serializable_read",
            Self::LinearizableRead => "linearizable_read",
            Self::NonLearner => "non_learner",
            Self::ForwardedRead => "forwarded_read",
        }
    }

    /// Why the check fails; `None` if it passes.
    async fn fails(self, frontend: &Frontend) -> Option<String> {
        match self {
            Self::DataCorruption => match frontend.keyspace.peek().await {
                Ok(view) => view
                    .alarms()
                    .iter()
                    .any(|alarm| alarm.kind == AlarmKind::Corrupt)
                    .then(|| "alarm activated: CORRUPT".to_owned()),
                Err(Refusal::Behind) => None, // `non_learner` says why
                Err(refusal) => Some(refusal.to_string()),
            },
            Self::SerializableRead => match frontend.keyspace.peek().await {
                Ok(_) | Err(Refusal::Behind) => None, // a node that waits for others is alive, and a restart would not help
                Err(refusal) => Some(refusal.to_string()),
            },
            // Before it reads any keys, the node must know which keyspace holds them.
            Self::LinearizableRead if frontend.mounts.holding([]).is_err() => {
                Some("it is not known yet which keyspaces there are".to_owned())
            }
            Self::LinearizableRead | Self::ForwardedRead if !frontend.auth.knows_users().await => {
                Some("it is not known which permissions users have now".to_owned())
            }
            Self::LinearizableRead => {
                let refusal = frontend.keyspace.read(vec![Span::all()]).await.err()?;
                Some(hindrance(frontend).await.unwrap_or_else(|| refusal.to_string()))
            }
            Self::ForwardedRead => {
                let request = RangeRequest::new(Range::of(Span::Key("\0".into())));
                frontend.keys.range_whole(&Call::of_node(), request).await.err().map(|error| errors::text(&error))
            }
            Self::NonLearner => match frontend.leader.status().await {
                Ok(status) if status.serving && !is_passed_over(frontend) => None,
                Ok(_) => Some(why_behind(frontend).await),
                Err(error) => Some(errors::text(&error)),
            },
        }
    }
}

/// Whether work does not get through this node, and the default keyspace goes on without it.
fn is_passed_over(frontend: &Frontend) -> bool {
    frontend.mounts.directory().borrow().state.goes_on_without(0, frontend.cluster.me())
}

/// Whether this node follows the default keyspace from afar. That is its place for good, so it is ready if it can pass requests on.
fn follows(frontend: &Frontend) -> bool {
    frontend.mounts.directory().borrow().state.follower(0) == Some(frontend.cluster.me())
}

/// A node that has just returned may not know yet that the chain needs it.
async fn is_surely_spare(frontend: &Frontend) -> bool {
    let is_candidate = is_spare(frontend) && frontend.topology.has_caught_up().await;
    is_candidate && is_spare(frontend) // it may have learned more meanwhile
}

/// Whether the default keyspace neither has this node, nor waits for it.
fn is_spare(frontend: &Frontend) -> bool {
    let (state, me) = (frontend.mounts.directory().borrow().state.clone(), frontend.cluster.me());
    if let Some(voters) = &state.voters {
        let is_wanted = frontend.mounts.directory().borrow().system.contains(&me);
        return state.nodes.contains_key(&me) && !voters.nodes.contains(&me) && !is_wanted;
    }
    let Some(chain) = state.chains.get(&0).filter(|_| state.nodes.contains_key(&me)) else { return false };
    let is_whole = chain.configuration.members().len() >= chain.wanted_len as usize;
    chain.configuration.replicas().all(|node| node != me) && (is_whole || !state.fits(me, 0))
}

/// Why this node does not answer from its own data.
async fn why_behind(frontend: &Frontend) -> String {
    let as_member = || format!("{}, or waits for other members: `quorate status` says which", Refusal::Behind);
    hindrance(frontend).await.unwrap_or_else(as_member)
}

/// The same, if that is its own affair.
async fn hindrance(frontend: &Frontend) -> Option<String> {
    Some(frontend.topology.decided().await.ok()?.why_not_serving(frontend.cluster.me())?.to_string())
}

async fn checked(frontend: &Frontend, checks: &[Check], query: Query<'_>) -> Response<Body> {
    let (mut lines, mut failed) = (String::new(), false);
    let forwards =
        checks == READY && (follows(frontend) || (query.has("spare", "true") && is_surely_spare(frontend).await));
    let checks = if forwards { SPARE } else { checks };
    for check in checks.iter().filter(|check| !query.has("exclude", check.name())) {
        match check.fails(frontend).await {
            None => lines += &format!("[+]{} ok\n", check.name()),
            Some(reason) => {
                failed = true;
                lines += &format!("[-]{} failed: {reason}\n", check.name());
            }
        }
    }
    match (failed, query.pairs().any(|(name, _)| name == "verbose")) {
        (true, _) => response(StatusCode::SERVICE_UNAVAILABLE, TEXT, lines),
        (false, true) => response(StatusCode::OK, TEXT, lines + "ok\n"),
        (false, false) => response(StatusCode::OK, TEXT, "ok\n"),
    }
}
