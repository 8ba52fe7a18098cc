//! A `Task` state: evaluates its fields, registers its operation if it has to, and makes an attempt. Each retry
//! evaluates the arguments again, but keeps the operation id.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem;

use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::attempt::Outcome;
use super::branch::{Attempt, BranchId, Phase, Text, Timeouts, text, value};
use super::fault::Fault;
use super::flow::Frame;
use super::run::{Extra, Run, checked_name};
use super::{CallFailure, Mutant, Rule, Version};
use crate::definition::{Combines, Kind, Pattern, Resource, Task};
use crate::json::{self, DATA_BYTES_MAX};

/// The evaluated fields of a task.
pub(crate) struct Request {
    pub arguments: Value,
    timeouts: Timeouts,
    pub role_arn: Option<String>,
    affects: Vec<(String, Rule)>,
}

impl Request {
    pub fn evaluate(frame: &mut Frame, task: &Task) -> Result<Self, Fault> {
        let data = frame.data()?;
        if !frame.is_jsonata() {
            frame.inspect("afterInputPath", &data);
        }
        let arguments = frame.arguments(&data)?;
        frame.inspect(if frame.is_jsonata() { "afterArguments" } else { "afterParameters" }, &arguments);
        let timeouts = Timeouts {
            seconds: frame.seconds(&task.timeout_seconds, "TimeoutSeconds", &data)?,
            heartbeat_seconds: frame.seconds(&task.heartbeat_seconds, "HeartbeatSeconds", &data)?,
        };
        let credentials = task.credentials.as_ref().map(|template| frame.evaluate(template, &data)).transpose()?;
        // What is no string stays a role, which STS refuses. Without a role, the call would have the node's own key.
        let role = credentials.as_ref().map(|credentials| &credentials["RoleArn"]);
        let role_arn = role.map(|role| role.as_str().map_or_else(|| json::text(role), String::from));
        let mut affects = Vec::new();
        for template in &task.affects {
            let resource = checked_name(frame.string(template, "Affects", &data)?, "Affects")?;
            let rule = match combines(task, &resource) {
                None | Some(Combines::Commute) => Rule::Commute,
                Some(Combines::Serial) => Rule::Serial,
                Some(Combines::Reject) => Rule::Reject,
                Some(Combines::Merge(_)) => Rule::Merge,
            };
            if !affects.iter().any(|(other, _)| *other == resource) {
                affects.push((resource, rule));
            }
        }
        Ok(Self { arguments, timeouts, role_arn, affects })
    }
}

