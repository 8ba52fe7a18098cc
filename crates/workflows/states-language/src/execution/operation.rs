//! The ledger: the operations that may have to be undone, or that other executions can see.
//!
//! 1. An operation enters the ledger in the step that offers or calls it, so before it can have an effect. The entry
//!    has all that is needed to send the operation again and to evaluate its compensation.
//! 2. An attempt that fails without a refusal (see `verdict`) puts the operation in doubt. Only a success ends the doubt: a later
//!    attempt that fails says nothing about the earlier one.
//! 3. The step that writes the success also evaluates the compensation's arguments, and moves the entry to the end of
//!    the ledger. So the ledger is in the order of completion.
//! 4. Operations leave the ledger when they failed without doubt, or are confirmed by a pivot or the execution's end.
//!
//! Source: Garcia-Molina and Salem, "Sagas", SIGMOD 1987; Helland, "Life beyond Distributed Transactions", CIDR 2007.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use core::mem;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::branch::{Attempt, BranchId, Errand, Text, Timeouts, is_default, stored_bytes, text, value};
use super::fault::{DATA_LIMIT_EXCEEDED, Fault, RUNTIME};
use super::flow::Frame;
use super::run::{Extra, Run};
use super::task::{is_registered, waits_for_token};
use super::{Execution, LEDGER_BYTES_MAX, Mutant, OperationState, TaskId, Version};
use crate::definition::Task;
use crate::json::{self, DATA_BYTES_MAX};

/// About how long an entry is without its texts.
const ENTRY_BYTES: usize = 100;

/// An entry of the ledger. The names are a stored format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Operation {
    pub id: String,
    /// The `Task` state.
    pub name: String,
    /// The event that entered that state.
    pub entered: u64,
    pub state: OperationState,
    /// Until the operation is done.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sent: Option<Sent>,
    /// From then until it is undone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo: Option<Undo>,
    /// The role in the state's `Credentials`, with which the compensation makes its calls, too. Below feature level 10 a node may
    /// drop it. So no call assumes a role below that level, and a compensation that has lost its role calls no service of AWS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role_arn: Option<String>,
}

/// What an operation was sent with.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Sent {
    /// The task whose token the arguments may contain.
    pub task: TaskId,
    pub arguments: Text,
    #[serde(default, skip_serializing_if = "is_default")]
    pub timeouts: Timeouts,
    /// The number of the last attempt that got no answer.
    #[serde(default, skip_serializing_if = "is_default")]
    pub doubt: Option<u64>,
    /// The attempts that got no answer had different arguments. From the second version on.
    #[serde(default, skip_serializing_if = "is_default")]
    pub has_varied: bool,
    /// The state's input, if the compensation has expressions.
    #[serde(default, skip_serializing_if = "is_default")]
    pub input: Option<Text>,
    /// The variables that those read.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub variables: BTreeMap<String, Text>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Undo {
    Armed {
        arguments: Text,
        /// Stands in the arguments for the token of each attempt.
        #[serde(default, skip_serializing_if = "is_default")]
        token: Option<TaskId>,
        /// That of the step. From the fourth version on.
        #[serde(default, skip_serializing_if = "is_default")]
        heartbeat_seconds: Option<u64>,
    },
    /// The arguments could not be evaluated, for this reason.
    Flawed(String),
    /// The entry stands for so many operations of code, which a page of the spool has or leads to. From the fourth version on.
    Spooled { page: u64, count: usize },
}

impl Operation {
    pub fn is_in_doubt(&self) -> bool {
        self.sent.as_ref().is_some_and(|sent| sent.doubt.is_some())
    }

    /// The page of the spool that the entry stands for.
    pub fn page(&self) -> Option<u64> {
        if let Some(Undo::Spooled { page, .. }) = self.undo { Some(page) } else { None }
    }

    /// How many operations the entry stands for.
    pub fn count(&self) -> usize {
        if let Some(Undo::Spooled { count, .. }) = self.undo { count } else { 1 }
    }

