//! A `{% … %}` string. The [`Host`] evaluates it in another process, so it gets only the variables and the parts of `$states`
//! that the text mentions. A scan for `$name` finds them; it may find too many, but never too few.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde_json::{Map, Value};

use super::cursor::Cursor;
use super::reach::{self, Reach};
use super::{Evaluation, Failure, WORK_MAX, continues_name, weight};
use crate::{Host, json};

/// How many expressions one field may evaluate, if they see no data.
const EXPRESSIONS_MAX: usize = 4096;
/// The copy that the host gets is dropped after each expression, so it costs only this share of one that stays.
const LOAN_DIVISOR: usize = 64;
const PARTS: [&str; 4] = ["input", "result", "errorOutput", "context"];

#[derive(Clone, Debug)]
pub(crate) struct Jsonata {
    /// Without `{%` and `%}`.
    pub text: String,
    /// Within its state, such as `Arguments/foo`.
    location: String,
    /// All that follows a `$`, even within a string.
    pub names: BTreeSet<String>,
    /// Which of [`PARTS`] it may use.
    parts: [bool; 4],
    /// What it may read of `$states`.
    pub(super) reaches: Vec<Reach>,
}

/// What a `$name` outside of strings and comments is.
#[derive(Clone, Copy, PartialEq)]
enum Use<'a> {
    /// It is read, with the name of the field that follows it.
    Read(&'a str),
    Called,
    Bound,
}

impl Jsonata {
    /// Returns the expression within a string, if it is one.
    pub fn within(text: &str) -> Option<&str> {
        Some(text.strip_prefix("{%")?.strip_suffix("%}")?.trim())
    }

    pub fn new(text: &str, location: String) -> Self {
        let (mut names, mut parts) = (BTreeSet::new(), [false; 4]);
        for rest in text.split('$').skip(1) {
            let (name, rest) = split_name(rest);
            if name == "states" {
                let part =
                    rest.strip_prefix('.').and_then(|rest| PARTS.iter().position(|part| *part == split_name(rest).0));
                match part {
                    // The operator `%` leads back from a part to all of `$states`.
                    Some(part) if !text.contains('%') => parts[part] = true,
                    _ => parts = [true; 4],
                }
            } else if !name.is_empty() && !rest.starts_with('(') {
                names.insert(name.into());
            }
        }
        Self { text: text.into(), location, names, parts, reaches: reach::of_jsonata(text) }
    }

    /// Whether it reads this field of `$states` by name.
    pub fn reads(&self, part: &str) -> bool {
        let mut reads = false;
        self.scan(&mut |name, usage| reads |= name == "states" && usage == Use::Read(part));
        reads
    }

    /// Visits the variables that it reads and does not bind itself.
    pub fn visit_variables(&self, visit: &mut dyn FnMut(&str)) {
        let mut bound = BTreeSet::from(["states", ""]);
        self.scan(&mut |name, usage| match usage {
            Use::Bound => drop(bound.insert(name)),
            Use::Read(_) if !bound.contains(name) => visit(name),
            Use::Read(_) | Use::Called => {}
        });
    }

    fn scan<'a>(&'a self, visit: &mut dyn FnMut(&'a str, Use<'a>)) {
        // A quote within a regular expression can end the scan early, which costs only the names that follow it.
        let _ = Cursor::whole(&self.text, |cursor| {
            let (mut is_in_parameters, mut previous) = (false, ' ');
            while cursor.quoted()?.is_some() || !cursor.rest.is_empty() {
                if cursor.take("/*") {
                    cursor.rest = cursor.rest.split_once("*/").map_or("", |(_, rest)| rest);
                } else if cursor.take("`") {
                    cursor.rest = cursor.rest.split_once('`').map_or("", |(_, rest)| rest);
                } else if cursor.take("$") {
                    let name = cursor.take_while(continues_name);
                    let rest = cursor.rest.trim_start();
                    let usage = match rest.strip_prefix('.') {
                        _ if is_in_parameters || rest.starts_with(":=") || matches!(previous, '@' | '#') => Use::Bound,
                        _ if rest.starts_with('(') => Use::Called,
                        field => Use::Read(field.map_or("", |field| split_name(field).0)),
                    };
                    visit(name, usage);
                    previous = '$';
                } else if cursor.rest.starts_with(continues_name) {
                    is_in_parameters |=
                        matches!(cursor.take_while(continues_name), "function" | "λ") && cursor.token("(");
                } else if !cursor.rest.starts_with(['\'', '"']) {
                    previous = cursor.character().unwrap_or(' ');
                    is_in_parameters &= previous != ')';
                }
            }
            Ok(())
        });
    }

    pub(super) fn evaluate(&self, evaluation: &mut Evaluation, host: &mut dyn Host) -> Result<Value, Failure> {
        let scope = evaluation.scope;
        let needed = reach::inside(&self.reaches, "context").map(reach::context).max();
        let context = needed.map(|needed| evaluation.context(needed));
        let values = [Some(scope.input), scope.result, scope.error_output, context.as_deref()];
        let used = PARTS.iter().zip(values).zip(self.parts).filter(|(_, is_used)| *is_used);
        let states: Value = used.filter_map(|((name, value), _)| Some((*name, value?.clone()))).collect();
        let mut bindings = Map::from_iter([("states".into(), states)]);
        for name in &self.names {
            if let Some(value) = evaluation.variable(name)? {
                bindings.insert(name.clone(), (*value).clone());
            }
        }
        evaluation.pay(WORK_MAX / EXPRESSIONS_MAX + bindings.values().map(weight).sum::<usize>() / LOAN_DIVISOR)?;
        match host.jsonata(&self.text, &bindings) {
            Ok(Some(value)) => evaluation.pay(weight(&value)).map(|()| value),
            Ok(None) => Err(self.failure("returned nothing (undefined).")),
            Err(reason) => Err(self.failure(&format!("threw an error during evaluation. {reason}"))),
        }
    }

    pub(super) fn unexpected(&self, expected: &str, value: &Value) -> Failure {
        let (actual, value) = (json::type_name(value), json::text(value));
        self.failure(&format!(
            "returned an unexpected result type. Expected '{expected}', but was '{actual}' for value: {value}"
        ))
    }

    pub(super) fn failure(&self, what: &str) -> Failure {
        let Self { text, location, .. } = self;
        Failure {
            error: "States.QueryEvaluationError",
            cause: format!("The JSONata expression '{text}' specified for the field '{location}' {what}"),
            location: Some(location.clone()),
        }
    }
}

fn split_name(text: &str) -> (&str, &str) {
    text.split_at(text.find(|next| !continues_name(next)).unwrap_or(text.len()))
}
