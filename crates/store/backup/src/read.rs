//! Reads a snapshot of Quorate or etcd, and checks everything that a store relies on.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, Read, Seek, SeekFrom};

use bytes::Bytes;
use prost::Message as _;
use quorate_control::settings::VALUES_LEN_MAX;
use quorate_control::swami::Replication;
use quorate_kv::{EventKind, HistoryEntry, LeaseId, Revision};
use quorate_model::Wire;
use ring::digest;

use crate::entry::{self, Lease, REVISION_MAX};
use crate::manifest::{
    AUTH_KEY, COMPACTED_KEYS, FORMAT, FORMAT_KEY, HISTORY, KEYSPACES_KEY, LEASES, META, OWN_BUCKET, SETTINGS_KEY,
    VALUES, bucket,
};
use crate::users::{self, Auth};
use crate::{SavedKeyspace, SavedSettings, Totals, bolt, damaged, ensure};

const CHECKSUM_BYTES: u64 = 32;
/// The length of a database is a multiple of this.
const BLOCK_BYTES: u64 = 512;
/// etcd's bucket of members, which Quorate never writes.
const MEMBERS: &str = "members";

/// Whether the checksum at the end of a snapshot counts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Checksum {
    /// It must be there, and fit.
    Required,
    /// It is not read. The file `member/snap/db` of a stopped etcd has none.
    Ignored,
}

/// An open snapshot. Each method fails if the file cannot be read, or the part that it reads is damaged.
pub struct Snapshot<R> {
    bolt: bolt::Reader<R>,
    /// Empty if etcd wrote the file.
    own: BTreeMap<Bytes, Bytes>,
}

impl<R: Read + Seek> Snapshot<R> {
    /// Opens a file.
    pub fn open(file: R, checksum: Checksum) -> io::Result<Self> {
        let mut bolt = bolt::Reader::open(file)?;
        if checksum == Checksum::Required {
            verify(bolt.source())?;
        }
        ensure(bolt.has(HISTORY), "it has no bucket of keys")?;
        // An etcd that was restored from our file carries our buckets along, but does not keep them up to date.
        let own = if bolt.has(MEMBERS) { BTreeMap::new() } else { bolt.all(OWN_BUCKET)? };
        if own.get(FORMAT_KEY).is_some_and(|format| format != FORMAT) {
            return Err(io::Error::other(
                "a later release of Quorate wrote this snapshot: restore it with that release",
            ));
        }
        Ok(Self { bolt, own })
    }

    /// All keyspaces, the default one first. For a file of etcd's, this reads all keys to count them.
    pub fn keyspaces(&mut self) -> io::Result<Vec<SavedKeyspace>> {
        let Some(listed) = self.own.get(KEYSPACES_KEY) else {
            let node_count = self.bolt.all(MEMBERS)?.len() as u32;
            return Ok(vec![SavedKeyspace::default_on(node_count, Some(self.count()?))]);
        };
        let keyspaces = Vec::<SavedKeyspace>::from_bytes(listed.clone()).map_err(damaged)?;
        let is_default = |first: &SavedKeyspace| {
            first.number == 0
                && matches!(first.wish.replication, Replication::Chain | Replication::Consensus)
                && first.totals.is_some()
        };
        let mut totals = keyspaces.iter().filter_map(|keyspace| keyspace.totals);
        let is_possible = keyspaces.first().is_some_and(is_default)
            && keyspaces.is_sorted_by(|one, next| one.number < next.number)
            && keyspaces.iter().map(|keyspace| &keyspace.name).collect::<BTreeSet<_>>().len() == keyspaces.len()
            && totals.all(|totals| totals.compacted <= totals.revision && totals.revision.0 <= REVISION_MAX);
        ensure(is_possible, "its list of keyspaces is impossible")?;
        Ok(keyspaces)
    }

    /// Calls `see` with the history of a keyspace, in order. Returns the last revision to which `etcdutl` bumped it.
    pub fn history(
        &mut self,
        number: u32,
        mut see: impl FnMut(HistoryEntry) -> io::Result<()>,
    ) -> io::Result<Option<Revision>> {
        let (mut last, mut bumped_to) = (None, None);
        self.bolt.scan(&bucket(number, HISTORY), &mut |key, value| {
            let place = entry::place_of(&key)?;
            ensure(last.replace(place) != Some(place), "two changes have one place")?;
            if value.is_empty() {
                bumped_to = Some(place.0);
                return Ok(());
            }
            see(entry::decode(&key, value)?)
        })?;
        Ok(bumped_to)
    }

