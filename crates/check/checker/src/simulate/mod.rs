//! The simulator: long runs of a whole cluster in virtual time, in which one seed decides everything.
//!
//! | what a seed draws | |
//! |---|---|
//! | network | loss, copies, damaged frames, delays that reorder, partitions around any set of nodes, one way or both |
//! | processes | crashes at any point, restarts, pauses |
//! | disks | unsynced writes lost from any point on, the last record torn, a sync that fails, slow syncs, snapshots |
//! | clocks | rates that differ |
//! | gray failures, if asked for | links that are cut one way, flap, lose large packets or are thin; disks that fill or hang; planned stops |
//! | sites, if asked for | long round trips, slow disks and dead nodes that outlast the faults |
//!
//! After the faults everything is healed, and then all that was asked must be answered in bounded time. A run that fails
//! prints its seed, and the same seed fails in the same way: the run is repeated to write down its trace.
//!
//! ```ignore
//! let report = simulate(|draw| cast(draw), &Seeds::new(0..1000));
//! assert!(report.failure.is_none(), "{report}");
//! ```

mod clock;
mod disk;
mod draw;
mod gray;
mod hosted;
mod network;
mod plan;
mod site;
mod world;

use std::any::Any;
use std::fmt;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

pub use clock::Drift;
pub use draw::Draw;
pub use gray::{Ailment, Course};
use hosted::Hosted;
pub use network::{Flaw, Links};
pub use plan::{Fault, Plan, Severity};
use quorate_model::Wire;
pub use site::{Geography, Site};
use world::World;

use crate::cast::{Cast, Castable, Claim, Outline};
use crate::trace::Trace;

/// A process that can be simulated: its messages and records go over the wire and to disk as bytes.
/// [`simulated!`](crate::simulated) implements it, and so says where its steps are compiled, as
/// [`Explorable`](crate::Explorable) does for the explorer.
pub trait Simulated: Castable<Message: Wire, Record: Wire> + Clone {
    /// Runs [`run_here`].
    fn run(cast: &Cast<Self>, plan: &Plan, bounds: &Bounds, seed: u64, traced: bool) -> Simulation;
}

/// A cast of any type of process.
pub trait AnyCast {
    /// See [`Cast::outline`].
    fn outline(&self) -> &Outline;

    /// See [`run`].
    fn run(&self, plan: &Plan, bounds: &Bounds, seed: u64, traced: bool) -> Simulation;
}

impl<P: Simulated> AnyCast for Cast<P> {
    fn outline(&self) -> &Outline {
        &self.outline
    }

    fn run(&self, plan: &Plan, bounds: &Bounds, seed: u64, traced: bool) -> Simulation {
        P::run(self, plan, bounds, seed, traced)
    }
}

/// Makes the cast of a run, and may draw from its seed.
pub type Make<'a> = dyn Fn(&mut Draw) -> Box<dyn AnyCast> + Sync + 'a;

/// Declares types of processes [`Simulated`](crate::simulate::Simulated).
#[macro_export]
macro_rules! simulated {
    ($($process:ty),+ $(,)?) => {
        $(impl $crate::simulate::Simulated for $process {
            fn run(
                cast: &$crate::Cast<Self>,
                plan: &$crate::simulate::Plan,
                bounds: &$crate::simulate::Bounds,
                seed: u64,
                traced: bool,
            ) -> $crate::simulate::Simulation {
                $crate::simulate::run_here(cast, plan, bounds, seed, traced)
            }
        })+
    };
}

/// The limits that a run must keep.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Bounds {
    /// How long after everything is healed all must be answered.
    pub answers_within: Duration,
    /// How long after the last answer everything has come to rest.
    pub settles_for: Duration,
    /// The longest probation of the protocol. A run that has not come to rest by then goes on for this long, once.
    pub probation_max: Duration,
    /// Claims about every state are checked each so many events.
    pub check_every: u64,
    /// The run stops after so many events, and only the claims about each state and about its history are judged.
    pub stops_after: u64,
    /// A run in which more happens than this is taken to have no end, which is a failure.
    pub events_max: u64,
}

