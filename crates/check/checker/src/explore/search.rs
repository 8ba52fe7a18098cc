//! The search: take a block of states, expand them, keep the new ones.
//!
//! 1. A claim is checked when its state is expanded, once for each state, in the order of numbers. Breadth first, that
//!    is the order of distance, so the first state that refutes a claim is nearest.
//! 2. While a block is expanded, by several threads, what was visited is only read. It is changed between blocks, in
//!    the order of the block. So nothing depends on the threads.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use hashbrown::HashSet;

use super::graph::{Visited, first_dead_end};
use super::local::StepCache;
use super::moves::{Move, Stepper};
use super::state::{State, history_of};
use super::{Explorable, Exploration, Explorer, Progress, Verdict, replay};
use crate::cast::{Claim, Judged, ReadSet};
use crate::fingerprint::PlainHash;

/// How many states are expanded between two joins. Small when going deep, so that few states wait.
const BLOCK_LEN_MAX: usize = 8192;
const BLOCK_LEN_DEPTH_FIRST: usize = 64;
/// The most entries in the cache of one claim. A full cache is cleared.
const CHECKED_LEN_MAX: usize = 1 << 21;
const PROGRESS_EVERY: Duration = Duration::from_millis(100);

struct Waiting<P: Explorable> {
    number: u32,
    depth: u32,
    state: State<P>,
}

/// A state that a move leads to, and that was not visited before this block.
struct Successor<P: Explorable> {
    from: u32,
    depth: u32,
    /// Which of the moves of `from` it is, counted from 0; each way to choose counts as one.
    made: u32,
    is_fault: bool,
    print: u128,
    /// `None` if the same worker has found this state before.
    state: Option<State<P>>,
}

/// The result of expanding some states.
struct Expansion<P: Explorable> {
    found: Vec<Successor<P>>,
    transitions: u64,
    /// The moves between visited states that are not faults, if edges are kept.
    edges: Vec<(u32, u32)>,
    /// The first state that refutes a claim, and which claim.
    refuted: Option<(u32, usize, Judged)>,
    /// Which `sometimes` claims were true. `good` has the states in which `possible` claims were true.
    seen: Vec<bool>,
    good: Vec<(usize, u32)>,
}

/// What a thread keeps from block to block.
struct Worker<P: Explorable> {
    cache: StepCache<P>,
    /// Fingerprints of histories that passed their checks.
    histories: HashSet<u128, PlainHash>,
    /// Fingerprints of durable states whose compaction is faithful.
    compacted: HashSet<u128, PlainHash>,
    /// The cache of each claim.
    checked: Vec<ClaimCache>,
}

/// The states in which one claim held. A claim gives the same result in all states that agree in the parts that it reads.
#[derive(Default)]
struct ClaimCache {
    /// All parts that the claim has ever read.
    read_set: ReadSet,
    /// For each state in which the claim held, the sum of the fingerprints of those parts.
    fine: HashSet<u128, PlainHash>,
}

impl ClaimCache {
    fn key<P: Explorable>(&self, state: &State<P>) -> u128 {
        let mut key = if self.read_set.script { state.script.print } else { 0 };
        let mut left = self.read_set.processes;
        while left != 0 {
            key = key.wrapping_add(state.actors[left.trailing_zeros() as usize].print);
            left &= left - 1;
        }
        key
    }

    fn is_known<P: Explorable>(&self, state: &State<P>) -> bool {
        !self.fine.is_empty() && self.fine.contains(&self.key(state))
    }

    /// Records that the claim holds in `state`, and which parts it read.
    fn remember<P: Explorable>(&mut self, state: &State<P>, read_set: ReadSet) {
        let all = self.read_set.and(read_set);
        if all != self.read_set || self.fine.len() >= CHECKED_LEN_MAX {
            self.read_set = all;
            self.fine.clear();
        }
        if !all.rest {
            self.fine.insert(self.key(state));
        }
    }
}

