//! Admission by the target: it knows best how much it can take, and says so in a response header or through its agent.
//!
//! The agent is asked again and again, so its word holds until its next one. A header arrives only with a response, and a target that
//! said "not ready" would never be heard again. So that word holds for [`PAUSE`]; then the target gets one request, and another after
//! each further pause. A header is withdrawn by a response without one, if the request began after the header had arrived.

use core::time::Duration;

/// How long a target gets nothing after a header said that it takes nothing.
pub(crate) const PAUSE: Duration = Duration::from_secs(1);
/// A target can raise its own weight to at most ten times what the operator gave it.
const WEIGHT_PERCENT_MAX: u32 = 1000;

/// How a target announces itself. Where the two disagree, the lower limit holds, and the percentages multiply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Announcer {
    /// In a response.
    Header,
    /// Through an agent that the balancer asks.
    Agent,
}

/// What a target says about itself. The default says nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Announcement {
    /// The most requests that it wants in flight from each balancer. It cannot raise the operator's limit.
    pub limit: Option<u32>,
    /// Whether it wants new requests.
    pub ready: bool,
    /// How much of its weight it wants, up to 1,000 %.
    pub weight_percent: u32,
}

impl Default for Announcement {
    fn default() -> Self {
        Self { limit: None, ready: true, weight_percent: 100 }
    }
}

impl Announcement {
    /// Reads a header such as `limit=8, ready=?0, weight=50`, a dictionary in the syntax of RFC 9651. Unknown members and parameters are
    /// skipped. `None` if a known member has a wrong value.
    #[must_use]
    pub fn parse(header: &[u8]) -> Option<Self> {
        let mut announcement = Self::default();
        for member in str::from_utf8(header).ok()?.split(',') {
            let member = member.split_once(';').map_or(member, |(member, _)| member).trim_ascii();
            match member.split_once('=').unwrap_or((member, "?1")) {
                ("limit", number) => announcement.limit = Some(number.parse().ok()?),
                ("weight", number) => announcement.weight_percent = number.parse().ok()?,
                ("ready", "?1") => announcement.ready = true,
                ("ready", "?0") => announcement.ready = false,
                ("ready", _) => return None,
                _ => {} // of a later release
            }
        }
        Some(announcement)
    }

    fn takes_nothing(self) -> bool {
        !self.ready || self.limit == Some(0) || self.weight_percent == 0
    }
}

/// What one target has announced.
#[derive(Debug, Default)]
pub(crate) struct Admission {
    agent: Announcement,
    header: Header,
}

#[derive(Clone, Copy, Debug, Default)]
enum Header {
    #[default]
    Silent,
    Open {
        announcement: Announcement,
        heard: Duration,
    },
    Paused {
        heard: Duration,
        until: Duration,
    },
}

impl Admission {
    pub fn on_announcement(&mut self, by: Announcer, mut announcement: Announcement, now: Duration) {
        announcement.weight_percent = announcement.weight_percent.min(WEIGHT_PERCENT_MAX);
        match by {
            Announcer::Agent => self.agent = announcement,
            Announcer::Header if announcement.takes_nothing() => {
                self.header = Header::Paused { heard: now, until: now.saturating_add(PAUSE) };
            }
            Announcer::Header => self.header = Header::Open { announcement, heard: now },
        }
    }

    pub fn on_request(&mut self, now: Duration) {
        if let Header::Paused { until, .. } = &mut self.header {
            *until = now.saturating_add(PAUSE);
        }
    }

    /// Had this response carried a header, `heard` would be later than `started`.
    pub fn on_response(&mut self, started: Duration) {
        if matches!(self.header, Header::Open { heard, .. } | Header::Paused { heard, .. } if heard < started) {
            self.header = Header::Silent;
        }
    }

    /// Whether the agent wants the target out of service, so that nobody should wait for it.
    pub fn is_withdrawn(&self) -> bool {
        !self.agent.ready || self.agent.weight_percent == 0
    }

    /// When the next trial request is allowed, if a header has stopped the requests.
    pub fn paused_until(&self) -> Option<Duration> {
        match self.header {
            Header::Paused { until, .. } => Some(until),
            Header::Silent | Header::Open { .. } => None,
        }
    }

    pub fn limit(&self) -> Option<u32> {
        lower(self.agent.limit, self.open_header().limit)
    }

    pub fn weight_percent(&self) -> u32 {
        (self.agent.weight_percent * self.open_header().weight_percent / 100).min(WEIGHT_PERCENT_MAX)
    }

    fn open_header(&self) -> Announcement {
        match self.header {
            Header::Open { announcement, .. } => announcement,
            Header::Silent | Header::Paused { .. } => Announcement::default(),
        }
    }
}

/// The lower of two limits, where `None` is no limit.
pub(crate) fn lower(one: Option<u32>, other: Option<u32>) -> Option<u32> {
    match (one, other) {
        (Some(one), Some(other)) => Some(one.min(other)),
        _ => one.or(other),
    }
}
