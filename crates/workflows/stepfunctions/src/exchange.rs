//! The request of our own protocol for workers: reports on several tasks, and the wish for the next ones. `quorate_herd::Exchange` has
//! the rules.

use std::time::Duration;

use futures_util::future::try_join_all;
use quorate_herd::{Assignment, Exchange, Exchanged, Progress, Receipt, Report};
use serde_json::{Value, json};

use crate::arn::{ACTIVITY, Arn};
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
        let activities: Vec<_> = request.list("activities").iter().filter_map(Value::as_str).collect();
        // A worker is never refused for a rate. But a poll of many activities is much work, and may be delayed.
        if activities.len() > READS_AT_ONCE && request.list("reports").is_empty() {
            caller.pace(activities.len() * READ_BYTES).await;
        }
        for arn in &activities {
            let name = Arn::parse(arn, &[ACTIVITY])?.name;
            caller.check(Need::Activity(Right::Run, Some(name))).await?;
        }
        let reports: Vec<_> = request.list("reports").iter().map(report).collect::<Result<_, _>>()?;
        // A busy worker is spared these reads. It learns of a deletion when it next has nothing to report.
        let missing = if reports.is_empty() { self.missing(&activities).await? } else { Vec::new() };
        let tasks_max = if activities.is_empty() { 0 } else { request.number("maxTasks").unwrap_or(1) };
        let exchange = Exchange {
            worker: request.owned("workerName"),
            reports,
            activities: activities.into_iter().map(str::to_owned).collect(),
            tasks_max: tasks_max as usize,
            wait: Duration::from_millis(request.number("waitMillis").unwrap_or(0)),
        };
        let Exchanged { receipts, assignments } = self.herd.exchanges.exchange(exchange).await;
        let mut answer = json!({});
        answer["receipts"] = receipts.into_iter().map(name_of).collect();
        answer["tasks"] = assignments.into_iter().map(task).collect();
        if !missing.is_empty() {
            answer["missing"] = missing.into();
        }
        Ok(answer.to_string())
    }

    /// The places of the activities that do not exist. It fails if none exists.
    async fn missing(&self, activities: &[&str]) -> Result<Vec<usize>, Exception> {
        let mut missing = Vec::new();
        for (turn, some) in activities.chunks(READS_AT_ONCE).enumerate() {
            let keys: Vec<_> = some.iter().map(|arn| key::activity(arn)).collect();
            let found = try_join_all(keys.iter().map(|key| self.read::<Activity>(key))).await?;
            missing.extend((0..some.len()).filter(|at| found[*at].is_none()).map(|at| turn * READS_AT_ONCE + at));
        }
        if let Some(first) = activities.first().filter(|_| missing.len() == activities.len()) {
            self.activity(first).await?;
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
    Ok(Report { token: text("taskToken").unwrap_or_default(), progress })
}

fn name_of(receipt: Receipt) -> &'static str {
    match receipt {
        Receipt::Accepted => "accepted",
        Receipt::Gone => "gone",
        Receipt::Unknown => "unknown",
    }
}

fn task(Assignment { activity, task, is_redelivered }: Assignment) -> Value {
    let mut item = json!({
        "activity": activity,
        "taskToken": task.token,
        "input": task.input,
        "operationId": task.operation_id,
        "redelivered": is_redelivered,
    });
    if let Some(trace_parent) = task.trace_parent {
        item["traceParent"] = trace_parent.into();
    }
    item
}
