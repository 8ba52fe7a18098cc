//! A planned stop, as those see it who serve clients. Work that ends by itself is finished, so that its client learns the outcome. Work
//! that could go on for ever ends with [`Error::Stopped`], on which clients go on at another node.
//!
//! | under way | ends | where |
//! |-----------|------|-------|
//! | a read, a write, a snapshot | with its answer | |
//! | a watch, a stream of renewals or of leaders | at once | [`Stop::ends_stream`] |
//! | server-sent events | at once, and without an error, so that browsers connect again | `gateway/v1/watch` |
//! | a wait for a lock or an election at this node | at once; the node that forwarded it asks the next member | `local/queue` |
//! | such a wait at another node, or a long poll | after [`LINGER`], since it may be about to get its answer | [`Stop::ends_wait`] |
//!
//! `gateway/serve` closes the listener and the connections.

use std::future::pending;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use futures_core::Stream;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use tokio::sync::watch;

use crate::error::Error;

/// How long a node that stops waits for a request or an answer that may be on its way: more than a round trip around the world.
pub const LINGER: Duration = Duration::from_millis(500);

/// Whether the node was told to stop; see the module. By default it never is.
#[derive(Clone, Debug, Default)]
pub struct Stop(Option<watch::Receiver<bool>>);

impl Stop {
    /// The stop begins when `stopped` turns true, or when its sender is gone.
    #[must_use]
    pub fn new(stopped: watch::Receiver<bool>) -> Self {
        Self(Some(stopped))
    }

    /// Whether the node was told to stop.
    #[must_use]
    pub fn has_begun(&self) -> bool {
        self.0.as_ref().is_some_and(|stopped| *stopped.borrow())
    }

    /// Completes when the node is told to stop.
    pub fn begun(&self) -> impl Future<Output = ()> + Send + use<> {
        let stopped = self.0.clone();
        async move {
            let Some(mut stopped) = stopped else { return pending().await };
            let _ = stopped.wait_for(|stopped| *stopped).await; // an error means that the sender is gone
        }
    }

    /// Waits for something that may be dropped at any time.
    ///
    /// # Errors
    /// [`Error::Stopped`] if it has not ended [`LINGER`] after the node was told to stop.
    pub async fn ends_wait<T>(&self, waiting: impl Future<Output = T>) -> Result<T, Error> {
        let lingered = pin!(self.begun().then(|()| tokio::time::sleep(LINGER)));
        tokio::select! {
            biased;
            done = waiting => Ok(done),
            () = lingered => Err(Error::Stopped),
        }
    }

    /// The same items, until the node is told to stop. Then the last item is what `last` makes of [`Error::Stopped`].
    pub fn ends_stream<S: Stream + Unpin, L: Fn(Error) -> S::Item>(
        &self,
        items: S,
        last: L,
    ) -> impl Stream<Item = S::Item> + use<S, L> {
        let (mut begun, mut items) = (self.begun().boxed(), Some(items));
        stream::poll_fn(move |cx| {
            let Some(open) = &mut items else { return Poll::Ready(None) };
            if begun.poll_unpin(cx).is_ready() {
                items = None;
                return Poll::Ready(Some(last(Error::Stopped)));
            }
            open.poll_next_unpin(cx)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_endless_stream_says_once_why_it_ends() {
        let (stopping, stopped) = watch::channel(false);
        let mut items = pin!(Stop::new(stopped).ends_stream(stream::repeat(Ok(1)), Err));
        assert_eq!(items.next().await, Some(Ok(1)));
        stopping.send_replace(true);
        assert_eq!(items.collect::<Vec<_>>().await, [Err(Error::Stopped)]);
    }
}
