//! What the parts of the parser share: the diagnostics so far, and what is known about the state that is being read.
//!
//! A flaw does not stop the parser. It is reported, a harmless value takes its place, and reading goes on, so that a user sees
//! all flaws at once. A tree with such a value never leaves the parser.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use super::{Language, Resource, State};
use crate::Host;

const DIAGNOSTICS_MAX: usize = 100;
/// Messages and locations quote the definition, so they are cut off.
const QUOTE_BYTES_MAX: usize = 1000;

/// A reason why a definition is not valid. `Display` gives the form that it has within AWS's `InvalidDefinition`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Diagnostic {
    /// AWS's code, such as `SCHEMA_VALIDATION_FAILED`.
    pub code: &'static str,
    /// What is wrong.
    pub message: String,
    /// Where, such as `/States/Ask/Choices[0]/Next`.
    pub location: Option<String>,
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        write!(formatter, "{}: {}", self.code, self.message)?;
        self.location.iter().try_for_each(|location| write!(formatter, " at {location}"))
    }
}

/// A place in a definition.
#[derive(Clone, Default)]
pub(super) struct Location {
    pub absolute: String,
    /// From the innermost state on.
    pub relative: String,
}

impl Location {
    pub fn field(&self, name: &str) -> Self {
        let (name, separator) = (clip(name), if self.relative.is_empty() { "" } else { "/" });
        Self::new(&format!("{}/{name}", self.absolute), &format!("{}{separator}{name}", self.relative))
    }

    pub fn item(&self, index: usize) -> Self {
        Self::new(&format!("{}[{index}]", self.absolute), &format!("{}[{index}]", self.relative))
    }

    pub fn state(&self, name: &str) -> Self {
        Self::new(&self.field("States").field(name).absolute, "")
    }

    fn new(absolute: &str, relative: &str) -> Self {
        Self { absolute: clip(absolute).into(), relative: clip(relative).into() }
    }
}

fn clip(text: &str) -> &str {
    &text[..text.floor_char_boundary(QUOTE_BYTES_MAX)]
}

pub(super) struct Parser<'a> {
    pub host: &'a mut dyn Host,
    pub diagnostics: Vec<Diagnostic>,
    pub is_express: bool,
    pub machine_language: Language,
    pub states: BTreeMap<String, State>,
    pub names: BTreeSet<String>,
    pub labels: BTreeSet<String>,
    pub references: BTreeMap<String, Vec<String>>,
    pub mentions: BTreeMap<Resource, String>,
    pub spaced_braces: Vec<String>,
    pub expression_count: usize,
    /// How many `Parallel` and `Map` states lie around the current state.
    pub depth: usize,
    /// Whether one of them is a distributed `Map`.
    pub is_distributed: bool,
    pub current: Current,
}

/// The state that is being read.
#[derive(Default)]
pub(super) struct Current {
    pub language: Language,
    /// Whether its type has `$states.result`.
    pub has_result: bool,
    pub reads: BTreeSet<String>,
    pub assigns: Vec<(String, Location)>,
    /// The variables that the states within it assign.
    pub inner_assigns: Vec<(String, Location)>,
    /// The states that it names.
    pub targets: Vec<(String, Location)>,
}

impl<'a> Parser<'a> {
    pub fn new(host: &'a mut dyn Host) -> Self {
        Self {
            host,
            diagnostics: Vec::new(),
            is_express: false,
            machine_language: Language::JsonPath,
            states: BTreeMap::new(),
            names: BTreeSet::new(),
            labels: BTreeSet::new(),
            references: BTreeMap::new(),
            mentions: BTreeMap::new(),
            spaced_braces: Vec::new(),
            expression_count: 0,
            depth: 0,
            is_distributed: false,
            current: Current::default(),
        }
    }

    pub fn is_jsonata(&self) -> bool {
        self.current.language == Language::Jsonata
    }

    pub fn has_reported_enough(&self) -> bool {
        self.diagnostics.len() >= DIAGNOSTICS_MAX
    }

    pub fn report(&mut self, code: &'static str, at: Option<&Location>, message: &str) {
        if !self.has_reported_enough() {
            let location = at.map(|at| if at.absolute.is_empty() { "/".into() } else { at.absolute.clone() });
            self.diagnostics.push(Diagnostic { code, message: clip(message).into(), location });
        }
    }

    /// Reports a violation of the schema.
    pub fn refuse(&mut self, at: &Location, message: &str) {
        self.report("SCHEMA_VALIDATION_FAILED", Some(at), message);
    }

    /// Reports a violation of the schema if a value is missing.
    pub fn demand<T>(&mut self, value: Option<T>, at: &Location, message: &str) -> Option<T> {
        if value.is_none() {
            self.refuse(at, message);
        }
        value
    }
}
