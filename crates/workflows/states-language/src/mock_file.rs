//! The mock file of Step Functions Local: which responses the tasks of an execution get in place of a call.
//!
//! ```json
//! {"StateMachines": {"shop": {"TestCases": {"Flaky": {"Charge": "SlowBank"}}}},
//!  "MockedResponses": {"SlowBank": {"0-1": {"Throw": {"Error": "Busy", "Cause": "later"}}, "2": {"Return": {"paid": true}}}}}
//! ```
//!
//! A [`TestCase`] holds all that one case needs, so that an execution carries its responses and never reads the file. Only the case that
//! is asked for is checked: a flaw in another one does not stop it.
//!
//! Source: "Using mocked service integrations for testing in Step Functions Local", in the developer guide.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::definition::{Definition, Kind};
use crate::json;

/// The size of a mock file.
pub const MOCK_FILE_BYTES_MAX: usize = 8 << 20;
/// The size of the responses of one test case together. Each step of the execution stores them.
pub const TEST_CASE_BYTES_MAX: usize = 512 << 10;

/// The responses of one execution. The names are a stored format.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct TestCase {
    /// Its name in the file.
    pub name: String,
    /// The responses of each mocked state, in the order of their invocations.
    states: BTreeMap<String, Vec<Numbered>>,
}

/// A response to the invocations from `first` to `last`, counted from 0.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Numbered {
    first: u64,
    last: u64,
    response: Response,
}

/// What a mocked invocation ends with.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Response {
    /// A result, as JSON.
    Return(String),
    Throw {
        error: Option<String>,
        cause: Option<String>,
    },
}

/// Why a file has no usable test case of some name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NoTestCase {
    /// It has none of this name. The text says which it has.
    Missing(String),
    /// The text says what is wrong with the case.
    Flawed(String),
}

impl TestCase {
    /// Takes the case `name` of the state machine `machine` from a mock file. Each name in it must answer something in the
    /// `definition`, since the task that a misspelled name was meant for would make its real call.
    ///
    /// # Errors
    /// See [`NoTestCase`].
    pub fn read(file: &Value, machine: &str, name: &str, definition: &Definition) -> Result<Self, NoTestCase> {
        let case = &file["StateMachines"][machine]["TestCases"][name];
        if case.is_null() {
            let names = test_case_names(file, machine);
            let others = if names.is_empty() { "none".into() } else { names.join(", ") };
            return Err(NoTestCase::Missing(format!(
                "The mock file has no test case '{name}' for the state machine '{machine}'. It has: {others:.500}"
            )));
        }
        let flawed = |reason| NoTestCase::Flawed(format!("The test case '{name}' is not valid: {reason}"));
        let states = responses_by_state(case, &file["MockedResponses"]).map_err(flawed)?;
        if let Some(stray) = states.keys().find(|state| !can_mock(definition, state)) {
            return Err(flawed(format!("it mocks '{stray}', which is no task of the definition")));
        }
        Ok(Self { name: name.into(), states })
    }

    /// A case that mocks nothing.
    pub fn empty(name: &str) -> Self {
        Self { name: name.into(), states: BTreeMap::new() }
    }

    pub(crate) fn mocks(&self, state: &str) -> bool {
        self.states.contains_key(state)
    }

    pub(crate) fn response(&self, state: &str, invocation: u64) -> Option<&Response> {
        let found = self.states.get(state)?.iter().find(|one| (one.first..=one.last).contains(&invocation));
        found.map(|one| &one.response)
    }
}

/// The state machines that a mock file has test cases for.
pub fn machine_names(file: &Value) -> Vec<&str> {
    names(&file["StateMachines"])
}

/// The test cases of a state machine, in the order of the file.
pub fn test_case_names<'f>(file: &'f Value, machine: &str) -> Vec<&'f str> {
    names(&file["StateMachines"][machine]["TestCases"])
}

fn names(object: &Value) -> Vec<&str> {
    object.as_object().into_iter().flatten().map(|(name, _)| name.as_str()).collect()
}

/// Whether an execution can ever ask its test case for this name.
fn can_mock(definition: &Definition, name: &str) -> bool {
    let kind = |suffix: &str| Some(&definition.states.get(name.strip_suffix(suffix)?)?.kind);
    ["", " (compensation)", " (resolution)"].into_iter().any(|suffix| matches!(kind(suffix), Some(Kind::Task(_))))
        || matches!(kind(" (reader)"), Some(Kind::Map(map)) if map.item_reader.is_some())
        || matches!(kind(" (writer)"), Some(Kind::Map(map)) if map.result_writer.is_some())
}

fn responses_by_state(case: &Value, responses: &Value) -> Result<BTreeMap<String, Vec<Numbered>>, String> {
    let case = case.as_object().ok_or("it must be an object with the name of a mocked response for each state")?;
    let (mut states, mut bytes) = (BTreeMap::new(), 0);
    for (state, name) in case {
        let name = name.as_str().ok_or_else(|| format!("the state '{state}' needs the name of a mocked response"))?;
        let response = responses.get(name).ok_or_else(|| format!("MockedResponses has no '{name}'"))?;
        let numbered = numbered(response).map_err(|reason| format!("in the mocked response '{name}', {reason}"))?;
        bytes += state.len() + serde_json::to_vec(&numbered).map_or(0, |stored| stored.len());
        if bytes > TEST_CASE_BYTES_MAX {
            return Err(format!("its responses have more than {TEST_CASE_BYTES_MAX} bytes together"));
        }
        states.insert(state.clone(), numbered);
    }
    Ok(states)
}

fn numbered(responses: &Value) -> Result<Vec<Numbered>, String> {
    let responses = responses.as_object().ok_or(r#"invocations must be the members of an object, such as "0""#)?;
    let mut all = Vec::new();
    for (invocations, given) in responses {
        let (first, last) =
            range(invocations).ok_or_else(|| format!("'{invocations}' is neither a number nor a range such as 1-2"))?;
        let response = response(given).map_err(|reason| format!("'{invocations}' {reason}"))?;
        all.push(Numbered { first, last, response });
    }
    all.sort_by_key(|one| one.first);
    match all.windows(2).find(|pair| pair[1].first <= pair[0].last) {
        Some(pair) => Err(format!("the invocation {} has two responses", pair[1].first)),
        None => Ok(all),
    }
}

fn range(invocations: &str) -> Option<(u64, u64)> {
    let (first, last) = invocations.split_once('-').unwrap_or((invocations, invocations));
    let first = first.trim().parse().ok()?;
    let last = last.trim().parse().ok()?;
    (first <= last).then_some((first, last))
}

fn response(given: &Value) -> Result<Response, String> {
    match (given.get("Return"), given.get("Throw")) {
        (Some(result), None) => {
            let result = json::parse(&json::text(result)).map_err(|reason| format!("cannot be a result: {reason}"))?;
            Ok(Response::Return(json::text(&result)))
        }
        (None, Some(thrown @ Value::Object(_))) => {
            let member = |name: &str| match &thrown[name] {
                Value::Null => None,
                Value::String(text) => Some(text.clone()),
                other => Some(json::text(other)),
            };
            Ok(Response::Throw { error: member("Error"), cause: member("Cause") })
        }
        (None, Some(_)) => Err("must throw an object with Error and Cause".into()),
        _ => Err("must have either Return or Throw".into()),
    }
}
