//! The commands that start, show, signal, stop, park, redrive and delete executions.
//!
//! With `--follow`, events go to standard error and only the output goes to standard output, so a script can use a workflow like
//! any other command.

use std::time::Duration;

use anyhow::{anyhow, bail};
use quorate_command_line::{Consent, Line, Output, aside, facts};
use quorate_states_language::execution::SKIP;
use serde_json::{Value, json};

use super::history::{Reader, is_parked, last_error};
use super::service::{Call, CallError, Service};
use super::{
    Type, arn, code, date, document, label, labels, map_runs, read_input, read_json, short, table, unique_name, word,
};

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

/// What an execution starts with.
#[derive(clap::Args, Debug)]
pub struct NewExecution {
    /// The state machine, which may have `:VERSION` or `:ALIAS` after it, and `#CASE` for a test case of the mock file.
    machine: String,
    /// JSON; `-` is standard input.
    #[arg(default_value = "{}", allow_negative_numbers = true)]
    input: String,
    /// The name of the execution. By default a random one.
    #[arg(long)]
    name: Option<String>,
    /// A label by which it can be found. Repeat it for several.
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = label)]
    labels: Vec<(String, String)>,
    /// From -100 to 100. Higher numbers go first under a limit and in the queues of activities. Default: 0.
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    priority: Option<i32>,
    /// A signal that it has from the beginning. If an execution with that --name runs, it gets the signal instead.
    #[arg(long = "signal", value_name = "NAME[=JSON]")]
    signals: Vec<String>,
}

pub(super) fn start_request(new: NewExecution) -> anyhow::Result<Start> {
    let has_random_name = new.name.is_none();
    let mut signals = Vec::new();
    for signal in &new.signals {
        let (name, payload) = signal.split_once('=').unwrap_or((signal, "{}"));
        signals
            .push(json!({"name": name, "payload": read_json("payload of the signal", payload)?, "id": unique_name()}));
    }
    let request = json!({
        "stateMachineArn": arn("stateMachine", &new.machine),
        "input": read_input(&new.input)?,
        "name": new.name.unwrap_or_else(unique_name),
        "labels": labels(&new.labels),
        "priority": new.priority,
        "signals": Some(signals).filter(|signals| !signals.is_empty()),
    });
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

pub(super) async fn signal(
    service: &Service,
    arn: &str,
    name: &str,
    payload: &str,
    id: Option<String>,
) -> anyhow::Result<()> {
    // Without an id of the user's, only an earlier attempt of this command can have sent the signal.
    let has_own_id = id.is_some();
    let request = json!({"executionArn": arn, "name": name, "payload": read_json("payload of the signal", payload)?, "id": id.unwrap_or_else(unique_name)});
    let answer = service.call("Quorate.SignalExecution", request).await?;
    let execution = short(&arn.into());
    let line = match has_own_id && answer["repeated"] == true {
        true => format!("{execution} has had a signal with this id before"),
        false => format!("sent {name} to {execution}"),
    };
    service.print(&answer, [line])
}

pub(super) async fn delete(service: &Service, arn: &str, consent: Consent) -> anyhow::Result<()> {
    let name = short(&service.describe_execution(arn).await?["executionArn"]);
    consent.ask(&format!("Delete {name} with its history?"))?;
    let answer = match service.call("Quorate.DeleteExecution", json!({"executionArn": arn})).await {
        Err(error) if error.is("ExecutionDoesNotExist") => json!({}), // an earlier attempt has deleted it
        answer => answer?,
    };
    service.print(&answer, [format!("deleted {name}")])
}

pub(super) async fn redrive(
    service: &Service,
    arn: &str,
    version: Option<String>,
    build: Option<String>,
) -> anyhow::Result<()> {
    service.print(&send_redrive(service, arn, version, build).await?, [format!("redriven {}", short(&arn.into()))])
}

/// `redrive --follow`.
pub(super) async fn rerun(
    service: &Service,
    arn: &str,
    version: Option<String>,
    build: Option<String>,
) -> anyhow::Result<()> {
    let mut reader = Reader::new(service, arn);
    reader.skip_past().await?;
    send_redrive(service, arn, version, build).await?;
    watch(service, reader).await
}

async fn send_redrive(
    service: &Service,
    arn: &str,
    version: Option<String>,
    build: Option<String>,
) -> anyhow::Result<Value> {
    let request = json!({"executionArn": arn, "clientToken": unique_name(), "version": version, "build": build});
    Ok(service.call("RedriveExecution", request).await?)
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
        if let Some(lines) = report_of_parked_code(execution) {
            bail!("{}", lines.join("\n"));
        }
        bail!(
            "the compensation of {name} is parked: {}\n{}",
            word(&execution["compensation"]["reason"]),
            advice(&name)
        );
    }
    if execution["status"] != "SUCCEEDED" {
        let parts = ["status", "error", "cause"].map(|key| word(&execution[key]));
        let reason = Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty()));
        bail!("{name} ended as {}", reason.join(": "));
    }
    Ok(())
}

