//! Locks and elections: the requests from which etcd's clients build them, as pure functions that a gateway uses.
//!
//! A client that wants a lock writes its own key, `name/hex(lease)`, once. The keys form a queue, ordered by the revision that created
//! them, and the first is the holder. Each client waits until the key right before its own is gone, so a release wakes one waiter, not all.
//!
//! | step                 | here                                                     |
//! |----------------------|----------------------------------------------------------|
//! | join the queue       | propose [`QueueRequest::join`], then [`QueueRequest::joined`]          |
//! | is it my turn?       | [`Place::ahead`] of a view: nobody, or whom to wait for  |
//! | am I still queued?   | [`Place::still_stands`]: the lease may have ended in the meantime |
//! | leave                | propose [`Place::leave`]                                 |
//! | write as the holder  | [`Place::guard`] makes the write conditional             |
//!
//! The revision that created the key is the *fence*, which grows with each holder. A write to what the lock protects has the condition
//! that the key with this fence exists. So a client that has lost the lock without noticing cannot write. An election is the same queue,
//! with a value that the leader may replace.
//!
//! A lock may be *shared*: clients that share it wait only for the last one before them that wants it exclusively. Their keys end with
//! `-shared`. To etcd's own clients, which always want a lock exclusively, these keys are like any others, so all clients keep one order.
//!
//! Source: etcd's client/v3/concurrency (key.go, mutex.go, election.go), which v3lock and v3election call.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::vec::Vec;

use bytes::Bytes;
use quorate_model::{wire_enum, wire_struct};

use super::command::{
    Compare, Comparison, Delete, KeyValue, LeaseId, Op, OpDone, Operand, Put, Range, Revision, SortOrder, SortTarget,
    Span, Txn, TxnDone,
};
use super::table::Table;
use super::view::View;

/// How the key of a client that shares a lock ends.
const SHARED: &[u8] = b"-shared";

/// How many leases the search for a deadlock follows.
const DEADLOCK_LEASES_MAX: usize = 1_000;

/// How a client wants a lock.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum Mode {
    /// For itself alone.
    #[default]
    Exclusive,
    /// Together with any number of others that share it.
    Shared,
}

/// A request to join the queue of a lock or an election.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct QueueRequest {
    queue: Bytes,
    lease: LeaseId,
    mode: Mode,
    value: Bytes,
}

/// A place in the queue.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Place {
    /// The prefix of all keys of the queue.
    pub queue: Bytes,
    /// The key at this place.
    pub key: Bytes,
    /// The revision that created the key. It orders the queue, and is the fence.
    pub created: Revision,
    /// The lease with which the key is deleted.
    pub lease: LeaseId,
}

wire_enum! { Mode, "mode of a lock", 0 => Exclusive, 1 => Shared, }

wire_struct!(Place { queue, key, created, lease });

impl QueueRequest {
    /// A request for a lock. `value` says for people who wants it.
    #[must_use]
    pub fn lock(name: &[u8], lease: LeaseId, mode: Mode, value: Bytes) -> Self {
        Self { queue: queue_of(name), lease, mode, value }
    }

    /// A request to lead an election, with this value.
    #[must_use]
    pub fn election(name: &[u8], lease: LeaseId, value: Bytes) -> Self {
        Self::lock(name, lease, Mode::Exclusive, value)
    }

    /// The key of the claim. It follows from the lease, so joining twice has the effect of joining once.
    #[must_use]
    pub fn key(&self) -> Bytes {
        let lease = format!("{:x}", self.lease.0);
        let mode = if self.mode == Mode::Shared { SHARED } else { b"" };
        [&self.queue[..], lease.as_bytes(), mode].concat().into()
    }

    /// The transaction that joins the queue.
    #[must_use]
    pub fn join(&self) -> Txn {
        let key = self.key();
        let put = Put { lease: self.lease, ..Put::new(key.clone(), self.value.clone()) };
        Txn {
            compare: alloc::vec![created(key.clone(), Revision(0))],
            success: alloc::vec![Op::Put(put)],
            failure: alloc::vec![Op::Range(Range::of(Span::Key(key)))],
        }
    }

