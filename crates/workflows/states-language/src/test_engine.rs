//! The engine for users' tests of workflows that are code: the real interpreter, in memory, with a clock that jumps to what is due next.
//!
//! A test's library sends requests, and is the only worker. It also answers each call that would leave the engine, such as a commit.
//! Children and locks are handled here. `docs/workflows/code-protocol.md` has the requests.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::Deserialize;
use serde_json::{Value, json};

use crate::definition::Resource;
use crate::execution::{
    Basis, Call, CallFailure, Decision, Execution, Input, KnownStates, Shelf, Signal, Spooled, Start, Status, Step,
    TaskId, Version,
};
use crate::time::Millis;
use crate::{Definition, Host};

const HOME: &str = "arn:aws:states:us-east-1:000000000000:";
/// The build of all executions.
const BUILD: &str = "test";
/// How many decisions a page of the journal has.
const PAGE_LEN: usize = 1000;

/// See the module.
pub struct TestEngine<'h> {
    host: &'h mut dyn Host,
    now: Millis,
    /// The workflows that a start or a command can name.
    definitions: BTreeMap<String, Definition>,
    /// The first one is the test's own, and the others are its descendants.
    executions: Vec<Tested>,
    /// The holder of each lock.
    locks: BTreeMap<String, (usize, u64)>,
    fence: u64,
}

