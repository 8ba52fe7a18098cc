//! The store's commands and answers as bytes, for logs, checkpoints and messages.
//!
//! No tag is ever given a new meaning: every later build reads what is in a log today.

use alloc::boxed::Box;

use bytes::Bytes;
use quorate_model::{DecodeError, Reader, Wire, Writer, wire_enum, wire_struct};

use super::command::{
    Alarm, AlarmKind, Answer, Command, Compare, Comparison, Delete, Done, Found, KeyValue, LeaseId, Op, OpDone,
    Operand, Put, Range, Refused, Revision, SortOrder, SortTarget, Span, Txn, TxnDone,
};
use super::layout::Place;
use super::once::{Memory, SharedId};
use super::prepared::{Branch, Commit};
use super::share::{Copied, KnownId, Leaving, Owned, Page, Reshard, Share};
use super::snapshot::{Chunk, check_entry};
use super::view::Meta;
use super::{Query, Reply, Table, View};

/// How deep transactions may stand within each other, the outermost included: as deep as 128 operations can make them.
pub const TXN_DEPTH_MAX: usize = 128;

fn decode_inner<T: Wire>(input: &mut Reader) -> Result<T, DecodeError> {
    input.nested(TXN_DEPTH_MAX - 1)
}

wire_struct!(Revision { 0 });
wire_struct!(LeaseId { 0 });
wire_struct!(Query { 0 });

wire_enum! { Span, "span",
    1 => Key(key),
    2 => Range(start, end),
    3 => From(start),
}

wire_struct!(KeyValue { key, create_revision, mod_revision, version, value, lease });
wire_struct!(Put { key, value, lease, prev_kv, ignore_value, ignore_lease });
wire_struct!(Delete { span, prev_kv });
wire_struct!(Range {
    span,
    revision,
    limit,
    sort_order,
    sort_target,
    keys_only,
    count_only,
    min_mod_revision,
    max_mod_revision,
    min_create_revision,
    max_create_revision
});

wire_enum! { SortTarget, "sort target",
    0 => Key,
    1 => Version,
    2 => Create,
    3 => Mod,
    4 => Value,
}

wire_enum! { SortOrder, "sort order",
    0 => None,
    1 => Ascend,
    2 => Descend,
}

wire_struct!(Compare { span, result, operand });

wire_enum! { Comparison, "comparison",
    0 => Equal,
    1 => Greater,
    2 => Less,
    3 => NotEqual,
}

wire_enum! { Operand, "operand",
    1 => Version(operand),
    2 => Create(operand),
    3 => Mod(operand),
    4 => Value(operand),
    5 => Lease(operand),
}

wire_struct!(Txn { compare, success, failure });

wire_enum! { Op, "operation",
    1 => Range(range),
    2 => Put(put),
    3 => Delete(delete),
    4 => Txn(txn: decode_inner),
}

wire_struct!(Alarm { member, kind });

wire_enum! { AlarmKind, "alarm",
    1 => NoSpace,
    2 => Corrupt,
}

wire_enum! { Command, "command",
    1 => Put(put),
    2 => Delete(delete),
    3 => Txn(txn),
    4 => Compact(revision),
    5 => LeaseGrant { id, term_ms },
    6 => LeaseRevoke(id),
    7 => AlarmRaise(alarm),
    8 => AlarmLower(alarm),
    9 => Mount { prefix, keyspace },
    10 => Unmount { prefix, keyspace },
    11 => Once { id, command: decode_write },
    12 => Forget(up_to),
    13 => Reshard { claim, step },
    14 => LeaseProlong { id, term_ms },
    15 => Level(level),
    16 => Compare,
    17 => Prepare(branch),
    18 => Finish { run, commit },
    19 => LeaseTakeOver,
    20 => LeaseExpire { id, taken_over_at },
}

/// Only a put, a deletion and a transaction have an id. The tag of any other command is refused before its content is read: commands
/// within commands would exhaust the stack.
fn decode_write(input: &mut Reader) -> Result<Box<Command>, DecodeError> {
    match input.peek().ok_or(DecodeError::Short)? {
        1..=3 => Box::decode(input),
        tag => Err(DecodeError::Unknown { what: "write", value: tag.into() }),
    }
}

wire_enum! { Share, "share",
    0 => Nothing,
    1 => Shard(shard),
    2 => Ceding(shard, count),
}

wire_enum! { Reshard, "order of a shard",
    1 => Own(share),
    2 => Take { after, held, gone, ids },
    3 => Sweep,
}

wire_struct!(Found { kvs, more, count });
wire_struct!(TxnDone { succeeded, answers });

