//! The request to `/v1` for each call that the commands make. The commands name their calls as the Step Functions API does.

use http::Method;
use quorate_client::api::encoded;
use quorate_cluster_client::Route;
use serde_json::{Map, Value};

/// The one call that only `/v1` has.
pub(super) const DESCRIBE_CALLER: &str = "Quorate.DescribeCaller";

/// The members of a call that become parameters of its path.
const PARAMETERS: [(&str, &str); 15] = [
    ("stateMachineArn", "machine"),
    ("mapRunArn", "map_run"),
    ("statusFilter", "status"),
    ("name", "name"),
    ("namePrefix", "name_prefix"),
    ("nameExact", "name_exact"),
    ("since", "since"),
    ("until", "until"),
    ("error", "error"),
    ("maxResults", "limit"),
    ("nextToken", "after"),
    ("reverseOrder", "reverse"),
    ("includeExecutionData", "data"),
    ("format", "format"),
    ("resource", "resource"),
];

/// `None` for a call that only the Step Functions API has.
pub(super) fn route(operation: &str, mut members: Map<String, Value>) -> Option<Route> {
    let is_of_activity =
        members.get("resourceArn").and_then(Value::as_str).is_some_and(|arn| arn.contains(":activity:"));
    let (method, pattern) = match operation {
        DESCRIBE_CALLER => (Method::GET, "whoami"),
        "ListStateMachines" => (Method::GET, "workflows?region=us-east-1"),
        "DescribeStateMachine" => (Method::GET, "workflows/{stateMachineArn}"),
        "CreateStateMachine" => (Method::PUT, "workflows/{name}"),
        "UpdateStateMachine" => (Method::PATCH, "workflows/{stateMachineArn}"),
        "DeleteStateMachine" => (Method::DELETE, "workflows/{stateMachineArn}"),
        "ValidateStateMachineDefinition" => (Method::POST, "definitions/validate"),
        "Quorate.ListSchedules" => (Method::GET, "workflows/{stateMachineArn}/schedules"),
        "Quorate.PutSchedule" => (Method::PUT, "workflows/{stateMachineArn}/schedules/{name}"),
        "Quorate.DeleteSchedule" => (Method::DELETE, "workflows/{stateMachineArn}/schedules/{name}"),
        "Quorate.PauseSchedule" => (Method::PATCH, "workflows/{stateMachineArn}/schedules/{name}"),
        "Quorate.ListBuilds" => (Method::GET, "workflows/{stateMachineArn}/builds"),
        "Quorate.ListTriggers" => (Method::GET, "workflows/{stateMachineArn}/triggers"),
        "Quorate.PutTrigger" => (Method::PUT, "workflows/{stateMachineArn}/triggers/{name}"),
        "Quorate.DeleteTrigger" => (Method::DELETE, "workflows/{stateMachineArn}/triggers/{name}"),
        "Quorate.PutRetention" => (Method::PUT, "workflows/{stateMachineArn}/retention"),
        "Quorate.PutLimit" if is_of_activity => (Method::PUT, "activities/{resourceArn}/limit"),
        "Quorate.PutLimit" => (Method::PUT, "workflows/{resourceArn}/limit"),
        "Quorate.DescribePolicy" if is_of_activity => (Method::GET, "activities/{resourceArn}/policy"),
        "Quorate.DescribePolicy" => (Method::GET, "workflows/{resourceArn}/policy"),
        "ListStateMachineVersions" => (Method::GET, "workflows/{stateMachineArn}/versions"),
        "PublishStateMachineVersion" => (Method::POST, "workflows/{stateMachineArn}/versions"),
        "ListStateMachineAliases" => (Method::GET, "workflows/{stateMachineArn}/aliases"),
        "DescribeStateMachineAlias" => (Method::GET, name_alias(&mut members)?),
        "CreateStateMachineAlias" => (Method::PUT, name_alias(&mut members)?),
        "UpdateStateMachineAlias" => (Method::PATCH, name_alias(&mut members)?),
        "DeleteStateMachineAlias" => (Method::DELETE, name_alias(&mut members)?),
        "TestState" => (Method::POST, "definitions/test-state"),
        "StartExecution" => (Method::POST, "workflows/{stateMachineArn}/executions"),
        "StartSyncExecution" => (Method::POST, "workflows/{stateMachineArn}/run"),
        "ListExecutions" | "Quorate.FindExecutions" => (Method::GET, "executions"),
        "Quorate.ListParkedExecutions" => (Method::GET, "executions?status=parked"),
        "Quorate.CountExecutions" => (Method::GET, "executions/count"),
        "DescribeExecution" => (Method::GET, "executions/{executionArn}"),
        "DescribeStateMachineForExecution" => (Method::GET, "executions/{executionArn}/machine"),
        "GetExecutionHistory" => (Method::GET, "executions/{executionArn}/history"),
        "Quorate.DescribeGraph" => (Method::GET, "executions/{executionArn}/graph"),
        "StopExecution" => (Method::POST, "executions/{executionArn}/stop"),
        "RedriveExecution" => (Method::POST, "executions/{executionArn}/redrive"),
        "Quorate.SignalExecution" => (Method::POST, "executions/{executionArn}/signals"),
        "Quorate.DeleteExecution" => (Method::DELETE, "executions/{executionArn}"),
        "Quorate.ParkExecution" => (Method::POST, "executions/{executionArn}/park"),
        "ListMapRuns" => (Method::GET, "executions/{executionArn}/map-runs"),
        "DescribeMapRun" => (Method::GET, "map-runs/{mapRunArn}"),
        "SendTaskSuccess" => (Method::POST, "task-tokens/succeed"),
        "SendTaskFailure" => (Method::POST, "task-tokens/fail"),
        "SendTaskHeartbeat" => (Method::POST, "task-tokens/heartbeat"),
        "Quorate.ListOperations" => (Method::GET, "operations"),
        "ListActivities" => (Method::GET, "activities"),
        "DescribeActivity" => (Method::GET, "activities/{activityArn}"),
        "CreateActivity" => (Method::PUT, "activities/{name}"),
        _ => return None,
    };
    let mut take = |member: &str| members.shift_remove(member).map(|value| encoded(&plain(value)));
    let mut path = "/v1".to_owned();
    for part in pattern.split('/') {
        let member = part.strip_prefix('{').and_then(|part| part.strip_suffix('}'));
        path = format!("{path}/{}", member.and_then(&mut take).as_deref().unwrap_or(part));
    }
    if method == Method::GET {
        let mut parameters =
            Vec::from_iter(PARAMETERS.into_iter().filter_map(|(member, parameter)| Some((parameter, take(member)?))));
        if let Some(Value::Object(labels)) = members.shift_remove("labels") {
            parameters.extend(
                labels.into_iter().map(|(name, value)| ("label", encoded(&format!("{name}={}", plain(value))))),
            );
        }
        for (parameter, value) in parameters {
            path = format!("{path}{}{parameter}={value}", if path.contains('?') { '&' } else { '?' });
        }
    }
    let body = if members.is_empty() { String::new() } else { Value::Object(members).to_string() };
    Some(Route { method, path, body: body.into() })
}

/// Names an alias by its machine and its name, as its path does, and returns that path. A new alias has no ARN, but its versions do.
fn name_alias(members: &mut Map<String, Value>) -> Option<&'static str> {
    let own = members.shift_remove("stateMachineAliasArn");
    let qualified =
        plain(own.or_else(|| Some(members.get("routingConfiguration")?[0]["stateMachineVersionArn"].clone()))?);
    let (machine, qualifier) = qualified.rsplit_once(':')?;
    members.insert("stateMachineArn".to_owned(), machine.into());
    members.entry("name").or_insert_with(|| qualifier.into());
    Some("workflows/{stateMachineArn}/aliases/{name}")
}

fn plain(value: Value) -> String {
    if let Value::String(text) = value { text } else { value.to_string() }
}
