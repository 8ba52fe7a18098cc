//! Our own protocol for workers. One *exchange* carries reports on several tasks, and claims the next ones.
//!
//! 1. All that an exchange does to one execution is one step. So a result and the claim of the task that it makes due are one commit.
//! 2. Tasks that wait in a queue are claimed first, by priority and age. Only the room that they leave goes to tasks that a result makes
//!    due. So a busy execution cannot keep a worker for itself.
//! 3. Only the worker confirms a claim, by any report on its task. After a lost answer the claim stays unconfirmed, and the task is
//!    offered again. A repeated request thus delays some tasks, and loses none.
//! 4. A worker needs time to confirm. So a claim that has used half of its time before the answer is released instead.
//! 5. A task that kills its worker at once is never confirmed, and would never time out. So a task that is offered again is marked, and
//!    the worker confirms such a task before it begins.
//! 6. A report on a task of a build may have a decision. Its commands will have the rights of the execution's author, so it counts only
//!    if the author sends it.
//!
//! Rejected: confirming at the node, as a poll does, because one lost answer would lose many tasks. Rejected: remembering each answer
//! for a repeated request, because any node may get the repetition, and so each exchange would need one more write.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::select_all;
use futures_util::stream::FuturesUnordered;
use quorate_states_language::execution::{Basis, Decision, Input, Refusal, Step, TaskId};
use quorate_states_language::time::Millis;
use tokio::runtime::Handle;

use crate::activities::{SPREAD, UNCONFIRMED_MS_MAX, parts};
use crate::board::Board;
use crate::layout::Id;
use crate::placement::Placement;
use crate::pollers::Pollers;
use crate::step::Steps;
use crate::time::{Instant, sleep, timeout};
use crate::{BACKOFF, Claimed, Cluster, Record};

/// How old a claim may be when it is handed to a worker for the first time.
const CLAIM_AGE_MAX: Duration = Duration::from_millis(UNCONFIRMED_MS_MAX / 2);
/// How long an answer that has a task, or all its receipts, waits for the steps of other executions, whose shard may have no head.
const STRAGGLER_WAIT_MAX: Duration = Duration::from_secs(1);
/// How long a step may take. It outlives its request, so the repetitions of a request would otherwise pile up during an outage.
const STEP_WAIT_MAX: Duration = Duration::from_secs(60);
/// A step takes no further report or claim once its events have so many bytes. Each of those may write as much as a step of its own.
const EVENTS_BYTES_MAX: usize = 512 << 10;
/// About how long an event is without its details.
const EVENT_BYTES: usize = 128;
/// An answer takes no further task once it has so many bytes of input.
const ANSWER_BYTES_MAX: usize = 4 << 20;

/// What a worker tells and asks in one request.
#[derive(Clone, Debug, Default)]
pub struct Exchange {
    /// The name of the worker, for histories.
    pub worker: Option<String>,
    /// What identifies the sender, as it would the author of a definition.
    pub user: Option<String>,
    /// What has become of tasks.
    pub reports: Vec<Report>,
    /// The ARNs of the activities whose tasks the worker does, and the queues of the builds that it serves. A decision counts only beside the
    /// queue of its build's decisions.
    pub activities: Vec<String>,
    /// How many tasks it has room for.
    pub tasks_max: usize,
    /// How long to wait for a task. An exchange with reports never waits.
    pub wait: Duration,
}

/// What a worker says about one task.
#[derive(Clone, Debug)]
pub struct Report {
    /// The task's token.
    pub token: String,
    /// What has become of the task.
    pub progress: Progress,
    /// The answer to a decision task, or what the function has done with this result.
    pub decision: Option<Arc<Decision>>,
}

/// What has become of a task.
#[derive(Clone, Debug)]
pub enum Progress {
    /// The worker has it.
    Running,
    /// It has this result, as JSON.
    Succeeded(String),
    /// It has failed.
    Failed {
        /// The name of the error.
        error: Option<String>,
        /// Its explanation.
        cause: Option<String>,
    },
}

/// What has become of a report.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Receipt {
    /// It counts, without its decision if it has one.
    Accepted,
    /// It counts, and so does its decision.
    Decided,
    /// The token names no open task. The task may have ended by an earlier copy of this report.
    Gone,
    /// It may or may not be stored. Send it again.
    Unknown,
}

/// A task that an exchange has claimed.
#[derive(Clone, Debug)]
pub struct Assignment {
    /// The index of its activity in [`Exchange::activities`].
    pub activity: usize,
    /// The task.
    pub task: Claimed,
}

/// The answer to an exchange.
#[derive(Clone, Debug, Default)]
pub struct Exchanged {
    /// One for each report, in their order.
    pub receipts: Vec<Receipt>,
    /// What the worker has to do next.
    pub assignments: Vec<Assignment>,
}