wire_enum! { OpDone, "operation's answer",
    1 => Range(found),
    2 => Put(previous),
    3 => Delete(count, kvs),
    4 => Txn(done: decode_inner),
}

wire_enum! { Done, "command's answer",
    1 => Put(previous),
    2 => Delete(count, kvs),
    3 => Txn(done),
    4 => Compacted,
    5 => LeaseGranted(granted_ms),
    6 => LeaseRevoked,
    7 => Alarms(alarms),
    8 => Mounted,
    9 => Forgotten,
    10 => Resharded { is_swept },
    11 => Levelled,
    12 => ViewStored,
    13 => Prepared(holds),
    14 => Finished,
    15 => LeasesTakenOver,
}

wire_enum! { Refused, "refusal",
    1 => EmptyKey,
    2 => KeyNotFound,
    3 => ValueProvided,
    4 => LeaseProvided,
    5 => TooManyOps,
    6 => DuplicateKey,
    7 => Compacted,
    8 => FutureRevision,
    9 => LeaseNotFound,
    10 => LeaseExists,
    11 => NoSpace,
    12 => Corrupt,
    13 => Elsewhere,
    14 => WrongId,
    15 => OtherCommand,
    16 => TooManyIds,
    17 => LongAnswer,
    18 => Superseded,
    19 => ReadsTooMuch,
    20 => Prepared,
    21 => Early,
}

wire_struct!(Answer { revision, outcome });

/// Only answers to commands are kept, so only they have bytes.
impl<T: Table> Wire for Reply<T> {
    fn encode(&self, out: &mut Writer) {
        match self {
            Self::Done(answer) => answer.encode(out),
            Self::View(_) => panic!("a view answers a query, and answers to queries are not kept"),
        }
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        Answer::decode(input).map(Self::Done)
    }
}

wire_struct!(Memory { number, command, key, answer });
wire_struct!(SharedId { id, command, key });
wire_struct!(Branch { run, compare, ops, id });
wire_struct!(Commit { chosen, answer });
wire_struct!(KnownId { to, id, memory });
wire_struct!(Owned { claim, share, has_taken, swept });
wire_struct!(Leaving { from, count });
wire_struct!(Copied { key, change, id });
wire_struct!(Page { revision, held, gone, ids, copied, is_last });
wire_struct!(Chunk { entries, last });
wire_struct!(Place { revision, index });
wire_struct!(Meta { revision, compacted, swept, keys, leases, alarms, bytes, digest });

/// The whole store, where it has no storage of its own: the counters, then every entry of the table in order.
impl<T: Table> Wire for View<T> {
    fn encode(&self, out: &mut Writer) {
        self.meta.encode(out);
        self.table.count(&[], None).encode(out);
        for (key, value) in self.table.range(&[], None) {
            key.encode(out);
            value.encode(out);
        }
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let meta = Wire::decode(input)?;
        let mut table = T::fresh().ok_or(DecodeError::Malformed("store: its storage is its own"))?;
        for _ in 0..u64::decode(input)? {
            let (key, value) = <(Bytes, Bytes)>::decode(input)?;
            check_entry(&key, &value)?;
            table.insert(key, value);
        }
        Ok(Self::of(table, meta))
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    fn nested(depth: usize) -> Vec<u8> {
        let mut out = alloc::vec![3_u8];
        for _ in 0..depth {
            out.extend([0, 1, 4]); // no compares, and one operation: a transaction
        }
        out.extend([0, 0, 0]);
        out.extend(core::iter::repeat_n(0, depth)); // no failure branches
        out
    }

    #[test]
    fn transactions_within_each_other_are_read_to_the_bound_and_no_deeper() {
        assert!(Command::from_bytes(Bytes::from(nested(TXN_DEPTH_MAX - 1))).is_ok());
        for depth in [TXN_DEPTH_MAX, 1_000_000] {
            let read = Command::from_bytes(Bytes::from(nested(depth)));
            assert!(matches!(read, Err(DecodeError::TooLong { .. })), "{depth} deep");
        }
    }

    #[test]
    fn an_unknown_tag_is_refused_by_name() {
        let unknown = |what, value| Some(DecodeError::Unknown { what, value });
        assert_eq!(Command::from_bytes(Bytes::from_static(&[99])).err(), unknown("command", 99));
        let within = Bytes::from_static(&[11, 1, b'a', 11, 1, b'b', 2]); // or a few megabytes would exhaust the stack
        assert_eq!(Command::from_bytes(within).err(), unknown("write", 11));
        assert_eq!(Span::from_bytes(Bytes::from_static(&[0])).err(), unknown("span", 0));
        assert_eq!(Refused::from_bytes(Bytes::from_static(&[200])).err(), unknown("refusal", 200));
    }
}
