//! Which shard has an execution, while shards are added. Nothing moves: an execution stays in the shard where it has started.
//!
//! Among a number of shards, each id has one *home*. A new shard becomes the home of a fair share of the ids, and no id changes between
//! older shards. The homes that an id has had are its *path*. Each shard has two marks, which only rise:
//!
//! | mark | says of ids whose home among so many shards is a later one |
//! |------|------------------------------------------------------------|
//! | fence | none of them starts here |
//! | cleared | none of them is here |
//!
//! 1. Shards are added by one write, which raises the fence of the first shard. So a crash leaves no change half done.
//! 2. A start raises the fence of each earlier shard on the path, and then sees that the execution is not there. It never will be.
//! 3. It then writes to the home, unless that has a higher fence than the number of shards that the node knows. Of two starts with
//!    different homes, one has the other's home on its path. So only one shard ever has the execution.
//! 4. A node that misses an execution reads the fence of its home. If a later shard has it, step 2 has raised that fence. So a node that
//!    has not heard of new shards learns of them whenever it matters, and a hit needs no further read.
//! 5. Behind its fence, a shard only loses *strays*: executions whose home is a later shard. Its head marks it as cleared when none is
//!    left, and steps 2 and 4 skip it from then on.
//!
//! A snapshot reads later shards first. So if it has an execution, it has the fences that lead there, and no other with that id.
//!
//! Rejected: moving executions, which would need a transaction over two shards for all their keys, and a fence for each step.
//! Rejected: the shard's number in the ARN, since clients make ARNs from names. Rejected: adding shards whenever a node joins, since that
//! cannot be undone, and a node often joins only to replace another.
//!
//! Source: Lehman and Yao, "Efficient Locking for Concurrent Operations on B-Trees", 1981, for following a split from the old place.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::try_join_all;
use quorate_kv::{Compare, Comparison, KeyValue, Range, Revision, Span};
use quorate_model::Feature;

use crate::board::Board;
use crate::layout::{self, Id, Mark};
use crate::store::{Shard, Shards, put, shard_name, unsent, written};
use crate::time::{Instant, sleep};
use crate::{BACKOFF, Cluster, Error, SHARD_COUNT_MAX};

/// How long new shards are asked until they answer. The command line and the console wait longer.
const FOUNDING_TIME_MAX: Duration = Duration::from_secs(45);
/// How often the head of a shard with strays looks whether they have expired.
const CLEARING_INTERVAL: Duration = Duration::from_secs(5);
/// How many keys it reads at once.
const KEYS_AT_ONCE: u64 = 256;

/// Where an execution may start.
pub(crate) struct Place<'h> {
    pub shard: &'h Shard,
    /// The condition of step 3.
    pub fence: Compare,
}

/// Finds the shard of an execution, and adds shards.
pub struct Placement {
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) shards: Arc<Shards>,
    pub(crate) board: Arc<Board>,
}

impl Placement {
    /// Adds shards until there are `count`. Executions go on meanwhile. After an error, the same request may be repeated.
    ///
    /// # Errors
    /// [`Error::Refused`] if there are more already, or `count` is above [`SHARD_COUNT_MAX`]; see [`Error`].
    pub async fn grow(&self, count: u32) -> Result<(), Error> {
        if count > SHARD_COUNT_MAX {
            return Err(Error::Refused(format!("workflows have at most {SHARD_COUNT_MAX} shards")));
        }
        let shards = self.shards().await?;
        let (present, count) = (shards.len(), count as usize);
        if count < present {
            return Err(Error::Refused(format!("workflows have {present} shards, and none can be removed")));
        }
        if count == present {
            return Ok(());
        }
        let level = self.cluster.wait_for_level(Feature::MoreShards.level()).await;
        if !Feature::MoreShards.is_on(level) {
            return Err(Error::Refused(format!(
                "more shards need {}, and the cluster is at {level}: upgrade all nodes",
                Feature::MoreShards
            )));
        }
        // One after the other, which is the order that snapshots rely on.
        for index in present..count {
            self.cluster.add(&shard_name(index)).await?;
        }
        // A shard that does not answer must not become a home.
        let deadline = Instant::now() + FOUNDING_TIME_MAX;
        try_join_all((present..count).map(|index| self.until_shard_answers(index, deadline))).await?;
        shards[0].raise(Mark::Fence, count).await?; // step 1
        let _ = self.shards.open_up_to(count).await; // the driver tries again
        Ok(())
    }

