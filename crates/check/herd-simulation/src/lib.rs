//! The simulation of Herd: three nodes run the engine and its API, as they ship, in virtual time. One seed is one history.
//!
//! | file | what |
//! |------|------|
//! | `machines` | draws the definitions, with parents and children |
//! | `code` | workflows that are code, and their workers' memory and replay |
//! | `node`, `store` | the cluster under the engine: shards, heads, clocks |
//! | `services`, `calls` | what tasks call, with its effects; the way there, and the workers |
//! | `datasets` | what map runs read and write, and whether each item is there once |
//! | `workers` | workers of our own protocol; the claims about workers |
//! | `people` | starts, stops, parks, skips and redrives executions |
//! | `growth` | adds shards; the claims about names |
//! | `faults` | what goes wrong, and when |
//! | `judge`, `progress`, `timers`, `lists`, `parts`, `limits`, `messages` | the claims |
//! | `world`, `scheduler` | what all of these share; the one thread on which they take turns |
//!
//! Rejected: hosting Herd in `check/simulate`, which runs processes. Herd is asynchronous code, and its races between tasks are what is
//! to be checked.

mod calls;
mod code;
mod datasets;
mod faults;
mod growth;
mod judge;
mod limits;
mod lists;
mod machines;
mod messages;
mod node;
mod parts;
mod people;
mod progress;
mod scheduler;
mod services;
mod store;
mod timers;
mod workers;
mod world;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use quorate_checker::simulate;
use quorate_herd::time::{VirtualTime, sleep};
use quorate_states_language::execution::Execution;

use crate::world::World;

/// How long after the last fault everything must have ended. Retries pause for up to five minutes.
const ENDING_TIME_MAX: Duration = Duration::from_secs(1_200);
/// How long a history goes on after everything has ended, so that every late request arrives.
const AFTERMATH: Duration = Duration::from_secs(8);
/// How often the claims about time are checked.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// What must happen in some history, since the claims would otherwise hold for no good reason.
const SOMETIMES: [&str; 31] = [
    "succeeded",
    "failed",
    "aborted",
    "timed out",
    "undone",
    "pivot",
    "child aborted",
    "parked on request",
    "parked after a failed undo",
    "parked past the pivot",
    "went on past the pivot",
    "stuck",
    "a call repeated",
    "skipped",
    "redriven",
    "results written",
    "stored in parts",
    "indexed after its end",
    "scheduled",
    "a step in an added shard",
    "claimed with a report",
    "redelivered",
    "steps share a write",
    "waited for a limit",
    "signalled",
    "triggered",
    "an event repeated",
    "decided with a result",
    "a decision overtaken",
    "replayed",
    "started anew",
];

/// What a history can refute.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Guarantee {
    /// Every completed step is either confirmed or undone exactly once.
    Steps,
    /// No child outlives its parent.
    Children,
    /// Nothing parks without a failed undo, a definition that asks for it, or a request.
    Parking,
    /// A saga past its pivot reaches its end or is parked, unless somebody stops it.
    Pivot,
    /// Nothing waits for ever without being listed.
    Listing,
    /// A stall or a planned stop fails no execution, a planned stop repeats no call, and the history shows each repetition.
    Patience,
    /// When faults cease, everything ends and releases what it holds.
    Ending,
    /// A jump of a clock delays a timer or a schedule by no more than its length.
    Timers,
    /// No task is lost on its way to a worker, and none goes to a second worker after the first has confirmed it.
    Workers,
    /// While shards are added, each name is started once, and every node finds it.
    Names,
    /// Summaries and their indexes agree with the records, and a list has each execution once.
    Lists,
    /// After each step, the store has exactly the parts that the record names.
    Parts,
    /// No more executions or tasks run, or begin, than a limit allows.
    Limits,
    /// No signal is taken twice.
    Signals,
    /// Each message starts exactly one execution.
    Triggers,
    /// Each change of a status is delivered at least once, and no other.
    Events,
    /// The journal of code is one chain of decisions, which its function would make again.
    Journal,
    /// No assertion of the engine fails.
    Assertions,
}

/// How a history refutes a claim.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Flaw {
    /// The claim.
    pub claim: Guarantee,
    /// What happened.
    pub reason: String,
}

