//! What the log needs to know of a request that fails or is slow. Unlike a `Record` of the access log, every request has one, so it
//! allocates nothing.
//!
//! | stage | lasts until |
//! |-------|-------------|
//! | queue | the request has a place at a target |
//! | connect | it has a connection to that target |
//! | first byte | the head of the response has arrived; this includes sending the request's body |
//! | body | the last byte of the response is handed to the client's connection |
//!
//! The times of several attempts are added. A response of unknown length may be a stream that is meant to last, so its body does not
//! make a request slow.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use http::uri::PathAndQuery;
use http::{HeaderMap, Method, StatusCode};
use quorate_logging::{Stopwatch, is_slow};

use super::headers::{Outgoing, is_grpc_failure};
use super::session::Session;
use super::target::Failure;
use crate::backend::Reservation;
use crate::failures::Failed;

/// What a request waits for.
#[derive(Clone, Copy)]
pub(super) enum Stage {
    Queue,
    Connect,
    FirstByte,
    Body,
}

/// One request. It is logged if it was slow when this is dropped.
pub(super) struct Trail {
    session: Rc<Session>,
    /// The client, if it is behind a trusted proxy.
    forwarded: Option<Box<SocketAddr>>,
    method: Method,
    path: Option<PathAndQuery>,
    stopwatch: Cell<Stopwatch<4>>,
    /// Why the latest attempt got no connection.
    unreachable: Cell<Option<String>>,
    /// The service, unless it is the one that the client connected to. All threads would count references to that name.
    routed_to: Option<Arc<str>>,
    /// The place at the target of the latest attempt.
    pub reservation: Option<Reservation>,
    pub status: Option<StatusCode>,
    /// Whether the response has said how long its body is.
    pub has_length: bool,
    /// Whether the response was passed on to its end, or the log has why not.
    pub is_settled: bool,
}

impl Trail {
    pub fn begin(session: &Rc<Session>, head: &Outgoing<'_>) -> Self {
        let request = head.request;
        session.is_queued.set(true);
        Self {
            session: session.clone(),
            forwarded: head.forwarded_client().map(Box::new),
            method: request.method.clone(),
            path: request.uri.path_and_query().cloned(),
            stopwatch: Cell::new(Stopwatch::start(Stage::Queue as u8)),
            unreachable: Cell::new(None),
            routed_to: None,
            reservation: None,
            status: None,
            has_length: false,
            is_settled: false,
        }
    }

    pub fn route_to(&mut self, service: &Arc<str>) {
        if *service != self.session.client.service {
            self.routed_to = Some(service.clone());
        }
    }

    /// Copies the path out of the connection's read buffer, which a tunnel would otherwise keep for as long as it lasts.
    pub fn release_buffer(&mut self) {
        self.path = self.path.take().and_then(|path| PathAndQuery::try_from(path.path()).ok());
    }

    pub fn enter(&self, stage: Stage) {
        self.session.is_queued.set(matches!(stage, Stage::Queue));
        let mut stopwatch = self.stopwatch.get();
        stopwatch.enter(stage as u8);
        self.stopwatch.set(stopwatch);
    }

    /// Notes why there is no connection to the target. The client is told less.
    pub fn unreachable(&self, cause: String) -> Failure {
        self.unreachable.set(Some(cause));
        Failure::Unreachable
    }

    /// All that is known about a failure.
    pub fn cause_of(&self, failure: Failure) -> String {
        self.unreachable.take().unwrap_or_else(|| failure.to_string())
    }

    pub fn failed(&self) -> Failed<'_> {
        let client = &self.session.client;
        let service = self.routed_to.as_deref().unwrap_or(&client.service);
        let client = self.forwarded.as_deref().copied().unwrap_or(client.peer);
        Failed { service, client, path: self.path.as_ref().map(PathAndQuery::path) }
    }

    pub fn target(&self) -> Option<&str> {
        self.reservation.as_ref().map(|reservation| reservation.target().address.as_str())
    }

    /// Logs and counts a failure after the head of the response, once.
    pub fn on_body_failure(&mut self, failure: Failure) {
        if std::mem::replace(&mut self.is_settled, true) {
            return;
        }
        if failure == Failure::TargetTimeout && !self.has_length {
            return self.failed().in_proxy(&"a stream was cut, since it was quiet for too long (timeouts.body)");
        }
        if let Some(reservation) = self.reservation.as_mut().filter(|_| !failure.is_of_client()) {
            reservation.failed_late();
        }
        match self.target() {
            Some(target) if !failure.is_of_client() => self.failed().at_target(target, &failure),
            _ => self.failed().at_client(&failure),
        }
    }

    /// Counts a gRPC call that does not end well.
    pub fn on_trailers(&mut self, trailers: &HeaderMap) {
        match (&mut self.reservation, trailers.get("grpc-status").filter(|status| *status != "0")) {
            (Some(reservation), Some(status)) if is_grpc_failure(status) => reservation.failed_late(),
            (Some(reservation), Some(_)) => reservation.count(|counts| counts.refusals += 1),
            _ => {}
        }
    }
}

impl Drop for Trail {
    fn drop(&mut self) {
        if !self.is_settled {
            self.failed().at_client(&"the client left or stopped reading");
            if let Some(reservation) = &self.reservation {
                reservation.abandoned();
            }
        }
        let [queue_ms, connect_ms, first_byte_ms, body_ms] = self.stopwatch.get().read_ms();
        let head_ms = queue_ms + connect_ms + first_byte_ms;
        if is_slow(if self.has_length { head_ms + body_ms } else { head_ms }) {
            let Failed { service, client, path } = self.failed();
            tracing::warn!(
                service,
                target = self.target(),
                %client,
                method = self.method.as_str(),
                path,
                status = self.status.map(|status| status.as_u16()),
                total_ms = head_ms + body_ms,
                queue_ms,
                connect_ms,
                first_byte_ms,
                body_ms,
                "a request was slow"
            );
        }
    }
}
