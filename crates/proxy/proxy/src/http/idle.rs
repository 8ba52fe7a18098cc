//! Where connections wait for their next request.
//!
//! A timer and a subscription to the drain would be a quarter of an idle connection's memory, and cost time in each
//! request. Instead, a waiting connection has one entry in its thread's list, and one task goes through the list ten
//! times a second. A wait is never too short, and too long by about a tenth of a second and one per cent.

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use super::DRAINING_IDLE_MAX;
use crate::Worker;
use crate::transport::Stream;

const TICK_MS: u64 = 100;

/// The waiting connections of one thread.
#[derive(Default)]
pub(super) struct List {
    entries: RefCell<Vec<Entry>>,
    free: RefCell<Vec<usize>>,
    is_swept: Cell<bool>,
}

struct Entry {
    /// `None` if the entry is free, or its time is up.
    waker: Option<Waker>,
    ticks_left: u64,
}

/// Ends with `true` when there is something to read, and with `false` when the time is up or the connection broke.
pub(super) struct Wait<'a> {
    stream: &'a Stream,
    worker: &'a Rc<Worker>,
    ticks: u64,
    index: Option<usize>,
}

impl<'a> Wait<'a> {
    pub fn new(stream: &'a Stream, worker: &'a Rc<Worker>, limit: Duration) -> Self {
        Self { stream, worker, ticks: ticks(limit), index: None }
    }
}

impl Future for Wait<'_> {
    type Output = bool;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<bool> {
        if let Poll::Ready(result) = self.stream.poll_readable(cx) {
            return Poll::Ready(result.is_ok());
        }
        let list = &self.worker.http.idle;
        let mut entries = list.entries.borrow_mut();
        if let Some(index) = self.index {
            let Some(waker) = &mut entries[index].waker else { return Poll::Ready(false) };
            waker.clone_from(cx.waker());
            return Poll::Pending;
        }
        let entry = Entry { waker: Some(cx.waker().clone()), ticks_left: self.ticks };
        let index = list.free.borrow_mut().pop().unwrap_or(entries.len());
        match entries.get_mut(index) {
            Some(free) => *free = entry,
            None => entries.push(entry),
        }
        if !list.is_swept.replace(true) {
            tokio::task::spawn_local(sweep(self.worker.clone()));
        }
        self.index = Some(index);
        Poll::Pending
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        let Some(index) = self.index else { return };
        let list = &self.worker.http.idle;
        list.entries.borrow_mut()[index].waker = None;
        list.free.borrow_mut().push(index);
    }
}

async fn sweep(worker: Rc<Worker>) {
    let list = &worker.http.idle;
    while list.is_swept.get() {
        tokio::time::sleep(Duration::from_millis(TICK_MS)).await;
        let ticks_max = if worker.is_draining() { ticks(DRAINING_IDLE_MAX) } else { u64::MAX };
        list.is_swept.set(false);
        for entry in list.entries.borrow_mut().iter_mut().filter(|entry| entry.waker.is_some()) {
            entry.ticks_left = entry.ticks_left.min(ticks_max) - 1;
            match entry.waker.take_if(|_| entry.ticks_left == 0) {
                Some(waker) => waker.wake(),
                None => list.is_swept.set(true),
            }
        }
    }
}

/// One more than fit, since the first tick may come at once.
fn ticks(limit: Duration) -> u64 {
    u64::try_from(limit.as_millis()).unwrap_or(u64::MAX).div_ceil(TICK_MS) + 1
}
