//! A worker while it runs. It has one *poll*, which waits for tasks, and a few requests with reports, which never wait.
//!
//! | event | action |
//! |-------|--------|
//! | there is room, and no poll | poll for as many tasks as there is room for |
//! | a task arrives | call its function; if it is redelivered, only after a heartbeat was accepted |
//! | a function has run for 100 ms, and then regularly | send a heartbeat; the first one confirms the claim |
//! | a function returns | report that, and ask for a task in its place |
//! | the receipt of a heartbeat is `gone` | cancel the task; it keeps its room until its function returns |
//! | a receipt is `unknown` | report again |
//! | a request with reports is overdue | keep waiting for it, and send heartbeats for all tasks through the [`Standby`] |
//! | a stop, or a refusal | drop the poll, ask for no more tasks, and end when all are reported |
//!
//! No report waits for others. Those that are due together share a request, so requests grow with the load.

use std::collections::{BTreeMap, HashMap};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::{self, JoinError, JoinSet};
use tokio::time::{Instant, sleep_until};

use super::exchange::{Answer, Assignment, Link, OUTAGE_PAUSE, Receipt, Report, Request};
use super::standby::Standby;
use super::task::OUTPUT_BYTES_MAX;
use super::{Event, Failure, Outcome, Task, Worker};
use crate::Error;

/// When a task gets its first heartbeat. A task that ends sooner needs none.
const CONFIRM_AFTER: Duration = Duration::from_millis(100);
/// How much earlier a heartbeat is sent, to share a request.
const EARLY_MAX: Duration = Duration::from_millis(50);
/// How many requests with reports may be under way.
const REQUESTS_MAX: usize = 4;
/// When such a request is overdue.
const OVERDUE_AFTER: Duration = Duration::from_millis(500);
/// The limits of a node on one request.
const TASKS_MAX: usize = 64;
const REPORTS_MAX: usize = 256;
/// A request takes no further report once it has so many bytes.
const REQUEST_BYTES_MAX: usize = 512 << 10;

pub(super) struct Shift {
    link: Arc<Link>,
    /// By their tokens.
    open: BTreeMap<Arc<str>, Open>,
    functions: JoinSet<Result<String, Failure>>,
    /// The token of each function that runs.
    tokens: HashMap<task::Id, Arc<str>>,
    requests: JoinSet<(Sent, Result<Answer, Error>)>,
    /// When each of `requests` is overdue, or is so again.
    overdue: HashMap<task::Id, Instant>,
    standby: Standby,
    poll: JoinSet<Result<Answer, Error>>,
    /// How many tasks the poll asks for, and how many the other requests do.
    polled_count: usize,
    asked_count: usize,
    /// How many results are in requests that are under way. They have given up their room.
    ending_count: usize,
    /// How many more tasks it may take.
    tasks_left: u64,
    refusal: Option<Error>,
}

/// A task that the worker has.
struct Open {
    operation_id: Arc<str>,
    trace_parent: Option<Arc<str>>,
    stage: Stage,
    /// When to report on it; `None` while a report is under way, and after it was cancelled.
    due: Option<Instant>,
}

enum Stage {
    Confirming { activity: usize, input: String },
    Running { is_cancelled: watch::Sender<bool> },
    Returned(Result<String, Failure>),
}

/// What a request has said and asked.
#[derive(Default)]
struct Sent {
    reports: Vec<(Arc<str>, Said)>,
    tasks_max: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Said {
    Heartbeat,
    Result,
}

impl Shift {
    pub fn new(worker: Worker) -> Self {
        Self {
            tasks_left: worker.tasks_max,
            standby: Standby::new(worker.client.nodes.endpoints().len()),
            link: Arc::new(Link::new(worker)),
            open: BTreeMap::new(),
            functions: JoinSet::new(),
            tokens: HashMap::new(),
            requests: JoinSet::new(),
            overdue: HashMap::new(),
            poll: JoinSet::new(),
            polled_count: 0,
            asked_count: 0,
            ending_count: 0,
            refusal: None,
        }
    }

