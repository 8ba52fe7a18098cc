//! The surge queue. Requests that wait for the same places form a lane, so only the first of each lane has to be looked at, and a request
//! that is tied to a busy target holds up no request for another.

use alloc::collections::{BTreeMap, BTreeSet};
use core::ops::Bound::{Excluded, Unbounded};
use core::time::Duration;

use crate::{GroupId, Slot, Wish};

/// A request in the surge queue. An older one is less.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Waiter(u64);

/// The places that a request can take.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    Group(GroupId),
    Target(Slot),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Waiting {
    pub lane: Lane,
    pub wish: Wish<'static>,
    pub deadline: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct SurgeQueue {
    waiting: BTreeMap<Waiter, Waiting>,
    lanes: BTreeSet<(Lane, Waiter)>,
    waiters_ever: u64,
}

impl SurgeQueue {
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub fn join(&mut self, waiting: Waiting) -> Waiter {
        self.waiters_ever += 1;
        self.insert(Waiter(self.waiters_ever), waiting);
        Waiter(self.waiters_ever)
    }

    /// Puts a request into a lane, before those that came after it.
    pub fn insert(&mut self, waiter: Waiter, waiting: Waiting) {
        self.lanes.insert((waiting.lane, waiter));
        self.waiting.insert(waiter, waiting);
    }

    pub fn remove(&mut self, waiter: Waiter) -> Option<Waiting> {
        let waiting = self.waiting.remove(&waiter)?;
        self.lanes.remove(&(waiting.lane, waiter));
        Some(waiting)
    }

    /// The first request of the lane that follows `lane`, or of the first lane.
    pub fn head_after(&self, lane: Option<Lane>) -> Option<(Waiter, Waiting)> {
        let start = lane.map_or(Unbounded, |lane| Excluded((lane, Waiter(u64::MAX))));
        let &(_, waiter) = self.lanes.range((start, Unbounded)).next()?;
        Some((waiter, self.waiting[&waiter]))
    }
}
