//! Counts what becomes of the executions of each state machine. A node counts the steps that it has committed, so the counts of all nodes add up.
//!
//! The children of a map run count only with their retries, since their parent fails if too many of them do. Test cases do not count at all.
//!
//! Rejected: counting stored executions. Express executions are in no list, and each scrape would read all shards.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::time::Duration;

use quorate_states_language::execution::{Description, Status};
use quorate_states_language::time::Millis;

use crate::{Record, lock};

/// How many state machines a node counts by name. Further ones count together, until one of the named ones has been idle for 15 minutes.
const MACHINES_MAX: usize = 200;
/// For how long the end of an execution is recent.
const RECENT: Duration = Duration::from_secs(15 * 60);
const MINUTE_MS: Millis = 60_000;
const HOUR_MS: Millis = 60 * MINUTE_MS;
/// The upper bounds of the classes of durations.
pub const DURATION_BOUNDS_MS: [Millis; 12] =
    [10, 100, 300, 1_000, 3_000, 10_000, MINUTE_MS, 10 * MINUTE_MS, HOUR_MS, 6 * HOUR_MS, 24 * HOUR_MS, 168 * HOUR_MS];
/// How an execution can end.
pub const ENDS: [Status; 4] = [Status::Succeeded, Status::Failed, Status::TimedOut, Status::Aborted];

/// What a step has done that counts.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Counted {
    pub has_started: bool,
    pub has_ended: bool,
    pub retries: u64,
}

/// What this node has counted of one state machine.
#[derive(Clone, Debug, Default)]
pub struct MachineCounts {
    /// How many executions have started.
    pub started: u64,
    /// How many have ended, in the order of [`ENDS`]. One that is redriven ends again.
    pub ended: [u64; ENDS.len()],
    /// How many of those have taken at most each of [`DURATION_BOUNDS_MS`], since their start or their last redrive.
    pub ended_within: [u64; DURATION_BOUNDS_MS.len()],
    /// How long they have taken together.
    pub duration_ms: Millis,
    /// How many retries of states and of undos have begun.
    pub retries: u64,
    /// The ends of the last 15 minutes.
    pub recent: Ends,
}

/// The ends of executions within some time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ends {
    /// With any status.
    pub all: u64,
    /// Those that have failed or timed out.
    pub failed: u64,
}

#[derive(Default)]
struct Machine {
    /// Without the recent ends, which `minutes` has.
    counts: MachineCounts,
    /// When each minute began, with its ends. The oldest comes first.
    minutes: VecDeque<(Millis, Ends)>,
    counted_at: Millis,
}

/// The counts by the ARN of the state machine. Those of machines without a place are under the empty text.
#[derive(Default)]
pub(crate) struct Outcomes(Mutex<BTreeMap<String, Machine>>);

impl Outcomes {
    /// Counts the committed step that has led to this record.
    pub fn count(&self, record: &Record, counted: Counted, now: Millis) {
        if counted == Counted::default() {
            return;
        }
        let Description { start, status, started, stopped, redriven, .. } = record.execution.describe_briefly();
        if start.mocks.is_some() {
            return;
        }
        let is_child = record.map_run_arn.is_some();
        let duration_ms = stopped.unwrap_or(now).saturating_sub(redriven.unwrap_or(started));
        // The ARN of a child's machine ends with `/LABEL`.
        let arn = start.machine_arn.split('/').next().unwrap_or_default();
        self.with_machine(arn, now, |machine| {
            machine.counts.retries += counted.retries;
            machine.counts.started += u64::from(counted.has_started && !is_child);
            if counted.has_ended && !is_child {
                machine.count_end(status, duration_ms, now);
            }
        });
    }

    pub fn counts(&self, now: Millis) -> Vec<(String, MachineCounts)> {
        lock(&self.0).iter().map(|(arn, machine)| (arn.clone(), machine.counts(now))).collect()
    }

    fn with_machine(&self, arn: &str, now: Millis, count: impl FnOnce(&mut Machine)) {
        let mut machines = lock(&self.0);
        let has_place = machines.contains_key(arn) || make_room(&mut machines, now);
        let machine = machines.entry(if has_place { arn } else { "" }.to_owned()).or_default();
        machine.counted_at = now;
        count(machine);
    }
}

