//! Each row of the table of troubles, and the probation.

use alloc::format;

use quorate_model::{LEVEL_MAX, Machine as _};
use quorate_protocols::chain::membership::Asked;

use super::super::patience::Patience;
use super::super::placement::PlacementCommand;
use super::super::{Addresses, Command, Founded, System};
use super::*;
use crate::settings::{Change, Key, Setting, Value};

const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// A chain of all nodes.
struct Scene {
    system: System,
    patience: Patience,
    now: Instant,
    /// The nodes that send no reports.
    silent: &'static [u32],
    invited: Option<(NodeId, Instant)>,
}

impl Scene {
    fn new(node_count: u32) -> Self {
        let addresses = |node| Addresses { peer: format!("n{node}:1"), client: format!("n{node}:2") };
        let nodes = (1..=node_count).map(|node| (NodeId(node), addresses(node))).collect();
        let founded = Founded { wanted_len: node_count, members: (1..=node_count).map(NodeId).collect() };
        let mut system = System::default();
        system.apply(0, &Command::Found { nodes, chains: [(0, founded)].into() });
        system.apply(0, &Command::Level(LEVEL_MAX));
        let patience = Patience::new(millis(2_000), millis(100));
        let mut scene = Self { system, patience, now: Instant(0), silent: &[], invited: None };
        assert_eq!(scene.unfit_after(2_000, |_, _| {}), []);
        scene
    }

    /// All nodes report for a while, each with the changes that `alter` makes to a healthy report. Returns the unfit nodes then.
    fn unfit_after(&mut self, duration_ms: u64, alter: impl Fn(u32, &mut Report)) -> Vec<(u32, Trouble)> {
        let mut unfit = BTreeMap::new();
        for _ in 0..duration_ms / 50 {
            self.now = self.now + millis(50);
            self.patience.step(self.now);
            for node in self.system.state().nodes.keys().filter(|node| !self.silent.contains(&node.0)) {
                let mut report = Report::of_pace(Asked { epoch: 1, at: self.now }, 1, Pace::default());
                alter(node.0, &mut report);
                let (asked, is_placed) = (report.asked, report.prefix_len > 0);
                self.patience.on_report(0, *node, report, self.now);
                self.patience.on_renew(0, *node, asked, is_placed, self.now);
            }
            unfit = self.patience.reports.judge(self.system.state(), 0, self.invited, Duration::ZERO, self.now);
        }
        unfit.into_iter().map(|(node, unfit)| (node.0, unfit.trouble)).collect()
    }

    fn nodes_after(&mut self, duration_ms: u64, alter: impl Fn(u32, &mut Report)) -> Vec<u32> {
        self.unfit_after(duration_ms, alter).into_iter().map(|(node, _)| node).collect()
    }
}

/// The nodes keep needing these milliseconds for a sync.
fn syncing(syncs_ms: &[u64]) -> impl Fn(u32, &mut Report) {
    |node, report| {
        let sync = millis(syncs_ms[node as usize - 1]);
        report.pace = Pace { sync, sync_sustained: Some(sync).filter(|sync| *sync >= Pace::SYNC_QUICK), ..report.pace };
    }
}

/// Each node misses these others.
fn missing(unreached: &[&[u32]]) -> impl Fn(u32, &mut Report) {
    |node, report| report.condition.reach.unreached = unreached[node as usize - 1].iter().copied().map(NodeId).collect()
}

/// The nodes are in these regions, which are 150 ms apart.
fn placed(regions: &[u32]) -> impl Fn(u32, &mut Report) {
    move |node, report| {
        let others = (1..).zip(regions).filter(|(_, region)| **region != regions[node as usize - 1]);
        report.condition.reach.far = others.map(|(other, _)| (NodeId(other), millis(150))).collect();
    }
}

#[test]
fn only_a_minority_that_is_far_slower_than_the_others_is_slow() {
    for (syncs, slow) in [
        (&[1, 1, 1_000][..], &[3][..]),
        (&[1, 1, 40], &[3]),
        (&[1, 1, 25], &[]),
        (&[10, 10, 40], &[]),
        (&[100, 100, 300], &[]),
        (&[1_000, 1_000, 1_000], &[]),
        (&[1, 1_000, 1_000], &[]),
        (&[1, 1, 1, 500, 1_000], &[4, 5]),
        (&[1_000], &[]),
    ] {
        assert_eq!(Scene::new(syncs.len() as u32).nodes_after(5_000, syncing(syncs)), slow, "{syncs:?}");
    }
}

