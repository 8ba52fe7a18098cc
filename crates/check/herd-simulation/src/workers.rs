//! Workers of our own protocol, which share the activity with those of `calls`, and the claims about all workers.
//!
//! | claim | is checked when |
//! |-------|-----------------|
//! | some worker has each task whose claim is confirmed, so no lost answer loses a task | a step is committed |
//! | at most one delivery of a task is not marked as a redelivery | a task arrives |
//! | a task is not offered again after a heartbeat was accepted | a step is committed |
//! | a task is over if a receipt says `gone`, or accepts its result | a receipt arrives |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use quorate_herd::Record;
use quorate_herd::time::{sleep, timeout};
use serde_json::{Value, json};
use tokio::sync::oneshot;

use crate::code::{self, Memory};
use crate::faults::{LATE_MS_MAX, Mishap, Way};
use crate::machines::{activity, machine_arn};
use crate::node::{Anybody, NODE_COUNT};
use crate::world::{State, World};
use crate::{Guarantee, calls, lock, people};

/// The machine that keeps workers busy, and how many executions it has at once.
const BUSY: &str = "busy";
const BUSY_COUNT: usize = 4;
/// When a task gets its heartbeat.
const CONFIRM_AFTER: Duration = Duration::from_millis(100);
/// How long a worker pauses after a request without an answer.
const PAUSE: Duration = Duration::from_millis(200);
/// How long a worker collects reports for one request, in milliseconds.
const COLLECTING_MS_MAX: u64 = 30;

/// What the judge knows of tasks, by their tokens.
#[derive(Default)]
pub struct Deliveries {
    /// The tasks that some worker has got, with whether one got it as the first.
    received: BTreeMap<String, bool>,
    confirmed: BTreeSet<String>,
    /// The open tasks of each execution.
    open: BTreeMap<String, Vec<String>>,
}

/// A report, and where its answer goes.
type Report = (Value, oneshot::Sender<Value>);

#[derive(Clone)]
struct Worker {
    world: Arc<World>,
    /// The reports for the next request.
    outbox: Arc<Mutex<Vec<Report>>>,
    memory: Memory,
}

/// Runs a worker, which does any number of tasks at once.
pub async fn run(world: Arc<World>) {
    let worker = Worker { world, outbox: Arc::default(), memory: Memory::default() };
    loop {
        if worker.exchange(Vec::new(), 1 + worker.world.below(3)).await.is_none() {
            sleep(PAUSE).await;
        }
    }
}

/// Starts executions whose tasks are all for workers. Those of `machines` mostly time out before a claim can expire.
pub async fn keep_busy(world: &World) {
    let task = |field: &str, value: Value| {
        let arguments = json!({"do": "query", "id": "nothing"});
        json!({"Type": "Task", "Resource": activity(), "Parameters": arguments, "TimeoutSeconds": 20, field: value})
    };
    let branch = |first: &str, second: &str| json!({"StartAt": first, "States": {first: task("Next", json!(second)), second: task("End", json!(true))}});
    let both = json!({"Type": "Parallel", "Branches": [branch("A", "B"), branch("C", "D")], "End": true});
    people::create_machine(world, BUSY, &json!({"StartAt": "Both", "States": {"Both": both}})).await;
    sleep(world.millis(0..8_000)).await;
    let start = async |number: usize| {
        world.ask("StartExecution", &json!({"stateMachineArn": machine_arn(BUSY), "name": number.to_string()})).await
    };
    join_all((0..BUSY_COUNT).map(start)).await;
}

impl Worker {
    /// Sends one request to any node, begins the tasks of its answer, and returns the receipts.
    async fn exchange(&self, reports: Vec<Value>, tasks_max: usize) -> Option<Vec<Value>> {
        let world = &self.world;
        let builds = code::builds(&world.state().functions);
        let is_full = !builds.is_empty() && !reports.is_empty() && world.one_in(8);
        let request = json!({
            "reports": reports, "activities": [activity()], "builds": builds, "maxTasks": tasks_max, "waitMillis": 60_000,
            "decisionsOnly": is_full,
        });
        let mishap = world.state().mishap(Way::Call, "an exchange");
        match mishap {
            Some(Mishap::Unsent | Mishap::Lost) => return None,
            Some(Mishap::Slow | Mishap::Overdue) => sleep(world.millis(20..LATE_MS_MAX)).await,
            _ => {}
        }
        let answer = world.ask_node(world.below(NODE_COUNT), "ExchangeTasks", &request, Anybody::default()).await;
        let answer = answer?.ok()?;
        let [receipts, tasks] = ["receipts", "tasks"].map(|name| answer[name].as_array().cloned().unwrap_or_default());
        // Few answers have tasks, and those are the ones whose loss matters.
        let is_fragile = !tasks.is_empty() && world.state().faults.are_active;
        if is_fragile && world.one_in(4) {
            world.state().log.fault("answers lost", format_args!("an exchange with {} tasks", tasks.len()));
            return None;
        }
        match mishap {
            Some(Mishap::AnswerLost | Mishap::Repeated | Mishap::Overdue) => return None,
            Some(Mishap::AnswerSlow) => sleep(world.millis(20..LATE_MS_MAX)).await,
            _ => {}
        }
        for (report, receipt) in reports.iter().zip(&receipts) {
            world.state().on_receipt(report, receipt);
        }
        if !reports.is_empty() && !tasks.is_empty() {
            world.state().log.reach("claimed with a report");
        }
        for task in tasks {
            world.state().on_delivery(&task);
            self.begin(task);
        }
        Some(receipts)
    }

