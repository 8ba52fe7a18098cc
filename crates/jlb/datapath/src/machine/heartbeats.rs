//! Trackers watch each other, since new flows of a dead tracker wait until it has left the fleet. Gossip would take seconds.
//!
//! Silence is counted in the watcher's own beats, so a watcher that was paused itself suspects nobody. Neither does one that hears
//! nobody at all. A suspect loses only its role as a tracker, so a wrong suspicion costs only a recall.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_fleet_catalog::address::Addresses;
use quorate_fleet_catalog::stored::Suspect;
use quorate_model::NodeId;
use quorate_protocols::gossip::Roles;
use quorate_protocols::jlb::Fleet;

/// The time between two heartbeats.
pub(crate) const BEAT: Duration = Duration::from_millis(20);
/// After how many beats without an answer a tracker is suspected, again and again.
pub(crate) const SILENT_BEATS: u32 = 6;

/// How many more beats a tracker gets when it is new, since it may not have heard of the fleet yet.
const GRACE_BEATS: u32 = 25;

/// The other trackers.
#[derive(Default)]
pub(super) struct Heartbeats {
    /// The epoch of each, and the beats that it has left.
    trackers: BTreeMap<NodeId, (u64, u32)>,
    /// For how many beats no machine has been heard.
    deaf_beats: u32,
}

impl Heartbeats {
    pub fn on_fleet(&mut self, me: NodeId, fleet: &Fleet) {
        let others = fleet.trackers().iter().filter(|node| **node != me && fleet.trackers().contains(&me));
        let epochs = others.filter_map(|node| Some((*node, fleet.epoch_of(*node, Roles::TRACKER)?)));
        let known = |node, epoch| self.trackers.get(&node).copied().filter(|(own, _)| *own == epoch);
        self.trackers =
            epochs.map(|(node, epoch)| (node, known(node, epoch).unwrap_or((epoch, GRACE_BEATS)))).collect();
    }

    pub fn on_heard(&mut self, from: NodeId) {
        self.deaf_beats = 0;
        self.trackers.entry(from).and_modify(|(_, left)| *left = SILENT_BEATS.max(*left));
    }

    /// The trackers to send a heartbeat to, each with the suspicion that is due.
    pub fn beat(&mut self, addresses: &Addresses) -> Vec<(NodeId, Option<Suspect>)> {
        self.deaf_beats = self.deaf_beats.saturating_add(1);
        let hears = self.deaf_beats < SILENT_BEATS / 2;
        let next = |(node, (epoch, left)): (&NodeId, &mut (u64, u32))| {
            *left = left.saturating_sub(1);
            let suspect = Suspect { address: addresses.of(*node), epoch: *epoch, roles: Roles::TRACKER };
            let suspect = (hears && *left == 0).then_some(suspect);
            suspect.inspect(|_| *left = SILENT_BEATS);
            (*node, suspect)
        };
        self.trackers.iter_mut().map(next).collect()
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocols::jlb::FleetMachine;

    use super::*;

    #[test]
    fn only_a_tracker_that_hears_somebody_suspects_the_silent() {
        let tracker = FleetMachine { epoch: 1, roles: Roles::TRACKER, ..FleetMachine::default() };
        let mut heartbeats = Heartbeats::default();
        heartbeats.on_fleet(NodeId(1), &Fleet::new(1, [1, 2, 3].map(|node| (NodeId(node), tracker.clone())).into()));
        assert!((0..100).flat_map(|_| heartbeats.beat(&Addresses::default())).all(|(_, suspect)| suspect.is_none()));
        heartbeats.on_heard(NodeId(2));
        let suspected =
            heartbeats.beat(&Addresses::default()).into_iter().filter_map(|(node, suspect)| suspect.map(|_| node));
        assert_eq!(Vec::from_iter(suspected), [NodeId(3)]);
    }
}
