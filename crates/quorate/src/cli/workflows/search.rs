//! The commands that list and count executions, and show the queues of activities.

use std::collections::BTreeMap;

use quorate_command_line::{Output, aside};
use serde_json::{Value, json};

use super::executions::advice;
use super::history::is_parked;
use super::map_runs::is_map_run;
use super::service::{Service, note};
use super::{arn, date, label, labels, short, table, word};

const STATUSES: [&str; 5] = ["RUNNING", "SUCCEEDED", "FAILED", "TIMED_OUT", "ABORTED"];

/// Which executions are meant.
#[derive(clap::Args, Debug)]
pub struct Search {
    /// The state machine, or the ARN of a map run for its children.
    machine: Option<String>,
    /// Only executions whose name has this text. Among many executions, the next two are faster.
    #[arg(long, value_name = "TEXT")]
    name: Option<String>,
    /// Only executions whose name begins with this text.
    #[arg(long, value_name = "TEXT")]
    name_prefix: Option<String>,
    /// Only executions with exactly this name.
    #[arg(long, value_name = "NAME")]
    name_exact: Option<String>,
    /// Only executions that started at this time or later: an age such as 15m, or a time such as 2026-12-24T18:00:00Z.
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Only executions that started until then.
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Only executions that ended with the error of this name.
    #[arg(long, value_name = "NAME")]
    error: Option<String>,
    /// Only executions with this label. Repeat it for several.
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = label)]
    labels: Vec<(String, String)>,
}

impl Search {
    /// Whether it names neither a machine nor anything about executions.
    pub(super) fn is_empty(&self) -> bool {
        self.machine.is_none() && !self.is_narrowed()
    }

    fn is_narrowed(&self) -> bool {
        [&self.name, &self.name_prefix, &self.name_exact, &self.since, &self.until, &self.error]
            .into_iter()
            .any(Option::is_some)
            || !self.labels.is_empty()
    }

    fn request(&self) -> Value {
        let member = if self.machine.as_deref().is_some_and(is_map_run) { "mapRunArn" } else { "stateMachineArn" };
        let group = self.machine.as_ref().map(|machine| arn("stateMachine", machine));
        json!({
            member: group,
            "name": self.name,
            "namePrefix": self.name_prefix,
            "nameExact": self.name_exact,
            "since": self.since,
            "until": self.until,
            "error": self.error,
            "labels": labels(&self.labels),
        })
    }
}

pub(super) async fn list(
    service: &Service,
    search: Search,
    status: Option<String>,
    limit: usize,
) -> anyhow::Result<()> {
    let status = status.map(|status| status.to_uppercase());
    let wants_parked = status.as_deref() == Some("PARKED");
    let wants_stuck = status.as_deref() == Some("STUCK");
    let mut request = search.request();
    anyhow::ensure!(
        !(wants_parked || wants_stuck) || request["mapRunArn"].is_null(),
        "--status parked and --status stuck take a state machine, not a map run"
    );
    let operation = match (search.is_narrowed() || wants_stuck, wants_parked, &search.machine) {
        (false, true, _) => "Quorate.ListParkedExecutions",
        (false, false, Some(_)) => "ListExecutions",
        _ => "Quorate.FindExecutions",
    };
    if operation != "Quorate.ListParkedExecutions" {
        request["statusFilter"] = json!(status);
    }
    let answer = service.list(operation, request, "executions", limit).await?;
    if wants_parked {
        return print_parked(service, &answer);
    }
    if wants_stuck {
        let row =
            |one: &Value| vec![short(&one["executionArn"]), date(&one["startDate"]), word(&one["stuck"]["reason"])];
        return service.print(&answer, table(&["execution", "started", "stuck because"], &answer["executions"], row));
    }
    let row = |one: &Value| {
        let status = if is_parked(one) { &one["compensation"]["status"] } else { &one["status"] };
        vec![short(&one["executionArn"]), word(status), date(&one["startDate"]), date(&one["stopDate"])]
    };
    service.print(&answer, table(&["execution", "status", "started", "stopped"], &answer["executions"], row))
}

fn print_parked(service: &Service, answer: &Value) -> anyhow::Result<()> {
    let row =
        |one: &Value| vec![short(&one["executionArn"]), date(&one["startDate"]), word(&one["compensation"]["reason"])];
    service.print(answer, table(&["execution", "started", "parked because"], &answer["executions"], row))?;
    if service.output == Output::Text && answer["executions"][0].is_object() {
        aside(&advice("EXECUTION"));
        aside("If code has parked it, deploy a build that mends that, and add `--build BUILD` to the redrive");
    }
    Ok(())
}

pub(super) async fn count(service: &Service, search: Search) -> anyhow::Result<()> {
    let mut sums = BTreeMap::<String, [u64; STATUSES.len()]>::new();
    for page in pages(service, "Quorate.CountExecutions", search.request()).await? {
        for machine in page["stateMachines"].as_array().into_iter().flatten() {
            let sums = sums.entry(word(&machine["stateMachineArn"])).or_default();
            for (sum, status) in sums.iter_mut().zip(STATUSES) {
                *sum += machine["counts"][status].as_u64().unwrap_or(0);
            }
        }
    }
    let item = |(arn, sums): (String, [u64; STATUSES.len()])| json!({"stateMachineArn": arn, "counts": STATUSES.into_iter().zip(sums).collect::<Value>()});
    let answer = json!({"stateMachines": sums.into_iter().map(item).collect::<Value>()});
    let row = |one: &Value| {
        let counts = STATUSES.map(|status| word(&one["counts"][status]));
        [short(&one["stateMachineArn"])].into_iter().chain(counts).collect()
    };
    let titles = ["machine", "running", "succeeded", "failed", "timed out", "aborted"];
    service.print(&answer, table(&titles, &answer["stateMachines"], row))
}

pub(super) async fn queues(service: &Service) -> anyhow::Result<()> {
    let (mut activities, mut unanswered) = (Vec::new(), Vec::new());
    for page in pages(service, "ListActivities", json!({"maxResults": 1000})).await? {
        unanswered = page["unanswered"].as_array().cloned().unwrap_or_default();
        activities.extend(page["activities"].as_array().into_iter().flatten().cloned());
    }
    for silent in &unanswered {
        note(&format!("the workers at node {} are missing: {}", silent["node"], word(&silent["reason"])));
    }
    let answer = json!({"activities": activities, "unanswered": unanswered});
    let row = |one: &Value| {
        let queue = &one["queue"];
        let last =
            if queue["lastPollDate"].is_null() { "no worker has polled".into() } else { date(&queue["lastPollDate"]) };
        vec![
            short(&one["activityArn"]),
            word(&queue["queued"]),
            word(&queue["pollers"]),
            last,
            word(&queue["lastWorker"]),
        ]
    };
    service.print(&answer, table(&["activity", "queued", "polling", "last poll", "by"], &answer["activities"], row))
}

async fn pages(service: &Service, operation: &'static str, mut request: Value) -> anyhow::Result<Vec<Value>> {
    let mut pages = Vec::new();
    loop {
        let mut page = service.call(operation, request.clone()).await?;
        request["nextToken"] = page["nextToken"].take();
        pages.push(page);
        if request["nextToken"].is_null() {
            return Ok(pages);
        }
    }
}
