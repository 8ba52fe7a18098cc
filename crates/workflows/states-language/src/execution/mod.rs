//! An execution is a value. The engine loads it, applies one [`Input`], and commits the new value together with the
//! new events by compare-and-set. If that fails, the engine loads the value and applies the input again.
//!
//! Effects are not emitted, but derived from the value: the [`Agenda`] lists the activities to offer, the calls to
//! make, and the time of the next tick. So a crash between a commit and its effects loses nothing.
//!
//! | file | job |
//! |------|-----|
//! | `interface`, `agenda`, `event` | what the engine sees |
//! | `branch` | the stored form of a thread of control |
//! | `text`, `parts`, `packed` | large data, which is stored beside the execution |
//! | `run` | one step: enters and leaves states until all branches wait |
//! | `flow`, `context` | how data flows through one state; what its expressions know of the execution |
//! | `task`, `attempt` | a `Task` state, and each attempt to carry it out |
//! | `mocked` | the attempts that a test case answers |
//! | `verdict` | whether a failed attempt may have had an effect |
//! | `fork`, `map_run`, `items` | `Parallel` and `Map` |
//! | `stream` | a map run that keeps its items, failures and results outside the record |
//! | `fault`, `recovery` | `Retry`, `Catch`, the end of an execution, and redrive |
//! | `operation`, `compensation` | the ledger of operations, and how it is undone |
//! | `pivot` | what happens to a saga past its pivot |
//! | `patience`, `waiting` | makes up for trouble of the engine; tells what has no end in sight |
//! | `children` | stops the executions that this one no longer waits for |
//! | `signals`, `labels`, `spans` | its inbox; the names by which it is found; its part of a trace |
//! | `code` | a program that is a function in a worker: its decisions, commands and journal |
//! | `mending` | whether it can go on under another definition |
//! | `claims`, `mutant`, `version` | what each step asserts; bugs that checks must find; the forms in which an execution is stored |
//!
//! Rejected: replaying the history, because an execution would then grow with its age.
//! Source: the Amazon States Language specification, and the histories that AWS Step Functions writes.

mod agenda;
pub(crate) mod attempt;
mod branch;
mod children;
mod claims;
mod code;
mod compensation;
mod context;
mod event;
pub(crate) mod fault;
pub(crate) mod flow;
pub(crate) mod fork;
mod interface;
pub(crate) mod items;
pub(crate) mod jobs;
mod labels;
mod map_run;
mod mending;
mod mocked;
mod mutant;
mod operation;
mod packed;
mod parts;
mod patience;
mod pivot;
mod recovery;
mod run;
mod signals;
mod spans;
mod stream;
pub(crate) mod task;
mod text;
mod verdict;
mod version;
mod waiting;

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

pub(crate) use self::branch::Limits;
use self::branch::{Branch, BranchId, Chore, Text, is_default};
pub use self::code::{
    COMMANDS_MAX, CodeTask, DECISION_BYTES_MAX, DECISIONS_SUFFIX, Decision, Journal, KnownStates, SHOWN_BYTES_MAX,
    TaskKind,
};
use self::code::{Code, States};
use self::compensation::Compensation;
pub use self::compensation::SKIP;
pub use self::event::Event;
pub use self::interface::{
    ActivityTask, Agenda, Basis, Call, CallFailure, Description, Input, OperationState, Refusal, Rule, Start, Status,
    Step, TaskId,
};
pub use self::items::{READ_BYTES_MAX, READER_FAILED};
pub use self::jobs::{JOB_MEMBER, JOB_PREFIX};
pub use self::labels::{LABELS_MAX, Labels, with_labels};
use self::map_run::MapRun;
pub use self::mutant::Mutant;
use self::operation::Operation;
pub use self::parts::{Needs, Parts};
pub use self::patience::{INTERRUPTED, Outage};
use self::run::Run;
use self::signals::Inbox;
pub use self::signals::{SIGNAL_BYTES_MAX, SIGNALS_MAX, Signal};
use self::spans::OpenSpan;
pub use self::spans::{Covered, Span};
pub use self::stream::{Export, Reading, Shelf, Spooled};
pub use self::text::PartId;
pub use self::verdict::{Callee, UNSUPPORTED, Verdict, WORKER_FAILED, WORKER_KILLED};
pub use self::version::Version;
use crate::time::Millis;

