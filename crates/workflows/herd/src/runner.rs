//! The runner of one execution, at the head of its shard. It fires the timers, makes the calls of the agenda, and applies their results.
//! It ends when there is nothing to do now, so a sleeping execution has none.
//!
//! Only a record that was just loaded or committed starts a call. A call that leaves the agenda is cancelled. After the end of its term, a
//! runner only finishes the calls that it has claimed and that leave the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt as _;
use quorate_kv::Revision;
use quorate_states_language::execution::{Event, Input, Refusal, Step, TaskId, Verdict, Version};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};

use crate::board::Board;
use crate::callers::Untermed;
use crate::calls::{BROKEN_PAUSE, Caller, Calls, Delay, Ending};
use crate::layout::Id;
use crate::outages::{Pulse, outage};
use crate::program::Programs;
use crate::step::Steps;
use crate::store::Shards;
use crate::terms::{Tenure, Term};
use crate::time::{Instant, sleep, timeout};
use crate::timekeeper::Timekeeper;
use crate::{BACKOFF, Error, Record, lock};

/// A step takes no further results once it has so many events, so many bytes in them, or results of so many bytes.
const BATCH_EVENTS_MAX: usize = 500;
const BATCH_EVENT_BYTES_MAX: usize = 512 << 10;
const BATCH_BYTES_MAX: usize = 128 << 10;
/// How often a runner whose term has ended looks whether another node has taken a step.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);

type Ended = (TaskId, Ending);

struct Runner {
    tenure: Arc<Tenure>,
    untermed: Untermed,
    calls: JoinSet<Ended>,
    /// The calls that were started and are still on the agenda.
    started: BTreeMap<TaskId, Started>,
    /// Results that are not committed yet.
    ended: Vec<Arc<Ended>>,
    /// Whether an earlier head may have made the next calls already, judged by time. `callers` knows it for sure, but not for all calls.
    inherits: bool,
}

struct Started {
    call: AbortHandle,
    delay: Arc<Mutex<Delay>>,
}

/// What a runner brings to a step.
struct Work {
    pulse: Arc<Pulse>,
    tenure: Arc<Tenure>,
    untermed: Untermed,
    batch: Vec<Arc<Ended>>,
    started: BTreeSet<TaskId>,
    /// The calls that had to wait for a place, and until when.
    delayed: Vec<(TaskId, Instant)>,
}

/// What all runners of this node share.
pub(crate) struct Runners {
    pub shards: Arc<Shards>,
    pub board: Arc<Board>,
    pub pulse: Arc<Pulse>,
    pub time: Arc<Timekeeper>,
    pub programs: Arc<Programs>,
    pub steps: Arc<Steps>,
    pub calls: Arc<Calls>,
}

impl Runners {
    /// `news` has the newest revision of the execution that the board knows. `inherits` says that an earlier head may have run it. Returns the
    /// execution's id.
    pub async fn run_execution(
        self: Arc<Self>,
        id: Id,
        mut news: watch::Receiver<Revision>,
        tenure: Arc<Tenure>,
        inherits: bool,
    ) -> Id {
        let mut runner = Runner {
            tenure,
            untermed: Untermed::default(),
            calls: JoinSet::new(),
            started: BTreeMap::new(),
            ended: Vec::new(),
            inherits,
        };
        let (mut backoff, mut has_warned) = (BACKOFF, false);
        loop {
            let pause = match AssertUnwindSafe(self.advance(id, &mut runner, &mut news)).catch_unwind().await {
                Ok(Ok(())) => return id,
                Ok(Err(Error::Refused(why))) if !std::mem::replace(&mut has_warned, true) => {
                    tracing::warn!("execution {id} waits, because its step cannot be stored: {why}");
                    continue;
                }
                Ok(Err(_)) => backoff.next_pause(),
                Err(_) => BROKEN_PAUSE, // the hook has logged it, and other executions go on
            };
            if runner.tenure.has_ended() && runner.started.is_empty() {
                return id;
            }
            sleep(pause).await;
        }
    }

