//! Why a call has no result, and whether it may have had an effect.

use bytes::Bytes;
use http::{HeaderMap, Response};
use quorate_states_language::json;
use serde_json::Value;

use crate::s3;
use crate::table::Operation;
use crate::xml::Element;

/// How many letters of a service's message and of its code are kept.
const MESSAGE_LETTERS_MAX: usize = 4096;
const CODE_LETTERS_MAX: usize = 128;
/// The codes with which services ask for fewer requests. Source: botocore's standard mode of retries.
const THROTTLING: [&str; 11] = [
    "Throttling",
    "ThrottlingException",
    "ThrottledException",
    "RequestThrottledException",
    "TooManyRequestsException",
    "ProvisionedThroughputExceededException",
    "RequestLimitExceeded",
    "BandwidthLimitExceeded",
    "RequestThrottled",
    "SlowDown",
    "EC2ThrottledException",
];

/// See the module.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The settings do not name the service. Nothing was sent.
    #[error("{0}")]
    NotConfigured(String),
    /// The parameters make no request. Nothing was sent.
    #[error("{0}")]
    Invalid(String),
    /// There is no connection, or no key. Nothing was sent.
    #[error("{0}")]
    Unsent(String),
    /// The request was sent, and has no answer that can be read.
    #[error("{0}")]
    Broken(String),
    /// The service has answered, with more bytes than these.
    #[error("the answer has more than {0} bytes")]
    TooLong(usize),
    /// The service has answered with an error.
    #[error("{}: {}", .0.code, .0.message)]
    Refused(Box<Refusal>),
}

/// An error of a service.
#[derive(Clone, Debug)]
pub struct Refusal {
    /// As the service sent it, such as `NoSuchKey`; empty if it sent none.
    pub code: String,
    /// Its name in the SDK, such as `NoSuchKeyException`, if the service's model has this error.
    pub exception: Option<String>,
    /// For people.
    pub message: String,
    /// The status of the answer.
    pub status: u16,
    /// The service's id of the request.
    pub request_id: Option<String>,
    /// The headers of the answer.
    pub headers: HeaderMap,
}

impl Error {
    /// The error for a service that the settings do not name.
    #[must_use]
    pub fn not_configured(service: &str) -> Self {
        Self::NotConfigured(format!(
            "the node's configuration has no `endpoint` in [workflows.aws] or [workflows.aws.services.{service}]"
        ))
    }

    /// Whether the request has left this node.
    #[must_use]
    pub fn was_sent(&self) -> bool {
        matches!(self, Self::Broken(_) | Self::TooLong(_) | Self::Refused(_))
    }

    /// Whether this request may have had an effect.
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        match self {
            Self::Refused(refusal) => !(300..500).contains(&refusal.status) && !refusal.is_throttling(),
            _ => self.was_sent(),
        }
    }
}

impl Refusal {
    /// Reads an error in JSON or XML. Any other body is the message.
    #[must_use]
    pub fn of(answer: &Response<Bytes>) -> Self {
        Self::read(answer, None)
    }

    /// Whether the service asks for fewer requests.
    #[must_use]
    pub fn is_throttling(&self) -> bool {
        self.status == 429 || THROTTLING.contains(&self.code.as_str())
    }

    /// The same, with the name that the operation's model gives the error.
    pub(crate) fn read(answer: &Response<Bytes>, operation: Option<Operation>) -> Self {
        let (headers, status) = (answer.headers().clone(), answer.status());
        let Report { code, message, request_id: id_in_body } = Report::of(answer.body());
        let implied = operation.filter(|_| status == 404).and_then(s3::code_of_not_found);
        let kind = header(&headers, "x-amzn-errortype").or(code.as_deref()).or(implied).unwrap_or_default();
        // Its longest form is `namespace#Name:URL`.
        let kind = kind.split(':').next().and_then(|kind| kind.rsplit('#').next()).unwrap_or_default();
        let code = header(&headers, "x-amzn-query-error").and_then(|text| text.split(';').next()).unwrap_or(kind);
        let exception = operation.and_then(|it| [kind, code].iter().find_map(|code| it.model.exceptions.get(*code)));
        let message = message.as_deref().or(status.canonical_reason()).unwrap_or_default();
        Self {
            code: format!("{code:.CODE_LETTERS_MAX$}"),
            exception: exception.cloned(),
            message: format!("{message:.MESSAGE_LETTERS_MAX$}"),
            status: status.as_u16(),
            request_id: request_id(&headers).or(id_in_body),
            headers,
        }
    }
}

/// What the body of an error says.
#[derive(Default)]
struct Report {
    code: Option<String>,
    message: Option<String>,
    request_id: Option<String>,
}

impl Report {
    fn of(body: &[u8]) -> Self {
        let text = String::from_utf8_lossy(body);
        let report = if let Ok(Value::Object(members)) = json::parse(&text) {
            let member = |names: &[&str]| names.iter().find_map(|name| Some(members.get(*name)?.as_str()?.to_owned()));
            let message = member(&["message", "Message", "errorMessage"]);
            Self { code: member(&["__type", "code", "Code"]), message, request_id: None }
        } else if let Ok(root) = Element::parse(body) {
            let element = |name: &str| root.find(name).map(|element| element.text.trim().to_owned());
            Self { code: element("Code"), message: element("Message"), request_id: request_id_in(&root) }
        } else {
            Self::default()
        };
        if report.code.is_none() && report.message.is_none() && !text.trim().is_empty() {
            return Self { message: Some(text.trim().to_owned()), ..report };
        }
        report
    }
}

pub(crate) fn header<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    headers.get(name)?.to_str().ok()
}

pub(crate) fn request_id(headers: &HeaderMap) -> Option<String> {
    let id = header(headers, "x-amzn-requestid").or_else(|| header(headers, "x-amz-request-id"))?;
    Some(format!("{id:.CODE_LETTERS_MAX$}"))
}

pub(crate) fn request_id_in(root: &Element<'_>) -> Option<String> {
    let id = root.child("ResponseMetadata").unwrap_or(root).find("RequestId")?;
    Some(format!("{:.CODE_LETTERS_MAX$}", id.text))
}