    pub fn visit_texts(&mut self, visit: &mut dyn FnMut(&mut Text)) {
        if let Some(sent) = &mut self.sent {
            sent.variables.values_mut().chain(&mut sent.input).chain([&mut sent.arguments]).for_each(&mut *visit);
        }
        if let Some(Undo::Armed { arguments, .. }) = &mut self.undo {
            visit(arguments);
        }
    }

    pub fn bytes(&self) -> usize {
        let sent =
            self.sent.iter().flat_map(|sent| sent.variables.values().chain(&sent.input).chain([&sent.arguments]));
        let undo = self.undo.as_ref().map_or(0, |undo| match undo {
            Undo::Armed { arguments, .. } => stored_bytes(arguments),
            Undo::Flawed(reason) => stored_bytes(reason),
            Undo::Spooled { .. } => 0,
        });
        let names = self.id.len() + self.name.len() + self.role_arn.as_ref().map_or(0, String::len);
        ENTRY_BYTES + names + undo + sent.map(|text| stored_bytes(text)).sum::<usize>()
    }
}

impl Execution {
    pub(super) fn is_ledger_full(&self) -> bool {
        self.ledger.iter().map(Operation::bytes).sum::<usize>() > LEDGER_BYTES_MAX
    }

    /// The input of the query whether an operation has happened.
    pub(super) fn query_about(&self, operation: &Operation, sent: &Sent) -> Text {
        self.text_of(&json!({"id": operation.id, "arguments": self.value_of(&sent.arguments)}))
    }

    /// The entry of the state that a branch is in.
    fn entry_of(&self, id: BranchId) -> Option<usize> {
        let entered = self.branch(id).entered;
        self.ledger.iter().rposition(|operation| operation.entered == entered)
    }

    /// The same, until its operation is done.
    fn open_entry_of(&self, id: BranchId) -> Option<usize> {
        self.entry_of(id).filter(|index| self.ledger[*index].sent.is_some())
    }
}

impl Run<'_, '_> {
    /// Step 1. A retry finds its entry.
    pub fn open_operation(&mut self, id: BranchId, task: &Task, attempt: &Attempt) -> Result<(), Fault> {
        let matters = !self.execution.has_pivoted && (task.compensate.is_some() || task.is_pivot);
        if !matters && !is_registered(task) {
            return Ok(());
        }
        let execution = &mut *self.execution;
        let branch = execution.branch(id);
        let (name, entered) = (branch.state.clone(), branch.entered);
        let operation_id = branch.operation_id.clone().unwrap_or_default();
        let template =
            task.compensate.as_ref().filter(|_| matters).and_then(|compensate| compensate.arguments.as_ref());
        let variables = template.into_iter().flat_map(|template| template.variables());
        let sent = Sent {
            task: attempt.task,
            arguments: attempt.arguments.clone(),
            timeouts: attempt.timeouts,
            doubt: None,
            has_varied: false,
            input: template.map(|_| branch.input.clone()),
            variables: variables
                .filter_map(|name| Some((name.clone(), execution.variable(id, &name)?.clone())))
                .collect(),
        };
        let forgets = execution.breaks(Mutant::ForgetsEarlierAttempt);
        let same_id = |operation: &Operation| operation.id == operation_id && operation.sent.is_some();
        match execution.entry_of(id).or_else(|| execution.ledger.iter().position(same_id)) {
            Some(index) => {
                let operation = &mut execution.ledger[index];
                if operation.entered != entered
                    && (operation.state == OperationState::Started || operation.name != name)
                {
                    let cause =
                        format!("The state '{}' has not finished the operation '{operation_id}'.", operation.name);
                    return Err(Fault::new("Quorate.Conflict", cause));
                }
                operation.entered = entered;
                if let Some(earlier) = operation.sent.as_mut().filter(|earlier| earlier.doubt.is_none() || forgets) {
                    *earlier = sent;
                    operation.role_arn.clone_from(&attempt.role_arn);
                }
            }
            None => {
                let (state, sent, role_arn) = (OperationState::Started, Some(sent), attempt.role_arn.clone());
                execution.ledger.push(Operation { id: operation_id, name, entered, state, sent, undo: None, role_arn });
            }
        }
        if execution.is_ledger_full() { Err(ledger_full()) } else { Ok(()) }
    }

