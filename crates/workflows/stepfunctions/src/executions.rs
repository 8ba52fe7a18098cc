//! Describes, awaits, stops, parks, redrives and deletes executions, and pages through their histories.

use std::time::Duration;

use quorate_herd::time::timeout;
use quorate_herd::{Concern, Record, Removal, Replacement, Summary};
use quorate_states_language::execution::{Description, Input, Refusal, SKIP, Status};
use quorate_states_language::json::without_nulls;
use serde_json::{Value, json};

use crate::arn::Arn;
use crate::catalog::ATTEMPTS_MAX;
use crate::exception::Exception;
use crate::page::Page;
use crate::shape::Request;
use crate::start::Note;
use crate::wire::{answer, date, empty};
use crate::{Answer, Api, Caller};

/// How long `StopExecution` waits for the children of an execution to end.
const CHILDREN_WAIT_MAX: Duration = Duration::from_secs(3);

/// How many waiting tasks a description lists.
const WAITS_MAX: usize = 100;

/// The members of an event's details that `includeExecutionData: false` leaves out.
const EXECUTION_DATA: [&str; 6] =
    ["input", "inputDetails", "output", "outputDetails", "assignedVariables", "assignedVariablesDetails"];

impl Api {
    pub(crate) async fn describe_execution(&self, request: &Request) -> Answer {
        answer(description(&self.execution(request).await?.1, request))
    }

    /// Describes an execution when it has ended, or else when the time is up. The answer also has what AWS's lacks.
    pub(crate) async fn wait_for_execution(&self, request: &Request) -> Answer {
        let arn = Arn::execution(request.text("executionArn"))?.text;
        if let Some(millis) = request.number("waitMillis") {
            timeout(Duration::from_millis(millis), self.herd.records.ended(arn)).await.transpose()?;
        }
        let (_, record) = self.execution(request).await?;
        let (execution, mut described) = (&record.execution, description(&record, request));
        let unless_empty = |items: Vec<Value>| json!(Some(items).filter(|items| !items.is_empty()));
        described["labels"] = json!(Some(execution.labels()).filter(|labels| !labels.is_empty()));
        described["priority"] = json!(Some(execution.started_with().priority).filter(|priority| *priority != 0));
        described["waitsForLimit"] = json!(record.waits_for_limit().then_some(true));
        described["waits"] = unless_empty(execution.waits().take(WAITS_MAX).collect());
        described["unreadSignals"] = unless_empty(execution.unread_signals().map(Value::from).collect());
        described["build"] = json!(execution.build());
        described["state"] = json!(execution.shown_state());
        described["traceId"] = json!(execution.trace_id());
        answer(described)
    }

    pub(crate) async fn delete_execution(&self, request: &Request) -> Answer {
        let (arn, record) = self.execution(request).await?;
        if record.map_run_arn.is_some() {
            return Err(Exception::validation(
                "The child of a map run is kept for its parent, so it cannot be deleted",
            ));
        }
        match self.herd.expiry.forget(arn.text).await? {
            Removal::Gone => empty(),
            Removal::Kept => Err(Exception::client(
                "ConflictException",
                format!("'{}' runs, or still releases what it held. Stop it, and try again", arn.text),
            )),
        }
    }

    pub(crate) async fn stop_execution(&self, request: &Request, caller: &dyn Caller) -> Answer {
        let arn = Arn::execution(request.text("executionArn"))?.text;
        let (error, cause) = (request.owned("error"), request.owned("cause"));
        let stopped = match error.as_deref() {
            Some(SKIP) => self.herd.steps.skip(arn, cause, caller.invocation_id()).await?,
            _ => self.herd.steps.apply(arn, Input::Stop { error, cause }).await?,
        };
        let mut record = match stopped.ok_or_else(|| Exception::no_execution(arn))? {
            Ok(record) => record,
            Err(_) => self.execution(request).await?.1,
        };
        // Clients expect that an execution without steps to undo has ended when they get the answer.
        if record.execution.only_waits_for_children()
            && let Some(Ok(Some(ended))) = timeout(CHILDREN_WAIT_MAX, self.herd.records.ended(arn)).await
        {
            record = ended;
        }
        // An execution that compensates has not ended yet.
        answer(json!({"stopDate": date(record.execution.describe().stopped.unwrap_or_else(|| self.herd.time.now()))}))
    }

    pub(crate) async fn park_execution(&self, request: &Request) -> Answer {
        let arn = Arn::execution(request.text("executionArn"))?.text;
        let parked = self.herd.steps.apply(arn, Input::Park { reason: request.owned("reason") }).await?;
        match parked.ok_or_else(|| Exception::no_execution(arn))? {
            Ok(record) => answer(json!({"compensation": record.execution.describe().compensation})),
            Err(_) => Err(Exception::client(
                "ExecutionNotCompensating",
                format!("Only a compensation can be parked, and '{arn}' does not compensate now"),
            )),
        }
    }

