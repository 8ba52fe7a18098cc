//! Headroom: the share of the cluster's processors that would still be free if its largest zone failed, and the other nodes did that work.

use std::collections::BTreeMap;

use super::{KnownNodes, Standing};

impl KnownNodes {
    /// From 1 for an idle cluster to below 0 for one that would be overloaded. Nodes count as equally large.
    pub(super) fn headroom(&self) -> f64 {
        let running = self.iter().filter(|(_, entry)| matches!(entry.standing, Standing::Alive | Standing::Suspected));
        let profiles = running.filter_map(|(_, entry)| entry.profile.as_deref());
        headroom(profiles.map(|profile| (profile.zone.as_str(), profile.load_per_mille)))
    }
}

/// `nodes` has the zone and the load of each node. A cluster of one zone loses one node instead, and a single node loses nothing.
fn headroom<'a>(nodes: impl Iterator<Item = (&'a str, u16)>) -> f64 {
    let (mut count, mut load_per_mille, mut zones) = (0_u32, 0_u32, BTreeMap::<&str, u32>::new());
    for (zone, load) in nodes {
        count += 1;
        load_per_mille += u32::from(load);
        if !zone.is_empty() {
            *zones.entry(zone).or_default() += 1;
        }
    }
    let lost_count = zones.into_values().max().filter(|largest| *largest < count).unwrap_or(1);
    1.0 - f64::from(load_per_mille) / 1000.0 / f64::from(count.saturating_sub(lost_count).max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nodes_that_are_left_do_the_work_of_the_largest_zone() {
        let at_half_load = |zones: &[&str]| headroom(zones.iter().map(|zone| (*zone, 500))).to_string();
        assert_eq!(at_half_load(&[""]), "0.5");
        assert_eq!(at_half_load(&["", "", ""]), "0.25");
        assert_eq!(at_half_load(&["a", "a", "a"]), "0.25");
        assert_eq!(at_half_load(&["a", "a", "b"]), "-0.5");
        assert_eq!(at_half_load(&[]), "1");
    }
}
