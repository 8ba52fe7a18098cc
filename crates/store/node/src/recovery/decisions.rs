//! The decisions of two-phase commit in a new cluster. The old cluster may have decided more than the new one knows, so a missing decision
//! no longer means that a run was aborted. The decisions therefore get a new identity, by which nodes tell their own runs from older ones.

use std::fs;

use bytes::Bytes;
use quorate_control::swami::Replication;
use quorate_kv::{EventKind, HistoryEntry, KeyValue, Revision};

use super::keyspace::Salvage;
use super::new_store::{Bump, NewStore};
use crate::bootstrap::LogStart;
use crate::keyspace::Kv;

/// The name of the internal keyspace that has the decisions.
pub const KEYSPACE: &str = "@decisions";
/// The key of their identity, which has 16 characters.
pub const IDENTITY: Bytes = Bytes::from_static(b"identity");
/// The key that says when they were last restored or recovered, in decimal milliseconds since 1970.
pub const LOST: Bytes = Bytes::from_static(b"lost");
/// What an identity begins with if decisions may have been lost before it. Any other has only hexadecimal digits.
pub const AFTER_LOSS: char = 'r';

/// Gives the decisions in `kv` a new identity. No alarm refuses that.
pub(super) fn renew_identity(kv: &mut Kv) {
    overwrite(kv, LOST, quorate_runtime::clock::wall_ms().to_string());
    overwrite(kv, IDENTITY, format!("{AFTER_LOSS}{:015x}", rand::random::<u64>() >> 4));
}

fn overwrite(kv: &mut Kv, key: Bytes, value: String) {
    let revision = Revision(kv.view().revision().0 + 1);
    let old = kv.view().get(&key);
    let new = KeyValue {
        key,
        create_revision: old.as_ref().map_or(revision, |old| old.create_revision),
        mod_revision: revision,
        version: old.map_or(1, |old| old.version + 1),
        value: value.into(),
        lease: Default::default(),
    };
    kv.import(HistoryEntry { index: 0, kind: EventKind::Put, kv: new });
}

impl Salvage<'_> {
    /// Writes the folder of decisions that are lost altogether, and returns the name of its log.
    pub(super) fn empty_decisions(&self, number: u32, replication: Replication) -> anyhow::Result<u64> {
        let folder = self.folder(number);
        if folder.exists() {
            fs::remove_dir_all(&folder)?;
        }
        fs::create_dir_all(folder.join("log"))?;
        let name = LogStart::read_or_draw(&folder.join("log"))?.name;
        NewStore::create(&folder, None)?.finish(self.me, replication, Bump::default())?;
        self.restored(number, replication, Vec::new())?.write(self)?;
        Ok(name)
    }
}
