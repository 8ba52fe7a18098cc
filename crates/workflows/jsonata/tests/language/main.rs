//! The language of workflows as a whole: the parsers of `quorate-states-language` together with real JSONata.

mod definitions;
mod expressions;
mod mutations;
mod numbers;
mod patterns;

use quorate_jsonata::Unconfined;
use quorate_states_language::expression::{Failure, Scope};
use quorate_states_language::{Definition, Diagnostic};
use serde_json::{Value, json};

fn parse(text: &str) -> Result<Definition, Vec<Diagnostic>> {
    Definition::parse(text, false, &mut Unconfined)
}

/// Calls `evaluate` with this data, a small context, and the variable `$v`.
fn within<T>(data: &Value, evaluate: impl FnOnce(&Scope) -> Result<T, Failure>) -> Result<T, Failure> {
    let context = |_| json!({"State": {"Name": "A"}});
    let variable = |name: &str| (name == "v").then(|| json!({"n": 2}));
    let (context, variable, paid) = (&context, &variable, &std::cell::Cell::new(0));
    evaluate(&Scope { data, input: data, result: None, error_output: None, context, variable, paid })
}
