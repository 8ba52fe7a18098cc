//! `quorate rollout start`: checks that a rollout can come to a verdict, stores the workflow, and starts it.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use http::{Method, StatusCode};
use quorate_cluster_client::{Cluster, ErrorKind};
use quorate_command_line::aside;
use quorate_control_plane::service_path;
use quorate_meter::ReportList;
use quorate_service_catalog::DEFAULT_GROUP;
use quorate_service_catalog::report::TargetState;
use quorate_service_catalog::stored::ServiceRow;
use quorate_timing::duration::{self, some_seconds};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{MACHINE_PREFIX, POLL_PAUSE, WORKFLOW, name, status};
use crate::cli::workflows::{definition_as_json, read_definition, unique_name};

/// With these limits, the history of an execution stays below its own.
const STEPS_MAX: usize = 20;
const STEP_TIME_MAX: Duration = Duration::from_secs(24 * 3600);
const DEFAULT_WAIT_MAX: Duration = Duration::from_secs(30 * 60);
/// How long the proxies get to learn of a target that was just added, and to check it.
const READY_WAIT_MAX: Duration = Duration::from_secs(5);

/// Starts a rollout.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate rollout start web v2
  quorate rollout start web v2 --steps 1,10,50 --step-time 10m
  quorate rollout start web v2 --wait-max 5m --if-quiet proceed     for a service with few requests
  quorate rollout start web v2 --detach

Ctrl-C only detaches. The exit status is 0 at 100 %, 3 if the rollout has ended otherwise, and 1 if the command itself fails.")]
pub struct StartArgs {
    /// The service.
    #[arg(value_parser = name)]
    service: String,
    /// The group that is to get all its requests.
    #[arg(value_parser = name)]
    group: String,
    /// The group's share at each step, in percent. After the last, it gets 100 %.
    #[arg(long, value_name = "PERCENT", value_delimiter = ',', default_value = "5,25,50")]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=100))]
    steps: Vec<u8>,
    /// How long each step is measured at least.
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = some_seconds)]
    step_time: Duration,
    /// How long a step may take to get enough requests. Default: 30m, or twice --step-time if that is longer.
    #[arg(long, value_name = "TIME", value_parser = some_seconds)]
    wait_max: Option<Duration>,
    /// What to do if a step has too few requests after that time.
    #[arg(long, value_enum, default_value_t)]
    if_quiet: IfQuiet,
    /// A step has enough requests when they rule out that the group has so many percentage points more errors.
    #[arg(long, value_name = "POINTS", default_value_t = 2.0)]
    rule_out: f64,
    /// By how much p50 and p99 of the group may be higher.
    #[arg(long, value_name = "TIME", default_value = "5ms", value_parser = duration::parse)]
    latency_margin: Duration,
    /// How many targets of the group may be ejected or down during a step.
    #[arg(long, value_name = "COUNT", default_value_t = 0)]
    failing_max: u8,
    /// Run this workflow, in YAML or JSON, instead of the one that `quorate rollout definition` prints.
    #[arg(long, value_name = "FILE")]
    definition: Option<PathBuf>,
    /// End as soon as the rollout has started.
    #[arg(long)]
    pub(super) detach: bool,
}

/// What a step without enough requests leads to.
#[derive(clap::ValueEnum, serde::Serialize, Clone, Copy, Debug, Default)]
#[serde(rename_all = "lowercase")]
enum IfQuiet {
    /// Go back.
    #[default]
    Back,
    /// Go on with the next step.
    Proceed,
}

/// Returns the execution, as `MACHINE:NAME`.
pub(super) async fn start(cluster: &Cluster, args: &StartArgs) -> anyhow::Result<String> {
    let (input, service) = (args.input()?, &args.service);
    let definition = match &args.definition {
        Some(file) => read_definition(file)?,
        None => definition_as_json(WORKFLOW)?,
    };
    let stored: ServiceRow = cluster.get_json(&service_path(service)).await?;
    if let Some(other) = status::running(cluster, service).await?.pop() {
        bail!(
            "a rollout of {service} runs already, as {other}: wait with `quorate rollout status {service} --watch`, or say `quorate rollout abort {service}`"
        );
    }
    check_groups(&stored, &args.group)?;
    check_proxies(cluster, service, &args.group).await?;

    let machine = format!("{MACHINE_PREFIX}{service}");
    store(cluster, &machine, &definition).await?;
    let name = format!("{}-{:.8}", args.group, unique_name());
    let (path, request) = (format!("/v1/workflows/{machine}/executions"), json!({ "name": name, "input": input }));
    // Under one name, a second request starts nothing.
    let started = cluster.json::<Value>(Method::POST, &path, Some(&request)).await;
    match started {
        Err(error) if error.kind() == ErrorKind::Unknown => {
            bail!("{error}. The rollout may have started: look with `quorate rollout status {service}`")
        }
        started => Ok(started.map(|_| format!("{machine}:{name}"))?),
    }
}

