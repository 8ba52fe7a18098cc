//! Why a request to `/v1` was not served. The status says who has to act, and `{"error": "..."}` says what to do next.

use http::{HeaderValue, Response, StatusCode, header};
use tonic::Code;
use tonic::body::Body;

use crate::json;
use crate::pages::{RETRY_AFTER, json_response};
use quorate_control::auth::Refusal::{AccessKeyNotFound, RoleNotFound, UserNotFound};
use quorate_etcd::errors;
use quorate_frontend::{Declined, Error};
use quorate_node::keyspace::Refusal;

/// Why nothing was done, or why the outcome is unknown.
#[derive(Debug)]
pub(crate) struct Refused(pub StatusCode, pub String);

impl Refused {
    pub fn bad_request(why: impl Into<String>) -> Self {
        Self(StatusCode::BAD_REQUEST, why.into())
    }

    pub fn not_found(why: impl Into<String>) -> Self {
        Self(StatusCode::NOT_FOUND, why.into())
    }

    pub fn conflict(why: impl Into<String>) -> Self {
        Self(StatusCode::CONFLICT, why.into())
    }

    pub fn unavailable(why: impl Into<String>) -> Self {
        Self(StatusCode::SERVICE_UNAVAILABLE, why.into())
    }

    pub fn response(self) -> Response<Body> {
        let mut response = json_response(self.0, &serde_json::json!({ "error": self.1 }));
        if self.0 == StatusCode::UNAUTHORIZED {
            // Not `Basic`: a browser would keep the password, and send it for the pages of other sites, too.
            response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        if self.0 == StatusCode::TOO_MANY_REQUESTS {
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
        let status = match &error {
            Error::RequestTooLarge | Error::ReadsTooMuch => StatusCode::PAYLOAD_TOO_LARGE,
            Error::NoCredentials | Error::OldToken | Error::AuthFailed | Error::NoPassword => StatusCode::UNAUTHORIZED,
            Error::Users(UserNotFound | RoleNotFound | AccessKeyNotFound) => StatusCode::NOT_FOUND,
            Error::Compacted => StatusCode::GONE,
            Error::NoSpace | Error::UserOverQuota | Error::LogFull => StatusCode::INSUFFICIENT_STORAGE,
            Error::TimedOut => StatusCode::GATEWAY_TIMEOUT, // unlike with 503, it may have been done
            Error::ReadTimedOut | Error::KeyspaceTimedOut(_) => StatusCode::GATEWAY_TIMEOUT,
            Error::OperationIdReused => StatusCode::UNPROCESSABLE_ENTITY, // as the IETF draft on `Idempotency-Key` says
            error => match errors::code(error) {
                Code::FailedPrecondition => StatusCode::CONFLICT,
                code => json::http_status(code),
            },
        };
        Self(status, sentence(&error))
    }
}

/// What is wrong, and what to do next.
pub(super) fn sentence(error: &Error) -> String {
    error.advice().map_or_else(|| error.to_string(), |advice| format!("{error}. {advice}"))
}
