//! Lets another thread translate and encode the long answers of a stream.
//!
//! tonic encodes an answer in the call that polls the response's body, so the stream cannot give that work to another thread. Instead the
//! stream holds a long answer back and sets a flag, and the HTTP server polls the body on another thread while the flag is set.
//!
//! | the stream is polled and     | it                                  | the flag is then |
//! |------------------------------|-------------------------------------|------------------|
//! | finds a short item           | returns the item                    | clear            |
//! | finds a long item            | holds the item back, and is pending | set              |
//! | holds an item back           | returns the item                    | set              |
//! | has just returned that item  | is pending                          | clear            |
//!
//! So the flag stays set for all fragments of an answer, and the other thread never polls the source of the items.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, ready};

use futures_core::Stream;
use futures_util::{StreamExt as _, stream};

/// An extension of a streamed response: a flag that is set while polling the response takes long.
#[derive(Clone, Debug, Default)]
pub struct SlowItem(Arc<AtomicBool>);

impl SlowItem {
    /// Whether another thread should poll the response next.
    #[must_use]
    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed) // handing the response to another thread orders the accesses
    }
}

/// Returns the same items, and a flag that is set around each item that `is_slow`.
pub(super) fn flag_slow_items<T>(
    items: impl Stream<Item = T>,
    is_slow: impl Fn(&T) -> bool,
) -> (impl Stream<Item = T>, SlowItem) {
    let flag = SlowItem::default();
    let (mut items, mut held, shared) = (Box::pin(items), None, flag.clone());
    let flagged = stream::poll_fn(move |cx| {
        if held.is_some() {
            return Poll::Ready(held.take());
        }
        if !flag.is_set() {
            match ready!(items.poll_next_unpin(cx)) {
                Some(item) if is_slow(&item) => held = Some(item),
                item => return Poll::Ready(item),
            }
        }
        flag.0.store(held.is_some(), Ordering::Relaxed);
        cx.waker().wake_by_ref();
        Poll::Pending
    });
    (flagged, shared)
}
