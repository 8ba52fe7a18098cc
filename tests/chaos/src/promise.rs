//! Judges histories that other programs recorded, such as `tests/faults/test_partition.py`, each by what its store guarantees.
//!
//! A line of a file is one call of a client:
//!
//! ```json
//! {"key": "/chain/1", "node": 3, "read": 17, "invoked": 1200, "returned": 1900}
//! ```
//!
//! A call has `write` with a value, or `read` with the value that it found (null for none). Times are nanoseconds of one clock. `returned`
//! is null if no answer came; such a write may take effect at any later time, or never. Keys start empty, and no value is written twice to
//! a key.
//!
//! | promise        | what must be true of each key                                                        |
//! |----------------|--------------------------------------------------------------------------------------|
//! | `linearizable` | a single copy that serves one request at a time could have given these answers       |
//! | `convergent`   | what was read had been written, and the last reads of all nodes say the newest value |

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use quorate_checker::linearizable::{Deed, check_differentiated_within};
use serde::Deserialize;

/// The most steps of a search for an order. The search takes about three steps per operation.
const STEPS_MAX: usize = 5_000_000;
/// How many calls are shown before and after a wrong call.
const NEIGHBOURS: usize = 6;

/// The histories to judge, and the guarantee to check.
#[derive(clap::Args, Clone, Debug)]
pub struct JudgeArgs {
    /// What the store promises.
    #[arg(long, value_enum)]
    promise: Promise,
    /// Histories: one call a line, as JSON.
    #[arg(required = true)]
    files: Vec<PathBuf>,
}

#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
enum Promise {
    /// All calls look as if one copy had answered them, one at a time.
    Linearizable,
    /// Nodes may differ for a while, and are the same in the end.
    Convergent,
}

impl Promise {
    fn name(self) -> &'static str {
        match self {
            Self::Linearizable => "linearizable",
            Self::Convergent => "convergent",
        }
    }
}

/// One request of a client.
#[derive(Deserialize, PartialEq, Eq, Debug)]
struct Call {
    key: String,
    /// Which node was asked.
    node: u32,
    #[serde(flatten)]
    ask: Ask,
    invoked: u64,
    returned: Option<u64>,
}

/// A request; a read includes the value that it saw.
#[derive(Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "lowercase")]
enum Ask {
    Write(u64),
    Read(Option<u64>),
}

/// Judges files and prints a line for each.
///
/// # Errors
/// When a file cannot be read, or its history violates the guarantee.
pub fn run(args: &JudgeArgs) -> anyhow::Result<()> {
    let promise = args.promise.name();
    let mut refused = 0;
    for file in &args.files {
        let calls = read(file)?;
        let judged = format!("{}: {} operations", file.display(), calls.len());
        match judge(args.promise, &calls) {
            Ok(()) => println!("{judged}, {promise}"),
            Err(why) => {
                println!("{judged}, NOT {promise}: {why}");
                refused += 1;
            }
        }
    }
    ensure!(refused == 0, "{refused} of {} histories are not {promise}", args.files.len());
    Ok(())
}

fn read(file: &Path) -> anyhow::Result<Vec<Call>> {
    let text = fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
    let calls = text.lines().enumerate().map(|(at, line)| {
        serde_json::from_str::<Call>(line).with_context(|| format!("{}, line {}", file.display(), at + 1))
    });
    calls.collect()
}

/// Judges each key by itself, and says what is wrong with the first bad one.
fn judge(promise: Promise, calls: &[Call]) -> Result<(), String> {
    let mut keys: BTreeMap<&str, Vec<&Call>> = BTreeMap::new();
    for call in calls {
        keys.entry(call.key.as_str()).or_default().push(call);
    }
    for mut calls in keys.into_values() {
        calls.sort_by_key(|call| call.invoked);
        let kept = match promise {
            Promise::Linearizable => linearizable(&calls),
            Promise::Convergent => convergent(&calls),
        };
        kept.map_err(|fault| fault.among(&calls))?;
    }
    Ok(())
}

