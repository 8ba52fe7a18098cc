//! Reads that change nothing: an execution, its end, pages of its history and of its journal, and the execution of a map run.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use quorate_kv::{KeyValue, Range, Span};
use quorate_states_language::execution::{Call, Needs, Shelf, Status};

use crate::board::Board;
use crate::layout::{self, Id};
use crate::placement::Placement;
use crate::record_cache::RecordCache;
use crate::store::Shards;
use crate::time::{sleep, timeout};
use crate::{Error, Invocation, Record, parts};

/// An answer with events ends after so many bytes.
const HISTORY_BYTES: usize = 1 << 20;
/// How many pages of events are read at once. Each may have several events of the greatest size.
const PAGES_AT_ONCE: usize = 16;
/// How many decisions are read at once: at first and while they are large, and at most.
const DECISIONS_AT_ONCE_MIN: usize = 4;
const DECISIONS_AT_ONCE_MAX: usize = 64;
/// How long a list waits until this node has caught up with the shards, and how often it checks.
const CATCH_UP_MAX: Duration = Duration::from_secs(5);
const CATCH_UP_PAUSE: Duration = Duration::from_millis(10);

/// Reads executions and their histories.
pub struct Records {
    pub(crate) shards: Arc<Shards>,
    pub(crate) board: Arc<Board>,
    pub(crate) placement: Arc<Placement>,
    pub(crate) cache: Arc<Mutex<RecordCache>>,
}

