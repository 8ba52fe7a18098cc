//! Sites: what never heals in a run. A node may be far away, have a slow disk, or be gone for good.

use std::time::Duration;

use super::Draw;

/// The lasting conditions of one node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Site {
    /// The round trip to other nodes. Between two nodes the longer of their two counts.
    pub round_trip: Duration,
    /// How much longer each sync takes.
    pub sync: Duration,
    /// Whether the node dies when the faults end, and never returns. Its askers give up.
    pub is_doomed: bool,
}

/// What sites are drawn from. By default all nodes are near, quick, and return.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Geography {
    /// The longest round trip.
    pub round_trip_max: Duration,
    /// The longest time that is added to a sync.
    pub sync_max: Duration,
    /// The most nodes that never return.
    pub doomed_max: usize,
}

impl Geography {
    /// Nodes on several continents, on disks that take up to a second, of which `doomed_max` may never return.
    #[must_use]
    pub fn worldwide(doomed_max: usize) -> Self {
        Self { round_trip_max: Duration::from_millis(300), sync_max: Duration::from_secs(1), doomed_max }
    }

    /// Draws the sites of `node_count` nodes. The default geography draws nothing.
    pub(super) fn draw(&self, node_count: usize, draw: &mut Draw) -> Vec<Site> {
        let round_trips = drawn_times(node_count, self.round_trip_max, draw);
        let syncs = drawn_times(node_count, self.sync_max, draw);
        let sites =
            round_trips.into_iter().zip(syncs).map(|(round_trip, sync)| Site { round_trip, sync, is_doomed: false });
        let mut sites: Vec<_> = sites.collect();
        for _ in 0..self.doomed_max {
            if draw.per_mille(600) {
                sites[draw.below(node_count as u64) as usize].is_doomed = true;
            }
        }
        sites
    }
}

/// A time of at most `max` for no node, for one, for all alike, or for each one of its own.
fn drawn_times(node_count: usize, max: Duration, draw: &mut Draw) -> Vec<Duration> {
    let mut times = vec![Duration::ZERO; node_count];
    if max.is_zero() {
        return times;
    }
    let time = |draw: &mut Draw| if draw.per_mille(300) { max } else { draw.between(&(Duration::ZERO..max)) };
    match draw.below(4) {
        0 => {}
        1 => times[draw.below(node_count as u64) as usize] = time(draw),
        2 => times.fill(time(draw)),
        _ => times.fill_with(|| time(draw)),
    }
    times
}
