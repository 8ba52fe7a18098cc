//! The request of our own protocol for workers: reports on several tasks, and the wish for the next ones. `quorate_herd::Exchange` has
//! the rules.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use quorate_herd::{Claimed, Exchange, Exchanged, Progress, Receipt, Report};
use quorate_states_language::definition::is_build;
use quorate_states_language::execution::{DECISIONS_SUFFIX, Decision};
use serde_json::{Value, json};

use crate::arn::{ACTIVITY, Arn, MACHINE};
use crate::catalog::{Activity, key};
use crate::exception::Exception;
use crate::shape::Request;
use crate::{Answer, Api, Caller, Need, Right};

/// How many reports and activities a request may have, how many tasks it may ask for, and how long it may wait.
pub(crate) const REPORTS_MAX: usize = 256;
pub(crate) const ACTIVITIES_MAX: usize = 4_096;
pub(crate) const TASKS_MAX: i64 = 64;
pub(crate) const WAIT_MILLIS_MAX: i64 = 60_000;
const READS_AT_ONCE: usize = 64;
/// What the read of one activity counts for a rate.
const READ_BYTES: usize = 256;

impl Api {
    pub(crate) async fn exchange_tasks(&self, request: Request, caller: &dyn Caller) -> Answer {
        let [activities, builds] = ["activities", "builds"].map(|name| texts(request.list(name)));
        // A worker is never refused for a rate. But a poll of many activities is much work, and may be delayed.
        if activities.len() + builds.len() > READS_AT_ONCE && request.list("reports").is_empty() {
            caller.pace((activities.len() + builds.len()) * READ_BYTES).await;
        }
        for arn in &activities {
            let name = Arn::parse(arn, &[ACTIVITY])?.name;
            caller.check(Need::Activity(Right::Run, Some(name))).await?;
        }
        for arn in &builds {
            // A worker that decides for a workflow can make the workflow do anything.
            caller.check(Need::Machine(Right::Change, Some(machine_of_build(arn)?))).await?;
        }
        let mut reports = Vec::new();
        for members in request.list("reports") {
            reports.push(self.with_decision(report(members)?, members["decision"].as_str(), caller).await);
        }
        // A busy worker is spared these reads. It learns of a deletion when it next has nothing to report.
        let missing = if reports.is_empty() { self.missing(&activities).await? } else { Vec::new() };
        if let Some(first) = activities.first().filter(|_| missing.len() == activities.len() && builds.is_empty()) {
            self.activity(first).await?;
        }
        // Each queue comes with the place of its activity or build in the request.
        let all = activities.iter().chain(&builds).map(|arn| (*arn).to_owned()).enumerate();
        let decisions = (activities.len()..).zip(builds.iter().map(|arn| [*arn, DECISIONS_SUFFIX].concat()));
        let (places, queues): (Vec<_>, Vec<_>) =
            if request.is_true("decisionsOnly") { decisions.unzip() } else { all.chain(decisions).unzip() };
        let tasks_max = if queues.is_empty() { 0 } else { request.number("maxTasks").unwrap_or(1) };
        let exchange = Exchange {
            worker: request.owned("workerName"),
            user: caller.user(),
            reports,
            activities: queues,
            tasks_max: tasks_max as usize,
            wait: Duration::from_millis(request.number("waitMillis").unwrap_or(0)),
        };
        let Exchanged { receipts, assignments } = self.herd.exchanges.exchange(exchange).await;
        let mut answer = json!({});
        answer["receipts"] = receipts.into_iter().map(name_of).collect();
        answer["tasks"] = assignments.into_iter().map(|it| task(places[it.activity], it.task)).collect();
        if !missing.is_empty() {
            answer["missing"] = missing.into();
        }
        Ok(answer.to_string())
    }

