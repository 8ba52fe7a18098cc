//! The direct link to one peer: when to greet, and what the answers say about it.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use quorate_model::time::{Peak, Probation, RoundTrips};
use quorate_model::{Instant, NodeId};

use super::ROUND;
use super::message::{Greeting, PADDING_BYTES_MAX, Quality};
use super::route::Way;

/// How often a peer is greeted while it is not in use, and how often any peer gets a large greeting.
const IDLE_ROUND: Duration = Duration::from_secs(1);
const LARGE_ROUND: Duration = Duration::from_secs(5);

/// An answer is overdue after this, two round trips, and twice the longest stall of either node up to [`STALL_ALLOWANCE_MAX`]. Doubting too
/// early costs little: a route changes only if a relay has heard the peer since.
const OVERDUE_AFTER: Duration = Duration::from_millis(30);
const STALL_ALLOWANCE_MAX: Duration = Duration::from_millis(200);

/// The same for a link whose round trip is not known yet.
const FIRST_OVERDUE_AFTER: Duration = Duration::from_millis(300);

/// An answer is far too late after this, two round trips and twice the longest stall. TCP repeats a lost packet after 200 ms.
const LATE_AFTER: Duration = Duration::from_millis(150);

/// So many timely answers in a row show that a late one was chance. A link that loses a quarter of its packets gives them once in 300 tries.
const TIMELY_LEN: u32 = 10;

/// A greeting without an answer is repeated after this, since it may have been lost with its connection.
const REPEAT_AFTER: Duration = Duration::from_millis(200);

/// For how long a slow answer counts for the delay of a peer: one to two such windows.
const DELAY_WINDOW: Duration = Duration::from_secs(2);

/// News that a loop is at work holds for this and a round trip. It comes in each round, and one may be late.
const WORK_COUNTS_FOR: Duration = Duration::from_millis(100);

/// A shorter round trip is not reported.
const FAR_MIN: Duration = Duration::from_millis(5);

/// See the module.
#[derive(Clone, Debug, Default)]
pub(super) struct Link {
    open: Option<Open>,
    greeted_at: Option<Instant>,
    /// When the last large greeting was sent.
    padded_at: Instant,
    /// The largest write since the last greeting.
    used_bytes: Option<usize>,
    /// Whether the next greeting should not wait for its round.
    is_urged: bool,
    /// The process that answered last, and when.
    answered: Option<(u64, Instant)>,
    round_trips: RoundTrips,
    /// The longest wait for an answer of late.
    waits: Peak,
    /// The round trip that is reported. It follows only large changes.
    pub far: Option<Duration>,
    /// When the last greeting was sent whose answer was far too late, and how many answers have come since.
    late: Option<(Instant, u32)>,
    probation: Probation,
    /// The peer's longest stall, how long its syncs take, and its links that are not good.
    stall: Duration,
    sync: Duration,
    troubled: BTreeMap<NodeId, Quality>,
    /// When the peer last said of each keyspace that its loop is at work.
    working: BTreeMap<u32, Instant>,
    /// When each node that the peer vouches for last answered it, on our clock.
    vouched: BTreeMap<NodeId, Instant>,
    pub way: Way,
}

/// A greeting that has no answer.
#[derive(Clone, Copy, Debug)]
struct Open {
    first_sent: Instant,
    /// `first_sent`, plus the time for which this node has stood still.
    since: Instant,
    padding_bytes: usize,
    is_overdue: bool,
}

/// How a greeting was answered.
pub(super) enum Answered {
    InTime,
    /// Far too late.
    Late {
        sent: Instant,
    },
}

impl Link {
    pub fn note_use(&mut self, bytes: usize) {
        self.used_bytes = self.used_bytes.max(Some(bytes.min(PADDING_BYTES_MAX)));
    }

    /// Asks for a greeting of this size at once.
    pub fn urge(&mut self, bytes: usize) {
        self.note_use(bytes);
        self.is_urged = true;
    }