#[test]
fn a_probation_counts_only_the_time_in_which_syncs_are_quick() {
    let mut scene = Scene::new(3);
    assert_eq!(scene.nodes_after(1_000, syncing(&[1, 1, 1_000])), [3]);
    // Some of its syncs are quick, so the node reports no sustained time.
    scene.nodes_after(10_000, |node, report| report.pace.sync = millis(if node == 3 { 300 } else { 1 }));
    assert_eq!(scene.nodes_after(2_000, syncing(&[1, 1, 1])), [3]);
    assert_eq!(scene.nodes_after(2_000, syncing(&[1, 1, 1])), []);
}

#[test]
fn a_slow_node_is_quick_again_after_a_probation_that_doubles() {
    let mut scene = Scene::new(3);
    let mut slow = |third, seconds: u64| !scene.nodes_after(seconds * 1_000, syncing(&[1, 1, third])).is_empty();
    assert!(slow(1_000, 1));
    assert!(slow(25, 60), "it is still slower than half of the limit");
    assert!(slow(1, 2));
    assert!(!slow(1, 2));
    assert!(slow(1_000, 1));
    assert!(slow(1, 5));
    assert!(!slow(1, 2));
}

#[test]
fn a_full_disk_has_the_same_probation_and_a_new_process_has_none() {
    let mut scene = Scene::new(3);
    let full = |node, report: &mut Report| report.condition.is_disk_full = node == 2;
    assert_eq!(scene.unfit_after(50, full), [(2, Trouble::FullDisk)]);
    assert_eq!(scene.nodes_after(2_500, |_, _| {}), [2]);
    assert_eq!(scene.nodes_after(1_000, |_, _| {}), []);
    assert_eq!(scene.nodes_after(50, full), [2]);
    assert_eq!(scene.nodes_after(50, |_, report| report.asked.epoch = 2), []);
}

#[test]
fn one_sync_hangs_only_where_the_others_are_quick() {
    let waiting = |waited_ms: [u64; 3]| {
        move |node: u32, report: &mut Report| {
            report.sync_waited = millis(waited_ms[node as usize - 1]);
            report.pace.sync = report.sync_waited;
        }
    };
    assert_eq!(Scene::new(3).unfit_after(50, waiting([0, 0, 250])), [(3, Trouble::HangingDisk)]);
    assert_eq!(Scene::new(3).unfit_after(50, waiting([0, 0, 150])), []);
    assert_eq!(Scene::new(3).unfit_after(50, waiting([900, 900, 1_000])), []);
    let mut busy = Scene::new(3);
    busy.unfit_after(50, |_, report| report.pace.sync = millis(400));
    assert_eq!(busy.unfit_after(50, waiting([0, 0, 600])), [], "all have just been that slow");
    assert_eq!(busy.nodes_after(50, waiting([0, 0, 900])), [3]);
}

#[test]
fn the_node_that_misses_the_others_is_blamed_and_never_its_neighbours() {
    for (unreached, blamed) in [
        (&[&[3][..], &[3], &[1, 2]][..], &[3][..]),
        (&[&[2, 3], &[1], &[1]], &[1]),
        (&[&[3], &[3], &[1]], &[3]),
        (&[&[3], &[], &[1]], &[]),           // one word against another
        (&[&[3], &[3], &[]], &[]),           // it only stood still
        (&[&[2, 3], &[1, 3], &[1, 2]], &[]), // the whole network is at fault
        (&[&[2, 4], &[1, 3, 4, 5], &[2, 4], &[1, 2, 3, 5], &[2, 4]], &[2, 4]),
        (&[&[], &[], &[], &[5], &[4]], &[]),
    ] {
        assert_eq!(Scene::new(unreached.len() as u32).nodes_after(50, missing(unreached)), blamed, "{unreached:?}");
    }
}

