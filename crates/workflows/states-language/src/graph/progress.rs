//! What an execution has done in its graph: how each state has fared, and which transitions were taken.
//!
//! A state within a `Map` is counted once for each iteration, by its last visit there. So a task that failed for one item is not hidden by
//! those that succeeded, and a loop shows its last round. What a `Map` did before it was retried or entered again is not counted.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::iter::successors;

use super::Mark;
use super::visit::{Purpose, Visit, indexes, scopes};
use crate::definition::{CODE_STATE, Definition};

/// The visits of an execution.
pub struct Progress<'d> {
    definition: &'d Definition,
    containers: BTreeMap<&'d str, &'d str>,
    visits: Vec<Visit<'d>>,
    /// For each visit: whether it is in the last attempt of the last visit of each fork around it.
    is_recent: Vec<bool>,
    /// For each visit: whether it is the last one of its state in its branch.
    is_last: Vec<bool>,
    /// The only iteration that counts, of each of these `Map` states.
    chosen: BTreeMap<&'d str, u64>,
}

/// A way from one state to another. `None` is the start or the end of the execution.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Transition<'d> {
    /// Where it begins.
    pub from: Option<&'d str>,
    /// Where it leads.
    pub to: Option<&'d str>,
    /// Whether it is that of a catcher.
    pub is_error: bool,
}

/// An iteration of a `Map`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Iteration<'d> {
    /// The `Map` state.
    pub map: &'d str,
    /// Its index, after those of the iterations around it.
    pub indexes: Vec<u64>,
}

impl<'d> Progress<'d> {
    pub(super) fn new(
        definition: &'d Definition,
        containers: BTreeMap<&'d str, &'d str>,
        visits: Vec<Visit<'d>>,
    ) -> Self {
        let key = |visit: &Visit<'d>| (visit.state, visit.scope, visit.purpose == Purpose::Work);
        let last: BTreeMap<_, _> = visits.iter().enumerate().map(|(at, visit)| (key(visit), at)).collect();
        let is_last: Vec<_> = visits.iter().enumerate().map(|(at, visit)| last[&key(visit)] == at).collect();
        let is_recent = (0..visits.len())
            .map(|at| scopes(&visits, at).all(|it| is_last[it.fork] && visits[it.fork].attempts == it.attempt))
            .collect();
        Self { definition, containers, visits, is_recent, is_last, chosen: BTreeMap::new() }
    }

    /// Leaves out the other iterations of a `Map`, and of those around it for which `indexes` has one. Returns `false` if there is no
    /// such `Map`, or if it has fewer around it.
    pub fn narrow(&mut self, map: &str, indexes: &[u64]) -> bool {
        let is_map = |name: &&str| self.definition.states[*name].type_name == "Map";
        let own = self.definition.states.get_key_value(map).map(|(name, _)| name.as_str()).filter(is_map);
        let maps = successors(own, |name| self.containers.get(name).copied()).filter(is_map);
        self.chosen = maps.zip(indexes.iter().rev().copied()).collect();
        self.chosen.len() == indexes.len()
    }

