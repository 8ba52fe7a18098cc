//! How data flows through one state. Executions and `TestState` share this.
//!
//! | language | before the work | after it |
//! |----------|-----------------|----------|
//! | JSONPath | `InputPath`, `Parameters` | `ResultSelector`, `ResultPath`, `OutputPath` |
//! | JSONata  | `Arguments` | `Output` |
//!
//! `Assign` sees the raw result. All expressions of a state see the variables as they were when it was entered.

use alloc::borrow::{Cow, ToOwned};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde_json::{Map, Value, json};

use super::fault::{DATA_LIMIT_EXCEEDED, Fault, Origin};
use crate::definition::{Catcher, Kind, Language, State};
use crate::expression::{Condition, Context, Path, ReferencePath, Scope, Template};
use crate::host::Host;
use crate::json::{self, DATA_BYTES_MAX};
use crate::time::{self, Millis};

/// The largest number of seconds that a state can wait or a task can take.
const SECONDS_MAX: u64 = 99_999_999;

/// One visit to a state, with all that its expressions can see.
pub(crate) struct Frame<'a, 'h> {
    pub name: &'a str,
    pub state: &'a State,
    pub input: &'a Value,
    pub context: &'a dyn Fn(Context) -> Value,
    pub variable: &'a dyn Fn(&str) -> Option<Value>,
    pub paid: &'a core::cell::Cell<usize>,
    pub host: &'h mut dyn Host,
    /// For `TestState`: the data after each stage.
    pub inspection: Option<Map<String, Value>>,
}

/// How a state is left.
#[derive(Default)]
pub(crate) struct Exit {
    /// `None` is the state's input.
    pub output: Option<Value>,
    pub assigned: Vec<(String, Value)>,
    /// `None` ends the branch.
    pub next: Option<String>,
}

