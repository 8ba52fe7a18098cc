//! `/v1/events`: what the cluster has decided and noticed, and why. Proxies and the machines of JLB send their events here.

use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use quorate_events::{Cursor, Daemon, Event, Filter, Journal, Page, Source, Submission, Unrecorded};
use quorate_fleet_catalog::stored::FLEET_KEY;
use quorate_frontend::auth::Action;
use quorate_kv::{Command, Put};
use quorate_service_catalog::stored::PROXIES_PREFIX;
use quorate_timing::duration;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use super::content::{Reply, Sent, Served};
use super::parameter::query;
use super::permission::Needs;
use super::request::Head;
use super::request::{Query, text};
use super::route::routes;
use crate::refusal::{Code, Refused};
use crate::service::Services;
use quorate_control::auth::Resource;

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

routes! {
    |services, name, head, body|

    /// List what the cluster has decided and noticed, and why.
    ///
    /// The node first asks the others for their newest events. It also answers without a majority.
    listEvents: GET "/v1/events" -> EventList {
        needs: Needs::List(Resource::Node),
        run: list(services, head),
        parameters: &[
            query("kind", "A kind like `member.left`, or a group like `member`."),
            query("severity", "The least severity.").one_of(&["info", "warning", "error"]),
            query("node", "The node that recorded the event, or that it is about.").at_least(1),
            query("keyspace", "The keyspace that it is about."),
            query("source", "A daemon like `proxy/NAME`, or all of a program: `proxy` or `jlb`."),
            query("service", "The service that it is about."),
            query("since", "Only the events since then: an age such as `15m`, or a time of RFC 3339."),
            query("limit", "The most events: the newest, or with `after` the oldest.").between(0, 1_000).default("100"),
            query("after", "The `cursor` of an earlier answer, of any node. Empty for the oldest events."),
            query("max_age", "How long ago the node may have asked the others, like `500ms`. More than a minute counts as one.").default("0s"),
            query("wait", "With `after`: how long to wait if there is no event yet, like `20s`. More than a minute counts as one."),
        ],
    }

    /// Record the events of a proxy or of a machine of JLB.
    ///
    /// Needs the right to write `quorate/proxies/NAME` or `quorate/jlb/fleet`. It may be repeated at any node. 429 says that too many events
    /// have arrived lately.
    submitEvents: POST "/v1/events" (Submission) -> Recorded {
        needs: Needs::Login,
        run: submit(services, body),
        example: r#"{"source": {"daemon": "proxy", "name": "edge-1"}, "events": [{"serial": 1, "severity": "warning", "kind": "target.down",
            "service": "web", "message": "target 10.0.0.5:80 of service web is down"}]}"#,
    }
}

/// Some events of the cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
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

#[derive(Serialize, JsonSchema)]
struct Recorded {
    /// How many of them were new.
    recorded: usize,
}

/// The nodes that did not answer when this node last fetched their events.
struct Unreached(Vec<u32>);

async fn list(services: &Services, head: &Head) -> Served<EventList> {
    let frontend = services.frontend();
    let query = Query::of(head)?;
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
    Ok(Reply::of(&EventList { asked: frontend.cluster.me().0, events, unreached, cursor: cursor.to_string() }))
}

/// Records the events of a daemon. The sender needs the right to write the key with which that daemon joins the cluster.
async fn submit(services: &Services, body: Sent<Submission>) -> Served<Recorded> {
    let submission = body.json_within(SUBMISSION_BYTES_MAX).await?;
    let join = Command::Put(Put::new(key_of(&submission.source), ""));
    services.authorize(Action::Command(&join)).await?;
    match journal()?.submit(submission) {
        Ok(recorded) => Ok(Reply::of(&Recorded { recorded })),
        Err(Unrecorded::Invalid(why)) => Err(Refused::bad_request(why)),
        Err(Unrecorded::TooMany) => {
            Err(Refused(Code::TooManyRequests, "too many events have arrived: send these again later".into()))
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