/// A worker that asks for tasks, and the activities that it serves.
struct Claimant {
    worker: Option<String>,
    user: Option<String>,
    activities: Vec<String>,
}

/// The part of an exchange that concerns one execution.
#[derive(Default)]
struct Part {
    /// Each with its place in the request.
    reports: Vec<(usize, TaskId, Report)>,
    /// The tasks that were taken from the queues.
    queued: Vec<TaskId>,
    /// How many further tasks may be claimed if a report ends one.
    spare: usize,
}

/// What the step of a part has done.
#[derive(Default)]
struct Done {
    /// The places of the reports that count, with their receipts.
    accepted: BTreeMap<usize, Receipt>,
    /// The places of the reports for which the step had no room.
    deferred: Vec<usize>,
    claims: Vec<Claim>,
}

struct Claim {
    task: TaskId,
    /// When it is released, which tells it from a later claim of the same task.
    expires: Millis,
    made: Instant,
    assignment: Assignment,
}

/// Committed claims that no worker has yet. Those that are left when this is dropped are released.
struct Held {
    exchanges: Arc<Exchanges>,
    id: Id,
    claims: Vec<Claim>,
}

/// Serves the workers that use our own protocol.
pub struct Exchanges {
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) board: Arc<Board>,
    pub(crate) placement: Arc<Placement>,
    pub(crate) steps: Arc<Steps>,
    pub(crate) pollers: Arc<Pollers>,
}

impl Exchanges {
    /// Applies a worker's reports, and claims its next tasks. Dropping the future loses no task.
    pub async fn exchange(self: &Arc<Self>, exchange: Exchange) -> Exchanged {
        let Exchange { worker, user, reports, activities, tasks_max, wait } = exchange;
        let asked = activities.iter().filter(|_| tasks_max > 0);
        let queues: Vec<Id> = asked.map(Id::of).collect();
        let _pollers: Vec<_> = queues
            .iter()
            .zip(&activities)
            .map(|(queue, arn)| self.pollers.poller(*queue, arn, worker.clone()))
            .collect();
        let claimant = Arc::new(Claimant { worker, user, activities });
        if reports.is_empty() {
            let assignments = self.wait_for_tasks(&claimant, &queues, tasks_max, wait).await;
            return Exchanged { receipts: Vec::new(), assignments };
        }
        let queued = self.board.take_oldest(&queues, tasks_max, 0);
        let spare = tasks_max - queued.len();
        self.carry_out(&claimant, reports, queued, spare).await
    }

    async fn wait_for_tasks(
        self: &Arc<Self>,
        claimant: &Arc<Claimant>,
        queues: &[Id],
        tasks_max: usize,
        wait: Duration,
    ) -> Vec<Assignment> {
        let until = Instant::now() + wait;
        let pollings: Vec<_> = queues.iter().map(|queue| self.board.polling(*queue)).collect();
        let (mut skip, mut backoff) = (0, BACKOFF);
        while !queues.is_empty() {
            let queued = self.board.take_oldest(queues, tasks_max, skip);
            if queued.is_empty() {
                let arrivals = pollings.iter().map(|polling| Box::pin(polling.arrival.notified()));
                if timeout(until.remaining(), select_all(arrivals)).await.is_none() {
                    break;
                }
                continue;
            }
            let assignments = self.carry_out(claimant, Vec::new(), queued, 0).await.assignments;
            if !assignments.is_empty() || Instant::now() >= until {
                return assignments;
            }
            // Another node was faster, or a shard has no head.
            sleep(backoff.next_pause()).await;
            skip = (self.cluster.random() % SPREAD) as usize;
        }
        Vec::new()
    }

    /// Takes one step for each execution, all at once, so that those of a shard share a write.
    async fn carry_out(
        self: &Arc<Self>,
        claimant: &Arc<Claimant>,
        reports: Vec<Report>,
        queued: Vec<(Id, TaskId)>,
        spare: usize,
    ) -> Exchanged {
        let mut receipts = vec![Receipt::Gone; reports.len()];
        let mut steps = FuturesUnordered::new();
        for (id, part) in Part::split(reports, queued, spare) {
            for (place, ..) in &part.reports {
                receipts[*place] = Receipt::Unknown;
            }
            steps.push(tokio::spawn(Arc::clone(self).step_part(id, part, Arc::clone(claimant))));
        }
        let (mut all_held, mut until) = (Vec::new(), None::<Instant>);
        loop {
            let next = match until {
                Some(until) => timeout(until.remaining(), steps.next()).await.flatten(),
                None => steps.next().await,
            };
            let Some(joined) = next else { break };
            let Ok(Some((decided, held))) = joined else { continue }; // its reports stay unknown
            for (place, receipt) in decided {
                receipts[place] = receipt;
            }
            let has_all_receipts = !receipts.is_empty() && !receipts.contains(&Receipt::Unknown);
            if has_all_receipts || !held.claims.is_empty() {
                until.get_or_insert_with(|| Instant::now() + STRAGGLER_WAIT_MAX);
            }
            all_held.push(held);
        }
        Exchanged { receipts, assignments: hand_over(all_held) }
    }

