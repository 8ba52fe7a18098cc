//! Checks histories in which no value is written twice. It succeeds where the plain search takes too long: after writes stalled, when
//! dozens of operations are open at once and are answered late.
//!
//! If each value has one writer, every read identifies the write that it saw, and an overwritten value never returns. That nearly fixes the
//! order, and three rules leave little to search:
//!
//! 1. No operation overwrites a value while a reader of that value is not placed yet: that reader could never be placed.
//! 2. An operation that writes nothing is placed as soon as its answer fits. The answer fits until another operation overwrites what it
//!    read, and by rule 1 that operation comes later anyway.
//! 3. An operation whose writes are never read is placed as soon as rule 1 allows. The operations between this position and a later one see
//!    no difference: the overwritten values have no readers left, and the new values are overwritten before the next read.
//!
//! The search only has to order the writes that were read, and rule 1 rejects most wrong orders at the next step. Operations touch several
//! keys atomically, so in general this is as hard as any such search (unlike for one register: Gibbons and Korach, "Testing shared
//! memories", 1997). On the histories of real clients it takes linear time.
//!
//! Rejected: ordering by the revisions in the answers. That finds a valid order at once, but refutes a bad history no sooner.

use std::collections::{BTreeMap, BTreeSet};

use super::{Spec, Timed, Verdict, check_within};

/// What an operation read and wrote, atomically, between its request and its answer.
///
/// An operation with an unknown outcome is left out if it had no effect. Otherwise it counts as returned when another one saw its effect.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Deed<K, V> {
    /// The values of keys just before the operation; `None` for a missing key.
    pub saw: Vec<(K, Option<V>)>,
    /// What keys held just after. Each value of a key is written once in a history.
    pub wrote: Vec<(K, V)>,
    /// When it was asked.
    pub invoked: u64,
    /// When it was answered, or its effect was seen.
    pub returned: u64,
}

/// Judges a history on a store that is empty at first, and gives up after `states_max` steps of the search.
///
/// # Panics
/// When two deeds write the same value to the same key.
pub fn check_differentiated_within<K: Ord, V: Ord>(deeds: &[Deed<K, V>], states_max: usize) -> Verdict {
    let (spec, calls) = numbered(deeds);
    check_within(&spec, &calls, states_max)
}

/// A key, counted from 0.
type KeyIndex = usize;
/// The number of a value of a key.
type ValueId = u32;
/// The number of all values that no operation reads.
const UNSEEN: ValueId = 0;

/// A [`Deed`] whose keys and values are replaced by numbers.
#[derive(Debug)]
struct Step {
    saw: BTreeSet<(KeyIndex, ValueId)>,
    wrote: Vec<(KeyIndex, ValueId)>,
}

/// The value of a key, and how many of its readers are not placed yet.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct KeyState {
    value_id: ValueId,
    readers_left: u32,
}

/// The specification: a key may be overwritten only when all readers of its value are placed.
struct UniqueValues {
    /// What each key holds at first.
    initial: Vec<KeyState>,
    /// How many operations read each value, by [`ValueId`].
    seen_by: Vec<u32>,
}

impl Spec for UniqueValues {
    type State = Vec<KeyState>;
    type Op = Step;
    type Ret = ();

    fn initial(&self) -> Self::State {
        self.initial.clone()
    }

    fn step(&self, state: &Self::State, op: &Step, _: Option<&()>) -> Option<Self::State> {
        if !op.saw.iter().all(|&(place, value_id)| state[place].value_id == value_id) {
            return None;
        }
        let mut after = state.clone();
        for &(place, _) in &op.saw {
            after[place].readers_left -= 1;
        }
        for &(place, value_id) in &op.wrote {
            if after[place].readers_left > 0 {
                return None; // rule 1
            }
            after[place] = KeyState { value_id, readers_left: self.seen_by[value_id as usize] };
        }
        Some(after)
    }

    /// Rules 2 and 3.
    fn is_free(&self, op: &Step) -> bool {
        op.wrote.iter().all(|(_, value_id)| *value_id == UNSEEN)
    }
}

/// Numbers the keys, and the values that were read.
fn numbered<K: Ord, V: Ord>(deeds: &[Deed<K, V>]) -> (UniqueValues, Vec<Timed<Step, ()>>) {
    let keys =
        deeds.iter().flat_map(|deed| deed.saw.iter().map(|(key, _)| key).chain(deed.wrote.iter().map(|(key, _)| key)));
    let keys: BTreeSet<&K> = keys.collect();
    let places: BTreeMap<&K, KeyIndex> = keys.into_iter().enumerate().map(|(place, key)| (key, place)).collect();

    let mut value_ids: BTreeMap<(KeyIndex, Option<&V>), ValueId> = BTreeMap::new();
    let mut seen_by = vec![0];
    let saw = deeds.iter().map(|deed| {
        let saw = deed.saw.iter().map(|(key, value)| {
            let value_id = *value_ids.entry((places[key], value.as_ref())).or_insert_with(|| {
                seen_by.push(0);
                seen_by.len() as ValueId - 1
            });
            (places[key], value_id)
        });
        // An operation that reads a key twice must see the same value, or it cannot be placed.
        let saw: BTreeSet<_> = saw.collect();
        saw.iter().for_each(|(_, value_id)| seen_by[*value_id as usize] += 1);
        saw
    });
    let saw: Vec<_> = saw.collect();

    let holds = |place, value| value_ids.get(&(place, value)).copied().unwrap_or(UNSEEN);
    let mut written = BTreeSet::new();
    let calls = deeds.iter().zip(saw).map(|(deed, saw)| {
        let wrote = deed.wrote.iter().map(|(key, value)| {
            assert!(written.insert((places[key], value)), "each value of a key is written once in the history");
            (places[key], holds(places[key], Some(value)))
        });
        let op = Step { saw, wrote: wrote.collect() };
        Timed { op, ret: Some(()), invoked: deed.invoked, returned: deed.returned }
    });
    let calls = calls.collect();
    let initial = (0..places.len()).map(|place| holds(place, None));
    let initial = initial.map(|value_id| KeyState { value_id, readers_left: seen_by[value_id as usize] }).collect();
    (UniqueValues { initial, seen_by }, calls)
}