    /// The place that [`QueueRequest::join`] got, from the answer to that transaction and the answer's revision. Also the key's
    /// value, if the key existed before. `None` when the answer does not belong to this transaction.
    #[must_use]
    pub fn joined(&self, revision: Revision, done: &TxnDone) -> Option<(Place, Option<Bytes>)> {
        let place = |created| Place { queue: self.queue.clone(), key: self.key(), created, lease: self.lease };
        if done.succeeded {
            return Some((place(revision), None));
        }
        match done.answers.first()? {
            OpDone::Range(found) => {
                let kv = found.kvs.first()?;
                Some((place(kv.create_revision), Some(kv.value.clone())))
            }
            _ => None,
        }
    }
}

impl Place {
    /// The place that a key stands for, if it belongs to a queue: its name must end with its own lease.
    #[must_use]
    pub fn of(kv: &KeyValue) -> Option<Self> {
        let end = kv.key.iter().rposition(|byte| *byte == b'/')? + 1;
        let id = kv.key[end..].strip_suffix(SHARED).unwrap_or(&kv.key[end..]);
        let is_place = kv.lease != LeaseId(0) && id == format!("{:x}", kv.lease.0).as_bytes();
        let place =
            || Self { queue: kv.key.slice(..end), key: kv.key.clone(), created: kv.create_revision, lease: kv.lease };
        is_place.then(place)
    }

    /// The name of the lock.
    #[must_use]
    pub fn name(&self) -> &[u8] {
        &self.queue[..self.queue.len() - 1]
    }

    /// How the client wants the lock, or has it.
    #[must_use]
    pub fn mode(&self) -> Mode {
        if self.key.ends_with(SHARED) { Mode::Shared } else { Mode::Exclusive }
    }

    /// Whom to wait for: the last client that joined before this one. A client that shares the lock waits only for one that wants it
    /// exclusively. `None` when it is this client's turn. Ask again when the returned key is gone: watch it from the revision after that of
    /// the view.
    #[must_use]
    pub fn ahead<T: Table>(&self, view: &View<T>) -> Option<Self> {
        let before = Revision(self.created.0.checked_sub(1).filter(|&before| before > 0)?);
        let last = |limit| {
            let last = Range {
                limit,
                sort_order: SortOrder::Descend,
                sort_target: SortTarget::Create,
                max_create_revision: before,
                keys_only: true,
                ..Range::of(Span::prefix(self.queue.clone()))
            };
            view.range(&last).expect("the present can always be read").kvs
        };
        let blocks = |kv: &KeyValue| {
            let is_alone = self.mode() == Mode::Exclusive;
            Self::of(kv).filter(|ahead| ahead.queue == self.queue && (is_alone || ahead.mode() == Mode::Exclusive))
        };
        let nearest = last(1);
        match nearest.first() {
            None => None,
            Some(kv) => blocks(kv).or_else(|| last(0).iter().find_map(blocks)),
        }
    }

    /// Whether the key is still the one that joined. Ask after the wait: `false` is what etcd calls "session is expired".
    #[must_use]
    pub fn still_stands<T: Table>(&self, view: &View<T>) -> bool {
        view.get(&self.key).is_some_and(|kv| kv.create_revision == self.created)
    }

    /// The transaction that leaves the queue, or gives the lock back, if the key is still the one that joined.
    #[must_use]
    pub fn leave(&self) -> Txn {
        self.guard(Op::Delete(Delete { span: Span::Key(self.key.clone()), prev_kv: false }))
    }

    /// The transaction that replaces the leader's value, if it still leads from this place.
    #[must_use]
    pub fn proclaim(&self, value: Bytes) -> Txn {
        self.guard(Op::Put(Put { lease: self.lease, ..Put::new(self.key.clone(), value) }))
    }

    /// The transaction that does `op` only if the key is still the one that joined. It protects against a client that lost the lock without
    /// noticing.
    #[must_use]
    pub fn guard(&self, op: Op) -> Txn {
        Txn {
            compare: alloc::vec![created(self.key.clone(), self.created)],
            success: alloc::vec![op],
            failure: Vec::new(),
        }
    }
}

/// The keys of all clients that hold a lock or wait for it, in their order.
#[must_use]
pub fn queue<T: Table>(view: &View<T>, name: &[u8]) -> Vec<KeyValue> {
    first_of(view, name, 0)
}

