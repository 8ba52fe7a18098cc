//! The client of the Step Functions API, together with the flags that say how to print its answers.

use std::ops::Deref;

use quorate_worker::StepFunctions;

use crate::cli::shared::{Remote, aside};

pub(super) use quorate_worker::{Call, CallError};

pub(super) struct Service<'a> {
    pub remote: &'a Remote,
    api: StepFunctions,
}

impl<'a> Service<'a> {
    pub fn new(remote: &'a Remote) -> Self {
        Self { remote, api: StepFunctions::new(remote.cluster(), note) }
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