    fn begin(&self, task: Value) {
        tokio::spawn(self.clone().work(task));
    }

    async fn work(self, task: Value) {
        let heartbeat = json!({"taskToken": task["taskToken"]});
        if task["redelivered"] == true && self.report(&heartbeat).await != "accepted" {
            return;
        }
        if task.get("code").is_none() {
            if let Some((_, report)) = self.confirming(calls::perform(&self.world, &task), &heartbeat).await {
                self.report(&report).await;
            }
        } else if let Some(answer) = self.confirming(self.memory.perform(&self.world, &task), &heartbeat).await {
            let receipt = self.report(&answer.report).await;
            self.memory.on_receipt(&self.world, answer, &receipt);
        }
    }

    /// Sends a heartbeat if the work takes a while.
    async fn confirming<T>(&self, work: impl Future<Output = T>, heartbeat: &Value) -> T {
        let mut working = std::pin::pin!(work);
        match timeout(CONFIRM_AFTER, &mut working).await {
            Some(result) => result,
            None => tokio::join!(working, self.report(heartbeat)).0,
        }
    }

    /// Repeats a report until it has a receipt, and returns that.
    async fn report(&self, report: &Value) -> Value {
        loop {
            let (answer, answered) = oneshot::channel();
            lock(&self.outbox).push((report.clone(), answer));
            sleep(self.world.millis(0..COLLECTING_MS_MAX)).await;
            let (reports, answers): (Vec<_>, Vec<_>) = std::mem::take(&mut *lock(&self.outbox)).into_iter().unzip();
            if !reports.is_empty() {
                let receipts = self.exchange(reports, self.world.below(4)).await.unwrap_or_default();
                for (answer, receipt) in answers.into_iter().zip(receipts) {
                    let _ = answer.send(receipt); // the history may be over
                }
            }
            match answered.await {
                Ok(receipt) if receipt != "unknown" => return receipt,
                _ => sleep(PAUSE).await,
            }
        }
    }
}

impl State {
    /// A worker of either protocol has got a task.
    pub fn on_delivery(&mut self, task: &Value) {
        let token = task["taskToken"].as_str().unwrap_or_default();
        let is_first = task["redelivered"] == false;
        let had_first = self.deliveries.received.entry(token.to_owned()).or_default();
        let is_double = is_first && *had_first;
        *had_first |= is_first;
        if is_double {
            self.log.refute(Guarantee::Workers, format!("two workers get {token:.8} as its first"));
        }
        if task["redelivered"] == true {
            self.log.reach("redelivered");
        }
    }

    fn on_receipt(&mut self, report: &Value, receipt: &Value) {
        let token = report["taskToken"].as_str().unwrap_or_default();
        let is_heartbeat = ["output", "error", "decision"].iter().all(|member| report.get(member).is_none());
        let is_open = self.deliveries.open.values().flatten().any(|open| open == token);
        if receipt == "accepted" && is_heartbeat {
            self.deliveries.confirmed.insert(token.to_owned());
        } else if receipt != "unknown" && is_open {
            self.log.refute(Guarantee::Workers, format!("{token:.8} is open, though its receipt is {receipt}"));
        }
    }

    /// A node has committed this record, whose JSON is `stored`.
    pub fn judge_claims(&mut self, record: &Record, stored: &Value) {
        let execution = &record.execution;
        let offered = execution.agenda().activities;
        let unconfirmed = stored["unconfirmed"].as_array().map_or(&[][..], Vec::as_slice);
        let ids = 1..=stored["execution"]["last_id"].as_u64().unwrap_or(0);
        let mut open = Vec::new();
        for task in ids.filter(|task| execution.activity(*task).is_some()) {
            let token = execution.token(task);
            let is_offered = offered.iter().any(|(other, _)| *other == task);
            let is_confirmed = !is_offered && !unconfirmed.iter().any(|claim| claim[0] == task);
            if is_confirmed && !self.deliveries.received.contains_key(&token) {
                self.log
                    .refute(Guarantee::Workers, format!("the claim of {token:.8} is confirmed, and no worker has it"));
            }
            if is_offered && self.deliveries.confirmed.contains(&token) {
                self.log.refute(Guarantee::Workers, format!("{token:.8} is offered again after a heartbeat"));
            }
            open.push(token);
        }
        self.deliveries.open.insert(stored["id"].to_string(), open);
    }
}
