//! The queues of resources. An operation that has to wait takes a place in the queues of all its resources, and begins only when it is the
//! first in each. So operations begin in the order of their arrival, and none starves.
//!
//! 1. A place is the revision that the operation saw when it arrived. It is the same in all queues, so the queues alone form no cycle.
//! 2. A waiting operation watches only the key just before its own, so the end of one operation wakes one other.
//! 3. An operation passes those that wait, through any others, for its own execution. Otherwise the order would be a deadlock.
//!
//! The queues only order. That two operations never hold a resource against its rule is up to `operations`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quorate_kv::{KeyValue, Op, Revision};
use quorate_states_language::execution::{Call, Needs};
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, oneshot};

use crate::layout::{self, Id};
use crate::operations::{Effect, Owner};
use crate::records::Records;
use crate::store::{Shard, Shards, decode, delete, encode, is_at, put};
use crate::time::{sleep, timeout};
use crate::{Error, lock};

/// How long an operation waits for news before it looks again, whether those before it still wait.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);
/// How many keys of a queue are read at once, and how many resources the search for a deadlock visits.
const KEYS_MAX: usize = 64;
const RESOURCES_MAX: usize = 64;
/// The pause after changes that concern nobody.
const FOLLOW_PAUSE: Duration = Duration::from_millis(2);

/// An operation that waits.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Waiter {
    pub operation_id: String,
    pub owner: Owner,
    pub resources: Vec<Id>,
    /// `u64::MAX` while it has no place.
    pub place: u64,
}

/// The operations that wait at this node, by the key that each watches.
#[derive(Default)]
pub(crate) struct Wakers {
    waiting: Mutex<Waiting>,
    arrived: Notify,
}

#[derive(Default)]
struct Waiting {
    by_key: BTreeMap<Bytes, Vec<oneshot::Sender<()>>>,
    /// The first revision that somebody has yet to hear of.
    from: Option<Revision>,
}

impl Waiter {
    pub fn new(operation_id: String, owner: Owner, resources: Vec<Id>) -> Self {
        Self { operation_id, owner, resources, place: u64::MAX }
    }

    /// Finds the place that the operation has taken, perhaps at another node.
    pub async fn find(shard: &Shard, owner: &Owner, operation_id: &str) -> Result<Option<Self>, Error> {
        let key = Self::new(operation_id.to_owned(), owner.clone(), Vec::new()).key();
        shard.get(&key).await?.map(|kv| decode(&kv.value)).transpose()
    }

    pub fn has_place(&self) -> bool {
        self.place != u64::MAX
    }

    /// Takes a place, unless it has one.
    pub async fn enter(&mut self, shard: &Shard, revision: Revision) -> Result<(), Error> {
        if self.has_place() {
            return Ok(());
        }
        self.place = revision.0;
        let writes = self.keys().map(|key| put(key, encode(self))).collect();
        let written = shard.write(vec![is_at(&self.key(), Revision(0))], writes).await?;
        written.map(drop).ok_or_else(|| Error::Unavailable("another node has queued the operation".to_owned()))
    }

    /// The writes that give up its place.
    pub fn departure(&self) -> Vec<Op> {
        self.keys().filter(|_| self.has_place()).map(delete).collect()
    }

    pub async fn leave(&self, shard: &Shard) -> Result<(), Error> {
        if self.has_place() {
            shard.write(Vec::new(), self.departure()).await?;
        }
        Ok(())
    }

    /// The operations of other executions that are before this one, the nearest first.
    pub async fn predecessors(&self, shard: &Shard, resource: Id) -> Result<Vec<(Bytes, Self)>, Error> {
        let mut last = layout::place(resource, self.place, self.id());
        loop {
            let found = shard.first(layout::after(&last, &layout::queue(resource)), KEYS_MAX).await?;
            let mut all: Vec<(Bytes, Self)> = found.iter().map(read).collect::<Result<_, _>>()?;
            all.retain(|(_, other)| other.owner != self.owner);
            match found.last() {
                Some(own) if all.is_empty() => last = own.key.clone(),
                _ => return Ok(all),
            }
        }
    }

    fn id(&self) -> Id {
        Id::of(format!("{} {}", self.owner.run, self.operation_id))
    }

    fn key(&self) -> Bytes {
        layout::waiter(self.id())
    }

    fn keys(&self) -> impl Iterator<Item = Bytes> {
        self.resources.iter().map(|resource| layout::place(*resource, self.place, self.id())).chain([self.key()])
    }
}