impl<'r> Run<'r, '_> {
    pub fn start_task(&mut self, id: BranchId, task: &Task) -> Result<(), Fault> {
        if let Some(result) = self.execution.branch_mut(id).result.take() {
            self.finish(id, value(&result));
            return Ok(());
        }
        let is_mocked = self.execution.is_mocked(&self.execution.branch(id).state);
        if let Resource::Activity(arn) = &task.resource
            && !is_mocked
            && self.execution.start.missing_activities.contains(arn)
        {
            return Err(Fault::runtime(format!("The activity {arn} does not exist.")));
        }
        let task_id = self.execution.next_id();
        let input = value(&self.execution.branch(id).input);
        if self.execution.branch(id).operation_id.is_none() || self.execution.breaks(Mutant::ChangesIdOnRetry) {
            let operation_id = match &task.operation_id {
                Some(template) => self.frame_on(id, &input, Extra::Nothing, |frame| {
                    checked_name(frame.string(template, "OperationId", &*frame.data()?)?, "OperationId")
                })?,
                None if self.execution.breaks(Mutant::ChangesIdOnRetry) => format!("attempt-{task_id}"),
                None => self.default_operation_id(id),
            };
            self.execution.branch_mut(id).operation_id = Some(operation_id);
        }
        let gives_token = if self.step.version >= Version::FOURTH { has_token } else { waits_for_token };
        let extra = if gives_token(&task.resource) { Extra::Token(task_id) } else { Extra::Nothing };
        let request = self.frame_on(id, &input, extra, |frame| Request::evaluate(frame, task))?;
        // Code gets its data as it wrote them. Printed anew, `10.10` would be `10.1`.
        let is_verbatim = self.execution.code.is_some() && request.arguments == input;
        let arguments = if is_verbatim { self.execution.branch(id).input.clone() } else { text(&request.arguments) };
        let mut attempt = Attempt::new(task_id, task.resource.clone(), arguments, request.timeouts);
        attempt.role_arn = request.role_arn;
        self.open_operation(id, task, &attempt)?;
        // A real execution with the same operation id must not find a mocked result.
        if is_registered(task) && !is_mocked {
            let call = self.execution.next_id();
            self.spend(attempt.arguments.len());
            self.suspend(id, Phase::Beginning { call, affects: request.affects, attempt: Box::new(attempt) });
        } else {
            self.make_attempt(id, attempt);
        }
        Ok(())
    }

    /// An id for the visit to a state. Workers see it, so it must not reveal the prefix of tokens.
    pub fn default_operation_id(&self, id: BranchId) -> String {
        let entered = self.execution.branch(id).entered;
        let mut seed = format!("operation {entered} of {}", self.execution.start.token_prefix);
        // After a restore, branches may take their turns in another order, and one would get the id that another had.
        if self.step.version >= Version::SECOND {
            for branch in self.execution.lineage(id) {
                seed += &format!(" in {} at {:?}", branch.index, branch.state);
            }
        }
        let digest = Sha256::digest(seed.as_bytes());
        format!("{:032x}", digest.iter().take(16).fold(0, |number, byte| number << 8 | u128::from(*byte)))
    }

    pub fn on_begun(&mut self, id: BranchId, outcome: Result<Value, CallFailure>) {
        let Phase::Beginning { affects, mut attempt, .. } = mem::take(&mut self.execution.branch_mut(id).phase) else {
            return;
        };
        let mut answer = match outcome {
            Ok(answer) => answer,
            Err(failure) => return self.fail(id, failure.into()),
        };
        if let Some(result) = answer.get_mut("Result") {
            self.reuse_operation(id);
            return self.finish(id, result.take());
        }
        let task = self.task_named(&self.execution.branch(id).state);
        let merge = affects.iter().find_map(|(resource, _)| match combines(task, resource) {
            Some(Combines::Merge(template)) => Some(template),
            _ => None,
        });
        if let (Some(template), Some(others)) = (merge, answer["Others"].as_array().filter(|others| !others.is_empty()))
        {
            let operation_id = &self.execution.branch(id).operation_id;
            let operation = json!({"id": operation_id, "arguments": value(&attempt.arguments), "others": others});
            let merged = self.frame(id, Extra::Nothing, |frame| {
                let merged = frame.evaluate_for(template, &operation)?;
                frame.bounded(merged)
            });
            let opened = merged.and_then(|merged| {
                attempt.arguments = text(&merged);
                self.open_operation(id, task, &attempt)
            });
            if let Err(fault) = opened {
                return self.fail(id, fault);
            }
        }
        self.make_attempt(id, *attempt);
    }

    /// `written` is the result as its worker wrote it.
    pub fn on_task_ended(&mut self, id: BranchId, outcome: Outcome, written: Option<Text>) {
        match outcome {
            Outcome::Done(result) => match (self.complete_operation(id, &result), written) {
                // The function may have gone on with exactly this text.
                (Ok(()), Some(written)) if self.execution.code.is_some() && json::fits(&result, DATA_BYTES_MAX) => {
                    self.leave_with(id, written, Vec::new(), None);
                }
                (Ok(()), _) => self.finish(id, result),
                (Err(fault), _) => self.fail(id, fault),
            },
            Outcome::Failed(fault, _) => self.fail(id, fault),
        }
    }

    pub fn task_named(&self, name: &str) -> &'r Task {
        match &self.state_named(name).kind {
            Kind::Task(task) => task,
            _ => unreachable!("only a Task state has operations"),
        }
    }
}

/// Whether other executions can see a task's operation.
pub(super) fn is_registered(task: &Task) -> bool {
    task.operation_id.is_some() || !task.affects.is_empty()
}

pub(crate) fn waits_for_token(resource: &Resource) -> bool {
    matches!(resource, Resource::Service { pattern: Pattern::WaitForTaskToken, .. })
}

/// Whether the context has a token for a task on this resource. With `.sync`, its holder can end the task before the job ends.
pub(crate) fn has_token(resource: &Resource) -> bool {
    matches!(resource, Resource::Service { pattern, .. } if *pattern != Pattern::RequestResponse)
}

fn combines<'t>(task: &'t Task, resource: &str) -> Option<&'t Combines> {
    let matches =
        |pattern: &str| pattern.strip_suffix('*').map_or(pattern == resource, |stem| resource.starts_with(stem));
    task.combines.iter().find(|(pattern, _)| matches(pattern)).map(|(_, combines)| combines)
}
