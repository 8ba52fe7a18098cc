//! The driver of a shard. At every node it follows the agendas. At the shard's head it also starts a runner for each execution that is due,
//! and does the upkeep. When the head dies, the next one has all agendas in memory already.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use quorate_kv::{EventKind, KeyValue, Range, Revision};
use quorate_model::Wire as _;
use tokio::sync::{RwLock, Semaphore, watch};
use tokio::task::JoinSet;

use crate::admission::Admission;
use crate::backfill::Backfill;
use crate::board::Board;
use crate::expiry::Expiry;
use crate::layout::{self, Id};
use crate::outbox::Outbox;
use crate::placement::Placement;
use crate::record::Agenda;
use crate::runner::Runners;
use crate::store::{Shard, Shards};
use crate::terms::{Tenure, Term};
use crate::time::{Instant, sleep};
use crate::timekeeper::Timekeeper;
use crate::{BACKOFF, Cluster, Error, FIRST_SHARD};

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

/// Follows all shards, and leads those whose head this node is.
pub struct Driver {
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) shards: Arc<Shards>,
    pub(crate) board: Arc<Board>,
    pub(crate) time: Arc<Timekeeper>,
    pub(crate) placement: Arc<Placement>,
    pub(crate) runners: Arc<Runners>,
    pub(crate) backfill: Arc<Backfill>,
    pub(crate) expiry: Arc<Expiry>,
    pub(crate) admission: Arc<Admission>,
    pub(crate) outbox: Arc<Outbox>,
    pub(crate) leads: AtomicBool,
    /// Has no permits, and is closed when the node stops.
    pub(crate) running: Semaphore,
    /// Each term holds it for reading, until its calls have ended.
    pub(crate) terms: Arc<RwLock<()>>,
}

impl Driver {
    /// Whether this node should do the cluster's background work now. Two nodes may think so for a moment.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.leads.load(Ordering::Relaxed)
    }

    /// Ends this node's terms for good, and waits until their calls have returned and the results are committed. [`Herd::run`](crate::Herd::run) must go on.
    pub async fn finish_calls(&self) {
        self.running.close();
        let _ = self.terms.write().await; // each term holds it for reading
    }

    /// Waits until some node has used workflows, and this node has opened their shards.
    pub(crate) async fn until_shards_are_open(&self) {
        self.cluster.until_exists(FIRST_SHARD).await;
        let mut backoff = BACKOFF;
        while self.placement.shards().await.is_err() {
            sleep(backoff.next_pause()).await;
        }
    }

    /// Runs until the future is dropped.
    pub(crate) async fn drive_shards(&self) {
        let mut drivers = FuturesUnordered::new();
        loop {
            for shard in &self.shards.known()[drivers.len()..] {
                drivers.push(async { tokio::join!(self.follow(shard), self.lead_when_head(shard)) });
            }
            let count = drivers.len();
            tokio::select! {
                biased;
                _ = drivers.next() => unreachable!("there is a shard, and its driver never ends"),
                () = self.placement.until_more_shards(count) => {}
            }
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
        self.board.clear(shard.index);
        let (mut span, mut first) = (layout::agendas(), None);
        loop {
            let (revision, found) =
                shard.ranges(vec![Range { limit: AGENDAS_AT_ONCE, ..Range::of(span.clone()) }]).await?;
            let (first, found) = (*first.get_or_insert(revision), found.concat());
            let changes = found.iter().map(|kv| change(EventKind::Put, kv)).collect();
            self.board.follow(shard.index, first, changes, self.time.now());
            let Some(last) = found.last() else { return Ok(first) };
            span = layout::after(&last.key, &span);
        }
    }

    /// Returns how far it has followed now, or `None` if the changes are forgotten.
    async fn follow_from(&self, shard: &Shard, followed: Revision) -> Result<Option<Revision>, Error> {
        let following = shard.store.changes(layout::agendas(), Revision(followed.0 + 1));
        let Some((reached, events)) = shard.outages.observe(following).await? else { return Ok(None) };
        let changes = events.iter().map(|event| change(event.kind, &event.kv)).collect();
        self.board.follow(shard.index, reached, changes, self.time.now());
        if events.is_empty() {
            sleep(FOLLOW_PAUSE).await;
        }
        Ok(Some(reached))
    }

    async fn lead_when_head(&self, shard: &Shard) {
        let mut lingering = JoinSet::new();
        loop {
            while !shard.store.orders_here().await || self.running.is_closed() {
                sleep(HEAD_CHECK_INTERVAL).await;
            }
            let unfinished = Arc::clone(&self.terms).read_owned().await;
            let (tenure, mut running) = (Tenure::begin(Term(self.cluster.random()), shard), JoinSet::new());
            self.lead(&tenure, &mut running).await;
            while lingering.try_join_next().is_some() {}
            lingering.spawn(async move {
                tenure.linger(async { while running.join_next().await.is_some() {} }).await;
                drop(unfinished);
            });
        }
    }

    /// One term. It leaves its runners in `running`.
    async fn lead(&self, tenure: &Arc<Tenure>, running: &mut JoinSet<Id>) {
        let (shard, mut runners) = (&tenure.shard, BTreeMap::new());
        let set_leads = |leads| {
            if shard.index == 0 {
                self.leads.store(leads, Ordering::Relaxed);
            }
        };
        let until_replaced = async {
            while shard.store.orders_here().await {
                sleep(HEAD_CHECK_INTERVAL).await;
            }
        };
        set_leads(true);
        tokio::select! {
            biased;
            _ = self.running.acquire() => {}
            () = until_replaced => {}
            () = self.start_runners(tenure, running, &mut runners) => {}
            () = self.expiry.expire_regularly(shard) => {}
            () = self.admission.keep_books(shard) => {}
            () = self.outbox.deliver_regularly(shard) => {}
            () = self.backfill.backfill_regularly(shard) => {}
            () = compact_regularly(shard) => {}
            () = self.placement.clear_regularly(shard) => {}
        }
        set_leads(false);
        tenure.end();
        runners.into_keys().for_each(|id| self.board.give_back(shard.index, id));
    }

    /// `runners` tells each runner the newest revision of its execution.
    async fn start_runners(
        &self,
        tenure: &Arc<Tenure>,
        running: &mut JoinSet<Id>,
        runners: &mut BTreeMap<Id, watch::Sender<Revision>>,
    ) {
        let shard = &tenure.shard;
        let earlier = self.board.earlier_timer(shard.index);
        let inherited = loop {
            match shard.revision().await {
                Ok(revision) => break revision,
                Err(_) => sleep(HEAD_CHECK_INTERVAL).await,
            }
        };
        let began = Instant::now();
        loop {
            let (due, next) = self.board.take_due(shard.index, self.time.now());
            for (id, revision) in due {
                let start = || {
                    let (news, heard) = watch::channel(revision);
                    let inherits = revision <= inherited || began.elapsed() < HEADS_OVERLAP_MAX;
                    running.spawn(Arc::clone(&self.runners).run_execution(id, heard, Arc::clone(tenure), inherits));
                    news
                };
                runners.entry(id).or_insert_with(start).send_replace(revision);
            }
            let pause_ms = next.map_or(SLEEP_MS_MAX, |next| next.saturating_sub(self.time.now()).min(SLEEP_MS_MAX));
            tokio::select! {
                biased;
                Some(first) = running.join_next() => {
                    for id in std::iter::once(first).chain(std::iter::from_fn(|| running.try_join_next())).flatten() {
                        runners.remove(&id);
                        self.board.give_back(shard.index, id);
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
