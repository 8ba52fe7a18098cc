//! Which keys of a hashed keyspace a store owns, while the number of shards changes and after.
//!
//! | order   | the store                                                                |
//! |---------|--------------------------------------------------------------------------|
//! | `Own`   | owns this share of the keys from here on, and refuses all others         |
//! | `Take`  | stores keys that another shard still owns                                |
//! | `Sweep` | deletes some of the keys that it stores and does not own                 |
//!
//! Clients do not see keys that a store does not own, neither in reads nor in watches. So most keys can be copied while the old shard still
//! serves them.
//!
//! Each order has the claim of the node that gives it. Claims grow, and a store refuses orders with an older claim than the newest that it
//! knows. So late orders of a node that was wrongly taken for dead do no harm.
//!
//! A store that was never told about shards owns all keys: then the nodes that ask it know which keys it has.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::num::NonZeroU32;
use core::ops::ControlFlow;

use bytes::Bytes;
use quorate_model::Wire;
use quorate_model::hash::{self, KeyHash, Shard};

use super::command::{Done, KeyValue, LeaseId, Put, Refused, Revision, Span};
use super::layout::{self, CURRENT_HEAD_BYTES, Place};
use super::lease::KEYS_AT_ONCE;
use super::mvcc::Step;
use super::record::Record;
use super::table::{Table, decoded};
use super::view::View;

/// How many keys one sweep looks at.
const SWEPT_AT_ONCE: usize = if cfg!(test) { 3 } else { 2_048 };
/// What it costs to look at a key that stays: the number of bytes that could be copied in the same time.
const LOOK_COST: usize = 64;

/// No store gets this far by itself. The bound keeps other nodes from moving a store to the end of its numbers.
const REVISION_MAX: Revision = Revision(1 << 62);

/// The keys that a store owns.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Share {
    /// None.
    Nothing,
    /// Those of a shard.
    Shard(Shard),
    /// Those keys of a shard that stay in it when there are this many shards. The other keys are being moved.
    Ceding(Shard, NonZeroU32),
}

impl Share {
    /// Whether the store owns `key`.
    #[must_use]
    pub fn has(self, key: &[u8]) -> bool {
        match self {
            Self::Nothing => false,
            Self::Shard(shard) => shard.has(key),
            Self::Ceding(shard, count) => shard.has(key) && hash::shard(key, count) == shard.index,
        }
    }

    /// Whether watchers hear of changes of `key`. They also hear of those that are being moved, since they do not know of the move.
    fn reports(self, key: &[u8]) -> bool {
        match self {
            Self::Ceding(shard, _) => shard.has(key),
            _ => self.has(key),
        }
    }
}

/// The steps of changing the number of shards.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Reshard {
    /// The store owns this share. Keys that it took from other shards have no history here, so the whole history is compacted.
    Own(Share),
    /// The store adopts these keys from another shard, and deletes others.
    Take {
        /// The revision of the other shard. This store continues after it, so that no key's revisions go back.
        after: Revision,
        /// Keys as the other shard has them.
        held: Vec<KeyValue>,
        /// Keys that the other shard deleted.
        gone: Vec<Bytes>,
        /// Operation ids that the other shard remembers. A command that was done there must not be done again here.
        ids: Vec<KnownId>,
    },
    /// The store deletes some of the keys that it stores and does not own.
    Sweep,
}

/// The entry of the table about this, which each command needs.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Owned {
    pub(super) claim: u64,
    pub(super) share: Share,
    /// Whether the store took keys from other shards since the last `Own`.
    pub(super) has_taken: bool,
    /// Keys before this one that the store does not own are deleted; `None` when the store has only keys that it owns.
    pub(super) swept: Option<Bytes>,
}

/// The entry in the table.
pub(crate) fn read<T: Table>(table: &T) -> Option<Arc<Owned>> {
    table.get(&[layout::SHARE]).map(decoded)
}

impl<T: Table> View<T> {
    /// The keys that the store owns; `None` if it was never told about shards.
    #[must_use]
    pub fn share(&self) -> Option<Share> {
        self.owned.as_ref().map(|owned| owned.share)
    }

    /// Whether the store serves all keys of one of `count` shards.
    #[must_use]
    pub fn is_shard_of(&self, count: NonZeroU32) -> bool {
        self.share().is_none_or(|share| matches!(share, Share::Shard(shard) if shard.count == count))
    }

    /// Whether another shard may own some key of `span`.
    pub(super) fn is_beside(&self, span: &Span) -> bool {
        match (self.share(), span) {
            (None, _) => false,
            (Some(share), Span::Key(key)) => !share.has(key),
            (Some(share), _) => !matches!(share, Share::Shard(_)),
        }
    }

    /// The share, if the store may have keys that it does not own.
    pub(super) fn visible_share(&self) -> Option<Share> {
        self.owned.as_ref().filter(|owned| owned.swept.is_some()).map(|owned| owned.share)
    }

    pub(super) fn reports(&self, key: &[u8]) -> bool {
        self.share().is_none_or(|share| share.reports(key))
    }

