//! Starts executions. This is the hot path: it reads the machine's small document (and the version's or alias's, if the ARN names one),
//! takes the program from a cache, and parses neither the definition nor the input into values.
//!
//! An execution's ARN is its identity, so starting is idempotent wherever the ARN is the same. A task or a schedule, which may ask again
//! after a crash, has an *origin*: a hash of what it is. The origin takes the place of every random choice, and is kept with the
//! execution, so that the task recognizes its execution even under a name that the definition chose.

use std::sync::Arc;

use quorate_herd::{Error, Launch, Program, Record, Started};
use quorate_states_language::execution::{Labels, Signal, Start, Status, with_labels};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::arn::{self, Arn, EXECUTION, EXPRESS};
use crate::catalog::{ATTEMPTS_MAX, Alias, StateMachine, Version, encode, key};
use crate::exception::Exception;
use crate::programs::Runnable;
use crate::shape::Request;
use crate::signals::signal_in;
use crate::wire::{answer, check_data, date, uuid};
use crate::{Answer, Api, Caller, executions, test_cases};

/// AWS bills express executions in steps of this duration, and by at least this much memory.
const BILLING_STEP_MILLIS: u64 = 100;
const BILLED_MEMORY_MB: u64 = 64;

/// How many executions may be unfinished, and how many of them may wait for a call, which takes far more memory. These limits also
/// end a machine that starts itself without end.
const RUNNING_MAX: u64 = 1_000_000;
const CALLING_MAX: u64 = 50_000;

/// What an execution keeps of the request that started it. A stored format.
#[derive(Default, Serialize, Deserialize)]
pub struct Note {
    #[serde(skip_serializing_if = "Option::is_none")]
    origin: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trace_header: Option<String>,
}

impl Note {
    pub fn of(record: &Record) -> Self {
        record.note.as_deref().and_then(|note| serde_json::from_str(note).ok()).unwrap_or_default()
    }
}

/// What to start.
#[derive(Clone, Default)]
pub struct Order {
    /// The ARN of a machine, version or alias, which may have `#CASE` after it.
    pub target: String,
    pub name: Option<String>,
    pub input: String,
    pub trace_header: Option<String>,
    pub origin: Option<u128>,
    pub trace_parent: Option<String>,
    pub priority: i8,
    pub labels: Labels,
    pub signals: Vec<Signal>,
    pub needs_express: bool,
    /// The task that gave this order was stopped, so the execution is stored as aborted.
    pub is_cancelled: bool,
}

impl Order {
    pub fn new(request: &mut Request, caller: &dyn Caller, origin: Option<u128>) -> Result<Self, Exception> {
        let mut signals: Vec<_> = request.list("signals").iter().map(signal_in).collect::<Result<_, _>>()?;
        // A request that is repeated finds its execution, and must not signal it twice.
        for (at, signal) in signals.iter_mut().enumerate().filter(|(_, signal)| signal.id.is_none()) {
            signal.id = caller.invocation_id().map(|id| format!("{id}/{at}"));
        }
        Ok(Self {
            signals,
            labels: labels_in(request)?,
            priority: request.get("priority").and_then(|number| number.as_i64()).unwrap_or(0) as i8,
            trace_parent: caller.trace_parent().or(request.optional("traceHeader")).map(str::to_owned),
            target: request.take("stateMachineArn").unwrap_or_default(),
            name: request.take("name"),
            input: request.take("input").unwrap_or_else(|| "{}".to_owned()),
            trace_header: request.take("traceHeader"),
            origin,
            ..Self::default()
        })
    }
}

/// The member `labels` of a request.
pub fn labels_in(request: &Request) -> Result<Labels, Exception> {
    let labels = request.get("labels").map(|members| with_labels(Labels::new(), members)).transpose();
    Ok(labels.map_err(|why| Exception::validation(format!("Invalid labels: {why}")))?.unwrap_or_default())
}

impl Api {
    pub(crate) async fn start_execution(
        &self,
        mut request: Request,
        caller: &dyn Caller,
        origin: Option<u128>,
    ) -> Answer {
        let described = self.start(Order::new(&mut request, caller, origin)?).await?.execution.describe();
        Ok(format!(
            r#"{{"executionArn":{},"startDate":{}}}"#,
            encode(&described.start.arn),
            encode(&date(described.started))
        ))
    }

