//! A store on disk that is filled from outside, with bounded memory: from a snapshot, or from the changes of a running etcd.

use std::io::{self, Read};
use std::path::Path;

use anyhow::{Context, bail};
use quorate_backup::entry::REVISION_MAX;
use quorate_control::swami::Replication;
use quorate_kv::{Command, EventKind, HistoryEntry, KeyValue, LeaseId, Revision, Table as _};
use quorate_model::{Machine, NodeId, Wire as _};
use quorate_protocols::chain::Sessions;
use quorate_protocols::paxos::{Ballot, log};
use quorate_storage::{Store, StoreOptions};

use super::keyspace::wait_until_stored;
use crate::keyspace::{CLIENT_KEY_BYTES_MAX, Kv, StoreTable, View};
use crate::snapshot;

type Answer = <Kv as Machine>::Answer;

/// What a restore does to revisions. Clients may have seen later ones than the snapshot has.
#[derive(clap::Args, Clone, Copy, Debug, Default)]
pub struct Bump {
    /// Add this to the revision of each keyspace, so that no revision or fence is used twice: more than was written since the snapshot.
    #[arg(long, value_name = "N", requires = "mark_compacted")]
    pub bump_revision: Option<u64>,
    /// Compact all history, so that watchers from before the restore read everything again.
    #[arg(long)]
    pub mark_compacted: bool,
}

impl Bump {
    pub(super) fn added_to(self, revision: u64) -> io::Result<u64> {
        let sum = revision.checked_add(self.bump_revision.unwrap_or(0)).filter(|sum| *sum <= REVISION_MAX);
        sum.ok_or_else(|| io::Error::other("--bump-revision is too large: revisions end at 2^62"))
    }
}

/// See the module.
pub struct NewStore {
    kv: Kv,
    largest: Largest,
    /// The revision of the last put, and how many puts it has so far.
    last_puts: (Revision, u32),
    /// Dropped last, because `kv` holds one of its tables.
    store: Store,
}

/// The largest requests that have written a store, as far as its history shows.
#[derive(Default)]
pub(super) struct Largest {
    /// The key of the largest version.
    pub key: Vec<u8>,
    /// The size of that key and its value.
    pub bytes: u64,
    /// The most puts of one revision.
    pub put_count: u32,
}

impl NewStore {
    /// Creates an empty store in the folder of a keyspace, for a cluster that may reach the feature level `level_max`.
    pub(super) fn create(folder: &Path, level_max: Option<u32>) -> anyhow::Result<Self> {
        std::fs::create_dir_all(folder).with_context(|| format!("cannot make {}", folder.display()))?;
        let store = Store::open(folder.join("store"), &StoreOptions::default())?;
        store.follow_level(level_max.unwrap_or(quorate_model::LEVEL_MAX));
        // A blank table goes to disk piece by piece.
        let kv = Kv::new(store.table("kv")?.blank(), 0);
        Ok(Self { kv, largest: Largest::default(), last_puts: (Revision(0), 0), store })
    }

    /// What the store holds so far.
    #[must_use]
    pub fn view(&self) -> &View {
        self.kv.view()
    }

    /// Appends an entry, which must come after all others. Blocks while the disk is behind.
    ///
    /// # Errors
    /// When the key is too long, or the disk fails.
    pub fn push(&mut self, entry: HistoryEntry) -> io::Result<()> {
        check_key(&entry.kv.key)?;
        if entry.kind == EventKind::Put {
            self.measure(&entry.kv);
        }
        self.kv.import(entry);
        wait_until_stored(&self.store, || !self.kv.table().is_busy())
    }

    fn measure(&mut self, put: &KeyValue) {
        let bytes = (put.key.len() + put.value.len()) as u64;
        if bytes > self.largest.bytes {
            (self.largest.key, self.largest.bytes) = (put.key.to_vec(), bytes);
        }
        let (revision, count) = self.last_puts;
        self.last_puts = (put.mod_revision, if revision == put.mod_revision { count + 1 } else { 1 });
        self.largest.put_count = self.largest.put_count.max(self.last_puts.1);
    }

    pub(super) fn largest(&self) -> &Largest {
        &self.largest
    }

    /// Raises the revision and the compacted revision to at least these.
    pub fn advance(&mut self, revision: Revision, compacted: Revision) {
        self.kv.skip_to(revision.max(self.view().revision()));
        if compacted > self.view().compacted() {
            self.kv.apply(0, &Command::Compact(compacted));
        }
    }

    /// Adds leases with their terms in milliseconds.
    pub fn grant(&mut self, leases: Vec<(LeaseId, i64)>) {
        for (id, term_ms) in leases {
            self.kv.apply(0, &Command::LeaseGrant { id, term_ms });
        }
    }

    /// Fills the empty store from a snapshot in the first release's format. Returns the prefixes of the keyspaces that it lacks.
    pub(super) fn load_first_format(&mut self, file: impl Read) -> anyhow::Result<Vec<String>> {
        let pause = |table: &StoreTable| wait_until_stored(&self.store, || !table.is_busy());
        let view = snapshot::read(file, self.kv.table().clone(), pause)?;
        self.kv.restore(view);
        let mounted = self.view().mounted().to_vec();
        for (prefix, keyspace) in &mounted {
            self.kv.apply(0, &Command::Unmount { prefix: prefix.clone(), keyspace: *keyspace });
        }
        Ok(mounted.iter().map(|(prefix, _)| String::from_utf8_lossy(prefix).into_owned()).collect())
    }

    /// Makes the store durable as that of the only member of a log, and closes it.
    pub(super) fn finish(mut self, me: NodeId, replication: Replication, bump: Bump) -> anyhow::Result<()> {
        if bump.mark_compacted {
            let revision = Revision(bump.added_to(self.view().revision().0)?);
            self.advance(revision, revision);
            if self.view().compacted() != revision {
                bail!("the snapshot has a CORRUPT alarm, and cannot be compacted: restore it without --mark-compacted");
            }
        }
        let log_state = if replication == Replication::Consensus {
            let members = log::Members::first(vec![me])?;
            log::ReplicaMeta::<Answer> { members, ballot: Ballot::default(), sessions: Sessions::new(me) }.to_bytes()
        } else {
            Sessions::<Answer>::new(me).to_bytes()
        };
        // The store remembers some things with their index in the log, so the new log must continue after the highest of these indexes.
        let index = self.view().remembered().newest.max(1);
        self.kv.checkpoint(index, log_state);
        Ok(wait_until_stored(&self.store, || self.kv.stored().unwrap_or(index) >= index)?)
    }
}

pub(super) fn check_key(key: &[u8]) -> io::Result<()> {
    if key.len() <= CLIENT_KEY_BYTES_MAX {
        return Ok(());
    }
    let start = key[..40].escape_ascii();
    Err(io::Error::other(format!(
        "the key `{start}...` has more than {CLIENT_KEY_BYTES_MAX} bytes: delete it in etcd, and compact"
    )))
}