    async fn advance(&self, id: Id, runner: &mut Runner, news: &mut watch::Receiver<Revision>) -> Result<(), Error> {
        let tenure = Arc::clone(&runner.tenure);
        loop {
            let end = self.board.end_of(id); // before the read, so that no end is missed
            let is_leading = !tenure.has_ended();
            let Some(record) = self.apply_what_is_due(id, runner).await? else { return Ok(()) };
            let (wanted, awaited) = record.calls_for(tenure.term, is_leading);
            self.update_calls(&record, wanted, runner).await?;
            let (due, revision) = (record.due().filter(|_| is_leading), record.revision);
            let now = self.time.time_of(&record);
            drop(record);
            let pause = due.map_or(Duration::MAX, |due| Duration::from_millis(due.saturating_sub(now)));
            if pause.is_zero() || !runner.ended.is_empty() || awaited.is_some_and(|other| tenure.has_outlived(other)) {
                continue;
            }
            if runner.started.is_empty() && awaited.is_none() {
                return Ok(());
            }
            tokio::select! {
                biased;
                Some(first) = runner.calls.join_next() => {
                    let all = std::iter::once(first).chain(std::iter::from_fn(|| runner.calls.try_join_next()));
                    runner.ended.extend(all.flatten().map(Arc::new));
                }
                // The end of the term closes the channel.
                _ = news.wait_for(|newest| *newest > revision).map(drop), if is_leading => {}
                () = self.until_stepped(&tenure, id, revision), if !is_leading => {}
                () = tenure.outlive(awaited.unwrap_or(Term::NONE)), if awaited.is_some() => {}
                // The board gives no news of a step that leaves no calls and nothing due.
                _ = timeout(pause, end.wait()) => {}
            }
        }
    }

    async fn until_stepped(&self, tenure: &Tenure, id: Id, revision: Revision) {
        while self.board.revision(tenure.shard.index, id).is_none_or(|newest| newest <= revision) {
            sleep(LOOK_INTERVAL).await;
        }
    }

    /// Applies results and fires timers in one step. Returns the newest record.
    async fn apply_what_is_due(&self, id: Id, runner: &mut Runner) -> Result<Option<Record>, Error> {
        let _permit = self.steps.background.acquire().await;
        let work = runner.work(&self.pulse);
        let apply = move |record: &mut Record, step: &mut Step<'_>| work.apply(record, step);
        let Some((record, applied)) = self.steps.step(id, Arc::new(apply)).await? else { return Ok(None) };
        let (count, untermed) = applied.unwrap_or((0, runner.untermed));
        for ended in runner.ended.drain(..count) {
            runner.started.remove(&ended.0); // a call that is still wanted is made again
        }
        runner.untermed = untermed;
        runner.untermed.revision = record.revision;
        Ok(Some(record))
    }

    /// `wanted` is sorted.
    async fn update_calls(&self, record: &Record, mut wanted: Vec<TaskId>, runner: &mut Runner) -> Result<(), Error> {
        let unwanted = runner.started.extract_if(.., |task, _| wanted.binary_search(task).is_err());
        unwanted.for_each(|(_, started)| started.call.abort());
        wanted.retain(|task| !runner.started.contains_key(task));
        if wanted.is_empty() {
            return Ok(());
        }
        let start = record.execution.describe_briefly().start;
        let program = self.programs.of(record).await?;
        let is_inherited = std::mem::take(&mut runner.inherits);
        let (shard, tenure) = (self.shards.at(record.shard).clone(), Arc::clone(&runner.tenure));
        let caller = Arc::new(Caller { id: record.id, start, program, is_inherited, shard, tenure });
        for (task, call) in wanted.into_iter().filter_map(|task| Some((task, record.execution.call(task)?))) {
            let calls = Arc::clone(&self.calls);
            let mut caller = Arc::clone(&caller);
            if let Some(trace_parent) = record.execution.trace_parent_of(task) {
                Arc::make_mut(&mut caller).start.trace_parent = Some(trace_parent);
            }
            let delay = Arc::<Mutex<Delay>>::default();
            let shared = Arc::clone(&delay);
            let call = runner.calls.spawn(async move { (task, calls.make_call(&caller, task, call, &shared).await) });
            runner.started.insert(task, Started { call, delay });
        }
        Ok(())
    }
}

impl Runner {
    fn work(&self, pulse: &Arc<Pulse>) -> Work {
        let mut bytes = 0;
        let is_small = |ended: &&Arc<Ended>| {
            let before = bytes;
            bytes += match &ended.1 {
                Ending::Returned(Ok(value)) => value.to_string().len(),
                Ending::Returned(Err(failure)) | Ending::Interrupted(failure) => failure.cause.len(),
                Ending::Unsent => 0,
            };
            before < BATCH_BYTES_MAX
        };
        let delayed = self.started.iter().filter_map(|(task, started)| match *lock(&started.delay) {
            Delay::None => None,
            Delay::Lasting => Some((*task, Instant::now())),
            Delay::Until(sent) => Some((*task, sent)),
        });
        Work {
            pulse: Arc::clone(pulse),
            tenure: Arc::clone(&self.tenure),
            untermed: self.untermed,
            batch: self.ended.iter().take_while(is_small).cloned().collect(),
            started: self.started.keys().copied().collect(),
            delayed: delayed.collect(),
        }
    }
}

