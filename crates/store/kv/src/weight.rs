//! The size of a command: its weight, which bounds batches and is about the number of bytes that it takes in a log or a message; and its
//! longest key, which storage engines bound. Also the size of an answer.

use bytes::Bytes;

use super::command::{Answer, Command, Compare, Done, KeyValue, Op, OpDone, Operand, Span, Txn, TxnDone};
use super::share::Reshard;

/// The most that a command, an answer or a key takes besides its variable parts, in bytes.
const REST_BYTES: usize = 48;
/// The same for an operation of a transaction. A range has the most numbers besides its keys.
const OP_BYTES: usize = 96;

/// About how many bytes a command takes in a log: its variable parts, and a constant for the rest.
pub(super) fn weight(command: &Command) -> usize {
    REST_BYTES
        + match command {
            Command::Put(put) => put.key.len() + put.value.len(),
            Command::Delete(delete) => span_bytes(&delete.span),
            Command::Txn(txn) => txn_weight(txn, OP_BYTES),
            Command::Mount { prefix, .. } | Command::Unmount { prefix, .. } => prefix.len(),
            Command::Reshard { step: Reshard::Take { held, gone, ids, .. }, .. } => {
                let ids = ids.iter().map(|known_id| known_id.id.len() + known_id.memory.len());
                kvs_weight(held) + gone.iter().map(Bytes::len).sum::<usize>() + ids.sum::<usize>()
            }
            Command::Reshard { .. }
            | Command::Compact(_)
            | Command::LeaseGrant { .. }
            | Command::LeaseProlong { .. }
            | Command::LeaseRevoke(_)
            | Command::LeaseTakeOver
            | Command::LeaseExpire { .. }
            | Command::AlarmRaise(_)
            | Command::AlarmLower(_)
            | Command::Forget(_)
            | Command::Level(_)
            | Command::Compare => 0,
            Command::Prepare(branch) => 2 * REST_BYTES + list_weight(&branch.compare, branch.ops.iter(), OP_BYTES),
            Command::Finish { run, commit } => {
                let answer = commit.as_ref().and_then(|commit| commit.answer.as_ref());
                run.len() + commit.as_ref().map_or(0, |it| 2 * it.chosen.len()) + answer.map_or(0, txn_done_weight)
            }
            Command::Once { id, command } => id.len() + weight(command),
        }
}

/// About how many bytes an answer takes: its keys and values, and a constant for the rest.
pub(super) fn answer_weight(answer: &Answer) -> usize {
    REST_BYTES
        + match &answer.outcome {
            Ok(Done::Put(previous)) => kvs_weight(previous),
            Ok(Done::Delete(_, previous)) => kvs_weight(previous),
            Ok(Done::Txn(done)) => txn_done_weight(done),
            Ok(Done::Prepared(holds)) => holds.len(),
            _ => 0,
        }
}

fn txn_done_weight(done: &TxnDone) -> usize {
    let answers = done.answers.iter().map(|answer| match answer {
        OpDone::Range(found) => kvs_weight(&found.kvs),
        OpDone::Put(previous) => kvs_weight(previous),
        OpDone::Delete(_, previous) => kvs_weight(previous),
        OpDone::Txn(done) => txn_done_weight(done),
    });
    answers.sum::<usize>() + done.answers.len() * REST_BYTES
}

fn kvs_weight<'a>(kvs: impl IntoIterator<Item = &'a KeyValue>) -> usize {
    kvs.into_iter().map(|kv| kv.key.len() + kv.value.len() + REST_BYTES).sum()
}

fn span_bytes(span: &Span) -> usize {
    match span {
        Span::Key(key) | Span::From(key) => key.len(),
        Span::Range(from, end) => from.len() + end.len(),
    }
}

/// The bytes of the keys and values of a transaction, and `op_bytes` for each condition and operation.
fn txn_weight(txn: &Txn, op_bytes: usize) -> usize {
    list_weight(&txn.compare, txn.success.iter().chain(&txn.failure), op_bytes)
}

fn list_weight<'a>(compare: &[Compare], ops: impl Iterator<Item = &'a Op>, op_bytes: usize) -> usize {
    let compares = compare.iter().map(|compare| {
        let operand = if let Operand::Value(value) = &compare.operand { value.len() } else { 0 };
        span_bytes(&compare.span) + operand
    });
    let ops = ops.map(|op| match op {
        Op::Put(put) => put.key.len() + put.value.len(),
        Op::Txn(txn) => txn_weight(txn, op_bytes),
        Op::Range(range) => span_bytes(&range.span),
        Op::Delete(delete) => span_bytes(&delete.span),
    });
    compares.chain(ops).map(|bytes| bytes + op_bytes).sum()
}

impl Command {
    /// The bytes of all keys and values in the command.
    #[must_use]
    pub fn payload_bytes(&self) -> usize {
        match self {
            Self::Txn(txn) => txn_weight(txn, 0),
            Self::Once { command, .. } => command.payload_bytes(),
            _ => weight(self) - REST_BYTES,
        }
    }

    /// The length of the longest key that the command could write, in bytes.
    #[must_use]
    pub fn longest_key_bytes(&self) -> usize {
        match self {
            Self::Put(put) => put.key.len(),
            Self::Txn(txn) => longest_key_bytes(txn.success.iter().chain(&txn.failure)),
            Self::Prepare(branch) => longest_key_bytes(branch.ops.iter()),
            Self::Once { command, .. } => command.longest_key_bytes(),
            Self::Reshard { step: Reshard::Take { held, .. }, .. } => {
                held.iter().map(|kv| kv.key.len()).max().unwrap_or(0)
            }
            _ => 0, // it writes no new key
        }
    }
}

fn longest_key_bytes<'a>(ops: impl Iterator<Item = &'a Op>) -> usize {
    let ops = ops.map(|op| match op {
        Op::Put(put) => put.key.len(),
        Op::Txn(txn) => longest_key_bytes(txn.success.iter().chain(&txn.failure)),
        Op::Range(_) | Op::Delete(_) => 0,
    });
    ops.max().unwrap_or(0)
}
