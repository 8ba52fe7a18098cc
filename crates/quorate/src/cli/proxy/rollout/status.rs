//! Finds rollouts, and reads how far they are: the plan is the execution's input, and the steps are the newest `Progress` in its history.

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::StatusCode;
use quorate_cluster_client::{Cluster, Error};
use serde::Serialize;
use serde_json::Value;

use super::MACHINE_PREFIX;
use crate::cli::workflows::date;

/// How many events are read at first, and how many pages of a thousand after that.
const RECENT_EVENTS: usize = 20;
const PAGES_MAX: usize = 25;
/// How many requests a list makes at once.
const AT_ONCE_MAX: usize = 8;

/// A rollout, as `--output json` prints it.
#[derive(Serialize, Clone, PartialEq, Debug)]
pub(super) struct Rollout {
    pub service: String,
    pub group: String,
    /// As `quorate workflow` calls it.
    pub execution: String,
    pub state: State,
    /// Why it goes back, or has ended without reaching 100 %.
    pub reason: Option<String>,
    /// What keeps it from going back.
    pub obstacle: Option<String>,
    pub started: String,
    pub ended: Option<String>,
    /// The shares of all steps, with the final 100.
    pub shares: Vec<u64>,
    /// The steps that have begun: each with its `Share`, and the newest result of `quorate:readVerdict`.
    pub steps: Vec<Value>,
}

#[derive(Serialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "kebab-case")]
pub(super) enum State {
    /// It has not shifted anything yet.
    Starting,
    Running,
    GoingBack,
    /// The way back waits for a person.
    Parked,
    Done,
    WentBack,
    /// It has ended, and has left the weights as they were at that moment.
    Stopped,
}

impl State {
    pub fn is_at_rest(self) -> bool {
        !matches!(self, Self::Starting | Self::Running | Self::GoingBack)
    }
}

impl Rollout {
    pub async fn read(cluster: &Cluster, execution: &str) -> Result<Self, Error> {
        let described: Value = cluster.get_json(&path_of(execution)).await?;
        let steps = progress(cluster, execution).await?;
        let plan = parsed(&described["input"]);
        let compensation = &described["compensation"];
        let state = match (described["status"].as_str(), compensation["status"].as_str()) {
            (Some("SUCCEEDED"), _) => State::Done,
            (_, Some("PARKED")) => State::Parked,
            (_, Some("RUNNING")) => State::GoingBack,
            (_, Some("COMPLETED")) => State::WentBack,
            (Some("RUNNING"), _) if steps.is_empty() => State::Starting,
            (Some("RUNNING"), _) => State::Running,
            _ => State::Stopped,
        };
        let first_text = |values: &[&Value]| values.iter().find_map(|value| value.as_str()).map(str::to_owned);
        let shares = plan["Steps"].as_array().into_iter().flatten().filter_map(Value::as_u64);
        Ok(Self {
            service: service_of(execution).to_owned(),
            group: plan["Group"].as_str().unwrap_or_default().to_owned(),
            execution: execution.to_owned(),
            state,
            reason: first_text(&[
                &described["cause"],
                &compensation["cause"],
                &described["error"],
                &compensation["error"],
            ]),
            obstacle: first_text(&[&compensation["reason"], &compensation["failing"]["error"]]),
            started: date(&described["startDate"]),
            ended: described.get("stopDate").map(date),
            shares: shares.chain([100]).collect(),
            steps,
        })
    }

    /// Whether only figures differ.
    pub fn is_at_same_point(&self, other: &Self) -> bool {
        let point = |it: &Self| {
            (it.state, it.obstacle.clone(), it.steps.len(), it.steps.last().map(|step| step["Verdict"].clone()))
        };
        point(self) == point(other)
    }
}

pub(super) fn path_of(execution: &str) -> String {
    format!("/v1/executions/{}", quorate_client::api::encoded(execution))
}

