//! The *book* of a limit has an entry for each ticket that counts against it. It lies in the first shard, and its keeper has a copy.
//!
//! An entry counts for the concurrency until its ticket is gone. It counts for the rate from its booking until one period after the
//! keeper has seen it begin. So a ticket that is slow to begin, because a node stalls or no worker is there, causes no burst later.
//!
//! Each write compares the head of the book and the policy with what the keeper has read. So of two keepers only one goes on, and none
//! under an outdated limit.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_kv::{Compare, Revision};
use quorate_states_language::time::Millis;
use serde::{Deserialize, Serialize};

use crate::Error;
use crate::layout::{self, Id};
use crate::lines::{Holder, Waiter};
use crate::policies::{Limit, POLICIES_CHANGED, Policy};
use crate::store::{Shard, decode, delete, encode, is_at, put};

/// How many entries one write changes, and how many of them may be new.
const CHANGES_MAX: usize = 128;
const BOOKINGS_MAX: usize = CHANGES_MAX / 2;
/// How many entries are read at once.
const READS_MAX: usize = 1_000;
/// How many entries a book may have. Only a limit for each key lets it fill up, and then further tickets wait.
const ENTRIES_MAX: usize = 250_000;

/// A stored format.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Entry {
    key: u64,
    is_running: bool,
    period: Period,
}

/// Whether an entry counts for the rate.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Period {
    Ahead,
    Since(Millis),
    Over,
}

/// How many entries count for the concurrency, and how many for the rate.
#[derive(Clone, Copy, PartialEq, Default)]
struct Used {
    running: u64,
    recent: u64,
}

#[derive(Default)]
pub(crate) struct Book {
    subject: Id,
    /// The default lets all pass.
    limit: Limit,
    /// The revisions of [`POLICIES_CHANGED`] and of the head.
    pub policies_revision: u64,
    revision: Revision,
    entries: BTreeMap<Holder, Entry>,
    used: Used,
    used_by_key: BTreeMap<u64, Used>,
    /// The entries whose periods run, by their beginning.
    periods: BTreeSet<(Millis, Holder)>,
    unwritten: BTreeSet<Holder>,
}

