//! What has arrived on an HTTP/2 stream, and waits for a slow reader.
//!
//! h2 spends about 250 bytes on each frame that waits, so a window full of small messages would take many times its size.
//! h2's own remedy is to end the connection, with the requests of all other clients. Instead, the connection's task pauses after
//! a number of frames, and packs the waiting ones of each stream into one buffer. The window opens only when the reader takes
//! the data, so a stream holds no more than its window, however it is framed.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker, ready};

use bytes::{Bytes, BytesMut};
use h2::{FlowControl, RecvStream};
use http_body::Frame;

/// A shorter frame is joined with those behind it, since the next hop may have h2's limit on small frames.
const SMALL_FRAME_BYTES_MAX: usize = 256;
/// The most that the reader gets of the packed data at once.
const PIECE_BYTES_MAX: usize = 64 << 10;
/// A reader that has taken so much, and finds no more, is faster than the sender.
const HUNGRY_BYTES: usize = 32 << 10;

/// The inboxes of one connection.
#[derive(Default)]
pub(super) struct Inboxes {
    all: RefCell<Vec<Weak<RefCell<State>>>>,
    /// Set when a reader could use a larger window.
    pub is_hungry: Cell<bool>,
}

/// The receiving half of a stream.
pub(super) struct Inbox {
    state: Rc<RefCell<State>>,
    inboxes: Rc<Inboxes>,
    taken_bytes: usize,
}

struct State {
    stream: RecvStream,
    /// It comes before the frames that h2 holds.
    packed: BytesMut,
    /// h2 wakes the last that asked for data, so packing asks in the reader's name.
    reader: Waker,
}

impl Inboxes {
    pub fn open(self: &Rc<Self>, stream: RecvStream) -> Inbox {
        let state = Rc::new(RefCell::new(State { stream, packed: BytesMut::new(), reader: Waker::noop().clone() }));
        let mut all = self.all.borrow_mut();
        if all.len() == all.capacity() {
            all.retain(|state| state.strong_count() > 0);
        }
        all.push(Rc::downgrade(&state));
        Inbox { state, inboxes: self.clone(), taken_bytes: 0 }
    }

    /// Takes all waiting frames out of h2.
    pub fn pack(&self) {
        for state in self.all.borrow().iter().filter_map(Weak::upgrade) {
            state.borrow_mut().pack();
        }
    }

    /// Calls `visit` with the window of each stream that holds data, or may get more.
    pub fn for_each_window(&self, mut visit: impl FnMut(&mut FlowControl)) {
        for state in self.all.borrow().iter().filter_map(Weak::upgrade) {
            let mut state = state.borrow_mut();
            if !state.is_at_end() {
                visit(state.stream.flow_control());
            }
        }
    }
}

impl Inbox {
    /// The next frame. The peer may then send as much again.
    pub fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        let state = &mut *self.state.borrow_mut();
        let Poll::Ready(data) = state.poll_data(cx)? else {
            state.reader.clone_from(cx.waker());
            if self.taken_bytes >= HUNGRY_BYTES {
                self.taken_bytes = 0;
                self.inboxes.is_hungry.set(true);
            }
            return Poll::Pending;
        };
        let Some(data) = data else {
            state.reader.clone_from(cx.waker());
            return Poll::Ready(ready!(state.stream.poll_trailers(cx)?).map(|trailers| Ok(Frame::trailers(trailers))));
        };
        self.taken_bytes = self.taken_bytes.saturating_add(data.len());
        state.stream.flow_control().release_capacity(data.len())?;
        Poll::Ready(Some(Ok(Frame::data(data))))
    }

    /// Whether it is already known that no frame follows.
    pub fn is_at_end(&self) -> bool {
        self.state.borrow().is_at_end()
    }
}

impl State {
    fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, h2::Error>>> {
        if self.packed.is_empty() {
            let Some(data) = ready!(self.stream.poll_data(cx)?) else { return Poll::Ready(None) };
            if data.len() >= SMALL_FRAME_BYTES_MAX || self.stream.flow_control().used_capacity() == data.len() {
                return Poll::Ready(Some(Ok(data)));
            }
            self.packed.extend_from_slice(&data);
            self.pack();
        }
        let data = if self.packed.len() > PIECE_BYTES_MAX {
            self.packed.split_to(PIECE_BYTES_MAX)
        } else {
            std::mem::take(&mut self.packed)
        };
        Poll::Ready(Some(Ok(data.freeze())))
    }

    /// An error stays in h2, and the reader gets it after the data.
    fn pack(&mut self) {
        let mut cx = Context::from_waker(&self.reader);
        while let Poll::Ready(Some(Ok(data))) = self.stream.poll_data(&mut cx) {
            self.packed.extend_from_slice(&data);
        }
    }

    fn is_at_end(&self) -> bool {
        self.packed.is_empty() && self.stream.is_end_stream()
    }
}
