//! Reads what a `TestState` request puts in the place of a state's work, and refuses what does not fit the state.

use alloc::format;
use alloc::string::String;

use serde_json::Value;

use super::{Refusal, ResultCheck, invalid, schema};
use crate::definition::{Definition, Kind, Pattern, Resource, State};
use crate::execution::fault::Fault;
use crate::json;

pub(super) struct Mock {
    pub outcome: Result<Value, Fault>,
    /// `mapIterationFailureCount`.
    pub failed_items: u64,
    /// `mapItemReaderData`.
    pub reader_data: Option<String>,
}

impl Mock {
    pub fn read(
        request: &Value,
        definition: &Definition,
        state: &State,
        check: ResultCheck,
    ) -> Result<Option<Self>, Refusal> {
        let (mock, configuration) = (&request["mock"], &request["stateConfiguration"]);
        if mock.is_null() {
            return check_unmocked(request, state).map(|()| None);
        }
        if !matches!(state.kind, Kind::Task(_) | Kind::Parallel(_) | Kind::Map(_)) {
            let kind = state.type_name;
            return Err(invalid(format!("State type '{kind}' is not supported when a mock is specified")));
        }
        if request["revealSecrets"] == true {
            return Err(invalid("TestState does not support RevealSecrets when a mock is specified."));
        }
        if configuration["errorCausedByState"].as_str().is_some_and(|name| !definition.states.contains_key(name)) {
            return Err(invalid("The state in ErrorCausedByState is not found in definition"));
        }
        let outcome = match (mock["result"].as_str(), &mock["errorOutput"]) {
            (Some(result), Value::Null) => {
                let result = json::parse(result).map_err(|_| invalid("Mocked result must be valid JSON"))?;
                check_result(&result, state, mock["fieldValidationMode"].as_str().unwrap_or("STRICT"), check)?;
                Ok(result)
            }
            (None, error @ Value::Object(_)) => {
                let member = |name: &str| error[name].as_str().map(String::from);
                Err(Fault::reported(member("error"), member("cause")))
            }
            _ => {
                return Err(invalid(
                    "A test mock should have only one of the following fields: [result, errorOutput].",
                ));
            }
        };
        Ok(Some(Self {
            outcome,
            failed_items: configuration["mapIterationFailureCount"].as_u64().unwrap_or(0),
            reader_data: configuration["mapItemReaderData"].as_str().map(String::from),
        }))
    }
}

fn check_unmocked(request: &Value, state: &State) -> Result<(), Refusal> {
    let configuration = &request["stateConfiguration"];
    let needs_mock = [
        ("MapIterationFailureCount", &configuration["mapIterationFailureCount"]),
        ("MapItemReaderData", &configuration["mapItemReaderData"]),
        ("ErrorCausedByState", &configuration["errorCausedByState"]),
        ("context", &request["context"]),
    ];
    if let Some((name, _)) = needs_mock.iter().find(|(_, member)| !member.is_null()) {
        return Err(invalid(format!("TestState does not support {name} when a mock is not specified.")));
    }
    match &state.kind {
        Kind::Parallel(_) | Kind::Map(_) => Err((
            "InvalidDefinition",
            "TestState API does not support Map or Parallel states. Supported state types include: [Task, Wait, Pass, \
             Succeed, Fail, Choice]"
                .into(),
        )),
        Kind::Task(_) if request["roleArn"].is_null() => {
            Err(invalid("RoleArn must be specified when testing a Task state"))
        }
        Kind::Task(task) => match &task.resource {
            Resource::Lambda(_) | Resource::Service { pattern: Pattern::RequestResponse, .. } => Ok(()),
            // AWS refuses this one too. Programs rely on it here.
            Resource::Service { service, pattern: Pattern::Sync | Pattern::Sync2, .. } if service == "states" => Ok(()),
            _ => Err(invalid(
                "TestState does not support activities, .sync or .waitForTaskToken when a mock is not specified.",
            )),
        },
        _ => Ok(()),
    }
}

fn check_result(result: &Value, state: &State, mode: &str, check: ResultCheck) -> Result<(), Refusal> {
    match (&state.kind, result) {
        (Kind::Task(_), _) if mode == "NONE" => Ok(()),
        (Kind::Task(task), _) => schema::check(result, &task.resource, mode, check).map_err(invalid),
        (Kind::Map(map), _) if map.result_writer.as_ref().is_some_and(|writer| writer.resource.is_some()) => {
            if result.is_object() { Ok(()) } else { Err(invalid("Mocked result must be a JSON object.")) }
        }
        (Kind::Parallel(branches), Value::Array(results)) if results.len() != branches.len() => {
            Err(invalid("Mocked result must contain the same number of items as number of Parallel branches."))
        }
        (_, Value::Array(_)) => Ok(()),
        _ => Err(invalid("Mocked result must be an array.")),
    }
}

/// The context that the request gives, if any.
pub(super) fn context(request: &Value, state: &State) -> Result<Option<Value>, Refusal> {
    let Some(text) = request["context"].as_str() else { return Ok(None) };
    let refuse = |reason: &str| invalid(format!("Invalid Context object provided: {reason}"));
    let context = json::parse(text).map_err(|reason| refuse(&reason))?;
    if context.get("Map").is_some() {
        return Err(refuse("'Map' field is not supported when mocking a Context object"));
    }
    if context.get("Task").is_some() && !matches!(state.kind, Kind::Task(_)) {
        return Err(refuse("'Task' field is only supported for a Task state"));
    }
    schema::check_context(&context).map_err(|reason| refuse(&reason))?;
    Ok(Some(context))
}
