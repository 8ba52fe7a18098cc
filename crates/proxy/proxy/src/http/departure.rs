//! Tells an HTTP/1 client that has left from one that has only closed its sending side.
//!
//! Both send the same FIN. They differ once they are sent something: a closed socket answers with a reset. Every response
//! begins with `HTTP/1.`, so the proxy sends these bytes ahead, one at a time, and leaves them out of the response.
//!
//! | the client closed        | and its request             | it has left if                                |
//! |--------------------------|-----------------------------|-----------------------------------------------|
//! | before the response      | waits in the queue          | a byte that is sent at once brings a reset    |
//! | before the response      | is at a target              | a byte at one of [`PROBES_MS`] brings a reset |
//! | during the response      |                             | a write fails, or the response pauses for 1 s |
//!
//! Rejected: an interim response as the probe. HTTP/1.0 has none, and scripts take it for the answer.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt;
use tokio::io::{AsyncWrite, Interest};
use tokio::time::Instant;

use super::timer::Timer;
use crate::transport::Stream;

const RESPONSE_START: &[u8; 7] = b"HTTP/1.";
/// When each byte is sent, from the client's close. A quick response arrives in one piece.
const PROBES_MS: [u64; RESPONSE_START.len()] = [250, 1000, 2000, 5000, 15_000, 30_000, 60_000];
/// How long a response may pause after the client has closed in the middle of it.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// How often the socket is looked at while it cannot wake the task, since it is readable already.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The same just after the close, when a reset is likely.
const FIRST_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// How far the client's request has come.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    Queued,
    AtTarget,
    /// The response has begun, and has moved since the last look.
    Flowing,
    Paused,
}

/// Watches a client while its request is in flight.
#[derive(Default)]
pub(super) struct Departure {
    close: Option<Close>,
    /// How many bytes of hyper's next write the client has already.
    bytes_ahead: usize,
    timer: Timer,
}

enum Close {
    BeforeResponse { at: Instant, probes: usize },
    DuringResponse { moved_at: Instant },
}

impl Departure {
    /// How many of the `length` bytes that hyper writes were sent ahead.
    pub fn take_bytes_ahead(&mut self, length: usize) -> usize {
        let taken = self.bytes_ahead.min(length);
        self.bytes_ahead -= taken;
        taken
    }

    /// Whether a client that has closed has also reset the connection.
    pub fn is_reset(&self, stream: &Stream) -> bool {
        self.close.is_some() && !matches!(stream.socket().take_error(), Ok(None))
    }

    /// Whether the client has left. If not, the task is woken for the next look. All of hyper's writes must be flushed.
    pub fn has_left(&mut self, cx: &mut Context<'_>, stream: &mut Stream, progress: Progress) -> bool {
        let has_response = matches!(progress, Progress::Flowing | Progress::Paused);
        if self.close.is_none() {
            if stream.socket().poll_read_ready(cx).is_pending() {
                return false;
            }
            let readiness = stream.socket().ready(Interest::READABLE).now_or_never();
            if readiness.is_some_and(|readiness| readiness.is_ok_and(|readiness| readiness.is_read_closed())) {
                let at = Instant::now();
                let close = if has_response {
                    Close::DuringResponse { moved_at: at }
                } else {
                    Close::BeforeResponse { at, probes: 0 }
                };
                self.close = Some(close);
                self.timer.restart();
            }
        }
        let mut interval = CHECK_INTERVAL;
        match &mut self.close {
            Some(Close::DuringResponse { moved_at }) if progress == Progress::Flowing => *moved_at = Instant::now(),
            Some(Close::DuringResponse { moved_at }) if moved_at.elapsed() >= PAUSE_MAX => return true,
            Some(Close::BeforeResponse { at, probes }) if !has_response => {
                let waited = at.elapsed();
                let is_due = PROBES_MS.get(*probes).is_some_and(|&due| waited >= Duration::from_millis(due));
                if is_due || (*probes == 0 && progress == Progress::Queued) {
                    match Pin::new(&mut *stream).poll_write(cx, &RESPONSE_START[self.bytes_ahead..=self.bytes_ahead]) {
                        Poll::Ready(Ok(1..)) => (self.bytes_ahead, *probes) = (self.bytes_ahead + 1, *probes + 1),
                        Poll::Ready(_) => return true,
                        Poll::Pending => {}
                    }
                    if let Poll::Ready(Err(_)) = Pin::new(&mut *stream).poll_flush(cx) {
                        return true;
                    }
                }
                if waited < PAUSE_MAX {
                    interval = FIRST_CHECK_INTERVAL;
                }
            }
            _ => {} // only a reset tells
        }
        while self.timer.has_expired(cx, interval) {
            self.timer.restart();
        }
        self.is_reset(stream)
    }
}
