//! The side towards the targets: pooled connections, and one exchange of a request and its response on them.
//!
//! An exchange runs in the task of the client's request, so nothing crosses a channel. It sends and receives at the
//! same time, and has one timer for whatever it waits for:
//!
//! | request sent | response head received | limit           | on expiry                              |
//! |--------------|------------------------|-----------------|----------------------------------------|
//! | no           | no                     | `body`          | 408 if the client is slow, else 504    |
//! | yes          | no                     | `response_head` | 504                                    |
//! | either       | yes                    | `body`          | the response is cut off                |

mod connection;
mod decode;
pub(super) mod fuzz;
mod http1;
mod http2;
mod keep_alive;
mod pool;
mod watched;

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::response::Parts;
use quorate_service_catalog::TargetProtocol;

pub(super) use self::pool::{Pool, Slot};
use super::headers::Outgoing;
use super::pipe::Source;
use super::request_body::RequestBody;
use super::session::Session;
use super::trail::Trail;
use crate::backend::{LiveTarget, Reservation};
use crate::failures;
use crate::table::Served;
use crate::transport::{Origin, Stream};

/// One request to one target, and its response, whose body it is the source of.
pub(super) trait Exchange: Source {
    /// Whether the connection has carried another request. If such a one fails, the target may just have closed it as idle or used up.
    fn is_reused(&self) -> bool;

    /// The head of the final response, without the fields that describe the connection.
    fn poll_head(&mut self, cx: &mut Context<'_>) -> Poll<Result<Parts, Failure>>;

    /// Goes on sending the request's body while nobody reads the response.
    fn poll_upload(&mut self, cx: &mut Context<'_>) -> Result<(), Failure>;

    /// After `101 Switching Protocols`: the connection, and what the target has sent behind the head.
    fn into_tunnel(self: Box<Self>) -> Option<(Stream, Bytes)> {
        None
    }
}

/// Why an exchange failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Failure {
    /// The target has seen nothing of the request.
    #[error("the target cannot be reached")]
    Unreachable,
    /// The target has not worked on the request: nothing was written, or HTTP/2 says so.
    #[error("the target did not accept the request")]
    NotAccepted,
    /// The target may have worked on the request.
    #[error("the target closed the connection without an answer")]
    Closed,
    #[error("the target reset the stream")]
    Reset,
    #[error("the target's response broke off")]
    Truncated,
    #[error("the target's response is not valid HTTP, or its head is too large")]
    Malformed,
    #[error("the target did not answer in time")]
    TargetTimeout,
    #[error("{}", failures::TARGET_IS_DOWN)]
    Down,
    /// The client's fault, like the next ones.
    #[error("the request's body broke off or is malformed")]
    RequestBody,
    #[error("the request's body did not arrive in time")]
    ClientTimeout,
    #[error("the client did not read the response in time")]
    SlowReader,
    #[error("the request cannot be expressed in the target's version of HTTP")]
    Untranslatable,
    #[error("the request's body is larger than this service allows")]
    TooLarge,
}

impl Failure {
    /// Whether it is the client's fault.
    pub fn is_of_client(self) -> bool {
        matches!(
            self,
            Self::RequestBody | Self::ClientTimeout | Self::SlowReader | Self::Untranslatable | Self::TooLarge
        )
    }
}

/// Whether an exchange may use a connection that has been used before.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reuse {
    Allowed,
    /// Only one that the target is sure to keep: the request cannot be sent again if it meets the close.
    IfSure,
    /// After a failure: other idle HTTP/1 connections are as old, but all that one GOAWAY has refused can share the next connection.
    OnlyHttp2,
    Never,
}

/// What an exchange is made from.
pub(super) struct Attempt<'a> {
    pub session: &'a Session,
    pub served: &'a Served,
    pub target: &'a Arc<LiveTarget>,
    pub head: &'a Outgoing<'a>,
    pub body: &'a RequestBody,
    pub trail: &'a Trail,
}

impl Attempt<'_> {
    async fn dial(&self) -> Result<Stream, Failure> {
        let (client, dialer) = (&self.session.client, &self.served.dialer);
        let origin = Origin { peer: self.head.client(), local: client.local, server_name: None };
        let opening = pin!(dialer.open(self.target, Some(origin), dialer.speaks()));
        let stream = self.reservation().while_leading(opening).await;
        stream.map_err(|error| self.trail.unreachable(failures::of_dial(&error)))
    }

    fn reservation(&self) -> &Reservation {
        self.trail.reservation.as_ref().expect("the trail has the place during an attempt")
    }

    fn host(&self) -> &[u8] {
        let host = self.head.target_host();
        if host.is_empty() { self.target.host().as_bytes() } else { host }
    }
}

/// Finds or opens a connection. The request is sent while the exchange is polled.
pub(super) async fn start(attempt: &Attempt<'_>, reuse: Reuse) -> Result<Box<dyn Exchange>, Failure> {
    let slot = attempt.session.slot(attempt.target, &attempt.served.dialer, attempt.head);
    let exchange: Box<dyn Exchange> = match attempt.served.service.target_protocol {
        TargetProtocol::Http1 => http1::Exchange::start(attempt, slot, reuse).await?,
        TargetProtocol::Http2 => Box::pin(http2::Exchange::start(attempt, &slot, reuse)).await?,
    };
    Ok(match attempt.reservation().downfall(attempt.served.service.queue.wait_max) {
        Some(downfall) => Box::new(watched::Watched { exchange, downfall }),
        None => exchange,
    })
}
