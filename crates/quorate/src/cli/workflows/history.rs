//! Reads the history of an execution a page at a time: to print it, to follow it, and to mark its states in a picture.
//!
//! The API has no way to wait for an event, and its last page has no token. So a reader that follows asks for the newest event,
//! and when that is new, reads on from the last token that it had.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_command_line::{Line, Output, Table, aside, emit, left, right};
use quorate_states_language::graph::Replay;
use quorate_states_language::{Definition, Mark};
use quorate_timing::Backoff;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::code::lack_of_workers;
use super::service::{Call, CallError, Service};
use super::{date, short, word};

const PAGE_EVENTS: usize = 200;
/// How many events reach back from any stage of an attempt to the failure of the attempt before it.
const RETRY_EVENTS: usize = 5;
/// The pauses between two looks at an execution without new events.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(500));
/// How often a reader that follows an execution looks whether its code has workers.
const LOOK_FOR_WORKERS_EVERY: Duration = Duration::from_secs(3);
/// How much of an event's data a line has.
const DETAIL_CHARACTERS_MAX: usize = 120;

pub(super) async fn print(service: &Service, arn: &str) -> anyhow::Result<()> {
    Reader::new(service, arn).read(&mut |event| say_line(line(service, event))).await
}

pub(super) async fn follow(service: &Service, arn: &str) -> anyhow::Result<()> {
    Reader::new(service, arn).follow(say_line).await.map(drop)
}

fn say_line(line: Line) -> anyhow::Result<()> {
    Ok(emit(&[line])?)
}

/// Whether an execution waits for a person.
pub(super) fn is_parked(execution: &Value) -> bool {
    execution["compensation"]["status"] == "PARKED"
}

pub(super) struct Reader<'a> {
    service: &'a Service,
    arn: String,
    /// Of the page that has the last event that was read.
    token: Value,
    last_id: u64,
    /// Once it follows an execution, it outlasts any outage.
    is_following: bool,
}

impl<'a> Reader<'a> {
    pub fn new(service: &'a Service, arn: &str) -> Self {
        Self { service, arn: arn.into(), token: Value::Null, last_id: 0, is_following: false }
    }

    /// Leaves out the events so far.
    pub async fn skip_past(&mut self) -> Result<(), CallError> {
        self.last_id = self.newest_id().await?;
        Ok(())
    }

    /// Prints events until the execution has ended or is parked, and returns its description. Says once if it lacks workers.
    pub async fn follow(&mut self, mut print: impl FnMut(Line) -> anyhow::Result<()>) -> anyhow::Result<Value> {
        let (service, mut pauses) = (self.service, PAUSES);
        let (mut looked_at, mut has_warned) = (Instant::now(), false);
        loop {
            // The status is read first, so that no event can come after the last read.
            let execution = self.call("DescribeExecution", json!({"executionArn": self.arn})).await?;
            self.is_following = true;
            if self.newest_id().await? > self.last_id {
                self.read(&mut |event| print(line(service, event))).await?;
                pauses.reset();
            }
            if execution["status"] != "RUNNING" || is_parked(&execution) {
                return Ok(execution);
            }
            if !has_warned && looked_at.elapsed() >= LOOK_FOR_WORKERS_EVERY {
                if let Some(lack) = lack_of_workers(service, &execution).await {
                    aside(&lack);
                    has_warned = true;
                }
                looked_at = Instant::now();
            }
            sleep(pauses.next_pause()).await;
        }
    }

    /// Visits the events that are new.
    async fn read(&mut self, visit: &mut dyn FnMut(&Value) -> anyhow::Result<()>) -> anyhow::Result<()> {
        loop {
            let request = json!({"executionArn": self.arn, "maxResults": PAGE_EVENTS, "nextToken": self.token});
            let mut page = self.call("GetExecutionHistory", request).await?;
            for event in page["events"].as_array().into_iter().flatten() {
                if let Some(id) = event["id"].as_u64().filter(|id| *id > self.last_id) {
                    self.last_id = id;
                    visit(event)?;
                }
            }
            match page["nextToken"].take() {
                Value::Null => return Ok(()),
                token => self.token = token,
            }
        }
    }

    async fn newest_id(&self) -> Result<u64, CallError> {
        let request =
            json!({"executionArn": self.arn, "maxResults": 1, "reverseOrder": true, "includeExecutionData": false});
        Ok(self.call("GetExecutionHistory", request).await?["events"][0]["id"].as_u64().unwrap_or(0))
    }

    async fn call(&self, operation: &'static str, request: Value) -> Result<Value, CallError> {
        let call = Call::new(operation, request);
        if self.is_following { self.service.insist(&call).await } else { self.service.send(&call).await }
    }
}

fn details(event: &Value) -> &Value {
    let mut members = event.as_object().into_iter().flatten();
    members.find(|(name, _)| name.ends_with("EventDetails")).map_or(&Value::Null, |(_, details)| details)
}

pub(super) fn line(service: &Service, event: &Value) -> Line {
    if service.output == Output::Json {
        return event.to_string().into();
    }
    let (details, kind) = (details(event), word(&event["type"]));
    let data: &[&str] =
        if kind.ends_with("StateEntered") || kind.ends_with("StateExited") { &[] } else { &["input", "output"] };
    let keys = ["name", "index", "resourceType", "resource", "workerName", "error", "cause"].iter().chain(data);
    let parts: Vec<_> = keys.map(|key| short(&details[key])).filter(|part| !part.is_empty()).collect();
    let mut detail = parts.join("  ");
    if let Some((end, _)) = detail.char_indices().nth(DETAIL_CHARACTERS_MAX) {
        detail.replace_range(end.., "...");
    }
    let mut table =
        Table::untitled(&[right("id").at_least(4), left("time"), left("event").at_least(23), left("detail")]);
    table.row(&[&word(&event["id"]), &date(&event["timestamp"]), &kind, &detail]);
    table.lines().remove(0)
}

/// How each state of an execution has fared, by all of its events.
pub(super) async fn marks(
    service: &Service,
    arn: &str,
    definition: &Definition,
) -> anyhow::Result<BTreeMap<String, Mark>> {
    let mut replay = Replay::new(definition, None);
    let mut visit = |event: &Value| {
        replay.on_event(event.clone());
        Ok(())
    };
    // A state that is left between these two reads is shown as active, and not as aborted.
    let before = service.describe_execution(arn).await?;
    Reader::new(service, arn).read(&mut visit).await?;
    let after = service.describe_execution(arn).await?;
    let active = [&before, &after].into_iter().filter_map(|execution| execution["activeStates"].as_array()).flatten();
    let active: Vec<_> = active.filter_map(Value::as_str).map(str::to_owned).collect();
    Ok(replay.finish(Some(&active)).marks())
}

/// The failure of the last attempt, unless a state has begun or ended since.
pub(super) async fn last_error(service: &Service, arn: &str) -> String {
    let request =
        json!({"executionArn": arn, "maxResults": RETRY_EVENTS, "reverseOrder": true, "includeExecutionData": false});
    let page = service.call("GetExecutionHistory", request).await.unwrap_or_default();
    let is_of_task = |event: &&Value| event["type"].as_str().is_some_and(|kind| !kind.contains("State"));
    let events = page["events"].as_array().into_iter().flatten().take_while(is_of_task);
    let Some(failure) = events.map(details).find(|details| details["error"].is_string()) else { return String::new() };
    let cause = failure["cause"].as_str().and_then(|cause| cause.lines().next()).unwrap_or_default();
    word(&format!("{} {cause:.DETAIL_CHARACTERS_MAX$}", word(&failure["error"])).trim_end().into())
}
