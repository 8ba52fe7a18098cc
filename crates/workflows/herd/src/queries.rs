//! Reads that change nothing: pages of a history, and the execution of a map run.

use futures_util::future::try_join_all;
use quorate_kv::{KeyValue, Range, Span};

use crate::layout::{self, Id};
use crate::{Error, Herd, Record};

/// An answer with events ends after so many bytes.
const HISTORY_BYTES: usize = 1 << 20;
/// How many pages of events are read at once. Each may have several events of the greatest size.
const PAGES_AT_ONCE: usize = 16;

impl Herd {
    /// Events as JSON from the id `from` on, downwards if `reverse`: at most `limit`, and not much more than 1 MiB.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn history(&self, record: &Record, from: u64, reverse: bool, limit: usize) -> Result<Vec<String>, Error> {
        let (shard, count) = (self.shard_with(record), record.execution.describe_briefly().event_count);
        let (mut next, mut events, mut bytes) = (if reverse { from.min(count) } else { from.max(1) }, Vec::new(), 0);
        while (1..=count).contains(&next) && events.len() < limit && bytes < HISTORY_BYTES {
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

    /// The execution that a map run belongs to.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn map_run(&self, map_run_arn: &str) -> Result<Option<Record>, Error> {
        let range = Range::of(Span::Key(layout::map_run(map_run_arn)));
        let found = try_join_all(self.shards().await?.iter().map(|shard| shard.range(range.clone()))).await?;
        let Some(kv) = found.concat().pop() else { return Ok(None) };
        self.load_by_id(Id::at_end(&kv.value)).await
    }
}

/// The events of a page, each with its id.
fn numbered(page: &KeyValue) -> impl Iterator<Item = (u64, &[u8])> {
    let lines: Vec<_> = page.value.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()).collect();
    let first = (layout::last_event_of(&page.key) + 1).saturating_sub(lines.len() as u64);
    (first..).zip(lines)
}
