//! Evaluates JSONata in child processes with limits on time and memory.
//!
//! JSONata is a complete programming language, and any user who may create a state machine writes it. One short expression can
//! loop for ever, allocate gigabytes in a single call, or overflow the stack of the parser. Only the kernel can stop all of
//! these, so expressions are parsed and evaluated in other processes, and the death of one is an ordinary error.
//!
//! | part        | runs in    | does                                                       |
//! |-------------|------------|------------------------------------------------------------|
//! | [`Sandbox`] | the node   | keeps a few workers, and sends each request to an idle one |
//! | [`serve`]   | a worker   | limits its own process, and answers one line with one line |
//!
//! Rejected: the limits that the library offers, because it checks them only between the steps of an evaluation.

mod dialect;
mod evaluation;
mod exact;
mod functions;
mod outline;
mod patterns;
mod sandbox;
mod stand_ins;
mod standard;
mod urls;
mod worker;

use quorate_states_language::Host;
use serde_json::{Map, Value};

pub use evaluation::{check_here, evaluate_here};
pub use sandbox::{Sandbox, Usage};
pub use worker::serve;

/// A [`Host`] that evaluates in this process, without any limit. For tests.
#[derive(Clone, Copy, Debug)]
pub struct Unconfined;

impl Host for Unconfined {
    fn random(&mut self) -> u64 {
        functions::random()
    }

    fn jsonata(&mut self, expression: &str, bindings: &Map<String, Value>) -> Result<Option<Value>, String> {
        evaluate_here(expression, bindings)
    }

    fn check_jsonata(&mut self, expression: &str) -> Result<(), String> {
        check_here(expression)
    }
}