/// The largest that an execution can be as JSON, without its parts. One that would grow beyond fails with `States.DataLimitExceeded`.
pub const EXECUTION_BYTES_MAX: usize = 2 << 20;
/// The same for all of its parts together.
pub const PARTS_BYTES_MAX: usize = 64 << 20;
/// How much history a branch may write without a task or a wait, where each event counts as at least 256 bytes. That
/// is about two million events. A branch that writes more is taken for an endless loop, and fails the execution.
pub const IDLE_BYTES_MAX: u64 = 512 << 20;
/// How much the operations that may still be compensated can hold together.
pub const LEDGER_BYTES_MAX: usize = 512 << 10;

/// The whole state of one execution. Its JSON is a stored format.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Execution {
    start: Start,
    /// In place of a long input in `start`, so that it can be a part. From the third version on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    long_input: Option<Text>,
    started: Millis,
    /// When the execution times out.
    #[serde(default, skip_serializing_if = "is_default")]
    deadline: Option<Millis>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    end: Option<End>,
    /// The id of the last event.
    events: u64,
    /// The last id that a task or a branch got.
    #[serde(default, skip_serializing_if = "is_default")]
    last_id: u64,
    /// After a failure, the halted branches stay here for a redrive.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    branches: BTreeMap<BranchId, Branch>,
    /// Calls that no branch waits for.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    chores: BTreeMap<TaskId, Chore>,
    /// Operations in the order in which they completed, or lost their chance to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    ledger: Vec<Operation>,
    #[serde(default, skip_serializing_if = "is_default")]
    has_pivoted: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    compensation: Option<Compensation>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    map_runs: Vec<MapRun>,
    #[serde(default, skip_serializing_if = "is_default")]
    redrives: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    redriven: Option<Millis>,
    /// How often each name of the test case was invoked. From the third version on.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    mocked_invocations: BTreeMap<String, u64>,
    /// Since when it waits for its turn under a limit, and does nothing. This and the next three from the fourth version on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    queued: Option<Millis>,
    #[serde(default, skip_serializing_if = "Inbox::is_unused")]
    inbox: Inbox,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    span: Option<OpenSpan>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    code: Option<Box<Code>>,
    /// The spans that the engine has yet to take.
    #[serde(skip)]
    ended_spans: Vec<Span>,
    /// The changes of the spool that the engine has yet to take.
    #[serde(skip)]
    spooled: Vec<Spooled>,
    #[serde(skip)]
    mutant: Option<Mutant>,
}

/// How an execution ended.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct End {
    status: Status,
    at: Millis,
    #[serde(default, skip_serializing_if = "is_default")]
    output: Option<Text>,
    #[serde(default, skip_serializing_if = "is_default")]
    error: Option<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    cause: Option<String>,
}

impl Execution {
    /// Starts an execution and runs it up to its first effects. A step does a bounded amount of work; if work is
    /// left, the agenda is due at once.
    pub fn start(start: Start, step: &mut Step) -> Self {
        let mut execution = Self { start, started: step.now, ..Self::default() };
        let states = States::new();
        let mut run = Run::new(&mut execution, step, &states);
        run.on_start();
        run.proceed();
        execution
    }

    /// Makes an execution that does nothing until [`Input::Admit`]. Needs [`Version::FOURTH`].
    pub fn start_queued(start: Start, step: &mut Step) -> Self {
        let mut execution = Self { start, started: step.now, queued: Some(step.now), ..Self::default() };
        let states = States::new();
        let mut run = Run::new(&mut execution, step, &states);
        run.on_start();
        run.proceed();
        execution
    }

    /// Like [`Input::Redrive`], but an execution that has ended then does nothing until [`Input::Admit`]. Needs [`Version::FOURTH`].
    ///
    /// # Errors
    /// See [`Execution::on`].
    pub fn redrive_queued(&mut self, step: &mut Step) -> Result<(), Refusal> {
        if self.end.is_none() {
            return self.on(Input::Redrive, step);
        }
        self.queued = Some(step.now);
        self.on(Input::Redrive, step).inspect_err(|_| self.queued = None)
    }

