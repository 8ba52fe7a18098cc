//! A node: the engine and its API on a simulated cluster. A crash drops all that the node has in memory.

use std::sync::{Arc, LazyLock};
use std::task::Poll;
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_checker::simulate::Draw;
use quorate_herd::time::{sleep, timeout};
use quorate_herd::{Audience, Cluster, ENDS, Error, FIRST_SHARD, Herd, Invocation, Store, Subscriptions};
use quorate_model::Feature;
use quorate_states_language::execution::{CallFailure, Execution, Status};
use quorate_states_language::time::Millis;
use quorate_stepfunctions::{Api, Caller, Exception, Need};
use serde_json::Value;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use crate::Mutant;
use crate::faults::{LATE_MS_MAX, Mishap, Way};
use crate::store::{Connection, FIRST_SHARD_COUNT, SHARD_COUNT};
use crate::world::World;

pub const NODE_COUNT: usize = 3;
/// What all ARNs begin with.
pub const HOME: &str = "arn:aws:states:here:000000000000";
/// Where the wall clocks begin: in the year 2027.
pub const EPOCH_MS: Millis = 1_800_000_000_000;
/// How far clocks differ while none has jumped.
pub const SKEW_MS_MAX: u64 = 50;
/// The last feature level at which records have their first version.
const OLD_LEVEL: u32 = Feature::SecondExecutions.level() - 1;
const RETENTION: Duration = Duration::from_secs(90 * 86_400);
const STOP_GRACE: Duration = Duration::from_secs(25);
/// How late a node hears of a new store, in milliseconds.
const NEWS_MS_MAX: u64 = 800;
/// How often a client sends a request that gets no answer, or an error of the server.
const SENDS_MAX: usize = 5;

pub struct Node {
    /// `None` while it is down.
    pub process: Option<Process>,
    /// How often it has crashed.
    life: u64,
    pub is_cut_off: bool,
    /// It takes no answer and sends nothing, and its engine stands still.
    pub is_stalled: bool,
    skew_ms: u64,
    pub jump_ms: i64,
    /// The shards whose head it takes itself for.
    pub leads: [bool; SHARD_COUNT],
}

pub struct Process {
    pub api: Api,
    herd: Herd,
    tasks: JoinSet<()>,
}

/// One life of a node, as its engine sees it.
#[derive(Clone)]
pub struct Life {
    pub world: Arc<World>,
    pub node: usize,
    number: u64,
}

/// A user who may do everything.
#[derive(Clone, Copy, Default)]
pub struct Anybody {
    invocation_id: Option<usize>,
}

impl Node {
    pub fn draw(draw: &mut Draw) -> Self {
        let skew_ms = draw.below(SKEW_MS_MAX);
        let leads = [false; SHARD_COUNT];
        Self { process: None, life: 0, is_cut_off: false, is_stalled: false, skew_ms, jump_ms: 0, leads }
    }
}

impl World {
    pub fn start_node(self: &Arc<Self>, node: usize) {
        if self.state().nodes[node].process.is_some() {
            return; // another fault has started it
        }
        let life = Life { world: Arc::clone(self), node, number: self.state().nodes[node].life };
        let herd = Herd::new(Arc::new(life.clone()), None, RETENTION);
        herd.set_tasks(Arc::new(life.clone()));
        let api = Api::new(herd.clone());
        api.set_sources(Arc::new(life.clone()));
        let background = api.clone();
        let mut tasks = JoinSet::new();
        let engine = herd.clone();
        tasks.spawn(async move { life.unless_stalled(engine.run()).await });
        tasks.spawn(async move { background.run().await });
        {
            let mut state = self.state();
            state.nodes[node].process = Some(Process { api, herd, tasks });
            state.log.note(format_args!("node {node} starts"));
            if state.nodes[node].jump_ms != 0 {
                state.timers.on_start_within_jump();
            }
        }
        self.tell_heads(node);
    }