impl Default for Bounds {
    fn default() -> Self {
        Self {
            answers_within: Duration::from_secs(60),
            settles_for: Duration::from_secs(5),
            probation_max: Duration::ZERO,
            check_every: 16,
            stops_after: u64::MAX,
            events_max: 1_000_000,
        }
    }
}

/// Which seeds to run, and how.
#[derive(Clone, Debug)]
pub struct Seeds {
    range: Range<u64>,
    threads: usize,
    time_max: Duration,
    severity: Severity,
    /// The limits of each run.
    pub bounds: Bounds,
}

impl Seeds {
    /// These seeds, with one thread.
    #[must_use]
    pub fn new(range: Range<u64>) -> Self {
        let (severity, bounds) = (Severity::default(), Bounds::default());
        Self { range, threads: 1, time_max: Duration::MAX, severity, bounds }
    }

    /// With so many threads. Changes nothing but the time it takes.
    #[must_use]
    pub fn threads(self, threads: usize) -> Self {
        Self { threads: threads.max(1), ..self }
    }

    /// Begins no seed after so long.
    #[must_use]
    pub fn time_max(self, time_max: Duration) -> Self {
        Self { time_max, ..self }
    }

    /// Sets the severity of faults.
    #[must_use]
    pub fn severity(self, severity: Severity) -> Self {
        Self { severity, ..self }
    }

    /// Sets the limits of each run.
    #[must_use]
    pub fn bounds(self, bounds: Bounds) -> Self {
        Self { bounds, ..self }
    }

    /// Calls `fails` for the seeds, up to the smallest one for which it is true, however many threads there are. Returns that seed.
    pub fn first_failing(&self, fails: &(dyn Fn(u64) -> bool + Sync)) -> Option<u64> {
        let begun = Instant::now();
        let next = AtomicU64::new(self.range.start);
        let until = AtomicU64::new(self.range.end);
        let work = || {
            while begun.elapsed() < self.time_max {
                let seed = next.fetch_add(1, Ordering::Relaxed);
                if seed >= until.load(Ordering::Relaxed) {
                    break;
                }
                if fails(seed) {
                    // Smaller seeds are still run by the other threads; greater ones are not begun.
                    until.fetch_min(seed, Ordering::Relaxed);
                }
            }
        };
        std::thread::scope(|scope| {
            for _ in 1..self.threads {
                scope.spawn(work);
            }
            work();
        });
        Some(until.into_inner()).filter(|seed| *seed < self.range.end)
    }
}

/// How many faults of each kind happened.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FaultCounts {
    /// Messages lost on a link.
    pub lost: u64,
    /// Messages stopped by a partition.
    pub walled: u64,
    /// Messages that arrived twice.
    pub copied: u64,
    /// Damaged frames that were refused.
    pub damaged: u64,
    /// Crashes of a node, without those of failed syncs.
    pub crashes: u64,
    /// Logs that ended in a part of a record.
    pub torn: u64,
    /// Syncs that failed.
    pub failed_syncs: u64,
    /// Pauses of a node.
    pub pauses: u64,
    /// Partitions that began.
    pub partitions: u64,
    /// Disks that turned slow.
    pub slow_disks: u64,
    /// Disks that were lost.
    pub lost_disks: u64,
}

impl FaultCounts {
    fn add(&mut self, other: &Self) {
        self.lost += other.lost;
        self.walled += other.walled;
        self.copied += other.copied;
        self.damaged += other.damaged;
        self.crashes += other.crashes;
        self.torn += other.torn;
        self.failed_syncs += other.failed_syncs;
        self.pauses += other.pauses;
        self.partitions += other.partitions;
        self.slow_disks += other.slow_disks;
        self.lost_disks += other.lost_disks;
    }

    /// All of them together.
    #[must_use]
    pub fn total(&self) -> u64 {
        let messages = self.lost + self.walled + self.copied + self.damaged;
        let nodes = self.crashes + self.pauses + self.partitions;
        messages + nodes + self.torn + self.failed_syncs + self.slow_disks + self.lost_disks
    }
}

