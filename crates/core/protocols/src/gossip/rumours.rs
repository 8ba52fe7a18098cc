//! Rumours: new facts, which members add to other messages until enough members know them.
//!
//! A rumour stops by a statistical rule: each member that hears it sends it `spread_factor` times the logarithm of the number of members.
//! With a factor of `c` times the natural logarithm, about `n^-(2c-2)` of `n` members miss it (SWIM, section 4.1), and learn of it by
//! exchanges. The rumours that were sent least often go first, so the newest ones are the fastest.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;

use quorate_model::{NodeId, Wire};

use super::fact::Fact;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
struct Rumour {
    fact: Arc<Fact>,
    wire_bytes: usize,
    sent_count: u32,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub(super) struct Rumours {
    by_node: BTreeMap<NodeId, Rumour>,
    /// How often each rumour was sent, and the member that it is about: the least often sent first.
    order: BTreeSet<(u32, NodeId)>,
}

impl Rumours {
    /// Starts to spread `fact`, instead of an older fact about the same member. Beyond `len_max`, drops the rumour that was sent most
    /// often. Exchanges will bring it.
    pub fn begin(&mut self, fact: Arc<Fact>, len_max: usize) {
        let node = fact.node;
        let wire_bytes = fact.to_bytes().len();
        if let Some(old) = self.by_node.insert(node, Rumour { fact, wire_bytes, sent_count: 0 }) {
            self.order.remove(&(old.sent_count, node));
        }
        self.order.insert((0, node));
        if self.by_node.len() > len_max
            && let Some((_, most)) = self.order.pop_last()
        {
            self.by_node.remove(&most);
        }
    }

    /// Adds rumours to `into` that fit into `bytes_left`, and counts them as sent. Facts that are in `into` already also count, and are not
    /// added again.
    pub fn pick(&mut self, mut bytes_left: usize, spread_max: u32, into: &mut Vec<Arc<Fact>>) {
        let mut picked = Vec::new();
        for &(sent_count, node) in &self.order {
            let rumour = &self.by_node[&node];
            if into.iter().all(|fact| fact.node != node) {
                if rumour.wire_bytes > bytes_left {
                    break;
                }
                bytes_left -= rumour.wire_bytes;
                into.push(Arc::clone(&rumour.fact));
            }
            picked.push((sent_count, node));
        }
        for (sent_count, node) in picked {
            self.order.remove(&(sent_count, node));
            if sent_count + 1 >= spread_max {
                self.by_node.remove(&node);
            } else if let Some(rumour) = self.by_node.get_mut(&node) {
                rumour.sent_count += 1;
                self.order.insert((rumour.sent_count, node));
            }
        }
    }

    /// Stops spreading the fact about `node`.
    pub fn end(&mut self, node: NodeId) {
        if let Some(old) = self.by_node.remove(&node) {
            self.order.remove(&(old.sent_count, node));
        }
    }

    pub fn is_spreading(&self, node: NodeId) -> bool {
        self.by_node.contains_key(&node)
    }

    pub fn len(&self) -> usize {
        self.by_node.len()
    }
}

#[cfg(test)]
mod tests {
    use super::super::fact::{Incarnation, Standing};
    use super::*;

    fn fact(node: u32) -> Arc<Fact> {
        Arc::new(Fact { node: NodeId(node), incarnation: Incarnation { epoch: 1, count: 0 }, standing: Standing::Dead })
    }

    fn pick(rumours: &mut Rumours, bytes_left: usize, spread_max: u32) -> Vec<u32> {
        let mut picked = Vec::new();
        rumours.pick(bytes_left, spread_max, &mut picked);
        picked.iter().map(|fact| fact.node.0).collect()
    }

    #[test]
    fn a_rumour_is_sent_a_number_of_times_and_then_stops() {
        let mut rumours = Rumours::default();
        rumours.begin(fact(1), 8);
        for _ in 0..3 {
            assert_eq!(pick(&mut rumours, 100, 3), [1]);
        }
        assert_eq!(pick(&mut rumours, 100, 3), [0_u32; 0]);
        assert_eq!(rumours.len(), 0);
    }

    #[test]
    fn the_rumour_that_was_sent_least_goes_first_and_the_one_that_was_sent_most_is_dropped() {
        let mut rumours = Rumours::default();
        let bytes = fact(1).to_bytes().len();
        rumours.begin(fact(1), 2);
        assert_eq!(pick(&mut rumours, bytes, 9), [1]);
        rumours.begin(fact(2), 2);
        assert_eq!(pick(&mut rumours, bytes, 9), [2], "there is room for one, and it is the news");
        assert_eq!(pick(&mut rumours, 2 * bytes, 9), [1, 2]);
        rumours.begin(fact(3), 2);
        assert_eq!(pick(&mut rumours, 9 * bytes, 9), [3, 1]);
    }

    #[test]
    fn a_fact_that_a_message_already_has_counts_as_sent_and_is_not_added_again() {
        let mut rumours = Rumours::default();
        rumours.begin(fact(1), 8);
        let mut facts = alloc::vec![fact(1)];
        rumours.pick(100, 1, &mut facts);
        assert_eq!((facts.len(), rumours.len()), (1, 0));
    }
}