impl Book {
    /// `arn` names the subject if it had a limit at `policies_revision`.
    pub async fn read(shard: &Shard, subject: Id, arn: Option<&str>, policies_revision: u64) -> Result<Self, Error> {
        let mut book = Self { subject, policies_revision, ..Self::default() };
        if let Some(arn) = arn
            && let Some(stored) = shard.get(&layout::document(&Policy::key(arn))).await?
        {
            book.limit = decode::<Policy>(&stored.value)?.limit.unwrap_or_default();
        }
        // The head first: whatever changes the entries meanwhile makes the next write fail.
        book.revision = shard.get(&layout::book(subject)).await?.map_or(Revision(0), |head| head.mod_revision);
        let mut span = layout::book_entries(subject);
        while let found @ [.., last] = &shard.first(span.clone(), READS_MAX).await?[..] {
            for stored in found {
                book.set(layout::holder_in(&stored.key), decode(&stored.value)?);
            }
            span = layout::after(&last.key, &span);
        }
        book.unwritten.clear();
        Ok(book)
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn is_written(&self) -> bool {
        self.unwritten.is_empty()
    }

    pub fn has(&self, holder: Holder) -> bool {
        self.entries.contains_key(&holder)
    }

    pub fn is_running(&self, holder: Holder) -> bool {
        self.entries.get(&holder).is_some_and(|entry| entry.is_running)
    }

    pub fn running(&self) -> BTreeSet<Holder> {
        self.entries.keys().copied().filter(|holder| self.is_running(*holder)).collect()
    }

    /// How many tickets may be booked now. The next write has room for all of them.
    pub fn room(&self) -> usize {
        let room = if self.unwritten.len() <= CHANGES_MAX - BOOKINGS_MAX { BOOKINGS_MAX } else { 0 };
        room.min(self.used.room(self.limit.concurrency, self.limit.rate))
            .min(ENTRIES_MAX.saturating_sub(self.entries.len()))
    }

    pub fn room_of(&self, key: u64) -> usize {
        let used = self.used_by_key.get(&key).copied().unwrap_or_default();
        used.room(self.limit.key_concurrency, self.limit.key_rate)
    }

    pub fn add(&mut self, waiter: &Waiter) {
        let has_rate = self.limit.rate.or(self.limit.key_rate).is_some();
        let period = if has_rate { Period::Ahead } else { Period::Over };
        self.set(waiter.holder, Entry { key: waiter.key, is_running: true, period });
    }

    pub fn on_begun(&mut self, holder: Holder, now: Millis) {
        if let Some(entry @ Entry { period: Period::Ahead, .. }) = self.entries.get(&holder) {
            self.set(holder, Entry { period: Period::Since(now), ..*entry });
        }
    }

    /// A ticket that is gone may have begun unseen.
    pub fn on_gone(&mut self, holder: Holder, now: Millis) {
        self.on_begun(holder, now);
        if let Some(entry) = self.entries.get(&holder) {
            self.set(holder, Entry { is_running: false, ..*entry });
        }
    }

    /// Ends the periods that are over, and returns when the next one is.
    pub fn end_periods(&mut self, now: Millis) -> Option<Millis> {
        let length = self.limit.period_seconds.unwrap_or(1) * 1000;
        // This clock or that of an earlier keeper may have been ahead.
        while let Some(&(_, holder)) = self.periods.last().filter(|(begun, _)| *begun > now) {
            self.set(holder, Entry { period: Period::Since(now), ..self.entries[&holder] });
        }
        loop {
            let (begun, holder) = *self.periods.first()?;
            if begun + length > now {
                return Some(begun + length);
            }
            self.set(holder, Entry { period: Period::Over, ..self.entries[&holder] });
        }
    }

    /// Writes the next changes. After an error, the book has to be read again.
    pub async fn write(&mut self, shard: &Shard) -> Result<(), Error> {
        let changed = std::iter::from_fn(|| self.unwritten.pop_first()).take(CHANGES_MAX);
        let mut writes: Vec<_> = changed
            .map(|holder| match self.entries.get(&holder) {
                Some(entry) => put(layout::book_entry(self.subject, holder), encode(entry)),
                None => delete(layout::book_entry(self.subject, holder)),
            })
            .collect();
        let (head, is_closed) = (layout::book(self.subject), self.is_empty() && self.is_written());
        writes.push(if is_closed { delete(head.clone()) } else { put(head.clone(), Bytes::new()) });
        let outdated = || Error::Unavailable("the limit or its book has changed".to_owned());
        let revision = shard.write(self.conditions(&head), writes).await?.ok_or_else(outdated)?;
        self.revision = if is_closed { Revision(0) } else { revision };
        Ok(())
    }

    fn conditions(&self, head: &Bytes) -> Vec<Compare> {
        let policies = is_at(&layout::document(POLICIES_CHANGED), Revision(self.policies_revision));
        vec![is_at(head, self.revision), policies]
    }

    /// Drops an entry that counts for nothing.
    fn set(&mut self, holder: Holder, entry: Entry) {
        let old = self.entries.remove(&holder);
        if let Some(Entry { period: Period::Since(begun), .. }) = old {
            self.periods.remove(&(begun, holder));
        }
        if let Period::Since(begun) = entry.period {
            self.periods.insert((begun, holder));
        }
        let of_key = self.used_by_key.entry(entry.key).or_default();
        for used in [&mut self.used, &mut *of_key] {
            used.replace(old.map(Entry::used).unwrap_or_default(), entry.used());
        }
        if *of_key == Used::default() {
            self.used_by_key.remove(&entry.key);
        }
        if entry.used() != Used::default() {
            self.entries.insert(holder, entry);
        }
        self.unwritten.insert(holder);
    }
}

impl Entry {
    fn used(self) -> Used {
        Used { running: self.is_running.into(), recent: (self.period != Period::Over).into() }
    }
}

impl Used {
    fn replace(&mut self, old: Self, new: Self) {
        self.running = self.running + new.running - old.running;
        self.recent = self.recent + new.recent - old.recent;
    }

    fn room(self, concurrency: Option<u64>, rate: Option<u64>) -> usize {
        let left =
            |limit: Option<u64>, used: u64| limit.map_or(usize::MAX, |limit| limit.saturating_sub(used) as usize);
        left(concurrency, self.running).min(left(rate, self.recent))
    }
}