    /// The leases of a keyspace, with their terms in milliseconds.
    pub fn leases(&mut self, number: u32) -> io::Result<Vec<(LeaseId, i64)>> {
        let mut leases = Vec::new();
        self.bolt.scan(&bucket(number, LEASES), &mut |_, value| {
            let Lease { id, term_s } = Lease::decode(value).map_err(damaged)?;
            leases.push((LeaseId(id), term_s.saturating_mul(1_000)));
            Ok(())
        })?;
        Ok(leases)
    }

    /// Calls `see` with the key, version and value of each key of a keyspace that is not on a log.
    pub fn values(&mut self, number: u32, mut see: impl FnMut(Bytes, u64, Bytes) -> io::Result<()>) -> io::Result<()> {
        self.bolt.scan(&bucket(number, VALUES), &mut |key, value| {
            let (version, value) = <(u64, Bytes)>::from_bytes(value).map_err(damaged)?;
            ensure(!key.is_empty() && (1..=REVISION_MAX).contains(&version), "a version is impossible")?;
            see(key, version, value)
        })
    }

    /// Users and roles.
    pub fn auth(&mut self) -> io::Result<Auth> {
        users::with_new_token_key(match self.own.get(AUTH_KEY) {
            Some(bytes) => Auth::from_bytes(bytes.clone()).map_err(damaged)?,
            None => users::read(&mut self.bolt)?,
        })
    }

    /// The settings. Files of etcd and of earlier releases have none.
    pub fn settings(&self) -> io::Result<SavedSettings> {
        let Some(bytes) = self.own.get(SETTINGS_KEY) else { return Ok(SavedSettings::default()) };
        let settings = SavedSettings::from_bytes(bytes.clone()).map_err(damaged)?;
        ensure(settings.commanded.len().max(settings.adopted.len()) <= VALUES_LEN_MAX, "it has too many settings")?;
        Ok(settings)
    }

    /// How many entries of etcd's log the file covers; 0 if it does not say.
    pub fn applied_index(&mut self) -> io::Result<u64> {
        let index = self.bolt.all(META)?.remove(&b"consistent_index"[..]);
        Ok(index.and_then(|bytes| bytes[..].try_into().ok()).map_or(0, u64::from_be_bytes))
    }

    /// Whether etcd wrote the file.
    #[must_use]
    pub fn is_of_etcd(&self) -> bool {
        self.own.is_empty()
    }

    /// The totals of a file of etcd's. Holds a hash of each present key.
    fn count(&mut self) -> io::Result<Totals> {
        let (meta, mut compacted) = (self.bolt.all(META)?, Revision(0));
        for place in COMPACTED_KEYS.into_iter().filter_map(|key| meta.get(key)) {
            compacted = compacted.max(entry::place_of(place)?.0);
        }
        let (mut present, hasher, mut last) = (HashSet::new(), RandomState::new(), Revision(1));
        let bumped_to = self.history(0, |HistoryEntry { kind, kv, .. }| {
            last = kv.mod_revision;
            match kind {
                EventKind::Put => present.insert(hasher.hash_one(&kv.key)),
                EventKind::Delete => present.remove(&hasher.hash_one(&kv.key)),
            };
            Ok(())
        })?;
        let revision = last.max(compacted).max(bumped_to.unwrap_or_default());
        Ok(Totals { revision, compacted, keys: present.len() as u64, leases: self.leases(0)?.len() as u64 })
    }
}

fn verify(file: &mut (impl Read + Seek)) -> io::Result<()> {
    let length = file.seek(SeekFrom::End(0))?;
    let advice = "it has no checksum. If it is `member/snap/db` of a stopped etcd, import it with --skip-hash-check";
    ensure(length % BLOCK_BYTES == CHECKSUM_BYTES, advice)?;
    let (computed, mut stored) = (sha256(file, length - CHECKSUM_BYTES)?, [0; CHECKSUM_BYTES as usize]);
    file.read_exact(&mut stored)?;
    ensure(computed.as_ref() == stored, "its checksum does not fit")
}

/// Hashes the first `length` bytes of the file, and leaves its position after them.
pub(crate) fn sha256(file: &mut (impl Read + Seek), length: u64) -> io::Result<digest::Digest> {
    file.rewind()?;
    let (mut hash, mut block, mut left) = (digest::Context::new(&digest::SHA256), vec![0; 256 << 10], length);
    while left > 0 {
        block.truncate(usize::try_from(left).unwrap_or(usize::MAX));
        file.read_exact(&mut block)?;
        hash.update(&block);
        left -= block.len() as u64;
    }
    Ok(hash.finish())
}
