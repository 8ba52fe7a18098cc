//! What Herd needs from a cluster: a few stores with transactions. Each is a *shard*, and the first one also has the catalog.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, try_join_all};
use quorate_kv::{
    Compare, Comparison, Delete, Event, Found, KeyValue, Op, OpDone, Operand, Put, Range, Revision, Span, Txn, TxnDone,
};
use quorate_states_language::execution::Execution;
use quorate_states_language::time::Millis;
use ring::rand::{SystemRandom, generate};
use serde::de::DeserializeOwned;
use tokio::sync::Mutex;

use crate::Error;
use crate::audiences::Subscriptions;
use crate::group_commit::Group;
use crate::layout;
use crate::outages::Outages;
use crate::time::sleep;

/// The most shards.
pub const SHARD_COUNT_MAX: u32 = 64;
/// The name of the first shard. The others have their number after it.
pub const FIRST_SHARD: &str = "@workflows";
/// How often, and with what pause, a start or a job looks whether the feature level that it needs has come.
const LEVEL_CHECKS_MAX: usize = 30;
const LEVEL_PAUSE: Duration = Duration::from_millis(100);

/// A revision, and the changes up to it.
pub type Changes = (Revision, Vec<Event>);

/// The cluster, as one node sees it.
pub trait Cluster: Send + Sync {
    /// The store with this name, which is created if need be.
    fn open<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Arc<dyn Store>, Error>>;

    /// Creates the store of a further shard, unless it exists, and need not wait until it answers. Its head should have little else to do.
    fn add<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async { self.open(name).await.map(drop) })
    }

    /// Waits until some node has created the store with this name.
    fn until_exists<'a>(&'a self, name: &'a str) -> BoxFuture<'a, ()>;

    /// How many shards there should be at first. Only the answer of the node that first uses workflows counts.
    fn shard_count(&self) -> u32;

    /// How long an execution is kept after its end, if the cluster has decided that.
    fn retention(&self) -> Option<Duration> {
        None
    }

    /// After how long without progress an execution is listed as stuck.
    fn stuck_after(&self) -> Duration {
        Duration::MAX
    }

    /// The cluster's feature level, as far as this node knows.
    fn level(&self) -> u32 {
        quorate_model::LEVEL_MAX
    }

    /// The audiences that are told about executions. They never change.
    fn subscriptions(&self) -> &Subscriptions {
        const { &Subscriptions { audiences: Vec::new(), statuses: Vec::new() } }
    }

    /// The `traceparent` of a new execution whose starter has this one. `None` while tracing is off.
    fn trace_parent(&self, _of_starter: Option<&str>) -> Option<String> {
        None
    }

    /// The wall clock.
    fn now(&self) -> Millis;

    /// A clock that never jumps, from any beginning.
    fn monotonic_ms(&self) -> Millis;

    /// Sees each execution before a step. Only a simulation changes it, to break a rule on purpose.
    fn before_step(&self, execution: Execution) -> Execution {
        execution
    }

    /// A number that nobody can guess. Only a simulation has another source than the kernel.
    fn random(&self) -> u64 {
        u64::from_ne_bytes(generate(&SystemRandom::new()).expect("a kernel that has booted has randomness").expose())
    }
}

impl dyn Cluster {
    /// The feature level, after a short wait if it is below `wanted`: a cluster that has just been founded needs a moment to reach it.
    pub(crate) async fn wait_for_level(&self, wanted: u32) -> u32 {
        for _ in 0..LEVEL_CHECKS_MAX {
            if self.level() >= wanted {
                break;
            }
            sleep(LEVEL_PAUSE).await;
        }
        self.level()
    }
}

/// A linearizable store.
pub trait Store: Send + Sync {
    /// Runs a transaction, and returns the revision that it made or read.
    fn txn(&self, txn: Txn) -> BoxFuture<'_, Result<(Revision, TxnDone), Error>>;

    /// Waits a moment for the revision `from`. Returns a revision, and all changes of `span` up to it; `None` if they are compacted.
    fn changes(&self, span: Span, from: Revision) -> BoxFuture<'_, Result<Option<Changes>, Error>>;

