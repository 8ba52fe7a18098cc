//! `states:startExecution` for a state machine that stays on AWS. With `.sync`, the execution there is a job like any other.
//!
//! A start without a name gets one that is the same whenever its call is repeated. So it starts one execution, and can find it.

use quorate_aws::Error;
use quorate_herd::Invocation;
use quorate_sigv4::sha256_hex;
use quorate_states_language::definition::Pattern;
use quorate_states_language::execution::{CallFailure, JOB_MEMBER};
use quorate_states_language::json;
use serde_json::{Value, json};

use super::table::{Job, Service};
use super::{AwsTasks, Integration, Principal, failure, invalid};

/// Stands for the action in the handle of a task with `.sync:2`.
pub(super) const START_WITH_JSON: &str = "startExecution:2";

const EXECUTION: &str = r#"{"ExecutionArn": "/ExecutionArn"}"#;
const START: Job = Job {
    action: "startExecution",
    identity: EXECUTION,
    describe: "describeExecution",
    stop: Some(("stopExecution", EXECUTION)),
    status: "/Status",
    succeeded: &["SUCCEEDED"],
    failed: &["ABORTED", "FAILED", "TIMED_OUT"],
    result: Some(""),
};

pub(super) static STATES: Service = Service {
    name: "states",
    sdk: "sfn",
    prefix: "StepFunctions",
    client: "AWSStepFunctions",
    actions: &[],
    jobs: &[START, Job { action: START_WITH_JSON, ..START }],
    missing: &[],
};

pub(crate) async fn start(aws: &AwsTasks, pattern: Pattern, invocation: &Invocation) -> Result<Value, CallFailure> {
    aws.permit(STATES.sdk, invocation.author.as_deref()).await?;
    let mut parameters = invocation.parameters.clone();
    let members = parameters.as_object_mut().ok_or_else(|| invalid("they must be an object"))?;
    members.entry("Name").or_insert_with(|| own_name(invocation).into());
    let mut result = match (
        aws.call_for(&Principal::of(invocation), STATES.sdk, START.action, &parameters).await,
        own_arn(invocation),
    ) {
        (Ok(answer), _) => answer.with_metadata(),
        // An earlier request of this call has started it, and it has ended since.
        (Err(Error::Refused(refusal)), Some(arn)) if refusal.code.starts_with("ExecutionAlreadyExists") => {
            json!({"ExecutionArn": arn})
        }
        (Err(error), _) => return Err(failure(&STATES, error)),
    };
    let job = match pattern {
        Pattern::Sync => &STATES.jobs[0],
        Pattern::Sync2 => &STATES.jobs[1],
        Pattern::RequestResponse | Pattern::WaitForTaskToken => return Ok(result),
    };
    result[JOB_MEMBER] = Integration { aws, service: &STATES, invocation }.handle(job, &result)?.into();
    Ok(result)
}

/// The handle of the execution that a call may have started, if its answer never came and the name is ours.
pub(crate) fn handle_of_lost_start(aws: &AwsTasks, invocation: &Invocation) -> Option<String> {
    let started = json!({"ExecutionArn": own_arn(invocation)?});
    Integration { aws, service: &STATES, invocation }.handle(&START, &started).ok()
}

pub(super) fn parse_data(description: &mut Value) {
    for member in ["Input", "Output"] {
        if let Some(Ok(data)) = description.get(member).and_then(Value::as_str).map(json::parse) {
            description[member] = data;
        }
    }
}

fn own_name(Invocation { run, operation_id, attempt, .. }: &Invocation) -> String {
    sha256_hex(json!([run, operation_id, attempt]).to_string().as_bytes())[..32].to_owned()
}

/// `None` if the definition has chosen the name.
fn own_arn(invocation: &Invocation) -> Option<String> {
    let machine =
        invocation.parameters["StateMachineArn"].as_str().filter(|_| invocation.parameters.get("Name").is_none())?;
    let fields: Vec<_> = machine.split(':').collect();
    Some(format!("{}:execution:{}:{}", fields.get(..5)?.join(":"), fields.get(6)?, own_name(invocation)))
}
