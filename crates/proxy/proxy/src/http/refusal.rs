//! The answers that the proxy gives itself: a status and one line of text, or a `grpc-status`.

use std::time::Duration;

use bytes::Bytes;
use http::header::{self, HeaderMap, HeaderValue};
use http::request::Parts;
use http::{Method, Response, StatusCode, Version};

use super::target::Failure;
use crate::backend;

/// Why a request gets no answer from a target.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Refusal {
    pub status: StatusCode,
    /// Printable ASCII that names no target, since any client may read it.
    pub why: String,
    /// The request breaks the protocol. HTTP/2 resets its stream instead of answering (RFC 9113, 8.1.1).
    pub is_malformed: bool,
    pub ends_connection: bool,
    retry_after: Option<Duration>,
}

impl Refusal {
    pub fn new(status: StatusCode, why: impl ToString) -> Self {
        Self { status, why: why.to_string(), is_malformed: false, ends_connection: false, retry_after: None }
    }

    pub fn malformed(why: impl ToString) -> Self {
        Self { is_malformed: true, ..Self::closing(StatusCode::BAD_REQUEST, why) }
    }

    /// A refusal after which an HTTP/1 connection is closed.
    pub fn closing(status: StatusCode, why: impl ToString) -> Self {
        Self { ends_connection: true, ..Self::new(status, why) }
    }

    /// The response to `request`.
    pub fn response(&self, request: &Parts) -> Response<Bytes> {
        let mut response = Response::new(Bytes::new());
        if is_grpc(request) {
            // gRPC's "Trailers-Only": the status is 200, and the head ends the stream.
            *response.headers_mut() = self.grpc_trailers();
            response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
            return response;
        }
        let text = format!("{}\n", self.why);
        *response.status_mut() = self.status;
        let fields = response.headers_mut();
        fields.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
        fields.insert(header::CONTENT_LENGTH, text.len().into());
        fields.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        if let Some(wait) = self.retry_after {
            fields.insert(header::RETRY_AFTER, wait.as_secs().max(1).into());
        }
        if request.method != Method::HEAD {
            *response.body_mut() = text.into();
        }
        response
    }

    pub fn grpc_trailers(&self) -> HeaderMap {
        let code: u16 = match self.status {
            StatusCode::REQUEST_TIMEOUT | StatusCode::GATEWAY_TIMEOUT => 4, // DEADLINE_EXCEEDED
            StatusCode::NOT_FOUND => 12,                                    // UNIMPLEMENTED
            StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE => 14, // UNAVAILABLE
            _ => 13,                                                        // INTERNAL
        };
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", code.into());
        if let Ok(message) = HeaderValue::try_from(self.why.replace('%', "%25")) {
            trailers.insert("grpc-message", message);
        }
        trailers
    }
}

impl From<Failure> for Refusal {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::RequestBody => Self::malformed(failure),
            Failure::Untranslatable => Self::new(StatusCode::BAD_REQUEST, failure),
            Failure::ClientTimeout => Self::new(StatusCode::REQUEST_TIMEOUT, failure),
            Failure::TargetTimeout => Self::new(StatusCode::GATEWAY_TIMEOUT, failure),
            _ => Self::new(StatusCode::BAD_GATEWAY, failure),
        }
    }
}

impl From<backend::Refusal> for Refusal {
    fn from(refusal: backend::Refusal) -> Self {
        let wait = match refusal {
            backend::Refusal::Full { retry_after } => retry_after,
            backend::Refusal::NoTarget | backend::Refusal::TimedOut => Duration::from_secs(1),
        };
        Self { retry_after: Some(wait), ..Self::new(StatusCode::SERVICE_UNAVAILABLE, refusal) }
    }
}

/// Whether `request` is a gRPC call. gRPC-Web is not: it is ordinary HTTP.
pub(super) fn is_grpc(request: &Parts) -> bool {
    let rest = || request.headers.get(header::CONTENT_TYPE)?.as_bytes().strip_prefix(b"application/grpc");
    request.version == Version::HTTP_2 && matches!(rest(), Some([] | [b'+' | b';', ..]))
}