    pub(crate) async fn redrive_execution(&self, request: &Request) -> Answer {
        let refused =
            |reason: &str| Exception::client("ExecutionNotRedrivable", format!("Execution Not Redrivable: '{reason}'"));
        let (arn, record) = self.execution(request).await?;
        // A child that is still running may have a parked compensation, which only its own redrive resumes.
        if record.map_run_arn.is_some() && record.execution.describe().status != Status::Running {
            return Err(refused("Execution was started by a Map Run. Redrive its parent execution."));
        }
        let machine = self.find_machine(&arn.machine()).await?;
        if machine.as_ref().is_some_and(|machine| machine.value.is_limited) {
            self.herd.policies.learn_limit_of(&arn.machine()).await?;
        }
        if machine.is_none_or(|machine| machine.value.is_deleting)
            && record.execution.describe().status != Status::Running
        {
            return Err(refused("State machine is in DELETING status"));
        }
        let token = request.owned("clientToken");
        let redriven = match (request.optional("stateMachineArn"), request.owned("build")) {
            (None, None) => self.herd.steps.redrive(arn.text, token).await?,
            (Some(_), Some(_)) => {
                return Err(Exception::validation("A redrive names a definition or a build, not both"));
            }
            (None, Some(build)) => {
                if !self.builds(&arn.machine()).await?.iter().any(|known| known.name == build) {
                    let message =
                        format!("No worker has registered the build '{build}'. See `quorate workflow builds`");
                    return Err(Exception::validation(message));
                }
                self.herd.steps.redrive_with(arn.text, token, build).await?
            }
            (Some(target), None) => {
                let mended = self.herd.steps.mend(arn.text, token, self.replacement(&arn, target).await?).await?;
                mended.map_err(|why| refused(&format!("The execution does not fit that definition: {why}")))?
            }
        };
        match redriven.ok_or_else(|| Exception::no_execution(arn.text))? {
            Ok(record) => answer(
                json!({"redriveDate": date(record.execution.describe().redriven.unwrap_or_else(|| self.herd.time.now()))}),
            ),
            Err(Refusal::NotRedrivable(reason)) => Err(refused(reason)),
            Err(_) => Err(refused("Execution cannot be redriven")),
        }
    }

    /// The definition to which the ARN of an execution's machine, or of a version or an alias of it, leads now.
    async fn replacement(&self, execution: &Arn<'_>, target: &str) -> Result<Replacement, Exception> {
        let (target, machine_arn) = (Arn::qualified(target)?, execution.machine());
        if target.machine() != machine_arn {
            return Err(Exception::validation(
                "A redrive can name only a definition of the execution's own state machine",
            ));
        }
        self.machine(&machine_arn).await?;
        let resolved = self.resolve(&target, &machine_arn, self.herd.cluster.random()).await;
        let (_, version, runnable) =
            resolved.map_err(|exception| match exception.name == "StateMachineDoesNotExist" {
                true => {
                    Exception::validation(format!("The state machine has no such version or alias: '{}'", target.text))
                }
                false => exception,
            })?;
        Ok(Replacement {
            program: runnable.program.clone(),
            version_arn: version.map(|number| format!("{machine_arn}:{number}")),
            alias_arn: target.alias().map(|_| target.text.to_owned()),
            role_arn: runnable.role_arn.clone(),
        })
    }

    pub(crate) async fn get_history(&self, request: &Request) -> Answer {
        for _ in 0..ATTEMPTS_MAX {
            if let Some(page) = self.history_page(request).await? {
                return Ok(page);
            }
        }
        Err(Exception::contended())
    }