    /// How often each state has each mark. The first mark of a state stands for all.
    pub fn counts(&self) -> BTreeMap<&'d str, BTreeMap<Mark, u64>> {
        let mut all = BTreeMap::<_, BTreeMap<_, u64>>::new();
        for (at, visit) in self.shown() {
            let mark = match (visit.purpose, visit.mark) {
                (Purpose::Work, mark) if self.is_recent[at] && self.is_last[at] => mark,
                (Purpose::Work, _) => continue,
                (_, Mark::Active) => Mark::Active,
                (Purpose::Compensation | Purpose::Skip, Mark::Succeeded) => Mark::Compensated,
                (_, Mark::Failed) if at + 1 == self.visits.len() => Mark::Parked,
                _ => continue, // a later visit has taken its place
            };
            let counts = all.entry(visit.state).or_default();
            *counts.entry(mark).or_default() += 1;
            if visit.purpose != Purpose::Work {
                take_one_that_ended(counts);
            }
        }
        all
    }

    /// The mark that stands for each state that was visited.
    pub fn marks(&self) -> BTreeMap<String, Mark> {
        self.counts().into_iter().filter_map(|(state, counts)| Some((state.into(), *counts.keys().next()?))).collect()
    }

    /// How often each transition was taken. The history does not say which rule of a `Choice` led to a state, if several do.
    pub fn taken(&self) -> BTreeMap<Transition<'d>, u64> {
        let mut taken = BTreeMap::new();
        let mut count = |from, to, is_error| *taken.entry(Transition { from, to, is_error }).or_default() += 1;
        for (at, visit) in self.shown().filter(|(at, visit)| self.is_recent[*at] && visit.purpose == Purpose::Work) {
            match visit.predecessor.map(|predecessor| &self.visits[predecessor]) {
                Some(before) => count(Some(before.state), Some(visit.state), before.mark == Mark::Failed),
                None if at == 0 => count(None, Some(visit.state), false),
                None if self.definition.states[visit.state].type_name != CODE_STATE
                    && self.definition.build().is_some() =>
                {
                    count(Some(CODE_STATE), Some(visit.state), false);
                }
                None => {} // the first state of a branch has no arrow
            }
            let state = &self.definition.states[visit.state];
            if visit.mark == Mark::Succeeded && state.next.is_none() && state.type_name != "Choice" {
                count(Some(visit.state), None, false);
            }
        }
        taken
    }

    /// How each iteration has fared, whichever one is chosen. One that has caught its error has succeeded.
    pub fn iterations(&self) -> BTreeMap<Iteration<'d>, Mark> {
        let mut iterations = BTreeMap::new();
        for (at, visit) in self.visits.iter().enumerate().filter(|(at, _)| self.is_recent[*at]) {
            if let Some(iteration) = visit.scope.and_then(|scope| scope.index).and_then(|_| self.iteration_of(at)) {
                let mark = if visit.has_exited { Mark::Succeeded } else { visit.mark };
                iterations.insert(iteration, mark);
            }
        }
        iterations
    }

    /// All visits of a state in the order in which they began, each with the innermost iteration that it is in.
    pub fn visits_of(&self, state: &str) -> impl Iterator<Item = (&Visit<'d>, Option<Iteration<'d>>)> {
        self.shown().filter(move |(_, visit)| visit.state == state).map(|(at, visit)| (visit, self.iteration_of(at)))
    }

    fn iteration_of(&self, at: usize) -> Option<Iteration<'d>> {
        let scope = scopes(&self.visits, at).find(|scope| scope.index.is_some())?;
        Some(Iteration { map: self.visits[scope.fork].state, indexes: indexes(&self.visits, at) })
    }

    /// The visits that are in no other iteration than the chosen ones. The history does not say for which iteration a state is undone.
    fn shown(&self) -> impl Iterator<Item = (usize, &Visit<'d>)> {
        self.visits.iter().enumerate().filter(|(at, visit)| match visit.purpose {
            Purpose::Work => scopes(&self.visits, *at).all(|scope| {
                self.chosen.get(self.visits[scope.fork].state).is_none_or(|index| scope.index == Some(*index))
            }),
            _ => successors(Some(visit.state), |name| self.containers.get(name).copied())
                .all(|name| !self.chosen.contains_key(name)),
        })
    }
}

/// A state that is being undone is counted as that, and not also as what it was before.
fn take_one_that_ended(counts: &mut BTreeMap<Mark, u64>) {
    let ended = [Mark::Succeeded, Mark::Aborted].into_iter().find(|mark| counts.contains_key(mark));
    let Some(mark) = ended else { return };
    let count = counts.remove(&mark).unwrap_or_default();
    if count > 1 {
        counts.insert(mark, count - 1);
    }
}