impl StartArgs {
    fn input(&self) -> anyhow::Result<Value> {
        let steps = self.steps.strip_suffix(&[100]).unwrap_or(&self.steps);
        ensure!(self.steps.is_sorted_by(|one, next| one < next), "--steps must rise, like 5,25,50");
        ensure!(!steps.is_empty(), "--steps needs a share below 100, at which the groups can be compared");
        ensure!(steps.len() <= STEPS_MAX, "--steps has at most {STEPS_MAX} shares");
        ensure!(self.rule_out > 0.0 && self.rule_out <= 100.0, "--rule-out is above 0, and at most 100");
        ensure!(
            self.step_time.max(self.wait_max.unwrap_or_default()) <= STEP_TIME_MAX,
            "--step-time and --wait-max are at most 24h"
        );
        let wait_max = self.wait_max.unwrap_or(DEFAULT_WAIT_MAX.max(2 * self.step_time));
        ensure!(
            wait_max > self.step_time,
            "--wait-max must be longer than --step-time, which is {}",
            duration::format(self.step_time)
        );
        Ok(json!({
            "Group": self.group,
            "Steps": steps,
            "StepSeconds": self.step_time.as_secs_f64(),
            "WaitSecondsMax": wait_max.as_secs_f64(),
            "IfQuiet": self.if_quiet,
            "RuleOutPoints": self.rule_out,
            "LatencyMarginMs": self.latency_margin.as_secs_f64() * 1e3,
            "FailingMax": self.failing_max,
        }))
    }
}

fn check_groups(stored: &ServiceRow, group: &str) -> anyhow::Result<()> {
    let (service, groups) = (&stored.name, stored.settings["groups"].as_object().cloned().unwrap_or_default());
    let add_target = format!("`quorate target add {service} ADDRESS --group {group}`");
    if !groups.contains_key(group) {
        let usual = if groups.is_empty() { format!(" --group {DEFAULT_GROUP}=100") } else { String::new() };
        bail!(
            "{service} has no group {group}: say `quorate service update {service}{usual} --group {group}=0`, and then {add_target}"
        );
    }
    let has_rival = groups.iter().any(|(name, weight)| name != group && *weight != 0);
    ensure!(has_rival, "{group} has all requests of {service} already");
    let mut ready = stored.targets.iter().filter(|target| target.weight > 0 && !target.draining);
    let has_target = ready.any(|target| target.group.as_deref().unwrap_or(DEFAULT_GROUP) == group);
    ensure!(has_target, "{group} has no target that takes requests: add one with {add_target}");
    Ok(())
}

/// Asks through a node, as the workflow will.
async fn check_proxies(cluster: &Cluster, service: &str, group: &str) -> anyhow::Result<()> {
    let until = Instant::now() + READY_WAIT_MAX;
    loop {
        let list = cluster.get_json::<ReportList>(&format!("{}/reports", service_path(service))).await;
        let list = list.context("cannot ask the proxies, whose keys begin with quorate/proxies/")?;
        match readiness(&list, service, group) {
            Err(_) if Instant::now() < until => sleep(POLL_PAUSE).await,
            Err(error) => return Err(error),
            Ok(()) => {
                for (proxy, why) in &list.silent {
                    aside(&format!("quorate: the requests of the proxy {proxy} will not count: {why}"));
                }
                return Ok(());
            }
        }
    }
}

fn readiness(list: &ReportList, service: &str, group: &str) -> anyhow::Result<()> {
    let served = Vec::from_iter(list.reports.values().filter_map(|report| report.services.get(service)));
    if served.is_empty() {
        match list.silent.values().next() {
            Some(why) => bail!("the node reaches no proxy of {service}, so no verdict could be read: {why}"),
            None => bail!("no proxy serves {service}: start one with `quorate proxy`, or see `quorate proxy list`"),
        }
    }
    for served in served {
        let mut own = served.counters.targets.iter().filter(|target| target.group == group);
        let state = own.clone().next().map_or("unknown".to_owned(), |target| format!("{}", target.state));
        // A target that an earlier rollout has left ejected gets its next trial only when its group has a weight.
        let is_up = own.any(|target| target.state <= TargetState::Starting || target.state == TargetState::Ejected);
        ensure!(
            is_up,
            "no target of {group} is up at some proxy, where the first is {state}: see `quorate service show {service}`"
        );
    }
    Ok(())
}

/// Creates or updates the state machine, and fails if a node says that it cannot run.
async fn store(cluster: &Cluster, machine: &str, definition: &str) -> anyhow::Result<()> {
    let (path, request) = (format!("/v1/workflows/{machine}"), json!({ "definition": definition }));
    let stored = match cluster.json::<Value>(Method::PATCH, &path, Some(&request)).await {
        Err(error) if error.http_status() == Some(StatusCode::NOT_FOUND) => {
            cluster.json(Method::PUT, &path, Some(&request)).await
        }
        stored => stored,
    };
    let stored = stored.with_context(|| format!("cannot store the workflow {machine}"))?;
    for diagnostic in stored["diagnostics"].as_array().into_iter().flatten() {
        let message = diagnostic["message"].as_str().unwrap_or_default();
        ensure!(diagnostic["code"] != "TASK_NOT_CONFIGURED", "the rollout was not started, since {message}");
        aside(&format!("quorate: {message}"));
    }
    Ok(())
}
