//! The newest events of all nodes, within a bound.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::{Cursor, Event};

/// How many events a node keeps, of all nodes together.
pub const EVENTS_LEN_MAX: usize = 10_000;

/// The events of each node, in the order of their numbers.
#[derive(Default)]
pub(crate) struct Recent {
    by_node: BTreeMap<u32, VecDeque<Arc<Event>>>,
    len: usize,
}

impl Recent {
    /// Adds an event, unless it or a later one of its node was added before. Returns whether it is new.
    pub fn add(&mut self, event: Event) -> bool {
        if event.number <= self.last_of(event.by).map_or(0, |last| last.number) {
            return false;
        }
        self.by_node.entry(event.by).or_default().push_back(Arc::new(event.clipped()));
        self.len += 1;
        if self.len > EVENTS_LEN_MAX {
            self.evict();
        }
        true
    }

    /// Forgets the oldest event of the node that has the most, so that a node in trouble does not displace what others say about it.
    fn evict(&mut self) {
        let longest = self.by_node.iter_mut().max_by_key(|(_, events)| events.len());
        let (&node, events) = longest.expect("some node has the events that are too many");
        events.pop_front();
        self.len -= 1;
        if events.is_empty() {
            self.by_node.remove(&node);
        }
    }

    /// The newest event of a node.
    pub fn last_of(&self, node: u32) -> Option<&Event> {
        self.by_node.get(&node)?.back().map(Arc::as_ref)
    }

    /// The cursor after all events.
    pub fn end(&self) -> Cursor {
        let mut cursor = Cursor::default();
        self.by_node.values().filter_map(VecDeque::back).for_each(|last| cursor.pass(last));
        cursor
    }

    /// The events after a cursor, node by node.
    pub fn after(&self, cursor: &Cursor) -> Vec<Arc<Event>> {
        let mut later = Vec::new();
        for (node, events) in &self.by_node {
            let first = events.partition_point(|event| event.number <= cursor.last_of(*node));
            later.extend(events.range(first..).cloned());
        }
        later
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Kind, Notice};

    fn event(by: u32, number: u64) -> Event {
        Notice::new(Kind::NodePaused, "paused").into_event(by, number, 0)
    }

    #[test]
    fn a_node_with_very_many_events_displaces_only_its_own() {
        let mut recent = Recent::default();
        assert!(recent.add(event(1, 5)));
        (1..=3 * EVENTS_LEN_MAX as u64).for_each(|number| assert!(recent.add(event(2, number))));
        let kept = recent.after(&Cursor::default());
        assert_eq!((kept.len(), kept[0].by, kept[1].number), (EVENTS_LEN_MAX, 1, 2 * EVENTS_LEN_MAX as u64 + 2));
        assert!(!recent.add(event(2, 7)), "what was forgotten does not come back from another node");
    }

    #[test]
    fn very_many_nodes_do_not_pass_the_bound() {
        let mut recent = Recent::default();
        (0..EVENTS_LEN_MAX as u32 + 100).for_each(|node| assert!(recent.add(event(node, 1))));
        assert_eq!((recent.len, recent.by_node.len()), (EVENTS_LEN_MAX, EVENTS_LEN_MAX));
    }
}