/// What is wrong, and the index of the call that shows it.
struct Fault {
    why: &'static str,
    at: usize,
}

impl Fault {
    /// Describes the violation, and shows the call among its neighbours.
    fn among(&self, calls: &[&Call]) -> String {
        let from = self.at.saturating_sub(NEIGHBOURS);
        let until = calls.len().min(self.at + NEIGHBOURS + 1);
        let lines = (from..until).map(|at| {
            let mark = if at == self.at { '>' } else { ' ' };
            format!("\n {mark} {:?}", calls[at])
        });
        [self.why.to_owned()].into_iter().chain(lines).collect()
    }
}

/// Every prefix of a linearizable history is linearizable, so a binary search finds the first answer that breaks a history.
fn linearizable(calls: &[&Call]) -> Result<(), Fault> {
    let answers = calls.iter().enumerate().filter_map(|(at, call)| Some((call.returned?, at)));
    let mut answers: Vec<(u64, usize)> = answers.collect();
    answers.sort_unstable();
    let good = answers.partition_point(|&(until, _)| has_order(calls, until));
    match answers.get(good) {
        None => Ok(()),
        Some(&(_, at)) => Err(Fault { why: "no order was found that explains the marked answer", at }),
    }
}

/// Whether an order explains all answers that came by `until`.
fn has_order(calls: &[&Call], until: u64) -> bool {
    let answered = |call: &Call| call.returned.filter(|returned| *returned <= until);
    let mut first_seen: BTreeMap<u64, u64> = BTreeMap::new();
    for &call in calls {
        if let (Ask::Read(Some(value)), Some(returned)) = (call.ask, answered(call)) {
            let first = first_seen.entry(value).or_insert(returned);
            *first = returned.min(*first);
        }
    }
    let deeds = calls.iter().filter_map(|&call| {
        let key = call.key.as_str();
        let (saw, wrote, returned) = match call.ask {
            Ask::Read(value) => (vec![(key, value)], Vec::new(), answered(call)?),
            // An unanswered write took effect before the first read that saw it. If no read saw it, it can be left out.
            Ask::Write(value) => (Vec::new(), vec![(key, value)], answered(call).or(first_seen.get(&value).copied())?),
        };
        Some(Deed { saw, wrote, invoked: call.invoked, returned })
    });
    check_differentiated_within(&deeds.collect::<Vec<_>>(), STEPS_MAX).is_linearizable()
}

/// The last read of a node: its index, and what it saw.
type Last = (usize, Option<u64>);

fn convergent(calls: &[&Call]) -> Result<(), Fault> {
    let writes = calls.iter().filter_map(|&call| match call.ask {
        Ask::Write(value) => Some((value, call)),
        Ask::Read(_) => None,
    });
    let writes: BTreeMap<u64, &Call> = writes.collect();
    let finals = last_reads(calls, &writes)?;
    if let Some(at) = calls.iter().position(|call| !finals.contains_key(&call.node)) {
        return Err(Fault { why: "the marked call's node answered no read", at });
    }

    // A value is stale if an acknowledged write began after the value's write returned. An unanswered write may be the newest.
    let acknowledged = writes.values().filter(|write| write.returned.is_some());
    let last_begun = acknowledged.map(|write| write.invoked).max().unwrap_or(0);
    let written = |value: Option<u64>| value.map_or(0, |value| writes[&value].returned.unwrap_or(u64::MAX));
    let first = finals.values().next().map(|&(_, value)| value);
    match finals.values().find(|&&(_, value)| written(value) < last_begun || Some(value) != first) {
        None => Ok(()),
        Some(&(at, _)) => Err(Fault { why: "the nodes do not end with the same newest value", at }),
    }
}