#[test]
fn late_answers_on_most_links_are_blamed_without_a_word_from_the_node() {
    for (late, blamed) in [
        (&[&[3][..], &[3], &[]][..], &[3][..]),
        (&[&[3], &[], &[1]], &[]),
        (&[&[5], &[5], &[5], &[], &[]], &[5]), // although node 4 would relay
        (&[&[5], &[5], &[], &[], &[1, 2]], &[]),
        (&[&[4, 5], &[4, 5], &[4], &[], &[]], &[4, 5]), // without node 4, two are most
        (&[&[2, 3], &[1, 3], &[1, 2]], &[]),            // the whole network is at fault
    ] {
        let found = Scene::new(late.len() as u32).nodes_after(50, |node, report| {
            report.condition.reach.late = late[node as usize - 1].iter().copied().map(NodeId).collect();
        });
        assert_eq!(found, blamed, "{late:?}");
    }
}

#[test]
fn an_end_of_a_broken_route_is_blamed_only_if_most_of_its_links_are_broken_and_those_of_a_majority_are_not() {
    let everyone = &[1, 2, 3, 4, 5][..];
    for (strained, blamed) in [
        (&[&[3, 4][..], &[5], &[1], &[1], &[2]][..], &[1][..]),
        (&[&[3], &[5], &[1], &[], &[2]], &[]), // node 4 will relay
        (&[everyone; 5], &[]),                 // the whole network has just recovered
        (&[&[3], &[3], &[]], &[]),             // their relay stands still
    ] {
        let found = Scene::new(strained.len() as u32).nodes_after(50, |node, report| {
            missing(&[&[2], &[1], &[], &[], &[]])(node, report);
            report.condition.reach.strained = strained[node as usize - 1].iter().copied().map(NodeId).collect();
        });
        assert_eq!(found, blamed, "{strained:?}");
    }
}

#[test]
fn the_requests_of_a_node_count_for_nothing_while_a_majority_that_reaches_a_majority_misses_it() {
    for (unreached, unheard) in [
        (&[&[3][..], &[3], &[]][..], &[3][..]),
        (&[&[3], &[], &[1]], &[]),
        (&[&[2, 3], &[1, 3], &[1, 2]], &[]),
        (&[&[2], &[1]], &[]),
        (&[&[4, 5], &[4, 5], &[4, 5], &[], &[]], &[4, 5]),
    ] {
        let mut scene = Scene::new(unreached.len() as u32);
        scene.unfit_after(50, missing(unreached));
        let nodes = (1..=unreached.len() as u32)
            .filter(|node| scene.patience.reports.is_unreached(0, NodeId(*node), scene.now));
        assert_eq!(nodes.collect::<Vec<_>>(), unheard, "{unreached:?}");
    }
    let mut scene = Scene::new(3);
    scene.unfit_after(50, missing(&[&[3, 9], &[3, 9], &[9]]));
    assert!(scene.patience.reports.is_unreached(0, NodeId(3), scene.now), "node 9 has nothing to do with the chain");
    scene.unfit_after(50, |node, report| {
        missing(&[&[3], &[3], &[]])(node, report);
        report.prefix_len = u64::from(node > 1);
    });
    assert!(
        !scene.patience.reports.is_unreached(0, NodeId(3), scene.now),
        "node 2 may be the joiner of the only member"
    );
}

/// Idle members have no recent sync, so on a busy machine any other node looks slower than they are.
#[test]
fn slow_syncs_lengthen_only_the_probation_of_a_disk() {
    let mut scene = Scene::new(3);
    assert_eq!(scene.nodes_after(50, missing(&[&[3], &[3], &[1, 2]])), [3]);
    let busy = |node, report: &mut Report| report.pace.sync = millis(if node == 3 { 100 } else { 1 });
    assert_eq!(scene.nodes_after(3_500, busy), []);
}

#[test]
fn a_node_is_distant_only_from_a_near_majority() {
    for (regions, distant) in [
        (&[1, 1, 2][..], &[3][..]),
        (&[1, 2, 3], &[]),
        (&[1, 2], &[]),
        (&[1, 2, 1, 2, 1], &[2, 4]),
        (&[1, 1, 2, 2, 3], &[]),
    ] {
        assert_eq!(Scene::new(regions.len() as u32).nodes_after(50, placed(regions)), distant, "{regions:?}");
    }
}

