//! Counts executions by state machine and status, one shard after the other.
//!
//! A count reads summaries in the order of their keys, which is by group. When a batch ends within a group, the indexes count the rest of
//! that group if they can. So many small groups share a read, and a large one costs two.
//!
//! Rejected: stored counters. All steps of a shard would contend for them, and they know nothing of times.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate_kv::{KeyValue, Range, Span};

use crate::layout::{self, Id, List, Place};
use crate::placement::Placement;
use crate::store::{Shard, decode};
use crate::stream::{BATCH_MAX, NAMES_MAX, SCANNED_MAX, Stream, first_of, summaries};
use crate::{Error, Filter, Summary};

/// How many summaries are read at once where groups are large.
const BATCH_MIN: usize = 2;
/// A round takes about as long as to look at so many executions.
const ROUND_COST: usize = 64;

/// How many executions have each status, by the ARN of their state machine.
pub type Tally = BTreeMap<String, BTreeMap<&'static str, u64>>;

/// A group, and a place in it.
type Position = (Id, Place);

/// One answer in the making.
struct Count<'a> {
    shards: &'a [Shard],
    group: Option<Id>,
    filter: &'a Filter,
    tally: Tally,
    scanned: usize,
}

/// Counts executions.
pub struct Counter {
    pub(crate) placement: Arc<Placement>,
}

impl Counter {
    /// Counts the executions of one group or of all. If there is a cursor, the counts of the answers that follow have to be added.
    ///
    /// # Errors
    /// [`Error::Refused`] if the cursor is none of this method's; see [`Error`].
    pub async fn count(
        &self,
        group: Option<&str>,
        filter: &Filter,
        cursor: Option<&str>,
    ) -> Result<(Tally, Option<String>), Error> {
        let cursor = cursor.map(|cursor| read_cursor(cursor).ok_or_else(Error::invalid_cursor)).transpose()?;
        let (first, mut passed) = cursor.unzip();
        let shards = self.placement.shards().await?;
        let mut count = Count { shards, group: group.map(Id::of), filter, tally: Tally::new(), scanned: 0 };
        for shard in shards.iter().skip(first.unwrap_or(0)) {
            if let Some((group, place)) = count.add_shard(shard, passed.take()).await? {
                return Ok((count.tally, Some(format!("{}-{group}-{place}", shard.index))));
            }
        }
        Ok((count.tally, None))
    }
}

impl Count<'_> {
    /// Returns how far it came, unless that is the end of the shard.
    async fn add_shard(&mut self, shard: &Shard, mut passed: Option<Position>) -> Result<Option<Position>, Error> {
        let (mut batch, mut tried) = (BATCH_MIN, None);
        loop {
            let Some(last) = self.add_batch(shard, passed, batch).await? else { return Ok(None) };
            let (group, mut place) = position(&last);
            batch = BATCH_MAX.min(4 * batch);
            if tried.replace(group) != Some(group)
                && let Some(spared) = self.add_rest_of_group(shard, &last).await?
            {
                place = Place::LAST;
                if spared >= BATCH_MAX as u64 {
                    batch = BATCH_MIN;
                }
            }
            passed = Some((group, place));
            self.scanned += ROUND_COST;
            if self.scanned >= SCANNED_MAX {
                return Ok(passed);
            }
        }
    }

    /// Counts the next summaries. Returns the last of them, if more follow.
    async fn add_batch(
        &mut self,
        shard: &Shard,
        passed: Option<Position>,
        batch: usize,
    ) -> Result<Option<KeyValue>, Error> {
        let next = |list: fn(Id) -> List, all: Span| {
            let span = self.group.map_or(all, |group| self.filter.span(&list(group), None));
            let rest = passed.map(|(group, place)| layout::after(&list(group).key(place), &span));
            first_of(rest.unwrap_or(span), batch)
        };
        let unindexed = next(List::unindexed, layout::unindexed_summaries());
        let indexed = next(List::indexed, layout::indexed_summaries());
        let (_, found) = shard.counted_ranges(vec![unindexed, indexed]).await?;
        let last_of_cut = found.iter().filter(|found| found.more).filter_map(|found| found.kvs.last());
        let last = last_of_cut.min_by_key(|kv| position(kv)).cloned();
        let horizon = last.as_ref().map(position);
        let all = found.into_iter().flat_map(|found| found.kvs);
        let complete = all.filter(|kv| horizon.is_none_or(|horizon| position(kv) <= horizon));
        self.add_summaries(complete.map(|kv| kv.value).collect()).await?;
        Ok(last)
    }

    /// Counts what follows a summary in its group, and returns how many summaries that has spared. `None` if the indexes cannot count it.
    async fn add_rest_of_group(&mut self, shard: &Shard, last: &KeyValue) -> Result<Option<u64>, Error> {
        let (group, place) = position(last);
        let counted = |span| Range { count_only: true, ..Range::of(span) };
        let rest = |list: &List| counted(self.filter.span(list, Some(place)));
        let lists = self.filter.status_lists(group);
        let mut ranges = vec![rest(&List::unindexed(group)), counted(List::indexed(group).all())];
        match self.filter.names(group) {
            Some(names) => ranges.push(counted(names)),
            None if self.filter.is_decided_by_status() => ranges.extend(lists.iter().map(|(_, list)| rest(list))),
            None => return Ok(None),
        }
        let (_, found) = shard.counted_ranges(ranges).await?;
        let counts: Vec<_> = found.iter().map(|found| found.count).collect();
        // Indexes count a group only if none of its summaries is unindexed at the same revision.
        let [0, size, counts @ ..] = &counts[..] else { return Ok(None) };
        if self.filter.is_decided_by_status() {
            let machine_arn = decode::<Summary>(&last.value)?.machine_arn;
            for ((status, _), count) in lists.iter().zip(counts).filter(|(_, count)| **count > 0) {
                *self.tally.entry(machine_arn.clone()).or_default().entry(status.name()).or_default() += count;
            }
            return Ok(Some(*size));
        }
        if counts.iter().any(|name_count| *name_count > NAMES_MAX as u64) {
            return Ok(None);
        }
        let is_counted = self.add_named(shard, (group, place)).await?;
        Ok(is_counted.then_some(*size))
    }

    /// Counts the rest of a group by the index of names. Returns `false`, and has counted nothing, if one read does not suffice.
    async fn add_named(&mut self, shard: &Shard, (group, place): Position) -> Result<bool, Error> {
        let mut stream = Stream::new(shard.index, group, Some(place), NAMES_MAX);
        let (_, found) = shard.counted_ranges(stream.ranges(self.filter)).await?;
        stream.on_found(self.filter, found);
        if !stream.is_finished {
            return Ok(false);
        }
        for some in stream.waiting.chunks(BATCH_MAX) {
            let stored = summaries(self.shards, some).await?;
            self.add_summaries(stored).await?;
        }
        Ok(true)
    }

    async fn add_summaries(&mut self, stored: Vec<Bytes>) -> Result<(), Error> {
        self.scanned += stored.len();
        for summary in self.filter.sift(stored).await? {
            *self.tally.entry(summary.machine_arn).or_default().entry(summary.status.name()).or_default() += 1;
        }
        Ok(())
    }
}

fn position(summary: &KeyValue) -> Position {
    (layout::group_in(&summary.key), Place::at_end(&summary.key))
}

fn read_cursor(cursor: &str) -> Option<(usize, Position)> {
    let (shard, rest) = cursor.split_once('-')?;
    let (group, place) = rest.split_once('-')?;
    let shard = shard.parse().ok()?;
    let group = Id::parse(group)?;
    Place::parse(place).map(|place| (shard, (group, place)))
}
