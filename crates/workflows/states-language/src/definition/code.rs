//! Reads the definition of a workflow that is code, `{"Code": {"Build": NAME}}`, and the states that such code asks for.
//!
//! A command's state is one that a definition could have, without what only the code can do: go on, catch, and pick from a result.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Map, Value};

use super::object::Field;
use super::parser::{Location, Parser};
use super::{Definition, Kind, Resource, State};
use crate::{Host, json};

/// The name of the one state of such a definition.
pub const CODE_STATE: &str = "Code";
/// Ends the ARN of an activity that only the workers of an execution's own build do.
pub const STEP_SUFFIX: &str = "/step";
/// The longest name of a build.
pub const BUILD_BYTES_MAX: usize = 64;
/// The longest state of a command.
const STATE_BYTES_MAX: usize = 8 << 10;

const TYPES: [&str; 3] = ["Task", "Wait", "Pass"];
const LEFT_TO_CODE: [&str; 8] =
    ["Next", "End", "Catch", "Assign", "QueryLanguage", "ResultSelector", "ResultPath", "OutputPath"];

/// The state of a command. It is sent and stored as its text.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "String")]
pub struct Declared {
    pub(crate) text: String,
    pub(crate) state: State,
}

impl Declared {
    /// The ARNs of the activities that it gives to workers outside the build.
    pub fn activities(&self) -> impl Iterator<Item = &str> {
        self.state.activities().filter(|arn| !arn.ends_with(STEP_SUFFIX))
    }

    /// The ARNs of the activities that are named like its steps. A step counts for the limit of such an activity.
    pub fn namesakes(&self) -> impl Iterator<Item = &str> {
        self.state.activities().filter_map(|arn| arn.strip_suffix(STEP_SUFFIX))
    }
}

impl TryFrom<String> for Declared {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        if text.len() > STATE_BYTES_MAX {
            return Err(format!("a command's state has at most {STATE_BYTES_MAX} bytes: put data into its input"));
        }
        let mut value = json::parse(&text)?;
        let fields = value.as_object_mut().ok_or("a command's state is an object")?;
        if !fields.get("Type").is_some_and(|kind| TYPES.iter().any(|known| kind == known)) {
            return Err("a command's state has the Type Task, Wait or Pass".into());
        }
        if let Some(field) = LEFT_TO_CODE.iter().find(|field| fields.contains_key(**field)) {
            return Err(format!("a command's state cannot have {field}"));
        }
        fields.insert("End".into(), true.into());
        let mut host = NoHost;
        let mut parser = Parser::new(&mut host);
        match parser.object(Field { value: &value, at: Location::default() }, Parser::state) {
            Some(state) if parser.diagnostics.is_empty() => Ok(Self { text, state }),
            _ => Err(parser.diagnostics.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")),
        }
    }
}

impl Serialize for Declared {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.text.serialize(serializer)
    }
}

impl Definition {
    /// The build with which new executions begin, if the workflow is code.
    pub fn build(&self) -> Option<&str> {
        match &self.states.get(&self.start_at)?.kind {
            Kind::Code { build } => Some(build),
            _ => None,
        }
    }
}

impl Resource {
    /// Whether it is `quorate:holdLock`, with which code keeps the `Lock` of a state until it cancels the command.
    pub fn holds_lock(&self) -> bool {
        self.is_own("holdLock")
    }
}

/// Whether a build can have this name, which becomes a part of an ARN.
pub fn is_build(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
    (1..=BUILD_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_plain)
}

impl Parser<'_> {
    /// Reads the field `Code`, and returns the name of the state that stands for it.
    pub(super) fn code(&mut self, field: Field) -> Option<String> {
        if self.is_express {
            self.refuse(&field.at, "Express state machine does not support Code");
        }
        let build = self.object(field, |parser, code| {
            let field = parser.required(code, "Build")?;
            let build = parser.string(&field).filter(|build| is_build(build));
            parser.demand(build, &field.at, &format!("A build has 1 to {BUILD_BYTES_MAX} letters, digits and _-."))
        })?;
        let state =
            State { kind: Kind::Code { build: build.into() }, ..State::blank(CODE_STATE, self.machine_language) };
        self.states.insert(CODE_STATE.into(), state);
        Some(CODE_STATE.into())
    }
}

/// The parser of a command needs nothing from outside, since a command has no JSONata.
struct NoHost;

impl Host for NoHost {
    fn random(&mut self) -> u64 {
        0
    }

    fn jsonata(&mut self, expression: &str, _: &Map<String, Value>) -> Result<Option<Value>, String> {
        self.check_jsonata(expression).map(|()| None)
    }

    fn check_jsonata(&mut self, _: &str) -> Result<(), String> {
        Err("a command has no JSONata".into())
    }
}