#[test]
fn distant_nodes_stay_if_the_operator_or_a_zone_needs_them() {
    let wait = Change::Set(Key::of_cluster(Setting::WaitForDistant), Some(Value::Switch(true)));
    for command in [Command::Settings(wait), Command::SetLeastCopies { chain: 0, copies: Some(3) }] {
        let mut scene = Scene::new(3);
        scene.system.apply(0, &command);
        assert_eq!(scene.nodes_after(50, placed(&[1, 1, 2])), [], "{command:?}");
    }
    for (zones, regions, distant) in [
        ("abc", &[1, 1, 2][..], &[3][..]),
        ("aab", &[1, 1, 2], &[3]),
        ("aabcc", &[1, 1, 1, 2, 2], &[]),
        ("abcdd", &[1, 1, 1, 2, 2], &[4, 5]),
    ] {
        let mut scene = Scene::new(regions.len() as u32);
        for (node, zone) in (1..).zip(zones.chars()) {
            scene.system.apply(0, &Command::Placement(PlacementCommand::Zone(NodeId(node), zone.into())));
        }
        assert_eq!(scene.nodes_after(50, placed(regions)), distant, "{zones}");
    }
}

#[test]
fn an_invited_joiner_without_progress_is_unfit() {
    let mut scene = Scene::new(3);
    scene.invited = Some((NodeId(3), scene.now));
    assert_eq!(scene.unfit_after(20_000, |_, _| {}), []);
    assert_eq!(scene.unfit_after(9_000, |_, report| report.progress = 7), []);
    assert_eq!(scene.unfit_after(2_000, |_, report| report.progress = 7), [(3, Trouble::NoProgress)]);
}

#[test]
fn a_distant_node_has_no_probation_when_the_operator_wants_writes_to_wait_for_it() {
    let mut scene = Scene::new(3);
    assert_eq!(scene.nodes_after(50, placed(&[1, 1, 2])), [3]);
    let wait = Change::Set(Key::of_cluster(Setting::WaitForDistant), Some(Value::Switch(true)));
    scene.system.apply(0, &Command::Settings(wait));
    assert_eq!(scene.nodes_after(50, placed(&[1, 1, 2])), []);
}

#[test]
fn a_silent_node_is_on_probation_only_when_it_is_heard_again() {
    let mut scene = Scene::new(3);
    scene.now = scene.now + millis(200);
    scene.patience.reports.on_lapsed(0, NodeId(3), millis(100), scene.now);
    assert!(
        scene.patience.reports.judge(scene.system.state(), 0, None, Duration::ZERO, scene.now).is_empty(),
        "it may be dead"
    );
    assert_eq!(scene.unfit_after(50, |_, _| {}), [(3, Trouble::Silence)]);
}

#[test]
fn only_a_silence_that_would_remove_a_member_renews_a_probation() {
    let is_on_probation_after = |pause: fn(&mut Scene)| {
        let mut scene = Scene::new(3);
        assert_eq!(scene.nodes_after(50, missing(&[&[3], &[3], &[1, 2]])), [3]);
        let mut round = || {
            pause(&mut scene);
            scene.silent = &[];
            scene.nodes_after(1_500, |_, _| {}) == [3]
        };
        [round(), round(), round(), round()][3]
    };
    assert!(is_on_probation_after(|scene| {
        scene.silent = &[3];
        scene.nodes_after(500, |_, _| {});
    }));
    assert!(!is_on_probation_after(|scene| scene.now = scene.now + millis(500)), "the swami has stood still");
    assert!(!is_on_probation_after(|scene| {
        scene.silent = &[1, 2, 3]; // the cluster is busy
        scene.nodes_after(500, |_, _| {});
    }));
    assert!(!is_on_probation_after(|scene| {
        scene.silent = &[3];
        for _ in 0..10 {
            scene.nodes_after(50, |_, _| {});
            scene.patience.on_work(0, NodeId(3), scene.now);
        }
    }));
}
