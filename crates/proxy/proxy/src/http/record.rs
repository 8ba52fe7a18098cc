//! Collects a request's line of the access log and its span, and writes them when the request is over, however that happens.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use http::{Method, StatusCode, Uri, Version};
use quorate_spans::{Attribute, Context, Kind, Span};

use super::headers::{Outgoing, TRACE_PARENT};
use super::request_body::RequestBody;
use super::session::Session;
use crate::access_log::Line;
use crate::backend::LiveTarget;
use crate::spans::SPANS;

/// How much of each text a span has.
const ATTRIBUTE_BYTES_MAX: usize = 512;

/// One sampled request.
pub(super) struct Record {
    session: Rc<Session>,
    client: SocketAddr,
    began: Instant,
    version: Version,
    method: Method,
    uri: Uri,
    host: String,
    id: String,
    is_logged: bool,
    /// The trace, and the span of the request if this proxy traces.
    context: Option<Context>,
    /// The span above that one, or 0. `None` unless the span is recorded.
    parent: Option<u64>,
    body: RequestBody,
    pub service: Arc<str>,
    pub target: Option<Arc<LiveTarget>>,
    pub retries: u32,
    pub status: Option<StatusCode>,
    pub tunnel_bytes_in: u64,
    pub bytes_out: u64,
    pub error: Option<String>,
    /// Whether the response was passed on to its end.
    pub is_finished: bool,
}

impl Record {
    /// `None` if the request is neither in the sample of the log nor in that of the traces. With tracing, it tells the target the trace.
    pub fn begin(session: &Rc<Session>, head: &mut Outgoing<'_>, body: &RequestBody) -> Option<Box<Self>> {
        let (is_logged, spans) = (session.worker.log.is_sampled(), SPANS.as_ref());
        if !is_logged && spans.is_none() {
            return None;
        }
        let mut context = head.request.headers.get(&TRACE_PARENT).and_then(|header| Context::parse(header.as_bytes()));
        let mut parent = None;
        if let Some(spans) = spans {
            let above = spans.tracer.sample(context);
            // A span that is not recorded must not become the parent of one that is.
            let own = if above.is_sampled || above.span == 0 { above.child() } else { above };
            head.set_trace_parent(&own.to_string());
            (context, parent) = (Some(own), above.is_sampled.then_some(above.span));
        }
        (is_logged || parent.is_some()).then(|| {
            Box::new(Self {
                session: session.clone(),
                client: head.client(),
                began: Instant::now(),
                version: head.request.version,
                method: head.request.method.clone(),
                uri: head.request.uri.clone(),
                host: String::from_utf8_lossy(head.host).into_owned(),
                id: String::from_utf8_lossy(head.id()).into_owned(),
                is_logged,
                context,
                parent,
                body: body.clone(),
                service: session.client.service.clone(),
                target: None,
                retries: 0,
                status: None,
                tunnel_bytes_in: 0,
                bytes_out: 0,
                error: None,
                is_finished: false,
            })
        })
    }

    /// Its attributes have the names of OpenTelemetry's conventions for HTTP. It has no query, no header and no body.
    fn span(&self) -> Option<Span> {
        let text = |text: &str| Attribute::Text(text[..text.floor_char_boundary(ATTRIBUTE_BYTES_MAX)].to_owned());
        let is_known = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "CONNECT", "TRACE"]
            .contains(&self.method.as_str());
        let method = if is_known { self.method.as_str() } else { "_OTHER" };
        let (context, parent) = self.context.zip(self.parent)?;
        let mut attributes = vec![
            ("http.request.method", text(method)),
            ("url.path", text(self.uri.path())),
            ("url.scheme", text(if self.session.is_tls { "https" } else { "http" })),
            ("server.address", text(&self.host)),
            ("client.address", text(&self.client.ip().to_string())),
            ("quorate.service", text(&self.service)),
            ("quorate.request_id", text(&self.id)),
        ];
        attributes
            .extend(self.status.map(|status| ("http.response.status_code", Attribute::Number(status.as_u16().into()))));
        attributes.extend(self.target.as_ref().map(|target| ("quorate.target", text(target.address.as_str()))));
        attributes.extend((self.retries > 0).then(|| ("quorate.retries", Attribute::Number(self.retries.into()))));
        let failed = self.status.filter(StatusCode::is_server_error);
        let error = failed.map(|status| self.error.clone().unwrap_or_else(|| status.to_string()));
        let ended = crate::access_log::timestamp();
        let (name, began) = (format!("{method} {}", self.service), ended.saturating_sub(self.began.elapsed()));
        Some(Span { context, parent, name, kind: Kind::Server, began, ended, attributes, error })
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        if let Some((spans, span)) = SPANS.as_ref().zip(self.span()) {
            spans.push(span);
        }
        if !self.is_logged {
            return;
        }
        let trace_id = self.context.map(|context| format!("{:032x}", context.trace));
        let protocol = match self.version {
            Version::HTTP_2 => "HTTP/2",
            Version::HTTP_10 => "HTTP/1.0",
            _ => "HTTP/1.1",
        };
        let line = Line {
            service: &self.service,
            protocol,
            method: Some(self.method.as_str()),
            host: Some(&self.host),
            // Without the query, which often holds secrets.
            path: Some(self.uri.path()),
            status: self.status.map(|status| status.as_u16()),
            request_id: Some(&self.id),
            trace_id: trace_id.as_deref(),
            target: self.target.as_ref().map(|target| target.address.as_str()),
            target_ip: self.target.as_ref().and_then(|target| target.ip.as_deref()),
            group: self.target.as_ref().map(|target| &*target.group),
            error: self.error.as_deref().or((!self.is_finished).then_some("the client left or stopped reading")),
            retries: self.retries,
            bytes_in: self.body.received_bytes() + self.tunnel_bytes_in,
            bytes_out: self.bytes_out,
            duration: self.began.elapsed(),
        };
        self.session.worker.log.write(self.client, line);
    }
}
