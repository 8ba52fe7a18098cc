//! The history that clients and watchers record.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use serde::Serialize;

/// What all keys begin with.
pub const PREFIX: &str = "chaos/";
/// The end of the range of all keys.
pub const PREFIX_END: &str = "chaos0";
/// The number of keys in a group.
pub const SLOTS: u32 = 2;

/// A key: a group, and a place in it. An operation touches the keys of one group only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct Key {
    /// Which group.
    pub group: u32,
    /// Which of its keys.
    pub slot: u32,
}

impl Key {
    /// The key's name in the store.
    pub fn name(self) -> String {
        format!("{PREFIX}{:04}/{}", self.group, self.slot)
    }

    /// Parses a key's name in the store.
    pub fn parse(name: &[u8]) -> Option<Self> {
        let (group, slot) = std::str::from_utf8(name).ok()?.strip_prefix(PREFIX)?.split_once('/')?;
        Some(Self { group: group.parse().ok()?, slot: slot.parse().ok()? })
    }
}

/// A value: the number of the operation that wrote it, so that none is written twice.
pub type Value = u64;

/// The keys of a group at one moment.
pub type Seen = [Option<Value>; SLOTS as usize];

/// A client's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Ask {
    /// Write one key.
    Put(Key),
    /// Read a group.
    Get(u32),
    /// Read the group, then write one key if it still holds what the client saw last.
    Cas(Key, Option<Value>),
    /// Read a group, then write all its keys.
    Swap(u32),
}

impl Ask {
    /// The group that the request touches.
    pub fn group(self) -> u32 {
        match self {
            Self::Put(key) | Self::Cas(key, _) => key.group,
            Self::Get(group) | Self::Swap(group) => group,
        }
    }

    /// The keys that it writes when it takes effect.
    pub fn writes(self) -> Vec<Key> {
        match self {
            Self::Put(key) | Self::Cas(key, _) => vec![key],
            Self::Swap(group) => (0..SLOTS).map(|slot| Key { group, slot }).collect(),
            Self::Get(_) => Vec::new(),
        }
    }
}

/// The outcome of a request, as its client saw it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Told {
    /// The request was executed.
    Done {
        /// The store's revision.
        revision: i64,
        /// Whether the condition held; true where there was none.
        held: bool,
        /// What was read.
        seen: Option<Seen>,
    },
    /// The request certainly had no effect.
    Refused(String),
    /// The request may have had an effect, or may have one later.
    Unknown(String),
}

/// One request.
#[derive(Clone, Debug, Serialize)]
pub struct Operation {
    /// Its number, from 1: the value that it writes.
    pub number: Value,
    /// The client that sent the request.
    pub client: u32,
    /// The request.
    pub ask: Ask,
    /// When the request was sent, in nanoseconds of the run.
    pub invoked: u64,
    /// When the answer came, or the client gave up.
    pub returned: u64,
    /// The answer.
    pub told: Told,
}

/// One change that a watcher received.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Event {
    /// The revision of the change.
    pub revision: i64,
    /// The key that changed.
    pub key: Key,
    /// The new value.
    pub value: Value,
    /// When the event arrived, in nanoseconds of the run.
    pub heard: u64,
}

/// A node's whole store at the end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Final {
    /// Which node.
    pub endpoint: String,
    /// Its revision.
    pub revision: i64,
    /// Each key, its value and the revision of its last change.
    pub keys: Vec<(Key, Value, i64)>,
}

/// Everything that a run recorded.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// In no particular order.
    pub operations: Vec<Operation>,
    /// The events of each watcher, in the order of their arrival.
    pub watchers: Vec<Vec<Event>>,
    /// Answers that are wrong on their own, because etcd would never give them.
    pub malformed: Vec<String>,
    /// Nodes that did not answer the final read.
    pub silent: Vec<String>,
}

impl History {
    /// As lines of JSON.
    pub fn lines(&self) -> impl Iterator<Item = serde_json::Result<String>> {
        let events = self.watchers.iter().enumerate().flat_map(|(number, events)| {
            events.iter().map(move |event| serde_json::to_string(&(("watcher", number), event)))
        });
        self.operations.iter().map(serde_json::to_string).chain(events)
    }
}

impl History {
    /// When each acknowledged write was answered, in order.
    pub fn acknowledged(&self) -> Vec<u64> {
        let wrote = |operation: &&Operation| {
            matches!(operation.told, Told::Done { held: true, .. }) && !operation.ask.writes().is_empty()
        };
        let mut times: Vec<u64> = self.operations.iter().filter(wrote).map(|operation| operation.returned).collect();
        times.sort_unstable();
        times
    }
}

/// The longest interval in `from..=until` that contains none of the sorted `times`. The part of a gap before `from` does not count, because
/// it had another cause.
pub fn longest_gap(times: &[u64], from: u64, until: u64) -> u64 {
    let (mut longest, mut before) = (0, from);
    for at in times.iter().copied().filter(|at| (from..=until).contains(at)).chain([until]) {
        longest = longest.max(at.saturating_sub(before));
        before = at;
    }
    longest
}

/// What clients, watchers and faults share.
pub struct Run {
    /// The client addresses of the nodes.
    pub endpoints: Vec<String>,
    /// The seed of all random choices.
    pub seed: u64,
    /// How many groups of keys there are.
    pub groups: u32,
    began: Instant,
    numbers: AtomicU64,
    stopped: AtomicBool,
    last_revision: AtomicI64,
    history: Mutex<History>,
}

impl Run {
    /// Starts a run now. Each node gets a watcher, and one more watcher moves among them.
    pub fn new(endpoints: &[String], seed: u64, groups: u32) -> Self {
        let history = History { watchers: vec![Vec::new(); endpoints.len() + 1], ..Default::default() };
        Self {
            endpoints: endpoints.to_vec(),
            seed,
            groups,
            began: Instant::now(),
            numbers: AtomicU64::new(1),
            stopped: AtomicBool::new(false),
            last_revision: AtomicI64::new(i64::MAX),
            history: Mutex::new(history),
        }
    }

    /// Nanoseconds since the run began, on the monotonic clock.
    pub fn now(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_nanos()).expect("a run ends within 500 years")
    }

    /// A number that no operation had.
    pub fn number(&self) -> Value {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    /// Tells the clients to stop.
    pub fn stop(&self) {
        self.stopped.store(true, Ordering::Release);
    }

    /// Whether the clients are to stop.
    pub fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Acquire)
    }

    /// Tells the watchers which revision is the last.
    pub fn finish(&self, last: i64) {
        self.last_revision.store(last, Ordering::Release);
    }

    /// The last revision, or `i64::MAX` until it is known.
    pub fn last_revision(&self) -> i64 {
        self.last_revision.load(Ordering::Acquire)
    }

    /// Locks the history for writing.
    pub fn write(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the recorded history.
    pub fn take(&self) -> History {
        std::mem::take(&mut self.write())
    }
}

#[cfg(test)]
mod tests {
    use super::longest_gap;

    #[test]
    fn only_the_part_of_a_gap_within_the_interval_counts() {
        let times = [10, 300, 310, 350];
        assert_eq!(longest_gap(&times, 290, 320), 10, "what began before had another cause");
        assert_eq!(longest_gap(&times, 20, 310), 280);
        assert_eq!(longest_gap(&times, 350, 400), 50, "nothing came any more");
    }
}
