//! What can go wrong, and what is known then.

use http::StatusCode;
use quorate_protocols::alf::Loss;

use crate::api::ClaimRow;
use crate::http::error_in;
use crate::security::asks_for_login;
use crate::workflow::Status;

/// etcd's Election service has no status for a missing permission, only this text.
const PERMISSION_DENIED: &str = "etcdserver: permission denied";

/// Why a request failed. Nothing was done, unless it is [`Error::Unknown`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// Somebody else has the lock, and the time to wait is over. Ask again.
    #[error("{why}")]
    #[non_exhaustive]
    Held {
        /// The node's explanation.
        why: String,
        /// The holders.
        by: Vec<ClaimRow>,
    },
    /// The lock is lost. Stop the work under it.
    #[error("the lock is lost, and somebody else may have it: stop the work under it")]
    Lost(Loss),
    /// The cluster has users, and the credentials are missing or wrong. See [`Security`](crate::Security).
    #[error("{0}")]
    Unauthenticated(String),
    /// No role of the user allows the request.
    #[error("{0}")]
    PermissionDenied(String),
    /// The revision that a watch or a listing needs is compacted. Read the keys again, and go on from there.
    #[error("{0}")]
    Compacted(String),
    /// The cluster refuses the request for another reason.
    #[error("{why}")]
    #[non_exhaustive]
    Refused {
        /// The HTTP status, such as 409 for a deadlock, 413 for a value that is too long, or 507 for a full disk.
        status: u16,
        /// The node's explanation, which says what to do.
        why: String,
    },
    /// No node can serve the request now. Try again later.
    #[error("no node answers: {0}")]
    Unreachable(String),
    /// A node received a write and did not confirm it. The write was done, will be done, or will never be done.
    #[error("it is not known whether the write was done: {0}")]
    Unknown(String),
    /// The execution that was awaited has ended without a result. A redrive may continue it.
    #[error("the execution has ended as {status:?}: {}", format!("{error} {cause}").trim())]
    #[non_exhaustive]
    ExecutionFailed {
        /// How it has ended.
        status: Status,
        /// The name of its error; empty if it has none.
        error: String,
        /// The explanation of that error, or the cause that its stop gave.
        cause: String,
    },
    /// What goes to an execution has no JSON, or what comes from it does not fit its Rust type. Correct the type.
    #[error("{0}")]
    InvalidPayload(String),
}

impl Error {
    /// The error for an answer that refuses a request.
    pub(crate) fn of(status: StatusCode, body: &[u8]) -> Self {
        let why = error_in(body);
        match status {
            _ if asks_for_login(status, body) => Self::Unauthenticated(why),
            status if status == StatusCode::FORBIDDEN || why == PERMISSION_DENIED => Self::PermissionDenied(why),
            StatusCode::GONE => Self::Compacted(why),
            status => Self::Refused { status: status.as_u16(), why },
        }
    }

    /// The error for a request that cannot be sent.
    pub(crate) fn invalid(why: &str) -> Self {
        Self::Refused { status: StatusCode::BAD_REQUEST.as_u16(), why: why.to_owned() }
    }
}

impl From<Loss> for Error {
    fn from(loss: Loss) -> Self {
        Self::Lost(loss)
    }
}

/// Why a lock was not granted. The client does not hold it, and has left the queue.
///
/// Programs match on all three variants, so this never gets another one. [`Error`] tells more cases apart.
#[derive(Debug, thiserror::Error)]
pub enum AcquireError {
    /// Somebody else has it, and the time to wait is over. Ask again.
    #[error("{why}")]
    Held {
        /// The node's explanation.
        why: String,
        /// The holders.
        by: Vec<ClaimRow>,
    },
    /// The cluster refuses the request: it would cause a deadlock, or its name is invalid. The text says what to do.
    #[error("{0}")]
    Refused(String),
    /// No node answers. It is unknown whether the lock is free.
    #[error("no node answers: {0}")]
    Unreachable(String),
}

impl From<Error> for AcquireError {
    fn from(error: Error) -> Self {
        match error {
            Error::Held { why, by } => Self::Held { why, by },
            Error::Unreachable(why) | Error::Unknown(why) => Self::Unreachable(why),
            refused => Self::Refused(refused.to_string()),
        }
    }
}
