//! The claim that no limit is exceeded. It looks at what executions do, and at no ticket.
//!
//! The machine *limited* has a limit on all its executions, and one for each key. Its task is on the activity *scarce*, which has one
//! too. Rates follow the wall clock, so they are judged with the skew of the clocks, and only where no clock jumps.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_herd::Record;
use quorate_herd::time::sleep;
use quorate_states_language::execution::Status;
use serde_json::{Value, json};

use crate::machines::{machine_arn, sequence};
use crate::node::{HOME, NODE_COUNT, SKEW_MS_MAX};
use crate::people::{create_machine, must};
use crate::world::{State, World};
use crate::{Guarantee, calls};

const LIMITED: &str = "limited";
const SCARCE: &str = "scarce";
const EXECUTIONS_AT_ONCE: usize = 3;
const EXECUTIONS_OF_KEY_AT_ONCE: usize = 2;
const TASKS_AT_ONCE: usize = 2;
const TASKS_IN_PERIOD: usize = 3;
const PERIOD: Duration = Duration::from_secs(2);
const STARTS: usize = 8;

/// What runs under the limits.
#[derive(Default)]
pub struct Limited {
    /// The key of each execution that runs, and whether a worker has its task.
    running: BTreeMap<String, (Value, bool)>,
    /// When workers have claimed tasks.
    claims: Vec<Duration>,
}

pub async fn crowd(world: &Arc<World>) {
    let activity_arn = format!("{HOME}:activity:{SCARCE}");
    let work = json!({
        "Type": "Task", "Resource": activity_arn, "Parameters": {"do": "query", "id": "nothing"}, "TimeoutSeconds": 4, "ResultPath": null,
    });
    must(world, "CreateActivity", json!({"name": SCARCE})).await;
    let states = vec![("work".to_owned(), work), ("rest".to_owned(), json!({"Type": "Wait", "Seconds": 1}))];
    create_machine(world, LIMITED, &sequence(states)).await;
    let of_tasks = json!({"resourceArn": activity_arn, "concurrency": TASKS_AT_ONCE, "rate": TASKS_IN_PERIOD, "periodSeconds": PERIOD.as_secs()});
    must(world, "PutLimit", of_tasks).await;
    // An activity's limit holds at a node once that node has read it. A machine's holds at once.
    while !world.do_all_nodes_know_limit_of(&activity_arn) {
        sleep(Duration::from_millis(100)).await;
    }
    let of_executions = json!({
        "resourceArn": machine_arn(LIMITED), "concurrency": EXECUTIONS_AT_ONCE, "key": "$.who", "keyConcurrency": EXECUTIONS_OF_KEY_AT_ONCE,
    });
    must(world, "PutLimit", of_executions).await;
    for node in 0..NODE_COUNT {
        tokio::spawn(calls::poll(Arc::clone(world), node, activity_arn.clone()));
    }
    join_all((0..STARTS).map(|number| use_execution(world, number))).await;
}

async fn use_execution(world: &World, number: usize) {
    sleep(world.millis(0..4_000)).await;
    let input = json!({"who": world.below(2)}).to_string();
    let start = json!({"stateMachineArn": machine_arn(LIMITED), "name": number.to_string(), "input": input, "priority": world.below(3)});
    world.ask("StartExecution", &start).await;
    if world.one_in(4) {
        let execution = json!({"executionArn": format!("{HOME}:execution:{LIMITED}:{number}"), "clientToken": "once"});
        for operation in ["StopExecution", "RedriveExecution"] {
            sleep(world.millis(0..2_000)).await;
            world.ask(operation, &execution).await;
        }
    }
}

impl State {
    pub fn judge_limits(&mut self, record: &Record, history: &str) {
        let (execution, start) = (&record.execution, record.execution.started_with());
        if start.machine_name != LIMITED {
            return;
        }
        let had_worker = self.limited.running.remove(&start.arn).is_some_and(|(_, has_worker)| has_worker);
        if record.waits_for_limit() {
            self.log.reach("waited for a limit");
        }
        if execution.status() != Status::Running || execution.is_queued() {
            return;
        }
        let is_claimed = history.contains(r#""type":"ActivityStarted""#);
        let has_task = execution.activity_tasks().next().is_some();
        let key = serde_json::from_str::<Value>(execution.input()).unwrap_or_default()["who"].take();
        let Limited { running, claims } = &mut self.limited;
        let is_newly_claimed = is_claimed && has_task && !had_worker;
        running.insert(start.arn.clone(), (key.clone(), has_task && (had_worker || is_claimed)));
        let now = self.log.elapsed();
        claims.extend(is_newly_claimed.then_some(now));
        let recent = claims.iter().filter(|at| now - **at < PERIOD - Duration::from_millis(SKEW_MS_MAX)).count();
        let counts = [
            ("executions run", running.len(), EXECUTIONS_AT_ONCE),
            (
                "executions of one key run",
                running.values().filter(|(other, _)| *other == key).count(),
                EXECUTIONS_OF_KEY_AT_ONCE,
            ),
            ("tasks are at workers", running.values().filter(|(_, has_worker)| *has_worker).count(), TASKS_AT_ONCE),
            ("tasks have begun in one period", if self.faults.has_jumps() { 0 } else { recent }, TASKS_IN_PERIOD),
        ];
        for (what, count, limit) in counts {
            if count > limit {
                self.log.refute(Guarantee::Limits, format!("{count} {what}, and the limit is {limit}"));
            }
        }
    }
}
