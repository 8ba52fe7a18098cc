//! A *job* is what a `.sync` task has started at one of AWS's services, such as a container or a query.
//!
//! The interpreter treats a job as it treats a child execution, with a *handle* in place of the child's ARN:
//!
//! 1. The call that submits the job returns the handle in the member [`JOB_MEMBER`] of its result.
//! 2. The step that writes `TaskSubmitted` stores the handle. From then on every head waits for that job, and submits no other.
//! 3. An attempt that is given up stops its job, as the module `children` describes.
//!
//! A release that knows no jobs would take a handle for a child's ARN, so the engine submits none below feature level 10.
//!
//! Rejected: one call that submits and waits, because the next head would submit the job again.

use alloc::string::String;

use serde_json::{Value, json};

use super::branch::{Text, text, value};
use crate::definition::{Pattern, Resource};

/// The member of a call's result that has the handle of its job. Users never see it.
pub const JOB_MEMBER: &str = "QuorateJob";
/// How each handle begins, and no ARN.
pub const JOB_PREFIX: &str = "job:";

/// Takes the handle out of the result of a `.sync` task's call. A mocked result has none.
pub(crate) fn take_handle(resource: &Resource, response: &mut Value) -> Option<String> {
    if !matches!(resource, Resource::Service { pattern: Pattern::Sync | Pattern::Sync2, .. }) {
        return None;
    }
    match response.as_object_mut()?.shift_remove(JOB_MEMBER)? {
        Value::String(handle) if handle.starts_with(JOB_PREFIX) => Some(handle),
        _ => None,
    }
}

/// The arguments with the mark that AWS puts on the jobs that it waits for, if the task has one. Marking twice changes nothing.
pub(super) fn marked(resource: &Resource, arguments: &Text) -> Option<Text> {
    let Resource::Service { service, pattern: Pattern::Sync, .. } = resource else { return None };
    if !matches!(service.as_str(), "ecs" | "batch") {
        return None;
    }
    let mut arguments = value(arguments);
    let members = arguments.as_object_mut()?;
    if service == "ecs" {
        members.entry("StartedBy").or_insert_with(|| "AWS Step Functions".into());
        return Some(text(&arguments));
    }
    // Batch refuses `ContainerOverrides` beside the overrides of other kinds of jobs.
    if members.keys().any(|name| name.ends_with("Override") || name == "NodeOverrides") {
        return None;
    }
    let overrides = members.entry("ContainerOverrides").or_insert_with(|| json!({})).as_object_mut()?;
    let environment = overrides.entry("Environment").or_insert_with(|| json!([])).as_array_mut()?;
    let mark = json!({"Name": "MANAGED_BY_AWS", "Value": "STARTED_BY_STEP_FUNCTIONS"});
    if !environment.contains(&mark) {
        environment.push(mark);
    }
    Some(text(&arguments))
}