    /// Makes the next greeting due, also if it repeats the open one.
    pub fn repeat(&mut self) {
        self.greeted_at = None;
    }

    /// This node has stood still for `stall`.
    pub fn excuse(&mut self, stall: Duration) {
        if let Some(open) = &mut self.open {
            open.since = open.since + stall;
        }
    }

    /// The padding of the greeting to send now, if one is due.
    pub fn greet(&mut self, now: Instant) -> Option<usize> {
        if now < self.next_greeting(now) {
            return None;
        }
        self.greeted_at = Some(now);
        if let Some(open) = self.open {
            return Some(open.padding_bytes);
        }
        if now - self.padded_at >= LARGE_ROUND {
            self.note_use(PADDING_BYTES_MAX);
        }
        let padding_bytes = self.used_bytes.take().unwrap_or(0);
        if padding_bytes == PADDING_BYTES_MAX {
            self.padded_at = now;
        }
        self.is_urged = false;
        self.open = Some(Open { first_sent: now, since: now, padding_bytes, is_overdue: false });
        Some(padding_bytes)
    }

    fn next_greeting(&self, now: Instant) -> Instant {
        let pause = match self.open {
            Some(_) => REPEAT_AFTER.max(self.round_trip() * 2),
            None if self.is_urged => Duration::ZERO,
            None if self.used_bytes.is_some() || self.probation.runs(now) => ROUND,
            None => IDLE_ROUND,
        };
        self.greeted_at.map_or(now, |at| at + pause)
    }

    /// When the next greeting is due, or the open one is overdue. `stall` is this node's.
    pub fn due(&self, stall: Duration, now: Instant) -> Instant {
        let overdue = self.open.filter(|open| !open.is_overdue).map(|open| open.since + self.patience(stall));
        overdue.into_iter().fold(self.next_greeting(now), Instant::min)
    }

    fn patience(&self, stall: Duration) -> Duration {
        let allowance = STALL_ALLOWANCE_MAX.min(stall.max(self.stall).saturating_mul(2));
        self.round_trips.shortest().map_or(FIRST_OVERDUE_AFTER, |round_trip| OVERDUE_AFTER + round_trip * 2 + allowance)
    }

    /// Returns whether the doubt begins now.
    pub fn doubt_if_overdue(&mut self, stall: Duration, now: Instant) -> bool {
        let patience = self.patience(stall);
        let Some(open) = self.open.as_mut().filter(|open| !open.is_overdue) else { return false };
        open.is_overdue = now - open.since >= patience;
        open.is_overdue
    }

    /// Notes an answer, and judges it if it says anything about the link. The two nodes stood still for no more than `stall`.
    pub fn on_answer(&mut self, answer: &Greeting, stall: Duration, now: Instant) -> Option<Answered> {
        let open = self.open.take_if(|open| (open.first_sent..=now).contains(&answer.sent))?;
        let heard = |age: &Duration| Instant((answer.sent - Instant(0)).saturating_sub(*age).as_nanos() as u64);
        self.vouched = answer.vouched.iter().map(|(node, age)| (*node, heard(age))).collect();
        if self.answered.replace((answer.epoch, now)).is_none_or(|(epoch, _)| epoch != answer.epoch) {
            // The greeting has waited for a process to start and for a connection, which says nothing about the link.
            (self.late, self.probation) = (None, Probation::default());
            self.urge(0);
            return None;
        }
        let limit = (LATE_AFTER + self.round_trip() * 2).saturating_add(stall.saturating_mul(2));
        let is_late = self.is_measured() && now - open.since >= limit;
        self.round_trips.add(now - answer.sent, now);
        self.waits.note(now - open.since, DELAY_WINDOW, now);
        let round_trip = self.round_trip();
        if self.far.is_none_or(|far| far.abs_diff(round_trip) > far / 4) {
            self.far = Some(round_trip).filter(|round_trip| *round_trip >= FAR_MIN);
        }
        Some(if is_late { Answered::Late { sent: open.since } } else { Answered::InTime })
    }

