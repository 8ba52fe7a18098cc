//! The users and the operator. All their requests go through the API, and are repeated as an SDK repeats them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_herd::time::sleep;
use serde_json::{Value, json};

use crate::machines::{self, RESOURCE, machine_arn};
use crate::node::HOME;
use crate::world::World;

/// How many executions users start, and how many requests each of them then gets.
const STARTS_MAX: usize = 4;
/// Two such items are too long to stay in a record.
const LONG_ITEM_BYTES: usize = 2_500;
/// A map over so many items packs them and its results.
const MANY_ITEMS: usize = 17;
const REQUESTS_MAX: usize = 6;
/// The longest pause before a request, in milliseconds. A short one meets children that are still starting.
const PAUSES_MS_MAX: [u64; 4] = [60, 400, 2_000, 5_000];
/// How often the operator looks for parked compensations.
const ROUND_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Intervention {
    Stop,
    Park,
    Skip,
    Redrive,
}

pub async fn create_machines(world: &World) {
    must(world, "CreateActivity", json!({"name": "work"})).await;
    let machines = {
        let state = &mut *world.state();
        machines::draw(&mut state.draw, state.has_code.then_some(&mut state.functions))
    };
    for (name, definition) in machines {
        create_machine(world, &name, &definition).await;
        world.state().judge.outermost = name;
    }
}

pub async fn create_machine(world: &World, name: &str, definition: &Value) {
    world.note(format_args!("machine {name}: {definition}"));
    let request = json!({"name": name, "definition": definition.to_string(), "roleArn": "arn:::::role"});
    must(world, "CreateStateMachine", request).await;
}

/// Sends a request until it is answered.
pub async fn must(world: &World, operation: &str, request: Value) -> Value {
    loop {
        if let Some(answer) = world.ask(operation, &request).await {
            return answer.unwrap_or_else(|exception| panic!("the API refuses {operation}: {exception}"));
        }
    }
}

pub async fn use_workflows(world: &World) {
    join_all((0..=world.below(STARTS_MAX)).map(|number| use_execution(world, number))).await;
}

async fn use_execution(world: &World, number: usize) {
    sleep(world.millis(0..8_000)).await;
    let machine = world.state().judge.outermost.clone();
    // Long items make the execution, its iterations and their children store parts.
    let item = "x".repeat(if world.below(4) == 0 { LONG_ITEM_BYTES } else { 1 });
    let many: Vec<_> = (0..MANY_ITEMS).collect();
    let input = json!({"items": vec![item; 2 + world.below(2)], "many": many}).to_string();
    let start = json!({"stateMachineArn": machine_arn(&machine), "name": number.to_string(), "input": input});
    world.ask("StartExecution", &start).await;
    let root = format!("{HOME}:execution:{machine}:{number}");
    for _ in 0..world.below(REQUESTS_MAX + 1) {
        sleep(world.millis(0..PAUSES_MS_MAX[world.below(PAUSES_MS_MAX.len())])).await;
        let running = world.state().judge.running();
        let any = running.get(world.below(running.len().max(1))).unwrap_or(&root);
        match world.below(8) {
            0..3 => request(world, Intervention::Stop, &root).await,
            3 => request(world, Intervention::Stop, any).await,
            4 => request(world, Intervention::Park, any).await,
            5 => {
                request(world, Intervention::Stop, &root).await;
                request(world, Intervention::Park, &root).await;
            }
            _ => request(world, Intervention::Redrive, &root).await,
        }
    }
}

/// The operator resumes each parked compensation, or undoes its step by hand.
pub async fn attend_to_parked(world: Arc<World>) {
    loop {
        sleep(ROUND_INTERVAL).await;
        let parked = world.state().judge.parked();
        let wish = || if world.one_in(3) { Intervention::Skip } else { Intervention::Redrive };
        join_all(parked.iter().map(|arn| request(&world, wish(), arn))).await;
    }
}

async fn request(world: &World, wish: Intervention, arn: &str) {
    let token = world.below(usize::MAX).to_string();
    let (operation, request) = match wish {
        Intervention::Stop => ("StopExecution", json!({"executionArn": arn})),
        Intervention::Park => ("ParkExecution", json!({"executionArn": arn})),
        Intervention::Skip => ("StopExecution", json!({"executionArn": arn, "error": "Quorate.Skip"})),
        Intervention::Redrive => ("RedriveExecution", json!({"executionArn": arn, "clientToken": token})),
    };
    world.state().on_wish(wish, arn);
    world.ask(operation, &request).await;
    world.state().judge.on_wish_answered(wish, arn);
}

/// The operations that still hold the resource.
pub async fn unfinished_operations(world: &World) -> Vec<Value> {
    let listed = must(world, "ListOperations", json!({"resource": RESOURCE})).await;
    listed["operations"].as_array().cloned().unwrap_or_default()
}
