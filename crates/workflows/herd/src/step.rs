//! One step of an execution: load it, apply an input, and commit the result unless another node was faster.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use futures_util::future::BoxFuture;
use quorate_kv::{Compare, Comparison, Op, Revision, Span};
use quorate_model::Feature;
use quorate_states_language::definition::Definition;
use quorate_states_language::execution::{Execution, Input, Needs, Refusal, Signal, Start, Step, TaskId, Version};
use quorate_states_language::mock_file::TEST_CASE_BYTES_MAX;
use quorate_states_language::time::Millis;
use tokio::sync::{OwnedMutexGuard, Semaphore};

use crate::board::Board;
use crate::host::{Evaluator, offload};
use crate::layout::{self, Id};
use crate::outcomes::{Counted, Outcomes};
use crate::placement::{Place, Placement};
use crate::policies::Policies;
use crate::program::{Parsed, Programs};
use crate::record::Agenda;
use crate::record_cache::RecordCache;
use crate::records::Records;
use crate::store::{Shard, Shards, is_at, put, written};
use crate::timekeeper::Timekeeper;
use crate::{Cluster, Error, Program, Record, lock};

/// How often a step is tried while other nodes change the execution.
const TRIES_MAX: usize = 200;
/// How many steps of timers and calls a node takes at once.
pub(crate) const BACKGROUND_STEPS_MAX: usize = 256;
/// A step on more data than this runs on another thread, so that it delays no other execution.
const SHORT_STEP_BYTES: usize = 32 << 10;

/// A request to start an execution.
pub struct Launch {
    /// Its names and its input. The engine sets the prefix of its tokens.
    pub start: Start,
    /// What it runs.
    pub program: Arc<Program>,
    /// Under which name [`Search::executions`](crate::Search::executions) lists it; `None` for an express execution.
    pub group: Option<String>,
    /// A short text that its record keeps for the API.
    pub note: Option<String>,
    /// Its parent has given it up. It is stored as aborted before its first step, so that a start which is still on its way finds it.
    pub is_stopped: bool,
    /// What its inbox has from the beginning. They must fit in there.
    pub signals: Vec<Signal>,
}

/// What a request to start an execution has found.
pub enum Started {
    /// This request has started the execution.
    New(Record),
    /// Another request has started an execution with that ARN.
    Existing(Record),
}

/// A child of a map run, and the call of its parent that concerns it.
pub(crate) struct Iteration {
    pub start: Start,
    pub program: Arc<Program>,
    pub map_run_arn: String,
    pub is_express: bool,
    pub call: TaskId,
}

/// Lets the steps of one execution at this node take turns, since all but one of them would fail to commit.
#[derive(Default)]
pub(crate) struct Turns(Mutex<HashMap<Id, Arc<tokio::sync::Mutex<()>>>>);

struct Turn<'t> {
    turns: &'t Turns,
    id: Id,
    guard: Option<OwnedMutexGuard<()>>,
}

impl Turns {
    async fn take(&self, id: Id) -> Turn<'_> {
        let mut turn = Turn { turns: self, id, guard: None };
        let queue = Arc::clone(lock(&self.0).entry(id).or_default());
        turn.guard = Some(queue.lock_owned().await);
        turn
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.guard = None;
        let mut queues = lock(&self.turns.0);
        if queues.get(&self.id).is_some_and(|queue| Arc::strong_count(queue) == 1) {
            queues.remove(&self.id);
        }
    }
}