    /// Step 2.
    pub fn doubt_operation(&mut self, id: BranchId, attempt: &Attempt) {
        let number = self.execution.branch(id).answered;
        if let Some(index) =
            self.execution.entry_of(id).filter(|_| !self.execution.breaks(Mutant::TakesUnknownForFailed))
            && let Some(sent) = &mut self.execution.ledger[index].sent
        {
            let differs = sent.doubt.is_some() && sent.arguments != attempt.arguments;
            sent.has_varied |= differs && self.step.version >= Version::SECOND;
            (sent.doubt, sent.task, sent.arguments) = (Some(number), attempt.task, attempt.arguments.clone());
        }
    }

    /// The branch makes no more attempts.
    pub fn abandon_operation(&mut self, id: BranchId) {
        let Some(index) = self.execution.open_entry_of(id) else {
            return;
        };
        let operation = &self.execution.ledger[index];
        let task = self.task_named(&operation.name);

        let matters = !self.execution.has_pivoted && (task.compensate.is_some() || task.is_pivot);
        if operation.is_in_doubt() && matters {
            self.advance(index, OperationState::Unknown, None);
            self.execution.ledger[index..].rotate_left(1);
        } else {
            self.drop_operation(index, OperationState::Failed, None);
        }
    }

    /// The id has a recorded result. Whoever carried the operation out answers for it.
    pub fn reuse_operation(&mut self, id: BranchId) {
        if let Some(index) = self.execution.open_entry_of(id) {
            self.execution.ledger.remove(index);
        }
        if self.task_named(&self.execution.branch(id).state).is_pivot {
            self.pivot();
        }
    }

    /// Step 3, for the operation of a branch.
    pub fn complete_operation(&mut self, id: BranchId, result: &Value) -> Result<(), Fault> {
        let Some(index) = self.execution.open_entry_of(id) else {
            return Ok(());
        };
        self.execution.ledger[index..].rotate_left(1);
        self.on_operation_done(id, self.execution.ledger.len() - 1, result)?;
        if self.execution.is_ledger_full() { Err(ledger_full()) } else { Ok(()) }
    }

    pub fn on_operation_done(&mut self, id: BranchId, index: usize, result: &Value) -> Result<(), Fault> {
        let task = self.task_named(&self.execution.ledger[index].name);
        if task.is_pivot || task.compensate.is_none() || self.execution.has_pivoted {
            self.drop_operation(index, OperationState::Confirmed, Some(result));
            if task.is_pivot {
                self.pivot();
            }
            return Ok(());
        }
        self.advance(index, OperationState::Done, Some(result));
        self.arm(id, index, result)
    }

