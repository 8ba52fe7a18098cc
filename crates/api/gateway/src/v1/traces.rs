//! `/v1/traces`: records the steps of all nodes for a few seconds, and says which of them happened before which.

use std::time::Duration;

use http::StatusCode;
use quorate_model::NodeId;
use quorate_timing::duration;
use quorate_traces::{EXCERPT_STEPS_MAX, Excerpt, Focus, Relation, Selection};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::content::{Empty, Reply, Served};
use super::page;
use super::parameter::{LIMIT, Parameter, in_path, query};
use super::permission::Needs;
use super::request::Head;
use super::request::{Query, text};
use super::route::routes;
use crate::refusal::{Code, Refused};
use crate::service::Services;
use crate::survey::{SilentNode, ask, ask_all};
use crate::traces::{self, Awaited, List, Look, RequestList, TraceRow, Wanted, unknown};
use quorate_control::auth::Resource;

/// The path of the list.
pub const PATH: &str = "/v1/traces";
/// Stands for the id of the newest trace.
const LATEST: &str = "latest";
const DURATION_DEFAULT: Duration = Duration::from_secs(3);
const DURATION_MIN: Duration = Duration::from_millis(100);
const DURATION_MAX: Duration = Duration::from_secs(30);
const DIAGRAM_STEPS_DEFAULT: usize = 200;
/// The longest that a request waits for the end of a recording.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// How long a node may take to list its traces, and to answer about one of them.
const LIST_TIMEOUT: Duration = Duration::from_secs(1);
const LOOK_TIMEOUT: Duration = Duration::from_secs(10);

const TRACE: Parameter = in_path("trace", "The id of the trace, or `latest`.").example("latest");

routes! {
    |services, name, head, body|

    /// List the live traces that the nodes keep.
    listTraces: GET "/v1/traces" -> TraceList {
        needs: Needs::List(Resource::Node),
        run: list(services),
    }

    /// Record the steps and messages of all nodes.
    ///
    /// Answers as soon as the nodes record. It needs no majority. 409 while another trace is being recorded.
    recordTrace: POST "/v1/traces" (NewTrace) -> TraceRow {
        needs: Needs::Diagnose("record traces"),
        run: record(services, body.json().await?),
        example: r#"{"duration": "100ms"}"#,
    }

    /// Show what a trace holds.
    showTrace: GET "/v1/traces/{trace}" -> TraceRow {
        needs: Needs::List(Resource::Node),
        run: show(services, name, head),
        parameters: &[TRACE, query("wait", "How long to wait until it is done, like `20s`. More than a minute counts as one.")],
    }

    /// Forget a trace, and end its recording.
    deleteTrace: DELETE "/v1/traces/{trace}" -> Empty {
        needs: Needs::Diagnose("record traces"),
        run: delete(services, name),
        parameters: &[TRACE],
    }

    /// End a recording early, and wait for its steps.
    stopTrace: POST "/v1/traces/{trace}/stop" -> TraceRow {
        needs: Needs::Diagnose("record traces"),
        run: stop(services, name),
        parameters: &[TRACE],
    }

    /// List the requests of clients in a trace.
    ///
    /// Answer: the requests, slowest first, and last those that had not ended.
    listTraceRequests: GET "/v1/traces/{trace}/requests" -> RequestList {
        needs: Needs::List(Resource::Node),
        run: requests(services, name, head),
        parameters: &[
            TRACE,
            query("call", "Only calls that contain this text, whatever the case."),
            LIMIT,
            query("offset", "How many to leave out.").at_least(0),
        ],
    }

    /// Get some steps of a trace, as a space-time diagram.
    drawTrace: GET "/v1/traces/{trace}/diagram" -> Excerpt {
        needs: Needs::List(Resource::Node),
        run: diagram(services, name, head),
        parameters: &[
            TRACE,
            query("request", "The way of the request that arrived in this step.").at_least(1),
            query("around", "The second around this step, or as much of it as `limit` allows.").at_least(1),
            query("first", "The least number of a step.").at_least(1),
            query("last", "The highest number of a step.").at_least(1),
            query("heartbeats", "Whether leases, pings and their alarms are shown. By default they are, except with `request`.").flag(),
            query("keyspace", "Only the loops of this keyspace."),
            query("limit", "The most steps.").between(1, 2_000).default("200"),
        ],
    }

    /// Say whether one step of a trace happened before another.
    orderTraceSteps: GET "/v1/traces/{trace}/order" -> Relation {
        needs: Needs::List(Resource::Node),
        run: order(services, name, head),
        parameters: &[
            TRACE,
            query("first", "The number of a step.").at_least(1).required(),
            query("second", "The number of another.").at_least(1).required(),
        ],
    }
}

