//! `GET /v1/events`: what the cluster has decided and noticed, and why.

use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use http::request::Parts;
use quorate_events::{Cursor, Event, Filter, Journal, Page};
use quorate_frontend::Frontend;
use quorate_runtime::clock;
use quorate_timing::duration;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use super::error::Refused;
use super::request::{Query, text};
use crate::pages::to_json;

/// The path of the list.
pub const PATH: &str = "/v1/events";
/// The most events of one answer.
pub const LIMIT_MAX: u16 = 1_000;
const LIMIT_DEFAULT: i64 = 100;
/// The longest that a request waits for an event.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// How often the other nodes are asked while a request waits.
const REFRESH_INTERVAL: Duration = Duration::from_millis(500);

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

/// Answers with the list, as JSON.
pub(super) async fn list(frontend: &Frontend, head: &Parts) -> Result<String, Refused> {
    let query = Query::of(head, &["kind", "severity", "node", "keyspace", "since", "limit", "after", "wait"])?;
    let filter = filter(&query)?;
    let limit = query.number("limit", 0..=LIMIT_MAX.into())?.unwrap_or(LIMIT_DEFAULT) as usize;
    let after = parsed(&query, "after", Cursor::from_str)?;
    let wait = parsed(&query, "wait", duration::seconds)?.unwrap_or_default().min(WAIT_MAX);
    if after.is_none() && !wait.is_zero() {
        return Err(Refused::bad_request("`wait` needs `after`: give the `cursor` of an earlier answer"));
    }
    let journal = Journal::of_process().ok_or_else(|| Refused::not_found("this node keeps no events"))?;
    let asked_at = Instant::now();
    let mut changes = journal.changes();
    let mut unreached = frontend.journals.refresh(asked_at).await;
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

fn filter(query: &Query) -> Result<Filter, Refused> {
    let since = parsed(query, "since", duration::seconds)?;
    let ago = |time: Duration| clock::wall_ms().saturating_sub(time.as_millis().try_into().unwrap_or(u64::MAX));
    let filter = Filter {
        kind: given(query, "kind"),
        severity: parsed(query, "severity", str::parse)?,
        node: query.number("node", 1..=u32::MAX.into())?.map(|node| node as u32),
        keyspace: given(query, "keyspace"),
        since_ms: since.map(ago),
    };
    filter.check().map_err(Refused::bad_request)?;
    Ok(filter)
}

fn given(query: &Query, name: &str) -> Option<String> {
    query.get(name).map(|value| text(value))
}

fn parsed<T>(query: &Query, name: &str, parse: fn(&str) -> Result<T, String>) -> Result<Option<T>, Refused> {
    let value = given(query, name).map(|value| parse(&value)).transpose();
    value.map_err(|why| Refused::bad_request(format!("`{name}`: {why}")))
}
