//! The idle timeout of HTTP/1.1 connections.
//!
//! A client may leave a connection idle between two requests for as long as it likes. If the server closed the connection, the client's
//! next request would fail, and HTTP clients resend only plain reads by themselves. The server closes idle connections only when few
//! connections are left. The head of a request must be complete soon after it has begun to arrive; otherwise any client could tie up a
//! connection and its memory.
//!
//! hyper has a single timeout for both cases, and starts it when it begins to wait for a head. So this file is the clock that hyper uses:
//! when the timeout has elapsed, the clock checks whether any bytes arrived meanwhile.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use hyper::rt::{Sleep, Timer};

use super::connection_limit::ConnectionLimit;

/// The clock that hyper uses for one connection.
#[derive(Clone)]
pub(super) struct IdleClock {
    /// How many bytes the client has sent.
    received_bytes: Arc<AtomicU64>,
    limit: ConnectionLimit,
}

impl IdleClock {
    pub fn new(limit: ConnectionLimit) -> Self {
        Self { received_bytes: Arc::default(), limit }
    }

    /// Counts bytes that arrived from the client.
    pub fn on_received(&self, bytes: usize) {
        self.received_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    fn received_bytes(&self) -> u64 {
        self.received_bytes.load(Ordering::Relaxed)
    }
}

impl Timer for IdleClock {
    fn sleep(&self, timeout: Duration) -> Pin<Box<dyn Sleep>> {
        let (received_before, clock) = (self.received_bytes(), self.clone());
        Box::pin(HeadTimeout(Box::pin(async move {
            loop {
                tokio::time::sleep(timeout).await;
                if clock.received_bytes() != received_before {
                    return tokio::time::sleep(timeout).await; // the head has begun, and gets one more timeout to end
                }
                if clock.limit.is_nearly_full() {
                    return;
                }
            }
        })))
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        self.sleep(deadline.saturating_duration_since(Instant::now()))
    }
}

/// The timeout for one request head.
struct HeadTimeout(Pin<Box<dyn Future<Output = ()> + Send + Sync>>);

impl Sleep for HeadTimeout {}

impl Future for HeadTimeout {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.0.as_mut().poll(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_frontend::Limits;
    use quorate_node::metrics::Metrics;

    const TIMEOUT: Duration = Duration::from_millis(2);
    /// Many times `TIMEOUT`.
    const LONG: Duration = Duration::from_millis(200);

    fn clock(connections_max: usize) -> (IdleClock, ConnectionLimit) {
        let limit =
            ConnectionLimit::new(Arc::new(Metrics::default()), &Limits { connections_max, ..Limits::default() });
        (IdleClock::new(limit.clone()), limit)
    }

    #[tokio::test]
    async fn an_idle_client_may_stay_until_few_connections_are_left() {
        let (clock, limit) = clock(4);
        let mut waiting = clock.sleep(TIMEOUT);
        let _permits = [limit.acquire(), limit.acquire(), limit.acquire()];
        tokio::time::timeout(LONG, &mut waiting).await.expect_err("one connection in four is left");
        let _last = limit.acquire().expect("the last one");
        tokio::time::timeout(LONG, &mut waiting).await.expect("the idle connection is closed");
        assert!(limit.acquire().is_err());
    }

    #[tokio::test]
    async fn a_head_that_has_begun_must_end_in_time_however_many_bytes_arrive() {
        let (clock, _limit) = clock(4);
        let mut waiting = clock.sleep(TIMEOUT);
        tokio::time::timeout(LONG, &mut waiting).await.expect_err("nothing has begun");
        let slow = async {
            loop {
                clock.on_received(1);
                tokio::time::sleep(TIMEOUT / 2).await;
            }
        };
        tokio::select! {
            () = waiting => {}
            () = slow => unreachable!("it has no end"),
        }
    }
}
