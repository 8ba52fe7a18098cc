//! The spool of a map run: the results that its `ResultWriter` will write, and the children that a redrive would run again. Each is a key
//! of its own in the shard of the parent. The interpreter's module `stream` has the argument.

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use quorate_kv::{KeyValue, Op, Span};
use quorate_states_language::execution::{CallFailure, Shelf, Spooled};
use serde_json::Value;

use crate::layout::{self, Id};
use crate::store::{Shard, delete, delete_all, put};
use crate::time::sleep;
use crate::{BACKOFF, Error, Record};

/// How many entries are read at once: at most, and while they are large.
const ENTRIES_MAX: usize = 64;
const LARGE_ENTRIES_MAX: usize = 4;
const LARGE_ENTRY_BYTES: usize = 32 << 10;
/// A step takes no further failures back once it has so many bytes of them.
const FAILURE_BYTES_MAX: usize = 128 << 10;

/// The spool of one map run, or of one run of a function.
pub struct Spool {
    pub(crate) shard: Shard,
    pub(crate) execution: Id,
    pub(crate) run: u64,
    /// How many entries each shelf should have.
    pub(crate) counts: [u64; 2],
}

impl Spool {
    /// The JSON of each result on a shelf, in the order of the children. It waits while the shard does not answer.
    ///
    /// It ends with an error if the map run has gone on meanwhile, as it may under another head. What it has given is then incomplete.
    pub fn results(&self, shelf: Shelf) -> BoxStream<'_, Result<Bytes, CallFailure>> {
        let start = (self.span(shelf, 0), LARGE_ENTRIES_MAX, 0);
        let pages = stream::try_unfold(start, move |(span, limit, count)| async move {
            let page = self.insist_on_page(&span, limit).await;
            let Some(last) = page.last() else {
                let is_complete = count == self.counts[shelf as usize];
                return if is_complete {
                    Ok(None)
                } else {
                    Err(CallFailure::new("States.Runtime", "the map run has gone on"))
                };
            };
            let is_large = page.iter().any(|entry| entry.value.len() > LARGE_ENTRY_BYTES);
            let limit = if is_large { LARGE_ENTRIES_MAX } else { ENTRIES_MAX };
            let next = (layout::after(&last.key, &span), limit, count + page.len() as u64);
            Ok(Some((stream::iter(page).map(|entry| Ok(last_line(&entry.value))), next)))
        });
        pages.try_flatten().boxed()
    }

    async fn insist_on_page(&self, span: &Span, limit: usize) -> Vec<KeyValue> {
        let mut backoff = BACKOFF;
        loop {
            match self.shard.first(span.clone(), limit).await {
                Ok(page) => return page,
                Err(_) => sleep(backoff.next_pause()).await,
            }
        }
    }

    /// The next failures from this child on.
    pub(crate) async fn failures(&self, from: u64) -> Result<Value, Error> {
        let (mut entries, mut bytes) = (Vec::new(), 0);
        let mut span = self.span(Shelf::Failed, from);
        for limit in [LARGE_ENTRIES_MAX, ENTRIES_MAX] {
            for entry in self.shard.first(span.clone(), limit).await? {
                span = layout::after(&entry.key, &span);
                bytes += entry.value.len();
                entries.push(String::from_utf8_lossy(&entry.value).into_owned());
                if bytes >= FAILURE_BYTES_MAX {
                    return Ok(entries.into());
                }
            }
        }
        Ok(entries.into())
    }

    /// A page of the steps that code may have to undo. Only a call that is out of date finds none.
    pub(crate) async fn undos(&self, page: u64) -> Result<Value, Error> {
        let entry = self.shard.get(&layout::spool_entry(self.execution, self.run, Shelf::Undos as u8, page)).await?;
        Ok(entry.map(|entry| String::from_utf8_lossy(&entry.value).into_owned()).into())
    }

    fn span(&self, shelf: Shelf, from: u64) -> Span {
        let key = |child| layout::spool_entry(self.execution, self.run, shelf as u8, child);
        Span::Range(key(from), key(u64::MAX))
    }
}

fn last_line(entry: &Bytes) -> Bytes {
    entry.slice(entry.iter().position(|byte| *byte == b'\n').map_or(0, |at| at + 1)..)
}

impl Record {
    /// The writes for what the step has changed in the spool.
    pub(crate) fn spool_writes(&mut self) -> Vec<Op> {
        let id = self.id;
        let write = |change| match change {
            Spooled::Entry { run, shelf, index, entry } => {
                let key = layout::spool_entry(id, run, shelf as u8, index);
                match entry {
                    Some(entry) => put(key, entry),
                    None => delete(key),
                }
            }
            Spooled::Clear(run) => delete_all(layout::spool_of_run(id, run)),
        };
        self.execution.take_spooled().into_iter().map(write).collect()
    }
}