    /// Lets a node finish its calls, as after it has handed over its shards.
    pub async fn stop_node(&self, index: usize) {
        let herd = self.state().nodes[index].process.as_ref().map(|process| process.herd.clone());
        if let Some(herd) = herd.filter(|_| !matches!(self.settings.mutant, Some(Mutant::StopsAtOnce))) {
            timeout(STOP_GRACE, herd.driver.finish_calls()).await;
        }
        self.end_node(index, "planned stops");
    }

    /// `kind` is the fault under which that is counted.
    pub fn end_node(&self, index: usize, kind: &'static str) {
        let mut state = self.state();
        state.log.fault(kind, format_args!("node {index}"));
        let node = &mut state.nodes[index];
        node.life += 1;
        node.leads = [false; SHARD_COUNT];
        node.process = None;
    }

    /// A node that starts reads all limits before its first step.
    pub fn do_all_nodes_know_limit_of(&self, arn: &str) -> bool {
        let state = self.state();
        let mut processes = state.nodes.iter().filter_map(|node| node.process.as_ref());
        processes.all(|process| process.herd.admission.loads().iter().any(|(limited, _)| limited == arn))
    }

    /// Asks a node for so many shards, and waits until it answers or crashes.
    pub async fn grow(&self, node: usize, count: usize) {
        let (answer, answered) = oneshot::channel();
        {
            let mut state = self.state();
            let Some(Process { herd, tasks, .. }) = state.nodes[node].process.as_mut() else { return };
            let herd = herd.clone();
            tasks.spawn(async move {
                let _ = answer.send(herd.placement.grow(count as u32).await); // the history may be over
            });
        }
        let outcome = answered.await;
        self.note(format_args!("node {node} was asked for {count} shards: {outcome:?}"));
    }

    /// Sends a request to one node. `None` says that the node is down, or crashed before it answered.
    pub async fn ask_node(
        &self,
        node: usize,
        operation: &str,
        request: &Value,
        caller: Anybody,
    ) -> Option<Result<Value, Exception>> {
        let target = Api::TARGETS.iter().find(|target| target.rsplit('.').next() == Some(operation));
        let target = *target.expect("the simulation sends only operations that exist");
        let body = request.to_string();
        let (answer, answered) = oneshot::channel();
        {
            let mut state = self.state();
            let Process { api, tasks, .. } = state.nodes[node].process.as_mut()?;
            let api = api.clone();
            tasks.spawn(async move {
                let _ = answer.send(api.call(target, body.as_bytes(), &caller).await); // the client may be gone
            });
        }
        let answer = answered.await.ok()?;
        Some(answer.map(|text| serde_json::from_str(&text).expect("an answer is JSON")))
    }

    /// Sends a request as an SDK does: again, and to any node, until it gets an answer that is no error of the server.
    pub async fn ask(&self, operation: &str, request: &Value) -> Option<Result<Value, Exception>> {
        let caller = Anybody { invocation_id: Some(self.below(usize::MAX)) };
        for _ in 0..SENDS_MAX {
            let mishap = self.state().mishap(Way::Call, operation);
            if matches!(mishap, Some(Mishap::Slow | Mishap::Overdue)) {
                sleep(self.millis(20..LATE_MS_MAX)).await;
            }
            let answer = match mishap {
                Some(Mishap::Unsent | Mishap::Lost) => None,
                _ => self.ask_node(self.below(NODE_COUNT), operation, request, caller).await,
            };
            match answer {
                _ if matches!(mishap, Some(Mishap::AnswerLost | Mishap::Repeated)) => {}
                Some(Err(exception)) if exception.status >= 500 => {}
                Some(answer) => return Some(answer),
                None => {}
            }
            sleep(self.millis(10..500)).await;
        }
        None
    }
}

