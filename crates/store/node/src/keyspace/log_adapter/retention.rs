//! Retention: the head decides by its own clock how long the answers to commands with an operation id are remembered.
//!
//! From time to time the head marks the newest id. When a mark is as old as the retention term, every id up to the mark is at least as old,
//! and the head orders the members to forget these ids. So a few marks are enough for any number of ids. A new head lacks recent marks:
//! it may keep an id for longer than the term, but never for less.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_kv::Command;
use quorate_model::Instant;
use quorate_runtime::host::AdapterContext;

use super::{Chore, Replica, Requests, Role};

/// The largest number of marks. An id may be remembered for longer than the term, by the term divided by this number.
const MARKS_LEN_MAX: u32 = 32;

/// See the module.
#[derive(Clone)]
pub(super) struct Retention {
    pub term: Duration,
    /// The times of the marks, with the number of the id that was the newest then; oldest first.
    marks: VecDeque<(Instant, u64)>,
}

impl Retention {
    pub fn of(term: Duration) -> Self {
        Self { term, marks: VecDeque::new() }
    }

    /// Marks the newest id, if a mark is due.
    fn mark(&mut self, newest: u64, now: Instant) {
        let every = self.term / MARKS_LEN_MAX;
        let is_due = self.marks.back().is_none_or(|(at, number)| newest > *number && now - *at >= every);
        if newest > 0 && is_due && self.marks.len() <= MARKS_LEN_MAX as usize {
            self.marks.push_back((now, newest));
        }
    }

    /// The number up to which ids have expired. `remembers` says whether the store remembers any id up to a number.
    fn expired(&mut self, now: Instant, remembers: impl Fn(u64) -> bool) -> Option<u64> {
        while let Some((at, number)) = self.marks.front().copied() {
            if now - at < self.term {
                return None;
            }
            if remembers(number) {
                // One command forgets a limited number of ids, so the mark stays until all are forgotten.
                return Some(number);
            }
            self.marks.pop_front();
        }
        None
    }

    /// On the head, orders the members to forget ids that have expired.
    pub fn forget_operation_ids(
        &mut self,
        replica: &Replica,
        requests: &mut Requests,
        cx: &mut AdapterContext<'_, Role>,
    ) {
        if requests.is_in_flight(Chore::Forget) || !replica.is_head(cx) {
            return;
        }
        let view = replica.member(cx).machine().view();
        self.mark(view.remembered().newest, cx.now);
        if let Some(up_to) = self.expired(cx.now, |number| view.remembers_up_to(number)) {
            requests.order(replica, Chore::Forget, Command::Forget(up_to), cx);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TERM: Duration = Duration::from_secs(320);

    fn at(seconds: u64) -> Instant {
        Instant(0) + Duration::from_secs(seconds)
    }

    /// An id comes every second for an hour. Each is forgotten soon after its time is over, and not before.
    #[test]
    fn no_id_is_forgotten_before_its_time_and_none_much_later() {
        let mut retention = Retention::of(TERM);
        let mut oldest = 1;
        for second in 1..3_600 {
            retention.mark(second, at(second));
            while let Some(up_to) = retention.expired(at(second), |number| oldest <= number) {
                assert!(up_to + TERM.as_secs() <= second, "{up_to} is forgotten at {second}");
                oldest = (oldest + 3).min(up_to + 1); // one command does not forget all ids
            }
            assert!(oldest + TERM.as_secs() + 11 >= second, "{oldest} is remembered at {second}");
            assert!(retention.marks.len() <= 33, "{} marks", retention.marks.len());
        }
    }

    #[test]
    fn marks_do_not_pile_up_while_no_command_is_applied() {
        let mut retention = Retention::of(TERM);
        for second in 1..10_000 {
            retention.mark(second, at(second));
            assert!(retention.expired(at(second), |_| true).is_none_or(|up_to| up_to == 1));
        }
        assert_eq!(retention.marks.len(), 33);
    }
}
