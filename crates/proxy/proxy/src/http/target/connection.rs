//! An HTTP/2 connection to a target, which the requests of many clients share.
//!
//! No client may end it, or hold up the others:
//!
//! | a client                            | would                                         | so                                                 |
//! |-------------------------------------|-----------------------------------------------|----------------------------------------------------|
//! | does not read                       | take the connection's window                  | the window has room for all streams                |
//! | does not read small messages        | exceed h2's limit on small frames             | they are packed into an `inbox`                    |
//! | opens many streams                  | leave none of the target's for others         | another connection is opened                       |
//! | sends a body that the target leaves | take the window that the target grants        | other bodies take another connection               |
//! | cancels request after request       | look to the target like a rapid reset         | the connection retires, and resets are spread out  |
//! | sends a large head                  | make a target like nginx end the connection   | it has the connection to itself until the response |
//!
//! A new connection is used after one PING: by then the target's SETTINGS have arrived, and a target that does not speak
//! HTTP/2 has failed before it saw a request.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use h2::client::SendRequest;
use tokio::task::AbortHandle;

use super::{Attempt, Failure};
use crate::http::frames::{Guard, Notes};
use crate::http::inbox::Inboxes;
use crate::http::{HEAD_BYTES_MAX, STREAMS_MAX};

/// How much of one body a target may send ahead.
const STREAM_WINDOW_BYTES: u32 = 256 << 10;
/// How long an unused connection may take to say goodbye.
const CLOSE_WAIT: Duration = Duration::from_secs(5);
/// The window of a connection before any WINDOW_UPDATE (RFC 9113, 6.9.2).
const FIRST_WINDOW_BYTES: u64 = 65_535;
/// With less of the target's window left, the connection takes no further body.
const SEND_WINDOW_BYTES_MIN: u64 = 16 << 10;
/// After so many cancellations, a connection takes no more requests. A target that is built on h2 allows 20 at once.
const CANCELS_MAX: u32 = 16;
/// How many of them each sweep of the pool forgets.
const CANCELS_PER_SWEEP: u32 = 2;
/// The time between the resets beyond `CANCELS_MAX`. Those of all streams fit into `CLOSE_WAIT`.
const CANCEL_INTERVAL: Duration = Duration::from_millis(20);

/// The pool holds one reference, and each exchange another.
pub(super) struct Connection {
    pub sender: SendRequest<Bytes>,
    pub inboxes: Rc<Inboxes>,
    notes: Rc<Notes>,
    task: AbortHandle,
    /// Set when a request has failed in a way that the next one would, too.
    is_retired: Cell<bool>,
    /// Set while a request with a large head waits for its response.
    pub is_reserved: Cell<bool>,
    /// Of all bodies. It includes what a reset has kept from being sent.
    pub sent_bytes: Cell<u64>,
    cancels: Cell<u32>,
    /// The pool's count of sweeps since the last request.
    pub idle_sweeps: Cell<u32>,
}

/// What a request needs of a connection, apart from a stream.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    Nothing,
    Window,
    /// No other request.
    Solitude,
}

impl Connection {
    pub async fn open(attempt: &Attempt<'_>) -> Result<Self, Failure> {
        let no_http2 = |error| attempt.trail.unreachable(format!("the target does not answer in HTTP/2: {error}"));
        let (notes, inboxes) = (Rc::<Notes>::default(), Rc::<Inboxes>::default());
        let (sender, mut connection) = h2::client::Builder::new()
            .enable_push(false)
            // Late frames on streams that some clients cancelled must not end the connection of all,
            .max_local_error_reset_streams(None)
            // nor be answered with a reset each.
            .max_concurrent_reset_streams(2 * STREAMS_MAX as usize)
            .reset_stream_duration(CLOSE_WAIT)
            .data_frame_budget(usize::MAX)
            .max_header_list_size(HEAD_BYTES_MAX as u32)
            .initial_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(STREAM_WINDOW_BYTES * (STREAMS_MAX + 1))
            .max_send_buffer_size(STREAM_WINDOW_BYTES as usize)
            .handshake(Guard::of_target(attempt.dial().await?, notes.clone()))
            .await
            .map_err(no_http2)?;
        let mut pings = connection.ping_pong().expect("this is the first call");
        let shared = (notes.clone(), inboxes.clone());
        let task = tokio::task::spawn_local(poll_fn(move |cx| {
            let (notes, inboxes) = &shared;
            let ended = Pin::new(&mut connection).poll(cx);
            if notes.resume() {
                inboxes.pack();
                cx.waker().wake_by_ref();
            }
            ended
        }));
        let connection = Self {
            sender,
            inboxes,
            notes,
            task: task.abort_handle(),
            is_retired: Cell::new(false),
            is_reserved: Cell::new(false),
            sent_bytes: Cell::new(0),
            cancels: Cell::new(0),
            idle_sweeps: Cell::new(0),
        };
        pings.ping(h2::Ping::opaque()).await.map_err(no_http2)?;
        Ok(connection)
    }

    /// Lets the requests on it finish, and takes no more.
    pub fn retire(&self) {
        self.is_retired.set(true);
    }

    /// Whether it may stay in the pool. Nothing would open the window of a connection without streams.
    pub fn is_usable(self: &Rc<Self>) -> bool {
        !self.is_retired.get() && !self.task.is_finished() && (self.streams() > 0 || self.has_window())
    }

    pub fn has_room(self: &Rc<Self>, need: Need) -> bool {
        let fits = match need {
            Need::Nothing => true,
            Need::Window => self.has_window(),
            Need::Solitude => self.streams() == 0,
        };
        let streams_max = || self.sender.current_max_send_streams().clamp(1, STREAMS_MAX as usize);
        fits && !self.is_reserved.get() && self.streams() < streams_max()
    }

    /// Resets a stream, by dropping the last of its `handles`.
    pub fn cancel(&self, handles: impl Send + 'static) {
        self.cancels.update(|cancels| cancels + 1);
        if let Some(turn) = self.cancels.get().checked_sub(CANCELS_MAX) {
            self.retire();
            after(CANCEL_INTERVAL * turn, move || drop(handles));
        }
    }

    pub fn on_sweep(self: &Rc<Self>) {
        self.cancels.update(|cancels| cancels.saturating_sub(CANCELS_PER_SWEEP));
        self.idle_sweeps.update(|sweeps| if self.streams() > 0 { 0 } else { sweeps + 1 });
    }

    fn streams(self: &Rc<Self>) -> usize {
        Rc::strong_count(self) - 1
    }

    fn has_window(&self) -> bool {
        FIRST_WINDOW_BYTES + self.notes.granted_bytes() >= self.sent_bytes.get() + SEND_WINDOW_BYTES_MIN
    }
}

impl Drop for Connection {
    /// Without a sender, h2 sends GOAWAY and ends, unless the target has stopped reading.
    fn drop(&mut self) {
        let task = self.task.clone();
        after(CLOSE_WAIT, move || task.abort());
    }
}

/// Does nothing while the thread ends.
fn after(delay: Duration, action: impl FnOnce() + Send + 'static) {
    if let Ok(runtime) = tokio::runtime::Handle::try_current() {
        runtime.spawn(async move {
            tokio::time::sleep(delay).await;
            action();
        });
    }
}