impl fmt::Display for Flaw {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let claim = match self.claim {
            Guarantee::Steps => "every completed step is either confirmed or undone exactly once",
            Guarantee::Children => "no child outlives its parent",
            Guarantee::Parking => "nothing parks without a reason",
            Guarantee::Pivot => "a saga past its pivot reaches its end or is parked",
            Guarantee::Listing => "nothing waits for ever without being listed",
            Guarantee::Patience => "trouble of the engine is no error of a workflow",
            Guarantee::Ending => "when faults cease, everything ends",
            Guarantee::Timers => "a jump of a clock costs no more than its length",
            Guarantee::Workers => "each task reaches a worker, and stays with the one that confirms it",
            Guarantee::Names => "each name is started once, and every node finds it",
            Guarantee::Lists => "lists agree with the executions",
            Guarantee::Parts => "no part of an execution is missing or left over",
            Guarantee::Limits => "no limit is exceeded",
            Guarantee::Signals => "each signal is taken once",
            Guarantee::Triggers => "each message starts exactly one execution",
            Guarantee::Events => "each change of a status is delivered",
            Guarantee::Journal => "the journal of code can be replayed",
            Guarantee::Assertions => "no assertion fails",
        };
        write!(formatter, "{claim}: {}", self.reason)
    }
}

/// A rule that a test breaks on purpose.
#[derive(Clone, Copy, Debug)]
pub enum Mutant {
    /// Changes each execution before a step.
    Interpreter(fn(Execution) -> Execution),
    /// A parent stops only the children whose start has returned, and does not wait for them, as at feature level 6.
    LeavesChildren,
    /// The engine takes the wall clock for a steady one, and waits for whatever time it has stored, as at feature level 6.
    TrustsWallClock,
    /// No execution is ever listed as stuck.
    ListsNothingStuck,
    /// A node that is told to stop drops its calls.
    StopsAtOnce,
    /// A start does not look at the fence of its shard.
    IgnoresFences,
    /// A step that changes the status leaves the former key in the index by status.
    LeavesIndexKeys,
    /// A search relies on the indexes as soon as the feature level has risen.
    SkipsUnindexed,
    /// The keeper of a limit begins with an empty book.
    ForgetsBooks,
    /// A trigger deletes a message before it starts the execution.
    DeletesOnReceipt,
    /// A trigger takes each delivery of a message for another message.
    NamesByDelivery,
    /// A status event counts as delivered once it is sent.
    PostsOnce,
}

/// How to run a seed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Settings {
    /// Whether to write down what happens.
    pub is_traced: bool,
    /// A rule that the engine breaks on purpose.
    pub mutant: Option<Mutant>,
    /// The only claim that counts, so that a history goes on after it has refuted another one. A panic ends it in any case.
    pub claim: Option<Guarantee>,
}

/// What happened in one history, or in many together.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Totals {
    /// How many executions were started.
    pub executions: u64,
    /// How many steps they committed.
    pub steps: u64,
    /// How much virtual time went by.
    pub simulated: Duration,
    /// How often each kind of fault happened.
    pub faults: BTreeMap<&'static str, u64>,
    /// How often each outcome was reached.
    pub outcomes: BTreeMap<&'static str, u64>,
}

impl Totals {
    fn add(&mut self, other: &Self) {
        self.executions += other.executions;
        self.steps += other.steps;
        self.simulated += other.simulated;
        for (sums, counts) in [(&mut self.faults, &other.faults), (&mut self.outcomes, &other.outcomes)] {
            for (name, count) in counts {
                *sums.entry(name).or_default() += count;
            }
        }
    }
}

/// The result of one seed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct History {
    /// The first claim that it refutes. It ends there.
    pub flaw: Option<Flaw>,
    /// What happened, in numbers.
    pub totals: Totals,
    /// What happened, a line each, if it was traced.
    pub trace: Vec<String>,
}

/// The result of many seeds.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The smallest seed that refutes a claim.
    pub failure: Option<(u64, Flaw)>,
    /// How many histories were judged.
    pub runs: u64,
    /// What happened in them.
    pub totals: Totals,
    /// How long it took.
    pub elapsed: Duration,
}

