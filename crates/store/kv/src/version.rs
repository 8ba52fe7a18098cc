//! Immutable versions: a base that changes, and details that depend on it.
//!
//! Prices change, and an order depends on the prices that its customer saw. So a base is never overwritten: each change makes a new
//! version. A detail names the version for which it was written, and stays readable together with that version.
//!
//! | to                        | one transaction, or one read                         | refused when                  |
//! |---------------------------|------------------------------------------------------|-------------------------------|
//! | change the base           | [`Versions::put_base`]: makes the next version       | another version was made meanwhile |
//! | write a detail            | [`Versions::put_detail`]: for the newest version     | the detail names another version |
//! | read                      | [`Versions::newest`], [`base`](Versions::base), [`detail`](Versions::detail) of a view | |
//! | forget old versions       | [`Versions::forget`], then [`Versions::sweep`] until nothing is left | the newest would go |
//!
//! A refusal names the newest version. A client that still wants the change asks again with that version.
//!
//! Everything is stored in plain keys that any client can read, list and watch:
//!
//! | key                                 | holds                                                      |
//! |-------------------------------------|------------------------------------------------------------|
//! | `prices/newest`                     | `0000000002`, the newest version                           |
//! | `prices/base/0000000001`            | the base, as it was in version 1                           |
//! | `prices/detail/0000000001/order-17` | the detail, as it was written for version 1                |
//! | `prices/at/order-17`                | `0000000001`, the last version for which it was written    |
//!
//! Versions have ten digits, so that keys are sorted by version. Why this is correct:
//!
//! 1. Details are written only for the newest version, and making the next version closes it. So the base and the details of a closed
//!    version never change, and a reader may read them one after the other.
//! 2. A version is forgotten when its base is deleted, which happens at one moment. From then on its details cannot be read, and a sweep
//!    deletes them in pieces: one transaction that deleted them all could delay every other client.
//!
//! Rejected: the revisions that the store keeps anyway, since a compaction forgets them. Details that are listed by name and not by
//! version, since forgetting a version would have to look at all details.

#[cfg(test)]
mod tests;

use alloc::format;
use alloc::vec;
use alloc::vec::Vec;

use bytes::Bytes;
use quorate_model::{DecodeError, Reader, Wire, Writer};

use crate::{Compare, Comparison, Delete, Op, OpDone, Operand, Put, Range, Span, Table, Txn, TxnDone, View};

/// How many details one transaction sweeps. Each takes two operations, and a transaction may have 128.
const SWEPT_MAX: u64 = 60;

/// The number of a version of a base. The first one is 1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Version(pub u32);

impl Version {
    /// The version after this one; the last of four billion has none, and stays the newest.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// The version as keys contain it.
    fn digits(self) -> Bytes {
        format!("{:010}", self.0).into()
    }

    /// The version that [`Version::digits`] wrote. `None` for other bytes, since clients may write what they like.
    fn of_digits(digits: &[u8]) -> Option<Self> {
        let version = core::str::from_utf8(digits).ok()?.parse().ok().map(Self)?;
        (version.digits() == digits).then_some(version)
    }
}

impl Wire for Version {
    fn encode(&self, out: &mut Writer) {
        self.0.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        Wire::decode(input).map(Self)
    }
}

/// All versions of one base, with their details.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Versions {
    name: Bytes,
}

/// A detail, with the base for which it was written.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Detail {
    /// The version for which it was written.
    pub version: Version,
    /// The base in that version.
    pub base: Bytes,
    /// The detail itself.
    pub value: Bytes,
}

/// The newest version is not the one that the caller named. Nothing changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Moved {
    /// The newest version; `None` if there is no base.
    pub newest: Option<Version>,
}

impl Versions {
    /// The versions of the base with this name.
    #[must_use]
    pub fn of(name: impl Into<Bytes>) -> Self {
        Self { name: name.into() }
    }