/// The first `limit` keys of the queue; 0 means all.
fn first_of<T: Table>(view: &View<T>, name: &[u8], limit: u64) -> Vec<KeyValue> {
    let first = Range {
        limit,
        sort_order: SortOrder::Ascend,
        sort_target: SortTarget::Create,
        ..Range::of(Span::prefix(queue_of(name)))
    };
    view.range(&first).expect("the present can always be read").kvs
}

/// The holder of a lock, or the leader of an election: the first key in the queue.
#[must_use]
pub fn holder<T: Table>(view: &View<T>, name: &[u8]) -> Option<KeyValue> {
    first_of(view, name, 1).pop()
}

/// All places in the queues whose names begin with `prefix`, sorted by key.
#[must_use]
pub fn places<T: Table>(view: &View<T>, prefix: &[u8]) -> Vec<KeyValue> {
    let keys = view.leases().into_iter().flat_map(|(lease, _)| view.lease_keys(lease));
    let begins = keys.filter(|key| key.starts_with(prefix));
    let mut places: Vec<_> = begins.filter_map(|key| view.get(&key).filter(|kv| Place::of(kv).is_some())).collect();
    places.sort_by(|a, b| a.key.cmp(&b.key));
    places
}

/// Whether the wait of `place` is part of a cycle, in which each client waits for the next one, so that none of them gets on. Returns the
/// names of the locks in the cycle, from the one that `place` waits for on.
///
/// `within` returns the leases of the locks that a client holds around a place; it does not release them before it is done with this one.
/// When several clients close a cycle at once, the last of them to join finds it.
#[must_use]
pub fn deadlock<T: Table>(
    view: &View<T>,
    place: &Place,
    within: impl Fn(&KeyValue) -> Vec<LeaseId>,
) -> Option<Vec<Bytes>> {
    // Which places each lease must get before its holder gets on.
    let mut needed_by: BTreeMap<LeaseId, Vec<Place>> = BTreeMap::new();
    let mut around = alloc::vec![place.lease];
    for kv in places(view, b"") {
        let Some(found) = Place::of(&kv) else { continue };
        let leases = within(&kv);
        if found == *place {
            around.extend(&leases);
        }
        for lease in leases.into_iter().chain([found.lease]) {
            needed_by.entry(lease).or_default().push(found.clone());
        }
    }
    // For each lease that is waited for: the lease that waits, and the name of the lock.
    let mut reached: BTreeMap<LeaseId, (Option<LeaseId>, Bytes)> = BTreeMap::new();
    let mut next = VecDeque::from([(place.clone(), None)]);
    while let Some((waits, by)) = next.pop_front() {
        let name = Bytes::copy_from_slice(waits.name());
        for ahead in all_ahead(view, &waits) {
            if around.contains(&ahead.lease) {
                let (mut names, mut by) = (alloc::vec![name], by);
                while let Some((before, name)) = by.and_then(|lease| reached.get(&lease)) {
                    names.push(name.clone());
                    by = *before;
                }
                names.reverse();
                return Some(names);
            }
            if reached.contains_key(&ahead.lease) || reached.len() >= DEADLOCK_LEASES_MAX {
                continue;
            }
            reached.insert(ahead.lease, (by, name.clone()));
            next.extend(
                needed_by.get(&ahead.lease).into_iter().flatten().map(|place| (place.clone(), Some(ahead.lease))),
            );
        }
    }
    None
}

/// All places that must be gone before it is the turn of `place`.
fn all_ahead<T: Table>(view: &View<T>, place: &Place) -> Vec<Place> {
    let queue = queue(view, place.name()).into_iter();
    let before = queue.take_while(|kv| kv.create_revision < place.created).filter_map(|kv| Place::of(&kv));
    let before = before.filter(|ahead| ahead.queue == place.queue);
    before.filter(|ahead| place.mode() == Mode::Exclusive || ahead.mode() == Mode::Exclusive).collect()
}

/// The prefix of all keys of a lock or an election.
#[must_use]
pub fn queue_of(name: &[u8]) -> Bytes {
    [name, b"/"].concat().into()
}

/// The condition that `key` was created at `revision`; at 0, that the key does not exist.
#[must_use]
pub fn created(key: Bytes, revision: Revision) -> Compare {
    let operand = Operand::Create(i64::try_from(revision.0).unwrap_or(i64::MAX));
    Compare { span: Span::Key(key), result: Comparison::Equal, operand }
}
