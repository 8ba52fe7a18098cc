//! The mailbox of a host: received messages wait here until the host takes them. Each lane has a queue with its own limits. Messages that
//! exceed a limit are dropped and counted.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

use super::lane::{Lane, URGENT_BYTES_MAX};
use super::{Inbound, NetConfig, NetMetrics};
use crate::buffer::Trim as _;

/// See the module.
pub(super) struct Mailbox<M> {
    /// Indexed by [`Lane`].
    queues: [Queue<M>; 2],
    /// Whether a link of the host has changed its route since the host last looked.
    is_rerouted: AtomicBool,
    doorbell: Arc<Notify>,
}

struct Queue<M> {
    waiting: Mutex<Waiting<M>>,
    len_max: usize,
    bytes_max: usize,
}

struct Waiting<M> {
    messages: VecDeque<Inbound<M>>,
    wire_bytes: usize,
}

impl<M> Queue<M> {
    fn new(len_max: usize, bytes_max: usize) -> Self {
        Self { waiting: Mutex::new(Waiting { messages: VecDeque::new(), wire_bytes: 0 }), len_max, bytes_max }
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting<M>> {
        // The queue is consistent after each statement, so it is still valid if a thread has panicked with the lock.
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<M> Mailbox<M> {
    /// An empty mailbox with the limits of `config`. Notifies `doorbell` when messages arrive.
    pub fn new(config: &NetConfig, doorbell: Arc<Notify>) -> Self {
        let urgent = Queue::new(config.mailbox_len_max, URGENT_BYTES_MAX);
        let bulk = Queue::new(config.mailbox_len_max, config.mailbox_bytes_max);
        Self { queues: [urgent, bulk], is_rerouted: AtomicBool::new(false), doorbell }
    }

    /// Makes the host run a batch.
    pub fn wake(&self) {
        self.doorbell.notify_one();
    }

    pub fn on_rerouted(&self) {
        self.is_rerouted.store(true, Ordering::Relaxed);
        self.wake();
    }

    pub fn take_rerouted(&self) -> bool {
        self.is_rerouted.load(Ordering::Relaxed) && self.is_rerouted.swap(false, Ordering::Relaxed)
    }

    /// Takes all of `messages` that the limits of the lane allow, and counts the others as dropped.
    pub fn put_all(&self, lane: Lane, messages: &mut Vec<Inbound<M>>, metrics: &NetMetrics) {
        if messages.is_empty() {
            return;
        }
        let count = messages.len() as u64;
        let mut dropped = 0;
        let queue = &self.queues[lane as usize];
        let mut waiting = queue.waiting();
        for inbound in messages.drain(..) {
            let wire_bytes = waiting.wire_bytes + inbound.wire_bytes;
            if waiting.messages.len() < queue.len_max && wire_bytes <= queue.bytes_max {
                waiting.wire_bytes = wire_bytes;
                waiting.messages.push_back(inbound);
            } else {
                dropped += 1;
            }
        }
        drop(waiting);
        metrics.received.fetch_add(count - dropped, Ordering::Relaxed);
        metrics.dropped_mailbox.fetch_add(dropped, Ordering::Relaxed);
        self.doorbell.notify_one();
    }

    pub fn trim(&self) {
        for queue in &self.queues {
            queue.waiting().messages.trim();
        }
    }

    /// Moves up to `len_max` messages of a lane to the end of `into`. Returns whether more are waiting.
    pub fn take(&self, lane: Lane, into: &mut VecDeque<Inbound<M>>, len_max: usize) -> bool {
        let mut waiting = self.queues[lane as usize].waiting();
        let count = waiting.messages.len().min(len_max);
        if into.is_empty() && count == waiting.messages.len() {
            std::mem::swap(into, &mut waiting.messages);
            waiting.wire_bytes = 0;
        } else {
            let wire_bytes: usize = waiting.messages.range(..count).map(|inbound| inbound.wire_bytes).sum();
            waiting.wire_bytes -= wire_bytes;
            into.extend(waiting.messages.drain(..count));
        }
        !waiting.messages.is_empty()
    }
}
