//! Why a request to `/v1` was not served: `{"error": "...", "code": "..."}`. The status says who has to act, the code is for programs and
//! never changes, and the text tells a person what to do next.

use http::{HeaderValue, Response, StatusCode, header};
use quorate_control::auth::Refusal::{AccessKeyNotFound, RoleNotFound, UserNotFound};
use quorate_etcd::errors;
use quorate_frontend::{Declined, Error};
use quorate_node::keyspace::Refusal;
use serde_json::{Value, json};
use tonic::body::Body;

use crate::json;
use crate::pages::{RETRY_AFTER, json_response};

/// Why nothing was done, or why the outcome is unknown.
#[derive(Debug)]
pub(crate) struct Refused(pub Code, pub String);

macro_rules! codes {
    ($(#[doc = $description:literal] $code:ident: $status:ident $name:literal;)*) => {
        /// What a program may decide by. The first code of each status is the general one, and a later release may use a new code
        /// in its place.
        #[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
        pub enum Code { $(#[doc = $description] $code,)* }

        impl Code {
            /// All codes, by status.
            pub const ALL: &[Self] = &[$(Self::$code),*];

            /// The code as it is in JSON.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self { $(Self::$code => $name,)* }
            }

            /// The status of the answer.
            #[must_use]
            pub fn status(self) -> StatusCode {
                match self { $(Self::$code => StatusCode::$status,)* }
            }

            /// Its sentence in the manual.
            #[must_use]
            pub fn description(self) -> &'static str {
                match self { $(Self::$code => $description.trim_ascii(),)* }
            }
        }
    };
}

codes! {
    /// The request is malformed, or asks for something that cannot be.
    BadRequest: BAD_REQUEST "bad_request";
    /// The store has not reached this revision.
    FutureRevision: BAD_REQUEST "future_revision";
    /// Credentials are missing, wrong or outdated: log in again.
    Unauthenticated: UNAUTHORIZED "unauthenticated";
    /// The user lacks a permission, or a page of another site has sent the request.
    PermissionDenied: FORBIDDEN "permission_denied";
    /// Something that the request names does not exist.
    NotFound: NOT_FOUND "not_found";
    /// This node has no such path.
    NoSuchRoute: NOT_FOUND "no_such_route";
    /// The key does not exist. `revision` is that of the store.
    NoSuchKey: NOT_FOUND "no_such_key";
    /// The keyspace does not exist.
    NoSuchKeyspace: NOT_FOUND "no_such_keyspace";
    /// The node is not registered.
    NoSuchNode: NOT_FOUND "no_such_node";
    /// The lease has run out, was revoked, or never existed.
    NoSuchLease: NOT_FOUND "no_such_lease";
    /// The user does not exist.
    NoSuchUser: NOT_FOUND "no_such_user";
    /// The role does not exist.
    NoSuchRole: NOT_FOUND "no_such_role";
    /// The lock that was to be renewed is lost.
    LockLost: NOT_FOUND "lock_lost";
    /// The path takes other methods, which `Allow` names.
    MethodNotAllowed: METHOD_NOT_ALLOWED "method_not_allowed";
    /// The body did not arrive in time.
    RequestTimeout: REQUEST_TIMEOUT "request_timeout";
    /// The request does not fit the present state of the cluster.
    Conflict: CONFLICT "conflict";
    /// Another client holds the lock, and the time to wait is over.
    LockHeld: CONFLICT "lock_held";
    /// To wait for the lock would be a deadlock.
    Deadlock: CONFLICT "deadlock";
    /// The cluster's feature level is too low.
    NotUpgraded: CONFLICT "not_upgraded";
    /// The revision is compacted: read the keys again.
    Compacted: GONE "compacted";
    /// A condition does not hold, or the lock of `Quorate-Fence` is lost.
    PreconditionFailed: PRECONDITION_FAILED "precondition_failed";
    /// The request is too large, or reads too much.
    TooLarge: PAYLOAD_TOO_LARGE "too_large";
    /// The node does not know the name in `Host`.
    UnknownHost: MISDIRECTED_REQUEST "unknown_host";
    /// Another write had the same `Idempotency-Key`.
    IdempotencyKeyReused: UNPROCESSABLE_ENTITY "idempotency_key_reused";
    /// The node is busy. Nothing was done: try again later.
    TooManyRequests: TOO_MANY_REQUESTS "too_many_requests";
    /// A user or a keyspace has sent all that its rate allows. Nothing was done.
    OverRate: TOO_MANY_REQUESTS "over_rate";
    /// A fault of the node.
    Internal: INTERNAL_SERVER_ERROR "internal";
    /// Nothing was done: ask another node, or this one later.
    Unavailable: SERVICE_UNAVAILABLE "unavailable";
    /// The node reaches no member that orders the keyspace's writes. Nothing was done.
    NoLeader: SERVICE_UNAVAILABLE "no_leader";
    /// The node was removed from the cluster. Nothing was done: ask another one.
    NodeRemoved: SERVICE_UNAVAILABLE "node_removed";
    /// It is not known whether a write took effect.
    OutcomeUnknown: GATEWAY_TIMEOUT "outcome_unknown";
    /// A read got no answer in time.
    ReadTimedOut: GATEWAY_TIMEOUT "read_timed_out";
    /// A quota is reached, or a disk is full. Nothing was done.
    NoSpace: INSUFFICIENT_STORAGE "no_space";
}

impl Code {
    /// The general code of a status.
    pub(crate) fn of(status: StatusCode) -> Self {
        Self::ALL.iter().copied().find(|code| code.status() == status).unwrap_or(Self::Internal)
    }

    /// Whether asking again would not help.
    pub(crate) fn is_lasting(self) -> bool {
        self.status().is_client_error() && self.status() != StatusCode::TOO_MANY_REQUESTS
    }
}

impl Refused {
    pub fn bad_request(why: impl Into<String>) -> Self {
        Self(Code::BadRequest, why.into())
    }

    pub fn not_found(why: impl Into<String>) -> Self {
        Self(Code::NotFound, why.into())
    }

    pub fn conflict(why: impl Into<String>) -> Self {
        Self(Code::Conflict, why.into())
    }

    pub fn unavailable(why: impl Into<String>) -> Self {
        Self(Code::Unavailable, why.into())
    }

    /// `error` and `code`, and then the members of the object `details`.
    pub fn json_with(&self, details: Value) -> Value {
        let mut members = json!({"error": self.1, "code": self.0.name()});
        if let (Value::Object(members), Value::Object(details)) = (&mut members, details) {
            members.extend(details);
        }
        members
    }

    pub fn response(self) -> Response<Body> {
        self.response_with(json!({}))
    }

    /// A response that also has the members of the object `details`.
    pub fn response_with(self, details: Value) -> Response<Body> {
        let status = self.0.status();
        let mut response = json_response(status, &self.json_with(details));
        if status == StatusCode::UNAUTHORIZED {
            // Not `Basic`: a browser would keep the password, and send it for the pages of other sites, too.
            response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        if status == StatusCode::TOO_MANY_REQUESTS {
            response.headers_mut().insert(header::RETRY_AFTER, RETRY_AFTER);
        }
        response
    }
}

impl From<Refusal> for Refused {
    fn from(refusal: Refusal) -> Self {
        Self::unavailable(match refusal {
            Refusal::Behind => format!("{refusal}. Try again in a moment, or ask another node"),
            Refusal::Unfit => "bad member set".to_owned(),
            _ => sentence(&refusal.into()),
        })
    }
}

impl From<Declined> for Refused {
    fn from(declined: Declined) -> Self {
        Error::from(declined).into()
    }
}

impl From<Error> for Refused {
    fn from(error: Error) -> Self {
        let code = match &error {
            Error::RequestTooLarge | Error::ReadsTooMuch => Code::TooLarge,
            Error::NoCredentials | Error::OldToken | Error::AuthFailed | Error::NoPassword => Code::Unauthenticated,
            Error::Users(UserNotFound) => Code::NoSuchUser,
            Error::Users(RoleNotFound) => Code::NoSuchRole,
            Error::Users(AccessKeyNotFound) => Code::NotFound,
            Error::LeaseNotFound => Code::NoSuchLease,
            Error::Compacted => Code::Compacted,
            Error::FutureRevision => Code::FutureRevision,
            Error::LockHeld => Code::LockHeld,
            Error::Deadlock(_) => Code::Deadlock,
            Error::NotUpgraded => Code::NotUpgraded,
            Error::OverRate { .. } => Code::OverRate,
            Error::NoLeader | Error::KeyspaceLeaderless(_) => Code::NoLeader,
            Error::Removed => Code::NodeRemoved,
            Error::NoSpace | Error::UserOverQuota | Error::LogFull => Code::NoSpace,
            Error::TimedOut => Code::OutcomeUnknown,
            Error::ReadTimedOut | Error::KeyspaceTimedOut(_) => Code::ReadTimedOut,
            Error::OperationIdReused => Code::IdempotencyKeyReused, // 422, as the IETF draft on `Idempotency-Key` says
            error => match errors::code(error) {
                tonic::Code::FailedPrecondition => Code::Conflict,
                code => Code::of(json::http_status(code)),
            },
        };
        Self(code, sentence(&error))
    }
}

/// What is wrong, and what to do next.
pub(crate) fn sentence(error: &Error) -> String {
    error.advice().map_or_else(|| error.to_string(), |advice| format!("{error}. {advice}"))
}
