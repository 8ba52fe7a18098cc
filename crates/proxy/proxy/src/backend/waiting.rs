//! A request in the surge queue. It may be dropped at any moment, on any thread, and must neither leak a place nor miss one.
//!
//! 1. The request's mailbox is opened under the same lock as it joins the queue, so every decision finds a mailbox.
//! 2. The place is taken for the request before it is woken, so no other request can get between.
//! 3. The request looks into its mailbox and leaves its waker under one lock, so no decision falls between the two.
//! 4. A request that is dropped leaves the queue and closes its mailbox under one lock. A place in the mailbox goes to the next request.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quorate_balance::{Refusal, Waiter};

use super::{Backend, Grant};

/// How often a waiting request tells the balancer the time. Without other traffic, nobody else would notice that a pause has ended.
const TICK: Duration = Duration::from_millis(250);

type Decision = Result<Grant, Refusal>;

/// One mailbox for each request that waits, or has not yet fetched its decision.
#[derive(Default)]
pub(super) struct Mailboxes(BTreeMap<Waiter, Mailbox>);

enum Mailbox {
    Empty(Waker),
    Decided(Decision),
}

impl Mailboxes {
    pub fn open(&mut self, waiter: Waiter) {
        self.0.insert(waiter, Mailbox::Empty(Waker::noop().clone()));
    }

    /// Returns whom to wake.
    pub fn deliver(&mut self, waiter: Waiter, decision: Decision) -> Waker {
        let Some(Mailbox::Empty(waker)) = self.0.insert(waiter, Mailbox::Decided(decision)) else {
            panic!("a request in the queue has a mailbox, and is decided once");
        };
        waker
    }
}

/// The request's side of its mailbox.
pub(super) struct Waiting<'a> {
    backend: &'a Backend,
    /// `None` when the decision has been fetched.
    waiter: Option<Waiter>,
}

impl<'a> Waiting<'a> {
    pub fn new(backend: &'a Backend, waiter: Waiter) -> Self {
        Self { backend, waiter: Some(waiter) }
    }

    pub async fn decision(mut self, deadline: Duration) -> Decision {
        loop {
            let pause = deadline.saturating_sub(self.backend.now()).min(TICK);
            if let Ok(decision) = tokio::time::timeout(pause, poll_fn(|context| self.fetch(context))).await {
                return decision;
            }
            let now = self.backend.now();
            self.backend.with_state(|state| {
                state.balancer.advance(now);
                // The balancer looks only at the oldest requests, which may have been allowed to wait longer than this one.
                if let Some(waiter) = self.waiter.filter(|_| deadline <= now) {
                    state.balancer.expire(waiter);
                }
            });
        }
    }

    fn fetch(&mut self, context: &Context<'_>) -> Poll<Decision> {
        let waiter = self.waiter.expect("a decision is fetched once");
        self.backend.with_state(|state| match state.mailboxes.0.remove(&waiter) {
            Some(Mailbox::Decided(decision)) => {
                self.waiter = None;
                Poll::Ready(decision)
            }
            Some(Mailbox::Empty(_)) | None => {
                state.mailboxes.0.insert(waiter, Mailbox::Empty(context.waker().clone()));
                Poll::Pending
            }
        })
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let Some(waiter) = self.waiter else { return };
        let now = self.backend.now();
        self.backend.with_state(|state| match state.mailboxes.0.remove(&waiter) {
            Some(Mailbox::Decided(Err(_))) => {} // counted as refused
            Some(Mailbox::Decided(Ok((place, _)))) => {
                state.ledger.totals.left_queue += 1;
                state.balancer.release(place, now);
            }
            Some(Mailbox::Empty(_)) | None => {
                state.ledger.totals.left_queue += 1;
                state.balancer.leave(waiter);
            }
        });
    }
}