    pub async fn run(mut self, mut stop: Pin<&mut impl Future<Output = ()>>) -> Result<(), Error> {
        let mut is_stopped = false;
        loop {
            while self.next_report().is_some_and(|due| due <= Instant::now()) {
                self.send_reports();
            }
            self.start_poll();
            if self.open.is_empty() && self.requests.is_empty() && self.poll.is_empty() {
                return self.refusal.map_or(Ok(()), Err);
            }
            self.stand_by();
            let due = self.overdue.values().copied().chain(self.next_report()).min();
            tokio::select! {
                biased;
                () = &mut stop, if !is_stopped => {
                    is_stopped = true;
                    self.take_no_more();
                }
                Some(first) = self.functions.join_next_with_id() => {
                    self.on_returned(first);
                    while let Some(next) = self.functions.try_join_next_with_id() {
                        self.on_returned(next);
                    }
                }
                Some(joined) = self.requests.join_next_with_id() => {
                    let (id, (sent, answer)) = joined.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
                    self.overdue.remove(&id);
                    self.on_answer(sent, answer);
                }
                Some(joined) = self.poll.join_next() => {
                    self.polled_count = 0;
                    // A poll that was dropped has no tasks.
                    self.on_answer(Sent::default(), joined.unwrap_or_else(|_| Ok(Answer::default())));
                }
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
            }
        }
    }

    /// When the next request with reports is to be sent.
    fn next_report(&self) -> Option<Instant> {
        let first = self.open.values().filter_map(|open| open.due).min();
        first.filter(|_| self.requests.len() < REQUESTS_MAX)
    }

    /// How many tasks the next request may ask for.
    fn room(&self) -> usize {
        let asked = self.polled_count + self.asked_count;
        let free = self.link.worker.concurrency.saturating_sub(self.open.len() - self.ending_count + asked);
        let left = self.tasks_left.saturating_sub(asked as u64);
        free.min(left.min(TASKS_MAX as u64) as usize)
    }

    fn start_poll(&mut self) {
        let tasks_max = self.room();
        if tasks_max > 0 && self.poll.is_empty() {
            self.polled_count = tasks_max;
            let link = Arc::clone(&self.link);
            self.poll.spawn(async move { link.exchange(&Request { reports: Vec::new(), tasks_max }).await });
        }
    }

    fn send_reports(&mut self) {
        let until = Instant::now() + EARLY_MAX.min(self.link.worker.heartbeat / 2);
        let mut due: Vec<_> =
            self.open.iter_mut().filter(|(_, open)| open.due.is_some_and(|due| due <= until)).collect();
        due.sort_by_key(|(_, open)| open.due);
        let (mut sent, mut reports, mut bytes) = (Sent::default(), Vec::new(), 0);
        for (token, open) in due.into_iter().take(REPORTS_MAX) {
            let result = if let Stage::Returned(result) = &open.stage { Some(result) } else { None };
            let report = Report::new(token, result);
            bytes += report.json.len();
            reports.push(report);
            sent.reports.push((Arc::clone(token), if result.is_some() { Said::Result } else { Said::Heartbeat }));
            open.due = None;
            if bytes >= REQUEST_BYTES_MAX {
                break;
            }
        }
        self.ending_count += sent.result_count();
        sent.tasks_max = self.room();
        self.asked_count += sent.tasks_max;
        let (link, request) = (Arc::clone(&self.link), Request { reports, tasks_max: sent.tasks_max });
        let under_way = self.requests.spawn(async move {
            let answer = link.exchange(&request).await;
            (sent, answer)
        });
        self.overdue.insert(under_way.id(), Instant::now() + OVERDUE_AFTER);
    }

    /// Keeps all tasks alive if a request is overdue, also those whose reports wait for their turn.
    fn stand_by(&mut self) {
        let now = Instant::now();
        if self.overdue.values().all(|overdue| now < *overdue) {
            return;
        }
        let again = now + self.link.worker.heartbeat.max(OVERDUE_AFTER);
        self.overdue.values_mut().for_each(|overdue| *overdue = again);
        let tokens: Vec<_> = self.open.keys().collect();
        let requests = tokens.chunks(REPORTS_MAX).map(|tokens| Request {
            reports: tokens.iter().map(|token| Report::new(token, None)).collect(),
            tasks_max: 0,
        });
        self.standby.send(&self.link, requests.collect());
    }

    fn take_no_more(&mut self) {
        self.tasks_left = 0;
        self.poll.abort_all();
    }

    fn on_answer(&mut self, sent: Sent, answer: Result<Answer, Error>) {
        self.asked_count -= sent.tasks_max;
        self.ending_count -= sent.result_count();
        let Answer { receipts, tasks, .. } = match answer {
            Ok(answer) => answer,
            Err(refusal) => return self.on_refusal(sent, refusal),
        };
        for ((token, said), receipt) in sent.reports.into_iter().zip(receipts) {
            self.on_receipt(token, said, receipt);
        }
        for assignment in tasks {
            self.on_assignment(assignment);
        }
    }

    /// If the request asked for tasks, that may be what was refused, and its reports are sent again alone.
    fn on_refusal(&mut self, sent: Sent, refusal: Error) {
        self.refusal.get_or_insert(refusal);
        self.take_no_more();
        for (token, said) in sent.reports {
            // A function that runs is not disturbed.
            let runs = self.open.get(&token).is_some_and(|open| matches!(open.stage, Stage::Running { .. }));
            let receipt = if sent.tasks_max > 0 || runs { Receipt::Unknown } else { Receipt::Gone };
            self.on_receipt(token, said, receipt);
        }
    }