impl Work {
    /// Returns how many results it has taken. Refuses if there is nothing to do.
    fn apply(&self, record: &mut Record, step: &mut Step<'_>) -> Result<(usize, Untermed), Refusal> {
        let (tenure, mut untermed) = (&*self.tenure, self.untermed);
        let (is_leading, has_claims) = (!tenure.has_ended(), step.version >= Version::FOURTH);
        let takes_over = match (is_leading, has_claims) {
            (false, _) => false,
            (true, true) => record.claim_calls(tenure, &self.started, step),
            (true, false) => record.take_over_calls(tenure.term, step) || untermed.take_over_calls(record, step),
        };
        // Timers first, so that many results cannot hold a timeout back.
        if is_leading && record.due().is_some_and(|due| due <= step.now) {
            self.fire_timers(record, step);
        } else if self.batch.is_empty() && !takes_over {
            return Err(Refusal::Ended);
        }
        let mut count = 0;
        for (task, ending) in self.batch.iter().map(|ended| &**ended) {
            let event_bytes: usize = step.events.iter().map(Event::detail_bytes).sum();
            if count > 0 && (step.events.len() >= BATCH_EVENTS_MAX || event_bytes >= BATCH_EVENT_BYTES_MAX) {
                break;
            }
            if let Some(input) = self.input(record, *task, ending, untermed, has_claims) {
                let _ = record.execution.on(input, step); // its task may be gone
            }
            count += 1;
        }
        match (is_leading, has_claims) {
            (false, _) => {}
            (true, true) => drop(record.claim_calls(tenure, &self.started, step)),
            (true, false) => record.claim_new_calls(tenure.term, step),
        }
        Ok((count, untermed))
    }

    fn fire_timers(&self, record: &mut Record, step: &mut Step<'_>) {
        let now = step.now;
        for (task, sent) in &self.delayed {
            let waiting = Input::Outage { outage: outage(*sent, Duration::MAX, now), task: Some(*task) };
            let _ = record.execution.on(waiting, step); // nothing refuses it
        }
        for outages in [&*self.tenure.shard.outages, self.pulse.stalls()] {
            if let Some(outage) = outages.at(now) {
                record.make_up_for(outage, step);
            }
        }
        record.release_unconfirmed(step);
        let _ = record.execution.on(Input::Tick, step); // an execution that has ended ignores it
    }

    fn input(
        &self,
        record: &mut Record,
        task: TaskId,
        ending: &Ending,
        untermed: Untermed,
        has_claims: bool,
    ) -> Option<Input> {
        let outcome = match (ending, record.execution.callee_of(task).filter(|_| has_claims)) {
            (Ending::Unsent, _) => {
                assert!(self.tenure.has_ended(), "a term sends each call that it has claimed, unless it ends first");
                record.withdraw_claim(task, self.tenure.term);
                return None;
            }
            (Ending::Interrupted(_), _) if record.claimant(task).is_some_and(|term| term != self.tenure.term) => {
                return None; // another head has repeated it already
            }
            (Ending::Interrupted(failure), Some(callee)) => {
                let verdict = failure.verdict(callee);
                if verdict == Verdict::Unknown {
                    record.mark_repeated(task);
                }
                return Some(Input::Interrupted { task, verdict });
            }
            (Ending::Interrupted(failure) | Ending::Returned(Err(failure)), _) => {
                Err(record.weigh(task, failure.clone(), untermed))
            }
            (Ending::Returned(Ok(result)), _) => Ok(result.clone()),
        };
        Some(Input::Returned { task, outcome })
    }
}

impl Record {
    /// The calls that this term makes, in order, and another term for whose call it waits.
    fn calls_for(&self, term: Term, is_leading: bool) -> (Vec<TaskId>, Option<Term>) {
        let accountable =
            if self.version >= Version::FOURTH { self.execution.calls_to_account_for() } else { Vec::new() };
        let (own, others): (Vec<_>, Vec<_>) =
            accountable.into_iter().partition(|(task, _)| self.claimant(*task) == Some(term));
        let mut calls = match is_leading {
            true => self.execution.agenda().calls,
            false => own.iter().filter(|(_, callee)| callee.is_external()).map(|(task, _)| *task).collect(),
        };
        let others: BTreeSet<_> = others.into_iter().map(|(task, _)| task).collect();
        calls.retain(|task| !others.contains(task));
        calls.sort_unstable();
        let awaited = others.first().map(|task| self.claimant(*task).unwrap_or(Term::NONE));
        (calls, awaited.filter(|_| is_leading))
    }
}