struct Tested {
    execution: Execution,
    journal: Vec<String>,
    undos: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum Request {
    /// `workflows` has the timeout of each, in seconds.
    Start {
        workflows: BTreeMap<String, Option<u64>>,
        workflow: String,
        name: String,
        input: String,
    },
    /// Goes on until there is something for the library to do, but not past this time.
    Next {
        until: Option<Millis>,
    },
    Report(Report),
    Signal {
        name: String,
        payload: String,
    },
    Stop {},
    Journal {
        execution: String,
        from: usize,
    },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Report {
    /// The index of the execution, and the task.
    #[serde(rename = "taskToken")]
    token: (usize, TaskId),
    output: Option<String>,
    error: Option<String>,
    cause: Option<String>,
    decision: Option<String>,
}

impl<'h> TestEngine<'h> {
    /// An engine whose clock begins at `now`.
    pub fn new(now: Millis, host: &'h mut dyn Host) -> Self {
        Self { host, now, definitions: BTreeMap::new(), executions: Vec::new(), locks: BTreeMap::new(), fence: 0 }
    }

    /// Answers a request. Both are JSON, and an answer with `error` is a refusal.
    pub fn answer(&mut self, request: &str) -> String {
        let answer =
            serde_json::from_str(request).map_err(|error| error.to_string()).and_then(|it| self.on_request(it));
        answer.unwrap_or_else(|error| json!({"error": error})).to_string()
    }

    fn on_request(&mut self, request: Request) -> Result<Value, String> {
        match request {
            Request::Start { workflows, workflow, name, input } => {
                (self.executions, self.locks) = (Vec::new(), BTreeMap::new());
                self.definitions = workflows.into_iter().map(|it| self.define(it)).collect::<Result<_, _>>()?;
                self.start(&workflow, &name, input).ok_or("the workflow is none of `workflows`")?;
                Ok(json!({"time": self.now}))
            }
            _ if self.executions.is_empty() => Err("start an execution first".into()),
            Request::Next { until } => Ok(self.next(until)),
            Request::Report(report) => self.on_report(report),
            Request::Signal { name, payload } => {
                crate::json::parse(&payload)?;
                Ok(json!({"accepted": self.apply(0, Input::Signal(Signal { name, payload, id: None }))}))
            }
            Request::Stop {} => Ok(json!({"accepted": self.apply(0, Input::Stop { error: None, cause: None })})),
            Request::Journal { execution, from } => {
                let tested = &self.executions[self.find(&execution).ok_or("there is no such execution")?];
                let journal = tested.execution.journal().ok_or("it has no journal")?;
                let entries = tested.journal.iter().skip(from).take(PAGE_LEN);
                let entries: Value = entries.filter_map(|entry| serde_json::from_str::<Value>(entry).ok()).collect();
                Ok(json!({"run": journal.run, "length": journal.len, "input": journal.input, "decisions": entries}))
            }
        }
    }

    fn define(&mut self, (name, timeout): (String, Option<u64>)) -> Result<(String, Definition), String> {
        let text = crate::json::without_nulls(json!({"Code": {"Build": BUILD}, "TimeoutSeconds": timeout})).to_string();
        let definition = Definition::parse(&text, false, self.host).map_err(|flaws| format!("{name}: {flaws:?}"))?;
        Ok((name, definition))
    }

    /// Returns the ARN.
    fn start(&mut self, workflow: &str, name: &str, input: String) -> Option<String> {
        let (definition, arn) = (self.definitions.get(workflow)?, format!("{HOME}execution:{workflow}:{name}"));
        let start = Start {
            arn: arn.clone(),
            name: name.into(),
            machine_arn: format!("{HOME}stateMachine:{workflow}"),
            machine_name: workflow.into(),
            input,
            // The same in each run of a test, and so are the operation ids and what the context draws.
            token_prefix: format!("{:064}", self.executions.len()),
            ..Start::default()
        };
        let execution = Execution::start(start, &mut step(definition, self.now, self.host));
        self.executions.push(Tested { execution, journal: Vec::new(), undos: Vec::new() });
        Some(arn)
    }

    fn next(&mut self, until: Option<Millis>) -> Value {
        loop {
            while (0..self.executions.len()).any(|at| self.make_own_call(at)) {}
            if let Some(work) = (0..self.executions.len()).find_map(|at| self.work_of(at)) {
                return work;
            }
            let root = &self.executions[0].execution;
            let parked = self.executions.iter().find_map(|tested| tested.execution.parking_reason());
            let timers =
                self.executions.iter().enumerate().filter_map(|(at, it)| Some((it.execution.agenda().due?, at)));
            let due = timers.min().filter(|(due, _)| until.is_none_or(|until| *due <= until));
            match due.filter(|_| root.status() == Status::Running && parked.is_none()) {
                Some((due, at)) => {
                    self.now = self.now.max(due);
                    self.apply(at, Input::Tick);
                }
                None => {
                    let (described, waits) = (root.describe(), root.describe_wait());
                    let (state, parked) = (root.shown_state().map(String::from), parked.map(String::from));
                    self.now = until.filter(|_| described.status == Status::Running).unwrap_or(self.now).max(self.now);
                    return json!({"rest": {
                        "status": described.status.name(), "output": described.output, "error": described.error, "cause": described.cause,
                        "state": state, "parked": parked, "waits": waits, "time": self.now,
                    }});
                }
            }
        }
    }

    /// The next task or call of an execution for the library. It has to report on a call before it asks again.
    fn work_of(&mut self, at: usize) -> Option<Value> {
        let execution = &self.executions[at].execution;
        let agenda = execution.agenda();
        if let Some((task, queue)) = agenda.activities.first() {
            let offered = execution.activity(*task)?;
            let mut item =
                json!({"taskToken": [at, task], "input": offered.input, "operationId": offered.operation_id});
            match offered.code {
                Some(mut code) => {
                    code.command = None; // each decision has a task of its own here
                    item["code"] = json!(code);
                    item["code"]["time"] = self.now.into();
                }
                None => item["activity"] = json!(queue.rsplit(':').next()),
            }
            self.apply(at, Input::Claim { task: *task, worker: None });
            return Some(json!({"task": item}));
        }
        agenda.calls.into_iter().find_map(|task| {
            let Call::Invoke { resource, parameters, operation_id, .. } = execution.call(task)? else { return None };
            let resource = match resource {
                Resource::Service { service, operation, .. } => format!("{service}:{operation}"),
                Resource::Lambda(arn) | Resource::Activity(arn) => arn,
            };
            let (input, is_undo) = (parameters.to_string(), execution.is_compensating());
            let call = json!({"taskToken": [at, task], "resource": resource, "input": input, "operationId": operation_id, "undo": is_undo});
            Some(json!({"call": call}))
        })
    }

    /// Makes one call of an execution that the engine can answer now. Returns whether there was one.
    fn make_own_call(&mut self, at: usize) -> bool {
        for task in self.executions[at].execution.agenda().calls {
            let Some(call) = self.executions[at].execution.call(task) else { continue };
            if let Some(outcome) = self.outcome_of(at, call) {
                return self.apply(at, Input::Returned { task, outcome });
            }
        }
        false
    }

    fn outcome_of(&mut self, at: usize, call: Call) -> Option<Result<Value, CallFailure>> {
        let result = match call {
            Call::Invoke { resource: Resource::Service { service, .. }, parameters, operation_id, attempt, .. }
                if service == "states" =>
            {
                let workflow = parameters["StateMachineArn"].as_str()?.rsplit(':').next()?;
                let name = parameters["Name"].as_str().map_or(format!("{operation_id}-{attempt}"), String::from);
                let input = parameters["Input"].as_str().map_or_else(|| parameters["Input"].to_string(), String::from);
                let known = format!("{HOME}execution:{workflow}:{name}");
                let arn = if self.find(&known).is_some() { known } else { self.start(workflow, &name, input)? };
                json!({"ExecutionArn": arn})
            }
            Call::Invoke { .. } => return None,
            Call::AwaitExecution(arn) => self.end_of(self.find(&arn)?)?,
            Call::StopNested { arn: Some(arn), .. } => {
                let child = self.find(&arn)?;
                self.apply(child, Input::Recall);
                self.end_of(child)?
            }
            Call::Lock { name, owner } => {
                (*self.locks.entry(name).or_insert((at, owner)) == (at, owner)).then_some(())?;
                self.fence += 1;
                json!({"Fence": self.fence})
            }
            Call::ReadUndos { page, .. } => self.executions[at].undos.get(page as usize)?.as_str().into(),
            Call::Unlock { owner, .. } => {
                self.locks.retain(|_, holder| *holder != (at, owner));
                Value::Null
            }
            _ => Value::Null, // it registers an operation, with which no other execution competes
        };
        Some(Ok(result))
    }

    fn on_report(
        &mut self,
        Report { token: (at, task), output, error, cause, decision }: Report,
    ) -> Result<Value, String> {
        let execution = &self.executions.get(at).ok_or("there is no such task")?.execution;
        let (is_call, receipt) =
            (execution.call(task).is_some(), if decision.is_some() { "decided" } else { "accepted" });
        let decision = decision.map(|text| Decision::parse(&text, &mut KnownStates::default()));
        let input = match (decision, output) {
            (Some(Ok(decision)), _) => Input::Decide { basis: Basis::Task(task), decision: Arc::new(decision) },
            (Some(Err(why)), _) => Input::Fail { task, error: None, cause: Some(why) },
            (None, Some(output)) if is_call => Input::Returned { task, outcome: Ok(crate::json::parse(&output)?) },
            (None, None) if is_call => {
                let failure = CallFailure::new(&error.unwrap_or_default(), cause.unwrap_or_default());
                Input::Returned { task, outcome: Err(failure) }
            }
            (None, Some(output)) => Input::Succeed { task, output },
            (None, None) => Input::Fail { task, error, cause },
        };
        Ok(json!({"receipt": if self.apply(at, input) { receipt } else { "gone" }}))
    }

    fn end_of(&self, at: usize) -> Option<Value> {
        let execution = &self.executions[at].execution;
        (execution.status() != Status::Running).then(|| execution.describe().into_result())
    }

    fn find(&self, arn: &str) -> Option<usize> {
        self.executions.iter().position(|tested| tested.execution.started_with().arn == arn)
    }

    /// Returns whether the input has applied.
    fn apply(&mut self, at: usize, input: Input) -> bool {
        let Tested { execution, journal, undos } = &mut self.executions[at];
        let definition = &self.definitions[&execution.started_with().machine_name];
        let is_applied = execution.on(input, &mut step(definition, self.now, self.host)).is_ok();
        for change in execution.take_spooled() {
            match change {
                Spooled::Entry { shelf: Shelf::Undos, entry, .. } => undos.extend(entry),
                Spooled::Entry { entry, .. } => journal.extend(entry),
                Spooled::Clear(_) => (*journal, *undos) = Default::default(),
            }
        }
        is_applied
    }
}

fn step<'s>(definition: &'s Definition, now: Millis, host: &'s mut dyn Host) -> Step<'s> {
    Step { definition, now, version: Version::NEWEST, host, events: Vec::new(), retries: 0 }
}
