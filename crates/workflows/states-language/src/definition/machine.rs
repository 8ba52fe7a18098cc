//! Reads a whole definition, and its branches: the sets of states among which transitions stay.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem;

use serde_json::Value;

use super::duplicates::duplicate_state;
use super::object::{Field, Object};
use super::parser::{Current, Location, Parser};
use super::task::SECONDS_MAX;
use super::{Definition, Diagnostic, Kind, Language, Resource, Saga, State, Unknown};
use crate::{Host, json};

/// The longest definition. Source: AWS's quotas.
pub const DEFINITION_BYTES_MAX: usize = 1 << 20;
/// How many states a definition may have, including those within other states.
pub const STATES_MAX: usize = 10_000;
/// How many `Parallel` and `Map` states may lie within each other.
pub const NESTING_MAX: usize = 20;
const NAME_CHARACTERS_MAX: usize = 80;

impl Definition {
    /// Parses and validates a state machine. `is_express` refuses what express workflows cannot do.
    pub fn parse(text: &str, is_express: bool, host: &mut dyn Host) -> Result<Self, Vec<Diagnostic>> {
        let mut parser = Parser::new(host);
        parser.is_express = is_express;
        let head = parser.document(text).and_then(|value| {
            parser.object(Field { value: &value, at: Location::default() }, |parser, machine| {
                parser.machine_language = parser.language(machine).unwrap_or(Language::JsonPath);
                parser.text(machine, "Version");
                let timeout_seconds = parser.count(machine, "TimeoutSeconds", 0..=SECONDS_MAX);
                let saga = parser.saga(machine);
                let start_at = match machine.take("Code") {
                    Some(code) => parser.code(code)?,
                    None => parser.branch(machine)?,
                };
                Some((start_at, timeout_seconds, saga))
            })
        });
        parser.finish(head)
    }

    /// Parses one state alone, whose `Next` need not exist, as `TestState` takes it.
    pub fn parse_state(text: &str, name: &str, host: &mut dyn Host) -> Result<Self, Vec<Diagnostic>> {
        let mut parser = Parser::new(host);
        let state = parser.document(text).map(|value| parser.named_state(name, &value, &Location::default()));
        parser.finish(state.map(|_| (name.into(), None, Saga::default())))
    }

    /// Whether any state uses JSONata.
    pub fn uses_jsonata(&self) -> bool {
        self.states.values().any(|state| state.language == Language::Jsonata)
    }

    /// A field that it has, and that came with [`Version::FOURTH`](crate::execution::Version::FOURTH).
    pub fn field_of_fourth_version(&self) -> Option<&'static str> {
        if !self.spaced_braces.is_empty() {
            return Some("A string with spaces around {% %}");
        }
        if self.mentions.iter().any(|(resource, _)| resource.is_signal_wait() || resource.sends_signal()) {
            return Some("A task on signals");
        }
        self.states.values().find_map(|state| match &state.kind {
            _ if state.labels.is_some() => Some("Labels"),
            Kind::Code { .. } => Some("Code"),
            Kind::Task(task) if task.is_at_most_once => Some("AtMostOnce"),
            Kind::Task(task) => task.compensate.as_ref()?.heartbeat_seconds.map(|_| "HeartbeatSeconds in Compensate"),
            _ => None,
        })
    }

    /// The ARNs of the activities that its tasks and their compensations call.
    pub fn activities(&self) -> BTreeSet<&str> {
        self.states.values().flat_map(State::activities).collect()
    }
}

impl State {
    /// The ARNs of the activities that its task and its compensation call.
    pub(super) fn activities(&self) -> impl Iterator<Item = &str> {
        let task = if let Kind::Task(task) = &self.kind { Some(task) } else { None };
        let compensate = task.and_then(|task| task.compensate.as_ref());
        let query =
            compensate.and_then(|it| if let Unknown::QueryThenUndo(query) = &it.unknown { Some(query) } else { None });
        let resources = [task.map(|task| &task.resource), compensate.map(|it| &it.resource), query];
        resources.into_iter().filter_map(|it| if let Some(Resource::Activity(arn)) = it { Some(&**arn) } else { None })
    }
}