    /// All keys that are used for this base. They must be in one keyspace.
    #[must_use]
    pub fn span(&self) -> Span {
        Span::prefix(self.key(&[]))
    }

    /// Makes the next version, if `newest` still is the newest.
    #[must_use]
    pub fn put_base(&self, newest: Option<Version>, base: Bytes) -> Txn {
        let next = newest.map_or(Version(1), Version::next);
        let is_newest = match newest {
            Some(newest) => holds(self.newest_key(), newest.digits()),
            None => is_missing(self.newest_key()),
        };
        let puts = [Put::new(self.base_key(next), base), Put::new(self.newest_key(), next.digits())];
        // An existing version is never overwritten, even if another client changed the `newest` key by itself.
        self.if_so(vec![is_newest, is_missing(self.base_key(next))], puts.map(Op::Put).into())
    }

    /// Writes a detail for `version`, if that is the newest.
    #[must_use]
    pub fn put_detail(&self, version: Version, detail: &[u8], value: Bytes) -> Txn {
        let puts = [Put::new(self.detail_key(version, detail), value), Put::new(self.at_key(detail), version.digits())];
        self.if_so(vec![holds(self.newest_key(), version.digits())], puts.map(Op::Put).into())
    }

    /// Forgets all versions before `oldest`, if `oldest` or a later version is the newest. [`Versions::sweep`] deletes their details.
    #[must_use]
    pub fn forget(&self, oldest: Version) -> Txn {
        let reaches = Compare {
            span: Span::Key(self.newest_key()),
            result: Comparison::Greater,
            operand: Operand::Value(Version(oldest.0.saturating_sub(1)).digits()),
        };
        let span = Span::Range(self.base_key(Version(0)), self.base_key(oldest));
        self.if_so(vec![reaches], vec![delete(span)])
    }

    /// Deletes some details of forgotten versions; `None` when none are left. A sweep may be interrupted, and several clients may sweep at
    /// once.
    #[must_use]
    pub fn sweep<T: Table>(&self, view: &View<T>) -> Option<Txn> {
        let oldest = *self.list(view, Version(0), 1).0.first()?;
        let forgotten = Span::Range(self.detail_key(Version(0), b""), self.detail_key(oldest, b""));
        let (keys, _) = keys(view, forgotten, SWEPT_MAX);
        let mut success = Vec::new();
        for key in keys {
            if let Some((version, detail)) = self.split(&key) {
                let at = self.at_key(detail);
                let compare = vec![holds(at.clone(), version.digits())]; // or a later version has it, too
                success.push(Op::Txn(Txn { compare, success: vec![delete(Span::Key(at))], failure: Vec::new() }));
            }
            success.push(delete(Span::Key(key)));
        }
        (!success.is_empty()).then(|| Txn { success, ..Txn::default() })
    }

    /// Whether one of these transactions was done.
    ///
    /// # Errors
    /// When the newest version is not the one that the transaction named.
    pub fn done(answer: &TxnDone) -> Result<(), Moved> {
        match answer.answers.first() {
            _ if answer.succeeded => Ok(()),
            Some(OpDone::Range(found)) => {
                Err(Moved { newest: found.kvs.first().and_then(|kv| Version::of_digits(&kv.value)) })
            }
            _ => Err(Moved { newest: None }),
        }
    }

    /// The newest version; `None` if there is no base.
    #[must_use]
    pub fn newest<T: Table>(&self, view: &View<T>) -> Option<Version> {
        Version::of_digits(&view.get(&self.newest_key())?.value)
    }

    /// The base in a version.
    #[must_use]
    pub fn base<T: Table>(&self, view: &View<T>, version: Version) -> Option<Bytes> {
        Some(view.get(&self.base_key(version))?.value)
    }