impl Report {
    /// The outcomes that some history should have had, and none had.
    #[must_use]
    pub fn never_happened(&self) -> Vec<&'static str> {
        SOMETIMES.into_iter().filter(|outcome| !self.totals.outcomes.contains_key(outcome)).collect()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some((seed, flaw)) = &self.failure {
            writeln!(formatter, "seed {seed} fails: {flaw}")?;
        }
        let Totals { executions, steps, simulated, faults, .. } = &self.totals;
        let kinds: Vec<_> = faults.iter().map(|(name, count)| format!("{count} {name}")).collect();
        write!(
            formatter,
            "{} runs, {executions} executions, {steps} steps, {:.1} h simulated, {} faults ({}), {:.1} s",
            self.runs,
            simulated.as_secs_f64() / 3600.0,
            faults.values().sum::<u64>(),
            kinds.join(", "),
            self.elapsed.as_secs_f64(),
        )
    }
}

/// Many seeds.
pub struct Seeds<'a> {
    /// Which ones.
    pub range: Range<u64>,
    /// How to run each.
    pub settings: Settings,
    /// How many run at once.
    pub threads: usize,
    /// After this time, no further seed begins.
    pub time_max: Duration,
    /// Is called after each seed.
    pub progress: &'a (dyn Fn() + Sync),
}

impl Seeds<'_> {
    /// Runs the seeds up to the smallest one that fails, however many threads there are.
    #[must_use]
    pub fn run(&self) -> Report {
        let begun = Instant::now();
        let report = Mutex::new(Report::default());
        let seeds = simulate::Seeds::new(self.range.clone()).threads(self.threads).time_max(self.time_max);
        seeds.first_failing(&|seed| {
            let history = run(seed, self.settings);
            (self.progress)();
            let mut report = lock(&report);
            report.runs += 1;
            report.totals.add(&history.totals);
            let Some(flaw) = history.flaw else { return false };
            if report.failure.as_ref().is_none_or(|(other, _)| seed < *other) {
                report.failure = Some((seed, flaw));
            }
            true
        });
        Report { elapsed: begun.elapsed(), ..lock(&report).clone() }
    }
}

/// Runs one seed on this thread, which must not be one of a tokio runtime.
#[must_use]
pub fn run(seed: u64, settings: Settings) -> History {
    let _time = VirtualTime::begin();
    // The warnings of simulated nodes would read like those of real ones.
    let _silence = tracing::subscriber::set_default(tracing::subscriber::NoSubscriber::new());
    let world = Arc::new(World::new(seed, settings));
    let panic = scheduler::run(live(Arc::clone(&world)), || world.state().log.flaw.is_some());
    world.finish(panic)
}

/// One history from its beginning to its end.
async fn live(world: Arc<World>) {
    for index in 0..node::NODE_COUNT {
        world.start_node(index);
    }
    people::create_machines(&world).await;
    calls::start_workers(&world);
    tokio::spawn(timers::watch(Arc::clone(&world)));
    tokio::spawn(people::attend_to_parked(Arc::clone(&world)));
    tokio::join!(
        faults::inflict(&world),
        people::use_workflows(&world),
        timers::probe(&world),
        growth::add_shards(&world),
        lists::browse(&world),
        workers::keep_busy(&world),
        progress::start(&world),
        connect(&world)
    );
    progress::attend_to_stuck(&world).await;
    let limit = world.elapsed() + ENDING_TIME_MAX;
    let is_unfinished = || {
        let state = world.state();
        state.judge.unfinished().is_some() || state.messages.unfinished().is_some()
    };
    // A late request may start an execution after all others have ended.
    for pause in [AFTERMATH, Duration::ZERO] {
        while is_unfinished() && world.elapsed() < limit {
            sleep(LOOK_INTERVAL).await;
        }
        sleep(pause).await;
    }
    let operations = people::unfinished_operations(&world).await;
    world.state().judge_rest(&operations);
    // A schedule may have ticked while the operations were read.
    while world.state().messages.unfinished().is_some() && world.elapsed() < limit {
        sleep(LOOK_INTERVAL).await;
    }
    let mut state = world.state();
    if let Some((claim, reason)) = state.messages.unfinished() {
        state.log.refute(claim, reason);
    }
}

async fn connect(world: &Arc<World>) {
    if world.state().is_connected {
        let letters = async {
            if world.state().has_code {
                tokio::join!(code::send_letters(world), code::start_wide(world));
            }
        };
        tokio::join!(limits::crowd(world), messages::signal(world), messages::trigger(world), letters);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