    /// Many shards that begin at once, or one with a dead member, may need longer than a single request waits.
    async fn until_shard_answers(&self, index: usize, deadline: Instant) -> Result<(), Error> {
        let mut backoff = BACKOFF;
        loop {
            let answered = match self.shards.open_shard(index).await {
                Ok(shard) => shard.revision().await.map(drop),
                Err(error) => Err(error),
            };
            match answered {
                Err(Error::Unavailable(_)) if !deadline.remaining().is_zero() => sleep(backoff.next_pause()).await,
                Err(Error::Unavailable(why)) => {
                    let name = shard_name(index);
                    return Err(Error::Unavailable(format!(
                        "the new shard {name} does not answer ({why}), so none was added: try again when its nodes run"
                    )));
                }
                answered => return answered,
            }
        }
    }

    /// How many unfinished executions each shard has, as far as this node has heard.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn running_by_shard(&self) -> Result<Vec<u64>, Error> {
        let shards = self.shards().await?;
        Ok(shards.iter().map(|shard| self.board.running(shard.index)).collect())
    }

    /// All shards, also those that were added a moment ago. This costs a read.
    pub(crate) async fn shards(&self) -> Result<&[Shard], Error> {
        self.read_marks(self.shards.first().await?).await?;
        Ok(self.shards.known())
    }

    /// Waits until there are more shards than `count`.
    pub(crate) async fn until_more_shards(&self, count: usize) {
        self.cluster.until_exists(&shard_name(count)).await;
        let mut backoff = BACKOFF;
        while self.shards.known().len() <= count {
            sleep(backoff.next_pause()).await;
            let _ = self.shards().await; // the next round tries again
        }
    }

    /// The shard of an execution that is on the board.
    pub(crate) fn shard_on_board(&self, id: Id) -> Option<usize> {
        let path = self.path(id, self.shards.known());
        path.map(|shard| shard.index).find(|index| self.board.revision(*index, id).is_some())
    }

    /// Reads from the shards that may have an execution, until one has it.
    pub(crate) async fn find<'h, T, Read: Future<Output = Result<Option<T>, Error>>>(
        &'h self,
        id: Id,
        read: impl Fn(&'h Shard) -> Read,
    ) -> Result<Option<T>, Error> {
        loop {
            let shards = self.shards.opened().await?;
            let mut path: Vec<_> = self.path(id, shards).collect();
            if path.len() > 1 {
                path.sort_by_cached_key(|shard| self.board.revision(shard.index, id).is_none());
            }
            // A shard that fails does not hide what another one has.
            let mut failure = None;
            for shard in &path {
                match read(shard).await {
                    Ok(None) => {}
                    Ok(found) => return Ok(found),
                    Err(error) => failure = Some(error),
                }
            }
            if let Some(error) = failure {
                return Err(error);
            }
            for shard in path {
                self.read_marks(shard).await?; // step 4
            }
            if self.shards.known().len() == shards.len() {
                return Ok(None);
            }
        }
    }

    /// Step 2. Returns `None` if an earlier shard has the execution.
    pub(crate) async fn place(&self, id: Id) -> Result<Option<Place<'_>>, Error> {
        let shards = self.shards.opened().await?;
        let home = &shards[self.home(id, shards.len())];
        for earlier in self.path(id, shards).filter(|shard| shard.index != home.index) {
            earlier.raise(Mark::Fence, shards.len()).await.map_err(unsent)?;
            let ranges = [Span::Key(layout::record(id)), layout::marks_above(Mark::Cleared, 0)];
            let (_, found) = earlier.ranges(ranges.map(keys_of).into()).await?;
            earlier.note(Mark::Cleared, &found[1]);
            if !found[0].is_empty() {
                return Ok(None);
            }
        }
        let fence = written(layout::marks_above(Mark::Fence, shards.len()), Comparison::Equal, Revision(0));
        Ok(Some(Place { shard: home, fence }))
    }

    /// Step 5, at the head of a shard. Runs until the future is dropped.
    pub(crate) async fn clear_regularly(&self, shard: &Shard) {
        let (mut count, mut rest) = (self.shards.first_count(), layout::records());
        loop {
            sleep(CLEARING_INTERVAL).await;
            let known = self.shards.known().len();
            if known > count {
                (count, rest) = (known, layout::records());
            }
            if count > self.shards.first_count()
                && shard.mark(Mark::Cleared) < count
                && let Err(error) = self.clear(shard, count, &mut rest).await
            {
                tracing::debug!("the search for strays goes on in the next round: {error}");
            }
        }
    }

    /// Reads on up to the first stray. No stray appears before `rest`, so all rounds together read the keys of the records once.
    pub(crate) async fn clear(&self, shard: &Shard, count: usize, rest: &mut Span) -> Result<(), Error> {
        self.read_marks(shard).await?;
        shard.raise(Mark::Fence, count).await?;
        while shard.mark(Mark::Cleared) < count {
            let found = shard.range(Range { limit: KEYS_AT_ONCE, ..keys_of(rest.clone()) }).await?;
            if found.is_empty() {
                shard.raise(Mark::Cleared, count).await?;
            }
            for KeyValue { key, .. } in found {
                if self.home(Id::at_end(&key), count) != shard.index {
                    return Ok(());
                }
                *rest = layout::after(&key, rest);
            }
        }
        Ok(())
    }

    /// Reads the marks of a shard, and opens the shards that its fence tells of.
    async fn read_marks(&self, shard: &Shard) -> Result<(), Error> {
        let ranges = [Mark::Fence, Mark::Cleared].map(|mark| keys_of(layout::marks_above(mark, 0)));
        let (_, found) = shard.ranges(ranges.into()).await?;
        shard.note(Mark::Fence, &found[0]);
        shard.note(Mark::Cleared, &found[1]);
        self.shards.open_up_to(shard.mark(Mark::Fence)).await
    }

    /// The home of an id, and then those of its earlier homes that may still have it.
    fn path<'s>(&self, id: Id, shards: &'s [Shard]) -> impl Iterator<Item = &'s Shard> {
        let first_count = self.shards.first_count();
        let newest = (!shards.is_empty()).then(|| self.home(id, shards.len()));
        // Before the shard with some index was added, there were that many.
        let homes = std::iter::successors(newest, move |later| (*later >= first_count).then(|| self.home(id, *later)));
        homes.map(|index| &shards[index]).filter(move |shard| {
            let cleared = shard.mark(Mark::Cleared).min(shards.len());
            cleared <= shard.index || self.home(id, cleared) == shard.index
        })
    }

    /// The home of an id among `count` shards. This is a stored format.
    fn home(&self, id: Id, count: usize) -> usize {
        let first_count = self.shards.first_count();
        let grown = NonZeroU32::new(count as u32).filter(|_| count > first_count);
        let jumped = grown.map(|count| quorate_model::hash::shard(&id.bytes(), count) as usize);
        jumped.filter(|index| *index >= first_count).unwrap_or_else(|| id.shard(first_count))
    }
}

impl Shard {
    /// The highest such mark that this node has seen, or 0.
    pub fn mark(&self, mark: Mark) -> usize {
        self.marks[mark as usize].load(Ordering::Relaxed)
    }

    fn note(&self, mark: Mark, found: &[KeyValue]) {
        let count = found.last().map_or(0, |kv| layout::count_in(&kv.key));
        self.marks[mark as usize].fetch_max(count, Ordering::Relaxed);
    }

    /// Each number has a key of its own, so that a write which comes late or twice lowers nothing.
    async fn raise(&self, mark: Mark, count: usize) -> Result<(), Error> {
        if self.mark(mark) < count {
            self.write(Vec::new(), vec![put(layout::mark(mark, count), "")]).await?;
            self.marks[mark as usize].fetch_max(count, Ordering::Relaxed);
        }
        Ok(())
    }
}

fn keys_of(span: Span) -> Range {
    Range { keys_only: true, ..Range::of(span) }
}
