//! A cluster in memory, on the same store as a real one. Tests run several engines on it, and let its answers get lost.
//! The tests of `stepfunctions` include this file, too.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_kv::{Command, Done, Event, Kv, MemoryTable, OpDone, Reply, Revision, Span, Txn, TxnDone};
use quorate_model::{Machine as _, Wire as _};
use quorate_states_language::time::Millis;
use tokio::sync::watch;
use tokio::time::Instant;

use super::{Cluster, Error, Store};

/// Where its clock begins: in the year 2027.
const EPOCH_MS: Millis = 1_800_000_000_000;

/// See the module. It has two shards, and each engine on it takes itself for the head of both.
pub struct MemoryCluster {
    pub stores: Mutex<HashMap<String, Arc<MemoryStore>>>,
    begun: Instant,
    /// How much time has passed, if a test has stopped the clock.
    pub stopped_at: Mutex<Option<Duration>>,
    /// How far the wall clock is wrong.
    shift_ms: AtomicI64,
    /// The feature level, which is the highest by default.
    pub level: AtomicU32,
    lost_every: Arc<AtomicU64>,
}

pub struct MemoryStore {
    pub kv: Mutex<Kv<MemoryTable>>,
    revision: watch::Sender<Revision>,
    /// How many reads, writes and bytes of written commands it has had.
    pub costs: Mutex<[usize; 3]>,
    /// How many keys its reads have returned.
    pub keys_read: AtomicU64,
    /// How many bytes of values its reads have found.
    pub read_bytes: AtomicU64,
    /// Whether it answers no transaction, like a shard without a head.
    pub is_silent: AtomicBool,
    write_count: AtomicU64,
    lost_every: Arc<AtomicU64>,
}

impl Default for MemoryCluster {
    fn default() -> Self {
        Self {
            stores: Mutex::default(),
            begun: Instant::now(),
            stopped_at: Mutex::default(),
            shift_ms: AtomicI64::default(),
            level: quorate_model::LEVEL_MAX.into(),
            lost_every: Arc::default(),
        }
    }
}

impl MemoryCluster {
    /// From now on, one in so many writes has an unknown outcome, and every second one of those takes effect. 0 ends that.
    pub fn lose_every(&self, count: u64) {
        self.lost_every.store(count, Ordering::Relaxed);
    }

    /// Makes the wall clock wrong by so many seconds. 0 corrects it.
    pub fn shift_wall_clock(&self, seconds: i64) {
        self.shift_ms.store(seconds * 1000, Ordering::Relaxed);
    }
}

impl Cluster for MemoryCluster {
    fn open<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Arc<dyn Store>, Error>> {
        let (kv, revision, lost_every) = (Mutex::default(), watch::Sender::default(), Arc::clone(&self.lost_every));
        let new = Arc::new(MemoryStore {
            kv,
            revision,
            costs: Mutex::default(),
            keys_read: 0.into(),
            read_bytes: 0.into(),
            is_silent: false.into(),
            write_count: 0.into(),
            lost_every,
        });
        let store: Arc<dyn Store> = lock(&self.stores).entry(name.to_owned()).or_insert(new).clone();
        Box::pin(async { Ok(store) })
    }

    fn until_exists<'a>(&'a self, name: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            while name.contains('-') && !lock(&self.stores).contains_key(name) {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        })
    }

    fn shard_count(&self) -> u32 {
        2
    }

    fn level(&self) -> u32 {
        self.level.load(Ordering::Relaxed)
    }

    fn now(&self) -> Millis {
        (EPOCH_MS + self.monotonic_ms()).saturating_add_signed(self.shift_ms.load(Ordering::Relaxed))
    }

    fn monotonic_ms(&self) -> Millis {
        lock(&self.stopped_at).unwrap_or_else(|| self.begun.elapsed()).as_millis() as u64
    }
}

impl MemoryStore {
    fn count(&self, txn: &Txn) {
        let [reads, writes, bytes] = &mut *lock(&self.costs);
        if txn.is_read_only() {
            *reads += 1;
        } else {
            *writes += 1;
            *bytes += Command::Txn(txn.clone()).to_bytes().len();
        }
    }

    fn apply(&self, command: &Command) -> Result<(Revision, Done), Error> {
        let Reply::Done(answer) = lock(&self.kv).apply(0, command) else { unreachable!("only a query gets a view") };
        self.revision.send_replace(answer.revision);
        Ok((answer.revision, answer.outcome.map_err(|refused| Error::Refused(format!("{refused:?}")))?))
    }
}

impl Store for MemoryStore {
    fn txn(&self, txn: Txn) -> BoxFuture<'_, Result<(Revision, TxnDone), Error>> {
        Box::pin(async move {
            tokio::task::yield_now().await;
            if self.is_silent.load(Ordering::Relaxed) {
                return std::future::pending().await;
            }
            self.count(&txn);
            let every = if txn.is_read_only() { 0 } else { self.lost_every.load(Ordering::Relaxed) };
            let count = self.write_count.fetch_add(u64::from(every > 0), Ordering::Relaxed);
            let is_lost = count.checked_rem(every) == Some(0);
            let done =
                (!is_lost || count.is_multiple_of(2 * every)).then(|| self.apply(&Command::Txn(txn))).transpose()?;
            tokio::task::yield_now().await;
            match done {
                Some((revision, Done::Txn(done))) if !is_lost => {
                    for answer in &done.answers {
                        if let OpDone::Range(found) = answer {
                            self.keys_read.fetch_add(found.kvs.len() as u64, Ordering::Relaxed);
                            let bytes = found.kvs.iter().map(|kv| kv.value.len() as u64).sum();
                            self.read_bytes.fetch_add(bytes, Ordering::Relaxed);
                        }
                    }
                    Ok((revision, done))
                }
                _ => Err(Error::Unknown("the answer was lost".to_owned())),
            }
        })
    }

    fn changes(&self, span: Span, from: Revision) -> BoxFuture<'_, Result<Option<(Revision, Vec<Event>)>, Error>> {
        Box::pin(async move {
            let _ = self.revision.subscribe().wait_for(|revision| *revision >= from).await.map(drop); // the sender is in `self`
            let view = lock(&self.kv).view().clone();
            let events = view.changes(from).ok().map(|changes| changes.flat_map(|change| change.events));
            Ok(events.map(|events| (view.revision(), events.filter(|event| span.contains(&event.kv.key)).collect())))
        })
    }

    fn compact(&self, revision: Revision) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move { self.apply(&Command::Compact(revision)).map(drop) })
    }

    fn orders_here(&self) -> BoxFuture<'_, bool> {
        Box::pin(async { true })
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no test has panicked")
}