impl Records {
    /// Reads an execution to describe it. Of its large texts, the record has only the input and the output.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn load(&self, arn: &str) -> Result<Option<Record>, Error> {
        self.load_by_id(Id::of(arn)).await
    }

    pub(crate) async fn load_by_id(&self, id: Id) -> Result<Option<Record>, Error> {
        self.load_with(id, Needs::Description).await
    }

    /// Reads a record without any of its parts.
    pub(crate) async fn load_briefly(&self, id: Id) -> Result<Option<Record>, Error> {
        self.load_with(id, Needs::Nothing).await
    }

    pub(crate) async fn load_with(&self, id: Id, needs: Needs) -> Result<Option<Record>, Error> {
        self.placement.find(id, |shard| parts::load(shard, &self.cache, id, needs)).await
    }

    /// Whether a task of this run of the execution may still be attempted. Once that is false, it stays so.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn may_call(&self, arn: &str, run: &str) -> Result<bool, Error> {
        let Some(record) = self.load_briefly(Id::of(arn)).await? else { return Ok(false) };
        let described = record.execution.describe_briefly();
        // After any other end than a success, a redrive may follow.
        Ok(Id::of(described.start.token_prefix).to_string() == run && described.status != Status::Succeeded)
    }

    /// Whether the execution still waits for the outcome of this operation. A node that was paused or cut off may go on with a call
    /// that the next head has finished long ago.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn awaits(&self, invocation: &Invocation) -> Result<bool, Error> {
        let loaded = self.load_with(Id::of(&invocation.execution_arn), Needs::Everything).await?;
        let Some(Record { execution, .. }) = loaded else { return Ok(false) };
        let is_same_run = Id::of(execution.describe_briefly().start.token_prefix).to_string() == invocation.run;
        let mut calls = execution.agenda().calls.into_iter().filter_map(|task| execution.call(task));
        let is_its =
            |call| matches!(call, Call::Invoke { operation_id, .. } if operation_id == invocation.operation_id);
        Ok(is_same_run && calls.any(is_its))
    }

    /// Waits until an execution has ended.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn ended(&self, arn: &str) -> Result<Option<Record>, Error> {
        self.until(arn, Record::has_ended).await
    }

    /// Waits for a condition that holds only after the end of an execution.
    pub(crate) async fn until(&self, arn: &str, holds: fn(&Record) -> bool) -> Result<Option<Record>, Error> {
        let id = Id::of(arn);
        loop {
            let end = self.board.end_of(id); // before the read, so that no end is missed
            match self.load_by_id(id).await? {
                Some(record) if !holds(&record) => drop(record),
                found => return Ok(found),
            }
            end.wait().await;
        }
    }

    /// Events as JSON from the id `from` on, downwards if `reverse`: at most `limit`, and not much more than 1 MiB.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn history(&self, record: &Record, from: u64, reverse: bool, limit: usize) -> Result<Vec<String>, Error> {
        let (shard, count) = (self.shards.at(record.shard), record.execution.describe_briefly().event_count);
        let oldest = record.execution.first_event();
        let (mut next, mut events, mut bytes) =
            (if reverse { from.min(count) } else { from.max(oldest) }, Vec::new(), 0);
        while (oldest..=count).contains(&next) && events.len() < limit && bytes < HISTORY_BYTES {
            // Each page has at least one event, so these pages reach `next` also downwards.
            let first = if reverse { next.saturating_sub(PAGES_AT_ONCE as u64 - 1) } else { next };
            let span = Span::Range(layout::page(record.id, first), layout::page(record.id, u64::MAX));
            let pages = shard.first(span, PAGES_AT_ONCE).await?;
            let mut lines: Vec<_> = pages.iter().flat_map(numbered).collect();
            if reverse {
                lines.reverse();
            }
            let asked = next;
            for (id, line) in lines {
                if id == next && id <= count && events.len() < limit && bytes < HISTORY_BYTES {
                    events.push(String::from_utf8_lossy(line).into_owned());
                    (bytes, next) = (bytes + line.len(), if reverse { id - 1 } else { id + 1 });
                }
            }
            if next == asked {
                break; // the execution has just expired
            }
        }
        Ok(events)
    }

    /// The decisions of code from the number `from` on, each as JSON: not much more than 1 MiB, and none that the record does not count.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn journal(&self, record: &Record, from: u64) -> Result<Vec<Bytes>, Error> {
        let Some(journal) = record.execution.journal() else { return Ok(Vec::new()) };
        let key = |index| layout::spool_entry(record.id, journal.number, Shelf::Journal as u8, index);
        let (mut entries, mut bytes, mut count) = (Vec::new(), 0, DECISIONS_AT_ONCE_MIN);
        while bytes < HISTORY_BYTES && from.saturating_add(entries.len() as u64) < journal.len {
            let span = Span::Range(key(from + entries.len() as u64), key(journal.len));
            let found = self.shards.at(record.shard).first(span, count).await?;
            let Some(longest) = found.iter().map(|kv| kv.value.len()).max() else { break }; // the run has just ended
            count = (HISTORY_BYTES / longest).clamp(DECISIONS_AT_ONCE_MIN, DECISIONS_AT_ONCE_MAX).min(4 * count);
            for kv in found {
                if bytes < HISTORY_BYTES {
                    bytes += kv.value.len();
                    entries.push(kv.value);
                }
            }
        }
        Ok(entries)
    }

    /// The execution that a map run belongs to.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn map_run(&self, map_run_arn: &str) -> Result<Option<Record>, Error> {
        let range = Range::of(Span::Key(layout::map_run(map_run_arn)));
        let found = try_join_all(self.placement.shards().await?.iter().map(|shard| shard.range(range.clone()))).await?;
        let Some(kv) = found.concat().pop() else { return Ok(None) };
        self.load_by_id(Id::at_end(&kv.value)).await
    }

    /// Waits until the board has all that was committed before the call.
    pub(crate) async fn catch_up(&self) -> Result<(), Error> {
        let following = async {
            for shard in self.placement.shards().await? {
                let newest = shard.revision().await?;
                while !self.board.has_followed(shard.index, newest) {
                    sleep(CATCH_UP_PAUSE).await;
                }
            }
            Ok(())
        };
        let behind =
            || Error::Unavailable("this node is still reading the unfinished executions: try again".to_owned());
        timeout(CATCH_UP_MAX, following).await.ok_or_else(behind)?
    }
}

/// The events of a page, each with its id.
fn numbered(page: &KeyValue) -> impl Iterator<Item = (u64, &[u8])> {
    let lines: Vec<_> = page.value.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()).collect();
    let first = (layout::last_event_of(&page.key) + 1).saturating_sub(lines.len() as u64);
    (first..).zip(lines)
}