    pub(super) fn reshard(&mut self, claim: u64, step: &Reshard) -> Result<(Done, u32), Refused> {
        let owned = self.owned.as_deref();
        let is_late = owned.is_some_and(|owned| claim < owned.claim);
        let is_early = owned.is_none_or(|owned| claim > owned.claim) && !matches!(step, Reshard::Own(_));
        if is_late || is_early {
            return Err(Refused::Superseded);
        }
        let changes = match step {
            Reshard::Own(share) => {
                // A store that was never told about shards has only keys that it owns.
                let is_swept = owned.is_none_or(|owned| owned.share == *share && owned.swept.is_none());
                let has_taken = owned.is_some_and(|owned| owned.has_taken);
                // A store that cedes keys does not own any of those that it took, and others still have to copy its history.
                let is_ceding = matches!(share, Share::Ceding(..));
                if has_taken && !is_ceding {
                    self.meta.revision.0 += 1; // nothing changes at this revision
                    self.compact(self.meta.revision)?;
                }
                let has_taken = has_taken && is_ceding;
                self.own(Owned { claim, share: *share, has_taken, swept: (!is_swept).then(Bytes::new) });
                0
            }
            Reshard::Take { after, held, gone, ids } => {
                let changes = self.take(*after, held, gone)?;
                self.adopt(ids)?;
                changes
            }
            Reshard::Sweep => self.sweep_others(),
        };
        Ok((Done::Resharded { is_swept: self.visible_share().is_none() }, changes))
    }

    fn own(&mut self, owned: Owned) {
        let (at, value) = ([layout::SHARE], owned.to_bytes());
        let before = self.table.get(&at).map_or(0, |before| at.len() + before.len());
        self.meta.bytes = self.meta.bytes + (at.len() + value.len()) as u64 - before as u64;
        self.table.insert_at(&at, value);
        self.owned = Some(Arc::new(owned));
    }

    fn take(&mut self, after: Revision, held: &[KeyValue], gone: &[Bytes]) -> Result<u32, Refused> {
        let keys: BTreeSet<&Bytes> = held.iter().map(|kv| &kv.key).chain(gone).collect();
        if keys.first().is_some_and(|key| key.is_empty()) {
            return Err(Refused::EmptyKey);
        }
        if keys.len() < held.len() + gone.len() {
            return Err(Refused::DuplicateKey);
        }
        if after > REVISION_MAX || held.iter().any(|kv| kv.version > REVISION_MAX.0) {
            return Err(Refused::FutureRevision);
        }
        if keys.iter().any(|key| self.share().is_some_and(|share| share.has(key))) {
            return Err(Refused::Superseded); // this store owns them by now
        }
        if held.iter().any(|kv| kv.lease != LeaseId(0) && self.lease(kv.lease).is_none()) {
            return Err(Refused::LeaseNotFound);
        }
        if let Some(owned) = self.owned.as_deref().cloned() {
            self.own(Owned { has_taken: true, swept: Some(Bytes::new()), ..owned });
        }
        self.meta.revision = self.meta.revision.max(after);
        let mut step = Step::begin(self);
        for kv in held {
            let put = Put { key: kv.key.clone(), value: kv.value.clone(), lease: kv.lease, ..Put::default() };
            step.put_as(&put, Some((kv.create_revision, kv.version)));
        }
        for key in gone {
            step.delete(&Span::Key(key.clone()), |_, _| {});
        }
        Ok(step.finish())
    }

    fn sweep_others(&mut self) -> u32 {
        let Some(owned) = self.owned.as_deref().cloned() else { return 0 };
        let Some(from) = &owned.swept else { return 0 };
        let at = layout::concat(&[layout::CURRENT], from);
        // Deleted keys that are not buried do not count, since members may have buried different ones.
        let keys = self.present().first(&at, &[layout::CURRENT + 1], SWEPT_AT_ONCE);
        let keys: Vec<Bytes> = keys.into_iter().map(|at| at.slice(CURRENT_HEAD_BYTES..)).collect();
        let mut step = Step::begin(self);
        // A key that is being moved is kept until another store has it.
        for key in keys.iter().filter(|key| !owned.share.reports(key)) {
            step.delete(&Span::Key(key.clone()), |_, _| {});
        }
        let changes = step.finish();
        let swept = keys.last().filter(|_| keys.len() == SWEPT_AT_ONCE).map(|last| layout::concat(last, b"\0"));
        self.own(Owned { swept, ..owned });
        changes
    }
}

/// Which keys leave a shard: those that it owns, and that another one will own when there are `count` shards.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Leaving {
    /// The shard.
    pub from: Shard,
    /// How many shards there will be.
    pub count: NonZeroU32,
}

impl Leaving {
    /// The index of the shard that `key` goes to, if it leaves.
    #[must_use]
    pub fn to(self, key: &[u8]) -> Option<u32> {
        self.hash_to(KeyHash::of(key))
    }