    /// Returns the receipts by their places, and the claims. `None` says that the step may or may not be committed.
    async fn step_part(
        self: Arc<Self>,
        id: Id,
        part: Part,
        claimant: Arc<Claimant>,
    ) -> Option<(Vec<(usize, Receipt)>, Held)> {
        let part = Arc::new(part);
        let shared = Arc::clone(&part);
        // Heartbeats that change nothing need no write, so their step ends as a refusal.
        let change = move |record: &mut Record, step: &mut Step<'_>| shared.apply(&claimant, record, step);
        let stepped = timeout(STEP_WAIT_MAX, self.steps.step(id, Arc::new(change))).await;
        for task in &part.queued {
            self.board.end_claim(self.placement.shard_on_board(id), id, *task);
        }
        let Done { accepted, deferred, claims } = match stepped?.ok()? {
            Some((_, Ok(done))) => done,
            Some((record, Err(_))) => Done { accepted: part.open_tasks(&record), ..Done::default() },
            None => Done::default(),
        };
        let receipt = |place: &usize| accepted.get(place).copied().unwrap_or(Receipt::Gone);
        let places = part.reports.iter().map(|(place, ..)| place).filter(|place| !deferred.contains(place));
        let decided = places.map(|place| (*place, receipt(place))).collect();
        Some((decided, Held { exchanges: self, id, claims }))
    }

    /// Offers tasks again at once. If that fails, their claims expire.
    async fn release(self: Arc<Self>, id: Id, claims: Vec<(TaskId, Millis)>) {
        let release = move |record: &mut Record, step: &mut Step<'_>| {
            let own: Vec<_> = record.unconfirmed.extract_if(.., |claim| claims.contains(claim)).collect();
            for (task, _) in &own {
                let _ = record.execution.on(Input::Release(*task), step); // the task may have timed out
            }
            if own.is_empty() { Err(Refusal::TaskGone) } else { Ok(()) }
        };
        let _ = self.steps.step(id, Arc::new(release)).await;
    }
}

/// Takes the claims that an answer may have (rule 4), and releases the others.
fn hand_over(all_held: Vec<Held>) -> Vec<Assignment> {
    let (mut assignments, mut bytes) = (Vec::new(), 0);
    for mut held in all_held {
        let fits = |claim: &mut Claim| {
            // Otherwise a cluster whose commits are slow would never hand out a task.
            let is_fresh = claim.made.elapsed() < CLAIM_AGE_MAX || claim.assignment.task.is_redelivered;
            let fits = is_fresh && bytes < ANSWER_BYTES_MAX;
            if fits {
                bytes += claim.assignment.task.input.len();
            }
            fits
        };
        assignments.extend(held.claims.extract_if(.., fits).map(|claim| claim.assignment));
    }
    assignments
}

impl Part {
    /// Sorts reports and queued tasks by their executions, and shares the spare room among those that get a result.
    fn split(reports: Vec<Report>, queued: Vec<(Id, TaskId)>, spare: usize) -> BTreeMap<Id, Self> {
        let (mut all, mut results) = (BTreeMap::<Id, Self>::new(), Vec::new());
        for (place, report) in reports.into_iter().enumerate() {
            let Some((id, task)) = parts(&report.token) else { continue };
            if report.is_last() {
                results.push(id);
            }
            all.entry(id).or_default().reports.push((place, task, report));
        }
        for (id, task) in queued {
            all.entry(id).or_default().queued.push(task);
        }
        for id in results.iter().cycle().take(spare) {
            all.entry(*id).or_default().spare += 1;
        }
        all
    }