/// Returns whether there is a place for one more machine.
fn make_room(machines: &mut BTreeMap<String, Machine>, now: Millis) -> bool {
    if machines.len() - usize::from(machines.contains_key("")) < MACHINES_MAX {
        return true;
    }
    let idle = machines.iter().filter(|(arn, machine)| !arn.is_empty() && !is_recent(machine.counted_at, now));
    let idlest = idle.min_by_key(|(_, machine)| machine.counted_at).map(|(arn, _)| arn.clone());
    idlest.and_then(|arn| machines.remove(&arn)).is_some()
}

/// A time may lie ahead, after the clock was set back.
fn is_recent(time: Millis, now: Millis) -> bool {
    Duration::from_millis(now.abs_diff(time)) < RECENT
}

impl Machine {
    fn count_end(&mut self, status: Status, duration_ms: Millis, now: Millis) {
        for (count, end) in self.counts.ended.iter_mut().zip(ENDS) {
            *count += u64::from(status == end);
        }
        for (count, bound) in self.counts.ended_within.iter_mut().zip(DURATION_BOUNDS_MS) {
            *count += u64::from(duration_ms <= bound);
        }
        self.counts.duration_ms += duration_ms;
        self.minutes.retain(|(began, _)| is_recent(*began, now));
        if self.minutes.back().is_none_or(|(began, _)| now.saturating_sub(*began) >= MINUTE_MS) {
            self.minutes.push_back((now, Ends::default()));
        }
        if let Some((_, ends)) = self.minutes.back_mut() {
            ends.all += 1;
            ends.failed += u64::from(matches!(status, Status::Failed | Status::TimedOut));
        }
    }

    fn counts(&self, now: Millis) -> MachineCounts {
        let mut recent = Ends::default();
        for (_, ends) in self.minutes.iter().filter(|(began, _)| is_recent(*began, now)) {
            recent.all += ends.all;
            recent.failed += ends.failed;
        }
        MachineCounts { recent, ..self.counts.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn end(outcomes: &Outcomes, arn: &str, status: Status, now: Millis) {
        outcomes.with_machine(arn, now, |machine| machine.count_end(status, 300, now));
    }

    fn counts_of(outcomes: &Outcomes, arn: &str, now: Millis) -> Option<MachineCounts> {
        outcomes.counts(now).into_iter().find(|(its, _)| its == arn).map(|(_, counts)| counts)
    }

    #[test]
    fn an_end_stops_being_recent_and_stays_counted() {
        let outcomes = Outcomes::default();
        for (minute, status) in [(0, Status::Failed), (5, Status::TimedOut), (10, Status::Aborted)] {
            end(&outcomes, "a", status, minute * MINUTE_MS);
        }
        let at = |minute| counts_of(&outcomes, "a", minute * MINUTE_MS).expect("it has a place");
        assert_eq!(at(14).recent, Ends { all: 3, failed: 2 });
        assert_eq!(at(15).recent, Ends { all: 2, failed: 1 });
        assert_eq!(at(25).recent, Ends::default());
        assert_eq!((at(25).ended, at(25).duration_ms), ([0, 1, 1, 1], 900));
        assert_eq!(at(25).ended_within[..4], [0, 0, 3, 3]);
    }

    #[test]
    fn further_machines_count_together_until_another_has_been_idle() {
        let outcomes = Outcomes::default();
        for number in 0..MACHINES_MAX as u64 + 3 {
            end(&outcomes, &number.to_string(), Status::Failed, number);
        }
        assert_eq!(outcomes.counts(MINUTE_MS).len(), MACHINES_MAX + 1);
        assert_eq!(counts_of(&outcomes, "", MINUTE_MS).map(|others| others.recent.failed), Some(3));
        end(&outcomes, "0", Status::Failed, 10 * MINUTE_MS);
        end(&outcomes, "new", Status::Failed, 20 * MINUTE_MS);
        let is_named = ["0", "1", "2", "new"].map(|arn| counts_of(&outcomes, arn, 20 * MINUTE_MS).is_some());
        assert_eq!(is_named, [true, false, true, true]);
    }
}
