//! Collects a request's line of the access log, and writes it when the request is over, however that happens.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use http::{Method, StatusCode, Uri, Version};

use super::headers::Outgoing;
use super::request_body::RequestBody;
use super::session::Session;
use crate::access_log::Line;
use crate::backend::LiveTarget;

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
    /// `None` if the request is not in the sample.
    pub fn begin(session: &Rc<Session>, head: &Outgoing<'_>, body: &RequestBody) -> Option<Box<Self>> {
        session.worker.log.is_sampled().then(|| {
            Box::new(Self {
                session: session.clone(),
                client: head.client(),
                began: Instant::now(),
                version: head.request.version,
                method: head.request.method.clone(),
                uri: head.request.uri.clone(),
                host: String::from_utf8_lossy(head.host).into_owned(),
                id: String::from_utf8_lossy(head.id()).into_owned(),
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
}

impl Drop for Record {
    fn drop(&mut self) {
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
