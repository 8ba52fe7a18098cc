//! All that the pure code needs from outside: chance, and JSONata, which must run where it can be stopped.

use alloc::string::String;

use serde_json::{Map, Value};

/// The surroundings of a definition or an execution.
pub trait Host {
    /// Returns 64 random bits.
    fn random(&mut self) -> u64;

    /// Evaluates JSONata with these variables, `states` among them. `Ok(None)` is `undefined`. The error is the reason.
    fn jsonata(&mut self, expression: &str, bindings: &Map<String, Value>) -> Result<Option<Value>, String>;

    /// Checks that JSONata parses, and that it uses nothing that workflows forbid. The error is the reason.
    fn check_jsonata(&mut self, expression: &str) -> Result<(), String>;
}