    /// Forgets the versions that were superseded at or before the revision.
    fn compact(&self, revision: Revision) -> BoxFuture<'_, Result<(), Error>>;

    /// Whether this node orders the store's writes, as far as it knows.
    fn orders_here(&self) -> BoxFuture<'_, bool>;
}

/// A store with its number.
#[derive(Clone)]
pub(crate) struct Shard {
    pub index: usize,
    pub store: Arc<dyn Store>,
    pub group: Group,
    pub outages: Arc<Outages>,
    /// What this node has seen of each [`layout::Mark`].
    pub marks: Arc<[AtomicUsize; 2]>,
}

/// The shards that this node has opened.
pub(crate) struct Shards {
    cluster: Arc<dyn Cluster>,
    /// How many there were at the first use.
    first_count: AtomicUsize,
    count: AtomicUsize,
    /// A list for each count that this node has known, so that a borrowed one stays valid.
    lists: Vec<OnceLock<Vec<Shard>>>,
    opening: Mutex<()>,
}

/// The name of the store of the shard with this index.
#[must_use]
pub fn shard_name(index: usize) -> String {
    if index == 0 { FIRST_SHARD.to_owned() } else { format!("{FIRST_SHARD}-{index}") }
}

impl Shards {
    pub fn new(cluster: Arc<dyn Cluster>) -> Self {
        let lists = (0..=SHARD_COUNT_MAX).map(|_| OnceLock::new()).collect();
        Self { cluster, first_count: 0.into(), count: 0.into(), lists, opening: Mutex::default() }
    }

    /// The shards that this node has heard of. The first call in the life of a cluster creates them.
    pub async fn opened(&self) -> Result<&[Shard], Error> {
        if self.known().is_empty() {
            Box::pin(self.open_first_shards()).await?;
        }
        Ok(self.known())
    }

    pub async fn first(&self) -> Result<&Shard, Error> {
        Ok(&self.opened().await?[0])
    }

    async fn open_first_shards(&self) -> Result<(), Error> {
        let _opening = self.opening.lock().await;
        if !self.known().is_empty() {
            return Ok(());
        }
        let first = self.open_shard(0).await?;
        let (key, wanted) = (layout::shard_count(), self.cluster.shard_count().clamp(1, SHARD_COUNT_MAX));
        if first.get(&key).await?.is_none() {
            let decide = put(key.clone(), wanted.to_string());
            first.write(vec![is_at(&key, Revision(0))], vec![decide]).await.map_err(unsent)?;
        }
        let count = decode(&first.get(&key).await?.unwrap_or_default().value)?;
        // One after the other, so that each gets a head of its own.
        for index in 1..count {
            self.cluster.add(&shard_name(index)).await?;
        }
        self.set(self.extended(&[first], count).await?);
        Ok(())
    }

    /// Opens the shards that were added, if this node knows of fewer than `count`.
    pub async fn open_up_to(&self, count: usize) -> Result<(), Error> {
        if self.known().len() >= count {
            return Ok(());
        }
        let _opening = self.opening.lock().await;
        self.set(self.extended(self.known(), count).await?);
        Ok(())
    }

    async fn extended(&self, known: &[Shard], count: usize) -> Result<Vec<Shard>, Error> {
        let added = try_join_all((known.len()..count).map(|index| self.open_shard(index))).await?;
        Ok([known, &added].concat())
    }

    pub async fn open_shard(&self, index: usize) -> Result<Shard, Error> {
        let store = self.cluster.open(&shard_name(index)).await?;
        Ok(Shard::new(index, store))
    }

    /// The shard from which this node has read a record, or to which it has written one.
    pub fn at(&self, index: usize) -> &Shard {
        &self.known()[index]
    }

    /// Empty until the first shards are open.
    pub fn known(&self) -> &[Shard] {
        self.lists[self.count.load(Ordering::Acquire)].get().map_or(&[], Vec::as_slice)
    }

    pub fn first_count(&self) -> usize {
        self.first_count.load(Ordering::Relaxed)
    }

