//! Layout: the keys of the one ordered table that contains the whole store.
//!
//! | first byte | then                     | value                                             |
//! |------------|--------------------------|---------------------------------------------------|
//! | `c`        | user key                 | the present version of an existing key            |
//! | `d`        | user key                 | the tombstone of a deleted key                    |
//! | `r`        | revision, place, user key| what one change made: a version or a tombstone    |
//! | `h`        | length, user key, revision | a milestone in the key's history: the place of a change |
//! | `l`        | lease                    | the lease's term                                  |
//! | `k`        | lease, user key          | nothing: the key is deleted with the lease        |
//! | `a`        | kind, member             | nothing: the alarm is raised                      |
//! | `p`        | prefix                   | the keyspace that has all keys with this prefix   |
//! | `o`        | id                       | the command with this operation id, and its answer |
//! | `n`        | number, id               | nothing: the operation id has this number         |
//! | `s`        |                          | which keys of a hashed keyspace this store has    |
//! | `v`        |                          | the feature level, if it is not 0                 |
//! | `w`        |                          | the index at which a leader last took the leases over, if one did |
//! | `t`        | revision, place          | a span whose keys are deleted, and not all buried yet |
//! | `u`        | revision, place          | a lease that has ended, and whose keys are not all buried yet |
//! | `x`        | run                      | a prepared branch of a transaction over several stores |
//! | `m`        |                          | the counters, only while a checkpoint is taken    |
//!
//! Present versions are separate from old ones, so a read of the present never steps over old versions. The keys of `c` keep their order,
//! so reading a range is one scan. New entries of `r` are always added at its end: watchers read it with one scan, and compaction removes
//! entries from its beginning.
//!
//! A version in `c` and in `r` is the same shared bytes. Rejected: storing the value only in `r`, with a pointer in `c` (as etcd does),
//! since every read of a range would then jump about in `r`. Also rejected: sorting old versions by key, since each write would then touch
//! one more distant place.

use alloc::vec::Vec;

use bytes::Bytes;

use super::command::{Alarm, AlarmKind, LeaseId, Revision, Span};

/// The first byte of the present versions in a table, which nearly every request reads.
pub const CURRENT: u8 = b'c';
pub(crate) const DEAD: u8 = b'd';
pub(crate) const CHANGE: u8 = b'r';
pub(crate) const MILESTONE: u8 = b'h';
pub(crate) const LEASE: u8 = b'l';
pub(crate) const LEASED_KEY: u8 = b'k';
pub(crate) const ALARM: u8 = b'a';
pub(crate) const MOUNTED: u8 = b'p';
pub(crate) const MEMORY: u8 = b'o';
pub(crate) const NUMBERED: u8 = b'n';
pub(crate) const SHARE: u8 = b's';
pub(crate) const LEVEL: &[u8] = b"v";
pub(crate) const TAKEN_OVER: &[u8] = b"w";
pub(crate) const RANGE_TOMBSTONE: u8 = b't';
pub(crate) const LEASE_TOMBSTONE: u8 = b'u';
pub(crate) const PREPARED: u8 = b'x';
pub(crate) const META: &[u8] = b"m";

/// The bytes of a `c` or `d` key before the user key.
pub(crate) const CURRENT_HEAD_BYTES: usize = 1;
/// The bytes of an `r` key before the user key, and of a `t` or `u` key.
pub(crate) const CHANGE_HEAD_BYTES: usize = 1 + 8 + 4;
/// The bytes of a `k` key before the user key.
pub(crate) const LEASED_HEAD_BYTES: usize = 1 + 8;

/// The bytes of an `n` key before the id.
pub(crate) const NUMBERED_HEAD_BYTES: usize = 1 + 8;

/// The bytes of an `h` key besides the user key.
pub(crate) const MILESTONE_BYTES_MIN: usize = 1 + 4 + 8;

/// The place of a change: its revision, and its index among the changes of that revision, counted from 0.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub(crate) struct Place {
    pub revision: Revision,
    pub index: u32,
}

impl Place {
    /// The next place of the same revision.
    pub fn next(self) -> Self {
        Self { index: self.index + 1, ..self }
    }
}

/// The longest key that is built on the stack.
const SHORT_KEY_BYTES: usize = 192;

/// Calls `use_it` with `head` and `key`, joined. Allocates only when they are long.
pub(crate) fn with_joined<R>(head: &[u8], key: &[u8], use_it: impl FnOnce(&[u8]) -> R) -> R {
    let length = head.len() + key.len();
    if length <= SHORT_KEY_BYTES {
        let mut buffer = [0_u8; SHORT_KEY_BYTES];
        buffer[..head.len()].copy_from_slice(head);
        buffer[head.len()..length].copy_from_slice(key);
        use_it(&buffer[..length])
    } else {
        use_it(&concat(head, key))
    }
}

/// `head` and `key`, joined.
pub(crate) fn concat(head: &[u8], key: &[u8]) -> Bytes {
    [head, key].concat().into()
}

pub(crate) fn change_head(place: Place) -> [u8; CHANGE_HEAD_BYTES] {
    at_place(CHANGE, place)
}

