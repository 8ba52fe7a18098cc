//! The driver of a shard. At every node it follows the agendas. At the shard's head it also starts a runner for each execution that is due,
//! and does the upkeep. When the head dies, the next one has all agendas in memory already.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use quorate_kv::{EventKind, KeyValue, Range, Revision};
use quorate_model::Wire as _;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::callers::Term;
use crate::layout::{self, Id};
use crate::record::Agenda;
use crate::store::Shard;
use crate::time::{Instant, sleep};
use crate::{BACKOFF, Error, FIRST_SHARD, Herd};

/// How often a node checks whether it is the head of a shard.
const HEAD_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// How long the previous head of a shard may go on, unless it is cut off and so cannot read any execution.
const HEADS_OVERLAP_MAX: Duration = Duration::from_secs(1);
/// The pause after changes that concern no agenda, so that many of them are read at once.
const FOLLOW_PAUSE: Duration = Duration::from_millis(2);
/// How many agendas are read at once.
const AGENDAS_AT_ONCE: u64 = 1_000;
/// How often old versions are forgotten. A node that is further behind than this reads all agendas again.
const COMPACTION_INTERVAL: Duration = Duration::from_secs(5);
/// The longest sleep, after which a wall clock that was set is noticed.
const SLEEP_MS_MAX: u64 = 1_000;

impl Herd {
    /// Drives all executions that this node is responsible for, until the future is dropped.
    pub fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.drive())
    }

    async fn drive(&self) {
        self.0.cluster.until_exists(FIRST_SHARD).await;
        let mut backoff = BACKOFF;
        while self.shards().await.is_err() {
            sleep(backoff.next_pause()).await;
        }
        tokio::join!(self.drive_shards(), self.watch_clock(), self.watch_parking(), self.age_cache_regularly());
    }

    async fn drive_shards(&self) {
        let mut drivers = FuturesUnordered::new();
        loop {
            for shard in &self.0.shards.known()[drivers.len()..] {
                drivers.push(async { tokio::join!(self.follow(shard), self.lead_when_head(shard)) });
            }
            let count = drivers.len();
            tokio::select! {
                biased;
                _ = drivers.next() => unreachable!("there is a shard, and its driver never ends"),
                () = self.until_more_shards(count) => {}
            }
        }
    }

    /// The clock must see each jump begin and end, also at a node that has nothing to do.
    async fn watch_clock(&self) {
        loop {
            let _ = self.now();
            sleep(Duration::from_millis(SLEEP_MS_MAX)).await;
        }
    }

    async fn follow(&self, shard: &Shard) {
        let mut followed = None;
        loop {
            let advanced = match followed {
                Some(followed) => self.follow_from(shard, followed).await,
                None => self.read_agendas(shard).await.map(Some),
            };
            match advanced {
                Ok(reached) => followed = reached,
                Err(_) => sleep(HEAD_CHECK_INTERVAL).await, // the shard may be getting a new head
            }
        }
    }

    /// Returns the revision of the first page. The changes since then correct whatever the later pages show or miss.
    async fn read_agendas(&self, shard: &Shard) -> Result<Revision, Error> {
        self.0.board.clear(shard.index);
        let (mut span, mut first) = (layout::agendas(), None);
        loop {
            let (revision, found) =
                shard.ranges(vec![Range { limit: AGENDAS_AT_ONCE, ..Range::of(span.clone()) }]).await?;
            let (first, found) = (*first.get_or_insert(revision), found.concat());
            let changes = found.iter().map(|kv| change(EventKind::Put, kv)).collect();
            self.0.board.follow(shard.index, first, changes, self.now());
            let Some(last) = found.last() else { return Ok(first) };
            span = layout::after(&last.key, &span);
        }
    }

    /// Returns how far it has followed now, or `None` if the changes are forgotten.
    async fn follow_from(&self, shard: &Shard, followed: Revision) -> Result<Option<Revision>, Error> {
        let Some((reached, events)) = shard.store.changes(layout::agendas(), Revision(followed.0 + 1)).await? else {
            return Ok(None);
        };
        let changes = events.iter().map(|event| change(event.kind, &event.kv)).collect();
        self.0.board.follow(shard.index, reached, changes, self.now());
        if events.is_empty() {
            sleep(FOLLOW_PAUSE).await;
        }
        Ok(Some(reached))
    }

    async fn lead_when_head(&self, shard: &Shard) {
        let until = async |is_head| {
            while shard.store.orders_here().await != is_head {
                sleep(HEAD_CHECK_INTERVAL).await;
            }
            if shard.index == 0 {
                self.0.leads.store(is_head, Ordering::Relaxed);
            }
        };
        loop {
            until(true).await;
            let mut runners = BTreeMap::new();
            tokio::select! {
                biased;
                () = until(false) => {}
                () = self.start_runners(shard, &mut runners) => {}
                () = self.expire_regularly(shard) => {}
                () = self.backfill_regularly(shard) => {}
                () = compact_regularly(shard) => {}
                () = self.clear_regularly(shard) => {}
            }
            runners.into_keys().for_each(|id| self.0.board.give_back(shard.index, id));
        }
    }

    /// `runners` tells each runner the newest revision of its execution. All runners end when this future is dropped.
    async fn start_runners(&self, shard: &Shard, runners: &mut BTreeMap<Id, watch::Sender<Revision>>) {
        let (earlier, mut running) = (self.0.board.earlier_timer(shard.index), JoinSet::new());
        let inherited = loop {
            match shard.revision().await {
                Ok(revision) => break revision,
                Err(_) => sleep(HEAD_CHECK_INTERVAL).await,
            }
        };
        let began = Instant::now();
        let term = Term(self.random());
        loop {
            let (due, next) = self.0.board.take_due(shard.index, self.now());
            for (id, revision) in due {
                let start = || {
                    let (news, heard) = watch::channel(revision);
                    let inherits = revision <= inherited || began.elapsed() < HEADS_OVERLAP_MAX;
                    running.spawn(self.clone().run_execution(id, heard, term, inherits));
                    news
                };
                runners.entry(id).or_insert_with(start).send_replace(revision);
            }
            let pause_ms = next.map_or(SLEEP_MS_MAX, |next| next.saturating_sub(self.now()).min(SLEEP_MS_MAX));
            tokio::select! {
                biased;
                Some(first) = running.join_next() => {
                    for id in std::iter::once(first).chain(std::iter::from_fn(|| running.try_join_next())).flatten() {
                        runners.remove(&id);
                        self.0.board.give_back(shard.index, id);
                    }
                }
                () = earlier.notified() => {}
                () = sleep(Duration::from_millis(pause_ms)) => {}
            }
        }
    }
}

fn change(kind: EventKind, kv: &KeyValue) -> (Id, Revision, Option<Agenda>) {
    // A new form of agenda needs a feature level, so every node can read all of them.
    let read = || Agenda::from_bytes(kv.value.clone()).unwrap_or_default();
    (Id::at_end(&kv.key), kv.mod_revision, (kind == EventKind::Put).then(read))
}

async fn compact_regularly(shard: &Shard) {
    let mut compacted = Revision(0);
    loop {
        let seen = shard.revision().await;
        sleep(COMPACTION_INTERVAL).await;
        // After a failure, the next round does it.
        if let Ok(revision) = seen
            && revision > compacted
            && shard.store.compact(revision).await.is_ok()
        {
            compacted = revision;
        }
    }
}
