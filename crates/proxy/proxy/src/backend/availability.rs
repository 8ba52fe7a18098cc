//! Whether a service has any target that works, for the events that say when it has lost the last one and when it has one again.
//!
//! Whatever changes the standing of a target calls [`Availability::review`], under the backend's lock.

use std::collections::BTreeMap;

use quorate_balance::Balancer;
use quorate_events::Kind;
use quorate_service_catalog::report::TargetState;

use super::Ledger;
use crate::events;

/// What the last review has found.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Availability {
    /// The service has never had a target, and no request has needed one. It is being set up, or only has routes.
    #[default]
    Unused,
    Available,
    Unavailable,
}

impl Availability {
    /// Looks at the targets, and records a change.
    pub fn review(&mut self, service: &str, ledger: &Ledger, balancer: &Balancer) {
        let mut states = BTreeMap::<TargetState, usize>::new();
        for (target, has_share) in ledger.shares() {
            let status = balancer.status(target.slot);
            if has_share && status.is_healthy && !balancer.is_ejected(target.slot) {
                if std::mem::replace(self, Self::Available) == Self::Unavailable {
                    let reason = format!("{target} gets requests");
                    events::of_service(Kind::ServiceAvailable, service, "has a target again", &reason);
                }
                return;
            }
            *states.entry(if has_share { status.state } else { TargetState::Draining }).or_default() += 1;
        }
        if states.contains_key(&TargetState::Unchecked) {
            return; // its first check decides
        }
        let is_unused = *self == Self::Unused && states.is_empty() && ledger.totals.refused_no_target == 0;
        if is_unused || std::mem::replace(self, Self::Unavailable) == Self::Unavailable {
            return;
        }
        let counts: Vec<_> = states.iter().map(|(state, count)| format!("{count} {state}")).collect();
        let reason = if counts.is_empty() { "it has no targets".to_owned() } else { counts.join(", ") };
        events::of_service(Kind::ServiceUnavailable, service, "has no target that works", &reason);
    }
}