    pub(crate) async fn start_sync_execution(
        &self,
        mut request: Request,
        caller: &dyn Caller,
        origin: Option<u128>,
    ) -> Answer {
        let mut record = self.start(Order { needs_express: true, ..Order::new(&mut request, caller, origin)? }).await?;
        let mut described = record.execution.describe();
        if described.status == Status::Running {
            // The execution runs, so no error from here on may say that nothing happened.
            let arn = &described.start.arn;
            let lost = |reason: &str| Exception::from(Error::Unknown(format!("{arn} has started, but {reason}")));
            let ended =
                self.herd.records.ended(arn).await.map_err(|error| lost(&format!("its end was not seen: {error}")))?;
            record = ended.ok_or_else(|| lost("is no longer kept"))?;
            described = record.execution.describe();
        }
        let millis = described.stopped.unwrap_or_default().saturating_sub(described.started);
        let mut outcome = executions::outcome(&record, &described, &request);
        outcome["billingDetails"] = json!({
            "billedMemoryUsedInMB": BILLED_MEMORY_MB,
            "billedDurationInMilliseconds": millis.max(1).next_multiple_of(BILLING_STEP_MILLIS),
        });
        answer(outcome)
    }

    /// Starts an execution, or returns the one that the same order has started.
    pub(crate) async fn start(&self, order: Order) -> Result<Record, Exception> {
        let (target, case) = test_cases::split(&order.target);
        let target = Arn::qualified(target)?;
        order.name.as_deref().map_or(Ok(()), arn::check_name)?;
        check_input(&order.input)?;
        let (machine_arn, id) = (target.machine(), order.origin.unwrap_or_else(|| self.random_id()));
        let (machine, version, runnable) = self.resolve(&target, &machine_arn, id as u64).await?;
        if order.needs_express && !machine.is_express {
            return Err(Exception::wrong_machine_type());
        }
        if machine.is_limited {
            self.herd.policies.learn_limit_of(&machine_arn).await?;
        }
        let mocks = match case {
            Some(case) => Some(self.test_case(target.name, case, &runnable.program.definition).await?),
            None => None,
        };
        // Only under a name that somebody chose can there be another request's execution.
        let input_if_named = order.name.as_ref().filter(|_| !machine.is_express).map(|_| order.input.clone());
        let name = order.name.unwrap_or_else(|| uuid(id));
        let arn = if machine.is_express { express_arn(&target, &name, id) } else { standard_arn(&target, &name) };
        let note = Note { origin: order.origin.map(uuid), trace_header: order.trace_header };
        let start = Start {
            arn,
            name,
            machine_name: target.name.to_owned(),
            role_arn: runnable.role_arn.clone(),
            version_arn: version.map(|number| format!("{machine_arn}:{number}")),
            alias_arn: target.alias().map(|_| target.text.to_owned()),
            machine_arn,
            input: order.input,
            token_prefix: String::new(),
            start_at: None,
            missing_activities: self.missing_activities(&runnable).await?,
            mocks,
            priority: order.priority,
            labels: order.labels,
            trace_parent: self.herd.cluster.trace_parent(order.trace_parent.as_deref()),
        };
        let counts = self.herd.monitor.counts();
        if (counts.running >= RUNNING_MAX || counts.calling >= CALLING_MAX)
            && !order.is_cancelled
            && self.herd.records.load(&start.arn).await?.is_none()
        {
            let message =
                format!("At most {RUNNING_MAX} executions may run, and {CALLING_MAX} wait for a call. Stop some.");
            return Err(Exception::client("ExecutionLimitExceeded", message));
        }
        let launch = Launch {
            start,
            program: runnable.program.clone(),
            group: (!machine.is_express).then_some(machine.id),
            note: (note.origin.is_some() || note.trace_header.is_some()).then(|| encode(&note)),
            is_stopped: order.is_cancelled,
            signals: order.signals.clone(),
        };
        let record = match self.herd.steps.start(launch).await? {
            Started::New(record) => return Ok(record),
            Started::Existing(record) => record,
        };
        let Some(input) = input_if_named else { return Ok(record) };
        let existing = record.execution.describe();
        let is_own = note.origin.is_some() && Note::of(&record).origin == note.origin;
        let is_same_case = existing.start.mocks.as_ref().map(|mocks| mocks.name.as_str()) == case;
        if is_own
            || order.signals.is_empty()
                && existing.status == Status::Running
                && existing.start.input == input
                && is_same_case
        {
            return Ok(record);
        }
        // With signals, a start stands for "start it unless it runs, and signal it".
        let has_all = || order.signals.iter().all(|signal| record.execution.has_received(signal));
        if !order.signals.is_empty() && !order.is_cancelled && (existing.status == Status::Running || has_all()) {
            for signal in order.signals {
                self.signal(&existing.start.arn, signal).await?;
            }
            return Ok(record);
        }
        Err(Exception::client("ExecutionAlreadyExists", format!("Execution Already Exists: '{}'", existing.start.arn)))
    }