    /// The detail that was written for `version`, or without a version, the one that was written last.
    #[must_use]
    pub fn detail<T: Table>(&self, view: &View<T>, detail: &[u8], version: Option<Version>) -> Option<Detail> {
        let last = || Version::of_digits(&view.get(&self.at_key(detail))?.value);
        let version = version.or_else(last)?;
        let base = self.base(view, version)?; // a version without a base is forgotten
        Some(Detail { version, base, value: view.get(&self.detail_key(version, detail))?.value })
    }

    /// The versions after `after`, at most `limit` of them, and whether there are more.
    #[must_use]
    pub fn list<T: Table>(&self, view: &View<T>, after: Version, limit: u64) -> (Vec<Version>, bool) {
        let folder = self.key(&[b"base/"]);
        let (keys, more) = keys(view, rest_of(&folder, &self.base_key(after)), limit);
        (keys.iter().filter_map(|key| Version::of_digits(&key[folder.len()..])).collect(), more)
    }

    /// The names after `after` of the details that were written for `version`, at most `limit` of them, and whether there are more.
    #[must_use]
    pub fn details<T: Table>(&self, view: &View<T>, version: Version, after: &[u8], limit: u64) -> (Vec<Bytes>, bool) {
        if self.base(view, version).is_none() {
            return (Vec::new(), false); // the version is forgotten, and its details may still have to be swept
        }
        let folder = self.detail_key(version, b"");
        let (keys, more) = keys(view, rest_of(&folder, &self.detail_key(version, after)), limit);
        (keys.iter().map(|key| key.slice(folder.len()..)).collect(), more)
    }

    fn if_so(&self, compare: Vec<Compare>, success: Vec<Op>) -> Txn {
        Txn { compare, success, failure: vec![Op::Range(Range::of(Span::Key(self.newest_key())))] }
    }

    fn key(&self, rest: &[&[u8]]) -> Bytes {
        [&self.name[..], b"/", &rest.concat()].concat().into()
    }

    fn newest_key(&self) -> Bytes {
        self.key(&[b"newest"])
    }

    fn base_key(&self, version: Version) -> Bytes {
        self.key(&[b"base/", &version.digits()])
    }

    fn detail_key(&self, version: Version, detail: &[u8]) -> Bytes {
        self.key(&[b"detail/", &version.digits(), b"/", detail])
    }

    fn at_key(&self, detail: &[u8]) -> Bytes {
        self.key(&[b"at/", detail])
    }

    /// The version and the name in the key of a detail; `None` if another client wrote a different key there.
    fn split<'k>(&self, detail_key: &'k [u8]) -> Option<(Version, &'k [u8])> {
        let (digits, rest) = detail_key.strip_prefix(&self.key(&[b"detail/"])[..])?.split_at_checked(10)?;
        Some((Version::of_digits(digits)?, rest.strip_prefix(b"/")?))
    }
}

fn holds(key: Bytes, value: Bytes) -> Compare {
    Compare { span: Span::Key(key), result: Comparison::Equal, operand: Operand::Value(value) }
}

fn is_missing(key: Bytes) -> Compare {
    Compare { span: Span::Key(key), result: Comparison::Equal, operand: Operand::Version(0) }
}

fn delete(span: Span) -> Op {
    Op::Delete(Delete { span, prev_kv: false })
}

/// All keys of `folder` after one of them.
fn rest_of(folder: &Bytes, after: &[u8]) -> Span {
    let next = [after, b"\0"].concat().into();
    match Span::prefix(folder.clone()) {
        Span::Range(_, end) => Span::Range(next, end),
        Span::Key(_) | Span::From(_) => Span::From(next),
    }
}

/// At most `limit` keys of a span, and whether there are more.
fn keys<T: Table>(view: &View<T>, span: Span, limit: u64) -> (Vec<Bytes>, bool) {
    let range = Range { limit, keys_only: true, ..Range::of(span) };
    let found = view.range_uncounted(&range).expect("the present can always be read");
    (found.kvs.into_iter().map(|kv| kv.key).collect(), found.more)
}
