//! The names of groups and targets, and the place of a request on a target.

use core::time::Duration;

/// A hash of a group's name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupId(pub u64);

/// A small number for a target. It goes to another target only after this one was removed and its last place released.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Slot(pub(crate) u32);

/// One request in flight. It must be given back with [`Balancer::release`](crate::Balancer::release).
#[derive(Debug)]
#[must_use]
pub struct Place {
    pub(crate) slot: Slot,
    /// A hash of what the request asks for. Answers to the same page can be compared.
    pub page: u32,
    pub(crate) started: Duration,
    pub(crate) is_answered: bool,
}

impl Slot {
    /// The number, from 0.
    #[must_use]
    pub fn index(self) -> usize {
        self.0 as usize
    }
}

impl Place {
    /// The target.
    #[must_use]
    pub fn slot(&self) -> Slot {
        self.slot
    }

    /// Whether the request has an outcome.
    #[must_use]
    pub fn is_answered(&self) -> bool {
        self.is_answered
    }

    /// Leaves time that was not the target's, such as a wait for the client, out of its latency.
    pub fn excuse(&mut self, time: Duration) {
        self.started = self.started.saturating_add(time);
    }

    /// When the place was given, plus the time that is excused.
    #[must_use]
    pub fn started(&self) -> Duration {
        self.started
    }
}
