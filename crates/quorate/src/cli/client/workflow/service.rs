//! The client of the Step Functions API, together with the flags that say how to print its answers.

use std::ops::Deref;

use quorate_worker::StepFunctions;
pub(super) use quorate_worker::{Call, CallError};

use crate::cli::client::Target;
use crate::cli::terminal::aside;

pub(super) struct Service<'a> {
    pub target: &'a Target,
    api: StepFunctions,
}

impl<'a> Service<'a> {
    pub fn new(target: &'a Target) -> Self {
        Self { target, api: StepFunctions::new(target.cluster(), note) }
    }
}

impl Deref for Service<'_> {
    type Target = StepFunctions;

    fn deref(&self) -> &StepFunctions {
        &self.api
    }
}

/// Tells the user something beside the output.
pub(super) fn note(text: &str) {
    aside(&format!("quorate: {text}"));
}
