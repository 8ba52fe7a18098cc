//! `quorate workflow limit` and `quorate workflow retention`. Each shows its setting, or replaces it.

use std::time::Duration;

use anyhow::ensure;
use quorate_command_line::facts;
use quorate_timing::duration::{self, some_seconds};
use serde_json::{Value, json};

use super::service::Service;
use super::{arn, word};

pub(super) const LIMIT_EXAMPLES: &str = "Examples:
  quorate workflow limit order --concurrency 100
  quorate workflow limit order --concurrency 100 --key '$.customer' --key-concurrency 2
  quorate workflow limit --activity charge --rate 600 --per 1m
  quorate workflow limit order                     shows it, and how many wait
  quorate workflow limit order --remove";

pub(super) const RETENTION_EXAMPLES: &str = "Examples:
  quorate workflow retention order --succeeded 1d --failed 30d
  quorate workflow retention order                 shows it
  quorate workflow retention order --remove";

/// A limit. Its flags replace all of the former one.
#[derive(clap::Args, Debug)]
pub struct Limit {
    /// The state machine whose executions are limited.
    #[arg(required_unless_present = "activity", conflicts_with = "activity")]
    machine: Option<String>,
    /// Instead, the activity whose tasks are limited.
    #[arg(long, value_name = "NAME")]
    activity: Option<String>,
    /// How many may run at once. 0 holds all back.
    #[arg(long, value_name = "N")]
    concurrency: Option<u32>,
    /// How many may begin within any period.
    #[arg(long, value_name = "N")]
    rate: Option<u32>,
    /// The period of the rates, in whole seconds. Default: 1s.
    #[arg(long, value_name = "DURATION", value_parser = some_seconds)]
    per: Option<Duration>,
    /// A path into the input. The next two flags count for each value there.
    #[arg(long, value_name = "PATH")]
    key: Option<String>,
    /// How many with one key may run at once.
    #[arg(long, value_name = "N", requires = "key")]
    key_concurrency: Option<u32>,
    /// How many with one key may begin within any period.
    #[arg(long, value_name = "N", requires = "key")]
    key_rate: Option<u32>,
    /// Let all pass.
    #[arg(long, conflicts_with_all = ["concurrency", "rate", "per", "key"])]
    remove: bool,
}

/// How long executions are kept. An end that is left out gets the cluster's retention.
#[derive(clap::Args, Debug)]
pub struct Retention {
    /// The state machine.
    machine: String,
    /// How long after a success.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    succeeded: Option<Duration>,
    /// How long after a failure.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    failed: Option<Duration>,
    /// How long after a timeout.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    timed_out: Option<Duration>,
    /// How long after a stop.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    aborted: Option<Duration>,
    /// Keep all as long as the cluster says.
    #[arg(long, conflicts_with_all = ["succeeded", "failed", "timed_out", "aborted"])]
    remove: bool,
}

pub(super) async fn limit(service: &Service, limit: Limit) -> anyhow::Result<()> {
    ensure!(limit.per.is_none_or(|per| per.subsec_nanos() == 0), "--per takes whole seconds");
    let resource_arn = match &limit.activity {
        Some(activity) => arn("activity", activity),
        None => arn("stateMachine", limit.machine.as_deref().unwrap_or_default()),
    };
    let members = json!({
        "concurrency": limit.concurrency, "rate": limit.rate, "periodSeconds": limit.per.map(|per| per.as_secs()),
        "key": limit.key, "keyConcurrency": limit.key_concurrency, "keyRate": limit.key_rate,
    });
    let policy = put_or_show(service, "Quorate.PutLimit", ("resourceArn", resource_arn), members, limit.remove).await?;
    let limit = &policy["limit"];
    if limit.is_null() {
        return service.print(&policy, ["no limit"]);
    }
    let period = duration::format(Duration::from_secs(limit["periodSeconds"].as_u64().unwrap_or(1)));
    let rate = |member: &str| limit[member].as_u64().map(|count| format!("{count} in {period}")).unwrap_or_default();
    let known = [
        ("at once", word(&limit["concurrency"])),
        ("rate", rate("rate")),
        ("key", word(&limit["key"])),
        ("at once for a key", word(&limit["keyConcurrency"])),
        ("rate for a key", rate("keyRate")),
        ("running", word(&policy["running"])),
        ("waiting", word(&policy["waiting"])),
    ];
    service.print(&policy, facts(&known))
}

pub(super) async fn retention(service: &Service, retention: Retention) -> anyhow::Result<()> {
    let ends = [
        ("succeeded", "succeededSeconds", retention.succeeded),
        ("failed", "failedSeconds", retention.failed),
        ("timed out", "timedOutSeconds", retention.timed_out),
        ("aborted", "abortedSeconds", retention.aborted),
    ];
    let members = ends
        .iter()
        .map(|(_, member, kept)| (*member, json!(kept.map(|kept| kept.as_secs_f64().ceil() as u64))))
        .collect();
    let machine = ("stateMachineArn", arn("stateMachine", &retention.machine));
    let policy = put_or_show(service, "Quorate.PutRetention", machine, members, retention.remove).await?;
    let kept = |member: &str| {
        policy["retention"][member].as_u64().map(|seconds| duration::format(Duration::from_secs(seconds)))
    };
    let known =
        ends.map(|(end, member, _)| (end, kept(member).unwrap_or_else(|| "as long as the cluster says".to_owned())));
    service.print(&policy, facts(&known))
}

/// Returns the policy. `subject` is the member that names its owner in the operation, and that owner's ARN.
async fn put_or_show(
    service: &Service,
    operation: &'static str,
    (subject, owner_arn): (&str, String),
    mut members: Value,
    removes: bool,
) -> anyhow::Result<Value> {
    if !removes && members.as_object().is_some_and(|all| all.values().all(Value::is_null)) {
        return Ok(service.call("Quorate.DescribePolicy", json!({"resourceArn": owner_arn})).await?);
    }
    members[subject] = owner_arn.into();
    Ok(service.call(operation, members).await?)
}
