//! The commands that start, show, stop, park and redrive executions.
//!
//! With `--follow`, events go to standard error and only the output goes to standard output, so a script can use a workflow like
//! any other command.

use std::time::Duration;

use anyhow::{anyhow, bail};
use quorate_command_line::{Line, Output, aside, facts};
use quorate_states_language::execution::SKIP;
use serde_json::{Value, json};

use super::history::{Reader, is_parked};
use super::service::{Call, CallError, Service};
use super::{Type, arn, date, document, map_runs, read_input, short, table, unique_name, word};

/// The longest that an express workflow runs.
const EXPRESS_TIME_MAX: Duration = Duration::from_secs(300);
/// The longest that a node waits for the children of an execution that it stops.
const CHILDREN_WAIT_MAX: Duration = Duration::from_secs(3);

/// An execution to start.
pub(super) struct Start {
    request: Value,
    /// Nobody else knows the name, so an execution that has it comes from an earlier attempt of this call.
    has_random_name: bool,
}

pub(super) fn start_request(machine: &str, input: &str, name: Option<String>) -> anyhow::Result<Start> {
    let has_random_name = name.is_none();
    let name = name.unwrap_or_else(unique_name);
    let request = json!({"stateMachineArn": arn("stateMachine", machine), "input": read_input(input)?, "name": name});
    Ok(Start { request, has_random_name })
}

impl Start {
    /// The ARN of the state machine in its parts, without a version, an alias or a test case.
    fn machine(&self) -> Vec<&str> {
        self.request["stateMachineArn"].as_str().unwrap_or_default().split([':', '#']).take(7).collect()
    }

    async fn kind(&self, service: &Service) -> anyhow::Result<Type> {
        let machine = service.describe_machine(&self.machine().join(":")).await?;
        Ok(Type::of(machine["type"] == Type::Express.name()))
    }

    async fn send(self, service: &Service, kind: Type) -> anyhow::Result<Value> {
        let call = Call::new("StartExecution", self.request.clone());
        match service.send(&if kind == Type::Express { call.at_most_once() } else { call }).await {
            Err(error) if self.has_random_name && error.is("ExecutionAlreadyExists") => {
                let machine = self.machine().join(":").replacen(":stateMachine:", ":execution:", 1);
                Ok(json!({"executionArn": format!("{machine}:{}", word(&self.request["name"]))}))
            }
            answer => answer.map_err(|error| self.explained(error)),
        }
    }

    /// The API has one exception for a missing machine, version and alias, and [`Start::kind`] has found the machine.
    fn explained(&self, error: CallError) -> anyhow::Error {
        let target = self.request["stateMachineArn"].as_str().and_then(|target| target.split('#').next());
        let parts: Vec<_> = target.unwrap_or_default().split(':').collect();
        match parts[..] {
            [_, _, _, _, _, _, machine, qualifier] if error.is("StateMachineDoesNotExist") => {
                let kind = if qualifier.parse::<u32>().is_ok() { "version" } else { "alias" };
                anyhow!("{machine} has no {kind} {qualifier}: see `quorate workflow {kind} list {machine}`")
            }
            _ => error.into(),
        }
    }
}

pub(super) async fn start(service: &Service, start: Start) -> anyhow::Result<()> {
    let kind = start.kind(service).await?;
    let answer = start.send(service, kind).await?;
    service.print(&answer, [short(&answer["executionArn"])])
}

/// `start --follow`.
pub(super) async fn run(service: &Service, start: Start) -> anyhow::Result<()> {
    if start.kind(service).await? == Type::Express {
        let call = Call::new("StartSyncExecution", start.request.clone()).waiting(EXPRESS_TIME_MAX).at_most_once();
        let answer = service.send(&call).await.map_err(|error| start.explained(error))?;
        return conclude(service, &answer);
    }
    let answer = start.send(service, Type::Standard).await?;
    if service.output == Output::Text {
        aside(&short(&answer["executionArn"]));
    }
    watch(service, Reader::new(service, &word(&answer["executionArn"]))).await
}

pub(super) async fn redrive(service: &Service, arn: &str) -> anyhow::Result<()> {
    service.print(&send_redrive(service, arn).await?, [format!("redriven {}", short(&arn.into()))])
}

/// `redrive --follow`.
pub(super) async fn rerun(service: &Service, arn: &str) -> anyhow::Result<()> {
    let mut reader = Reader::new(service, arn);
    reader.skip_past().await?;
    send_redrive(service, arn).await?;
    watch(service, reader).await
}

async fn send_redrive(service: &Service, arn: &str) -> anyhow::Result<Value> {
    Ok(service.call("RedriveExecution", json!({"executionArn": arn, "clientToken": unique_name()})).await?)
}

async fn watch(service: &Service, mut reader: Reader<'_>) -> anyhow::Result<()> {
    let print = |line: Line| {
        aside(&line.to_string());
        Ok(())
    };
    let execution = reader.follow(print).await?;
    for warning in map_runs::warnings(service, &word(&execution["executionArn"])).await {
        aside(&warning);
    }
    conclude(service, &execution)
}

