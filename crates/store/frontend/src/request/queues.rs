//! A page of the queues of locks. It is bounded in bytes, since it travels between nodes in one message.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_kv::KeyValue;
use quorate_kv::lock::Place;
use quorate_model::wire_struct;

/// A page ends when it has this many bytes, and so does each queue in it.
const BYTES_MAX: usize = 1 << 20;
/// What a place counts besides its key and its value.
const PLACE_BYTES: usize = 64;

/// Some locks, in the order of their names.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LockQueues {
    /// The locks.
    pub queues: Vec<LockQueue>,
    /// Whether further locks follow the last one.
    pub more: bool,
}

/// The clients that hold one lock or wait for it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LockQueue {
    /// The name of the lock.
    pub name: Bytes,
    /// The keys of the first clients, in their order.
    pub places: Vec<KeyValue>,
    /// How many further clients there are.
    pub omitted: u64,
}

wire_struct!(LockQueues { queues, more });
wire_struct!(LockQueue { name, places, omitted });

impl LockQueues {
    /// The page of at most `len_max` locks from the name `from` on that have these places.
    pub(crate) fn of(places: Vec<KeyValue>, from: &[u8], len_max: u32) -> Self {
        let queues = by_lock(places, from).into_iter().map(|(name, places)| LockQueue::of(name, places));
        Self::first(queues, len_max)
    }

    /// Merges the pages of keyspaces. The result ends where the first of them ends, since the later locks of that keyspace are unknown.
    pub(crate) fn merge(pages: Vec<Self>, len_max: u32) -> Self {
        let unfinished = pages.iter().filter(|page| page.more);
        let end = unfinished.filter_map(|page| page.queues.last()).map(|last| last.name.clone()).min();
        let mut queues: Vec<_> = pages.into_iter().flat_map(|page| page.queues).collect();
        queues.retain(|queue| end.as_ref().is_none_or(|end| queue.name <= *end));
        // The default keyspace answers first, and may have a lock that a later keyspace with its prefix hides.
        queues.reverse();
        queues.sort_by(|one, other| one.name.cmp(&other.name));
        queues.dedup_by(|one, other| one.name == other.name);
        let page = Self::first(queues, len_max);
        Self { more: page.more || end.is_some(), ..page }
    }

    fn first(queues: impl IntoIterator<Item = LockQueue>, len_max: u32) -> Self {
        let (mut page, mut bytes) = (Self::default(), 0);
        for queue in queues {
            page.more = page.queues.len() >= len_max as usize || bytes >= BYTES_MAX;
            if page.more {
                break;
            }
            bytes += queue.bytes();
            page.queues.push(queue);
        }
        page
    }
}

impl LockQueue {
    fn of(name: Bytes, mut places: Vec<KeyValue>) -> Self {
        places.sort_by_key(|kv| kv.create_revision);
        let mut bytes = 0;
        let fits = |kv: &&KeyValue| {
            let has_room = bytes < BYTES_MAX;
            bytes += bytes_of(kv);
            has_room
        };
        let len = places.iter().take_while(fits).count();
        let omitted = (places.len() - len) as u64;
        places.truncate(len);
        Self { name, places, omitted }
    }

    /// About how long it is in a message.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.name.len() + self.places.iter().map(bytes_of).sum::<usize>()
    }
}

/// The places of each lock from the name `from` on.
pub(crate) fn by_lock(places: Vec<KeyValue>, from: &[u8]) -> BTreeMap<Bytes, Vec<KeyValue>> {
    let mut queues: BTreeMap<Bytes, Vec<KeyValue>> = BTreeMap::new();
    for kv in places {
        if let Some(place) = Place::of(&kv).filter(|place| place.name() >= from) {
            queues.entry(Bytes::copy_from_slice(place.name())).or_default().push(kv);
        }
    }
    queues
}

fn bytes_of(kv: &KeyValue) -> usize {
    PLACE_BYTES + kv.key.len() + kv.value.len()
}