pub(super) fn run<P: Explorable>(mut explorer: Explorer<'_, P>) -> Exploration {
    let begun = Instant::now();
    let cast = explorer.cast;
    let stepper = Stepper::new(cast, &explorer.faults, explorer.clocks.as_ref(), explorer.mutation);
    let mut progress = explorer.progress.take();
    let mut told = begun;
    let keeps_edges = cast.properties.iter().any(|property| matches!(property.claim, Claim::Possible(_)));
    let mut workers: Vec<Worker<P>> = (0..explorer.threads)
        .map(|_| Worker {
            cache: StepCache::new(),
            histories: HashSet::default(),
            compacted: HashSet::default(),
            checked: cast.properties.iter().map(|_| ClaimCache::default()).collect(),
        })
        .collect();

    let mut visited = Visited::new();
    let mut waiting: VecDeque<Waiting<P>> = VecDeque::new();
    let mut initial_numbers = Vec::new();
    for state in initial_states(&stepper, &mut workers[0].cache) {
        let (number, is_new) = visited.find_or_add(state.print, None, 0);
        if is_new {
            waiting.push_back(Waiting { number, depth: 0, state });
        }
        initial_numbers.push(number);
    }

    let (mut transitions, mut depth) = (0_u64, 0_u32);
    let mut edges: Vec<(u32, u32)> = Vec::new();
    let mut good: Vec<Vec<u32>> = vec![Vec::new(); cast.properties.len()];
    let mut seen = vec![false; cast.properties.len()];
    let finish = |verdict: Verdict, visited: &Visited, bad: Option<u32>| {
        let trace = bad.map(|number| replay::trace(&stepper, visited, &initial_numbers, number)).unwrap_or_default();
        Exploration { verdict, trace, states: visited.len() as u64, elapsed: begun.elapsed() }
    };

    while !waiting.is_empty() {
        if visited.len() as u64 >= explorer.states_max || begun.elapsed() >= explorer.time_max {
            return finish(Verdict::Unfinished { states: visited.len() as u64, depth }, &visited, None);
        }
        let block: Vec<Waiting<P>> = if explorer.depth_first {
            let from = waiting.len().saturating_sub(BLOCK_LEN_DEPTH_FIRST);
            waiting.drain(from..).collect()
        } else {
            let until = waiting.len().min(BLOCK_LEN_MAX);
            waiting.drain(..until).collect()
        };
        let shared = SharedSearch { stepper: &stepper, visited: &visited, seen: &seen, keeps_edges };
        for expanded in expand_block(&shared, block, &mut workers) {
            if let Some((number, property, judged)) = expanded.refuted {
                let steps = visited.path(number).1.len() as u32;
                let property = match cast.properties.get(property) {
                    Some(property) => property.broken(judged),
                    None => "compaction is faithful".to_owned(),
                };
                return finish(Verdict::Refuted { property, steps }, &visited, Some(number));
            }
            for (at, it) in expanded.seen.iter().enumerate() {
                seen[at] |= it;
            }
            for (at, number) in expanded.good {
                good[at].push(number);
            }
            transitions += expanded.transitions;
            edges.extend(expanded.edges);
            for found in expanded.found {
                let (number, is_new) = visited.find_or_add(found.print, Some(found.from), found.made);
                if is_new {
                    depth = depth.max(found.depth);
                    let state = found.state.expect("what a worker finds once more, it found with its state before");
                    waiting.push_back(Waiting { number, depth: found.depth, state });
                }
                if keeps_edges && !found.is_fault {
                    edges.push((found.from, number));
                }
            }
        }
        if let Some(progress) = &mut progress
            && told.elapsed() >= PROGRESS_EVERY
        {
            told = Instant::now();
            progress(Progress { states: visited.len() as u64, frontier: waiting.len() as u64, depth });
        }
    }

    for (at, property) in cast.properties.iter().enumerate() {
        let property_name = || property.name.clone();
        match property.claim {
            Claim::Sometimes(_) if !seen[at] => {
                let verdict = Verdict::NeverHappens { property: property_name(), states: visited.len() as u64 };
                return finish(verdict, &visited, None);
            }
            Claim::Possible(_) => {
                if let Some(number) = first_dead_end(visited.len(), &edges, &good[at]) {
                    let steps = visited.path(number).1.len() as u32;
                    let verdict = Verdict::Refuted { property: property_name(), steps };
                    return finish(verdict, &visited, Some(number));
                }
            }
            _ => {}
        }
    }
    finish(Verdict::Holds { states: visited.len() as u64, transitions, depth }, &visited, None)
}

/// The states after all processes have started in order: one for each sequence of choices.
pub(super) fn initial_states<P: Explorable>(stepper: &Stepper<'_, P>, cache: &mut StepCache<P>) -> Vec<State<P>> {
    let mut states = stepper.unstarted();
    for actor in 0..stepper.cast.seats.len() {
        let mut started = Vec::new();
        for state in &states {
            stepper.changes(state, Move::Start { actor }, cache, |change| started.push(stepper.apply(state, change)));
        }
        states = started;
    }
    states
}

/// What all workers read while a block is expanded.
struct SharedSearch<'a, P: Explorable> {
    stepper: &'a Stepper<'a, P>,
    visited: &'a Visited,
    /// Which `sometimes` claims have been true already.
    seen: &'a [bool],
    keeps_edges: bool,
}

