//! Judges the large texts that are stored beside a record: after each step, the store has exactly those that the record names.

use quorate_herd::Record;
use quorate_kv::{Command, Done, Op, OpDone, Range, Reply, Span, Txn};
use quorate_model::Machine as _;
use quorate_states_language::execution::{Needs, PartId, Parts};

use crate::Guarantee;
use crate::world::State;

/// The first byte of the keys of parts, in `herd/layout`.
const PART: u8 = b'b';

impl State {
    /// Attaches the parts of a record that was just committed under this key. Returns whether all of them exist.
    pub fn attach_parts(&mut self, shard: usize, key: &[u8], record: &mut Record) -> bool {
        let stored = self.stored_parts(shard, key);
        let named = record.execution.detached(Needs::Everything);
        if !named.iter().eq(stored.keys()) {
            let reason = format!("a record names {} parts, and the store has {} or others", named.len(), stored.len());
            self.log.refute(Guarantee::Parts, reason);
        }
        if !named.is_empty() {
            self.log.reach("stored in parts");
        }
        record.execution.attach(&stored);
        named.iter().all(|name| stored.contains_key(name))
    }

    fn stored_parts(&mut self, shard: usize, record_key: &[u8]) -> Parts {
        let prefix = [&[PART], &record_key[1..]].concat();
        let read = Txn { success: vec![Op::Range(Range::of(Span::prefix(prefix.into())))], ..Txn::default() };
        let Reply::Done(answer) = self.shards[shard].kv.apply(0, &Command::Txn(read)) else {
            unreachable!("only a query gets a view")
        };
        let Ok(Done::Txn(done)) = answer.outcome else { unreachable!("a read of the present is never refused") };
        let [OpDone::Range(found)] = &done.answers[..] else { unreachable!("a range is answered as one") };
        let name = |key: &[u8]| PartId::from_be_bytes(key.last_chunk().copied().unwrap_or_default());
        found.kvs.iter().map(|kv| (name(&kv.key), String::from_utf8_lossy(&kv.value).into())).collect()
    }
}
