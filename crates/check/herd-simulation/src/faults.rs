//! What goes wrong during the first part of a history. Each seed has only some kinds of faults, so that one kind does not hide what
//! another would show.
//!
//! Source: Groce et al., "Swarm Testing", ISSTA 2012.

use std::sync::Arc;
use std::time::Duration;

use quorate_checker::simulate::Draw;
use quorate_herd::time::sleep;

use crate::node::NODE_COUNT;
use crate::world::{State, World};

/// For how long new faults begin.
pub const FAULTY_TIME: Duration = Duration::from_secs(20);
/// The longest that a request or an answer is late, in milliseconds.
pub const LATE_MS_MAX: u64 = 4_000;
/// The longest stall, which is above the timeouts of most tasks.
const STALL_MS_MAX: u64 = 14_000;
/// How far a clock jumps.
const JUMPS_MS: [i64; 4] = [2_000, 20_000, 3_600_000, 86_400_000];

const EVENTS: [Event; 6] =
    [Event::Crash, Event::CutOff, Event::NewHead, Event::ClockJump, Event::Stall, Event::PlannedStop];
/// Each with the name under which it is counted.
const MISHAPS: [(Mishap, &str); 7] = [
    (Mishap::Unsent, "unsent"),
    (Mishap::Lost, "lost"),
    (Mishap::Overdue, "overdue"),
    (Mishap::Slow, "slow"),
    (Mishap::Repeated, "repeated"),
    (Mishap::AnswerLost, "answers lost"),
    (Mishap::AnswerSlow, "answers slow"),
];

/// The faults of one seed.
#[derive(Default)]
pub struct Faults {
    /// How many requests to the store meet a mishap.
    store_per_mille: u32,
    /// How many requests to services, workers and the API do.
    calls_per_mille: u32,
    mishaps: Vec<(Mishap, &'static str)>,
    events: Vec<Event>,
    pub are_active: bool,
    /// Whether the cluster is still at the feature level of the previous release.
    pub is_before_upgrade: bool,
    /// Whether it was at first.
    pub has_upgrade: bool,
    /// Whether there are only planned stops, or only stalls of all nodes at once. No workflow should notice either.
    pub is_gentle: bool,
    /// When the last fault was over.
    pub ceased: Option<Duration>,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Event {
    Crash,
    CutOff,
    NewHead,
    ClockJump,
    Stall,
    PlannedStop,
}

/// Where a request goes.
#[derive(Clone, Copy)]
pub enum Way {
    Store,
    Call,
}

/// What happens to a request on its way.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Mishap {
    /// It does not leave, and the sender knows that.
    Unsent,
    Lost,
    /// It arrives after the sender has given up.
    Overdue,
    /// It arrives late, and the sender waits.
    Slow,
    /// It arrives at once, and again later.
    Repeated,
    AnswerLost,
    AnswerSlow,
}

impl Faults {
    pub fn draw(draw: &mut Draw) -> Self {
        let quiet = Self::default();
        let mut mishaps: Vec<_> = MISHAPS.into_iter().filter(|_| draw.below(3) > 0).collect();
        mishaps.push(*draw.pick(&MISHAPS));
        let faults = match draw.below(10) {
            8 => Self { events: vec![Event::Stall], is_gentle: true, ..quiet },
            9 => Self { events: vec![Event::PlannedStop], is_gentle: true, ..quiet },
            0 => Self { events: vec![Event::ClockJump], ..quiet },
            1 => {
                // Two heads make the same call, and only one of them reaches the service.
                let is_wanted = |mishap| matches!(mishap, Mishap::Unsent | Mishap::Slow | Mishap::AnswerSlow);
                let mishaps = MISHAPS.into_iter().filter(|(mishap, _)| is_wanted(*mishap)).collect();
                let is_before_upgrade = draw.below(3) == 0;
                Self { calls_per_mille: 700, mishaps, events: vec![Event::NewHead], is_before_upgrade, ..quiet }
            }
            _ => {
                let events: Vec<_> = EVENTS.into_iter().filter(|_| draw.below(2) == 0).collect();
                Self {
                    // At that level, the claim about clocks does not hold.
                    is_before_upgrade: !events.contains(&Event::ClockJump) && draw.below(4) == 0,
                    store_per_mille: *draw.pick(&[0, 10, 40, 120]),
                    calls_per_mille: *draw.pick(&[0, 50, 150, 400]),
                    mishaps,
                    events,
                    ..quiet
                }
            }
        };
        Self { has_upgrade: faults.is_before_upgrade, ..faults }
    }

