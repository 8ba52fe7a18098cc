//! Lets a thread's small writes follow each other, instead of each following the work on its own request.
//!
//! A write runs through the kernel's whole TCP, which pushes our code out of the processor's caches, and it may wake the reader. So a task
//! that has something to send first goes to the end of its thread's queue. The other tasks that are ready do the same, and then all write.
//! A task that is alone goes on at once.
//!
//! Rejected: tokio's `yield_now`, which asks the kernel for new events first. Also rejected: bursts towards clients of HTTP/2,
//! where the further poll costs more than it saves once there are a thousand connections. Deferring the writes below our code saves no more.

use std::task::{Context, Poll};

/// A longer response is written at once, while its bytes are in the caches.
pub(super) const BYTES_MAX: usize = 2048;

/// One write's place in the next burst.
#[derive(Default)]
pub(super) struct Turn {
    has_waited: bool,
}

impl Turn {
    /// Pending once, and then ready.
    pub fn poll(&mut self, cx: &Context<'_>) -> Poll<()> {
        if std::mem::replace(&mut self.has_waited, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}
