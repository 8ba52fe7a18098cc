//! What this node has seen of the workers of each activity, so that a person can tell a slow worker from a missing one. It is only in
//! memory: a write for each poll would double the cost of an idle worker.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_states_language::execution::DECISIONS_SUFFIX;
use quorate_states_language::time::Millis;

use crate::board::{Backlog, Board};
use crate::layout::Id;
use crate::lock;
use crate::time::Instant;
use crate::timekeeper::Timekeeper;

/// Of how many activities a node remembers the last poll.
const ACTIVITIES_MAX: usize = 10_000;
/// How many activities have metrics at a node: first those whose tasks have waited longest, then those with the latest polls.
const LISTED_MAX: usize = 200;

/// The queue of an activity, as one node sees it.
#[derive(Clone, Debug, Default)]
pub struct Queue {
    /// How many tasks of the cluster wait for a worker.
    pub queued: u64,
    /// How long the next of them has waited.
    pub age: Duration,
    /// How many polls wait at this node.
    pub pollers: u64,
    /// How long ago a poll was last at this node, if one was since its start.
    pub last_poll: Option<Duration>,
    /// The name that the worker of the latest poll gave.
    pub worker: Option<String>,
}

pub(crate) struct Seen {
    activity_arn: Box<str>,
    waiting: u64,
    at: Instant,
    worker: Option<String>,
}

/// Counts a poll until this is dropped.
pub(crate) struct Poller<'p> {
    pollers: &'p Pollers,
    activity: Id,
}

/// Knows when workers last polled at this node.
pub struct Pollers {
    pub(crate) board: Arc<Board>,
    pub(crate) time: Arc<Timekeeper>,
    pub(crate) seen: Mutex<BTreeMap<Id, Seen>>,
}

impl Pollers {
    /// The queue of the activity with this ARN.
    #[must_use]
    pub fn queue(&self, activity_arn: &str) -> Queue {
        let activity = Id::of(activity_arn);
        let (backlog, now) = (self.board.backlog(activity), self.time.now());
        Queue::of(backlog.as_ref(), lock(&self.seen).get(&activity), now)
    }

    /// The queues that have tasks, or for which workers have asked this node, by the ARN of their activity. The list has a limit.
    #[must_use]
    pub fn queues(&self) -> Vec<(String, Queue)> {
        let (backlogs, now) = (self.board.backlogs(), self.time.now());
        let seen = lock(&self.seen);
        let with_tasks = backlogs.iter().map(|(id, backlog)| (&*backlog.activity_arn, Some(backlog), seen.get(id)));
        let without = seen.iter().filter(|(id, _)| !backlogs.contains_key(id));
        let mut all: Vec<_> =
            with_tasks.chain(without.map(|(_, seen)| (&*seen.activity_arn, None, Some(seen)))).collect();
        all.sort_by_key(|(_, backlog, seen)| match backlog {
            Some(backlog) => (backlog.since, Reverse(None)),
            None => (Millis::MAX, Reverse(seen.map(|seen| (seen.waiting > 0, seen.at)))),
        });
        all.truncate(LISTED_MAX);
        all.into_iter().map(|(arn, backlog, seen)| (arn.to_owned(), Queue::of(backlog, seen, now))).collect()
    }

    /// The builds of a state machine for whose workers tasks wait.
    #[must_use]
    pub fn awaited_builds(&self, machine_arn: &str) -> BTreeSet<String> {
        let build = |backlog: &Backlog| {
            let queue = backlog.activity_arn.strip_prefix(machine_arn)?.strip_prefix('/')?;
            Some(queue.strip_suffix(DECISIONS_SUFFIX).unwrap_or(queue).to_owned())
        };
        self.board.backlogs().values().filter_map(build).collect()
    }

    pub(crate) fn poller(&self, activity: Id, activity_arn: &str, worker: Option<String>) -> Poller<'_> {
        let mut all = lock(&self.seen);
        if all.len() >= ACTIVITIES_MAX && !all.contains_key(&activity) {
            let idle = all.iter().filter(|(_, seen)| seen.waiting == 0);
            if let Some(oldest) = idle.min_by_key(|(_, seen)| seen.at).map(|(id, _)| *id) {
                all.remove(&oldest);
            }
        }
        let at = Instant::now();
        let first = || Seen { activity_arn: activity_arn.into(), waiting: 0, at, worker: None };
        let seen = all.entry(activity).or_insert_with(first);
        (seen.waiting, seen.at, seen.worker) = (seen.waiting + 1, at, worker);
        Poller { pollers: self, activity }
    }
}

impl Queue {
    fn of(backlog: Option<&Backlog>, seen: Option<&Seen>, now: Millis) -> Self {
        Self {
            queued: backlog.map_or(0, |backlog| backlog.len),
            age: Duration::from_millis(backlog.map_or(0, |backlog| now.saturating_sub(backlog.since))),
            pollers: seen.map_or(0, |seen| seen.waiting),
            last_poll: seen.map(|seen| if seen.waiting > 0 { Duration::ZERO } else { seen.at.elapsed() }),
            worker: seen.and_then(|seen| seen.worker.clone()),
        }
    }
}

impl Drop for Poller<'_> {
    fn drop(&mut self) {
        if let Some(seen) = lock(&self.pollers.seen).get_mut(&self.activity) {
            seen.waiting -= 1;
            seen.at = Instant::now();
        }
    }
}
