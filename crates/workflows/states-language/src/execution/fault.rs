//! Errors within an execution, and which retrier or catcher handles one.

use alloc::format;
use alloc::string::String;

use serde_json::{Value, json};

use super::{CallFailure, UNSUPPORTED, WORKER_FAILED, WORKER_KILLED};
use crate::definition::Retrier;
use crate::expression::Failure;

pub(crate) const RUNTIME: &str = "States.Runtime";
pub(crate) const QUERY_EVALUATION_ERROR: &str = "States.QueryEvaluationError";
pub(super) const DATA_LIMIT_EXCEEDED: &str = "States.DataLimitExceeded";
pub(super) const TIMEOUT: &str = "States.Timeout";

/// The longest name of an error that the API can carry, in characters.
const ERROR_LENGTH_MAX: usize = 256;
/// The longest cause that the API can carry, in characters.
const CAUSE_LENGTH_MAX: usize = 32_768;
/// The longest pause before a retry.
const PAUSE_SECONDS_MAX: u64 = 31_622_400;

/// An error on its way to a retrier, a catcher, or the end of the execution.
#[derive(Clone, Debug)]
pub(crate) struct Fault {
    pub error: Option<String>,
    pub cause: Option<String>,
    pub origin: Origin,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Origin {
    /// The error is complete.
    Reported,
    /// The history calls it `States.Timeout`, but `States.HeartbeatTimeout` matches too.
    Heartbeat,
    /// The definition has chosen the error, in a `Fail` state.
    FailState,
    /// An expression at this location failed, and the cause has yet to name the state.
    Expression(Option<String>),
}

impl Fault {
    pub fn reported(error: Option<String>, cause: Option<String>) -> Self {
        let (error, cause) = (shorten(error, ERROR_LENGTH_MAX), shorten(cause, CAUSE_LENGTH_MAX));
        Self { error, cause, origin: Origin::Reported }
    }

    pub fn new(error: &str, cause: impl Into<String>) -> Self {
        Self::reported(Some(error.into()), Some(cause.into()))
    }

    /// A flaw in the definition or its data, which nothing can catch.
    pub fn runtime(cause: impl Into<String>) -> Self {
        Self { origin: Origin::Expression(None), ..Self::new(RUNTIME, cause) }
    }

    pub fn too_large(state: &str) -> Self {
        let limit = "a size exceeding the maximum number of bytes service limit";
        Self::new(DATA_LIMIT_EXCEEDED, format!("The state/task '{state}' returned a result with {limit}."))
    }

    /// The failure in the description of a map run's child.
    pub fn of_child(description: &Value) -> Self {
        let member = |name: &str| description[name].as_str().map(String::from);
        Self::reported(member("Error"), member("Cause"))
    }

    /// Says what to do, after the cause.
    pub fn with_hint(self, hint: &str) -> Self {
        Self { cause: self.cause.map(|cause| format!("{cause} {hint}")), ..self }
    }

    pub fn too_many_failures() -> Self {
        Self::new("States.ExceedToleratedFailureThreshold", "The specified tolerated failure threshold was exceeded")
    }

    /// Completes the cause of a failed expression.
    pub fn within(self, state: &str, entered: u64) -> Self {
        if !matches!(self.origin, Origin::Expression(_)) {
            return self;
        }
        let place = format!("the state '{state}' (entered at the event id #{entered})");
        let cause = format!("An error occurred while executing {place}. {}", self.cause.unwrap_or_default());
        Self::reported(self.error, Some(cause))
    }

    pub fn is(&self, error: &str) -> bool {
        self.error.as_deref() == Some(error)
    }

    /// The error's name, or nothing.
    pub fn name(&self) -> &str {
        self.error.as_deref().unwrap_or_default()
    }

    /// Whether an `ErrorEquals` applies.
    fn matches(&self, errors: &[String]) -> bool {
        !self.is(RUNTIME)
            && errors.iter().any(|error| match error.as_str() {
                "States.ALL" => !self.is(DATA_LIMIT_EXCEEDED),
                "States.TaskFailed" => !self.is(DATA_LIMIT_EXCEEDED) && !self.is(TIMEOUT),
                "States.HeartbeatTimeout" if self.origin == Origin::Heartbeat => true,
                WORKER_FAILED if self.is(WORKER_KILLED) => true,
                error => self.is(error),
            })
    }

    /// Whether a catcher with this `ErrorEquals` applies. One that was written for the failures of a service must not hide that the
    /// service was never called. A retrier hides nothing, and outlasts a head that has yet to get its settings.
    pub fn is_caught_by(&self, errors: &[String]) -> bool {
        if self.is(UNSUPPORTED) { errors.iter().any(|error| error == UNSUPPORTED) } else { self.matches(errors) }
    }

    /// The first retrier that applies. If it has no attempts left, no later one is asked.
    pub fn retrier<'a>(&self, retriers: &'a [Retrier]) -> Option<(usize, &'a Retrier)> {
        retriers.iter().enumerate().find(|(_, retrier)| self.matches(&retrier.errors))
    }

    /// What a catcher sees.
    pub fn output(&self) -> Value {
        let cause = self.cause.as_deref().or(self.is(TIMEOUT).then_some(""));
        json!({"Error": self.error, "Cause": cause})
    }
}

impl From<Failure> for Fault {
    fn from(failure: Failure) -> Self {
        Self { origin: Origin::Expression(failure.location), ..Self::new(failure.error, failure.cause) }
    }
}

impl From<CallFailure> for Fault {
    fn from(failure: CallFailure) -> Self {
        Self::new(&failure.error, failure.cause)
    }
}

/// The pause before a retrier fires that has fired `retries` times, without jitter, in milliseconds.
pub(crate) fn pause(retrier: &Retrier, retries: u64) -> u64 {
    let (mut factor, mut power, mut exponent) = (1.0, retrier.backoff_rate, retries);
    while exponent > 0 {
        factor *= if exponent % 2 == 1 { power } else { 1.0 };
        power *= power;
        exponent /= 2;
    }
    let seconds_max = retrier.delay_seconds_max.unwrap_or(PAUSE_SECONDS_MAX).min(PAUSE_SECONDS_MAX);
    ((retrier.interval_seconds as f64 * factor * 1000.0) as u64).min(seconds_max * 1000)
}

fn shorten(text: Option<String>, length_max: usize) -> Option<String> {
    let mut text = text?;
    if let Some((at, _)) = text.char_indices().nth(length_max) {
        text.truncate(at);
    }
    Some(text)
}