impl fmt::Display for FaultCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { lost, walled, copied, damaged, crashes, torn, failed_syncs, pauses, partitions, .. } = self;
        write!(f, "{lost} lost, {walled} stopped by partitions, {copied} duplicated, {damaged} damaged, ")?;
        write!(f, "{crashes} crashes, {torn} torn, {failed_syncs} failed syncs, {pauses} pauses, ")?;
        write!(f, "{partitions} partitions, {} slow disks, {} lost disks", self.slow_disks, self.lost_disks)
    }
}

/// The result of one run.
#[derive(Clone, Debug)]
pub struct Simulation {
    /// The claim that does not hold, if one does not, or how a traced run panicked.
    pub failure: Option<String>,
    /// The number of events.
    pub events: u64,
    /// How much virtual time went by.
    pub simulated: Duration,
    /// How many operations were asked.
    pub operations: u64,
    /// The longest that anyone waited for an answer that came.
    pub longest_wait: Duration,
    /// The faults.
    pub counts: FaultCounts,
    /// A fingerprint of all that happened, in its order.
    pub print: u128,
    /// All events, if the run was traced.
    pub trace: Trace,
    pub(crate) seen: Vec<bool>,
    has_panicked: bool,
}

/// A seed whose run failed.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The seed.
    pub seed: u64,
    /// The claim that does not hold, or how the run panicked.
    pub property: String,
    /// The plan of the run.
    pub plan: Plan,
    /// All that happened, up to the panic if there was one.
    pub trace: Trace,
}

/// The result of many runs.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The failing run with the smallest seed.
    pub failure: Option<Failure>,
    /// Things that were claimed to happen sometimes and happened in no run.
    pub never_happened: Vec<String>,
    /// How many runs, each with a history that was judged.
    pub runs: u64,
    /// The number of events.
    pub events: u64,
    /// How much virtual time went by.
    pub simulated: Duration,
    /// How many operations were asked.
    pub operations: u64,
    /// The faults.
    pub counts: FaultCounts,
    /// How long it took.
    pub elapsed: Duration,
}

impl Report {
    /// Whether no run failed and everything that should happen sometimes did.
    #[must_use]
    pub fn holds(&self) -> bool {
        self.failure.is_none() && self.never_happened.is_empty()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(failure) = &self.failure {
            writeln!(f, "seed {} fails: {}", failure.seed, failure.property)?;
        }
        for name in &self.never_happened {
            writeln!(f, "never happens: {name}")?;
        }
        let seconds = self.elapsed.as_secs_f64().max(1e-9);
        write!(
            f,
            "{} runs, {} operations, {} events, {:.1} h simulated, {} faults ({}), {seconds:.1} s ({:.0} events/s)",
            self.runs,
            self.operations,
            self.events,
            self.simulated.as_secs_f64() / 3600.0,
            self.counts.total(),
            self.counts,
            self.events as f64 / seconds
        )
    }
}

/// Runs one cast with one plan and one seed.
#[must_use]
pub fn run<P: Simulated>(cast: &Cast<P>, plan: &Plan, bounds: &Bounds, seed: u64, traced: bool) -> Simulation {
    P::run(cast, plan, bounds, seed, traced)
}

/// What [`Simulated::run`] runs.
#[must_use]
pub fn run_here<P: Simulated>(cast: &Cast<P>, plan: &Plan, bounds: &Bounds, seed: u64, traced: bool) -> Simulation {
    World::new(&cast.outline, &|index| Box::new(Hosted::new(cast, index)), plan, bounds, seed, traced).run()
}

/// Runs the seed again as [`simulate`] does, and returns the result.
#[must_use]
pub fn run_seed(make: &Make<'_>, seeds: &Seeds, seed: u64, traced: bool) -> Simulation {
    let (cast, plan) = drawn(make, seeds, seed);
    cast.run(&plan, &seeds.bounds, seed, traced)
}

