//! Logs the requests that fail or are slow, in all APIs.
//!
//! | what happened | level | `cause` |
//! |---------------|-------|---------|
//! | the node cannot serve the request: no leader, no room, overload, a timeout | `warn` | what the client is told |
//! | the client has made a mistake, or a condition does not hold | `debug` | the text of the frontend's error, or only the code |
//! | the answer took long, or the client left after it had waited long | `warn` | the time of each stage |
//!
//! The answer to a mistake may quote the request, and so a value or a password. That is why only texts of our own are logged for it. A
//! request is named by its call or its route, never by its keys.

use std::fmt;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::LazyLock;
use std::task::{Context, Poll};

use http::StatusCode;
use pin_project_lite::pin_project;
use quorate_etcd::rpc::{Kind, Rpc};
use quorate_etcd_messages::metadata::{RETRY_AFTER_MS, without_retry_time};
use quorate_frontend::Error;
use quorate_logging::{Stages, is_slow};
use quorate_runtime::recorder::{Served, What};
use tonic::{Code, Status};
use tracing::field::display;

/// The texts of the errors that quote nothing, the longest first.
static PLAIN_TEXTS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let mut texts = Vec::from_iter(Error::PLAIN.iter().map(Error::to_string));
    texts.sort_by_key(|text| std::cmp::Reverse(text.len()));
    texts
});

/// A request as the log names it: its client, and its method or route.
#[derive(Clone, Copy)]
pub(crate) struct Asked<'a> {
    /// A service and its method, or a method of HTTP and a route.
    call: [&'a str; 2],
    client: Option<SocketAddr>,
    /// Whether the client wants to wait, as for a lock. Such a request is never slow.
    waits: bool,
}

impl<'a> Asked<'a> {
    pub fn new(call: [&'a str; 2], client: Option<SocketAddr>) -> Self {
        Self { call, client, waits: false }
    }

    pub fn rpc(rpc: Rpc, client: Option<SocketAddr>) -> Self {
        let (service, method) = rpc.names();
        let service = service.rsplit('.').next().unwrap_or(service);
        Self { waits: rpc.kind() == Kind::Wait, ..Self::new([service, method], client) }
    }

    /// The same request, of a client that wants to wait.
    pub fn waiting(self) -> Self {
        Self { waits: true, ..self }
    }

    /// Runs the request up to the head of its answer, and logs it if that is slow. A live trace follows it meanwhile.
    pub fn time<F: Future>(self, request: F) -> Timed<'a, F> {
        let served = Served::arrive(&self);
        Timed { request, timing: Timing { asked: self, stages: Stages::start(), served, is_answered: false } }
    }

    /// Logs a call that has ended with this status.
    pub fn on_status(self, status: &Status) {
        let (code, text) = (status.code(), status.message());
        match code {
            Code::Ok => {}
            Code::Unavailable | Code::DataLoss => self.on_failure(text),
            // This comes before the search among the texts, so that a flood costs little.
            _ if status.metadata().contains_key(RETRY_AFTER_MS) => self.on_failure(text),
            // With other texts, these are for a message that is too long or cannot be decoded.
            Code::ResourceExhausted | Code::Internal if plain_text_in(text).is_some() => self.on_failure(text),
            _ => self.on_mistake(&format_args!("{code:?}"), text),
        }
    }

    /// Logs a request that was refused with this status of HTTP.
    pub fn on_refusal(self, status: StatusCode, text: &str) {
        let is_own = status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED;
        if is_own || status == StatusCode::TOO_MANY_REQUESTS {
            self.on_failure(text);
        } else {
            self.on_mistake(&status, text);
        }
    }

    /// Logs a request that the node could not serve.
    pub fn on_failure(self, cause: &str) {
        if cause.ends_with(&Error::Stopped.to_string()) {
            return self.on_mistake(&"stopping", cause); // a planned stop is no failure
        }
        let cause = without_retry_time(cause);
        tracing::warn!(call = %self, cause, client = self.client.map(display), "a request failed");
    }

    /// Logs a request that its client has to correct.
    pub fn on_mistake(self, code: &dyn fmt::Display, text: &str) {
        let client = self.client.map(display);
        tracing::debug!(call = %self, %code, cause = plain_text_in(text), client, "a request was refused");
    }
}

impl fmt::Display for Asked<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [first, second] = self.call;
        write!(out, "{first}{}{second}", if second.starts_with('/') { ' ' } else { '.' })
    }
}

fn plain_text_in(text: &str) -> Option<&'static str> {
    PLAIN_TEXTS.iter().map(String::as_str).find(|plain| text.contains(plain))
}

pin_project! {
    /// The future of a request, with its clock. An `async fn` would hold that future twice: as its argument, and while it runs.
    pub(crate) struct Timed<'a, F> {
        #[pin]
        request: F,
        timing: Timing<'a>,
    }
}

impl<F: Future> Future for Timed<'_, F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        let _current = this.timing.served.map(Served::enter);
        let polled = this.timing.stages.poll(this.request, cx);
        this.timing.is_answered = polled.is_ready();
        polled
    }
}

/// The clock of a running request. It is also dropped when the client leaves.
struct Timing<'a> {
    asked: Asked<'a>,
    stages: Stages,
    served: Option<Served>,
    is_answered: bool,
}

impl Drop for Timing<'_> {
    fn drop(&mut self) {
        if let Some(served) = self.served {
            served.end(if self.is_answered { What::Answer } else { What::Abandon });
        }
        let times_ms @ [receive_ms, auth_ms, write_ms, read_ms, forward_ms, other_ms] = self.stages.read_ms();
        let total_ms: u64 = times_ms.iter().sum();
        if is_slow(total_ms) && !self.asked.waits {
            tracing::warn!(
                call = %self.asked,
                answered = self.is_answered,
                client = self.asked.client.map(display),
                total_ms,
                receive_ms,
                auth_ms,
                write_ms,
                read_ms,
                forward_ms,
                other_ms,
                "a request was slow"
            );
        }
    }
}
