//! What the engine reads from a stored execution. None of it needs the definition.

use alloc::borrow::ToOwned;
use alloc::collections::BTreeSet;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use serde_json::{Value, json};

use super::branch::{Branch, Chore, Errand, Phase, ROOT, Stage, value};
use super::map_run::child_name;
use super::{
    ActivityTask, Agenda, Call, Callee, Description, Execution, Mutant, OperationState, Start, Status, TaskId,
};
use crate::definition::{Resource, STEP_SUFFIX};
use crate::json;

impl Execution {
    /// What the engine must do now.
    pub fn agenda(&self) -> Agenda {
        let pauses = self.chores.values().filter_map(|chore| chore.paused_until);
        let own = self.branches.values().filter_map(Branch::due).chain(self.deadline).filter(|_| !self.is_queued());
        let mut agenda = Agenda { due: own.chain(pauses).min(), ..Agenda::default() };
        for branch in self.branches.values() {
            if let Some(attempt) = branch.attempt()
                && let (Resource::Activity(arn), Stage::Offered | Stage::Released) = (&attempt.resource, &attempt.stage)
            {
                agenda.activities.push((attempt.task, self.queue_of(arn)));
            }
            agenda.calls.extend(branch.call().filter(|_| !self.follows_chore(branch)));
        }
        let waits = |chore: &Chore| match &chore.errand {
            Errand::Export { branch, .. } => self.branches.get(branch).is_some_and(|it| self.stops_iterations(it)),
            _ => false,
        };
        let chores = self.chores.iter().filter(|(_, chore)| chore.paused_until.is_none() && !waits(chore));
        agenda.calls.extend(chores.map(|(id, _)| id));
        agenda
    }

    /// The newest call of a task, as long as some operation of the ledger would count as failed if its request were turned away.
    pub fn newest_call_to_account_for(&self) -> Option<TaskId> {
        self.ledger.iter().find(|operation| operation.sent.is_some() && !operation.is_in_doubt())?;
        let attempts = self.branches.values().filter_map(|branch| match &branch.phase {
            Phase::Attempting(attempt) if attempt.stage == Stage::Calling => Some(attempt.task),
            _ => None,
        });
        attempts.max()
    }

    /// The calls of which it matters whether they are made twice: those that leave the cluster, and those of the ledger.
    pub fn calls_to_account_for(&self) -> Vec<(TaskId, Callee)> {
        let accountable = |branch: &Branch| {
            let attempt = branch.attempt().filter(|it| it.stage == Stage::Calling && !self.follows_child(branch))?;
            let callee = Callee::of(&attempt.resource);
            let is_open = || self.ledger.iter().any(|it| it.entered == branch.entered && !it.is_in_doubt());
            (callee.is_external() || is_open()).then_some((attempt.task, callee))
        };
        self.branches.values().filter_map(accountable).collect()
    }

    /// The receiver of this call, if it is the request of a task.
    pub fn callee_of(&self, task: TaskId) -> Option<Callee> {
        let mut attempts = self.branches.values().filter_map(Branch::attempt);
        attempts.find(|it| it.task == task && it.stage == Stage::Calling).map(|it| Callee::of(&it.resource))
    }

    /// What a worker gets for a task that is offered or claimed.
    pub fn activity(&self, task: TaskId) -> Option<ActivityTask> {
        self.branches.iter().find_map(|(id, branch)| {
            let attempt = branch.attempt().filter(|attempt| attempt.task == task)?;
            let Resource::Activity(arn) = &attempt.resource else { return None };
            Some(ActivityTask {
                input: if self.decides(*id) { self.question()? } else { attempt.arguments.to_string() },
                operation_id: branch.operation_id.clone().unwrap_or_default(),
                was_claimed: attempt.stage != Stage::Offered,
                code: self.code_task(*id, arn),
            })
        })
    }

    /// The tasks of activities, whether they are offered or claimed: each with its activity's ARN and its input.
    pub fn activity_tasks(&self) -> impl Iterator<Item = (TaskId, &str, &str)> {
        self.branches.values().filter_map(Branch::attempt).filter_map(|attempt| match &attempt.resource {
            Resource::Activity(arn) => {
                Some((attempt.task, arn.strip_suffix(STEP_SUFFIX).unwrap_or(arn), &*attempt.arguments))
            }
            _ => None,
        })
    }

    /// A call of the agenda.
    pub fn call(&self, task: TaskId) -> Option<Call> {
        if let Some(chore) = self.chores.get(&task) {
            return Some(match chore.errand.clone() {
                Errand::StopExecution(arn) => Call::StopExecution(arn),
                Errand::StopNested { operation_id, attempt, arn, arguments } => {
                    let parameters = arguments.as_deref().map(value).unwrap_or_default();
                    Call::StopNested { operation_id, attempt, arn, parameters }
                }
                Errand::StopChild { map_run_arn, index, start_at, .. } => {
                    self.stop_child_call(map_run_arn, index, start_at)
                }
                Errand::Export { branch, transfer } => self.export_call(self.branches.get(&branch)?, &transfer)?,
                Errand::Record { operation_id, state, result } => {
                    Call::Record { operation_id, state, result: result.as_deref().map(value) }
                }
                Errand::Unlock { name, owner } => Call::Unlock { name, owner },
            });
        }
        let branch = self.branches.values().find(|branch| branch.call() == Some(task))?;
        if let Some(call) = self.stream_call(branch) {
            return Some(call);
        }
        let operation_id = branch.operation_id.clone().unwrap_or_default();
        let (resource, arguments) = match &branch.phase {
            Phase::Unspooling(_) => return self.undos_call(),
            Phase::Locking => return Some(Call::Lock { name: branch.lock.as_ref()?.name.clone(), owner: task }),
            Phase::Beginning { affects, attempt, .. } => {
                let arguments = value(&attempt.arguments);
                return Some(Call::Begin { operation_id, arguments, affects: affects.clone() });
            }
            Phase::Delegating { redrives, .. } => {
                let map_run = self.map_run_of(branch.parent?)?;
                return Some(Call::RunChild {
                    map_run_arn: map_run.arn.clone(),
                    name: child_name(&map_run.arn, branch.index),
                    start_at: branch.state.clone(),
                    input: branch.input.to_string(),
                    is_express: map_run.is_express,
                    redrives: *redrives,
                });
            }
            Phase::Reading(transfer) | Phase::Writing(transfer) => (&transfer.resource, &transfer.arguments),
            Phase::Attempting(attempt) => match &attempt.stage {
                Stage::Awaiting { arn, .. } => return Some(Call::AwaitExecution(arn.clone())),
                _ => (&attempt.resource, &attempt.arguments),
            },
            _ => return None, // no other phase has a call
        };
        let (resource, parameters) = (resource.clone(), value(arguments));
        let role_arn = match &branch.phase {
            Phase::Attempting(attempt) => attempt.role_arn.clone(),
            _ => None,
        };
        Some(Call::Invoke { resource, parameters, operation_id, attempt: branch.answered, role_arn })
    }

