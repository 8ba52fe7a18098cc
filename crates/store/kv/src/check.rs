//! Checks that need no store. A gateway does them before it proposes a command, and the store again before it applies the command.
//!
//! A transaction changes each key at most once, since a revision has only one version of a key. So no key is put twice, and no key is
//! both put and deleted. The two branches of an inner transaction may change the same keys, since only one of them runs.
//! (etcd allows a put in one inner transaction before a delete in a later one; here that is refused as well.)

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;
use quorate_model::{DecodeError, Wire as _};

use super::codec::TXN_DEPTH_MAX;
use super::command::{Command, Op, Put, Refused, Span, Txn};
use super::once::check_id;
use super::prepared::{Branch, SPANS_MAX};

/// How many compares, and operations of a branch, etcd allows a transaction by default (`--max-txn-ops`).
pub const OPS_MAX: usize = 128;

/// Checks a command.
///
/// # Errors
/// The first thing that is wrong, in etcd's order.
pub fn command(command: &Command, ops_max: usize) -> Result<(), Refused> {
    match command {
        Command::Put(own) => put(own),
        Command::Delete(delete) => span(&delete.span),
        Command::Txn(own) => txn(own, ops_max),
        Command::Prepare(own) => branch(own),
        _ => Ok(()),
    }
}

/// Checks that a command can be decoded again. Otherwise no member could receive it, and no log that has it could be opened.
///
/// # Errors
/// When transactions are nested too deeply, or a command that takes no id has one.
pub fn decodable(command: &Command) -> Result<(), Refused> {
    if matches!(command, Command::Put(_)) {
        return Ok(()); // the most frequent command has only fields of which every value is valid
    }
    match Command::from_bytes(command.to_bytes()) {
        Ok(_) => Ok(()),
        Err(DecodeError::TooLong { .. }) => Err(Refused::TooManyOps),
        Err(_) => Err(Refused::WrongId),
    }
}

/// Checks a put.
///
/// # Errors
/// When the key is empty, or the request has a value or lease although the old one is to be kept.
pub fn put(put: &Put) -> Result<(), Refused> {
    if put.key.is_empty() {
        return Err(Refused::EmptyKey);
    }
    if put.ignore_value && !put.value.is_empty() {
        return Err(Refused::ValueProvided);
    }
    if put.ignore_lease && put.lease.0 != 0 {
        return Err(Refused::LeaseProvided);
    }
    Ok(())
}

/// Checks a transaction.
///
/// # Errors
/// When it is too large, an operation is wrong, or a key may be changed twice.
pub fn txn(txn: &Txn, ops_max: usize) -> Result<(), Refused> {
    shape(txn, ops_max, TXN_DEPTH_MAX)?;
    writes(&txn.success)?;
    writes(&txn.failure)?;
    Ok(())
}

fn branch(branch: &Branch) -> Result<(), Refused> {
    check_id(&branch.run)?;
    if branch.compare.len() + branch.ops.len() > SPANS_MAX {
        return Err(Refused::TooManyOps);
    }
    branch.compare.iter().try_for_each(|compare| span(&compare.span))?;
    branch.ops.iter().try_for_each(|op| match op {
        Op::Range(range) => span(&range.span),
        Op::Put(own) => put(own),
        Op::Delete(delete) => span(&delete.span),
        Op::Txn(_) => Err(Refused::TooManyOps), // the coordinator takes inner transactions apart
    })
}

fn span(span: &Span) -> Result<(), Refused> {
    match span {
        Span::Key(key) | Span::Range(key, _) if key.is_empty() => Err(Refused::EmptyKey),
        _ => Ok(()),
    }
}

fn shape(txn: &Txn, ops_max: usize, depth_max: usize) -> Result<(), Refused> {
    let ops = txn.compare.len().max(txn.success.len()).max(txn.failure.len());
    let left = ops_max.checked_sub(ops).ok_or(Refused::TooManyOps)?;
    let depth_left = depth_max.checked_sub(1).ok_or(Refused::TooManyOps)?;
    txn.compare.iter().try_for_each(|compare| span(&compare.span))?;
    txn.success.iter().chain(&txn.failure).try_for_each(|op| match op {
        Op::Range(range) => span(&range.span),
        Op::Put(own) => put(own),
        Op::Delete(delete) => span(&delete.span),
        Op::Txn(txn) => shape(txn, left, depth_left),
    })
}

/// What the operations of a branch may write.
#[derive(Default)]
struct Writes<'a> {
    puts: Vec<&'a Bytes>,
    deletes: Vec<&'a Span>,
}

fn writes(ops: &[Op]) -> Result<Writes<'_>, Refused> {
    let mut all = Writes::default();
    // The operation that puts each key, by its index. One operation may put a key in both of its branches.
    let mut putter: BTreeMap<&[u8], usize> = BTreeMap::new();
    let mut deleted: Vec<(&Span, usize)> = Vec::new();
    for (index, op) in ops.iter().enumerate() {
        let own = match op {
            Op::Range(_) => continue,
            Op::Put(put) => Writes { puts: alloc::vec![&put.key], deletes: Vec::new() },
            Op::Delete(delete) => Writes { puts: Vec::new(), deletes: alloc::vec![&delete.span] },
            Op::Txn(txn) => {
                let (mut taken, other) = (writes(&txn.success)?, writes(&txn.failure)?);
                taken.puts.extend(other.puts);
                taken.deletes.extend(other.deletes);
                taken
            }
        };
        for key in &own.puts {
            if *putter.entry(key).or_insert(index) != index {
                return Err(Refused::DuplicateKey);
            }
        }
        deleted.extend(own.deletes.iter().map(|span| (*span, index)));
        all.puts.extend(own.puts);
        all.deletes.extend(own.deletes);
    }
    if deletes_what_another_puts(&putter, &deleted) { Err(Refused::DuplicateKey) } else { Ok(all) }
}

/// Whether one operation deletes a key that another one puts. This takes no longer than sorting the keys, even for a transaction that is
/// made to be slow. Each member checks it again.
fn deletes_what_another_puts(putter: &BTreeMap<&[u8], usize>, deleted: &[(&Span, usize)]) -> bool {
    let puts: Vec<(&[u8], usize)> = putter.iter().map(|(key, index)| (*key, *index)).collect();
    // For each put, where the run of puts ends that follow it and belong to the same operation.
    let mut run_ends: Vec<usize> = (1..=puts.len()).collect();
    for at in (1..puts.len()).rev() {
        if puts[at - 1].1 == puts[at].1 {
            run_ends[at - 1] = run_ends[at];
        }
    }
    deleted.iter().any(|(span, index)| {
        let first = puts.partition_point(|(key, _)| *key < &span.start()[..]);
        let is_own = puts.get(first).is_some_and(|(_, putter)| putter == index);
        let other = if is_own { run_ends[first] } else { first };
        puts.get(other).is_some_and(|(key, _)| span.contains(key))
    })
}