impl Parser<'_> {
    fn document(&mut self, text: &str) -> Option<Value> {
        let (code, message) = if text.len() > DEFINITION_BYTES_MAX {
            ("SCHEMA_VALIDATION_FAILED", format!("Definition has more than {DEFINITION_BYTES_MAX} bytes"))
        } else {
            match json::parse(text) {
                Ok(value) if value.is_object() => {
                    if let Some(name) = duplicate_state(text) {
                        self.report("DUPLICATE_STATE_NAME", None, &format!("Duplicate State name: {name}"));
                    }
                    return Some(value);
                }
                Err(reason) if !text.trim().is_empty() => ("INVALID_JSON_DESCRIPTION", reason),
                _ => ("SCHEMA_VALIDATION_FAILED", "Definition must be a valid JSON object".into()),
            }
        };
        self.report(code, None, &message);
        None
    }

    fn finish(self, head: Option<(String, Option<u64>, Saga)>) -> Result<Definition, Vec<Diagnostic>> {
        match head {
            Some((start_at, timeout_seconds, saga)) if self.diagnostics.is_empty() => {
                let mentions = self.mentions.into_iter().collect();
                Ok(Definition {
                    start_at,
                    states: self.states,
                    timeout_seconds,
                    saga,
                    references: self.references,
                    mentions,
                    spaced_braces: self.spaced_braces,
                })
            }
            _ => Err(self.diagnostics),
        }
    }

    pub(super) fn language(&mut self, object: &mut Object) -> Option<Language> {
        let word = self.word(object, "QueryLanguage", &["JSONPath", "JSONata"])?;
        Some(if word == "JSONata" { Language::Jsonata } else { Language::JsonPath })
    }

    /// Reads `StartAt` and `States`, and returns the former.
    pub(super) fn branch(&mut self, object: &mut Object) -> Option<String> {
        let (Some(states), Some(start)) = (object.take("States"), object.take("StartAt")) else {
            let missing: Vec<_> = ["States", "StartAt"].into_iter().filter(|name| !object.has(name)).collect();
            self.refuse(&object.at, &format!("These fields are required: [{}]", missing.join(", ")));
            return None;
        };
        if self.depth > NESTING_MAX {
            self.refuse(&object.at, &format!("More than {NESTING_MAX} Parallel and Map states lie within each other"));
            return None;
        }
        let start_at = self.string(&start)?;
        let states = self.demand(states.value.as_object(), &states.at, "Expected value of type [OBJECT]")?;
        let flaws_before = self.diagnostics.len();
        let mut parsed = Vec::new();
        for (name, value) in states {
            if self.names.len() == STATES_MAX {
                self.refuse(&object.at, &format!("The definition has more than {STATES_MAX} states"));
                return None;
            }
            parsed.push(self.named_state(name, value, &object.at));
        }
        let is_well_formed = self.diagnostics.len() == flaws_before;
        let targets = parsed.iter_mut().flat_map(|state| mem::take(&mut state.targets));
        for (target, at) in [(start_at.into(), start.at)].into_iter().chain(targets) {
            if !states.contains_key(&target) {
                self.report("MISSING_TRANSITION_TARGET", Some(&at), &format!("Missing 'Next' target: {target}"));
            }
        }
        // A state with a flaw may lack transitions, and all that follows from that would only confuse.
        if is_well_formed && !self.has_reported_enough() {
            self.check_flow(start_at, states, &object.at);
        }
        self.check_scopes(parsed);
        Some(start_at.into())
    }

    fn named_state(&mut self, name: &str, value: &Value, branch: &Location) -> Current {
        let at = branch.state(name);
        if name.is_empty() || name.chars().count() > NAME_CHARACTERS_MAX {
            let message = format!("Invalid State name: it must have 1 to {NAME_CHARACTERS_MAX} characters");
            self.report("INVALID_STATE_NAME", Some(&at), &message);
        }
        if !self.names.insert(name.into()) {
            self.report("DUPLICATE_STATE_NAME", Some(&at), &format!("Duplicate State name: {name}"));
        }
        let outer = mem::replace(&mut self.current, Current { language: self.machine_language, ..Current::default() });
        if let Some(state) = self.object(Field { value, at }, Self::state) {
            self.states.insert(name.into(), state);
        }
        let mut current = mem::replace(&mut self.current, outer);
        if !current.reads.is_empty() {
            self.references.insert(name.into(), mem::take(&mut current.reads).into_iter().collect());
        }
        current
    }

    /// An inner branch must not assign a variable that this branch assigns.
    fn check_scopes(&mut self, states: Vec<Current>) {
        let own: BTreeSet<String> =
            states.iter().flat_map(|state| &state.assigns).map(|(name, _)| name.clone()).collect();
        for state in states {
            for (name, at) in state.inner_assigns.iter().filter(|(name, _)| own.contains(name)) {
                let message = format!("The variable name '{name}' was already defined in a parent scope");
                self.report("DUPLICATE_VARIABLE_NAME", Some(at), &message);
            }
            self.current.inner_assigns.extend(state.assigns.into_iter().chain(state.inner_assigns));
        }
    }
}
