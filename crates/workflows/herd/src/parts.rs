//! Reads a record with its parts: the large texts that are stored beside it. The interpreter's module `parts` says which those are.
//!
//! 1. The transaction that writes a record also writes the parts that it newly names, and deletes those that it has dropped. So at each
//!    revision, the store has exactly the parts that the record names.
//! 2. A reader asks for the parts at the revision at which it read the record, so later steps do not disturb it.
//! 3. The name of a part is its hash, so a node reads only those parts that it has not seen, whichever node took the last step.

use std::sync::Arc;

use quorate_kv::{KeyValue, Range, Span};
use quorate_states_language::execution::{Needs, PartId};

use crate::layout::{self, Id};
use crate::store::Shard;
use crate::{Error, Herd, Record, lock};

/// How many parts one read asks for.
const PARTS_AT_ONCE: usize = 32;

impl Herd {
    pub(crate) async fn load_from(&self, shard: &Shard, id: Id, needs: Needs) -> Result<Option<Record>, Error> {
        let (revision, mut found) = shard.ranges(vec![Range::of(Span::Key(layout::record(id)))]).await?;
        let Some(stored) = found.pop().and_then(|mut found| found.pop()) else { return Ok(None) };
        let mut record = Record { shard: shard.index, ..Record::of(&stored)? };
        let names = record.execution.detached(needs);
        if names.is_empty() {
            return Ok(Some(record));
        }
        record.parts = lock(&self.0.records).parts(id, names.iter().copied());
        let missing: Vec<_> = names.into_iter().filter(|name| !record.parts.contains_key(name)).collect();
        for names in missing.chunks(PARTS_AT_ONCE) {
            let range = |name: &PartId| Range { revision, ..Range::of(Span::Key(layout::part(id, *name))) };
            let read = shard.ranges(names.iter().map(range).collect()).await;
            // The revision may have been compacted meanwhile, and then another try helps.
            let (_, found) = read.map_err(|error| Error::Unavailable(error.to_string()))?;
            for (name, found) in names.iter().zip(found) {
                record.parts.insert(*name, text_of(id, found.first())?);
            }
        }
        record.execution.attach(&record.parts);
        if needs == Needs::Everything {
            lock(&self.0.records).keep_parts(&record);
        }
        Ok(Some(record))
    }
}

fn text_of(id: Id, part: Option<&KeyValue>) -> Result<Arc<str>, Error> {
    let text = part.and_then(|part| std::str::from_utf8(&part.value).ok());
    text.map(Arc::from)
        .ok_or_else(|| Error::Unavailable(format!("a stored part of the execution {id} is missing or damaged")))
}