/// The place and the user key of an `r` key.
pub(crate) fn split_change(key: &Bytes) -> (Place, Bytes) {
    (place_of(key), key.slice(CHANGE_HEAD_BYTES..))
}

pub(crate) fn range_tombstone(place: Place) -> [u8; CHANGE_HEAD_BYTES] {
    at_place(RANGE_TOMBSTONE, place)
}

pub(crate) fn lease_tombstone(place: Place) -> [u8; CHANGE_HEAD_BYTES] {
    at_place(LEASE_TOMBSTONE, place)
}

fn at_place(head: u8, place: Place) -> [u8; CHANGE_HEAD_BYTES] {
    let mut key = [head; CHANGE_HEAD_BYTES];
    key[1..9].copy_from_slice(&place.revision.0.to_be_bytes());
    key[9..].copy_from_slice(&place.index.to_be_bytes());
    key
}

/// The place in an `r`, `t` or `u` key.
pub(crate) fn place_of(key: &[u8]) -> Place {
    let revision = key[1..9].try_into().expect("eight bytes are eight bytes");
    let index = key[9..CHANGE_HEAD_BYTES].try_into().expect("four bytes are four bytes");
    Place { revision: Revision(u64::from_be_bytes(revision)), index: u32::from_be_bytes(index) }
}

/// The key of a milestone. The length comes first, so that the milestones of one key are never between those of another.
pub(crate) fn milestone(key: &[u8], revision: Revision) -> Bytes {
    let length = (key.len() as u32).to_be_bytes();
    [&[MILESTONE][..], &length, key, &revision.0.to_be_bytes()].concat().into()
}

/// The id of a lease as bytes that have the order of ids.
fn lease_bytes(lease: LeaseId) -> [u8; 8] {
    ((lease.0 as u64) ^ (1 << 63)).to_be_bytes()
}

pub(crate) fn lease(lease: LeaseId) -> [u8; 9] {
    let mut key = [LEASE; 9];
    key[1..].copy_from_slice(&lease_bytes(lease));
    key
}

pub(crate) fn split_lease(key: &[u8]) -> LeaseId {
    let bytes = key[1..9].try_into().expect("eight bytes are eight bytes");
    LeaseId((u64::from_be_bytes(bytes) ^ (1 << 63)) as i64)
}

pub(crate) fn leased_head(lease: LeaseId) -> [u8; LEASED_HEAD_BYTES] {
    let mut head = [LEASED_KEY; LEASED_HEAD_BYTES];
    head[1..].copy_from_slice(&lease_bytes(lease));
    head
}

pub(crate) fn alarm(alarm: Alarm) -> [u8; 10] {
    let mut key = [ALARM; 10];
    key[1] = match alarm.kind {
        AlarmKind::NoSpace => 1,
        AlarmKind::Corrupt => 2,
    };
    key[2..].copy_from_slice(&alarm.member.to_be_bytes());
    key
}

pub(crate) fn split_alarm(key: &[u8]) -> Alarm {
    let kind = if key[1] == 1 { AlarmKind::NoSpace } else { AlarmKind::Corrupt };
    let member = key[2..10].try_into().expect("eight bytes are eight bytes");
    Alarm { member: u64::from_be_bytes(member), kind }
}

pub(crate) fn numbered_head(number: u64) -> [u8; NUMBERED_HEAD_BYTES] {
    let mut head = [NUMBERED; NUMBERED_HEAD_BYTES];
    head[1..].copy_from_slice(&number.to_be_bytes());
    head
}

/// The number and the id of an `n` key.
pub(crate) fn split_numbered(key: &Bytes) -> (u64, Bytes) {
    let number = key[1..NUMBERED_HEAD_BYTES].try_into().expect("eight bytes are eight bytes");
    (u64::from_be_bytes(number), key.slice(NUMBERED_HEAD_BYTES..))
}

/// The first key after all keys that begin with `prefix`; `None` when there is no such key.
pub(crate) fn after_prefix(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|&byte| byte != u8::MAX)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}

/// The part of the table that contains the keys of a span, under the first byte `head`.
pub(crate) struct Bounds {
    pub from: Vec<u8>,
    pub end: Vec<u8>,
}

impl Bounds {
    /// The `k` entries of a lease, from a user key on.
    pub fn of_lease(lease: LeaseId, from: &[u8]) -> Self {
        let head = leased_head(lease);
        let end = after_prefix(&head).expect("the first byte is not the last there is");
        Self { from: [&head[..], from].concat(), end }
    }

    pub fn of(head: u8, span: &Span) -> Self {
        let under = |key: &[u8]| [&[head], key].concat();
        match span {
            Span::Key(key) => Self { from: under(key), end: [&[head], &key[..], b"\0"].concat() },
            // A range whose end is not after its start is empty, and no error: etcd's clients expect that.
            Span::Range(start, end) => Self { from: under(start), end: under(end.max(start)) },
            Span::From(start) => Self { from: under(start), end: alloc::vec![head + 1] },
        }
    }
}