    /// The same, given the hash of a key.
    pub(super) fn hash_to(self, key: KeyHash) -> Option<u32> {
        let to = key.shard(self.count);
        (key.shard(self.from.count) == self.from.index && to != self.from.index).then_some(to)
    }
}

/// A remembered operation id that moves to another shard.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct KnownId {
    /// The index of the shard to which its keys go.
    pub to: u32,
    /// The id.
    pub id: Bytes,
    /// What is remembered with it.
    pub memory: Bytes,
}

/// The progress of copying a shard: first its keys in their order, then what changed in the meantime.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Copied {
    /// The next key; `None` when all were copied.
    pub(super) key: Option<Bytes>,
    /// The next change, by revision and index. The revision is 0 before the first page.
    pub(super) change: (u64, u32),
    /// The number of the next operation id.
    pub(super) id: u64,
}

impl Copied {
    /// Nothing is copied yet.
    pub const NOTHING: Self = Self { key: Some(Bytes::new()), change: (0, 0), id: 0 };
}

/// A part of what leaves a shard.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Page {
    /// The revision of the shard.
    pub revision: Revision,
    /// Keys with their present versions.
    pub held: Vec<KeyValue>,
    /// Deleted keys.
    pub gone: Vec<Bytes>,
    /// Operation ids of commands about keys that leave.
    pub ids: Vec<KnownId>,
    /// The progress after this page.
    pub copied: Copied,
    /// Whether this is all there is at present.
    pub is_last: bool,
}

impl<T: Table> View<T> {
    /// The next part of what leaves the shard: about `bytes_max` bytes.
    ///
    /// # Errors
    /// When the next changes are compacted, or a range tombstone follows. Then the copy must begin anew. Also while a
    /// prepared branch has keys that the store has ceded: its commit may still change them, so ask again.
    pub fn leaving(&self, leaving: Leaving, copied: &Copied, bytes_max: usize) -> Result<Page, Refused> {
        if self.has_prepared_elsewhere() {
            return Err(Refused::Prepared);
        }
        let mut page = Page {
            revision: self.revision(),
            held: Vec::new(),
            gone: Vec::new(),
            ids: Vec::new(),
            copied: copied.clone(),
            is_last: false,
        };
        if copied.change.0 == 0 {
            page.copied.change = (self.revision().0 + 1, 0); // later changes are copied after the keys
        }
        match &copied.key {
            Some(from) => self.leaving_keys(leaving, from, bytes_max, &mut page),
            None => self.leaving_changes(leaving, bytes_max, &mut page)?,
        }
        if page.is_last {
            (page.ids, page.copied.id) = self.leaving_ids(leaving, copied.id, bytes_max);
            page.is_last = page.copied.id > self.remembered.newest;
        }
        Ok(page)
    }

    fn leaving_keys(&self, leaving: Leaving, from: &Bytes, bytes_max: usize, page: &mut Page) {
        let at = layout::concat(&[layout::CURRENT], from);
        let mut looked = 0;
        page.copied.key = None;
        let _ = self.present().visit(&at, &[layout::CURRENT + 1], &mut |at, bytes: Bytes| {
            let key = at.slice(CURRENT_HEAD_BYTES..);
            if looked >= bytes_max {
                page.copied.key = Some(key);
                return ControlFlow::Break(());
            }
            looked += LOOK_COST;
            if leaving.to(&key).is_some() {
                looked += key.len() + bytes.len();
                page.held.extend(Record::of(bytes).key_value(key));
            }
            ControlFlow::Continue(())
        });
    }

    fn leaving_changes(&self, leaving: Leaving, bytes_max: usize, page: &mut Page) -> Result<(), Refused> {
        let (revision, index) = page.copied.change;
        // All keys of a range tombstone have the same place, so a copy could not continue between two of them.
        if Revision(revision) < self.compacted() || self.range_tombstones.newest() >= Some(Revision(revision)) {
            return Err(Refused::Compacted);
        }
        let from = layout::change_head(Place { revision: Revision(revision), index });
        let (mut looked, mut seen, mut last, mut sharing) = (0, BTreeSet::new(), None, 0);
        for (at, _) in self.table.range(&from, Some(&[layout::CHANGE + 1])) {
            let (place, key) = layout::split_change(&at);
            // The keys of a lease share a place too. If they are few, the page takes them all.
            sharing = if last == Some(place) { sharing + 1 } else { 0 };
            if looked >= bytes_max && !(1..KEYS_AT_ONCE).contains(&sharing) {
                page.copied.change = (place.revision.0, place.index);
                return if last == Some(place) { Err(Refused::Compacted) } else { Ok(()) };
            }
            last = Some(place);
            looked += LOOK_COST;
            if leaving.to(&key).is_none() || !seen.insert(key.clone()) {
                continue;
            }
            match self.get(&key) {
                Some(kv) => {
                    looked += kv.key.len() + kv.value.len();
                    page.held.push(kv);
                }
                None => page.gone.push(key),
            }
        }
        (page.copied.change, page.is_last) = ((self.revision().0 + 1, 0), true);
        Ok(())
    }
}
