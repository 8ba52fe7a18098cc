//! Where an optimized integration differs from the API that it calls.
//!
//! | integration | difference |
//! |-------------|------------|
//! | `dynamodb` | a string in the place of an attribute's value is `{"S": …}` |
//! | `events:putEvents` | adds the machine and the execution to `Resources`; an entry that fails is an error; no metadata |
//! | `ecs:runTask` with a pattern | `Failures` is an error |
//! | `glue`, `emr-serverless` | the result repeats `JobName` or `ApplicationId` |
//! | `elasticmapreduce` | speaks of one cluster and one step, where the API has lists of job flows and of steps |

use quorate_aws::Answer;
use quorate_herd::Invocation;
use quorate_states_language::definition::Pattern;
use quorate_states_language::execution::CallFailure;
use quorate_states_language::json;
use serde_json::{Value, json};

use super::invalid;

/// The action of the service's API that an integration calls.
pub(super) fn api_action<'a>(service: &str, action: &'a str) -> &'a str {
    match (service, action) {
        ("elasticmapreduce", "addStep") => "addJobFlowSteps",
        ("elasticmapreduce", "cancelStep") => "cancelSteps",
        ("elasticmapreduce", "createCluster") => "runJobFlow",
        ("elasticmapreduce", "setClusterTerminationProtection") => "setTerminationProtection",
        ("elasticmapreduce", "terminateCluster") => "terminateJobFlows",
        _ => action,
    }
}

/// The parameters of that action.
pub(super) fn request(
    service: &str,
    action: &str,
    pattern: Pattern,
    invocation: &Invocation,
) -> Result<Value, CallFailure> {
    let mut parameters = invocation.parameters.clone();
    let list = |one| json!([one]);
    match (service, action) {
        ("dynamodb", _) => type_attributes(&mut parameters),
        ("events", _) => add_resources(&mut parameters, &invocation.execution_arn),
        ("ecs", _) if pattern == Pattern::Sync && parameters.get("Count").is_some_and(|count| count != 1) => {
            return Err(invalid("ecs:runTask.sync waits for one task. Use a Map state in place of Count"));
        }
        ("elasticmapreduce", "addStep") => {
            rename(&mut parameters, "ClusterId", "JobFlowId", |id| id);
            rename(&mut parameters, "Step", "Steps", list);
        }
        ("elasticmapreduce", "cancelStep") => rename(&mut parameters, "StepId", "StepIds", list),
        ("elasticmapreduce", _) => rename(&mut parameters, "ClusterId", "JobFlowIds", list),
        _ => {} // the parameters are the API's
    }
    Ok(parameters)
}

/// The task's result from that action's answer.
pub(super) fn result(
    service: &str,
    action: &str,
    pattern: Pattern,
    parameters: &Value,
    mut answer: Answer,
) -> Result<Value, CallFailure> {
    let result = &mut answer.result;
    match (service, action) {
        ("events", _) => return published(answer.result),
        ("ecs", _) if pattern != Pattern::RequestResponse && result["Failures"].get(0).is_some() => {
            let is_unknown = result["Tasks"].get(0).is_some();
            return Err(CallFailure {
                is_unknown,
                ..CallFailure::new("AmazonECS.Unknown", json::text(&result["Failures"]))
            });
        }
        ("glue", _) => result["JobName"] = parameters["JobName"].clone(),
        ("emr-serverless", _) if result.get("ApplicationId").is_none() => {
            result["ApplicationId"] = parameters["ApplicationId"].clone();
        }
        ("elasticmapreduce", _) => {
            rename(result, "JobFlowId", "ClusterId", |id| id);
            rename(result, "StepIds", "StepId", |ids| ids[0].clone());
            rename(result, "CancelStepsInfoList", "CancelStepsInfo", |list| list[0].clone());
        }
        _ => {} // the result is the API's
    }
    Ok(answer.with_metadata())
}

/// The result of a `.sync` task from the whole description of its job, with the parameters that named the job.
pub(super) fn job_result(service: &str, identity: &Value, description: &mut Value) {
    match service {
        "codebuild" => {
            rename(description, "Builds", "Build", |list| list[0].clone());
            rename(description, "BuildBatches", "BuildBatch", |list| list[0].clone());
        }
        "elasticmapreduce" if description.get("Cluster").is_some() => {
            description["ClusterId"] = identity["ClusterId"].clone()
        }
        _ => {} // the description is the API's
    }
}

/// Whether an ECS task that has stopped has done its work. Its status is the same either way.
pub(super) fn has_exited_well(task: &Value) -> bool {
    let mut containers = task["Containers"].as_array().into_iter().flatten();
    let has_run_to_its_end = task.get("StopCode").is_none_or(|code| code == "EssentialContainerExited");
    // A container that could not be started has no exit code, only a reason.
    let is_well = |container: &Value| container.get("ExitCode").map_or(container["Reason"].is_null(), |code| code == 0);
    has_run_to_its_end && containers.all(is_well)
}

fn published(result: Value) -> Result<Value, CallFailure> {
    let failed = result["FailedEntryCount"].as_u64().unwrap_or(0);
    if failed == 0 {
        return Ok(result);
    }
    let has_published_some = result["Entries"].as_array().is_none_or(|entries| entries.len() as u64 != failed);
    Err(CallFailure {
        is_unknown: has_published_some,
        ..CallFailure::new("EventBridge.FailedEntry", json::text(&result))
    })
}

/// AWS's guide shows only typed values, but definitions that run there rely on this, such as those of OrcaBus.
fn type_attributes(parameters: &mut Value) {
    for name in ["Item", "Key", "ExpressionAttributeValues"] {
        let attributes = parameters.get_mut(name).and_then(Value::as_object_mut);
        for (_, attribute) in attributes.into_iter().flatten() {
            type_attribute(attribute);
        }
    }
}

fn type_attribute(attribute: &mut Value) {
    if attribute.is_string() {
        *attribute = json!({"S": attribute.take()});
    } else if let Some(Value::Object(members)) = attribute.get_mut("M") {
        members.values_mut().for_each(type_attribute);
    } else if let Some(Value::Array(items)) = attribute.get_mut("L") {
        items.iter_mut().for_each(type_attribute);
    }
}

/// An execution's ARN is `…:execution:MACHINE:NAME`, or `…:express:MACHINE:NAME:ID`.
fn add_resources(parameters: &mut Value, execution_arn: &str) {
    let mut parts: Vec<_> = execution_arn.split(':').take(7).collect();
    if let Some(kind) = parts.get_mut(5) {
        *kind = "stateMachine";
    }
    let machine_arn = parts.join(":");
    let entries = parameters.get_mut("Entries").and_then(Value::as_array_mut);
    for entry in entries.into_iter().flatten().filter_map(Value::as_object_mut) {
        if let Value::Array(resources) = entry.entry("Resources").or_insert_with(|| json!([])) {
            resources.extend([json!(machine_arn), json!(execution_arn)]);
        }
    }
}

fn rename(object: &mut Value, from: &str, to: &str, convert: impl Fn(Value) -> Value) {
    if let Some(members) = object.as_object_mut()
        && let Some(value) = members.shift_remove(from)
    {
        members.insert(to.to_owned(), convert(value));
    }
}
