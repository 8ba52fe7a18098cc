//! The transitions of a branch as a graph: every state must be reachable, the branch must be able to end, and no step that
//! can be compensated may run after a pivot, because nothing would ever compensate it.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde_json::{Map, Value};

use super::parser::{Location, Parser};
use super::{Kind, State, Task};

type States = BTreeMap<String, State>;

impl State {
    /// The states that may follow this one, also after an error.
    pub fn successors(&self) -> Vec<&str> {
        let mut names: Vec<_> = self.next.iter().collect();
        if let Kind::Choice { rules, default } = &self.kind {
            names.extend(rules.iter().map(|rule| &rule.next).chain(default));
        }
        names.into_iter().chain(self.catchers.iter().map(|catcher| &catcher.next)).map(String::as_str).collect()
    }

    /// The first state of each branch within this state.
    pub fn branches(&self) -> &[String] {
        match &self.kind {
            Kind::Parallel(branches) => branches,
            Kind::Map(map) => core::slice::from_ref(&map.start_at),
            _ => &[],
        }
    }
}

impl Parser<'_> {
    pub(super) fn check_flow(&mut self, start_at: &str, names: &Map<String, Value>, branch: &Location) {
        let states = core::mem::take(&mut self.states);
        let reached = reach(&states, [start_at], State::successors);
        for name in names.keys().filter(|name| !reached.contains(name.as_str())) {
            self.report(
                "MISSING_TRANSITION_TARGET",
                Some(&branch.state(name)),
                &format!("State \"{name}\" is not reachable."),
            );
        }
        let own = || names.keys().filter_map(|name| states.get_key_value(name));
        if !own().any(|(_, state)| state.next.is_none() && !matches!(state.kind, Kind::Choice { .. })) {
            self.report("MISSING_END_STATE", (self.depth > 0).then_some(branch), "Workflow has no terminal state");
        }
        let after_pivots = own().flat_map(|(name, state)| after_pivot(&states, name, state));
        for name in reach(&states, after_pivots, successors_and_branches) {
            if is_task(&states[name], |task| task.compensate.is_some()) {
                let at = if names.contains_key(name) { branch.state(name) } else { branch.clone() };
                let message = format!(
                    "State \"{name}\" has 'Compensate', but can run after a 'Pivot', when nothing is compensated any more"
                );
                self.report("COMPENSATE_AFTER_PIVOT", Some(&at), &message);
            }
        }
        self.states = states;
    }
}

/// The states that can start once a pivot in or within this state has succeeded.
fn after_pivot<'a>(states: &'a States, name: &'a str, state: &'a State) -> Vec<&'a str> {
    if is_task(state, |task| task.is_pivot) {
        return state.next.as_deref().into_iter().collect();
    }
    let has_pivot = |start: &&String| {
        reach(states, [start.as_str()], successors_and_branches)
            .iter()
            .any(|name| is_task(&states[*name], |task| task.is_pivot))
    };
    let with_pivot: Vec<_> = state.branches().iter().filter(has_pivot).collect();
    match with_pivot[..] {
        [] => Vec::new(),
        // The other branches run at the same time.
        [only] if matches!(state.kind, Kind::Parallel(_)) && state.retriers.is_empty() => {
            successors_and_branches(state).into_iter().filter(|other| other != only).collect()
        }
        // Another iteration, attempt or branch can pass a pivot before any of its states.
        _ => alloc::vec![name],
    }
}

fn is_task(state: &State, test: impl Fn(&Task) -> bool) -> bool {
    matches!(&state.kind, Kind::Task(task) if test(task))
}

fn successors_and_branches(state: &State) -> Vec<&str> {
    state.successors().into_iter().chain(state.branches().iter().map(String::as_str)).collect()
}

/// The states that exist and can be reached from `starts`.
fn reach<'a>(
    states: &'a States,
    starts: impl IntoIterator<Item = &'a str>,
    edges: fn(&State) -> Vec<&str>,
) -> BTreeSet<&'a str> {
    let (mut reached, mut open) = (BTreeSet::new(), Vec::from_iter(starts));
    while let Some(name) = open.pop() {
        if let Some(state) = states.get(name)
            && reached.insert(name)
        {
            open.extend(edges(state));
        }
    }
    reached
}
