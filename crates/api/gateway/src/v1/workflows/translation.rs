//! The operation of the Step Functions API that each route stands for.

use quorate_timing::duration;
use serde_json::{Map, Value};

use super::super::page;
use super::super::request::{Head, Query, moment, text};
use crate::refusal::Refused;

/// The region of a request without a signature.
pub(crate) const REGION: &str = "us-east-1";
/// The API demands a role, which counts only with `assume_machine_role`.
const ROLE: &str = "role/quorate";
/// The members that hold JSON as text.
const DOCUMENTS: [&str; 7] = ["definition", "input", "output", "variables", "context", "payload", "mocks"];

/// The `X-Amz-Target` of the operation that a route stands for, and what the route's path names.
#[derive(Clone, Copy)]
pub(super) struct Target(pub &'static str, pub Subject);

pub(super) struct Operation {
    /// Its `X-Amz-Target`.
    pub target: &'static str,
    pub region: Option<String>,
    pub trace_parent: Option<String>,
    pub members: Map<String, Value>,
}

/// What the braces in a path stand for.
#[derive(Clone, Copy)]
pub(super) enum Subject {
    Nothing,
    /// The name of a new machine or activity.
    Name,
    Machine,
    Schedule,
    Trigger,
    /// The machine or the activity that has a limit.
    LimitedMachine,
    LimitedActivity,
    /// An alias that does not exist yet.
    NewAlias,
    Alias,
    Execution,
    MapRun,
    Activity,
}

/// Adds the members that the parameters stand for.
pub(super) fn with_parameters(mut operation: Operation, query: &Query, account: &str) -> Result<Operation, Refused> {
    for (parameter, value) in query.pairs() {
        let value = text(value);
        let (member, value): (&str, Value) = match parameter {
            "region" => {
                operation.region = Some(value);
                continue;
            }
            "label" => {
                let (name, value) =
                    value.split_once('=').ok_or_else(|| Refused::bad_request("`label` is NAME=VALUE"))?;
                operation.members.entry("labels").or_insert(Value::Null)[name] = value.into();
                continue;
            }
            "limit" => ("maxResults", page::limit(query)?.into()),
            "after" => ("nextToken", value.into()),
            "machine" => ("stateMachineArn", arn(account, "stateMachine", &value).into()),
            "map_run" => ("mapRunArn", value.into()),
            "status" => ("statusFilter", value.to_uppercase().into()),
            "name_prefix" => ("namePrefix", value.into()),
            "name_exact" => ("nameExact", value.into()),
            "since" => ("sinceMillis", moment(parameter, &value)?.into()),
            "until" => ("untilMillis", moment(parameter, &value)?.into()),
            "from" => ("from", value.parse::<u64>().map_err(|_| Refused::bad_request("`from` is a number"))?.into()),
            "wait" => ("waitMillis", millis(parameter, &value)?.into()),
            "reverse" => ("reverseOrder", boolean(parameter, &value)?.into()),
            "data" => ("includeExecutionData", boolean(parameter, &value)?.into()),
            same => (same, value.into()),
        };
        operation.members.insert(member.to_owned(), value);
    }
    if matches!(operation.target, "AWSStepFunctions.ListStateMachines" | "AWSStepFunctions.ListActivities") {
        operation.members.insert("allRegions".to_owned(), operation.region.is_none().into());
    }
    Ok(operation)
}

impl Operation {
    /// The operation for a request with this name in its path, and with these members in its body, of which the route knows `known`.
    pub fn of(
        Target(target, subject): Target,
        known: &[&str],
        account: &str,
        name: &str,
        mut members: Map<String, Value>,
    ) -> Result<Self, Refused> {
        if let Some(unknown) = members.keys().find(|member| !known.contains(&member.as_str())) {
            let only = if known.is_empty() { String::new() } else { format!(", only `{}`", known.join("`, `")) };
            return Err(Refused::bad_request(format!("there is no member `{unknown:.80}` here{only}")));
        }
        documents_to_text(&mut members);
        let (owner, alias) = name.rsplit_once("/aliases/").unwrap_or_default();
        let operation = target.rsplit('.').next().unwrap_or(target);
        if matches!(operation, "CreateStateMachine" | "TestState") {
            members.entry("roleArn").or_insert_with(|| format!("arn:aws:iam::{account}:{ROLE}").into());
        }
        match operation {
            "CreateStateMachineAlias" | "UpdateStateMachineAlias" => {
                qualify_versions(&mut members, &arn(account, "stateMachine", owner))?
            }
            "CreateStateMachine" | "UpdateStateMachine" => {
                drop(members.insert("includeDiagnostics".to_owned(), true.into()))
            }
            "ValidateStateMachineDefinition" => drop(members.insert("severity".to_owned(), "WARNING".into())),
            "StartExecution" | "StartSyncExecution" => {
                let signals = members.get_mut("signals").and_then(Value::as_array_mut).into_iter().flatten();
                signals.filter_map(Value::as_object_mut).for_each(documents_to_text);
            }
            "RedriveExecution" => name_definition(&arn(account, "execution", name), &mut members)?,
            "ExchangeTasks" => complete_exchange(account, &mut members)?,
            _ => {}
        }
        let mut add = |member: &str, value: String| members.insert(member.to_owned(), value.into());
        match subject {
            Subject::Nothing => None,
            Subject::Name => add("name", name.to_owned()),
            Subject::Machine => add("stateMachineArn", arn(account, "stateMachine", name)),
            Subject::Execution => add("executionArn", arn(account, "execution", name)),
            Subject::NewAlias => add("name", alias.to_owned()),
            Subject::Alias => add("stateMachineAliasArn", format!("{}:{alias}", arn(account, "stateMachine", owner))),
            Subject::MapRun => add("mapRunArn", name.to_owned()),
            Subject::Activity => add("activityArn", arn(account, "activity", name)),
            Subject::LimitedMachine => add("resourceArn", arn(account, "stateMachine", name)),
            Subject::LimitedActivity => add("resourceArn", arn(account, "activity", name)),
            Subject::Schedule | Subject::Trigger => {
                let between = if matches!(subject, Subject::Schedule) { "/schedules/" } else { "/triggers/" };
                let (machine, own) = name.rsplit_once(between).unwrap_or_default();
                add("stateMachineArn", arn(account, "stateMachine", machine));
                add("name", own.to_owned())
            }
        };
        Ok(Self { target, region: None, trace_parent: None, members })
    }

    /// The same within the trace of this request.
    pub fn traced_as(self, head: &Head) -> Self {
        Self { trace_parent: crate::service::trace_parent(&head.headers), ..self }
    }
}

/// Turns the `version` of a redrive into the ARN that leads to its definition.
fn name_definition(execution_arn: &str, members: &mut Map<String, Value>) -> Result<(), Refused> {
    let qualifier = match members.shift_remove("version") {
        None | Some(Value::Null) => return Ok(()),
        Some(Value::String(name)) if name == "$LATEST" => String::new(),
        Some(Value::String(name)) => format!(":{name}"),
        Some(Value::Number(number)) => format!(":{number}"),
        Some(_) => {
            return Err(Refused::bad_request(
                "`version` is the number of a version, the name of an alias, or `$LATEST`",
            ));
        }
    };
    let machine: Vec<_> = execution_arn.split([':', '/']).take(7).collect();
    let machine_arn = machine.join(":").replacen(":execution:", ":stateMachine:", 1);
    members.insert("stateMachineArn".to_owned(), format!("{machine_arn}{qualifier}").into());
    Ok(())
}

/// Turns the numbers of versions in the routes of an alias into ARNs. The operation takes the machine from these ARNs, so they must agree
/// with the path.
fn qualify_versions(members: &mut Map<String, Value>, machine_arn: &str) -> Result<(), Refused> {
    let routes = members.get_mut("routingConfiguration").and_then(Value::as_array_mut).into_iter().flatten();
    for version in routes.filter_map(|route| route.get_mut("stateMachineVersionArn")) {
        if let Some(number) = version.as_u64() {
            *version = format!("{machine_arn}:{number}").into();
        }
        if version.as_str().and_then(|arn| arn.rsplit_once(':')).is_none_or(|(owner, _)| owner != machine_arn) {
            return Err(Refused::bad_request("a route needs the number or the ARN of a version of this state machine"));
        }
    }
    Ok(())
}

/// Makes ARNs of the names of activities and builds, and text of each output and decision.
fn complete_exchange(account: &str, members: &mut Map<String, Value>) -> Result<(), Refused> {
    for activity in members.get_mut("activities").and_then(Value::as_array_mut).into_iter().flatten() {
        if let Value::String(name) = activity {
            *name = arn(account, "activity", name);
        }
    }
    for build in members.get_mut("builds").and_then(Value::as_array_mut).into_iter().flatten() {
        if let Value::String(name) = build {
            *name = arn(account, "stateMachine", name);
        }
    }
    let reports = members.get_mut("reports").and_then(Value::as_array_mut).into_iter().flatten();
    for (member, value) in reports.filter_map(Value::as_object_mut).flatten() {
        match member.as_str() {
            "output" | "decision" if !value.is_string() => *value = value.to_string().into(),
            "taskToken" | "output" | "error" | "cause" | "decision" => {}
            // A misspelled result would count as a heartbeat.
            unknown => {
                let why = format!(
                    "a report has no member `{unknown:.80}`, only `taskToken`, `output`, `error`, `cause`, `decision`"
                );
                return Err(Refused::bad_request(why));
            }
        }
    }
    Ok(())
}

pub(super) fn documents_to_text(members: &mut Map<String, Value>) {
    for (_, document) in members.iter_mut().filter(|(member, _)| DOCUMENTS.contains(&member.as_str())) {
        if document.is_object() || document.is_array() {
            *document = document.to_string().into();
        }
    }
}

/// A name stands for the ARN that a request without a signature would create.
fn arn(account: &str, kind: &str, name: &str) -> String {
    if name.starts_with("arn:") { name.to_owned() } else { format!("arn:aws:states:{REGION}:{account}:{kind}:{name}") }
}

fn millis(parameter: &str, value: &str) -> Result<u64, Refused> {
    let time = duration::seconds(value).map_err(|why| Refused::bad_request(format!("`{parameter}`: {why}")))?;
    Ok(time.as_millis().try_into().unwrap_or(u64::MAX))
}

fn boolean(parameter: &str, value: &str) -> Result<bool, Refused> {
    value.parse().map_err(|_| Refused::bad_request(format!("`{parameter}` is true or false, not `{value}`")))
}
