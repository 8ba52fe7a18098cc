//! Checks the properties of a simulated run.

use std::any::Any;

use quorate_model::{Instant, Pid};

use super::World;
use crate::cast::{AnyMessage, Asked, Claim, FAITHFUL, HostState};

impl World<'_> {
    pub(super) fn check_at_last(&mut self) {
        if self.failure.is_none() {
            self.check_state();
        }
        if self.failure.is_none() {
            self.check_end();
        }
    }

    pub(super) fn check_state(&mut self) {
        for (at, property) in self.outline.properties.iter().enumerate() {
            match property.claim {
                Claim::Always if !property.holds(self) => {
                    self.failure.get_or_insert_with(|| property.name.clone());
                    return;
                }
                Claim::Sometimes => self.seen[at] = self.seen[at] || property.holds(self),
                _ => {}
            }
        }
    }

    /// Whether all claims about the end of a run hold already.
    pub(super) fn is_at_rest(&self) -> bool {
        self.outline.properties.iter().filter(|it| it.claim == Claim::Finally).all(|property| property.holds(self))
    }

    pub(super) fn check_end(&mut self) {
        let is_faithful = self.seats.iter().all(|seat| seat.process.is_faithful());
        let is_at_rest = self.events < self.bounds.stops_after;
        let is_due = |claim| claim == Claim::History || (claim == Claim::Finally && is_at_rest);
        let mut due = self.outline.properties.iter().filter(|it| is_due(it.claim));
        let failure = due.find_map(|property| property.failure(self));
        self.failure = failure.or_else(|| (!is_faithful).then(|| FAITHFUL.to_owned()));
    }
}

impl HostState for World<'_> {
    fn pids(&self) -> &[Pid] {
        &self.outline.pids
    }

    fn live(&self, index: usize) -> Option<&dyn Any> {
        self.seats[index].process.live()
    }

    fn durable(&self, index: usize) -> &dyn Any {
        self.seats[index].process.durable()
    }

    fn unsynced_count(&self, index: usize) -> usize {
        self.seats[index].disk.unsynced_count()
    }

    fn now(&self, index: usize) -> Instant {
        self.nodes[self.seats[index].node].clock.reading(self.now)
    }

    fn asked(&self, index: usize) -> Option<Asked<'_, AnyMessage>> {
        let done = self.done.get(index)?;
        let who = &self.outline.askers[done.asker];
        let status = done.status.map(|answer| answer);
        Some(Asked { asker: who.pid, index: done.index, ask: &who.asks[done.index], status })
    }

    fn times(&self) -> Vec<Option<(u64, u64)>> {
        self.done.iter().map(|done| Some((done.invoked, done.returned))).collect()
    }
}
