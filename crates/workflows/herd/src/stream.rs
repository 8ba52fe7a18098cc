//! A *stream* reads the executions of one group in one shard, newest first, and passes over those that an index rules out.
//!
//! | the filter has | beside the unindexed summaries, a read takes |
//! |----------------|-----------------------------------------------|
//! | a name, or its beginning | all matching keys of the index by name, if they are few; else one of the following |
//! | a status or an error, or asks about redrives | the next keys of the index by status |
//! | neither | the next indexed summaries |
//!
//! One read is one transaction, and the next one begins at the same place in all lists. So an execution that moves from one list to another
//! is found once.
//!
//! The index by name is not in the order of time, so it helps only if all matches are read. If many names match, the newest executions are
//! likely to fill a page sooner. A stream cannot know that, so it reads by time until that has cost a share of what the names would cost.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::future::try_join_all;
use quorate_kv::{Found, KeyValue, Range, Span};

use crate::layout::{Id, List, Place};
use crate::store::Shard;
use crate::{Error, Filter};

/// About how many executions one answer of a search or a count looks at.
pub(crate) const SCANNED_MAX: usize = 25_000;
/// How many keys a stream reads from a list at once, unless the page is longer.
pub(crate) const BATCH_MAX: usize = 512;
/// How many keys of the index by name a stream reads at once.
pub(crate) const NAMES_MAX: usize = 10_000;
/// So many keys of the index by name cost about as much as one summary.
const NAMES_PER_SUMMARY: usize = 4;

/// An execution that may be wanted.
pub(crate) struct Candidate {
    pub place: Place,
    shard: usize,
    group: Id,
    /// `None` if it comes from an index.
    summary: Option<Bytes>,
}

/// See the module.
pub(crate) struct Stream {
    pub shard: usize,
    group: Id,
    /// Everything up to here has been read.
    pub passed: Option<Place>,
    pub is_finished: bool,
    /// How many keys the next read takes from each list.
    pub batch: usize,
    /// Read, and not yet judged.
    pub waiting: Vec<Candidate>,
    /// How many keys it has read by time.
    read_count: usize,
    /// How many keys of the index by name matched when it last looked.
    name_count: usize,
}

impl Stream {
    pub fn new(shard: usize, group: Id, passed: Option<Place>, batch: usize) -> Self {
        Self { shard, group, passed, is_finished: false, batch, waiting: Vec::new(), read_count: 0, name_count: 0 }
    }

    /// The ranges of the next read. The first one has the unindexed summaries.
    pub fn ranges(&self, filter: &Filter) -> Vec<Range> {
        let next = |list: &List| first_of(filter.span(list, self.passed), self.batch);
        let mut ranges = vec![next(&List::unindexed(self.group))];
        if let Some(names) = self.names(filter) {
            ranges.push(names);
        } else if filter.status.is_some() || filter.is_redriven.is_some() || filter.error.is_some() {
            ranges.extend(filter.status_lists(self.group).iter().map(|(_, list)| next(list)));
        } else {
            ranges.push(next(&List::indexed(self.group)));
        }
        ranges
    }

    /// The range of the index by name, if the next read is to try it.
    fn names(&self, filter: &Filter) -> Option<Range> {
        let affordable = (NAMES_PER_SUMMARY * self.read_count.max(self.batch)).min(NAMES_MAX);
        // Twice as many as were counted, since more executions may have started.
        let limit = (2 * self.name_count).max(self.batch).min(NAMES_MAX);
        filter.names(self.group).filter(|_| self.name_count <= affordable).map(|span| first_of(span, limit))
    }

    /// Takes the answers to [`Stream::ranges`].
    pub fn on_found(&mut self, filter: &Filter, found: Vec<Found>) {
        let names = self.names(filter).and(found.last());
        if let Some(names) = names.filter(|names| names.more) {
            self.name_count = names.count as usize;
            return;
        }
        let last_of_cut = found.iter().filter(|found| found.more).filter_map(|found| found.kvs.last());
        let horizon = last_of_cut.map(|kv| Place::at_end(&kv.key)).min();
        if let Some(names) = names {
            // Unindexed summaries may be left. Until they have cost as much again, the stream goes on by time.
            self.name_count = names.kvs.len();
            self.read_count = 0;
        } else {
            self.read_count += found.iter().map(|found| found.kvs.len()).sum::<usize>();
        }
        let is_next = |place: Place| {
            self.passed.is_none_or(|passed| passed < place)
                && horizon.is_none_or(|horizon| place <= horizon)
                && filter.accepts_start(place.started())
        };
        let all = found.into_iter().flat_map(|found| found.kvs).map(|kv| self.candidate(kv));
        let mut next: Vec<_> = all.filter(|candidate| is_next(candidate.place)).collect();
        next.sort_by_key(|candidate| candidate.place);
        self.waiting.extend(next);
        self.passed = horizon;
        self.is_finished = horizon.is_none();
        self.batch = self.batch.max(BATCH_MAX.min(2 * self.batch));
    }

    fn candidate(&self, kv: KeyValue) -> Candidate {
        let summary = Some(kv.value).filter(|value| !value.is_empty());
        Candidate { place: Place::at_end(&kv.key), shard: self.shard, group: self.group, summary }
    }
}

pub(crate) fn first_of(span: Span, limit: usize) -> Range {
    Range { limit: limit as u64, ..Range::of(span) }
}

/// The stored summaries of candidates, in their order. An execution may have changed or expired since an index named it.
pub(crate) async fn summaries(shards: &[Shard], candidates: &[Candidate]) -> Result<Vec<Bytes>, Error> {
    let fetch = async |shard: &Shard| {
        let lacking = candidates.iter().filter(|one| one.shard == shard.index && one.summary.is_none());
        let ranges: Vec<_> = lacking.map(|one| Range::of(Span::Key(List::indexed(one.group).key(one.place)))).collect();
        if ranges.is_empty() {
            return Ok(Vec::new());
        }
        shard.ranges(ranges).await.map(|(_, found)| found.concat())
    };
    let fetched = try_join_all(shards.iter().map(fetch)).await?;
    let mut fetched: BTreeMap<_, _> =
        fetched.into_iter().flatten().map(|kv| (Place::at_end(&kv.key), kv.value)).collect();
    Ok(candidates.iter().filter_map(|one| one.summary.clone().or_else(|| fetched.remove(&one.place))).collect())
}