/// What to record.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewTrace {
    /// For how long, like `3s`. With `until`: how much to keep before the event.
    pub duration: Option<String>,
    /// Record until such an event happens.
    pub until: Option<Awaited>,
}

/// The traces of all nodes.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TraceList {
    /// Newest first.
    pub traces: Vec<TraceRow>,
    /// The nodes whose traces are missing.
    pub unanswered: Vec<SilentNode>,
}

async fn list(services: &Services) -> Served<TraceList> {
    Ok(Reply::of(&all(services).await))
}

async fn record(services: &Services, wish: NewTrace) -> Served<TraceRow> {
    let duration = wish.duration.as_deref().map(duration::seconds).transpose();
    let duration = duration.map_err(|why| Refused::bad_request(format!("`duration`: {why}")))?;
    let duration = duration.unwrap_or(DURATION_DEFAULT);
    if !(DURATION_MIN..=DURATION_MAX).contains(&duration) {
        return Err(Refused::bad_request(format!("a trace lasts from {DURATION_MIN:?} to {DURATION_MAX:?}")));
    }
    if let Some(event) = &wish.until {
        event.filter().check().map_err(Refused::bad_request)?;
    }
    // A client that leaves must not leave nodes behind that record for nobody.
    let started = tokio::spawn(traces::start(services.clone(), duration, wish.until)).await;
    let row = started.map_err(|_| Refused::from(quorate_frontend::Error::Stopped))??;
    Ok(Reply::of(&row))
}

async fn show(services: &Services, id: &str, head: &Head) -> Served<TraceRow> {
    let query = Query::of(head)?;
    let wait = query.get("wait").map(|wait| duration::seconds(&text(wait))).transpose();
    let wait = wait.map_err(|why| Refused::bad_request(format!("`wait`: {why}")))?;
    look(services, id, Wanted::Show { wait: wait.unwrap_or_default().min(WAIT_MAX) }).await
}

async fn stop(services: &Services, id: &str) -> Served<TraceRow> {
    look(services, id, Wanted::Stop { wait: WAIT_MAX }).await
}

async fn delete(services: &Services, id: &str) -> Served<Empty> {
    look(services, id, Wanted::Delete { wait: WAIT_MAX }).await
}

async fn requests(services: &Services, id: &str, head: &Head) -> Served<RequestList> {
    let query = Query::of(head)?;
    let call = query.get("call").map(|call| text(call));
    let limit = page::limit(&query)? as usize;
    let offset = query.number("offset", 0..=u32::MAX.into())?.unwrap_or(0) as usize;
    let id = resolve(services, id).await?;
    let next = page::next(&format!("{PATH}/{id}/requests"), &query, "offset", (offset + limit).to_string().as_bytes());
    look(services, &id, Wanted::Requests { call, offset, limit, next }).await
}

