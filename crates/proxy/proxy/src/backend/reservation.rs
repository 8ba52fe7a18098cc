//! One request or connection in flight. However it ends, dropping its reservation frees its place.

use std::sync::Arc;
use std::time::Duration;

use quorate_balance::{Outcome, Place};
use quorate_events::Kind;
use quorate_service_catalog::report::Counts;

use super::{Backend, Grant, LiveTarget, State, Term};
use crate::events;

/// A place on a target. A reservation that is dropped without an outcome says nothing about the target: the client has left.
pub struct Reservation {
    backend: Arc<Backend>,
    target: Arc<LiveTarget>,
    /// `None` only while the reservation is dropped.
    place: Option<Place>,
    /// The term of the target, if the service follows an election.
    pub(super) term: Option<Arc<Term>>,
    has_failed: bool,
}

impl Reservation {
    pub(super) fn new(backend: &Arc<Backend>, (place, target): Grant) -> Self {
        Self { backend: Arc::clone(backend), target, place: Some(place), term: None, has_failed: false }
    }

    /// Where the request goes.
    pub fn target(&self) -> &Arc<LiveTarget> {
        &self.target
    }

    /// See [`Place::excuse`].
    pub fn excuse(&mut self, time: Duration) {
        self.place.iter_mut().for_each(|place| place.excuse(time));
    }

    /// Says what the request asks for, before its outcome.
    pub fn ask_for(&mut self, page: u32) {
        self.place.iter_mut().for_each(|place| place.page = page);
    }

    /// Counts what kind of answer it has got.
    pub fn count(&self, count: impl Fn(&mut Counts)) {
        self.backend.with_state(|state| state.ledger.count(&self.target, count));
    }

    /// The head of a good response has arrived, or the connection is made. Only the first outcome counts.
    pub fn succeeded(&mut self) {
        self.answered(Outcome::Success, "");
    }

    /// The attempt has failed, or has an answer that counts against the target. Reports show `cause` while the target is ejected.
    pub fn failed(&mut self, outcome: Outcome, cause: &str) {
        if outcome == Outcome::Unreachable {
            self.target.endpoint.doubt();
        }
        self.has_failed = true;
        self.answered(outcome, cause);
    }

    /// A response that began well has ended badly. That ejects no target, since one restart ends many streams at once.
    pub fn failed_late(&mut self) {
        if !std::mem::replace(&mut self.has_failed, true) {
            self.count(|counts| counts.errors += 1);
        }
    }

    /// The client has left. That ejects no target, since any client can do it.
    pub fn abandoned(&self) {
        if self.place.as_ref().is_some_and(|place| !place.is_answered()) {
            self.count(|counts| counts.abandoned += 1);
        }
    }

    fn answered(&mut self, outcome: Outcome, cause: &str) {
        let Some(place) = self.place.as_mut().filter(|place| !place.is_answered()) else { return };
        let now = self.backend.now();
        let ejected = self.backend.with_state(|state| {
            let was_ejected = state.balancer.is_ejected(place.slot());
            state.balancer.on_outcome(place, outcome, now);
            state.ledger.on_outcome(&self.target, outcome, now.saturating_sub(place.started()));
            let is_ejected = state.balancer.is_ejected(place.slot());
            if is_ejected && outcome != Outcome::Success {
                state.ledger.on_failure_of_ejected(&self.target, cause);
            }
            if is_ejected != was_ejected {
                on_ejection_changed(state, &self.backend.name, &self.target, cause);
            }
            (was_ejected, is_ejected)
        });
        let (service, target, ip) = (&*self.backend.name, self.target.address.as_str(), self.target.ip.as_deref());
        match ejected {
            (false, true) => {
                tracing::warn!(service, target, ip, cause, "a target is ejected: too many requests in a row failed")
            }
            (true, false) => tracing::info!(service, target, ip, "an ejected target is back: a request succeeded"),
            _ => {}
        }
    }
}

/// Runs under the lock, so that the events of a target are in the order of its changes.
#[cold]
fn on_ejection_changed(state: &mut State, service: &str, target: &LiveTarget, cause: &str) {
    if state.balancer.is_ejected(target.slot) {
        let reason =
            format!("{} requests in a row failed; the last: {cause}", state.balancer.settings().outliers.errors);
        events::of_target(Kind::TargetEjected, service, &target.to_string(), "is ejected", &reason);
    } else {
        events::of_target(Kind::TargetBack, service, &target.to_string(), "is back", "a trial request succeeded");
    }
    state.review(service);
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let Some(place) = self.place.take() else { return };
        self.backend.with_state(|state| {
            // Only a request that waits for this place needs to know the time.
            let now = if state.balancer.queued() > 0 { self.backend.now() } else { state.balancer.now() };
            state.balancer.release(place, now);
        });
    }
}