/// A parked compensation knows how its execution will end.
fn is_parked_by_code(execution: &Value) -> bool {
    is_parked(execution) && execution["compensation"]["endsAs"].is_null() && execution["build"].is_string()
}

/// Why its code has parked it, and what to do. A traceback keeps its lines, which are indented so that none looks like ours.
fn report_of_parked_code(execution: &Value) -> Option<Vec<String>> {
    let reason = execution["compensation"]["reason"].as_str().filter(|_| is_parked_by_code(execution))?;
    let name = short(&execution["executionArn"]);
    let mut lines = vec![format!("{name} is parked:")];
    lines.extend(reason.trim_end().lines().map(|line| format!("    {line}")));
    lines.push(format!("Start a worker with code that fits, and run `quorate workflow redrive {name} --build BUILD`"));
    Some(lines)
}

pub(super) async fn show(service: &Service, arn: &str) -> anyhow::Result<()> {
    let execution = service.describe_execution(arn).await?;
    let report = report_of_parked_code(&execution);
    let compensation = if report.is_some() { &Value::Null } else { &execution["compensation"] };
    let progress = |status: &str| format!("{status}, {} of {} undone", compensation["done"], compensation["total"]);
    let failing = &compensation["failing"];
    let attempts = |error: &str| format!("{error} (attempts in a row: {})", failing["attempts"]);
    let states: Vec<_> = execution["activeStates"].as_array().into_iter().flatten().map(word).collect();
    let joined = |items: &Value, text: fn(&Value) -> Option<String>| {
        Vec::from_iter(items.as_array().into_iter().flatten().filter_map(text)).join(", ")
    };
    let labels =
        execution["labels"].as_object().into_iter().flatten().map(|(name, value)| format!("{name}={}", word(value)));
    let known = [
        ("execution", short(&execution["executionArn"])),
        ("status", if report.is_some() { "PARKED".to_owned() } else { word(&execution["status"]) }),
        ("mocked by", word(&execution["testCase"])),
        ("build", word(&execution["build"])),
        ("state", word(&execution["state"])),
        ("at", states.join(", ")),
        ("held back", if execution["waitsForLimit"] == true { "by a limit".to_owned() } else { String::new() }),
        ("awaits signal", joined(&execution["waits"], |wait| wait.get("signal").map(word))),
        ("unread signals", joined(&execution["unreadSignals"], |name| Some(word(name)))),
        ("labels", Vec::from_iter(labels).join(", ")),
        ("priority", word(&execution["priority"])),
        ("trace", word(&execution["traceId"])),
        ("compensation", compensation["status"].as_str().map(progress).unwrap_or_default()),
        ("failing", failing["error"].as_str().map(attempts).unwrap_or_default()),
        ("last error", if execution["status"] == "RUNNING" { last_error(service, arn).await } else { String::new() }),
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
    lines.extend(report.into_iter().flatten().map(Line::from));
    lines.extend(code::lack_of_workers(service, &execution).await.map(Line::from));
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
        Some("RUNNING") if is_parked_by_code(&execution) => "parked by its code, and has nothing to skip",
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
