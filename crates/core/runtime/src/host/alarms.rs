//! The alarms of all processes of a node, ordered by deadline.
//!
//! Protocols postpone the same alarm with every message, so that must not cost a heap operation. Postponing an alarm only changes its
//! deadline. Its entry in the heap becomes stale and is corrected when it reaches the top of the heap. A stopped alarm leaves a stale
//! entry, too, which is removed at the top of the heap, or when most entries are stale.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use quorate_model::{AlarmChange, Instant};

use super::random::RandomSource;

/// The alarms of processes. A process is identified by its slot.
pub struct Alarms<T> {
    set: BTreeMap<(usize, T), Alarm>,
    /// For each alarm one current entry, which is never later than the deadline, and stale entries.
    heap: BinaryHeap<Reverse<(Instant, usize, T)>>,
}

struct Alarm {
    deadline: Instant,
    /// The time of its current entry in the heap.
    entry: Instant,
}

/// The heap is rebuilt when it has more entries than this, and more than twice as many as there are alarms.
const REBUILD_LEN_MIN: usize = 1024;

impl<T: Copy + Ord> Alarms<T> {
    /// No alarms.
    #[must_use]
    pub fn new() -> Self {
        Self { set: BTreeMap::new(), heap: BinaryHeap::new() }
    }

    /// Sets an alarm. Replaces the deadline if the same alarm is set already.
    pub fn set(&mut self, slot: usize, timer: T, deadline: Instant) {
        let alarm = self.set.entry((slot, timer)).or_insert(Alarm { deadline, entry: Instant(u64::MAX) });
        alarm.deadline = deadline;
        if deadline < alarm.entry {
            alarm.entry = deadline;
            self.heap.push(Reverse((deadline, slot, timer)));
            if self.heap.len() > REBUILD_LEN_MIN.max(2 * self.set.len()) {
                self.rebuild();
            }
        }
    }

    /// Stops an alarm, if it is set.
    pub fn stop(&mut self, slot: usize, timer: T) {
        self.set.remove(&(slot, timer));
    }

    /// Carries out a change that a process has ordered at `now`.
    pub(crate) fn change(&mut self, slot: usize, change: AlarmChange<T>, now: Instant, random: &mut RandomSource) {
        match change {
            AlarmChange::Set(timer, after) => self.set(slot, timer, now + random.duration(after)),
            AlarmChange::Stop(timer) => self.stop(slot, timer),
        }
    }

    /// Removes the next alarm that is due, and returns its slot, name and deadline.
    pub fn due(&mut self, now: Instant) -> Option<(usize, T, Instant)> {
        self.next_deadline().filter(|deadline| *deadline <= now)?;
        let Reverse((deadline, slot, timer)) = self.heap.pop()?;
        self.set.remove(&(slot, timer));
        Some((slot, timer, deadline))
    }

    /// The earliest deadline.
    pub fn next_deadline(&mut self) -> Option<Instant> {
        loop {
            let &Reverse((entry, slot, timer)) = self.heap.peek()?;
            // The entry is stale if the alarm was stopped, or if the alarm was set again and has another current entry.
            let alarm = self.set.get_mut(&(slot, timer)).filter(|alarm| alarm.entry == entry);
            if alarm.as_ref().is_some_and(|alarm| alarm.deadline == entry) {
                return Some(entry);
            }
            self.heap.pop();
            if let Some(alarm) = alarm {
                alarm.entry = alarm.deadline;
                self.heap.push(Reverse((alarm.deadline, slot, timer)));
            }
        }
    }

    fn rebuild(&mut self) {
        self.heap.clear();
        for (&(slot, timer), alarm) in &mut self.set {
            alarm.entry = alarm.deadline;
            self.heap.push(Reverse((alarm.deadline, slot, timer)));
        }
    }
}

impl<T: Copy + Ord> Default for Alarms<T> {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::*;

    #[test]
    fn alarms_are_due_in_the_same_order_as_in_a_plain_map() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut alarms = Alarms::new();
        let mut plain: BTreeMap<(usize, u8), Instant> = BTreeMap::new();
        let mut due_count = 0;
        for now in 0..200_000 {
            let (slot, timer) = (rng.random_range(0..3), rng.random_range(0..20_u8));
            match rng.random_range(0..4) {
                0 | 1 => {
                    let deadline = Instant(now + rng.random_range(0..100));
                    alarms.set(slot, timer, deadline);
                    plain.insert((slot, timer), deadline);
                }
                2 => {
                    alarms.stop(slot, timer);
                    plain.remove(&(slot, timer));
                }
                _ => {
                    let now = Instant(now);
                    assert_eq!(alarms.next_deadline(), plain.values().copied().min());
                    while let Some((slot, timer, deadline)) = alarms.due(now) {
                        assert_eq!(plain.remove(&(slot, timer)), Some(deadline));
                        due_count += 1;
                    }
                    assert!(plain.values().all(|&deadline| deadline > now));
                }
            }
            assert_eq!(alarms.set.len(), plain.len());
            assert!(alarms.heap.len() <= REBUILD_LEN_MIN + 2 * alarms.set.len() + 1);
        }
        assert!(due_count > 10_000, "{due_count}");
    }
}
