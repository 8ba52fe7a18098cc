//! Histories of a protocol that seeds draw, whatever its processes are.

use std::ops::Range;
use std::time::Duration;

use quorate_model::Process;
use quorate_model::trace::Trace;

use crate::cast::Cast;
use crate::simulate::{Bounds, Draw, Report, Seeds, Severity, Simulated, run_seed};

/// What is simulated of a protocol. One seed is one history.
pub struct Simulation {
    /// What the protocol drives here.
    pub machine: &'static str,
    /// The severity of faults in a run.
    pub severity: fn() -> Severity,
    /// The limits of a run.
    pub bounds: fn() -> Bounds,
    /// Draws the cast of a run.
    pub histories: &'static dyn Histories,
}

impl Simulation {
    /// These seeds, with one thread.
    #[must_use]
    pub fn seeds(&self, range: Range<u64>) -> Seeds {
        Seeds::new(range).severity((self.severity)()).bounds((self.bounds)())
    }

    /// Runs these seeds with so many threads, and begins none after so long. Calls `begun` whenever a run begins.
    #[must_use]
    pub fn run(&self, range: Range<u64>, threads: usize, time_max: Duration, begun: &(dyn Fn() + Sync)) -> Report {
        self.histories.simulate(&self.seeds(range).threads(threads).time_max(time_max), begun)
    }

    /// All that happens in the history of a seed.
    #[must_use]
    pub fn trace(&self, seed: u64) -> Trace {
        self.histories.trace(&self.seeds(seed..seed + 1), seed)
    }
}

/// Histories of processes of any type.
pub trait Histories: Sync {
    /// See [`Simulation::run`].
    fn simulate(&self, seeds: &Seeds, begun: &(dyn Fn() + Sync)) -> Report;

    /// See [`Simulation::trace`].
    fn trace(&self, seeds: &Seeds, seed: u64) -> Trace;
}

/// Histories of processes of one type: the cast that a seed draws.
pub(super) struct Drawn<P: Process>(pub fn(&mut Draw) -> Cast<P>);

impl<P: Simulated> Histories for Drawn<P> {
    fn simulate(&self, seeds: &Seeds, begun: &(dyn Fn() + Sync)) -> Report {
        let make = |draw: &mut Draw| {
            begun();
            (self.0)(draw)
        };
        P::simulate(&make, seeds)
    }

    fn trace(&self, seeds: &Seeds, seed: u64) -> Trace {
        run_seed(&self.0, seeds, seed, true).0.trace
    }
}
