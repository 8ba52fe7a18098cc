//! What `quorate rollout` prints for people.

use std::time::Duration;

use quorate_command_line::{Line, Table, left, right};
use quorate_timing::duration::approximate;
use serde_json::Value;

use super::status::{Rollout, State};
use crate::cli::workflows::parking_advice;

pub(super) fn title(Rollout { service, group, execution, shares, .. }: &Rollout) -> String {
    let shares = Vec::from_iter(shares.iter().map(|share| format!("{share} %"))).join(", ");
    format!("rollout of {service} to {group}: {shares} (the execution {execution})")
}

/// One rollout with a row for each step.
pub(super) fn whole(rollout: &Rollout) -> Vec<Line> {
    let numbers = ["share", "time", "requests", "errors", "baseline", "p50", "baseline"].map(right);
    let mut table = Table::new(&[&numbers[..], &[left("verdict")]].concat());
    for (at, share) in rollout.shares.iter().enumerate() {
        let step = rollout.steps.get(at).unwrap_or(&Value::Null);
        let (own, usual) = (&step["Group"], &step["Baseline"]);
        let requests = own["Requests"].as_u64().map(|count| count.to_string()).unwrap_or_default();
        let cells = [
            format!("{share} %"),
            time(step),
            requests,
            errors(own),
            errors(usual),
            p50(own),
            p50(usual),
            verdict(step),
        ];
        table.row_of(cells.into());
    }
    let mut lines = vec![title(rollout).into()];
    lines.extend(table.lines());
    lines.push(outcome(rollout).into());
    lines
}

/// What has happened since `shown`.
pub(super) fn changes(shown: Option<&Rollout>, rollout: &Rollout) -> Vec<Line> {
    let mut lines = Vec::from_iter(shown.is_none().then(|| title(rollout)));
    for (at, step) in rollout.steps.iter().enumerate() {
        if shown.is_some_and(|shown| shown.steps.get(at) == Some(step)) || step["Share"] == 100 {
            continue;
        }
        let (own, usual) = (&step["Group"], &step["Baseline"]);
        let told = match own["Requests"].as_u64() {
            None => "measuring".to_owned(),
            Some(0) => format!("{}, no requests; {}", time(step), verdict(step)),
            Some(count) => {
                let against = Some(errors(usual)).filter(|it| !it.is_empty()).map(|it| format!(" against {it}"));
                format!(
                    "{}, {count} requests, {} errors{}; {}",
                    time(step),
                    errors(own),
                    against.unwrap_or_default(),
                    verdict(step)
                )
            }
        };
        lines.push(format!("{:>3} %  {told}", step["Share"].to_string()));
    }
    if !matches!(rollout.state, State::Starting | State::Running) {
        lines.push(outcome(rollout));
    }
    lines.into_iter().map(Line::from).collect()
}

pub(super) fn list(rollouts: &[Rollout]) -> Vec<Line> {
    if rollouts.is_empty() {
        return vec!["there are no rollouts: `quorate rollout --help` shows how to start one".into()];
    }
    let mut table =
        Table::new(&[left("service"), left("group"), left("started"), right("step"), left("state"), left("reason")]);
    for rollout in rollouts {
        let share = rollout.steps.last().map(|step| format!("{} %", step["Share"])).unwrap_or_default();
        let state = serde_json::json!(rollout.state).as_str().unwrap_or_default().to_owned();
        let reason = rollout.reason.clone().unwrap_or_default();
        table.row(&[&rollout.service, &rollout.group, &rollout.started, &share, &state, &reason]);
    }
    table.lines()
}

fn outcome(rollout: &Rollout) -> String {
    let Rollout { service, group, execution, .. } = rollout;
    let reason = rollout.reason.as_deref().unwrap_or("it was stopped");
    match (rollout.state, rollout.obstacle.as_deref()) {
        (State::Starting, _) => "starting, or waiting for an earlier rollout".to_owned(),
        (State::Running, _) => format!("running: step {} of {}", rollout.steps.len(), rollout.shares.len()),
        (State::Done, _) => format!("done: {group} has all requests of {service}"),
        (State::GoingBack, None) => format!("going back: {reason}"),
        (State::GoingBack, Some("Quorate.Service.NoTargets")) => {
            format!("going back as soon as another group than {group} has a working target: {reason}")
        }
        (State::GoingBack, Some(error)) => {
            format!("going back, which fails with {error}: see `quorate workflow history {execution}`")
        }
        (State::Parked, why) => format!("cannot go back: {}. {}", why.unwrap_or_default(), parking_advice(execution)),
        (State::WentBack, _) => format!("went back: {reason}"),
        (State::Stopped, _) => format!("stopped, and left the weights as they are: {reason}"),
    }
}

fn verdict(step: &Value) -> String {
    let Some(verdict) = step["Verdict"].as_str() else { return String::new() };
    format!("{}: {}", verdict.replace('-', " "), step["Reason"].as_str().unwrap_or_default())
}

fn time(step: &Value) -> String {
    let time = step["Seconds"].as_f64().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    time.map(approximate).unwrap_or_default()
}

fn errors(side: &Value) -> String {
    let counts = side["Errors"].as_f64().zip(side["Requests"].as_f64().filter(|count| *count > 0.0));
    counts.map(|(errors, requests)| format!("{:.2} %", 100.0 * errors / requests)).unwrap_or_default()
}

fn p50(side: &Value) -> String {
    side["P50Ms"].as_f64().map(|millis| format!("{millis:.2} ms")).unwrap_or_default()
}
