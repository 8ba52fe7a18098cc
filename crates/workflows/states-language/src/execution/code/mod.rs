//! An execution whose program is a function in a worker. The function makes *decisions*, and a decision has *commands*. Each command is
//! a state, which a branch below the root carries out. So retries, undos, pivots, locks and children are those of definitions.
//!
//! 1. The outcome of a command waits in the record until a decision names it. Meanwhile the root offers a *decision task* to the
//!    workers of the execution's build.
//! 2. A decision names the one before it, and counts only if that is still the last. So the decisions of a run have one order, whichever
//!    workers make them, and a worker whose decision did not count knows that its function is out of date.
//! 3. The step that takes a decision adds it to the *journal*, with the outcomes that it names. The journal lies in the spool, so the
//!    record holds only what is open.
//! 4. A worker that has the function in memory gives it the result of its own step at once, and sends both together. By rule 2 that
//!    needs no decision task. Outcomes that came earlier stay unseen, so such a decision counts only if it discards none of them.
//! 5. Code that does not fit the journal, or that is wrong, *parks* the execution. Its open commands go on, and nothing is undone.
//!    So does code that passes on `States.Runtime`, the error of a command with wrong arguments.
//! 6. A decision that fails the execution is left out of the journal. So a redrive tries the failed commands again, and the function
//!    never learns that they had failed.
//! 7. Past the pivot, only a function that has had the pivot's outcome can choose to fail. Any other failure parks.
//!
//! | file | job |
//! |------|-----|
//! | `decision` | what a worker sends, and what the journal keeps |
//! | `commands` | takes a decision, and follows its commands to their outcomes |
//! | `tasks` | the decision task, and what else workers learn of the execution |
//! | `undos` | keeps steps that may have to be undone outside the record |
//!
//! Rejected: a journal in the order in which outcomes arrive. A worker could not know that order before its commit, so each step would
//! take two. Source: Azure's Durable Functions for replay, and Temporal for builds.

mod commands;
mod decision;
mod tasks;
mod undos;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use self::decision::Outcome;
pub use self::decision::{DECISION_BYTES_MAX, Decision, KnownStates, SHOWN_BYTES_MAX};
pub use self::tasks::{CodeTask, DECISIONS_SUFFIX, Journal, TaskKind};
use super::Execution;
use super::branch::{Text, is_default, text, value};
use crate::definition::{CODE_STATE, Declared};

/// How many commands of one execution can be open.
pub const COMMANDS_MAX: usize = 1000;

/// The states of commands, by their names in the history.
pub(super) type States = BTreeMap<String, Arc<Declared>>;

/// The names are a stored format, from the fourth version on.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Code {
    build: String,
    /// The id of this run of the function, and how many came before.
    run: String,
    #[serde(default, skip_serializing_if = "is_default")]
    restarts: u64,
    /// The input of this run, unless it is that of the execution.
    #[serde(default, skip_serializing_if = "is_default")]
    input: Option<Text>,
    /// How many decisions the journal has, the id of the last one or else of the run, and how many commands they have.
    decisions: u64,
    last: String,
    commands: u64,
    /// The outcomes that no decision has named, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    unseen: Vec<Outcome>,
    /// The function has something to say even without an outcome.
    #[serde(default, skip_serializing_if = "is_default")]
    has_more: bool,
    /// A decision of the journal has named the outcome of a pivot.
    #[serde(default, skip_serializing_if = "is_default")]
    knows_pivot: bool,
    /// Those of the branches and of the ledger.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub states: States,
    #[serde(default, skip_serializing_if = "is_default")]
    shown: Option<Text>,
    /// Why a person is needed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub parked: Option<String>,
    /// How many events belong to earlier runs, and are removed.
    #[serde(default, skip_serializing_if = "is_default")]
    forgotten_events: u64,
    /// How many pages of operations this run has put into the spool, and how many operations were undone before the last one was read.
    #[serde(default, skip_serializing_if = "is_default")]
    undo_pages: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    undone: usize,
}

impl Code {
    /// Stores a state, and returns its name. A name that another state has gets the number.
    fn declare(&mut self, name: &str, state: &Arc<Declared>, number: u64) -> String {
        let is_free = |name: &str| name != CODE_STATE && self.states.get(name).is_none_or(|it| it.text == state.text);
        let mut name = String::from(name);
        while !is_free(&name) {
            name = format!("{name} #{number}");
        }
        self.states.insert(name.clone(), Arc::clone(state));
        name
    }

    pub fn visit_texts(&mut self, visit: &mut dyn FnMut(&mut Text)) {
        self.unseen.iter_mut().flat_map(|outcome| outcome.output.iter_mut().chain(&mut outcome.cause)).for_each(visit);
    }

    /// The texts that a description needs.
    pub fn described_texts(&mut self) -> impl Iterator<Item = &mut Text> {
        self.input.iter_mut().chain(&mut self.shown)
    }
}

impl Execution {
    /// The build whose workers run it, if it is code.
    pub fn build(&self) -> Option<&str> {
        self.code.as_ref().map(|code| code.build.as_str())
    }

    /// Gives its tasks to the workers of another build, if it is code.
    pub fn move_to(&mut self, build: &str) {
        if let Some(code) = &mut self.code {
            code.build = build.into();
        }
    }

    /// The state that its function shows, as JSON.
    pub fn shown_state(&self) -> Option<&str> {
        self.code.as_ref()?.shown.as_deref()
    }

    /// The id of the first event that its history still has.
    pub fn first_event(&self) -> u64 {
        self.code.as_ref().map_or(0, |code| code.forgotten_events) + 1
    }

    /// Parses data that the execution has stored. For code, numbers keep their spelling: a decimal `10.10` is not `10.1`.
    pub(super) fn value_of(&self, data: &str) -> Value {
        if self.code.is_some() { serde_json::from_str(data).unwrap_or_default() } else { value(data) }
    }

    /// Prints data in the same way.
    pub(super) fn text_of(&self, data: &Value) -> Text {
        if self.code.is_some() { data.to_string().into() } else { text(data) }
    }

    /// Drops the states that nothing refers to any more.
    pub(super) fn forget_states(&mut self) {
        let Some(code) = &mut self.code else { return };
        let of_branches = self.branches.values().map(|branch| branch.state.as_str());
        let used: BTreeSet<_> = of_branches.chain(self.ledger.iter().map(|it| it.name.as_str())).collect();
        code.states.retain(|name, _| used.contains(name.as_str()));
    }

    fn code_mut(&mut self) -> &mut Code {
        self.code.as_mut().expect("only an execution of code has commands")
    }
}
