//! Finds executions, newest first.
//!
//! A search merges one [`Stream`] for each group in each shard. Everything up to the earliest end of an unfinished stream is complete, so
//! that much is judged, and the streams that run low read on, twice as much as before. One busy machine among many idle ones therefore
//! costs few reads. While the page does not fill, all streams also grow together: busy machines would otherwise hold up a round each, by
//! turns. Each answer looks at a bounded number of executions, and has a cursor for the rest. The cursor is a [`Place`], which means the
//! same in every list and index.

use std::sync::Arc;

use futures_util::future::try_join_all;

use crate::layout::{Id, Place};
use crate::placement::Placement;
use crate::store::Shard;
use crate::stream::{BATCH_MAX, Candidate, SCANNED_MAX, Stream, summaries};
use crate::{Error, Filter, Summary};

/// In how many rounds one answer reads.
const ROUNDS_MAX: usize = 64;
/// How many streams one transaction reads.
const STREAMS_AT_ONCE: usize = 128;

/// Lists executions.
pub struct Search {
    pub(crate) placement: Arc<Placement>,
}

impl Search {
    /// The executions of some groups, newest first, and a cursor if there may be more. A page may be short or empty although more follow.
    ///
    /// # Errors
    /// [`Error::Refused`] if the cursor is none of this method's; see [`Error`].
    pub async fn executions(
        &self,
        groups: &[&str],
        filter: &Filter,
        cursor: Option<&str>,
        limit: usize,
    ) -> Result<(Vec<Summary>, Option<String>), Error> {
        let mut passed = cursor.map(|cursor| Place::parse(cursor).ok_or_else(Error::invalid_cursor)).transpose()?;
        let shards = self.placement.shards().await?;
        let limit = limit.max(1);
        let mut batch_min = (limit + 1).div_ceil(groups.len().max(1)).max(2);
        let mut streams = Vec::new();
        for group in groups.iter().map(Id::of) {
            streams.extend((0..shards.len()).map(|shard| Stream::new(shard, group, passed, batch_min)));
        }
        let (mut found, mut scanned) = (Vec::new(), 0);
        for _ in 0..ROUNDS_MAX {
            refill(shards, filter, &mut streams).await?;
            let complete = take_complete(&mut streams);
            let mut rest = &complete[..];
            // The next answer reads again what still waits, so that is no progress. It is at most a few times what was judged.
            while !rest.is_empty() && scanned < SCANNED_MAX {
                // No more summaries are fetched than the page lacks, unless many have proved unwanted.
                let count = (limit + 1 - found.len()).max(BATCH_MAX.min(scanned - found.len()));
                let (some, others) = rest.split_at(count.min(rest.len()));
                let stored = summaries(shards, some).await?;
                found.extend(filter.sift(stored).await?);
                if found.len() > limit {
                    found.truncate(limit);
                    let cursor = found.last().map(|last| Place::new(last.started, Id::of(&last.arn)).to_string());
                    return Ok((found, cursor));
                }
                scanned += some.len();
                passed = some.last().map(|last| last.place);
                rest = others;
            }
            let unfinished = streams.iter().filter(|stream| !stream.is_finished).count();
            if unfinished == 0 && rest.is_empty() {
                return Ok((found, None));
            }
            if scanned >= SCANNED_MAX {
                break;
            }
            batch_min = (4 * batch_min).min(BATCH_MAX).min(SCANNED_MAX.div_ceil(unfinished));
            for stream in &mut streams {
                stream.batch = stream.batch.max(batch_min);
            }
        }
        Ok((found, Some(passed.unwrap_or(Place::FIRST).to_string())))
    }
}

/// Lets the streams read on that have run low.
async fn refill(shards: &[Shard], filter: &Filter, streams: &mut [Stream]) -> Result<(), Error> {
    let mut low = Vec::from_iter(shards.iter().map(|_| Vec::new()));
    for stream in streams.iter_mut().filter(|stream| !stream.is_finished && stream.waiting.len() <= stream.batch / 4) {
        low[stream.shard].push(stream);
    }
    let reads = shards.iter().zip(low).map(|(shard, streams)| read_on(shard, filter, streams));
    try_join_all(reads).await?;
    Ok(())
}

async fn read_on(shard: &Shard, filter: &Filter, mut streams: Vec<&mut Stream>) -> Result<(), Error> {
    for some in streams.chunks_mut(STREAMS_AT_ONCE) {
        let ranges: Vec<_> = some.iter().map(|stream| stream.ranges(filter)).collect();
        let (_, found) = shard.counted_ranges(ranges.concat()).await?;
        let mut found = found.into_iter();
        for (stream, asked) in some.iter_mut().zip(ranges) {
            stream.on_found(filter, found.by_ref().take(asked.len()).collect());
        }
    }
    Ok(())
}

/// Takes the candidates before which no stream can find another, newest first.
fn take_complete(streams: &mut [Stream]) -> Vec<Candidate> {
    let unfinished = streams.iter().filter(|stream| !stream.is_finished);
    let horizon = unfinished.map(|stream| stream.passed).min().unwrap_or(Some(Place::LAST));
    let mut complete = Vec::new();
    for stream in streams {
        let count = stream.waiting.partition_point(|candidate| Some(candidate.place) <= horizon);
        complete.extend(stream.waiting.drain(..count));
    }
    complete.sort_by_key(|candidate| candidate.place);
    complete
}
