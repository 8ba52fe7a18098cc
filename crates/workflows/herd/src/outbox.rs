//! What the world is told about executions: changes of their status, and their spans.
//!
//! 1. A step writes its *notices* in its own transaction. So there is a notice exactly if the step is committed.
//! 2. The head of the shard delivers them, and only then deletes them. So each arrives at least once, whichever nodes die.
//! 3. Each audience has its own keys and its own loop, and a notice that is refused is passed over until the next round. So no receiver
//!    and no notice holds up another, and none holds up an execution.
//! 4. A notice that nobody has taken for a long time is dropped and counted. That bounds the outbox.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_kv::{KeyValue, Range};
use quorate_timing::Backoff;

use crate::audiences::{AUDIENCES, Audience};
use crate::store::{Shard, delete};
use crate::time::{Instant, sleep};
use crate::timekeeper::Timekeeper;
use crate::{Cluster, Error, Tasks, layout};

/// How many notices are read, delivered and deleted at once.
const AT_ONCE: usize = 100;
/// How often an empty outbox is read.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);
/// The pauses while a receiver takes nothing.
const BACKOFF: Backoff = Backoff::new(LOOK_INTERVAL, Duration::from_secs(10));
/// For how long a failure is reported: longer than a pause and the next attempt.
const REFUSAL_MILLIS: u64 = 30_000;

/// What this node has done with the notices for one audience.
#[derive(Default)]
pub struct Deliveries {
    /// How many a receiver has taken.
    pub delivered: AtomicU64,
    /// How many attempts have failed.
    pub failed: AtomicU64,
    /// How many were given up.
    pub dropped: AtomicU64,
    /// Until when the last failure counts as a present one.
    refused_until: AtomicU64,
}

/// Delivers the notices of the shards that this node heads.
pub struct Outbox {
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) time: Arc<Timekeeper>,
    pub(crate) tasks: Arc<OnceLock<Arc<dyn Tasks>>>,
    pub(crate) deliveries: [Deliveries; AUDIENCES.len()],
}

impl Outbox {
    /// The counts for each audience. This node may drop notices also for one that it does not serve.
    pub fn deliveries(&self) -> impl Iterator<Item = (Audience, &Deliveries)> {
        AUDIENCES.into_iter().zip(&self.deliveries)
    }

    /// The audiences that have lately failed to take a notice from this node.
    pub fn refusing(&self) -> impl Iterator<Item = Audience> {
        let now = self.time.now();
        self.deliveries()
            .filter(move |(_, counts)| now < counts.refused_until.load(Relaxed))
            .map(|(audience, _)| audience)
    }

    /// Runs until the future is dropped.
    pub(crate) async fn deliver_regularly(&self, shard: &Shard) {
        join_all(self.cluster.subscriptions().audiences.iter().map(|audience| self.serve(shard, *audience))).await;
        std::future::pending().await
    }

    /// Goes round and round through all notices. While that rests after a refusal, it still tries each new one once.
    async fn serve(&self, shard: &Shard, audience: Audience) {
        let all = layout::notices(audience as u8, u64::MAX);
        let (mut round, mut untried) = (all.clone(), all.clone());
        let (mut backoff, mut rests_until) = (BACKOFF, Instant::now());
        loop {
            let rests = Instant::now() < rests_until;
            let span = if rests { untried.clone() } else { round.clone() };
            let notices = shard.first(span, AT_ONCE).await.unwrap_or_default();
            if !rests {
                round = notices.get(AT_ONCE - 1).map_or_else(|| all.clone(), |last| layout::after(&last.key, &all));
            }
            let Some(last) = notices.last() else {
                sleep(LOOK_INTERVAL).await;
                continue;
            };
            if last.key >= *untried.start() {
                untried = layout::after(&last.key, &all);
            }
            match (self.deliver(shard, audience, notices).await, rests) {
                (_, true) => {}
                (true, false) => backoff = BACKOFF,
                (false, false) => rests_until = Instant::now() + backoff.next_pause(),
            }
        }
    }

    /// Returns whether any notice is done with.
    async fn deliver(&self, shard: &Shard, audience: Audience, notices: Vec<KeyValue>) -> bool {
        let tasks = self.tasks.get().expect("the tasks are set before the engine runs");
        let texts: Vec<Bytes> = notices.iter().map(|notice| notice.value.clone()).collect();
        let outcomes = tasks.deliver(audience, texts).await;
        let counts = &self.deliveries[audience as usize];
        if let Some(why) = outcomes.iter().find_map(|outcome| outcome.as_ref().err()) {
            counts.refused_until.store(self.time.now() + REFUSAL_MILLIS, Relaxed);
            tracing::warn!("{} are kept and sent again: {why}", audience.subject());
        }
        let taken = notices.into_iter().zip(&outcomes).filter(|(_, outcome)| outcome.is_ok());
        let deletes: Vec<_> = taken.map(|(notice, _)| delete(notice.key)).collect();
        counts.delivered.fetch_add(deletes.len() as u64, Relaxed);
        counts.failed.fetch_add((outcomes.len() - deletes.len()) as u64, Relaxed);
        !deletes.is_empty() && shard.write(Vec::new(), deletes).await.is_ok()
    }

    /// Rule 4. It also holds for an audience that the settings lack.
    pub(crate) async fn drop_old(&self, shard: &Shard) -> Result<(), Error> {
        for audience in AUDIENCES {
            let before = self.time.now().saturating_sub(audience.patience().as_millis() as u64);
            let range =
                Range { limit: AT_ONCE as u64, keys_only: true, ..Range::of(layout::notices(audience as u8, before)) };
            while let old @ [_, ..] = &shard.range(range.clone()).await?[..] {
                shard.write(Vec::new(), old.iter().map(|notice| delete(notice.key.clone())).collect()).await?;
                self.deliveries[audience as usize].dropped.fetch_add(old.len() as u64, Relaxed);
                let hours = audience.patience().as_secs() / 3_600;
                tracing::warn!("{} are dropped, since nobody has taken them for {hours} h", audience.subject());
            }
        }
        Ok(())
    }
}
