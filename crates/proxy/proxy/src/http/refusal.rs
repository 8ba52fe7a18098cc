//! The answers that the proxy gives itself: a status and one line of text, or a `grpc-status`.

use std::time::Duration;

use bytes::Bytes;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::request::Parts;
use http::{Method, Response, StatusCode, Version};

use super::target::Failure;
use crate::backend;

/// Why a request gets no answer from a target.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Refusal {
    pub status: StatusCode,
    /// Printable ASCII that names no target, since any client may read it. Empty for an answer that is no error of the proxy.
    pub why: String,
    /// The request breaks the protocol. HTTP/2 resets its stream instead of answering (RFC 9113, 8.1.1).
    pub is_malformed: bool,
    pub ends_connection: bool,
    retry_after: Option<Duration>,
    content: Option<Box<Content>>,
}

/// What a rule has put into the response.
#[derive(Debug, Default, PartialEq, Eq)]
struct Content {
    fields: HeaderMap,
    /// Stands in for the line of text.
    body: Option<Bytes>,
}

impl Refusal {
    pub fn new(status: StatusCode, why: impl ToString) -> Self {
        Self {
            status,
            why: why.to_string(),
            is_malformed: false,
            ends_connection: false,
            retry_after: None,
            content: None,
        }
    }

    /// A response that a rule asks for, so far without fields and with an empty body.
    pub fn answer(status: StatusCode) -> Self {
        let mut answer = Self::new(status, "");
        answer.set_body(Bytes::new(), None);
        answer
    }

    /// Adds a field to the response. It must not be about framing or the connection.
    pub fn with_field(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.content.get_or_insert_default().fields.append(name, value);
        self
    }

    /// Replaces the line of text.
    pub fn set_body(&mut self, body: Bytes, content_type: Option<HeaderValue>) {
        let content = self.content.get_or_insert_default();
        content.body = Some(body);
        if let Some(content_type) = content_type {
            content.fields.insert(header::CONTENT_TYPE, content_type);
        }
    }

    pub fn has_body(&self) -> bool {
        self.content.as_ref().is_some_and(|content| content.body.is_some())
    }

    pub fn is_error(&self) -> bool {
        !self.why.is_empty()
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
        if is_grpc(request) && self.is_error() {
            // gRPC's "Trailers-Only": the status is 200, and the head ends the stream.
            *response.headers_mut() = self.grpc_trailers();
            response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
            return response;
        }
        let page = self.content.as_ref().and_then(|content| content.body.clone());
        *response.status_mut() = self.status;
        let fields = response.headers_mut();
        if let Some(content) = &self.content {
            fields.clone_from(&content.fields);
        }
        let text = page.unwrap_or_else(|| {
            fields.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
            format!("{}\n", self.why).into()
        });
        if !matches!(self.status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED) {
            fields.insert(header::CONTENT_LENGTH, text.len().into());
        }
        if self.is_error() {
            fields.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        }
        if let Some(wait) = self.retry_after {
            fields.insert(header::RETRY_AFTER, wait.as_secs().max(1).into());
        }
        if request.method != Method::HEAD {
            *response.body_mut() = text;
        }
        response
    }

    pub fn grpc_trailers(&self) -> HeaderMap {
        let code: u16 = match self.status {
            // UNAVAILABLE: clients take DEADLINE_EXCEEDED for their own deadline, and would not resume a stream.
            StatusCode::REQUEST_TIMEOUT | StatusCode::GATEWAY_TIMEOUT => 14,
            StatusCode::UNAUTHORIZED => 16, // UNAUTHENTICATED
            StatusCode::FORBIDDEN => 7,     // PERMISSION_DENIED
            StatusCode::TOO_MANY_REQUESTS | StatusCode::PAYLOAD_TOO_LARGE => 8, // RESOURCE_EXHAUSTED
            StatusCode::NOT_FOUND => 12,    // UNIMPLEMENTED
            StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE => 14, // UNAVAILABLE
            _ => 13,                        // INTERNAL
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
            Failure::TooLarge => Self::new(StatusCode::PAYLOAD_TOO_LARGE, failure),
            Failure::ClientTimeout | Failure::SlowReader => Self::new(StatusCode::REQUEST_TIMEOUT, failure),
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
