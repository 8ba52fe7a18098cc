//! Whether an execution can go on under another definition. Only what it still holds has to fit:
//!
//! | it holds | the other definition needs |
//! |----------|----------------------------|
//! | a branch that is in a state | a state of that name and type, in the same branch of the same state around it |
//! | a `Parallel` or a `Map` that has begun | as many branches, or the same mode, reader, batcher and writer |
//! | an operation in its ledger | a task of that name that is a pivot, can be undone, and is registered, just if the former one was |
//!
//! States that it has left for good may change or go, and so may all that come later.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec;
use core::mem;

use super::Execution;
use super::branch::Branch;
use super::task::is_registered;
use crate::definition::{Definition, Kind};

impl Execution {
    /// Checks that the execution, which has run under `old`, can go on under `new`.
    ///
    /// # Errors
    /// What does not fit.
    pub fn check_fit(&self, old: &Definition, new: &Definition) -> Result<(), String> {
        match (old.build(), new.build()) {
            (Some(_), Some(_)) => return Ok(()), // the next replay finds out
            (None, None) => {}
            _ => return Err("one is code, and the other has states".into()),
        }
        let compensator = self.compensation.as_ref().map(|compensation| compensation.branch);
        for (_, branch) in self.branches.iter().filter(|(id, _)| Some(**id) != compensator) {
            let name = &branch.state;
            let (before, after) = both(old, new, name)?;
            if !self.first_state_of(branch, new).is_some_and(|first| leads_to(new, first, name)) {
                return Err(format!("the state '{name}' has moved to another branch"));
            }
            if branch.fork.is_some() && !have_same_forks(before, after) {
                return Err(format!("the state '{name}' has begun, and would now have other branches or items"));
            }
        }
        for operation in &self.ledger {
            let name = &operation.name;
            let (Kind::Task(before), Kind::Task(after)) = both(old, new, name)? else { continue };
            let [before, after] = [before, after].map(|task| {
                let unknown = task.compensate.as_ref().map(|compensate| mem::discriminant(&compensate.unknown));
                (task.is_pivot, is_registered(task), unknown)
            });
            if before != after {
                return Err(format!(
                    "the task '{name}' has run, so it cannot gain or lose Pivot, Compensate, OperationId or Affects, or change Unknown"
                ));
            }
        }
        Ok(())
    }

    /// Takes the names that come with another definition.
    pub fn adopt(&mut self, version_arn: Option<String>, alias_arn: Option<String>, role_arn: String) {
        (self.start.version_arn, self.start.alias_arn, self.start.role_arn) = (version_arn, alias_arn, role_arn);
    }

    /// The state with which this branch would begin under a definition.
    fn first_state_of<'d>(&'d self, branch: &Branch, definition: &'d Definition) -> Option<&'d String> {
        let Some(parent) = branch.parent else {
            return Some(self.start.start_at.as_ref().unwrap_or(&definition.start_at));
        };
        match &definition.states.get(&self.branch(parent).state)?.kind {
            Kind::Parallel(firsts) => firsts.get(branch.index),
            Kind::Map(map) => Some(&map.start_at),
            _ => None,
        }
    }
}

/// What a state does in the two definitions, if it has the same type in both.
fn both<'d>(old: &'d Definition, new: &'d Definition, name: &str) -> Result<(&'d Kind, &'d Kind), String> {
    match (old.states.get(name), new.states.get(name)) {
        (Some(before), Some(after)) if before.type_name == after.type_name => Ok((&before.kind, &after.kind)),
        (Some(before), Some(after)) => {
            Err(format!("the state '{name}' was a {}, and is now a {}", before.type_name, after.type_name))
        }
        _ => Err(format!("the state '{name}' is missing")),
    }
}

fn leads_to(definition: &Definition, first: &str, wanted: &str) -> bool {
    let (mut open, mut seen) = (vec![first], BTreeSet::new());
    while let Some(name) = open.pop() {
        if seen.insert(name) {
            open.extend(definition.states.get(name).into_iter().flat_map(|state| state.successors()));
        }
    }
    seen.contains(wanted)
}

fn have_same_forks(before: &Kind, after: &Kind) -> bool {
    match (before, after) {
        (Kind::Parallel(before), Kind::Parallel(after)) => before.len() == after.len(),
        (Kind::Map(before), Kind::Map(after)) => {
            let [before, after] = [before, after].map(|map| {
                let reader = map.item_reader.as_ref().map(|reader| (&reader.resource, &reader.config));
                let writer = map.result_writer.as_ref().map(|writer| (&writer.resource, &writer.config));
                (map.mode, &map.start_at, &map.label, reader, map.item_batcher.is_some(), writer)
            });
            before == after
        }
        _ => false,
    }
}
