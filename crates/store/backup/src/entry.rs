//! Versions and leases as etcd stores them, and its hash over the versions.
//!
//! The key of a version is its revision, `_` and its index, both in eight bytes and big endian. The key of a deletion ends with `t`.

use std::io;

use bytes::{Buf as _, Bytes};
use crc_fast::{CrcAlgorithm, Digest};
use prost::Message as _;
use quorate_etcd_messages::mvccpb;
use quorate_kv::{EventKind, HistoryEntry, KeyValue, LeaseId, Refused, Revision, Table, View};

use crate::manifest::HISTORY;
use crate::{damaged, ensure};

/// The highest revision or version that is accepted, so that a store has numbers left.
pub const REVISION_MAX: u64 = 1 << 62;
const PLACE_BYTES: usize = 17;

#[derive(prost::Message)]
pub(crate) struct Lease {
    #[prost(int64, tag = "1")]
    pub id: i64,
    #[prost(int64, tag = "2")]
    pub term_s: i64,
}

/// What etcd's `HashKV` answers for `revision`, which is not 0. If `etcdutl` bumped the revision of the etcd to compare with, that etcd
/// also hashes an empty entry at `bumped_to`.
///
/// # Errors
/// When the revision is compacted or not reached.
pub fn hash_kv<T: Table>(view: &View<T>, revision: Revision, mut bumped_to: Option<Revision>) -> Result<u32, Refused> {
    let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
    digest.update(HISTORY.as_bytes());
    view.hashed_history(revision, |entry| {
        if let Some(bumped_to) = bumped_to.take_if(|bumped_to| *bumped_to < entry.kv.mod_revision) {
            digest.update(&place(bumped_to, 0));
        }
        let (key, value) = encode(entry);
        digest.update(&key);
        digest.update(&value);
    })?;
    if let Some(bumped_to) = bumped_to {
        digest.update(&place(bumped_to, 0));
    }
    Ok(digest.finalize() as u32)
}

/// Checks a version or a deletion that comes from etcd.
///
/// # Errors
/// When no store can have it.
pub fn checked(index: u64, kind: EventKind, kv: mvccpb::KeyValue) -> io::Result<HistoryEntry> {
    let [create, revision, version] = [kv.create_revision, kv.mod_revision, kv.version].map(i64::cast_unsigned);
    let is_placed = (2..=REVISION_MAX).contains(&revision) && index < u32::MAX.into();
    let is_version = (1..=revision).contains(&create) && (1..=REVISION_MAX).contains(&version);
    ensure(!kv.key.is_empty() && is_placed && (is_version || kind == EventKind::Delete), "a version is impossible")?;
    let (create_revision, mod_revision, lease) = (Revision(create), Revision(revision), LeaseId(kv.lease));
    let kv = KeyValue { key: kv.key, create_revision, mod_revision, version, value: kv.value, lease };
    Ok(HistoryEntry { index: index as u32, kind, kv })
}

pub(crate) fn encode(HistoryEntry { index, kind, kv }: HistoryEntry) -> (Bytes, Bytes) {
    let mut key = place(kv.mod_revision, index);
    let value = if kind == EventKind::Delete {
        key.push(b't');
        mvccpb::KeyValue { key: kv.key, ..Default::default() }
    } else {
        let [create_revision, mod_revision, version] =
            [kv.create_revision.0, kv.mod_revision.0, kv.version].map(u64::cast_signed);
        mvccpb::KeyValue { key: kv.key, create_revision, mod_revision, version, value: kv.value, lease: kv.lease.0 }
    };
    (key.into(), value.encode_to_vec().into())
}

pub(crate) fn decode(key: &[u8], value: Bytes) -> io::Result<HistoryEntry> {
    let (revision, index) = place_of(key)?;
    let kind = if key.len() > PLACE_BYTES { EventKind::Delete } else { EventKind::Put };
    let kv = mvccpb::KeyValue::decode(value).map_err(damaged)?;
    checked(index, kind, mvccpb::KeyValue { mod_revision: revision.0.cast_signed(), ..kv })
}

pub(crate) fn place(revision: Revision, index: u32) -> Vec<u8> {
    [&revision.0.to_be_bytes()[..], b"_", &u64::from(index).to_be_bytes()].concat()
}

pub(crate) fn place_of(mut key: &[u8]) -> io::Result<(Revision, u64)> {
    ensure(key.len() >= PLACE_BYTES, "a revision is too short")?;
    let (revision, mark, index) = (key.get_u64(), key.get_u8(), key.get_u64());
    ensure(mark == b'_' && matches!(key, b"" | b"t") && revision <= REVISION_MAX, "a revision is malformed")?;
    Ok((Revision(revision), index))
}