/// The result of a step: `None` without such an execution. After a refusal the record is as it was loaded.
pub(crate) type Stepped<T> = Option<(Record, Result<T, Refusal>)>;
/// What a step does. If it refuses, it must have changed nothing.
pub(crate) type Change<T> = Arc<dyn Fn(&mut Record, &mut Step<'_>) -> Result<T, Refusal> + Send + Sync>;

/// Starts executions, and commits their steps.
pub struct Steps {
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) shards: Arc<Shards>,
    pub(crate) board: Arc<Board>,
    pub(crate) time: Arc<Timekeeper>,
    pub(crate) evaluator: Arc<Evaluator>,
    pub(crate) placement: Arc<Placement>,
    pub(crate) programs: Arc<Programs>,
    pub(crate) policies: Arc<Policies>,
    pub(crate) records: Arc<Records>,
    pub(crate) cache: Arc<Mutex<RecordCache>>,
    pub(crate) outcomes: Arc<Outcomes>,
    pub(crate) turns: Turns,
    /// A timer or a call takes a permit before its step.
    pub(crate) background: Semaphore,
}

impl Steps {
    /// Starts an execution, and runs it up to its first effects.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn start(&self, launch: Launch) -> BoxFuture<'_, Result<Started, Error>> {
        Box::pin(self.start_as(launch, None))
    }

    /// The same, perhaps as the child of a map run.
    pub(crate) async fn start_as(&self, launch: Launch, child: Option<&Iteration>) -> Result<Started, Error> {
        let Launch { mut start, program, group, note, is_stopped, signals } = launch;
        let map_run_arn = child.map(|child| child.map_run_arn.clone());
        let is_express = child.map_or(program.is_express, |child| child.is_express);
        let fence = child.map_or(0, |child| child.call);
        let id = Id::of(&start.arn);
        let (program_id, program_bytes) = program.stored().clone();
        self.shards.opened().await?;
        let parsed = self.programs.parsed(program).await?;
        if start.priority != 0 || !start.labels.is_empty() || !signals.is_empty() {
            self.require(Feature::FourthExecutions, "a start with a priority, labels or signals").await?;
        }
        let version = self.version_for(&start).await?;
        start.trace_parent.take_if(|_| version < Version::FOURTH);
        let (policies, cluster) = (self.policies.current().await?, Arc::clone(&self.cluster));
        let now = self.time.now();
        start.token_prefix = format!("{id}{:016x}{:016x}", self.cluster.random(), self.cluster.random());
        let mock_bytes = if start.mocks.is_some() { TEST_CASE_BYTES_MAX } else { 0 };
        let bytes = start.input.len() + mock_bytes + signals.iter().map(|signal| signal.payload.len()).sum::<usize>();
        let token_prefix = start.token_prefix.clone();
        let work = move |step: &mut Step<'_>| {
            let begin = match (is_stopped, policies.queues(&start, version)) {
                (true, _) => Execution::start_stopped,
                (false, true) => Execution::start_queued,
                (false, false) => Execution::start,
            };
            let mut record = Record {
                version,
                execution: begin(start, step),
                map_run_arn,
                note,
                id,
                program: program_id,
                group: group.map(Id::of),
                is_express,
                stepped: now,
                fence: if version >= Version::SECOND { fence } else { 0 },
                policies,
                ..Record::default()
            };
            for signal in signals {
                let _ = record.execution.on(Input::Signal(signal), step); // it may have ended, or the id is there twice
            }
            record.update_tickets(step);
            let indexed = record.indexed();
            let mut writes = record.writes(None, &indexed, &step.events);
            writes.extend(record.notice_writes(None, cluster.subscriptions()));
            let counted = Counted { has_started: true, has_ended: record.has_ended(), retries: step.retries };
            (record, indexed.agenda, writes, counted)
        };
        let (mut record, agenda, mut writes, counted) = self.evaluate(parsed, now, version, bytes, work).await?;
        let has_program = written(Span::Key(layout::program(program_id)), Comparison::Greater, Revision(0));
        let mut conditions = vec![is_at(&layout::record(id), Revision(0)), has_program];
        let mut assumes_stored_program = true;
        let mut unknown = None;
        for _ in 0..TRIES_MAX {
            match self.create(id, &conditions, &writes).await {
                Ok(Some((shard, revision))) => {
                    record.shard = shard.index;
                    record.revision = revision;
                    self.count_step(&record, counted);
                    self.note_step(shard.index, &record, agenda);
                    return Ok(Started::New(record));
                }
                Ok(None) => {}
                Err(error @ Error::Unknown(_)) if unknown.is_none() => unknown = Some(error),
                Err(error) => return Err(unknown.unwrap_or(error)),
            }
            if let Some(found) = self.records.load_by_id(id).await.map_err(|error| unknown.clone().unwrap_or(error))? {
                let is_this = found.execution.describe_briefly().start.token_prefix == token_prefix;
                if is_this {
                    self.count_step(&record, counted);
                }
                return Ok(if is_this { Started::New(found) } else { Started::Existing(found) });
            }
            if assumes_stored_program {
                // The shard may lack the program, so the next try writes it.
                assumes_stored_program = false;
                conditions.pop();
                writes.push(put(layout::program(program_id), program_bytes.clone()));
            }
        }
        Err(unknown.unwrap_or_else(contended))
    }

    /// Writes the first step of an execution, unless a condition fails, an earlier shard has the execution, or shards were added.
    async fn create(&self, id: Id, conditions: &[Compare], writes: &[Op]) -> Result<Option<(&Shard, Revision)>, Error> {
        let Some(Place { shard, fence }) = self.placement.place(id).await? else { return Ok(None) };
        let revision = shard.write([conditions, &[fence]].concat(), writes.to_vec()).await?;
        Ok(revision.map(|revision| (shard, revision)))
    }

    /// The version of a new record.
    async fn version_for(&self, start: &Start) -> Result<Version, Error> {
        let wanted = if start.mocks.is_some() { Feature::ThirdExecutions.level() } else { 0 };
        let level = self.cluster.wait_for_level(wanted).await;
        Record::version_for(start, level)
    }

    /// Refuses a definition that some node of the cluster could not run.
    ///
    /// # Errors
    /// [`Error::Refused`], until all nodes are upgraded.
    pub async fn check_level_of(&self, definition: &Definition) -> Result<(), Error> {
        match definition.field_of_fourth_version() {
            Some(field) => self.require(Feature::FourthExecutions, field).await,
            None => Ok(()),
        }
    }

    /// Refuses what needs a feature that some node of the cluster lacks.
    ///
    /// # Errors
    /// [`Error::Refused`], until all nodes are upgraded.
    pub async fn require(&self, feature: Feature, what: &str) -> Result<(), Error> {
        match self.cluster.wait_for_level(feature.level()).await {
            level if feature.is_on(level) => Ok(()),
            level => {
                Err(Error::Refused(format!("{what} needs {feature}, and the cluster is at {level}: upgrade all nodes")))
            }
        }
    }

    /// Loads an execution, changes it and commits it. Repeats that while other nodes are faster.
    pub(crate) async fn step<T: Send + 'static>(&self, id: Id, change: Change<T>) -> Result<Stepped<T>, Error> {
        self.step_under(id, None, change).await
    }

    /// The same, perhaps with another program than the execution's. The change must then give the record that program.
    pub(crate) async fn step_under<T: Send + 'static>(
        &self,
        id: Id,
        program: Option<Arc<Program>>,
        change: Change<T>,
    ) -> Result<Stepped<T>, Error> {
        let _turn = self.turns.take(id).await;
        for _ in 0..TRIES_MAX {
            let cached = self.cached_record(id);
            let is_cached = cached.is_some();
            let loaded = if is_cached { cached } else { self.records.load_with(id, Needs::Everything).await? };
            let Some(mut record) = loaded else { return Ok(None) };
            let shard = self.shards.at(record.shard);
            record.execution = self.cluster.before_step(record.execution);
            record.policies = self.policies.current().await?;
            let parsed = match &program {
                Some(program) => self.programs.parsed(Arc::clone(program)).await?,
                None => self.programs.parsed_for(&record).await?,
            };
            record.author.clone_from(&parsed.program.author);
            let version = record.version.max(Record::version_at(self.cluster.level()));
            let now = self.time.time_of(&record);
            let bytes = record.stored_bytes + record.part_bytes();
            let (change, cluster) = (Arc::clone(&change), Arc::clone(&self.cluster));
            let work = move |step: &mut Step<'_>| {
                let before = record.indexed();
                record.upgrade_claims(step);
                let outcome = change(&mut record, step);
                // A task that was offered before its activity had a limit gets its ticket also from a step that is refused.
                if !record.update_tickets(step) && outcome.is_err() {
                    return (record, outcome, before.agenda, Vec::new(), Counted::default());
                }
                assert!(step.now >= record.stepped, "the time of an execution never goes back");
                assert!(step.version >= record.version, "a step never stores a record in an earlier version");
                record.stepped = step.now;
                record.version = step.version;
                record.drop_ended_claims();
                let indexed = record.indexed();
                let mut writes = record.writes(Some(&before), &indexed, &step.events);
                writes.extend(record.notice_writes(Some(&before.summary), cluster.subscriptions()));
                let is_redriven = before.summary.redrive_count != indexed.summary.redrive_count;
                let has_ended = record.has_ended() && (before.summary.stopped.is_none() || is_redriven);
                (
                    record,
                    outcome,
                    indexed.agenda,
                    writes,
                    Counted { has_started: false, has_ended, retries: step.retries },
                )
            };
            let (mut record, outcome, agenda, mut writes, counted) =
                self.evaluate(parsed, now, version, bytes, work).await?;
            if !writes.is_empty() {
                if let Some((id, bytes)) = program.as_ref().map(|program| program.stored()) {
                    writes.push(put(layout::program(*id), bytes.clone()));
                }
                let Some(revision) = shard.write_step(is_at(&layout::record(id), record.revision), writes).await?
                else {
                    continue;
                };
                record.revision = revision;
                self.count_step(&record, counted);
            } else if is_cached {
                continue; // only the stored record can refuse
            }
            self.note_step(shard.index, &record, agenda);
            return Ok(Some((record, outcome)));
        }
        Err(contended())
    }

    fn count_step(&self, record: &Record, counted: Counted) {
        self.board.count_step();
        self.outcomes.count(record, counted, self.time.now());
    }

    /// Tells the board of a record, and keeps its parts. Keeps the record, too, if a worker is likely to take its next step soon.
    fn note_step(&self, shard: usize, record: &Record, agenda: Option<Agenda>) {
        lock(&self.cache).keep_parts(record);
        if agenda.as_ref().is_some_and(|agenda| !agenda.activities.is_empty() || !record.unconfirmed.is_empty()) {
            lock(&self.cache).keep(record);
        }
        self.board.note(shard, record.id, record.revision, agenda, self.time.now());
    }

    /// Takes a record from the cache, unless the board has heard of another step.
    fn cached_record(&self, id: Id) -> Option<Record> {
        let record = lock(&self.cache).take(id)?;
        (self.board.revision(record.shard, id) == Some(record.revision)).then_some(record)
    }

    async fn evaluate<T: Send + 'static>(
        &self,
        parsed: Arc<Parsed>,
        now: Millis,
        version: Version,
        bytes: usize,
        work: impl FnOnce(&mut Step<'_>) -> T + Send + 'static,
    ) -> Result<T, Error> {
        let is_short = !parsed.uses_jsonata && bytes + parsed.program.definition.len() <= SHORT_STEP_BYTES;
        let mut host = self.evaluator.host();
        let run = move || {
            let definition = &parsed.definition;
            let result = work(&mut Step { definition, now, version, host: &mut host, events: Vec::new(), retries: 0 });
            host.vouch(result)
        };
        if is_short { run() } else { offload(run).await? }
    }
}

fn contended() -> Error {
    Error::Unavailable("too many requests change this execution at once: try again".to_owned())
}
