//! The node that leads follows each trigger with a task of its own, so that they fail alone.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_herd::time::{Instant, sleep};
use quorate_states_language::json::DATA_BYTES_MAX;
use tokio::task::{AbortHandle, JoinSet};
use xxhash_rust::xxh3::xxh3_128;

use super::source::{Batch, Message};
use crate::catalog::{Change, Stored, Trigger, key};
use crate::exception::Exception;
use crate::start::Order;
use crate::wire::excerpt;
use crate::{Api, BACKGROUND_INTERVAL};

/// How many triggers are read at once, and how many executions one of them starts at once.
const READS_MAX: usize = 256;
const STARTS_MAX: usize = 32;
/// The pause after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How often a position is stored that has moved without a message. A compaction must not overtake it.
const IDLE_SAVE_INTERVAL: Duration = Duration::from_secs(10);

impl Api {
    /// How many triggers have a problem. Only the node that leads counts them.
    #[must_use]
    pub fn failing_triggers(&self) -> u64 {
        self.failing_triggers.load(Relaxed)
    }

    /// Never returns.
    pub(crate) async fn follow_triggers(&self) {
        let (mut tasks, mut followed) = (JoinSet::new(), BTreeMap::<String, AbortHandle>::new());
        loop {
            sleep(BACKGROUND_INTERVAL).await;
            let wanted = if self.herd.driver.leads() { self.active_triggers().await } else { Ok(Vec::new()) };
            let Ok(wanted) = wanted else { continue }; // those that run go on
            self.failing_triggers.store(wanted.iter().filter(|it| it.value.problem.is_some()).count() as u64, Relaxed);
            let mut former = std::mem::take(&mut followed);
            for Stored { key, value: Trigger { id, .. }, .. } in wanted {
                let running = former.remove(&id).filter(|task| !task.is_finished());
                followed.insert(id.clone(), running.unwrap_or_else(|| tasks.spawn(self.clone().follow(key, id))));
            }
            former.values().for_each(AbortHandle::abort);
            while tasks.try_join_next().is_some() {}
        }
    }

    async fn active_triggers(&self) -> Result<Vec<Stored<Trigger>>, Exception> {
        let (mut all, mut after) = (Vec::new(), None);
        loop {
            let some = self.read_many::<Trigger>(key::TRIGGERS, after.as_deref(), READS_MAX).await?;
            after = some.get(READS_MAX - 1).map(|last| last.key.clone());
            all.extend(some.into_iter().filter(|stored| !stored.value.is_paused));
            if after.is_none() {
                return Ok(all);
            }
        }
    }

    /// Returns when the trigger with this id is gone.
    async fn follow(self, key: String, id: String) {
        while let Err(exception) = self.follow_source(&key, &id).await {
            if exception.status < 500 {
                tracing::warn!("the {key} starts no execution, and tries again: {}", exception.message);
                let problem = Some(excerpt(&exception.message));
                let _ = self.revise_trigger(&key, |it| it.id == id, |it| it.problem = problem).await; // or the next time
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn follow_source(&self, key: &str, id: &str) -> Result<(), Exception> {
        let Some(stored) = self.read::<Trigger>(key).await?.filter(|stored| stored.value.id == id) else {
            return Ok(());
        };
        let subscriber = self.subscriber(&stored.value).await?;
        let mut feed = self.sources()?.open(subscriber, stored.value.position.clone()).await?;
        let (mut known, mut saved) = (stored.value.clone(), Instant::now());
        loop {
            let Batch { messages, position, gap } = feed.next().await?;
            for some in messages.chunks(STARTS_MAX) {
                let outcomes = join_all(some.iter().map(|message| self.start_for(&stored, message))).await;
                let started = some.iter().zip(&outcomes).filter(|(_, outcome)| outcome.is_ok());
                feed.acknowledge(started.filter_map(|(message, _)| message.receipt.clone()).collect()).await?;
                outcomes.into_iter().collect::<Result<(), _>>()?;
            }
            if let Some(gap) = &gap {
                tracing::warn!("the {key} has missed changes: {gap}");
            }
            let has_moved = position.is_some() && position != known.position;
            let is_due = has_moved && (!messages.is_empty() || saved.elapsed() >= IDLE_SAVE_INTERVAL);
            if is_due || gap.is_some() || known.problem.is_some() {
                let expected = known.position.clone();
                let advance = |trigger: &mut Trigger| {
                    // Otherwise another node has come further, or will.
                    if trigger.position == expected {
                        trigger.position = position.or(expected);
                    }
                    (trigger.problem, trigger.gap) = (None, gap.or(trigger.gap.take()));
                };
                // Also after a pause or another change, or the trigger would go on with what is done.
                let revised = self.revise_trigger(key, |it| it.source == known.source, advance).await?;
                let Some(revised) = revised.filter(|it| it.id == id) else { return Ok(()) };
                (known, saved) = (revised, Instant::now());
            }
        }
    }

    async fn start_for(&self, trigger: &Stored<Trigger>, message: &Message) -> Result<(), Exception> {
        if message.input.len() > DATA_BYTES_MAX {
            return Err(Exception::validation(format!("a message is too long for an input of {DATA_BYTES_MAX} bytes")));
        }
        let origin = xxh3_128(&[trigger.key.as_bytes(), b"\0", &message.id].concat());
        let order = Order {
            target: trigger.value.target.clone(),
            name: Some(format!("{}-{origin:032x}", trigger.name())),
            input: message.input.clone(),
            origin: Some(origin),
            ..Order::default()
        };
        self.start(order).await.map(drop)
    }

    /// Returns the trigger as it is then, or `None` if the one that is meant is gone.
    async fn revise_trigger(
        &self,
        key: &str,
        is_meant: impl FnOnce(&Trigger) -> bool,
        edit: impl FnOnce(&mut Trigger),
    ) -> Result<Option<Trigger>, Exception> {
        let Some(stored) = self.read::<Trigger>(key).await?.filter(|stored| is_meant(&stored.value)) else {
            return Ok(None);
        };
        let (mut trigger, mut change) = (stored.value.clone(), Change::after(&stored));
        edit(&mut trigger);
        change.put(stored.key, &trigger);
        if trigger != stored.value && !self.commit(change).await? {
            return Err(Exception::contended());
        }
        Ok(Some(trigger))
    }
}