pub(super) fn service_of(execution: &str) -> &str {
    let machine = execution.split(':').next().unwrap_or_default();
    machine.strip_prefix(MACHINE_PREFIX).unwrap_or(machine)
}

async fn progress(cluster: &Cluster, execution: &str) -> Result<Vec<Value>, Error> {
    let mut path = format!("{}/history?reverse=true&limit={RECENT_EVENTS}", path_of(execution));
    for _ in 0..=PAGES_MAX {
        let page: Value = cluster.get_json(&path).await?;
        for event in page["events"].as_array().into_iter().flatten() {
            if let Some(steps) = parsed(&event["stateEnteredEventDetails"]["input"])["Progress"].as_array() {
                return Ok(steps.clone());
            }
        }
        let Some(next) = page["next"].as_str() else { break };
        path = next.replace(&format!("limit={RECENT_EVENTS}&"), "limit=1000&");
    }
    Ok(Vec::new())
}

fn parsed(text: &Value) -> Value {
    text.as_str().and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

/// The rollouts of a service that have not ended, newest first.
pub(super) async fn running(cluster: &Cluster, service: &str) -> Result<Vec<String>, Error> {
    Ok(executions(cluster, service, "status=running&limit=100").await?.into_iter().map(|(_, name)| name).collect())
}

/// The rollout that runs, and that others wait for; or else the newest.
pub(super) async fn present(cluster: &Cluster, service: &str) -> Result<Option<String>, Error> {
    match running(cluster, service).await?.pop() {
        None => Ok(executions(cluster, service, "limit=1").await?.pop().map(|(_, name)| name)),
        oldest => Ok(oldest),
    }
}

/// The newest rollouts of one service, or of all.
pub(super) async fn newest(cluster: &Cluster, service: Option<&str>, limit: u16) -> Result<Vec<Rollout>, Error> {
    let services = match service {
        Some(service) => vec![service.to_owned()],
        None => services_with_machines(cluster).await?,
    };
    let filter = format!("limit={limit}");
    let lists = stream::iter(&services).map(|service| executions(cluster, service, &filter)).buffered(AT_ONCE_MAX);
    let mut found: Vec<_> = lists.try_concat().await?;
    found.sort_by(|one, other| other.0.total_cmp(&one.0));
    let newest = found.iter().take(limit.into());
    stream::iter(newest)
        .map(|(_, execution)| Rollout::read(cluster, execution))
        .buffered(AT_ONCE_MAX)
        .try_collect()
        .await
}

async fn services_with_machines(cluster: &Cluster) -> Result<Vec<String>, Error> {
    let (mut services, mut next) = (Vec::new(), Some("/v1/workflows?region=us-east-1".to_owned()));
    while let Some(path) = next {
        let page: Value = cluster.get_json(&path).await?;
        let names =
            page["stateMachines"].as_array().into_iter().flatten().filter_map(|machine| machine["name"].as_str());
        let own = names.filter_map(|name| super::name(name.strip_prefix(MACHINE_PREFIX)?).ok());
        services.extend(own);
        next = page["next"].as_str().map(str::to_owned);
    }
    Ok(services)
}

/// Executions of a service's machine, newest first: when each began, and `MACHINE:NAME`.
async fn executions(cluster: &Cluster, service: &str, filter: &str) -> Result<Vec<(f64, String)>, Error> {
    let machine = format!("{MACHINE_PREFIX}{service}");
    let page: Value = match cluster.get_json(&format!("/v1/executions?machine={machine}&{filter}")).await {
        Err(error) if error.http_status() == Some(StatusCode::NOT_FOUND) => return Ok(Vec::new()),
        page => page?,
    };
    let entry = |one: &Value| {
        let name = one["name"].as_str()?;
        Some((one["startDate"].as_f64()?, format!("{machine}:{name}")))
    };
    Ok(page["executions"].as_array().into_iter().flatten().filter_map(entry).collect())
}