    /// Whether it waits for [`Input::Admit`].
    pub fn is_queued(&self) -> bool {
        self.queued.is_some()
    }

    /// Makes an execution that was stopped before it began. It has done nothing, and can be redriven.
    pub fn start_stopped(start: Start, step: &mut Step) -> Self {
        let mut execution = Self { start, started: step.now, ..Self::default() };
        let states = States::new();
        let mut run = Run::new(&mut execution, step, &states);
        run.on_start();
        let _ = run.on_stop(None, None); // an input that is not valid has ended it already
        execution
    }

    /// Applies an input and runs up to the next effects, as [`Execution::start`] does.
    ///
    /// # Errors
    /// If the input does not apply. Nothing has changed then.
    pub fn on(&mut self, input: Input, step: &mut Step) -> Result<(), Refusal> {
        let input = match input {
            Input::Stop { error: None, .. } | Input::Recall
                if self.breaks(Mutant::ParksOnRepeatedStop) && self.is_compensating() =>
            {
                Input::Park { reason: None }
            }
            Input::Decide { basis, decision } => return self.on_decision(basis, &decision, step),
            input => input,
        };
        if let Input::Returned { task, outcome: Ok(answer) } = &input {
            self.unspool_undos(*task, answer);
        }
        let may_park = self.is_parked() || matches!(input, Input::Park { .. });
        let states = self.declared_states();
        let mut run = Run::new(self, step, &states);
        match input {
            Input::Tick => run.on_tick(),
            Input::Outage { .. } if run.execution.breaks(Mutant::CountsOutages) => {}
            Input::Outage { outage, task } => run.on_outage(outage, task),
            Input::Interrupted { task, verdict } => run.on_interrupted(task, verdict)?,
            Input::Claim { task, worker } => run.on_claim(task, worker)?,
            Input::Release(task) => run.on_release(task)?,
            Input::Lapse(task) => run.on_lapse(task)?,
            Input::Heartbeat(task) => run.on_heartbeat(task)?,
            Input::Succeed { task, output } => run.on_succeed(task, output)?,
            Input::Fail { task, error, cause } => run.on_fail(task, error, cause)?,
            Input::Returned { task, outcome } => run.on_returned(task, outcome)?,
            Input::Stop { error, cause } => run.on_stop(error, cause)?,
            Input::Recall => run.on_recall()?,
            Input::Park { reason } => run.on_park(reason)?,
            Input::Redrive => run.on_redrive()?,
            Input::Admit => run.on_admit()?,
            Input::Decide { .. } => unreachable!("a decision has a run of its own, which knows the new states"),
            Input::Signal(signal) => run.on_signal(&signal)?,
            Input::UpdateMapRun { arn, concurrency_max, tolerated_count, tolerated_percentage } => {
                run.on_update_map_run(&arn, concurrency_max, tolerated_count, tolerated_percentage)?;
            }
        }
        run.proceed();
        if run.execution.is_compensating() && run.execution.is_parked() && !may_park {
            run.assert_may_park();
        }
        Ok(())
    }

    /// Breaks one rule until the execution is stored, so that a test can show that the rule is needed.
    #[must_use]
    pub fn breaking(self, mutant: Mutant) -> Self {
        Self { mutant: Some(mutant), ..self }
    }

    fn breaks(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    /// The states that a step can meet beside those of the definition.
    fn declared_states(&self) -> States {
        self.code.as_ref().map(|code| code.states.clone()).unwrap_or_default()
    }

    fn is_express(&self) -> bool {
        self.start.arn.split(':').nth(5) == Some("express")
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn branch(&self, id: BranchId) -> &Branch {
        self.branches.get(&id).expect("a branch is removed together with all that refers to it")
    }

    fn branch_mut(&mut self, id: BranchId) -> &mut Branch {
        self.branches.get_mut(&id).expect("a branch is removed together with all that refers to it")
    }

    /// A branch, its parent, and so on.
    fn lineage(&self, id: BranchId) -> impl Iterator<Item = &Branch> {
        core::iter::successors(Some(self.branch(id)), |branch| branch.parent.map(|parent| self.branch(parent)))
    }
}