    /// The execution that this order has started, also if its machine is gone.
    pub(crate) async fn started_by(&self, order: &Order) -> Result<Option<String>, Error> {
        let (target, _) = test_cases::split(&order.target);
        let (Ok(target), Some(origin)) = (Arn::qualified(target), order.origin) else { return Ok(None) };
        let name = order.name.clone().unwrap_or_else(|| uuid(origin));
        for arn in [standard_arn(&target, &name), express_arn(&target, &name, origin)] {
            if self.has_origin(&arn, origin).await? {
                return Ok(Some(arn));
            }
        }
        Ok(None)
    }

    pub(crate) async fn has_origin(&self, arn: &str, origin: u128) -> Result<bool, Error> {
        let record = self.herd.records.load(arn).await?;
        Ok(record.is_some_and(|record| Note::of(&record).origin == Some(uuid(origin))))
    }

    /// The machine, the number of the version, and the program to which an ARN currently leads.
    pub(crate) async fn resolve(
        &self,
        target: &Arn<'_>,
        machine_arn: &str,
        random: u64,
    ) -> Result<(StateMachine, Option<u32>, Arc<Runnable>), Exception> {
        let missing = || Exception::no_machine(target.text);
        for _ in 0..ATTEMPTS_MAX {
            let machine = self.find_machine(machine_arn).await?.ok_or_else(missing)?.value;
            if machine.is_deleting {
                return Err(Exception::deleting(machine_arn));
            }
            let (version, source) = match (target.version(), target.alias()) {
                (None, None) => (None, machine.source.clone()),
                (Some(number), _) if machine.published == Some(number) => (Some(number), machine.source.clone()),
                (Some(number), _) => (
                    Some(number),
                    self.read::<Version>(&key::version(machine_arn, number)).await?.ok_or_else(missing)?.value.source,
                ),
                (None, Some(name)) => {
                    let alias = self.read::<Alias>(&key::alias(machine_arn, name)).await?;
                    let route = alias.and_then(|alias| alias.value.choose(random)).ok_or_else(missing)?;
                    (Some(route.version), route.source)
                }
            };
            if let Some(runnable) = self.programs.get(&source) {
                return Ok((machine, version, runnable));
            }
            let Some(read) = self.read_source(&source).await? else { continue };
            let mut activities = Vec::new();
            if read.definition.contains(":activity:")
                && let Ok(definition) = self.parse_definition(&read.definition, false).await?
            {
                activities.extend(definition.activities().into_iter().map(str::to_owned));
            }
            let about = encode(&read.settings);
            let program = Program::new(read.definition, machine.is_express, read.settings.author, about);
            let runnable =
                Arc::new(Runnable { program, role_arn: read.settings.role_arn, activities, activities_seen: 0.into() });
            self.programs.insert(&source, runnable.clone());
            return Ok((machine, version, runnable));
        }
        Err(Exception::contended())
    }
}

fn standard_arn(machine: &Arn<'_>, name: &str) -> String {
    [machine.home, EXECUTION, ":", machine.name, ":", name].concat()
}

fn express_arn(machine: &Arn<'_>, name: &str, id: u128) -> String {
    [machine.home, EXPRESS, ":", machine.name, ":", name, ":", &uuid(id.reverse_bits())].concat()
}

/// Checks the input of an execution.
pub fn check_input(input: &str) -> Result<(), Exception> {
    let checked =
        if input.trim_ascii().is_empty() { Err("Invalid execution input.".to_owned()) } else { check_data(input) };
    checked.map_err(|reason| {
        Exception::client("InvalidExecutionInput", format!("Invalid State Machine Execution Input: '{reason}'"))
    })
}