async fn diagram(services: &Services, id: &str, head: &Head) -> Served<Excerpt> {
    let query = Query::of(head)?;
    let request = step(&query, "request")?;
    let around = step(&query, "around")?;
    let focus = match (request, around) {
        (None, None) => Focus::All,
        (Some(step), None) => Focus::Request(step),
        (None, Some(step)) => Focus::Around(step),
        (Some(_), Some(_)) => return Err(Refused::bad_request("give `request` or `around`, not both")),
    };
    let has_heartbeats = match query.get("heartbeats").map(|value| &value[..]) {
        None => request.is_none(),
        Some(b"true") => true,
        Some(b"false") => false,
        Some(_) => return Err(Refused::bad_request("`heartbeats` is `true` or `false`")),
    };
    let first = step(&query, "first")?;
    let last = step(&query, "last")?;
    let keyspace = query.get("keyspace").map(|name| text(name));
    let limit = query.number("limit", 1..=EXCERPT_STEPS_MAX as i64)?;
    let limit = limit.map_or(DIAGRAM_STEPS_DEFAULT, |limit| limit as usize);
    look(services, id, Wanted::Diagram(Selection { focus, first, last, has_heartbeats, keyspace, limit })).await
}

async fn order(services: &Services, id: &str, head: &Head) -> Served<Relation> {
    let query = Query::of(head)?;
    let first = step(&query, "first")?;
    let second = step(&query, "second")?;
    let why = || Refused::bad_request("give the numbers of two steps, as `first` and `second`");
    let (first, second) = first.zip(second).ok_or_else(why)?;
    look(services, id, Wanted::Order(first, second)).await
}

fn step(query: &Query, name: &str) -> Result<Option<usize>, Refused> {
    Ok(query.number(name, 1..=u32::MAX.into())?.map(|number| number as usize))
}

async fn all(services: &Services) -> TraceList {
    let answers = ask_all(services, List, LIST_TIMEOUT).await;
    let mut traces: Vec<_> = answers.answered.into_iter().flat_map(|(_, traces)| traces).collect();
    traces.sort_by_key(|row| std::cmp::Reverse(parts_of(&row.id).map(|(_, asked_ms)| asked_ms)));
    TraceList { traces, unanswered: answers.unanswered }
}

/// The id itself, or for `latest` that of the newest trace.
async fn resolve(services: &Services, id: &str) -> Result<String, Refused> {
    if id != LATEST {
        return Ok(id.to_owned());
    }
    let newest = all(services).await.traces.into_iter().next();
    newest.map(|row| row.id).ok_or_else(|| Refused::not_found("there is no trace: `quorate trace record` makes one"))
}

/// Asks the node that keeps a trace.
async fn look<T>(services: &Services, id: &str, wanted: Wanted) -> Served<T> {
    let id = resolve(services, id).await?;
    let frontend = services.frontend();
    let is_known = |node: &NodeId| *node == frontend.cluster.me() || frontend.topology.other_nodes().contains(node);
    let node = parts_of(&id).map(|(node, _)| node).filter(is_known).ok_or_else(|| unknown(&id))?;
    let wait = match wanted {
        Wanted::Show { wait } | Wanted::Stop { wait } | Wanted::Delete { wait } => wait,
        Wanted::Requests { .. } | Wanted::Diagram(_) | Wanted::Order(..) => Duration::ZERO,
    };
    let answer = ask(services, node, Look { id: id.clone(), wanted }, wait + LOOK_TIMEOUT).await;
    let answer = answer.map_err(|why| Refused::unavailable(format!("node {} has trace {id}, and {why}", node.0)))?;
    let refused = |(status, why)| Refused(StatusCode::from_u16(status).map_or(Code::Internal, Code::of), why);
    answer.map(Reply::encoded).map_err(refused)
}

/// The node in an id, and the time at which that node was asked.
fn parts_of(id: &str) -> Option<(NodeId, u64)> {
    let (node, asked_ms) = id.split_once('-')?;
    let node = node.parse().ok()?;
    let asked_ms = asked_ms.parse().ok()?;
    Some((NodeId(node), asked_ms))
}
