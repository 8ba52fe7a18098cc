//! The errors of the API, with AWS's names and messages.
//!
//! Status 400 says that the request changed nothing, and 503 that it changed nothing and may be sent again. Status 500, `OutcomeUnknown`,
//! says that it may have taken effect. AWS's SDKs repeat a request after 500 and 503.

use std::fmt;

use serde_json::json;

/// The answer to a request that failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name}: {message}")]
pub struct Exception {
    /// The HTTP status.
    pub status: u16,
    /// The name by which clients tell exceptions apart, such as `InvalidArn`.
    pub name: &'static str,
    /// What is wrong, for a person.
    pub message: String,
    /// A further member that AWS's model gives this exception.
    detail: Option<(&'static str, String)>,
}

impl Exception {
    /// An exception with this HTTP status.
    pub fn new(status: u16, name: &'static str, message: impl Into<String>) -> Self {
        Self { status, name, message: message.into(), detail: None }
    }

    /// The JSON that clients expect.
    pub fn body(&self) -> String {
        let mut body = json!({"__type": self.name, "message": self.message});
        if let Some((member, value)) = &self.detail {
            body[member] = json!(value);
        }
        body.to_string()
    }

    pub(crate) fn client(name: &'static str, message: impl Into<String>) -> Self {
        Self::new(400, name, message)
    }

    pub(crate) fn with(self, member: &'static str, value: &str) -> Self {
        Self { detail: Some((member, value.to_owned())), ..self }
    }

    pub(crate) fn validation(message: impl Into<String>) -> Self {
        Self::client("ValidationException", message)
    }

    pub(crate) fn conflict(message: impl Into<String>) -> Self {
        Self::client("ConflictException", message)
    }

    pub(crate) fn quota(what: &str, count_max: usize) -> Self {
        let message = format!("A state machine can have at most {count_max} {what}. Delete some first.");
        Self::client("ServiceQuotaExceededException", message)
    }

    pub(crate) fn invalid_token() -> Self {
        Self::client("InvalidToken", "Invalid Token: 'Invalid token'")
    }

    pub(crate) fn no_machine(arn: &str) -> Self {
        Self::client("StateMachineDoesNotExist", format!("State Machine Does Not Exist: '{arn}'"))
    }

    pub(crate) fn deleting(arn: &str) -> Self {
        Self::client("StateMachineDeleting", format!("State Machine is being deleted: '{arn}'"))
    }

    pub(crate) fn wrong_machine_type() -> Self {
        Self::client("StateMachineTypeNotSupported", "This operation is not supported by this type of state machine")
    }

    pub(crate) fn no_execution(arn: &str) -> Self {
        Self::client("ExecutionDoesNotExist", format!("Execution Does Not Exist: '{arn}'"))
    }

    pub(crate) fn no_resource(arn: &str) -> Self {
        Self::client("ResourceNotFound", format!("Resource not found: '{arn}'")).with("resourceName", arn)
    }

    /// Other requests changed the same documents each time that this one tried to.
    pub(crate) fn contended() -> Self {
        Self::new(
            503,
            "ServiceUnavailable",
            "Too many requests change this resource at once. Nothing was changed; try again.",
        )
    }

    /// Something that is stored cannot be read.
    pub(crate) fn unreadable(what: &str, error: impl fmt::Display) -> Self {
        Self::new(
            500,
            "InternalFailure",
            format!("This node cannot read {what}, which a newer release may have written: {error}"),
        )
    }

    /// Whether the request may have taken effect.
    pub(crate) fn is_unknown(&self) -> bool {
        self.name == "OutcomeUnknown"
    }

    /// Whether the same request may succeed later.
    pub(crate) fn is_passing(&self) -> bool {
        self.status == 503 || self.is_unknown()
    }
}

impl From<quorate_herd::Error> for Exception {
    fn from(error: quorate_herd::Error) -> Self {
        use quorate_herd::Error;
        match error {
            Error::Unavailable(reason) => Self::new(503, "ServiceUnavailable", reason),
            Error::Unknown(reason) => {
                Self::new(500, "OutcomeUnknown", format!("The request may have taken effect: {reason}"))
            }
            Error::Refused(reason) => Self::validation(reason),
        }
    }
}