    /// Refuses if there is nothing to write.
    fn apply(&self, claimant: &Claimant, record: &mut Record, step: &mut Step<'_>) -> Result<Done, Refusal> {
        let (made, mut done) = (Instant::now(), Done::default());
        let (mut has_changed, mut spare) = (false, 0);
        let (mut counted, mut bytes) = (0, 0);
        let mut is_full = |step: &Step<'_>| {
            bytes += step.events[counted..].iter().map(|event| EVENT_BYTES + event.detail_bytes()).sum::<usize>();
            counted = step.events.len();
            bytes >= EVENTS_BYTES_MAX
        };
        for (place, task, report) in &self.reports {
            let task = *task;
            if !record.has_token(task, &report.token) {
                continue;
            }
            if is_full(step) {
                done.deferred.push(*place);
                continue;
            }
            if let Some(receipt) = report.receipt_without_change(task, record, step) {
                done.accepted.insert(*place, receipt);
                continue;
            }
            let Ok(receipt) = report.apply(task, claimant, record, step) else { continue };
            if report.is_last() {
                spare = self.spare;
            }
            has_changed = true;
            done.accepted.insert(*place, receipt);
        }
        for (task, activity_arn) in record.execution.agenda().activities {
            let is_queued = self.queued.contains(&task);
            if !is_queued && spare == 0 {
                continue;
            }
            let Some(activity) = claimant.activities.iter().position(|arn| *arn == activity_arn) else { continue };
            if is_full(step) {
                break;
            }
            let Ok(claimed) = record.claim(task, claimant.worker.clone(), step) else { continue };
            let assignment = Assignment { activity, task: claimed };
            done.claims.push(Claim { task, expires: step.now + UNCONFIRMED_MS_MAX, made, assignment });
            spare -= usize::from(!is_queued);
            has_changed = true;
        }
        if has_changed { Ok(done) } else { Err(Refusal::TaskGone) }
    }

    /// The reports that count without a write: heartbeats, and decisions that were taken before.
    fn open_tasks(&self, record: &Record) -> BTreeMap<usize, Receipt> {
        let receipt = |(place, task, report): &(usize, TaskId, Report)| {
            let receipt = match () {
                () if !record.has_token(*task, &report.token) => None,
                () if report.is_repeated_decision(record) => Some(Receipt::Decided),
                () => (!report.is_last() && record.execution.is_held(*task)).then_some(Receipt::Accepted),
            };
            Some((*place, receipt?))
        };
        self.reports.iter().filter_map(receipt).collect()
    }
}

impl Report {
    /// Whether it ends its task.
    fn is_last(&self) -> bool {
        !matches!(self.progress, Progress::Running) || self.decision.is_some()
    }

    fn is_repeated_decision(&self, record: &Record) -> bool {
        self.decision.as_ref().is_some_and(|decision| record.execution.has_decided(&decision.id))
    }

    fn receipt_without_change(&self, task: TaskId, record: &Record, step: &Step<'_>) -> Option<Receipt> {
        if self.is_repeated_decision(record) {
            return Some(Receipt::Decided);
        }
        (!self.is_last() && record.can_spare_heartbeat(task, step)).then_some(Receipt::Accepted)
    }

    fn apply(
        &self,
        task: TaskId,
        claimant: &Claimant,
        record: &mut Record,
        step: &mut Step<'_>,
    ) -> Result<Receipt, Refusal> {
        let decision = self.decision.as_ref().map(|decision| claimant.permit(decision, record));
        let command = record.execution.command_of(task);
        let (input, receipt) = match (self.progress.clone(), &decision) {
            (Progress::Running, None) => (Input::Heartbeat(task), Receipt::Accepted),
            (Progress::Running, Some(Ok(decision))) => {
                (Input::Decide { basis: Basis::Task(task), decision: Arc::clone(decision) }, Receipt::Decided)
            }
            (Progress::Running, Some(Err(why))) => {
                (Input::Fail { task, error: None, cause: Some((*why).to_owned()) }, Receipt::Accepted)
            }
            (Progress::Succeeded(output), _) => (Input::Succeed { task, output }, Receipt::Accepted),
            (Progress::Failed { error, cause }, _) => (Input::Fail { task, error, cause }, Receipt::Accepted),
        };
        record.execution.on(input, step)?;
        record.confirm(task);
        match (&self.progress, decision, command) {
            // A task whose claim has expired is with this worker after all. Any other task refuses this.
            (Progress::Running, None, _) => drop(record.execution.on(Input::Claim { task, worker: None }, step)),
            (Progress::Succeeded(_), Some(Ok(decision)), Some(command)) => {
                let decided = record.execution.on(Input::Decide { basis: Basis::Result(command), decision }, step);
                return Ok(if decided.is_ok() { Receipt::Decided } else { receipt });
            }
            _ => {}
        }
        Ok(receipt)
    }
}

impl Claimant {
    /// Rule 6. An author without a name has no rights while authentication is on.
    fn permit(&self, decision: &Arc<Decision>, record: &Record) -> Result<Arc<Decision>, &'static str> {
        if !self.activities.contains(&record.execution.queue_of_decisions(&decision.build)) {
            return Err("A worker has sent a decision for a build that its request does not list.");
        }
        if record.author.is_some() && record.author != self.user {
            return Err(
                "Its worker is not the user who had registered the workflow when it started. Run the worker as that \
                        user, or redrive the execution under the latest definition.",
            );
        }
        Ok(Arc::clone(decision))
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        if !self.claims.is_empty()
            && let Ok(runtime) = Handle::try_current()
        {
            let claims = self.claims.iter().map(|claim| (claim.task, claim.expires)).collect();
            runtime.spawn(Arc::clone(&self.exchanges).release(self.id, claims));
        }
    }
}