    /// Takes the shards of the first use, or a list that begins with the known ones.
    pub fn set(&self, list: Vec<Shard>) {
        let count = list.len();
        assert!(count >= self.known().len(), "shards are only added");
        assert!(list.iter().map(|shard| shard.index).eq(0..count), "a shard's index is its place in the list");
        if self.known().is_empty() {
            self.first_count.store(count, Ordering::Relaxed);
        }
        self.lists[count].get_or_init(|| list);
        self.count.store(count, Ordering::Release);
    }
}

impl Shard {
    pub fn new(index: usize, store: Arc<dyn Store>) -> Self {
        Self { index, store, group: Group::default(), outages: Arc::default(), marks: Arc::default() }
    }

    pub async fn txn(&self, txn: Txn) -> Result<(Revision, TxnDone), Error> {
        self.outages.observe(self.store.txn(txn)).await
    }

    pub async fn get(&self, key: &Bytes) -> Result<Option<KeyValue>, Error> {
        Ok(self.range(Range::of(Span::Key(key.clone()))).await?.pop())
    }

    pub async fn first(&self, span: Span, limit: usize) -> Result<Vec<KeyValue>, Error> {
        self.range(Range { limit: limit.max(1) as u64, ..Range::of(span) }).await
    }

    pub async fn range(&self, range: Range) -> Result<Vec<KeyValue>, Error> {
        Ok(self.ranges(vec![range]).await?.1.pop().unwrap_or_default())
    }

    /// A revision that includes every acknowledged change of an agenda.
    pub async fn revision(&self) -> Result<Revision, Error> {
        let any = Range { limit: 1, keys_only: true, ..Range::of(layout::agendas()) };
        Ok(self.ranges(vec![any]).await?.0)
    }

    /// Reads several ranges at one revision.
    pub async fn ranges(&self, ranges: Vec<Range>) -> Result<(Revision, Vec<Vec<KeyValue>>), Error> {
        let (revision, found) = self.counted_ranges(ranges).await?;
        Ok((revision, found.into_iter().map(|found| found.kvs).collect()))
    }

    /// The same, and tells how many keys each span has. The store counts them without looking at each.
    pub async fn counted_ranges(&self, ranges: Vec<Range>) -> Result<(Revision, Vec<Found>), Error> {
        let txn = Txn { success: ranges.into_iter().map(Op::Range).collect(), ..Txn::default() };
        let (revision, done) = self.txn(txn).await.map_err(unsent)?;
        let found = done
            .answers
            .into_iter()
            .map(|answer| if let OpDone::Range(found) = answer { found } else { Found::default() });
        Ok((revision, found.collect()))
    }

    /// Writes if all conditions hold, and then returns the revision.
    pub async fn write(&self, compare: Vec<Compare>, success: Vec<Op>) -> Result<Option<Revision>, Error> {
        let (revision, done) = self.txn(Txn { compare, success, failure: Vec::new() }).await?;
        Ok(done.succeeded.then_some(revision))
    }
}

/// For a request whose outcome does not matter to the caller's own.
pub(crate) fn unsent(error: Error) -> Error {
    if let Error::Unknown(text) = error { Error::Unavailable(text) } else { error }
}

/// Holds if the key was last written at this revision; with 0, if it does not exist.
pub(crate) fn is_at(key: &Bytes, revision: Revision) -> Compare {
    written(Span::Key(key.clone()), Comparison::Equal, revision)
}

/// Compares the revision of the last write of each key of the span, or 0 if it has none.
pub(crate) fn written(span: Span, result: Comparison, revision: Revision) -> Compare {
    Compare { span, result, operand: Operand::Mod(revision.0.cast_signed()) }
}

pub(crate) fn put(key: Bytes, value: impl Into<Bytes>) -> Op {
    Op::Put(Put::new(key, value))
}

pub(crate) fn delete(key: Bytes) -> Op {
    delete_all(Span::Key(key))
}

pub(crate) fn delete_all(span: Span) -> Op {
    Op::Delete(Delete { span, prev_kv: false })
}

pub(crate) fn encode(value: &impl serde::Serialize) -> Bytes {
    serde_json::to_vec(value).expect("records have only plain fields").into()
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(bytes).map_err(|error| {
        Error::Unavailable(format!("this node cannot read a stored record ({error}): ask an upgraded one"))
    })
}