    /// An answer was far too late. That shows how the link was when the greeting was `sent`, which is long ago after an outage.
    pub fn note_lateness(&mut self, sent: Instant, now: Instant) {
        self.late = Some((sent, 0));
        self.probation.restart(now);
    }

    /// An answer came in time.
    pub fn note_timeliness(&mut self) {
        self.late = self.late.map(|(at, timely_count)| (at, timely_count.saturating_add(1)));
    }

    /// Notes what the peer says of itself. Returns the nodes that it has begun to doubt.
    pub fn learn(&mut self, news: &Greeting, now: Instant) -> Vec<NodeId> {
        let counts_for = self.work_counts_for();
        self.working.retain(|_, heard| now - *heard < counts_for);
        self.working.extend(news.working.iter().map(|keyspace| (*keyspace, now)));
        let doubted = news.troubled.iter().filter(|(_, quality)| **quality == Quality::Doubted);
        let new = doubted.map(|(node, _)| *node).filter(|node| self.quality_to(*node) != Quality::Doubted).collect();
        (self.stall, self.sync, self.troubled) = (news.stall, news.sync, news.troubled.clone());
        new
    }

    /// The keyspaces whose loops are at work at the peer.
    pub fn working(&self, now: Instant) -> impl Iterator<Item = u32> {
        let fresh = self.working.iter().filter(move |(_, heard)| now - **heard < self.work_counts_for());
        fresh.map(|(keyspace, _)| *keyspace)
    }

    fn work_counts_for(&self) -> Duration {
        WORK_COUNTS_FOR + self.round_trip()
    }

    pub fn quality(&self, now: Instant) -> Quality {
        if self.is_doubted() {
            Quality::Doubted
        } else if self.was_late(now) {
            Quality::Lossy
        } else if self.probation.runs(now) {
            Quality::Avoided
        } else {
            Quality::Good
        }
    }

    /// Whether a recent greeting was answered far too late, and the answers since have not shown that this was chance.
    pub fn was_late(&self, now: Instant) -> bool {
        self.late.is_some_and(|(at, timely_count)| now - at < Probation::FIRST && timely_count < TIMELY_LEN)
    }

    /// The quality of the peer's link to `node`, as the peer sees it.
    pub fn quality_to(&self, node: NodeId) -> Quality {
        self.troubled.get(&node).copied().unwrap_or(Quality::Good)
    }

    /// Whether the peer has said that `node` answered it at `since` or later.
    pub fn vouches_for(&self, node: NodeId, since: Instant) -> bool {
        self.vouched.get(&node).is_some_and(|heard| *heard >= since)
    }

    pub fn is_doubted(&self) -> bool {
        self.doubted_since().is_some()
    }

    /// When the overdue greeting was first sent.
    pub fn doubted_since(&self) -> Option<Instant> {
        self.open.filter(|open| open.is_overdue).map(|open| open.first_sent)
    }

    /// Whether the link has just begun to be doubted, and no relay is known yet.
    pub fn seeks_relay(&self, now: Instant) -> bool {
        self.way.is_lost() && self.doubted_since().is_some_and(|since| now - since < IDLE_ROUND)
    }

    /// How long ago the peer answered, unless it is doubted.
    pub fn last_answer_age(&self, now: Instant) -> Option<Duration> {
        self.answered.filter(|_| !self.is_doubted()).map(|(_, at)| now - at)
    }

    /// How long a request may take at the peer: its slowest recent answer, the one that is due included, and one of its syncs.
    pub fn delay(&self, now: Instant) -> Duration {
        let waited = self.open.map_or(Duration::ZERO, |open| now - open.since);
        self.waits.longest().max(waited).saturating_add(self.sync)
    }

    pub fn is_measured(&self) -> bool {
        self.round_trips.shortest().is_some()
    }

    pub fn round_trip(&self) -> Duration {
        self.round_trips.shortest().unwrap_or_default()
    }
}