/// Runs a seed with its trace. If the run breaks a claim or panics, the trace ends with the event that does.
///
/// A run judges its state only every so many events, and its history only at the end. So this bisects for the shortest part of the run that
/// breaks the same claim. A claim about the end of a run breaks only there.
pub fn run_to_break(make: &Make<'_>, seeds: &Seeds, seed: u64) -> Simulation {
    let (cast, plan) = drawn(make, seeds, seed);
    let whole = cast.run(&plan, &seeds.bounds, seed, true);
    if whole.failure.is_none() || whole.has_panicked {
        return whole;
    }
    let part =
        |events: u64, traced| cast.run(&plan, &Bounds { stops_after: events, ..seeds.bounds.clone() }, seed, traced);
    let (mut holds, mut breaks) = (0, whole.events + 1);
    while breaks - holds > 1 {
        let middle = holds.midpoint(breaks);
        if part(middle, false).failure == whole.failure {
            breaks = middle;
        } else {
            holds = middle;
        }
    }
    if breaks > whole.events { whole } else { part(breaks, true) }
}

/// The cast and the plan of a seed.
fn drawn(make: &Make<'_>, seeds: &Seeds, seed: u64) -> (Box<dyn AnyCast>, Plan) {
    let mut draw = Draw::seeded(seed, 0);
    let cast = make(&mut draw);
    let ask_counts: Vec<usize> = cast.outline().askers.iter().map(|asker| asker.asks.len()).collect();
    let plan = Plan::draw(cast.outline().nodes().len(), &ask_counts, &seeds.severity, &mut draw);
    (cast, plan)
}

/// Runs all seeds. `make` makes the cast of a run, and may draw from its seed. Stops at the first run that fails: the
/// one with the smallest seed, however many threads there are.
pub fn simulate<P: Simulated>(make: impl Fn(&mut Draw) -> Cast<P> + Sync, seeds: &Seeds) -> Report {
    simulate_any(&|draw| Box::new(make(draw)), seeds)
}

pub(crate) fn simulate_any(make: &Make<'_>, seeds: &Seeds) -> Report {
    let begun = Instant::now();
    let sums = Mutex::new((Report::default(), Vec::<bool>::new()));
    let first_failing = seeds.first_failing(&|seed| {
        let Ok(run) = catch_unwind(AssertUnwindSafe(|| run_seed(make, seeds, seed, false))) else { return true };
        let (report, seen) = &mut *sums.lock().expect("a thread that holds the report does not panic");
        report.runs += 1;
        report.events += run.events;
        report.simulated += run.simulated;
        report.operations += run.operations;
        report.counts.add(&run.counts);
        seen.resize(run.seen.len().max(seen.len()), false);
        for (at, it) in run.seen.iter().enumerate() {
            seen[at] |= it;
        }
        run.failure.is_some()
    });
    let (mut report, seen) = sums.into_inner().expect("a thread that holds the report does not panic");
    if let Some(seed) = first_failing {
        report.failure = Some(failure(make, seeds, seed));
    } else if report.runs > 0 {
        let cast = make(&mut Draw::seeded(seeds.range.start, 0));
        for (property, seen) in cast.outline().properties.iter().zip(seen) {
            if property.claim == Claim::Sometimes && !seen {
                report.never_happened.push(property.name.clone());
            }
        }
    }
    report.elapsed = begun.elapsed();
    report
}

/// Runs a failing seed once more, with its trace.
fn failure(make: &Make<'_>, seeds: &Seeds, seed: u64) -> Failure {
    let (cast, plan) = drawn(make, seeds, seed);
    match catch_unwind(AssertUnwindSafe(|| cast.run(&plan, &seeds.bounds, seed, true))) {
        Ok(run) => {
            let property = run.failure.unwrap_or_else(|| "a seed that failed once fails again".to_owned());
            Failure { seed, property, plan, trace: run.trace }
        }
        // A process panicked while it was made, before the first step.
        Err(panic) => Failure { seed, property: panic_text(&*panic), plan, trace: Trace::new() },
    }
}

fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
    format!("panicked: {}", text.unwrap_or("without words"))
}
