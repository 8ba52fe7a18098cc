//! Automatic compaction: the head of a keyspace's log orders old versions to be forgotten, by the rules of etcd.
//!
//! | rule        | when                                  | up to                                    |
//! |-------------|---------------------------------------|------------------------------------------|
//! | periodic T  | every T, or every hour if T is longer | the revision that was the newest T ago   |
//! | revision N  | every 5 minutes                       | the newest revision minus N              |
//!
//! Every member records the revisions as time passes, so that a new head knows which ones are old. A member that restarts begins without
//! records: versions may be kept for longer then, but never for less.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_kv::{Command, Revision};
use quorate_model::Instant;
use quorate_runtime::host::AdapterContext;

use super::{Chore, Replica, Requests, Role};
use crate::config::AutoCompaction;

/// The time between two compactions by the number of revisions.
const REVISION_INTERVAL: Duration = Duration::from_secs(300);
/// The longest time between two compactions by age.
const PERIOD_MAX: Duration = Duration::from_secs(3_600);
/// How many records are made per period. A version may be kept for longer than the period, by the period divided by this number.
const MARKS_PER_PERIOD: u32 = 10;
/// The largest number of records, about.
const MARKS_LEN_MAX: u32 = 1_000;

/// See the module.
#[derive(Clone)]
pub(super) struct Compactor {
    rule: AutoCompaction,
    /// The times of the records, with the revision that was the newest then; oldest first.
    marks: VecDeque<(Instant, Revision)>,
    /// The time of the last compaction, or when this member started to count.
    since: Option<Instant>,
}

impl Compactor {
    pub fn of(rule: AutoCompaction) -> Self {
        Self { rule, marks: VecDeque::new(), since: None }
    }

    /// Follows `rule` from now on. The records of another rule are dropped, since they may be too many or too far apart.
    pub fn set_rule(&mut self, rule: AutoCompaction) {
        if rule != self.rule {
            *self = Self::of(rule);
        }
    }

    /// Records the newest `revision`. If a compaction is due, returns the revision up to which versions should be forgotten.
    fn due(&mut self, revision: Revision, now: Instant) -> Option<Revision> {
        let since = *self.since.get_or_insert(now);
        match self.rule {
            AutoCompaction::Off => None,
            AutoCompaction::Revision(kept) => {
                let up_to = revision.0.checked_sub(kept).filter(|up_to| *up_to > 0)?;
                (now - since >= REVISION_INTERVAL).then_some(Revision(up_to))
            }
            AutoCompaction::Periodic(term) => {
                let every = (term.min(PERIOD_MAX) / MARKS_PER_PERIOD).max(term / MARKS_LEN_MAX);
                if self.marks.back().is_none_or(|(at, _)| now - *at >= every) {
                    self.marks.push_back((now, revision));
                }
                while self.marks.get(1).is_some_and(|(at, _)| now - *at >= term) {
                    self.marks.pop_front();
                }
                let (at, up_to) = *self.marks.front()?;
                (now - at >= term && now - since >= term.min(PERIOD_MAX)).then_some(up_to)
            }
        }
    }

    /// On the head, orders old versions to be forgotten if that is due.
    pub fn order_compaction(&mut self, replica: &Replica, requests: &mut Requests, cx: &mut AdapterContext<'_, Role>) {
        if self.rule == AutoCompaction::Off {
            return;
        }
        let view = replica.member(cx).machine().view();
        let (revision, compacted) = (view.revision(), view.compacted());
        let Some(up_to) = self.due(revision, cx.now) else { return };
        if requests.is_in_flight(Chore::Compaction) || !replica.is_head(cx) {
            return;
        }
        self.since = Some(cx.now);
        if up_to > compacted {
            requests.order(replica, Chore::Compaction, Command::Compact(up_to), cx);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For a store with ten changes a second: the second of each compaction, and the revision up to which it forgets.
    fn compactions(rule: AutoCompaction, seconds: u64) -> Vec<(u64, u64)> {
        let mut compactor = Compactor::of(rule);
        let mut seen = Vec::new();
        for second in 0..seconds {
            let now = Instant(0) + Duration::from_secs(second);
            if let Some(up_to) = compactor.due(Revision(1 + 10 * second), now) {
                compactor.since = Some(now);
                seen.push((second, up_to.0));
            }
            assert!(compactor.marks.len() <= MARKS_LEN_MAX as usize + 2);
        }
        seen
    }

    #[test]
    fn versions_are_forgotten_when_the_period_is_over() {
        let minute = AutoCompaction::Periodic(Duration::from_secs(60));
        assert_eq!(compactions(minute, 200), [(60, 1), (120, 601), (180, 1_201)]);
        let day = compactions(AutoCompaction::Periodic(Duration::from_secs(86_400)), 100_000);
        assert_eq!(day.iter().map(|(at, _)| *at).collect::<Vec<_>>(), [86_400, 90_000, 93_600, 97_200]);
        for (at, up_to) in day {
            let age = at - (up_to - 1) / 10;
            assert!((86_400..86_400 + 360).contains(&age), "{age} s");
        }
    }

    #[test]
    fn the_newest_revisions_are_kept() {
        assert_eq!(compactions(AutoCompaction::Revision(1_000), 700), [(300, 2_001), (600, 5_001)]);
        assert_eq!(compactions(AutoCompaction::Revision(1_000_000), 700), []);
        assert_eq!(compactions(AutoCompaction::Off, 700), []);
    }
}