impl<'a> Frame<'a, '_> {
    pub fn is_jsonata(&self) -> bool {
        self.state.language == Language::Jsonata
    }

    pub fn inspect(&mut self, stage: &str, value: &Value) {
        if let Some(inspection) = &mut self.inspection {
            inspection.insert(stage.into(), value.clone());
        }
    }

    /// The input after `InputPath`.
    pub fn data(&self) -> Result<Cow<'a, Value>, Fault> {
        self.select(self.state.input_path.as_ref(), Cow::Borrowed(self.input))
    }

    pub fn evaluate(&mut self, template: &Template, data: &Value) -> Result<Value, Fault> {
        Ok(template.evaluate(&self.scope(data), self.host)?)
    }

    /// Evaluates a template with the variable `$operation`, whose result is also `$states.result`.
    pub fn evaluate_for(&mut self, template: &Template, operation: &Value) -> Result<Value, Fault> {
        let (data, outer) = (self.data()?, self.variable);
        let variable = |name: &str| if name == "operation" { Some(operation.clone()) } else { outer(name) };
        let scope = Scope { variable: &variable, result: operation.get("result"), ..self.scope(&data) };
        Ok(template.evaluate(&scope, self.host)?)
    }

    /// What a task is called with, or the branches of a `Parallel` start with.
    pub fn arguments(&mut self, data: &Value) -> Result<Value, Fault> {
        let state = self.state;
        let Some(template) = &state.arguments else { return Ok(data.clone()) };
        let arguments = self.evaluate(template, data)?;
        self.bounded(arguments)
    }

    /// Carries out a `Pass`, `Choice` or `Succeed` state, fails a `Fail` state, or leaves a `Wait` state.
    pub fn pass(&mut self) -> Result<Exit, Fault> {
        let (state, data) = (self.state, self.data()?);
        if !self.is_jsonata() && !matches!(state.kind, Kind::Pass(Some(_))) {
            self.inspect("afterInputPath", &data);
        }
        let (mut assign, mut output, mut next) = (&state.assign, &state.output, state.next.as_ref());
        match &state.kind {
            Kind::Pass(Some(result)) => {
                self.inspect("result", result);
                return self.finish(result.clone());
            }
            Kind::Pass(None) if !self.is_jsonata() => {
                let result = self.arguments(&data)?;
                self.inspect("afterParameters", &result);
                return self.finish(result);
            }
            Kind::Choice { rules, default } => {
                next = default.as_ref();
                let conditions = rules.iter().map(|rule| &rule.condition);
                if let Some(rule) = Condition::first(conditions, &self.scope(&data), self.host)?.map(|at| &rules[at]) {
                    (assign, output, next) = (&rule.assign, &rule.output, Some(&rule.next));
                }
                if next.is_none() {
                    let fault = Fault::new("States.NoChoiceMatched", "No rule matched, and the state has no Default.");
                    return Err(Fault { origin: Origin::Expression(None), ..fault });
                }
            }
            Kind::Fail { error, cause } => {
                let error = error.as_ref().map(|error| self.string(error, "Error", &data)).transpose()?;
                let cause = cause.as_ref().map(|cause| self.string(cause, "Cause", &data)).transpose()?;
                return Err(Fault { origin: Origin::FailState, ..Fault::reported(error, cause) });
            }
            _ => {} // the state passes its data on
        }
        let assigned = self.assign(assign.as_ref(), &self.scope(&data))?;
        let output = match output {
            Some(output) => Cow::Owned(self.evaluate(output, &data)?),
            None => self.select(state.output_path.as_ref(), data)?,
        };
        self.exit(output, assigned, next)
    }

    /// Leaves a state that has a result.
    pub fn finish(&mut self, result: Value) -> Result<Exit, Fault> {
        let (state, result) = (self.state, self.bounded(result)?);
        let scope = Scope { result: Some(&result), ..self.scope(&result) };
        let assigned = self.assign(state.assign.as_ref(), &scope)?;
        let result = match state.output.as_ref().or(state.result_selector.as_ref()) {
            Some(template) => template.evaluate(&scope, self.host)?,
            None => result,
        };
        if self.is_jsonata() {
            return self.exit(Cow::Owned(result), assigned, state.next.as_ref());
        }
        self.inspect("afterResultSelector", &result);
        let merged = self.merge(state.result_path.as_ref(), result)?;
        self.inspect("afterResultPath", &merged);
        let output = self.select(state.output_path.as_ref(), merged)?;
        self.exit(output, assigned, state.next.as_ref())
    }

    /// Leaves a state through a catcher.
    pub fn catch(&mut self, catcher: &Catcher, fault: &Fault) -> Result<Exit, Fault> {
        let error = fault.output();
        let scope = Scope { error_output: Some(&error), ..self.scope(&error) };
        let assigned = self.assign(catcher.assign.as_ref(), &scope)?;
        let output = match &catcher.output {
            Some(output) => Cow::Owned(output.evaluate(&scope, self.host)?),
            None if self.is_jsonata() => Cow::Owned(error),
            None => self.merge(catcher.result_path.as_ref(), error)?,
        };
        self.exit(output, assigned, Some(&catcher.next))
    }

    /// When a `Wait` state ends.
    pub fn wait_end(&mut self, now: Millis) -> Result<Millis, Fault> {
        let (state, data) = (self.state, self.data()?);
        let (template, field) = match &state.kind {
            Kind::WaitFor(template) => (template, "Seconds"),
            Kind::WaitUntil(template) => (template, "Timestamp"),
            _ => return Ok(now),
        };
        let path = template.source().unwrap_or_default();

        let value = self.evaluate(template, &data)?;
        let (expected, problem) = if field == "Timestamp" {
            if let Some(at) = value.as_str().and_then(time::parse) {
                return Ok(u64::try_from(at).unwrap_or(0));
            }
            ("timestamp", "does not reference a valid ISO-8601 extended offset date-time format string")
        } else {
            match self.integer(&value).map(u64::try_from) {
                Some(Ok(seconds)) => return Ok(now + seconds.min(SECONDS_MAX) * 1000),
                Some(Err(_)) => ("non-negative integer", "references a negative value"),
                None => ("integer", "cannot be parsed as a long value"),
            }
        };
        Err(if self.is_jsonata() {
            unexpected(template, field, expected, &value)
        } else {
            Fault::runtime(format!("The {field}Path parameter {problem}: {path} == {}", plain(&value)))
        })
    }

    pub fn string(&mut self, template: &Template, field: &str, data: &Value) -> Result<String, Fault> {
        match self.evaluate(template, data)? {
            Value::String(text) => Ok(text),
            value if self.is_jsonata() => Err(unexpected(template, field, "string", &value)),
            value => Err(Fault::runtime(format!("The field {field} must be a string, but is {}.", json::text(&value)))),
        }
    }

    /// Evaluates a field that is a whole number of at least 0.
    pub fn count(&mut self, template: &Option<Template>, field: &str, data: &Value) -> Result<Option<u64>, Fault> {
        let Some(template) = template else { return Ok(None) };
        let value = self.evaluate(template, data)?;
        Err(match self.integer(&value).map(u64::try_from) {
            Some(Ok(count)) => return Ok(Some(count)),
            _ if self.is_jsonata() => unexpected(template, field, "non-negative integer", &value),
            Some(Err(_)) if field == "MaxConcurrency" => {
                Fault::runtime(format!("Expected non-negative integer for {field}, got '{value}' instead."))
            }
            Some(Err(_)) => Fault::runtime(format!("{field} cannot be negative.")),
            None => not_a_number(template, field, "integer", &value),
        })
    }

    /// Evaluates a field that is a positive number of seconds.
    pub fn seconds(&mut self, template: &Option<Template>, field: &str, data: &Value) -> Result<Option<u64>, Fault> {
        match (self.count(template, field, data)?, template) {
            (Some(0), Some(template)) if self.is_jsonata() => {
                Err(unexpected(template, field, "positive integer", &json!(0)))
            }
            (Some(0), _) => Err(Fault::runtime(format!("{field} must be positive."))),
            (seconds, _) => Ok(seconds.map(|seconds| seconds.min(SECONDS_MAX))),
        }
    }

    pub fn percentage(&mut self, template: &Option<Template>, field: &str, data: &Value) -> Result<Option<f64>, Fault> {
        let Some(template) = template else { return Ok(None) };
        let value = self.evaluate(template, data)?;
        Err(match value.as_f64().or_else(|| value.as_str().filter(|_| !self.is_jsonata())?.parse().ok()) {
            Some(percentage) if (0.0..=100.0).contains(&percentage) => return Ok(Some(percentage)),
            _ if self.is_jsonata() => unexpected(template, field, "number from 0 to 100", &value),
            Some(_) => Fault::runtime(format!("{field} must be between 0 and 100.")),
            None => not_a_number(template, field, "float", &value),
        })
    }

    pub fn bounded(&self, value: Value) -> Result<Value, Fault> {
        if json::fits(&value, DATA_BYTES_MAX) { Ok(value) } else { Err(Fault::too_large(self.name)) }
    }

    /// A path may also refer to the digits of a number.
    fn integer(&self, value: &Value) -> Option<i64> {
        match value {
            Value::String(digits) if !self.is_jsonata() => digits.parse().ok(),
            value => {
                value.as_i64().or_else(|| value.as_f64().filter(|float| float % 1.0 == 0.0).map(|float| float as i64))
            }
        }
    }

    fn scope<'s>(&self, data: &'s Value) -> Scope<'s>
    where
        'a: 's,
    {
        let Self { input, context, variable, paid, .. } = *self;
        Scope { data, input, result: None, error_output: None, context, variable, paid }
    }

    fn select(&self, path: Option<&Path>, data: Cow<'a, Value>) -> Result<Cow<'a, Value>, Fault> {
        Ok(match path {
            _ if self.is_jsonata() => data,
            Some(path) if path.is_root() => data,
            Some(path) => Cow::Owned(path.select(&self.scope(&data))?),
            None => Cow::Owned(json!({})),
        })
    }

    fn merge(&self, path: Option<&ReferencePath>, result: Value) -> Result<Cow<'a, Value>, Fault> {
        Ok(match path {
            Some(path) if path.is_root() => Cow::Owned(result),
            Some(path) => Cow::Owned(path.insert(self.input.clone(), result)?),
            None => Cow::Borrowed(self.input),
        })
    }

    fn assign(&mut self, template: Option<&Template>, scope: &Scope) -> Result<Vec<(String, Value)>, Fault> {
        let Some(template) = template else { return Ok(Vec::new()) };
        match template.evaluate(scope, self.host)? {
            assigned if !json::fits(&assigned, DATA_BYTES_MAX) => Err(Fault::new(
                DATA_LIMIT_EXCEEDED,
                format!("The state '{}' assigns more than {DATA_BYTES_MAX} bytes to variables.", self.name),
            )),
            Value::Object(variables) => Ok(variables.into_iter().collect()),
            other => Err(unexpected(template, "Assign", "object", &other)),
        }
    }

    fn exit(&self, output: Cow<Value>, assigned: Vec<(String, Value)>, next: Option<&String>) -> Result<Exit, Fault> {
        let output = match output {
            Cow::Borrowed(_) => None,
            Cow::Owned(output) => Some(self.bounded(output)?),
        };
        Ok(Exit { output, assigned, next: next.cloned() })
    }
}

/// The error for a JSONata expression whose result has the wrong type.
pub(crate) fn unexpected(template: &Template, field: &str, expected: &str, value: &Value) -> Fault {
    let constant = || Fault::runtime(format!("The field '{field}' must be of the type '{expected}'."));
    template.unexpected(expected, value).map_or_else(constant, Fault::from)
}

fn not_a_number(template: &Template, field: &str, kind: &str, value: &Value) -> Fault {
    let (path, value) = (template.source().unwrap_or_default(), plain(value));
    Fault::runtime(format!("The {field}Path field refers to value \"{value}\" which is not a valid {kind}: {path}"))
}

/// A value in a message: JSON, but a string without its quotes.
fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| json::text(value), ToOwned::to_owned)
}
