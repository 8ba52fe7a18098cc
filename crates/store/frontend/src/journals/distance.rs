//! Notices that the round trip to another node has grown greatly and lastingly, and that this is over.
//!
//! The measure is the quickest round trip that this node has seen to that one, so nodes that were always far apart are not slow. A slow
//! network adds about the same time to each round trip, while a busy machine delays some much and others little. So all recent round trips
//! must be long, and most of them alike. A long round trip is followed by more to the same node, so that the number of nodes does not delay
//! the verdict.
//!
//! Rejected: the round trips of leases. They lead to the node that decides on members, and a slow network may change which node that is.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_events::{Kind, Notice};
use quorate_model::NodeId;

/// How many round trips are judged together.
const RECENT_LEN: usize = 5;
/// A round trip is long if it takes twice the usual time and this much more.
const GROWTH_MIN: Duration = Duration::from_millis(80);

/// The round trips to one node.
#[derive(Default)]
pub(super) struct Distance {
    /// The quickest of all.
    usual: Option<Duration>,
    recent: VecDeque<Duration>,
    is_slow: bool,
    /// How many round trips this node has had since its turn began.
    turn_len: usize,
}

/// What is new about the round trips to a node.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Change {
    Slow { median: Duration, usual: Duration },
    Recovered { median: Duration },
}

impl Distance {
    /// The node has not answered, which says nothing about its distance.
    pub fn on_silence(&mut self) {
        self.recent.clear();
    }

    /// Whether the next round trip should lead to this node again, since its way may have become slow. Call it once after each.
    pub fn keeps_turn(&mut self) -> bool {
        self.turn_len += 1;
        let is_long = self.recent.back().zip(self.usual).is_some_and(|(last, usual)| *last >= 2 * usual + GROWTH_MIN);
        let keeps = is_long && !self.is_slow && self.turn_len < RECENT_LEN;
        if !keeps {
            self.turn_len = 0;
        }
        keeps
    }

    pub fn on_round_trip(&mut self, took: Duration) -> Option<Change> {
        let usual = self.usual.map_or(took, |usual| usual.min(took));
        self.usual = Some(usual);
        self.recent.push_back(took);
        if self.recent.len() < RECENT_LEN {
            return None;
        }
        let mut sorted: Vec<_> = self.recent.iter().copied().collect();
        sorted.sort_unstable();
        self.recent.pop_front();
        let (quickest, median) = (sorted[0], sorted[RECENT_LEN / 2]);
        let growth = usual + GROWTH_MIN;
        let is_steady = median <= quickest + quickest / 4;
        if !self.is_slow && quickest >= usual + growth && is_steady {
            self.is_slow = true;
            Some(Change::Slow { median, usual })
        } else if self.is_slow && median < usual + growth / 2 {
            self.is_slow = false;
            Some(Change::Recovered { median })
        } else {
            None
        }
    }
}

impl Change {
    pub fn notice(self, NodeId(me): NodeId, NodeId(node): NodeId) -> Notice {
        let way = format!("the way from node {me} to node {node} and back");
        let notice = match self {
            Self::Slow { median, usual } => {
                let (median_ms, usual_ms) = (median.as_millis(), usual.as_millis().max(1));
                let reason = format!(
                    "it takes {median_ms} ms instead of {usual_ms} ms, so the network is slow, or one of the two is overloaded"
                );
                Notice::new(Kind::NetworkSlow, format!("{way} is slow")).because(reason)
            }
            Self::Recovered { median } => {
                let reason = format!("it takes {} ms", median.as_millis().max(1));
                Notice::new(Kind::NetworkRecovered, format!("{way} is quick again")).because(reason)
            }
        };
        notice.node(node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changes(round_trips_ms: &[u64]) -> Vec<Change> {
        let mut distance = Distance::default();
        round_trips_ms.iter().filter_map(|ms| distance.on_round_trip(Duration::from_millis(*ms))).collect()
    }

    #[test]
    fn a_lasting_delay_is_told_once_and_ends_only_well_below_its_limit() {
        let millis = Duration::from_millis;
        let round_trips_ms = [1, 401, 402, 403, 404, 405, 406, 70, 70, 70, 90, 90, 90, 90, 90, 2, 2, 2, 2];
        let slow = Change::Slow { median: millis(403), usual: millis(1) };
        assert_eq!(changes(&round_trips_ms), [slow, Change::Recovered { median: millis(2) }]);
    }

    #[test]
    fn a_node_keeps_its_turn_until_a_long_round_trip_is_judged() {
        let kept = |round_trips_ms: &[u64]| {
            let mut distance = Distance::default();
            let turns = round_trips_ms.iter().map(|ms| {
                distance.on_round_trip(Duration::from_millis(*ms));
                if distance.keeps_turn() { '+' } else { '.' }
            });
            turns.collect::<String>()
        };
        assert_eq!(kept(&[1, 400, 400, 400, 400, 400, 400]), ".++++..", "a slow way needs no more evidence");
        assert_eq!(kept(&[1, 400, 1, 1]), ".+..", "one quick round trip ends the doubt");
        assert_eq!(kept(&[1, 90, 400, 150, 700, 220, 95]), ".++++.+", "a busy node leaves turns to the others");
    }

    #[test]
    fn a_distant_node_a_short_delay_and_a_busy_machine_are_no_event() {
        assert_eq!(changes(&[900, 300, 310, 305, 400, 410, 400, 405, 400]), []);
        assert_eq!(changes(&[1, 400, 400, 400, 400, 1, 400]), []);
        assert_eq!(changes(&[1, 90, 400, 150, 700, 220, 95, 310, 180]), []);
    }
}