    fn on_receipt(&mut self, token: Arc<str>, said: Said, receipt: Receipt) {
        let Some(mut open) = self.open.remove(&token) else { return };
        let now = Instant::now();
        match (&mut open.stage, receipt) {
            (_, Receipt::Unknown) => open.due = Some(now + OUTAGE_PAUSE),
            (Stage::Confirming { activity, input }, Receipt::Accepted) => {
                open.stage =
                    self.call(&token, *activity, std::mem::take(input), &open.operation_id, open.trace_parent.clone());
                open.due = Some(now + self.link.worker.heartbeat);
            }
            (Stage::Confirming { .. }, Receipt::Gone) => return self.tell(&open.operation_id, Outcome::Cancelled),
            (Stage::Running { .. }, Receipt::Accepted) => open.due = Some(now + self.link.worker.heartbeat),
            (Stage::Running { is_cancelled }, Receipt::Gone) => {
                is_cancelled.send_modify(|is_cancelled| *is_cancelled = true)
            }
            // The function has returned while a heartbeat was under way.
            (Stage::Returned(_), Receipt::Accepted) if said == Said::Heartbeat => open.due = Some(now),
            (Stage::Returned(Ok(_)), Receipt::Accepted) => return self.tell(&open.operation_id, Outcome::Succeeded),
            (Stage::Returned(Err(failure)), Receipt::Accepted) => {
                return self.tell(&open.operation_id, Outcome::Failed(failure));
            }
            (Stage::Returned(_), Receipt::Gone) => return self.tell(&open.operation_id, Outcome::Late),
        }
        self.open.insert(token, open);
    }

    fn on_assignment(&mut self, assignment: Assignment) {
        let Assignment { activity, task_token, input, operation_id, trace_parent, redelivered } = assignment;
        let trace_parent = trace_parent.map(Arc::<str>::from);
        let (token, operation_id) = (Arc::<str>::from(task_token), Arc::<str>::from(operation_id));
        let now = Instant::now();
        // After an outage, a task may come to the worker that has it. A report confirms that claim, too.
        if let Some(open) = self.open.get_mut(&token) {
            open.due = open.due.map(|_| now);
            return;
        }
        self.tasks_left = self.tasks_left.saturating_sub(1);
        let (stage, due) = if redelivered || self.link.worker.confirms_first {
            (Stage::Confirming { activity, input }, now)
        } else {
            (self.call(&token, activity, input, &operation_id, trace_parent.clone()), now + CONFIRM_AFTER)
        };
        self.open.insert(token, Open { operation_id, trace_parent, stage, due: Some(due) });
    }

    fn call(
        &mut self,
        token: &Arc<str>,
        activity: usize,
        input: String,
        operation_id: &Arc<str>,
        trace_parent: Option<Arc<str>>,
    ) -> Stage {
        let (is_cancelled, heard) = watch::channel(false);
        let task = Task { operation_id: Arc::clone(operation_id), trace_parent, is_cancelled: heard };
        let function = Arc::clone(&self.link.worker.functions[activity]);
        let running = self.functions.spawn(async move { function(input, task).await });
        self.tokens.insert(running.id(), Arc::clone(token));
        Stage::Running { is_cancelled }
    }

    fn on_returned(&mut self, joined: Result<(task::Id, Result<String, Failure>), JoinError>) {
        let (id, result) = joined.unwrap_or_else(|panic| (panic.id(), Err(Failure::unknown(panic))));
        let token = self.tokens.remove(&id).expect("each function has a token");
        let mut open = self.open.remove(&token).expect("a task stays open while its function runs");
        if matches!(&open.stage, Stage::Running { is_cancelled } if *is_cancelled.borrow()) {
            return self.tell(&open.operation_id, Outcome::Cancelled);
        }
        open.stage = Stage::Returned(match result {
            Ok(output) if output.len() > OUTPUT_BYTES_MAX => {
                Err(Failure::invalid_output(&format_args!("The result has more than {OUTPUT_BYTES_MAX} bytes.")))
            }
            result => result,
        });
        open.due = open.due.map(|_| Instant::now());
        self.open.insert(token, open);
    }

    fn tell(&self, operation_id: &str, outcome: Outcome<'_>) {
        (self.link.worker.listener)(Event::Ended { operation_id, outcome });
    }
}

impl Sent {
    fn result_count(&self) -> usize {
        self.reports.iter().filter(|(_, said)| *said == Said::Result).count()
    }
}