    /// What it was started with. A long input is not in there.
    pub fn started_with(&self) -> &Start {
        &self.start
    }

    /// The id of its last event.
    pub fn event_count(&self) -> u64 {
        self.events
    }

    /// Whether the execution runs, or how it ended. Cheaper than [`Execution::describe`].
    pub fn status(&self) -> Status {
        self.end.as_ref().map_or(Status::Running, |end| end.status)
    }

    /// What users can learn about the execution.
    pub fn describe(&self) -> Description {
        let mut description = self.describe_briefly();
        self.input().clone_into(&mut description.start.input);
        description.output = self.end.as_ref().and_then(|end| end.output.as_deref()).map(ToOwned::to_owned);
        description
    }

    /// The same without the input and the output, which may be large.
    pub fn describe_briefly(&self) -> Description {
        let end = self.end.as_ref();
        let is_in_state = |branch: &Branch| !matches!(branch.phase, Phase::Halted | Phase::Unspooling(_));
        let active = self.branches.iter().filter(|(id, branch)| is_in_state(branch) && !self.decides(**id));
        let active_states: BTreeSet<&str> = active.map(|(_, branch)| branch.state.as_str()).collect();
        Description {
            start: Start { input: String::new(), ..self.start.clone() },
            status: self.status(),
            started: self.started,
            stopped: end.map(|end| end.at),
            output: None,
            error: end.and_then(|end| end.error.clone()),
            cause: end.and_then(|end| end.cause.clone()),
            redrive_count: self.redrives,
            redriven: self.redriven,
            not_redrivable: self.not_redrivable(),
            event_count: self.events,
            active_states: active_states.into_iter().map(String::from).collect(),
            compensation: self.describe_compensation(),
        }
    }

    /// The latest map runs, oldest first, each as `DescribeMapRun` answers.
    pub fn map_runs(&self) -> Vec<Value> {
        self.map_runs.iter().map(|map_run| map_run.describe(&self.start.arn)).collect()
    }

    pub(super) fn not_redrivable(&self) -> Option<&'static str> {
        let is_undone = self.ledger.iter().any(|operation| operation.state == OperationState::Compensated);
        match self.status() {
            _ if self.is_parked() => None,
            _ if self.is_express() => Some("Execution type is EXPRESS and cannot be redriven"),
            Status::Running => Some("Execution is RUNNING and cannot be redriven"),
            Status::Succeeded => Some("Execution is SUCCEEDED and cannot be redriven"),
            _ if is_undone && !self.breaks(Mutant::RedrivesCompensated) => {
                Some("Execution was compensated and cannot be redriven; start a new execution")
            }
            _ if !self.branches.contains_key(&ROOT) => Some("Execution grew too large and cannot be redriven"),
            _ => None,
        }
    }

    /// Whether the branch's call must wait for a chore, which would otherwise overtake it and undo its work.
    fn follows_chore(&self, branch: &Branch) -> bool {
        let mut errands = self.chores.values().map(|chore| &chore.errand);
        match branch.phase {
            Phase::Beginning { .. } => errands.any(|errand| {
                matches!(errand, Errand::Record { operation_id, .. } if Some(operation_id) == branch.operation_id.as_ref())
            }),
            Phase::Delegating { redrives: true, .. } => {
                errands.any(|errand| matches!(errand, Errand::StopChild { index, .. } if *index == branch.index))
            }
            Phase::Attempting(_) => self.follows_child(branch),
            Phase::Writing(_) => self.stops_iterations(branch),
            _ => false,
        }
    }
}

impl Description {
    /// The execution as AWS shows it to the task that waited for it.
    pub fn into_result(self) -> Value {
        let Self { start, status, started, stopped, output, error, cause, redrive_count, not_redrivable, .. } = self;
        json::without_nulls(json!({
            "Cause": cause, "Error": error, "ExecutionArn": start.arn, "Input": start.input, "InputDetails": { "Included": true },
            "Name": start.name, "Output": output, "OutputDetails": (status == Status::Succeeded).then(|| json!({ "Included": true })),
            "RedriveCount": redrive_count, "RedriveStatus": if not_redrivable.is_some() { "NOT_REDRIVABLE" } else { "REDRIVABLE" },
            "RedriveStatusReason": not_redrivable, "StartDate": started, "StateMachineAliasArn": start.alias_arn,
            "StateMachineArn": start.machine_arn, "StateMachineVersionArn": start.version_arn, "Status": status.name(), "StopDate": stopped,
        }))
    }
}