    pub fn has_only_planned_stops(&self) -> bool {
        self.is_gentle && self.events == [Event::PlannedStop]
    }

    pub fn has_jumps(&self) -> bool {
        self.events.contains(&Event::ClockJump)
    }

    /// Whether something else than a clock can delay a timer.
    pub fn can_delay_timers(&self) -> bool {
        self.store_per_mille > 0 || self.events.iter().any(|event| *event != Event::ClockJump)
    }
}

impl State {
    /// Draws what happens to a request.
    pub fn mishap(&mut self, way: Way, request: impl std::fmt::Display) -> Option<Mishap> {
        let per_mille = match way {
            Way::Store => self.faults.store_per_mille,
            Way::Call => self.faults.calls_per_mille,
        };
        if !self.faults.are_active || !self.draw.per_mille(per_mille) {
            return None;
        }
        let (mishap, kind) = *self.draw.pick(&self.faults.mishaps);
        self.log.fault(kind, request);
        Some(mishap)
    }
}

impl World {
    /// A node is about to make a call. That is the worst moment for a new head, which makes the same call, and chance alone seldom finds it.
    pub fn disturb_call(self: &Arc<Self>, node: usize) {
        let moves_heads = {
            let faults = &self.state().faults;
            faults.are_active && faults.events.contains(&Event::NewHead)
        };
        if moves_heads && self.one_in(3) {
            self.replace_as_head(node);
        }
    }

    /// Carries a request to `arrive` and its answer back; `None` if no answer comes. A request that has left arrives even if its sender
    /// is cancelled or crashes.
    pub async fn carry<T: Send + 'static>(
        self: &Arc<Self>,
        mishap: Option<Mishap>,
        arrive: impl Fn(&mut State) -> T + Send + 'static,
    ) -> Option<T> {
        let late = self.millis(20..LATE_MS_MAX);
        let (there, back) = match mishap {
            Some(Mishap::Unsent | Mishap::Lost) => {
                sleep(late / 4).await;
                return None;
            }
            Some(Mishap::Overdue | Mishap::Slow) => (late, self.millis(1..4)),
            Some(Mishap::AnswerSlow) => (self.millis(1..8), late),
            Some(Mishap::Repeated | Mishap::AnswerLost) | None => (self.millis(1..8), self.millis(1..4)),
        };
        let (answer, answered) = tokio::sync::oneshot::channel();
        let world = Arc::clone(self);
        tokio::spawn(async move {
            sleep(there).await;
            let _ = answer.send(arrive(&mut world.state())); // the sender may be gone
            if mishap == Some(Mishap::Repeated) {
                sleep(late).await;
                arrive(&mut world.state());
            }
        });
        if matches!(mishap, Some(Mishap::Overdue | Mishap::Repeated | Mishap::AnswerLost)) {
            sleep(late / 4).await;
            return None;
        }
        let answer = answered.await.ok();
        sleep(back).await;
        answer
    }
}

/// Returns when all faults are over.
pub async fn inflict(world: &Arc<World>) {
    let events = {
        let state = &mut *world.state();
        state.faults.are_active = true;
        state.log.note(format_args!("faults begin: {:?}", state.faults.events));
        if state.faults.is_before_upgrade {
            state.log.note(format_args!("the cluster is at the feature level of the previous release"));
        }
        state.faults.events.clone()
    };
    // Faults of one kind follow each other, and those of different kinds overlap.
    let series = events.into_iter().map(|event| tokio::spawn(repeat(Arc::clone(world), event)));
    let series: Vec<_> = series.collect();
    tokio::join!(sleep(FAULTY_TIME), upgrade(world));
    world.state().faults.are_active = false;
    futures_util::future::join_all(series).await;
    sleep(Duration::from_millis(LATE_MS_MAX)).await;
    world.state().faults.ceased = Some(world.elapsed());
    world.note("faults have ceased");
}

