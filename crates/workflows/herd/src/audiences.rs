//! Those who are told about executions.

use std::time::Duration;

use quorate_states_language::execution::Status;

/// A receiver of notices. The numbers are a stored format.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Audience {
    /// A bus of EventBridge gets status events.
    Bus = 0,
    /// A webhook gets status events.
    Webhook = 1,
    /// A collector of OpenTelemetry gets [`EndedSpans`](crate::EndedSpans).
    Collector = 2,
}

pub(crate) const AUDIENCES: [Audience; 3] = [Audience::Bus, Audience::Webhook, Audience::Collector];

/// The audiences, and the statuses that they are told of.
#[derive(Clone, Debug, Default)]
pub struct Subscriptions {
    /// Those who are told.
    pub audiences: Vec<Audience>,
    /// The statuses that have events.
    pub statuses: Vec<Status>,
}

impl Audience {
    /// Its name in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Bus => "bus",
            Self::Webhook => "webhook",
            Self::Collector => "collector",
        }
    }

    pub(crate) fn subject(self) -> &'static str {
        match self {
            Self::Bus => "status events for EventBridge",
            Self::Webhook => "status events for the webhook",
            Self::Collector => "spans of workflows",
        }
    }

    /// For how long a notice is kept.
    pub(crate) fn patience(self) -> Duration {
        Duration::from_secs(if self == Self::Collector { 3_600 } else { 86_400 })
    }
}
