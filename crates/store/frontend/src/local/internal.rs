//! A member's side of the requests to an internal keyspace.

use std::time::Duration;

use quorate_kv::{Event, Part, Refused, Revision, Span, Table, View};

use super::keys::with_id;
use crate::declined::Declined;
use crate::request::{Call, InternalRequest, Reply, spans_of};
use crate::stores::{Stores, read_txn};

/// How long a request for changes waits for one.
const CHANGES_WAIT: Duration = Duration::from_secs(1);
/// After how many changed keys, or bytes of them, an answer with changes ends.
const CHANGES_LEN_MAX: usize = 2_048;
const CHANGES_BYTES_MAX: usize = 4 << 20;
/// How many parts of one revision are read. A deletion of a prefix can have any number.
const PARTS_MAX: usize = 16;

pub(super) async fn answer(
    stores: &Stores,
    call: &Call,
    number: u32,
    request: &InternalRequest,
) -> Result<Reply, Declined> {
    let store = stores.for_mount_if(|mount| mount.number == number && mount.is_internal())?;
    let keyspace = &store.keyspace;
    match request {
        InternalRequest::Read(txn) => {
            keyspace.usage().count_read();
            let view = keyspace.read(spans_of(txn)).await?;
            Ok(Reply::Read(read_txn(&view, txn.clone()).await?))
        }
        InternalRequest::Change(command) => {
            let answer = keyspace.propose(with_id(call.operation_id.as_ref(), command.clone())).await?;
            Ok(Reply::Changed(answer.revision, answer.outcome?))
        }
        InternalRequest::Changes(span, from) => {
            let mut revisions = keyspace.revisions();
            let reached = async { revisions.wait_for(|revision| revision >= from).await.is_ok() };
            let _ = tokio::time::timeout(CHANGES_WAIT, reached).await; // an empty answer is one, too
            let view = keyspace.peek().await?;
            let (reached, events) = changes(&view, span, *from)?;
            Ok(Reply::Changes(reached, events))
        }
    }
}

/// A revision, and the changes of `span` up to it. A revision with very many changes counts as compacted: a follower then reads its
/// span again, which costs less than finding them all.
fn changes<T: Table>(view: &View<T>, span: &Span, from: Revision) -> Result<(Revision, Vec<Event>), Refused> {
    let mut changes = view.changes(from)?;
    let (mut events, mut count, mut bytes, mut parts) = (Vec::new(), 0, 0, 0);
    while let Some(Part { change, is_last }) = changes.next_part() {
        count += change.events.len();
        bytes += change.events.iter().map(|event| event.kv.value.len()).sum::<usize>();
        events.extend(change.events.into_iter().filter(|event| span.contains(&event.kv.key)));
        parts = if is_last { 0 } else { parts + 1 };
        if parts == PARTS_MAX {
            return Err(Refused::Compacted);
        }
        if is_last && (count >= CHANGES_LEN_MAX || bytes >= CHANGES_BYTES_MAX) {
            return Ok((change.revision, events));
        }
    }
    Ok((view.revision().max(Revision(from.0.saturating_sub(1))), events))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_kv::{Command, Delete, Kv, MemoryTable, Op, Put, Txn};
    use quorate_model::Machine as _;

    use super::*;

    #[test]
    fn a_follower_gets_whole_revisions_but_not_the_keys_of_a_huge_deletion() {
        let (mut kv, span) = (Kv::<MemoryTable>::default(), Span::prefix(Bytes::from("k")));
        for revision in 0..10 {
            let puts = (0..1500).map(|index| Op::Put(Put::new(format!("k{revision}-{index}"), "")));
            kv.apply(0, &Command::Txn(Txn { success: puts.collect(), ..Txn::default() }));
        }
        kv.apply(0, &Command::Delete(Delete { span: span.clone(), prev_kv: false }));
        let view = kv.view();
        let counted = |from| changes(view, &span, from).map(|(reached, events)| (reached, events.len()));
        assert_eq!(counted(Revision(2)), Ok((Revision(3), 3000)));
        assert_eq!(counted(view.revision()), Err(Refused::Compacted));
    }
}
