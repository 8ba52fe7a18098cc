//! `/v1/events`: what the cluster has decided and noticed, and why. Proxies and the machines of JLB send their events here.

use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use http::StatusCode;
use http::request::Parts;
use quorate_events::{Cursor, Daemon, Event, Filter, Journal, Page, Source, Submission, Unrecorded};
use quorate_fleet_catalog::stored::FLEET_KEY;
use quorate_frontend::auth::Action;
use quorate_kv::{Command, Put};
use quorate_service_catalog::stored::PROXIES_PREFIX;
use quorate_timing::duration;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};
use tonic::body::Body;

use super::error::Refused;
use super::request::{Query, parse_json, read_body, text};
use crate::pages::to_json;
use crate::service::Services;

/// The path of the list.
pub const PATH: &str = "/v1/events";
/// The most events of one answer.
pub const LIMIT_MAX: u16 = 1_000;
const LIMIT_DEFAULT: i64 = 100;
/// The longest that a request waits for an event.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// How often the other nodes are asked while a request waits.
const REFRESH_INTERVAL: Duration = Duration::from_millis(500);
/// The longest submission. A hundred events fit, also if each byte of their texts is escaped.
const SUBMISSION_BYTES_MAX: usize = 1 << 20;

/// Some events of the cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EventList {
    /// The node that answered.
    pub asked: u32,
    /// The events, oldest first.
    pub events: Vec<Arc<Event>>,
    /// The nodes that did not answer, and whose newest events may be missing.
    pub unreached: Vec<u32>,
    /// What to give as `after` to get the events that are not in this answer or older.
    pub cursor: String,
}

/// The nodes that did not answer when this node last fetched their events.
struct Unreached(Vec<u32>);

/// Answers with the list, as JSON.
pub(super) async fn list(services: &Services, head: &Parts) -> Result<String, Refused> {
    let frontend = services.frontend();
    let query = Query::of(
        head,
        &["kind", "severity", "node", "keyspace", "source", "service", "since", "limit", "after", "wait", "max_age"],
    )?;
    let filter = filter(&query)?;
    let limit = query.number("limit", 0..=LIMIT_MAX.into())?.unwrap_or(LIMIT_DEFAULT) as usize;
    let after = query.parsed("after", Cursor::from_str)?;
    let wait = query.parsed("wait", duration::seconds)?.unwrap_or_default().min(WAIT_MAX);
    if after.is_none() && !wait.is_zero() {
        return Err(Refused::bad_request("`wait` needs `after`: give the `cursor` of an earlier answer"));
    }
    let age_max = query.max_age()?.unwrap_or_default();
    let journal = journal()?;
    let asked_at = Instant::now();
    let mut changes = journal.changes();
    let refreshed = services.cached(age_max, |_| frontend.journals.refresh(Instant::now()).map(Unreached)).await;
    let mut unreached = refreshed.0.clone();
    let mut page = match after {
        Some(cursor) => journal.after(cursor, &filter, limit),
        None => journal.newest(&filter, limit),
    };
    while page.events.is_empty() && asked_at.elapsed() < wait {
        let waits_from = Instant::now();
        let until = (waits_from + REFRESH_INTERVAL).min(asked_at + wait);
        if timeout_at(until, changes.changed()).await.is_err() {
            unreached = frontend.journals.refresh(waits_from).await;
        }
        page = journal.after(page.cursor, &filter, limit);
    }
    let Page { events, cursor } = page;
    Ok(to_json(&EventList { asked: frontend.cluster.me().0, events, unreached, cursor: cursor.to_string() }))
}

/// Records the events of a daemon. The sender needs the right to write the key with which that daemon joins the cluster.
pub(super) async fn submit(services: &Services, body: Body) -> Result<String, Refused> {
    let body = read_body(body, SUBMISSION_BYTES_MAX).await?;
    let submission: Submission = parse_json(&body)?;
    let join = Command::Put(Put::new(key_of(&submission.source), ""));
    services.authorize(Action::Command(&join)).await?;
    match journal()?.submit(submission) {
        Ok(recorded) => Ok(serde_json::json!({ "recorded": recorded }).to_string()),
        Err(Unrecorded::Invalid(why)) => Err(Refused::bad_request(why)),
        Err(Unrecorded::TooMany) => {
            Err(Refused(StatusCode::TOO_MANY_REQUESTS, "too many events have arrived: send these again later".into()))
        }
    }
}

fn key_of(source: &Source) -> String {
    match source.daemon {
        Daemon::Proxy => format!("{PROXIES_PREFIX}{}", source.name),
        Daemon::Jlb => FLEET_KEY.to_owned(),
    }
}

fn journal() -> Result<&'static Journal, Refused> {
    Journal::of_process().ok_or_else(|| Refused::not_found("this node keeps no events"))
}

fn filter(query: &Query) -> Result<Filter, Refused> {
    let filter = Filter {
        kind: given(query, "kind"),
        severity: query.parsed("severity", str::parse)?,
        node: query.number("node", 1..=u32::MAX.into())?.map(|node| node as u32),
        keyspace: given(query, "keyspace"),
        source: given(query, "source"),
        service: given(query, "service"),
        since_ms: query.since_ms()?,
    };
    filter.check().map_err(Refused::bad_request)?;
    Ok(filter)
}

fn given(query: &Query, name: &str) -> Option<String> {
    query.get(name).map(|value| text(value))
}
