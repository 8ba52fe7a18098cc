//! Local health: how well a member receives messages itself.
//!
//! A member that is slow, overloaded or cut off misses answers that were given in time. It would then suspect others of its own problem. So
//! each sign of bad reception makes its health worse by one: a failed probe without a `Nack` from the helpers, or a suspicion of itself
//! that it had to refute. Each answer that arrives in time makes it better by one. With worse health the member waits longer: for answers,
//! between probes, and before it declares a suspect dead.
//!
//! Source: Dadgar, Phillips and Currey, "Lifeguard: Local Health Awareness for More Accurate Failure Detection", DSN 2018, section IV.A.
//! There, suspicions do not get longer. Here they do, since a wrong declaration does the same harm as a wrong suspicion.

use core::time::Duration;

/// The number of recent signs of bad reception: 0 is healthy, and [`super::Options::health_worst`] is the worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Health(u32);

impl Health {
    pub(super) fn worse(&mut self, by: u32, worst: u32) {
        self.0 = (self.0 + by).min(worst);
    }

    pub(super) fn better(&mut self) {
        self.0 = self.0.saturating_sub(1);
    }

    /// How many signs of bad reception count at present; 0 when the member is healthy.
    #[must_use]
    pub fn signs(self) -> u32 {
        self.0
    }

    /// How long to wait at present for something that takes `duration` for a healthy member.
    #[must_use]
    pub fn stretch(self, duration: Duration) -> Duration {
        duration * (self.0 + 1)
    }
}
