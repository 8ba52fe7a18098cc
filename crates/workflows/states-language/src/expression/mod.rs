//! Expressions: how a state selects, builds and tests data.
//!
//! | type              | written as                                               |
//! |-------------------|----------------------------------------------------------|
//! | [`Path`]          | `$.a[*].b`, `$$.State.Name`, `$variable.a`               |
//! | [`ReferencePath`] | `$.a[0].b`: one place, where a result is put             |
//! | [`Template`]      | JSON with `"a.$": "States.Array($.b)"` or `"{% $b %}"`   |
//! | [`Condition`]     | a rule of a `Choice` state                               |
//!
//! Each is parsed once, with its definition. An expression of a few bytes can copy its input many times, so every evaluation
//! pays from one budget for what it visits and what it creates. That bounds both time and memory.
//!
//! The texts of failures are those of AWS, because users match on them.

mod condition;
mod cursor;
mod filter;
mod functions;
mod intrinsic;
mod jsonata;
mod path;
mod pattern;
mod reach;
mod reference_path;
mod template;

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::rc::Rc;
use alloc::string::String;
use core::cell::Cell;

use serde_json::Value;

pub use condition::Condition;
pub(crate) use condition::{Operand, Relation, Test, Type};
pub use functions::{hash, seeded_fraction, uuid};
pub(crate) use intrinsic::Call;
pub(crate) use jsonata::Jsonata;
pub use path::Path;
pub use reference_path::ReferencePath;
pub(crate) use template::Node;
pub use template::Template;

/// What one evaluation may visit and create, roughly in bytes of memory.
pub const WORK_MAX: usize = 64 << 20;
/// What it costs to create a value, without its text.
const VALUE_COST: usize = 64;
/// What it costs to look at a value.
const VISIT_COST: usize = 16;

/// What an expression can see. In JSONPath, `$` is `data` and `$$` is the context. JSONata sees `$states`.
#[derive(Clone, Copy)]
pub struct Scope<'a> {
    /// `$`.
    pub data: &'a Value,
    /// `$states.input`.
    pub input: &'a Value,
    /// `$states.result`.
    pub result: Option<&'a Value>,
    /// `$states.errorOutput`.
    pub error_output: Option<&'a Value>,
    /// Builds the context object, which happens only if an expression needs it.
    pub context: &'a dyn Fn(Context) -> Value,
    /// Returns the variable of this name, which is without `$`.
    pub variable: &'a dyn Fn(&str) -> Option<Value>,
    /// Sums up what all evaluations have paid, so that the caller can bound many of them together.
    pub paid: &'a Cell<usize>,
}

/// How much of the context object an expression needs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Context {
    /// It does not read `Execution.Input`, which may be large.
    WithoutInput,
    /// It may read all of it.
    Whole,
}

/// Why an expression has no value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failure {
    /// Such as `States.Runtime` or `States.QueryEvaluationError`.
    pub error: &'static str,
    /// AWS's text, without the leading sentence that names the state.
    pub cause: String,
    /// For JSONata, the field within its state, such as `Arguments/foo`.
    pub location: Option<String>,
}

impl Failure {
    fn runtime(cause: String) -> Self {
        Self { error: "States.Runtime", cause, location: None }
    }
}

/// One evaluation: its budget, and what it has fetched from its scope.
struct Evaluation<'a> {
    scope: &'a Scope<'a>,
    work_left: usize,
    context: Option<(Context, Rc<Value>)>,
    variables: BTreeMap<String, Option<Rc<Value>>>,
}

impl<'a> Evaluation<'a> {
    fn new(scope: &'a Scope<'a>) -> Self {
        Self { scope, work_left: WORK_MAX, context: None, variables: BTreeMap::new() }
    }

    fn pay(&mut self, cost: usize) -> Result<(), Failure> {
        self.scope.paid.update(|paid| paid.saturating_add(cost));
        self.work_left = self.work_left.checked_sub(cost).ok_or_else(|| Failure {
            error: "States.DataLimitExceeded",
            cause: format!("The expressions of one field visit or create more than {} MiB of data.", WORK_MAX >> 20),
            location: None,
        })?;
        Ok(())
    }

    fn copy(&mut self, value: &Value) -> Result<Value, Failure> {
        self.pay(weight(value))?;
        Ok(value.clone())
    }

    fn context(&mut self, needed: Context) -> Rc<Value> {
        self.context.take_if(|(built, _)| *built < needed);
        self.context.get_or_insert_with(|| (needed, Rc::new((self.scope.context)(needed)))).1.clone()
    }

    fn variable(&mut self, name: &str) -> Result<Option<Rc<Value>>, Failure> {
        if let Some(known) = self.variables.get(name) {
            return Ok(known.clone());
        }
        let value = (self.scope.variable)(name).map(Rc::new);
        self.pay(value.as_deref().map_or(0, weight))?;
        self.variables.insert(name.into(), value.clone());
        Ok(value)
    }
}

/// Roughly the memory that a value takes.
fn weight(value: &Value) -> usize {
    VALUE_COST
        + match value {
            Value::String(text) => text.len(),
            Value::Number(number) => number.as_str().len().saturating_sub(VALUE_COST),
            Value::Array(items) => items.iter().map(weight).sum(),
            Value::Object(fields) => fields.iter().map(|(name, field)| name.len() + weight(field)).sum(),
            _ => 0,
        }
}

/// Whether a character may be the first of a variable's name.
pub(crate) fn starts_name(character: char) -> bool {
    character.is_alphabetic() || character == '_'
}

/// Whether a character may be a later one of a variable's name.
pub(crate) fn continues_name(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}