    /// `None` if its events were removed just now: the execution has expired, or its code has begun anew.
    async fn history_page(&self, request: &Request) -> Result<Option<String>, Exception> {
        let is_reverse = request.is_true("reverseOrder");
        let (arn, record) = self.execution(request).await?;
        let page = Page::new(request, &format!("history/{is_reverse}/{}", arn.text))?;
        let (first, last) = (record.execution.first_event(), record.execution.event_count());
        let from = page.number()?.unwrap_or(if is_reverse { last } else { first });
        if !(1..=last).contains(&from) {
            return Err(Exception::invalid_token());
        }
        if is_reverse && from < first {
            return Ok(Some(r#"{"events":[]}"#.to_owned()));
        }
        let from = from.max(first);
        let remaining = if is_reverse { from - first + 1 } else { last - from + 1 };
        let mut events =
            self.herd.records.history(&record, from, is_reverse, remaining.min(page.size as u64) as usize).await?;
        let count = events.len() as u64;
        if count == 0 {
            return Ok(None);
        }
        if request.get("includeExecutionData").is_some_and(|is_wanted| *is_wanted == false) {
            for event in &mut events {
                *event = without_data(event).map_err(|error| Exception::unreadable(arn.text, error))?;
            }
        }
        let next = (count < remaining).then(|| if is_reverse { from - count } else { from + count });
        let token = next.map(|next| format!(r#","nextToken":"{}""#, page.token(&next.to_string()))).unwrap_or_default();
        Ok(Some(format!(r#"{{"events":[{}]{token}}}"#, events.join(","))))
    }

    pub(crate) async fn list_operations(&self, request: &Request) -> Answer {
        answer(json!({"operations": self.herd.operations.operations_on(request.text("resource")).await?}))
    }

    /// The execution that a request is about.
    pub(crate) async fn execution<'a>(&self, request: &'a Request) -> Result<(Arn<'a>, Record), Exception> {
        let arn = Arn::execution(request.text("executionArn"))?;
        Ok((arn, self.herd.records.load(arn.text).await?.ok_or_else(|| Exception::no_execution(arn.text))?))
    }
}

/// What `DescribeExecution` answers.
fn description(record: &Record, request: &Request) -> Value {
    let described = record.execution.describe();
    let mut outcome = outcome(record, &described, request);
    outcome["mapRunArn"] = json!(record.map_run_arn);
    outcome["stateMachineVersionArn"] = json!(described.start.version_arn);
    outcome["stateMachineAliasArn"] = json!(described.start.alias_arn);
    outcome["testCase"] = json!(described.start.mocks.as_ref().map(|case| &case.name));
    outcome["redriveCount"] = json!(described.redrive_count);
    outcome["redriveDate"] = json!(described.redriven.map(date));
    outcome["redriveStatus"] = json!(match (described.not_redrivable, &record.map_run_arn) {
        (Some(_), _) => "NOT_REDRIVABLE",
        (None, Some(_)) if described.status != Status::Running => "REDRIVABLE_BY_MAP_RUN",
        (None, _) => "REDRIVABLE",
    });
    outcome["redriveStatusReason"] = json!(described.not_redrivable);
    if !described.active_states.is_empty() {
        outcome["activeStates"] = json!(described.active_states);
    }
    outcome["compensation"] = json!(described.compensation);
    outcome
}

/// The members that `DescribeExecution` and `StartSyncExecution` both answer.
pub fn outcome(record: &Record, described: &Description, request: &Request) -> Value {
    let is_included = request.wants_data();
    let data = |text: Option<&String>| json!(text.filter(|_| is_included));
    json!({
        "executionArn": described.start.arn,
        "stateMachineArn": described.start.machine_arn,
        "name": described.start.name,
        "status": described.status.name(),
        "startDate": date(described.started),
        "stopDate": described.stopped.map(date),
        "input": data(Some(&described.start.input)),
        "inputDetails": {"included": is_included},
        "output": data(described.output.as_ref()),
        "outputDetails": described.output.as_ref().map(|_| json!({"included": is_included})),
        "error": data(described.error.as_ref()),
        "cause": data(described.cause.as_ref()),
        "traceHeader": Note::of(record).trace_header,
    })
}

/// An execution in a list.
pub fn item(summary: &Summary, map_run_arn: Option<&str>, concern: Option<(Concern, &str)>) -> Value {
    let reason = |wanted| Some(concern.filter(|it| it.0 == wanted && summary.status == Status::Running)?.1);
    without_nulls(json!({
        "executionArn": summary.arn,
        "stateMachineArn": summary.machine_arn,
        "name": summary.name,
        "status": summary.status.name(),
        "startDate": date(summary.started),
        "stopDate": summary.stopped.map(date),
        "mapRunArn": map_run_arn,
        "stateMachineVersionArn": summary.version_arn,
        "stateMachineAliasArn": summary.alias_arn,
        "redriveCount": summary.redrive_count,
        "redriveDate": summary.redriven.map(date),
        "labels": Some(&summary.labels).filter(|labels| !labels.is_empty()),
        "compensation": reason(Concern::Parked).map(|reason| json!({"status": "PARKED", "reason": reason})),
        "stuck": reason(Concern::Stuck).map(|reason| json!({"reason": reason})),
    }))
}

fn without_data(event: &str) -> serde_json::Result<String> {
    let mut members: serde_json::Map<String, Value> = serde_json::from_str(event)?;
    for details in members.values_mut().filter_map(Value::as_object_mut) {
        details.retain(|name, _| !EXECUTION_DATA.contains(&name.as_str()));
    }
    serde_json::to_string(&members)
}
