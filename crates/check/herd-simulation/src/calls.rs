//! How tasks reach the services: by a call of the engine, or through a worker. A nested execution is started by the real API.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use quorate_herd::time::sleep;
use quorate_herd::{Audience, Error, Invocation, LockHolder, Spool, Tasks};
use quorate_states_language::execution::{CallFailure, Export, Reading};
use quorate_stepfunctions::Api;
use serde_json::{Value, json};

use crate::faults::{Mishap, Way};
use crate::machines::activity;
use crate::node::{Anybody, Life, NODE_COUNT};
use crate::progress::take_time;
use crate::services::Request;
use crate::workers;
use crate::world::World;

/// The digits of a token before the id of its task.
const TOKEN_PREFIX_DIGITS: usize = 64;
/// How a call fails that does not reach its service.
const TURNED_AWAY: [&str; 2] = ["States.Http.Socket", "States.Http.StatusCode.401"];
/// How long a worker pauses when its node does not answer.
const POLL_PAUSE: Duration = Duration::from_millis(200);

impl Tasks for Life {
    fn invoke(&self, invocation: Invocation) -> BoxFuture<'_, Result<Value, CallFailure>> {
        Box::pin(async move {
            let api = self.api().await;
            self.world.disturb_call(self.node);
            if let Some(outcome) = api.invoke(&invocation, &Anybody::default()).await {
                return outcome;
            }
            let Invocation { operation_id, attempt, parameters, .. } = invocation;
            self.call(Request { operation_id, attempt, arguments: parameters }).await
        })
    }

    fn cancel_start(
        &self,
        invocation: Invocation,
        arn: Option<String>,
    ) -> BoxFuture<'_, Result<Option<String>, Error>> {
        Box::pin(async move { self.api().await.cancel_start(&invocation, arn, &Anybody::default()).await })
    }

    fn read(&self, _: Invocation, reading: Reading) -> BoxFuture<'_, Result<Value, CallFailure>> {
        Box::pin(async move { self.read_dataset(&reading).await })
    }

    fn export(&self, _: Invocation, export: Export, spool: Spool) -> BoxFuture<'_, Result<Value, CallFailure>> {
        Box::pin(async move { self.write_results(&export, &spool).await })
    }

    fn deliver(&self, _: Audience, notices: Vec<Bytes>) -> BoxFuture<'_, Vec<Result<(), String>>> {
        Box::pin(self.post(notices))
    }

    fn lock(&self, holder: LockHolder) -> BoxFuture<'_, Result<u64, CallFailure>> {
        Box::pin(async move {
            sleep(self.world.millis(1..10)).await;
            loop {
                self.go_on().await;
                if self.try_lock(&holder) {
                    return Ok(1);
                }
                self.world.unlocked.notified().await;
            }
        })
    }

    fn unlock(&self, holder: LockHolder) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            sleep(self.world.millis(1..10)).await;
            self.go_on().await;
            let services = &mut self.world.state().services;
            services.locks.retain(|_, id| *id != holder.id);
            services.former_holders.insert(holder.id);
            self.world.unlocked.notify_waiters();
            Ok(())
        })
    }
}

impl Life {
    async fn api(&self) -> Api {
        self.go_on().await;
        let api = self.world.state().nodes[self.node].process.as_ref().map(|process| process.api.clone());
        api.expect("a node that goes on has its process")
    }

    async fn call(&self, request: Request) -> Result<Value, CallFailure> {
        let failure =
            |error: &str, is_unknown| CallFailure { error: error.to_owned(), cause: String::new(), is_unknown };
        self.world.note(format_args!("node {} sends {request}", self.node));
        self.world.state().on_sent(&request);
        take_time(&request.arguments).await;
        let mishap = self.world.state().mishap(Way::Call, &request);
        let answer = self.world.carry(mishap, move |state| state.serve(&request)).await;
        self.go_on().await;
        match (answer, mishap) {
            (Some(Some(result)), _) => Ok(result),
            (Some(None), _) => Err(failure("States.Http.StatusCode.402", false)),
            (None, Some(Mishap::Unsent)) => Err(failure(TURNED_AWAY[self.world.below(TURNED_AWAY.len())], false)),
            // A gateway says that a request with this key is still under way, or where its result is.
            (None, Some(Mishap::Overdue)) if self.world.one_in(2) => Err(failure("States.Http.StatusCode.409", false)),
            (None, Some(Mishap::Repeated)) if self.world.one_in(2) => Err(failure("States.Http.StatusCode.303", false)),
            (None, _) => Err(failure("States.Http.Socket", true)),
        }
    }

    /// Locks have a simulation of their own. Here they only have to show that an execution gives back what it has asked for.
    fn try_lock(&self, holder: &LockHolder) -> bool {
        let services = &mut self.world.state().services;
        !services.former_holders.contains(&holder.id)
            && *services.locks.entry(holder.name.clone()).or_insert(holder.id) == holder.id
    }
}

/// Starts as many workers as there are nodes, each with one of the two protocols. A worker does any number of tasks at once.
pub fn start_workers(world: &Arc<World>) {
    for node in 0..NODE_COUNT {
        if world.one_in(2) {
            tokio::spawn(poll(Arc::clone(world), node, activity()));
        } else {
            tokio::spawn(workers::run(Arc::clone(world)));
        }
    }
    // At least two workers have functions in memory, and race each other.
    for _ in (0..2).filter(|_| world.state().has_code) {
        tokio::spawn(workers::run(Arc::clone(world)));
    }
}

pub async fn poll(world: Arc<World>, node: usize, activity: String) {
    let request = json!({"activityArn": activity});
    loop {
        match world.ask_node(node, "GetActivityTask", &request, Anybody::default()).await {
            Some(Ok(task)) if task["taskToken"].is_string() => drop(tokio::spawn(work(Arc::clone(&world), task))),
            _ => sleep(POLL_PAUSE).await,
        }
    }
}

async fn work(world: Arc<World>, task: Value) {
    world.state().on_delivery(&task);
    if let Some((operation, answer)) = perform(&world, &task).await {
        while world.ask(operation, &answer).await.is_none() && world.state().faults.is_gentle {}
    }
}

/// Does a task. Returns the operation that reports its end, and the members of that report. `None` says that the worker has died.
pub async fn perform(world: &Arc<World>, task: &Value) -> Option<(&'static str, Value)> {
    let [token, input, operation_id] =
        ["taskToken", "input", "operationId"].map(|name| task[name].as_str().unwrap_or_default());
    let request = Request {
        operation_id: operation_id.to_owned(),
        attempt: token[TOKEN_PREFIX_DIGITS..].parse().expect("a token ends with the id of its task"),
        arguments: serde_json::from_str(input).expect("the input of a task is JSON"),
    };
    take_time(&request.arguments).await;
    let mishap = world.state().mishap(Way::Call, &request);
    Some(match world.carry(mishap, move |state| state.serve(&request)).await? {
        Some(result) => ("SendTaskSuccess", json!({"taskToken": token, "output": result.to_string()})),
        None => ("SendTaskFailure", json!({"taskToken": token, "error": "Refused"})),
    })
}