    /// A decision that cannot count fails its decision task, which parks the execution. Beside a result, it is left out.
    async fn with_decision(&self, report: Report, text: Option<&str>, caller: &dyn Caller) -> Report {
        let Some(text) = text else { return report };
        match (self.permitted_decision(text, caller).await, &report.progress) {
            (Ok(decision), _) => Report { decision: Some(Arc::new(decision)), ..report },
            (Err(why), Progress::Running) => {
                Report { progress: Progress::Failed { error: None, cause: Some(why) }, ..report }
            }
            (Err(_), _) => report,
        }
    }

    async fn permitted_decision(&self, text: &str, caller: &dyn Caller) -> Result<Decision, String> {
        let parsed = Decision::parse(text, &mut *self.known_states.lock().await);
        let decision = parsed.map_err(|why| format!("The code has made a decision that is not valid: {why}."))?;
        let mut uses = BTreeMap::new();
        for state in &decision.states {
            let limited = state.namesakes().filter(|arn| self.herd.policies.is_limited(arn));
            uses.extend(limited.map(|arn| (arn, ", whose limit counts each step with that name")));
            uses.extend(state.activities().map(|arn| (arn, "")));
        }
        for (arn, why) in uses {
            let name = arn.split_once(":activity:").map(|(_, name)| name);
            if !caller.may(Need::Activity(Right::Run, name)).await {
                return Err(format!("The user of its worker may not run the activity {arn}{why}."));
            }
        }
        Ok(decision)
    }

    /// The places of the activities that do not exist.
    async fn missing(&self, activities: &[&str]) -> Result<Vec<usize>, Exception> {
        let mut missing = Vec::new();
        for (turn, some) in activities.chunks(READS_AT_ONCE).enumerate() {
            let keys: Vec<_> = some.iter().map(|arn| key::activity(arn)).collect();
            let found = try_join_all(keys.iter().map(|key| self.read::<Activity>(key))).await?;
            missing.extend((0..some.len()).filter(|at| found[*at].is_none()).map(|at| turn * READS_AT_ONCE + at));
        }
        Ok(missing)
    }
}

/// An output that is no JSON fails its task, with an unknown effect. To refuse the request would hold up its other reports.
fn report(members: &Value) -> Result<Report, Exception> {
    let text = |name| members.get(name).and_then(Value::as_str).map(str::to_owned);
    let progress = match (text("output"), text("error"), text("cause")) {
        (None, None, None) => Progress::Running,
        (Some(output), None, None) => Progress::Succeeded(output),
        (None, error, cause) => Progress::Failed { error, cause },
        (Some(_), ..) => return Err(Exception::validation("A report has either an output, or an error and its cause")),
    };
    Ok(Report { token: text("taskToken").unwrap_or_default(), progress, decision: None })
}

/// The name of the state machine in `ARN/BUILD`.
fn machine_of_build(arn: &str) -> Result<&str, Exception> {
    match Arn::parse(arn, &[MACHINE])? {
        Arn { name, label: Some(build), .. } if is_build(build) => Ok(name),
        _ => Err(Exception::validation(format!("A build is named as WORKFLOW/BUILD, unlike '{arn}'"))),
    }
}

fn texts(list: &[Value]) -> Vec<&str> {
    list.iter().filter_map(Value::as_str).collect()
}

fn name_of(receipt: Receipt) -> &'static str {
    match receipt {
        Receipt::Accepted => "accepted",
        Receipt::Decided => "decided",
        Receipt::Gone => "gone",
        Receipt::Unknown => "unknown",
    }
}

fn task(activity: usize, task: Claimed) -> Value {
    let mut item = json!({
        "activity": activity,
        "taskToken": task.token,
        "input": task.input,
        "operationId": task.operation_id,
        "redelivered": task.is_redelivered,
    });
    if let Some(trace_parent) = task.trace_parent {
        item["traceParent"] = trace_parent.into();
    }
    if let Some((code, time)) = task.code {
        item["code"] = json!(code);
        item["code"]["time"] = time.into();
    }
    item
}