/// The last read of each node. Fails if any read saw a value that had not been written.
fn last_reads(calls: &[&Call], writes: &BTreeMap<u64, &Call>) -> Result<BTreeMap<u32, Last>, Fault> {
    let mut last = BTreeMap::new();
    for (at, call) in calls.iter().enumerate() {
        let (Ask::Read(value), Some(returned)) = (call.ask, call.returned) else { continue };
        if let Some(value) = value
            && writes.get(&value).is_none_or(|write| write.invoked > returned)
        {
            return Err(Fault { why: "nobody had written what the marked read saw", at });
        }
        last.insert(call.node, (at, value));
    }
    Ok(last)
}

#[cfg(test)]
mod tests {
    use super::Ask::{Read, Write};
    use super::Promise::{Convergent, Linearizable};
    use super::*;

    fn call(node: u32, ask: Ask, invoked: u64, returned: u64) -> Call {
        Call { key: "a".into(), node, ask, invoked, returned: Some(returned) }
    }

    fn unanswered(node: u32, ask: Ask, invoked: u64) -> Call {
        Call { key: "a".into(), node, ask, invoked, returned: None }
    }

    /// A history with two unanswered writes, of which one took effect late and one never, followed by `more`.
    fn history(more: impl IntoIterator<Item = Call>) -> Vec<Call> {
        let mut calls = vec![
            call(2, Read(None), 5, 8),
            call(1, Write(1), 10, 20),
            unanswered(1, Write(2), 30),
            call(2, Read(Some(1)), 41, 44),
            call(1, Write(3), 50, 60),
            call(2, Read(Some(2)), 52, 55),
            unanswered(1, Write(4), 80),
            call(1, Read(Some(3)), 90, 95),
            call(2, Read(Some(3)), 91, 96),
        ];
        calls.extend(more);
        calls
    }

    #[test]
    fn a_correct_history_is_accepted() {
        assert_eq!(judge(Linearizable, &history([])), Ok(()));
        assert_eq!(judge(Convergent, &history([])), Ok(()));
    }

    #[test]
    fn a_stale_read_is_found_and_only_gossip_may_give_it() {
        let calls = history([call(2, Read(Some(1)), 70, 75)]);
        let why = judge(Linearizable, &calls).expect_err("3 was acknowledged before");
        assert!(why.contains(" > Call { key: \"a\", node: 2, ask: Read(Some(1)), invoked: 70"), "{why}");
        assert_eq!(judge(Convergent, &calls), Ok(()));
    }

    #[test]
    fn a_value_that_nobody_had_written_is_found() {
        for promise in [Linearizable, Convergent] {
            assert!(judge(promise, &history([call(2, Read(Some(9)), 70, 75)])).is_err(), "nobody ever wrote 9");
            assert!(judge(promise, &history([call(2, Read(Some(3)), 45, 48)])).is_err(), "3 was written later");
        }
    }

    #[test]
    fn nodes_that_end_differently_are_found() {
        let calls = history([call(2, Read(Some(4)), 100, 105)]);
        assert!(judge(Convergent, &calls).is_err(), "the other one ends with 3");
        assert_eq!(judge(Linearizable, &calls), Ok(()), "4 may have come late");
    }

    #[test]
    fn nodes_that_all_end_with_an_old_value_are_found() {
        let old = [1, 2].map(|node| call(node, Read(Some(1)), 100, 105));
        assert!(judge(Convergent, &history(old)).is_err());
    }

    #[test]
    fn a_node_that_answers_no_read_is_found() {
        assert!(judge(Convergent, &history([unanswered(3, Read(None), 100)])).is_err());
    }

    #[test]
    fn a_line_is_read_as_the_clients_write_it() {
        let read = |line| serde_json::from_str::<Call>(line).expect("it is a call");
        let line = r#"{"key": "a", "node": 2, "read": null, "invoked": 5, "returned": 8}"#;
        assert_eq!(read(line), call(2, Read(None), 5, 8));
        let line = r#"{"key": "a", "node": 1, "write": 2, "invoked": 30, "returned": null}"#;
        assert_eq!(read(line), unanswered(1, Write(2), 30));
    }
}
