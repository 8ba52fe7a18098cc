//! Merges a line that comes again and again.
//!
//! | a line | is the same as another if these agree | is printed at once |
//! |--------|----------------------------------------|--------------------|
//! | with the field `client` | level, message, and the fields before `client` | the first time |
//! | any other | level, message and all fields | the first ten times |
//!
//! Further ones are counted. At the end of each period the latest of them is printed, with the count as `repeated` and its own time as
//! `last`. Of lines with `total_ms`, the slowest is printed instead. A line is forgotten after a period in which it did not come.
//!
//! Clients have a say in how many different lines there are. When the table of their lines is full, further ones are merged by their
//! message alone, of which the program has only a few. When the other table is full, further lines are printed as they come.
//!
//! Rejected: merging by the place in the code, which would hide that a second target fails, or one target for a second reason. Also
//! rejected: merging other lines from the second on. A link that goes down, up and down again has to be read in that order.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::time::{Duration, Instant};

use crate::line::{Line, Timestamp};

/// How often the count of one line is printed.
const PERIOD: Duration = Duration::from_secs(10);
/// How often a line that is about no client is printed before it is counted.
const PRINTED_MAX: u32 = 10;
/// How many different lines each table remembers.
const LINES_MAX: usize = 1_000;

/// The lines that came lately, by their hashes.
#[derive(Default)]
pub(crate) struct Repeats {
    of_clients: HashMap<u64, Run>,
    others: HashMap<u64, Run>,
    hasher: RandomState,
    /// The earliest end of a period, so that the tables are not searched for each line.
    next_end: Option<Instant>,
}

/// The occurrences of one line.
struct Run {
    period_ends: Instant,
    has_come_again: bool,
    /// How many more are printed at once.
    allowance: u32,
    /// The slowest or else the latest one that was not printed, with the time of the latest, and how many were not.
    held: Option<(Line, u64)>,
}

impl Repeats {
    /// Returns the line if it is to be printed now.
    pub fn admit(&mut self, line: Line, now: Instant) -> Option<Line> {
        let client_at = line.fields.iter().position(|(name, _)| *name == "client");
        let hash = |count: usize| self.hasher.hash_one((line.level, &line.message, &line.fields[..count]));
        let mut key = hash(client_at.unwrap_or(line.fields.len()));
        let (table, allowance) = match client_at {
            Some(_) => (&mut self.of_clients, 1),
            None => (&mut self.others, PRINTED_MAX),
        };
        if table.len() >= LINES_MAX && !table.contains_key(&key) {
            if client_at.is_none() {
                return Some(line);
            }
            key = hash(0);
        }
        self.next_end.get_or_insert(now + PERIOD); // no running period ends later than a new one
        let run = table.entry(key).and_modify(|run| run.has_come_again = true);
        let run = run.or_insert(Run { period_ends: now + PERIOD, has_come_again: false, allowance, held: None });
        if run.allowance > 0 {
            run.allowance -= 1;
            return Some(line);
        }
        run.held = Some(match run.held.take() {
            Some((held, count)) if total_ms(&held) > total_ms(&line) => (Line { time: line.time, ..held }, count + 1),
            Some((_, count)) => (line, count + 1),
            None => (line, 1),
        });
        None
    }

    /// Ends the periods that are over, and returns their counts.
    pub fn end_periods(&mut self, now: Instant) -> Vec<Line> {
        if self.next_end.is_none_or(|end| now < end) {
            return Vec::new();
        }
        let mut counts = Vec::new();
        for table in [&mut self.of_clients, &mut self.others] {
            table.retain(|_, run| {
                if now < run.period_ends {
                    return true;
                }
                counts.extend(run.take_count());
                run.period_ends = now + PERIOD;
                std::mem::take(&mut run.has_come_again)
            });
        }
        self.next_end = self.of_clients.values().chain(self.others.values()).map(|run| run.period_ends).min();
        counts
    }

    /// All counts that have not been printed.
    pub fn take_counts(&mut self) -> Vec<Line> {
        self.of_clients.values_mut().chain(self.others.values_mut()).filter_map(Run::take_count).collect()
    }

    /// When [`Self::end_periods`] has something to do next.
    pub fn next_end(&self) -> Option<Instant> {
        self.next_end
    }
}

impl Run {
    fn take_count(&mut self) -> Option<Line> {
        let (mut line, count) = self.held.take()?;
        let last = std::mem::replace(&mut line.time, Timestamp::now());
        line.add("repeated", count.into());
        line.add("last", last.to_string().into());
        Some(line)
    }
}

fn total_ms(line: &Line) -> Option<u64> {
    line.fields.iter().find(|(name, _)| *name == "total_ms")?.1.as_u64()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Level;

    fn line(fields: &[(&'static str, usize)]) -> Line {
        let fields = fields.iter().map(|&(name, value)| (name, value.into())).collect();
        Line { fields, ..Line::new(Level::Warn, "it failed".to_owned()) }
    }

    fn counts(lines: &[Line]) -> Vec<u64> {
        let fields = lines.iter().flat_map(|line| &line.fields);
        fields.filter(|(name, _)| *name == "repeated").filter_map(|(_, count)| count.as_u64()).collect()
    }

    #[test]
    fn each_cause_is_printed_once_and_its_count_when_the_repeats_have_stopped() {
        let (mut repeats, now) = (Repeats::default(), Instant::now());
        let printed = (0..100).filter_map(|at| repeats.admit(line(&[("cause", at % 2), ("client", at)]), now));
        assert_eq!(printed.count(), 2);
        assert!(repeats.end_periods(now + PERIOD / 2).is_empty());
        assert_eq!(counts(&repeats.end_periods(now + PERIOD)), [49, 49]);
        assert!(repeats.end_periods(now + 2 * PERIOD).is_empty());
        assert_eq!(repeats.next_end(), None);
    }

    #[test]
    fn other_lines_are_merged_only_if_all_fields_agree_and_stay_merged_while_they_go_on() {
        let (mut repeats, now) = (Repeats::default(), Instant::now());
        assert_eq!((0..50).filter_map(|at| repeats.admit(line(&[("node", at)]), now)).count(), 50);
        assert_eq!((0..50).filter_map(|_| repeats.admit(line(&[]), now)).count(), 10);
        assert_eq!(counts(&repeats.end_periods(now + PERIOD)), [40]);
        assert!(repeats.admit(line(&[]), now + PERIOD).is_none());
        assert_eq!(counts(&repeats.take_counts()), [1]);
    }

    #[test]
    fn the_slowest_request_stands_for_the_merged_ones() {
        let (mut repeats, now) = (Repeats::default(), Instant::now());
        for ms in [1_000, 2_000, 30_000, 1_000] {
            repeats.admit(line(&[("client", 1), ("total_ms", ms)]), now);
        }
        let merged = repeats.take_counts();
        assert_eq!((total_ms(&merged[0]), counts(&merged)), (Some(30_000), vec![3]));
    }

    #[test]
    fn clients_with_ever_new_causes_fill_neither_the_memory_nor_the_log() {
        let (mut repeats, now) = (Repeats::default(), Instant::now());
        let printed = (0..5_000).filter_map(|at| repeats.admit(line(&[("cause", at), ("client", 1)]), now));
        assert_eq!((printed.count(), repeats.of_clients.len()), (LINES_MAX + 1, LINES_MAX + 1));
        assert_eq!(counts(&repeats.take_counts()), [3_999]);
        assert_eq!((0..5_000).filter_map(|at| repeats.admit(line(&[("node", at)]), now)).count(), 5_000);
        assert_eq!(repeats.others.len(), LINES_MAX);
    }
}
