//! Reads a record with its parts: the large texts that are stored beside it. The interpreter's module `parts` says which those are.
//!
//! 1. The transaction that writes a record also writes the parts that it newly names, and deletes those that it has dropped. So at each
//!    revision, the store has exactly the parts that the record names.
//! 2. The name of a part is its hash, so a text that is found under the name is right, in the cache or at any revision.
//! 3. A part that is gone was dropped by a later step or by expiry. The reader asks for it at the revision at which it read the record.
//!
//! Rejected: reading all parts at that revision. A shard is compacted every few seconds, so a slow reader would never get to the end.

use std::sync::{Arc, Mutex};

use futures_util::future::try_join_all;
use quorate_kv::{KeyValue, Range, Revision, Span};
use quorate_states_language::execution::{Needs, PartId, Parts};

use crate::layout::{self, Id};
use crate::record_cache::RecordCache;
use crate::store::Shard;
use crate::{Error, Record, lock};

/// How many parts one read asks for, and how many reads of one record are under way.
const PARTS_AT_ONCE: usize = 32;
const READS_AT_ONCE: usize = 8;
/// Stands for the newest revision in a read.
const PRESENT: Revision = Revision(0);

pub(crate) async fn load(
    shard: &Shard,
    cache: &Mutex<RecordCache>,
    id: Id,
    needs: Needs,
) -> Result<Option<Record>, Error> {
    let (revision, mut found) = shard.ranges(vec![Range::of(Span::Key(layout::record(id)))]).await?;
    let Some(stored) = found.pop().and_then(|mut found| found.pop()) else { return Ok(None) };
    let mut record = Record { shard: shard.index, ..Record::of(&stored)? };
    let names = record.execution.detached(needs);
    if names.is_empty() {
        return Ok(Some(record));
    }
    record.parts = lock(cache).parts(id, names.iter().copied());
    for revision in [PRESENT, revision] {
        let missing: Vec<_> = names.iter().copied().filter(|name| !record.parts.contains_key(name)).collect();
        for some in missing.chunks(PARTS_AT_ONCE * READS_AT_ONCE) {
            let reads: Vec<_> = some.chunks(PARTS_AT_ONCE).map(|names| shard.parts(id, names, revision)).collect();
            let found = try_join_all(reads).await?;
            record.parts.extend(found.into_iter().flatten());
        }
    }
    if record.parts.len() < names.len() {
        return Err(Error::Unavailable(format!("a stored part of the execution {id} is missing or damaged")));
    }
    record.execution.attach(&record.parts);
    if needs == Needs::Everything {
        lock(cache).keep_parts(&record);
    }
    Ok(Some(record))
}

impl Shard {
    /// Those of the parts with these names that exist at a revision.
    async fn parts(&self, id: Id, names: &[PartId], revision: Revision) -> Result<Parts, Error> {
        let range = |name: &PartId| Range { revision, ..Range::of(Span::Key(layout::part(id, *name))) };
        let read = self.ranges(names.iter().map(range).collect()).await;
        // The revision may have been compacted meanwhile, and then another try helps.
        let (_, found) = read.map_err(|error| Error::Unavailable(error.to_string()))?;
        Ok(names.iter().zip(found).filter_map(|(name, found)| Some((*name, text_of(found.first()?)?))).collect())
    }
}

fn text_of(part: &KeyValue) -> Option<Arc<str>> {
    std::str::from_utf8(&part.value).ok().map(Arc::from)
}
