//! `quorate workflow map-run`: how far the distributed `Map` states of an execution are.

use anyhow::ensure;
use serde_json::{Value, json};

use super::service::Service;
use super::{date, execution_arn, short, word};
use crate::cli::shared::{Line, facts};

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

/// Shows the map run with this ARN, or all that the execution with this name remembers.
pub(super) async fn show(service: &Service, name: &str) -> anyhow::Result<()> {
    let mut arns = Vec::new();
    if name.starts_with("arn:") && name.split(':').nth(5) == Some("mapRun") {
        arns.push(name.to_owned());
    } else {
        let listed = service.list("ListMapRuns", json!({"executionArn": execution_arn(name)?}), "mapRuns", 0).await?;
        arns.extend(listed["mapRuns"].as_array().into_iter().flatten().map(|run| word(&run["mapRunArn"])));
    }
    ensure!(!arns.is_empty(), "{name} has no map run: only a Map in the mode DISTRIBUTED starts one");
    let mut runs = Vec::new();
    for arn in arns {
        runs.push(service.call("DescribeMapRun", json!({"mapRunArn": arn})).await?);
    }
    let mut lines = Vec::new();
    for run in &runs {
        lines.extend((!lines.is_empty()).then(|| Line::from(String::new())));
        lines.extend(describe(run));
        let warnings = run["readerWarnings"].as_array().into_iter().flatten();
        lines.extend(warnings.map(|warning| Line::from(format!("warning: {}", word(warning)))));
    }
    service.print(&json!({"mapRuns": runs}), lines)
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
    let ended: u64 = ["succeeded", "failed", "timedOut"].iter().filter_map(|member| items[member].as_u64()).sum();
    let percent = (ended * 100).checked_div(items["total"].as_u64().unwrap_or(0));
    percent.map(|percent| format!("{percent} %")).unwrap_or_default()
}

fn counts(counts: &Value) -> String {
    let occurring = COUNTS.iter().filter(|(member, _)| counts[member].as_u64().is_some_and(|count| count > 0));
    let parts = Vec::from_iter(occurring.map(|(member, title)| format!("{} {title}", counts[member])));
    if parts.is_empty() { word(&counts["total"]) } else { format!("{}: {}", counts["total"], parts.join(", ")) }
}