    /// Evaluates the arguments of an operation's compensation. If that fails, the compensation will park there.
    pub fn arm(&mut self, id: BranchId, index: usize, result: &Value) -> Result<(), Fault> {
        let name = self.execution.ledger[index].name.clone();
        let (state, task) = (self.state_named(&name), self.task_named(&name));
        let (Some(sent), Some(compensate)) = (self.execution.ledger[index].sent.take(), &task.compensate) else {
            return Ok(());
        };
        let token = waits_for_token(&compensate.resource).then(|| self.execution.next_id());
        let execution = &*self.execution;
        let operation_id = &execution.ledger[index].id;
        let operation = json!({"id": operation_id, "arguments": execution.value_of(&sent.arguments), "result": result});
        let arguments = match &compensate.arguments {
            Some(template) => {
                let context = |needed| {
                    let mut context = execution.context(id, state, token.map_or(Extra::Nothing, Extra::Token), needed);
                    context["State"]["Name"] = name.as_str().into();
                    context["Task"]["OperationId"] = format!("{operation_id}:undo").into();
                    context
                };
                let variable = |name: &str| sent.variables.get(name).map(|text| value(text));
                let input = &sent.input.as_deref().map(|input| execution.value_of(input)).unwrap_or_default();
                let host = &mut *self.step.host;
                let paid = &core::cell::Cell::new(0); // one field, and a call follows
                Frame {
                    name: &name,
                    state,
                    input,
                    context: &context,
                    variable: &variable,
                    paid,
                    host,
                    inspection: None,
                }
                .evaluate_for(template, &operation)
            }
            None => Ok(operation),
        };
        let arguments = arguments.and_then(|arguments| {
            let arguments = json::fits(&arguments, DATA_BYTES_MAX).then(|| execution.text_of(&arguments));
            arguments.filter(|text| stored_bytes(text) <= DATA_BYTES_MAX).ok_or_else(|| Fault::too_large(&name))
        });
        let heartbeat_seconds = sent.timeouts.heartbeat_seconds.filter(|_| self.step.version >= Version::FOURTH);
        let (undo, armed) = match arguments {
            Ok(arguments) => (Undo::Armed { arguments, token, heartbeat_seconds }, Ok(())),
            Err(fault) => {
                let cause = fault.cause.unwrap_or_default();
                let reason =
                    format!("The arguments of the compensation of '{name}' cannot be evaluated: {cause:.1000}");
                (Undo::Flawed(reason.clone()), Err(Fault::new(RUNTIME, reason)))
            }
        };
        self.execution.ledger[index].undo = Some(undo);
        armed
    }

    fn pivot(&mut self) {
        if !self.execution.breaks(Mutant::IgnoresPivot) {
            self.execution.has_pivoted = true;
            // The operations that other branches have under way are confirmed when they succeed.
            self.settle(|operation| operation.state != OperationState::Started);
        }
    }

    /// Step 4: nothing will be undone.
    pub fn confirm_operations(&mut self) {
        self.settle(|operation| operation.state != OperationState::Compensated);
    }

    fn settle(&mut self, is_settled: fn(&Operation) -> bool) {
        for index in (0..self.execution.ledger.len()).rev() {
            let operation = &self.execution.ledger[index];
            if is_settled(operation) {
                let state = if operation.undo.is_some() { OperationState::Confirmed } else { OperationState::Failed };
                self.drop_operation(index, state, None);
            }
        }
    }

    pub fn drop_operation(&mut self, index: usize, state: OperationState, result: Option<&Value>) {
        let ledger = &self.execution.ledger;
        // An entry that only asked for the result of an earlier one must not end the life of that one.
        let is_repetition = ledger[index].sent.is_some()
            && ledger.iter().any(|other| other.sent.is_none() && other.id == ledger[index].id);
        if !is_repetition {
            self.advance(index, state, result);
        }
        self.execution.ledger.remove(index);
    }

    /// Moves an operation along its life cycle if an edge leads there, and tells the cluster's table.
    pub fn advance(&mut self, index: usize, state: OperationState, result: Option<&Value>) {
        let task = self.task_named(&self.execution.ledger[index].name);
        let operation = &mut self.execution.ledger[index];
        if !operation.state.may_become(state) {
            return;
        }
        operation.state = state;
        let operation = &self.execution.ledger[index];
        if !is_registered(task) || self.execution.is_mocked(&operation.name) {
            return;
        }
        let operation_id = operation.id.clone();
        let mut result = result.filter(|result| json::fits(result, DATA_BYTES_MAX)).map(text);
        self.execution.chores.retain(|_, chore| match &mut chore.errand {
            Errand::Record { operation_id: other, state: earlier, result: recorded }
                if *other == operation_id && earlier.may_become(state) =>
            {
                result = result.take().or(mem::take(recorded));
                false
            }
            _ => true,
        });
        self.add_chore(Errand::Record { operation_id, state, result });
    }
}

fn ledger_full() -> Fault {
    let cause = format!(
        "The operations that may have to be compensated hold more than {LEDGER_BYTES_MAX} bytes. Give Compensate \
         smaller arguments, or divide the work among several executions."
    );
    Fault::new(DATA_LIMIT_EXCEEDED, cause)
}