/// Prints the output of an execution that has come to rest, or fails with its error.
fn conclude(service: &Service, execution: &Value) -> anyhow::Result<()> {
    service.print(execution, execution["output"].as_str().map(document))?;
    let name = short(&execution["executionArn"]);
    if is_parked(execution) {
        let reason = word(&execution["compensation"]["reason"]);
        bail!("the compensation of {name} is parked: {reason}\n{}", advice(&name));
    }
    if execution["status"] != "SUCCEEDED" {
        let parts = ["status", "error", "cause"].map(|key| word(&execution[key]));
        let reason = Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty()));
        bail!("{name} ended as {}", reason.join(": "));
    }
    Ok(())
}

pub(super) async fn show(service: &Service, arn: &str) -> anyhow::Result<()> {
    let execution = service.describe_execution(arn).await?;
    let compensation = &execution["compensation"];
    let progress = |status: &str| format!("{status}, {} of {} undone", compensation["done"], compensation["total"]);
    let failing = &compensation["failing"];
    let attempts = |error: &str| format!("{error} (attempts in a row: {})", failing["attempts"]);
    let states: Vec<_> = execution["activeStates"].as_array().into_iter().flatten().map(word).collect();
    let known = [
        ("execution", short(&execution["executionArn"])),
        ("status", word(&execution["status"])),
        ("mocked by", word(&execution["testCase"])),
        ("at", states.join(", ")),
        ("compensation", compensation["status"].as_str().map(progress).unwrap_or_default()),
        ("failing", failing["error"].as_str().map(attempts).unwrap_or_default()),
        ("waits for", children(compensation)),
        ("parked", word(&compensation["reason"])),
        ("started", date(&execution["startDate"])),
        ("redriven", date(&execution["redriveDate"])),
        ("stopped", date(&execution["stopDate"])),
        ("input", word(&execution["input"])),
        ("output", word(&execution["output"])),
        ("error", word(&execution["error"])),
        ("cause", word(&execution["cause"])),
    ];
    let mut lines = facts(&known);
    lines.extend(map_runs::warnings(service, arn).await.into_iter().map(Line::from));
    service.print(&execution, lines)
}

pub(super) async fn stop(
    service: &Service,
    arn: &str,
    error: Option<String>,
    cause: Option<String>,
) -> anyhow::Result<()> {
    let call = Call::new("StopExecution", json!({"executionArn": arn, "error": error, "cause": cause}));
    // A second skip would skip the next operation.
    let call = if error.as_deref() == Some(SKIP) { call.at_most_once() } else { call };
    let answer = service.send(&call.waiting(CHILDREN_WAIT_MAX)).await?;
    let execution = service.describe_execution(arn).await?;
    let status = match execution["status"].as_str() {
        Some("RUNNING") if is_parked(&execution) => {
            aside(&advice(&short(&arn.into())));
            "parked in its compensation"
        }
        Some("RUNNING") if execution["compensation"]["childCount"].is_number() => "waiting for its children to end",
        Some("RUNNING") => "being compensated",
        status => status.unwrap_or_default(),
    };
    service.print(&answer, [format!("{} is {status}", short(&arn.into()))])
}

pub(super) async fn park(service: &Service, arn: &str, reason: Option<String>) -> anyhow::Result<()> {
    let answer = service.call("Quorate.ParkExecution", json!({"executionArn": arn, "reason": reason})).await?;
    let name = short(&arn.into());
    service.print(&answer, [format!("{name} is parked; `quorate workflow redrive {name}` goes on")])
}

/// The children that a compensation waits for, as far as they are named.
fn children(compensation: &Value) -> String {
    let mut names: Vec<_> = compensation["children"].as_array().into_iter().flatten().map(short).collect();
    let unnamed = compensation["childCount"].as_u64().unwrap_or(0).saturating_sub(names.len() as u64);
    match (unnamed, names.is_empty()) {
        (0, _) => {}
        (1, true) => names.push("1 child".to_owned()),
        (_, true) => names.push(format!("{unnamed} children")),
        (_, false) => names.push(format!("and {unnamed} more")),
    }
    names.join(", ")
}

/// What to do about a parked execution.
pub(crate) fn advice(name: &str) -> String {
    format!(
        "Remove the cause, and run `quorate workflow redrive {name}`. Or do by hand what is missing, and run `quorate workflow stop \
         {name} --error Quorate.Skip`"
    )
}

pub(super) async fn operations(service: &Service, resource: &str) -> anyhow::Result<()> {
    let answer = service.call("Quorate.ListOperations", json!({"resource": resource})).await?;
    let row = |one: &Value| vec![word(&one["operationId"]), word(&one["state"]), short(&one["executionArn"])];
    service.print(&answer, table(&["operation", "state", "execution"], &answer["operations"], row))
}
