//! What a function knows of its task, and how it fails.

use std::fmt::{self, Display};
use std::sync::Arc;

use tokio::sync::watch;

/// The limits of a node on a result, on the name of an error and on its cause.
pub(super) const OUTPUT_BYTES_MAX: usize = 256 << 10;
const ERROR_CHARS_MAX: usize = 256;
const CAUSE_CHARS_MAX: usize = 32_768;

/// One attempt at a task.
#[derive(Clone, Debug)]
pub struct Task {
    pub(super) operation_id: Arc<str>,
    pub(super) trace_parent: Option<Arc<str>>,
    pub(super) is_cancelled: watch::Receiver<bool>,
}

impl Task {
    /// The same for all attempts. A task can come again, so give this id to whatever the function changes, as its idempotency key.
    #[must_use]
    pub fn operation_id(&self) -> &str {
        &self.operation_id
    }

    /// The W3C `traceparent` of this attempt, if its execution is traced. Make it the parent of the function's spans.
    #[must_use]
    pub fn trace_parent(&self) -> Option<&str> {
        self.trace_parent.as_deref()
    }

    /// Whether the task has timed out or was stopped. The function is not interrupted, but its result does not count.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        *self.is_cancelled.borrow()
    }

    /// Waits until [`Task::is_cancelled`] holds, or the worker has forgotten the task.
    pub async fn cancelled(&self) {
        let _ = self.is_cancelled.clone().wait_for(|is_cancelled| *is_cancelled).await; // fails when it is forgotten
    }
}

/// Why a task has no result. `?` makes [`Failure::unknown`] of any error, since an error that nobody expected may follow an effect.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failure {
    error: String,
    cause: String,
}

impl Failure {
    /// Says that no attempt with this operation id has had an effect, so nothing is compensated. `Retry` and `Catch` match `error`.
    #[must_use]
    pub fn refused(error: &str, cause: impl Display) -> Self {
        let cause = cause.to_string().chars().take(CAUSE_CHARS_MAX).collect();
        Self { error: error.chars().take(ERROR_CHARS_MAX).collect(), cause }
    }

    /// Says that the task may have had an effect. The name of the error is `Quorate.Unknown`.
    #[must_use]
    pub fn unknown(cause: impl Display) -> Self {
        Self::refused("Quorate.Unknown", cause)
    }

    /// The name of the error.
    #[must_use]
    pub fn error(&self) -> &str {
        &self.error
    }

    /// Its explanation.
    #[must_use]
    pub fn cause(&self) -> &str {
        &self.cause
    }

    pub(super) fn invalid_input(why: &dyn Display) -> Self {
        Self::refused("Quorate.Worker.InvalidInput", why)
    }

    /// The engine knows this name, and takes the effect for unknown.
    pub(super) fn invalid_output(why: &dyn Display) -> Self {
        Self::refused("Quorate.Worker.InvalidOutput", why)
    }
}

impl<E: std::error::Error> From<E> for Failure {
    fn from(error: E) -> Self {
        Self::unknown(error)
    }
}

impl Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.error, self.cause)
    }
}