fn read(kv: &KeyValue) -> Result<(Bytes, Waiter), Error> {
    Ok((kv.key.clone(), decode(&kv.value)?))
}

/// Lets operations wait for their resources.
pub(crate) struct Queues {
    pub shards: Arc<Shards>,
    pub records: Arc<Records>,
    pub wakers: Wakers,
}

impl Queues {
    /// Whether an execution still wants the place. A cancelled call may have taken it after the end of its operation.
    pub async fn still_waits(&self, waiter: &Waiter) -> Result<bool, Error> {
        Ok(self.wishes_of(&waiter.owner).await?.iter().any(|(id, _)| *id == waiter.operation_id))
    }

    /// Rule 3: whether an operation that waits for these resources waits for `owner`.
    pub async fn waits_for(&self, shard: &Shard, mut open: Vec<Id>, owner: &Owner) -> Result<bool, Error> {
        let mut seen = BTreeSet::new();
        while let Some(resource) = open.pop().filter(|_| seen.len() < RESOURCES_MAX) {
            if !seen.insert(resource) {
                continue;
            }
            for kv in shard.first(layout::effects(resource), KEYS_MAX).await? {
                let holder = decode::<Effect>(&kv.value)?.owner;
                if holder == *owner {
                    return Ok(true);
                }
                for (_, wanted) in self.wishes_of(&holder).await? {
                    open.extend(self.resources_around(shard, wanted).await?);
                }
            }
        }
        Ok(false)
    }

    /// These resources, and those for which the operations in their queues wait.
    async fn resources_around(&self, shard: &Shard, mut resources: Vec<Id>) -> Result<Vec<Id>, Error> {
        for resource in resources.clone() {
            for kv in shard.first(layout::queue(resource), KEYS_MAX).await? {
                resources.extend(read(&kv)?.1.resources);
            }
        }
        Ok(resources)
    }

    /// The operations that an execution wants to begin, each with its resources.
    async fn wishes_of(&self, owner: &Owner) -> Result<Vec<(String, Vec<Id>)>, Error> {
        let record = self.records.load_with(Id::of(&owner.execution_arn), Needs::Everything).await?;
        let Some(execution) = record.map(|record| record.execution) else { return Ok(Vec::new()) };
        if Id::of(execution.describe_briefly().start.token_prefix) != owner.run {
            return Ok(Vec::new());
        }
        let wish = |task| match execution.call(task)? {
            Call::Begin { operation_id, affects, .. } => {
                Some((operation_id, affects.iter().map(|(resource, _)| Id::of(resource)).collect()))
            }
            _ => None,
        };
        Ok(execution.agenda().calls.into_iter().filter_map(wish).collect())
    }

    /// Waits until a key of a queue or of a resource has changed after `revision`, or for a while.
    pub async fn until_changed(&self, key: Bytes, revision: Revision) {
        let (waker, woken) = oneshot::channel();
        {
            let mut waiting = lock(&self.wakers.waiting);
            let wakers = waiting.by_key.entry(key).or_default();
            wakers.retain(|waker| !waker.is_closed());
            wakers.push(waker);
            waiting.lower(Revision(revision.0 + 1));
        }
        self.wakers.arrived.notify_one();
        timeout(LOOK_INTERVAL, woken).await;
    }

    /// Follows the queues for as long as an operation waits at this node. Runs until the future is dropped.
    pub async fn wake_waiters(&self) {
        let (shard, Wakers { waiting, arrived }) = (&self.shards.known()[0], &self.wakers);
        loop {
            let Some(from) = lock(waiting).from.take() else {
                arrived.notified().await;
                continue;
            };
            let changes = tokio::select! {
                biased;
                changes = shard.store.changes(layout::queues_and_effects(), from) => changes,
                () = arrived.notified() => Ok(Some((Revision(from.0 - 1), Vec::new()))),
            };
            lock(waiting).wake(changes.ok().flatten());
            sleep(FOLLOW_PAUSE).await;
        }
    }
}

impl Waiting {
    fn lower(&mut self, from: Revision) {
        self.from = Some(self.from.map_or(from, |known| known.min(from)));
    }

    /// Wakes those whom the changes concern, and all if the changes are not known. A waker wakes by being dropped.
    fn wake(&mut self, changes: Option<crate::Changes>) {
        let Some((reached, events)) = changes else { return self.by_key.clear() };
        for event in &events {
            self.by_key.remove(&event.kv.key);
        }
        if !self.by_key.is_empty() {
            self.lower(Revision(reached.0 + 1));
        }
    }
}
