//! What this node has seen of the workers of each activity, so that a person can tell a slow worker from a missing one. It is only in
//! memory: a write for each poll would double the cost of an idle worker.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::board::Board;
use crate::layout::Id;
use crate::lock;
use crate::time::Instant;

/// Of how many activities a node remembers the last poll.
const ACTIVITIES_MAX: usize = 10_000;

/// The queue of an activity, as one node sees it.
#[derive(Clone, Debug, Default)]
pub struct Queue {
    /// How many tasks of the cluster wait for a worker.
    pub queued: u64,
    /// How many polls wait at this node.
    pub pollers: u64,
    /// How long ago a poll was last at this node, if one was since its start.
    pub last_poll: Option<Duration>,
    /// The name that the worker of the latest poll gave.
    pub worker: Option<String>,
}

pub(crate) struct Seen {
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
    pub(crate) seen: Mutex<BTreeMap<Id, Seen>>,
}

impl Pollers {
    /// The queue of the activity with this ARN.
    #[must_use]
    pub fn queue(&self, activity_arn: &str) -> Queue {
        let activity = Id::of(activity_arn);
        let queued = self.board.queued(activity);
        let all = lock(&self.seen);
        let Some(Seen { waiting, at, worker }) = all.get(&activity) else {
            return Queue { queued, ..Queue::default() };
        };
        let ago = if *waiting > 0 { Duration::ZERO } else { at.elapsed() };
        Queue { queued, pollers: *waiting, last_poll: Some(ago), worker: worker.clone() }
    }

    pub(crate) fn poller(&self, activity: Id, worker: Option<String>) -> Poller<'_> {
        let mut all = lock(&self.seen);
        if all.len() >= ACTIVITIES_MAX && !all.contains_key(&activity) {
            let idle = all.iter().filter(|(_, seen)| seen.waiting == 0);
            if let Some(oldest) = idle.min_by_key(|(_, seen)| seen.at).map(|(id, _)| *id) {
                all.remove(&oldest);
            }
        }
        let waiting = all.get(&activity).map_or(0, |seen| seen.waiting) + 1;
        all.insert(activity, Seen { waiting, at: Instant::now(), worker });
        Poller { pollers: self, activity }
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
