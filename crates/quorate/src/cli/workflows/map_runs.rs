//! `quorate workflow map-run`: how far the distributed `Map` states of an execution are.

use std::collections::BTreeSet;

use anyhow::ensure;
use quorate_command_line::{Line, Output, facts};
use serde_json::{Value, json};

use super::service::{CallError, Service};
use super::{date, execution_arn, short, word};

/// What has become of items or children, and the word for it.
const COUNTS: [(&str, &str); 7] = [
    ("pending", "pending"),
    ("running", "running"),
    ("succeeded", "succeeded"),
    ("failed", "failed"),
    ("timedOut", "timed out"),
    ("aborted", "aborted"),
    ("pendingRedrive", "to redrive"),
];

/// How many children are named of those that failed, and of those that timed out; and how many characters of each cause.
const NAMED_FAILURES_MAX: usize = 3;
const CAUSE_LENGTH_MAX: usize = 200;

pub(super) fn is_map_run(name: &str) -> bool {
    name.starts_with("arn:") && name.split(':').nth(5) == Some("mapRun")
}

/// Shows the map run with this ARN, or all that the execution with this name remembers.
pub(super) async fn show(service: &Service, name: &str) -> anyhow::Result<()> {
    let runs = match is_map_run(name) {
        true => vec![service.call("DescribeMapRun", json!({"mapRunArn": name})).await?],
        false => runs_of(service, &execution_arn(name)?).await?,
    };
    ensure!(!runs.is_empty(), "{name} has no map run: only a Map in the mode DISTRIBUTED starts one");
    let mut lines = Vec::new();
    for run in runs.iter().filter(|_| service.output == Output::Text) {
        lines.extend((!lines.is_empty()).then(|| Line::from(String::new())));
        lines.extend(describe(run));
        lines.extend(warnings_of(run).map(Line::from));
        for (member, status) in [("failed", "FAILED"), ("timedOut", "TIMED_OUT")] {
            if run["executionCounts"][member].as_u64().is_some_and(|count| count > 0) {
                // The counts are of use also to a user that may not see the children.
                lines.extend(failures(service, run, status).await.into_iter().flatten().map(Line::from));
            }
        }
    }
    service.print(&json!({"mapRuns": runs}), lines)
}

/// The lines for the warnings of an execution's map runs. The command that adds them does not fail for their sake.
pub(super) async fn warnings(service: &Service, execution_arn: &str) -> BTreeSet<String> {
    if service.output != Output::Text {
        return BTreeSet::new();
    }
    runs_of(service, execution_arn).await.unwrap_or_default().iter().flat_map(warnings_of).collect()
}

async fn runs_of(service: &Service, execution_arn: &str) -> Result<Vec<Value>, CallError> {
    let listed = service.list("ListMapRuns", json!({"executionArn": execution_arn}), "mapRuns", 0).await?;
    let mut runs = Vec::new();
    for run in listed["mapRuns"].as_array().into_iter().flatten() {
        runs.push(service.call("DescribeMapRun", json!({"mapRunArn": run["mapRunArn"]})).await?);
    }
    Ok(runs)
}

fn warnings_of(run: &Value) -> impl Iterator<Item = String> {
    run["readerWarnings"].as_array().into_iter().flatten().map(|warning| format!("warning: {}", word(warning)))
}

/// The lines for the latest children with this status, and for the command that lists all.
async fn failures(service: &Service, run: &Value, status: &str) -> Result<Vec<String>, CallError> {
    let request = json!({"mapRunArn": run["mapRunArn"], "statusFilter": status, "maxResults": NAMED_FAILURES_MAX});
    let listed = service.call("ListExecutions", request).await?;
    let (mut lines, status) = (Vec::new(), status.to_lowercase());
    for child in listed["executions"].as_array().into_iter().flatten() {
        let child = service.describe_execution(&word(&child["executionArn"])).await?;
        let cause = word(&child["cause"]).chars().take(CAUSE_LENGTH_MAX).collect();
        let parts = [status.replace('_', " "), short(&child["executionArn"]), word(&child["error"]), cause];
        lines.push(Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join(": "));
    }
    lines.push(format!("list them: quorate workflow list {} --status {status}", word(&run["mapRunArn"])));
    Ok(lines)
}

fn describe(run: &Value) -> Vec<Line> {
    let unless_zero = |member: &str, unit: &str| {
        let limit = run[member].as_f64().filter(|limit| *limit > 0.0);
        limit.map(|limit| format!("{limit}{unit}")).unwrap_or_default()
    };
    facts(&[
        ("map run", word(&run["mapRunArn"])),
        ("execution", short(&run["executionArn"])),
        ("status", word(&run["status"])),
        ("progress", progress(&run["itemCounts"])),
        ("items", counts(&run["itemCounts"])),
        ("children", counts(&run["executionCounts"])),
        ("at once", unless_zero("maxConcurrency", "")),
        ("tolerated failures", unless_zero("toleratedFailureCount", "")),
        ("tolerated share", unless_zero("toleratedFailurePercentage", " %")),
        ("started", date(&run["startDate"])),
        ("redriven", date(&run["redriveDate"])),
        ("stopped", date(&run["stopDate"])),
    ])
}

/// The share of the items that have ended.
fn progress(items: &Value) -> String {
    let ended: u64 =
        ["succeeded", "failed", "timedOut", "aborted"].iter().filter_map(|member| items[member].as_u64()).sum();
    let percent = (ended * 100).checked_div(items["total"].as_u64().unwrap_or(0));
    percent.map(|percent| format!("{percent} %")).unwrap_or_default()
}

fn counts(counts: &Value) -> String {
    let occurring = COUNTS.iter().filter(|(member, _)| counts[member].as_u64().is_some_and(|count| count > 0));
    let parts = Vec::from_iter(occurring.map(|(member, title)| format!("{} {title}", counts[member])));
    if parts.is_empty() { word(&counts["total"]) } else { format!("{}: {}", counts["total"], parts.join(", ")) }
}
