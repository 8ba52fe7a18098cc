//! What a worker's function has done since its last decision, and what the journal keeps of that. Both are JSON, and the names are
//! a protocol and a stored format.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::definition::{Declared, is_build};
use crate::execution::branch::{Text, is_default};
use crate::json::{self, DATA_BYTES_MAX};
use crate::time::Millis;

/// The longest decision, as text.
pub const DECISION_BYTES_MAX: usize = 1 << 20;
/// The longest state that a function can show.
pub const SHOWN_BYTES_MAX: usize = 64 << 10;
const ID_BYTES_MAX: usize = 64;
const NAME_CHARS_MAX: usize = 64;
/// How many states of commands a node keeps parsed.
const KNOWN_STATES_MAX: usize = 512;

/// See the module. Commands are numbered from 0, in the order of all decisions of a run.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Decision {
    /// Its worker chooses it at random.
    pub id: String,
    /// The id of the decision before it, or else that of the run.
    pub(super) after: String,
    /// The build of its worker.
    pub build: String,
    /// What the function took for the present time.
    pub(super) time: Millis,
    /// The commands whose outcomes the function was given, in that order.
    #[serde(default)]
    pub(super) outcomes: Vec<u64>,
    /// The commands whose outcomes it no longer wants.
    #[serde(default)]
    pub(super) cancels: Vec<u64>,
    /// What it asks for.
    #[serde(default)]
    pub(super) commands: Vec<Command>,
    /// The state of each command, parsed.
    #[serde(skip)]
    pub states: Vec<Arc<Declared>>,
    /// It has further commands, for which this decision had no room.
    #[serde(default)]
    pub(super) more: bool,
    /// What the description of the execution shows from now on, as JSON.
    pub(super) state: Option<String>,
    pub(super) end: Option<Ending>,
}

/// A state that the engine is to carry out.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Command {
    pub name: String,
    /// Both are JSON.
    state: String,
    pub input: String,
}

/// The states of recent commands, by their texts. A program sends the same few again and again.
#[derive(Default)]
pub struct KnownStates(BTreeMap<String, Arc<Declared>>);

/// How a function has ended.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(super) enum Ending {
    /// It has returned this JSON.
    Output(String),
    Failure {
        error: Option<String>,
        cause: Option<String>,
        /// It has not caught the failure of a command. Otherwise it has chosen to fail, as a `Fail` state does.
        #[serde(default)]
        uncaught: bool,
    },
    /// It begins again, with this input and an empty journal.
    Restart { input: String, build: String },
}

/// How a command has ended: with an output, or else with an error.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Outcome {
    pub command: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub output: Option<Text>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub error: Option<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub cause: Option<Text>,
    /// The name of the signal whose payload the output is.
    #[serde(default, skip_serializing_if = "is_default")]
    pub signal: Option<String>,
    /// The output is that of a pivot.
    #[serde(default, skip_serializing_if = "is_default")]
    pub pivot: bool,
}

impl Outcome {
    pub fn bytes(&self) -> usize {
        self.output.as_deref().map_or(0, str::len) + self.cause.as_deref().map_or(0, str::len)
    }
}

impl KnownStates {
    fn parse(&mut self, text: &str) -> Result<Arc<Declared>, String> {
        if let Some(state) = self.0.get(text) {
            return Ok(Arc::clone(state));
        }
        let state = Arc::new(Declared::try_from(text.to_string())?);
        if self.0.len() >= KNOWN_STATES_MAX {
            self.0.clear();
        }
        self.0.insert(text.into(), Arc::clone(&state));
        Ok(state)
    }
}

impl Decision {
    /// Reads a decision, and checks all that does not depend on its execution.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn parse(text: &str, known: &mut KnownStates) -> Result<Self, String> {
        let mut decision: Self = serde_json::from_str(text).map_err(|error| error.to_string())?;
        if !(1..=ID_BYTES_MAX).contains(&decision.id.len()) {
            return Err(format!("its id has 1 to {ID_BYTES_MAX} bytes"));
        }
        check_build(&decision.build)?;
        for Command { name, state, input } in &decision.commands {
            if !(1..=NAME_CHARS_MAX).contains(&name.chars().count()) || name.chars().any(char::is_control) {
                return Err(format!("a command's name has 1 to {NAME_CHARS_MAX} characters, unlike '{name:.80}'"));
            }
            check_data(input, DATA_BYTES_MAX, || format!("the input of '{name}'"))?;
            decision.states.push(known.parse(state)?);
        }
        if let Some(state) = &decision.state {
            check_data(state, SHOWN_BYTES_MAX, || "the state that it shows".into())?;
        }
        match &decision.end {
            Some(Ending::Output(output)) => check_data(output, DATA_BYTES_MAX, || "its result".into())?,
            Some(Ending::Restart { input, build }) => {
                check_build(build)?;
                check_data(input, DATA_BYTES_MAX, || "its next input".into())?;
            }
            Some(Ending::Failure { .. }) | None => {}
        }
        Ok(decision)
    }

    /// Its entry in the journal, with the outcomes that it names.
    pub(super) fn entry(&self, outcomes: &[Outcome]) -> String {
        #[derive(Serialize)]
        struct Asked<'d> {
            name: &'d str,
            input: &'d str,
        }
        #[derive(Serialize)]
        struct Entry<'d> {
            id: &'d str,
            after: &'d str,
            time: Millis,
            outcomes: &'d [Outcome],
            cancels: &'d [u64],
            commands: Vec<Asked<'d>>,
            #[serde(skip_serializing_if = "is_default")]
            more: bool,
        }
        let Self { id, after, time, cancels, more, .. } = self;
        let commands = self.commands.iter().map(|Command { name, input, .. }| Asked { name, input }).collect();
        let entry = Entry { id, after, time: *time, outcomes, cancels, commands, more: *more };
        serde_json::to_string(&entry).expect("it has only texts and numbers")
    }
}

fn check_build(build: &str) -> Result<(), String> {
    if is_build(build) { Ok(()) } else { Err(format!("'{build:.80}' is no name of a build")) }
}

fn check_data(text: &str, bytes_max: usize, what: impl Fn() -> String) -> Result<(), String> {
    if text.len() > bytes_max {
        return Err(format!("{} has {} bytes, and may have {bytes_max}", what(), text.len()));
    }
    json::parse(text).map(drop).map_err(|why| format!("{} is no JSON: {why}", what()))
}
