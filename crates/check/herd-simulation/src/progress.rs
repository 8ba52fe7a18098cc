//! The claims that trouble of the engine harms no workflow, and that nothing waits unseen. Two machines are made for them: *steady*, whose
//! tasks take a while and nobody stops, and *forgotten*, whose undo no worker serves until it has been listed.
//!
//! | claim | is checked when |
//! |-------|-----------------|
//! | the history of *steady* has a start for each request that was sent | a request is sent |
//! | if planned stops or stalls of all nodes are the only faults, *steady* succeeds; with only planned stops, no request is sent twice | it ends; a request is sent |
//! | whatever has long had no step, no call, no timer and no running child is listed as stuck | faults have ceased |

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_herd::time::sleep;
use quorate_states_language::execution::Status;
use serde_json::{Value, json};

use crate::machines::{HTTP, activity, machine_arn, sequence};
use crate::node::HOME;
use crate::people::{create_machine, must};
use crate::services::Request;
use crate::world::{State, World};
use crate::{Guarantee, calls};

pub const STEADY: &str = "steady";
const FORGOTTEN: &str = "forgotten";
/// How long a task of the steady machine takes, and its timeout, which leaves room for a claim that is not confirmed.
pub const TASK_TIME: Duration = Duration::from_secs(3);
const TIMEOUT_SECONDS: u64 = 8;
const STEADY_TASKS: usize = 6;
/// After how long the engine lists an execution as stuck, and how much longer that may take.
pub const STUCK_AFTER: Duration = Duration::from_secs(4);
const LISTING_TIME_MAX: Duration = Duration::from_secs(1);

/// For each step of the steady machine: how often its history has a start, and how often its request was sent.
#[derive(Default)]
pub struct Calls(BTreeMap<String, (usize, usize)>);

pub async fn start(world: &World) {
    let task = |number: usize| {
        let (step, resource) = (format!("t{number}"), if number % 3 == 2 { activity() } else { HTTP.to_owned() });
        let arguments = json!({"do": "query", "id": "nothing", "step": step, "lasts": true});
        (
            step,
            json!({"Type": "Task", "Resource": resource, "Parameters": arguments, "TimeoutSeconds": TIMEOUT_SECONDS}),
        )
    };
    create_machine(world, STEADY, &sequence((0..STEADY_TASKS).map(task).collect())).await;
    let nothing = json!({"do": "query", "id": "nothing"});
    let undo = json!({"Resource": unserved(), "Parameters": nothing, "TimeoutSeconds": 3});
    let step = json!({"Type": "Task", "Resource": HTTP, "Parameters": nothing, "Compensate": undo});
    let states = vec![("step".to_owned(), step), ("last".to_owned(), json!({"Type": "Fail"}))];
    must(world, "CreateActivity", json!({"name": FORGOTTEN})).await;
    create_machine(world, FORGOTTEN, &sequence(states)).await;
    for machine in [STEADY, FORGOTTEN] {
        world.ask("StartExecution", &json!({"stateMachineArn": machine_arn(machine), "name": "only"})).await;
    }
}

/// Checks the list of stuck executions after faults have ceased. Then somebody starts the missing worker.
pub async fn attend_to_stuck(world: &Arc<World>) {
    let age = STUCK_AFTER + LISTING_TIME_MAX;
    let silent = world.state().judge.silent_since(world.elapsed().saturating_sub(age));
    let listed = must(world, "FindExecutions", json!({"statusFilter": "STUCK"})).await;
    let is_listed = |arn: &String| {
        listed["executions"].as_array().is_some_and(|all| all.iter().any(|it| it["executionArn"] == *arn))
    };
    {
        let mut state = world.state();
        let still = state.judge.silent_since(world.elapsed().saturating_sub(age));
        // A step at a clock that was ahead has begun its wait in the future.
        let counts = !state.faults.has_jumps();
        for arn in silent.iter().filter(|arn| still.contains(arn) && counts) {
            if is_listed(arn) {
                state.log.reach("stuck");
            } else {
                let reason = format!("{} waits, and is not listed", state.judge.name(arn));
                state.log.refute(Guarantee::Listing, reason);
            }
        }
    }
    tokio::spawn(calls::poll(Arc::clone(world), world.below(crate::node::NODE_COUNT), unserved()));
}

fn unserved() -> String {
    format!("{HOME}:activity:{FORGOTTEN}")
}

/// Lets a task of the steady machine take its time.
pub async fn take_time(arguments: &Value) {
    if arguments["lasts"] == true {
        sleep(TASK_TIME).await;
    }
}

impl State {
    /// The history of the steady machine has the start of a call.
    pub fn on_steady_start(&mut self, step: &str) {
        let (starts, _) = self.steady.0.entry(step.to_owned()).or_default();
        *starts += 1;
        if *starts > 1 {
            self.log.reach("a call repeated");
        }
    }

    pub fn on_sent(&mut self, request: &Request) {
        let (true, Some(step)) = (request.arguments["lasts"] == true, request.arguments["step"].as_str()) else {
            return;
        };
        let (starts, sent) = self.steady.0.entry(step.to_owned()).or_default();
        *sent += 1;
        if *sent > 1 && self.faults.has_only_planned_stops() {
            self.log.refute(Guarantee::Patience, format!("a planned stop repeats {step}"));
        } else if *sent > *starts && !self.faults.has_upgrade {
            self.log.refute(Guarantee::Patience, format!("{step} is sent {sent} times, and started {starts} times"));
        }
    }

    pub fn on_steady_end(&mut self, status: Status) {
        if status != Status::Succeeded && self.faults.is_gentle {
            self.log.refute(Guarantee::Patience, format!("{STEADY} is {} after a stall or a stop", status.name()));
        }
    }
}