async fn upgrade(world: &World) {
    sleep(world.millis(0..FAULTY_TIME.as_millis() as u64 / 2)).await;
    let mut state = world.state();
    if std::mem::take(&mut state.faults.is_before_upgrade) {
        state.log.fault("upgrades", "the feature level rises");
    }
}

async fn repeat(world: Arc<World>, event: Event) {
    let pause_ms_max = [1_000, 4_000, 12_000][world.below(3)];
    loop {
        sleep(world.millis(0..pause_ms_max)).await;
        if !world.state().faults.are_active {
            return;
        }
        let node = world.below(NODE_COUNT);
        match event {
            Event::Crash => crash(&world, node).await,
            Event::CutOff => cut_off(&world, node).await,
            Event::NewHead => {
                let count = world.state().store_count;
                world.move_head(world.below(count), node);
            }
            Event::ClockJump => jump(&world, node).await,
            Event::Stall => stall(&world, node).await,
            Event::PlannedStop => restart(&world, node).await,
        }
    }
}

async fn crash(world: &Arc<World>, node: usize) {
    let victims = if world.one_in(8) { 0..NODE_COUNT } else { node..node + 1 };
    for victim in victims.clone() {
        world.end_node(victim, "crashes");
    }
    world.replace_as_head(node);
    sleep(world.millis(50..3_000)).await;
    for victim in victims {
        world.start_node(victim);
    }
}

/// The node hands over its shards, finishes its calls, and ends.
async fn restart(world: &Arc<World>, node: usize) {
    world.replace_as_head(node);
    world.stop_node(node).await;
    sleep(world.millis(50..3_000)).await;
    world.start_node(node);
}

/// One node stands still and is replaced, or all do, as on one machine that is moved.
async fn stall(world: &Arc<World>, node: usize) {
    let hits_all = world.state().faults.is_gentle || world.one_in(3);
    let (nodes, length) = (if hits_all { 0..NODE_COUNT } else { node..node + 1 }, world.millis(200..STALL_MS_MAX));
    let set = |is_stalled| world.state().nodes[nodes.clone()].iter_mut().for_each(|node| node.is_stalled = is_stalled);
    world.state().log.fault("stalls", format_args!("nodes {nodes:?} for {length:?}"));
    set(true);
    if !hits_all {
        world.replace_as_head(node);
    }
    sleep(length).await;
    set(false);
    world.note("the stall is over");
    world.resumed.notify_waiters();
}

/// The node reaches services and workers, but no shard. It takes itself for a head until it is back.
async fn cut_off(world: &Arc<World>, node: usize) {
    world.state().log.fault("cuts", format_args!("node {node}"));
    world.state().nodes[node].is_cut_off = true;
    world.replace_as_head(node);
    sleep(world.millis(100..5_000)).await;
    world.state().nodes[node].is_cut_off = false;
    world.note(format_args!("node {node} is connected again"));
    world.tell_heads(node);
}

async fn jump(world: &Arc<World>, node: usize) {
    let nodes = if world.one_in(2) { 0..NODE_COUNT } else { node..node + 1 };
    let distance_ms = JUMPS_MS[world.below(JUMPS_MS.len())] * [1, -1][world.below(2)];
    // The engine ignores a jump for ten seconds, and then follows it.
    let length = world.millis(if world.one_in(6) { 8_000..25_000 } else { 100..4_000 });
    let set = |jump_ms| {
        for node in &mut world.state().nodes[nodes.clone()] {
            node.jump_ms = jump_ms;
        }
    };
    world.state().log.fault("clock jumps", format_args!("nodes {nodes:?} by {distance_ms} ms for {length:?}"));
    world.state().timers.on_jump(world.elapsed(), length);
    set(distance_ms);
    sleep(length).await;
    set(0);
    world.note("the clocks are right again");
}