fn expand_block<P: Explorable>(
    shared: &SharedSearch<'_, P>,
    mut block: Vec<Waiting<P>>,
    workers: &mut [Worker<P>],
) -> Vec<Expansion<P>> {
    if workers.len() == 1 || block.len() < workers.len() * 16 {
        return vec![expand(shared, block, &mut workers[0])];
    }
    // Cut off from the end, so that each worker owns its part, and frees it.
    let mut parts: Vec<Vec<Waiting<P>>> =
        (0..workers.len()).rev().map(|at| block.split_off(block.len() * at / (at + 1))).collect();
    parts.reverse();
    std::thread::scope(|scope| {
        let handles: Vec<_> =
            parts.into_iter().zip(workers).map(|(part, worker)| scope.spawn(|| expand(shared, part, worker))).collect();
        handles
            .into_iter()
            .map(|handle| match handle.join() {
                Ok(expanded) => expanded,
                // A process or a claim panicked: that is the test's own failure, passed on.
                Err(panic) => std::panic::resume_unwind(panic),
            })
            .collect()
    })
}

fn expand<P: Explorable>(shared: &SharedSearch<'_, P>, block: Vec<Waiting<P>>, worker: &mut Worker<P>) -> Expansion<P> {
    let mut expanded = Expansion {
        found: Vec::with_capacity(block.len() * 2),
        transitions: 0,
        edges: Vec::new(),
        refuted: None,
        seen: shared.seen.to_vec(),
        good: Vec::new(),
    };
    let mut moves: Vec<Move<P::Timer>> = Vec::new();
    // States that this block found already need not be kept twice.
    let mut here: HashSet<u128, PlainHash> = HashSet::default();
    for waiting in block {
        shared.stepper.moves(&waiting.state, &mut moves);
        let at_rest = moves.iter().all(Move::is_fault);
        if let Some((property, judged)) = claims(shared.stepper, &waiting, at_rest, worker, &mut expanded) {
            expanded.refuted = Some((waiting.number, property, judged));
            return expanded;
        }
        let mut ordinal = 0;
        for &made in &moves {
            let is_fault = made.is_fault();
            shared.stepper.changes(&waiting.state, made, &mut worker.cache, |change| {
                let print = change.print;
                match shared.visited.find(print) {
                    Some(number) if shared.keeps_edges && !is_fault => expanded.edges.push((waiting.number, number)),
                    Some(_) => {}
                    None => {
                        let state = here.insert(print).then(|| shared.stepper.apply(&waiting.state, change));
                        let (from, depth) = (waiting.number, waiting.depth + 1);
                        expanded.found.push(Successor { from, depth, made: ordinal, is_fault, print, state });
                    }
                }
                ordinal += 1;
            });
        }
        expanded.transitions += u64::from(ordinal);
    }
    expanded
}

/// Checks all claims in one state. Returns the number and the result of the first claim that fails.
fn claims<P: Explorable>(
    stepper: &Stepper<'_, P>,
    waiting: &Waiting<P>,
    at_rest: bool,
    worker: &mut Worker<P>,
    expanded: &mut Expansion<P>,
) -> Option<(usize, Judged)> {
    let (state, cast) = (&waiting.state, stepper.cast);
    if let Some(faithful) = cast.faithful {
        for (seat, actor) in state.actors.iter().enumerate() {
            // The state does not record after which disk loss the process began, so try each.
            let mut began = (0..=stepper.faults.disk_losses).map(|losses| cast.begins(seat, losses.into()));
            if worker.compacted.insert(actor.durable_print) && !began.any(|began| faithful(&began, &actor.durable)) {
                return Some((cast.properties.len(), Judged::Fails));
            }
        }
    }
    let new_history = worker.histories.insert(state.script.print);
    stepper.view(state, |view| {
        for (at, property) in cast.properties.iter().enumerate() {
            let fine = match &property.claim {
                Claim::Always(check) => {
                    let checked = &mut worker.checked[at];
                    checked.is_known(state) || {
                        view.take_read_set();
                        let fine = check(view);
                        if fine {
                            checked.remember(state, view.take_read_set());
                        }
                        fine
                    }
                }
                Claim::Finally(check) => !at_rest || check(view),
                Claim::StepsUntil(check) => !at_rest || check(view),
                Claim::Sometimes(check) => {
                    expanded.seen[at] = expanded.seen[at] || check(view);
                    true
                }
                Claim::Possible(check) => {
                    if check(view) {
                        expanded.good.push((at, waiting.number));
                    }
                    true
                }
                Claim::History(check) if new_history => match check(&history_of(cast, state)) {
                    Judged::Holds => true,
                    judged => return Some((at, judged)),
                },
                Claim::History(_) => true,
            };
            if !fine {
                return Some((at, Judged::Fails));
            }
        }
        None
    })
}