impl Life {
    /// Runs a future only while the node is not stalled.
    async fn unless_stalled(&self, mut future: BoxFuture<'_, ()>) {
        loop {
            self.go_on().await;
            let is_stalled = || self.world.state().nodes[self.node].is_stalled;
            let until_stalled = std::future::poll_fn(|context| match is_stalled() {
                true => Poll::Ready(true),
                false => future.as_mut().poll(context).map(|()| false),
            });
            if !until_stalled.await {
                return;
            }
        }
    }

    /// Waits for the end of a stall. Never returns after the node's crash, so a task that the engine has detached does nothing more.
    pub async fn go_on(&self) {
        while self.world.state().nodes[self.node].is_stalled {
            self.world.resumed.notified().await;
        }
        let is_over = self.world.state().nodes[self.node].life != self.number;
        if is_over {
            std::future::pending().await
        }
    }
}

fn index_of(store: &str) -> usize {
    store.strip_prefix(FIRST_SHARD).and_then(|rest| rest.strip_prefix('-')?.parse().ok()).unwrap_or(0)
}

impl Cluster for Life {
    fn open<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Arc<dyn Store>, Error>> {
        Box::pin(async move {
            self.go_on().await;
            let index = index_of(name);
            let store_count = &mut self.world.state().store_count;
            if index >= *store_count {
                *store_count = index + 1;
                self.world.created.notify_waiters();
            }
            Ok(Arc::new(Connection::new(self.clone(), index)) as Arc<dyn Store>)
        })
    }

    fn until_exists<'a>(&'a self, name: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            while self.world.state().store_count <= index_of(name) {
                self.world.created.notified().await;
                sleep(self.world.millis(0..NEWS_MS_MAX)).await;
            }
        })
    }

    fn shard_count(&self) -> u32 {
        FIRST_SHARD_COUNT as u32
    }

    fn subscriptions(&self) -> &Subscriptions {
        static ALL: LazyLock<[Subscriptions; 2]> = LazyLock::new(|| {
            let statuses = ENDS.into_iter().chain([Status::Running]).collect();
            [Subscriptions::default(), Subscriptions { audiences: vec![Audience::Webhook], statuses }]
        });
        &ALL[usize::from(self.world.state().is_connected)]
    }

    fn now(&self) -> Millis {
        let node = &self.world.state().nodes[self.node];
        (EPOCH_MS + self.world.elapsed().as_millis() as u64 + node.skew_ms).saturating_add_signed(node.jump_ms)
    }

    fn monotonic_ms(&self) -> Millis {
        match self.world.settings.mutant {
            Some(Mutant::TrustsWallClock) => self.now(),
            _ => self.world.elapsed().as_millis() as u64,
        }
    }

    fn stuck_after(&self) -> Duration {
        match self.world.settings.mutant {
            Some(Mutant::ListsNothingStuck) => Duration::MAX,
            _ => crate::progress::STUCK_AFTER,
        }
    }

    fn level(&self) -> u32 {
        match self.world.settings.mutant {
            Some(Mutant::LeavesChildren | Mutant::TrustsWallClock) => OLD_LEVEL,
            _ if self.world.state().faults.is_before_upgrade => OLD_LEVEL,
            _ => quorate_model::LEVEL_MAX,
        }
    }

    fn before_step(&self, execution: Execution) -> Execution {
        match self.world.settings.mutant {
            Some(Mutant::Interpreter(mutate)) => mutate(execution),
            _ => execution,
        }
    }

    fn random(&self) -> u64 {
        self.world.state().draw.below(u64::MAX)
    }
}

impl Caller for Anybody {
    fn region(&self) -> &str {
        "here"
    }

    fn user(&self) -> Option<String> {
        None
    }

    fn invocation_id(&self) -> Option<String> {
        self.invocation_id.map(|id| id.to_string())
    }

    fn check<'a>(&'a self, _: Need<'a>) -> BoxFuture<'a, Result<(), Exception>> {
        Box::pin(async { Ok(()) })
    }

    fn invoke(&self, _: Invocation) -> BoxFuture<'_, Result<Value, CallFailure>> {
        unreachable!("the simulation never sends TestState")
    }
}
