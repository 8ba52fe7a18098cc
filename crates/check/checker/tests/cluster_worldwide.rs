//! A whole cluster whose nodes stay far apart, on disks that stay slow, and of which a minority may never return.
//!
//! *Safety:* any minority of the disks may be lost at any moment, and no acknowledged write is lost. *Liveness:* while a majority is up and
//! can talk, every request is answered. Feature level 4, the behaviour of the previous release, refutes both.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_checker::models::Lists;
use quorate_checker::models::chain::{ListRequest, Seat as _};
use quorate_checker::models::cluster::{self, Alter, Shape};
use quorate_checker::simulate::{self, Bounds, Draw, Drift, Fault, Geography, Plan, Report, Severity, Site, simulate};
use quorate_control::swami::{self, Swami};
use quorate_model::{Feature, LEVEL_MAX, Pid, time};
use quorate_protocols::chain::{Mutant, Node};

use crate::support::simulated::{MUTANT_SEEDS_MAX, first, found, holds, seeds};

/// A write takes several syncs and round trips, and each asker has several.
fn bounds() -> Bounds {
    Bounds { answers_within: Duration::from_secs(120), check_every: 64, ..cluster::bounds() }
}

/// Like [`cluster::severity`], with clocks that differ no more than the leases of production allow for.
fn production_severity() -> Severity {
    Severity { drift_max: Drift(time::DRIFT_PER_MILLION.cast_signed() * 2 / 5), ..cluster::severity() }
}

/// A [production](Shape::production) cluster with a client at every node, whose last requests are a write and a read.
fn drawn_production(node_count: u32, draw: &mut Draw) -> Shape {
    let mut items = 1..;
    let mut append = |key| ListRequest::Append(key, items.next().expect("there are numbers enough"));
    let people = (1..=node_count).map(|node| {
        let keys: Vec<_> = (0..draw.below(5)).map(|_| draw.below(2) as u32).collect();
        let mut wishes: Vec<_> = keys
            .into_iter()
            .map(|key| if draw.per_mille(600) { append(key) } else { ListRequest::Read(key) })
            .collect();
        wishes.extend([append(0), ListRequest::Read(0)]);
        (node, wishes)
    });
    let people = people.collect();
    let stores = draw.per_mille(500);
    let hosts = (0..node_count).map(|_| cluster::drawn_host(stores, draw)).collect();
    Shape { people, stores, hosts, ..Shape::production(node_count) }
}

/// Runs clusters of `node_count` nodes, of which a minority never returns.
fn with_deaths(node_count: u32, alter: impl Fn(Shape) -> Shape + Sync, range: Range<u64>) -> Report {
    let geography = Geography::worldwide(node_count as usize / 2);
    let severity = Severity { geography, disk_losses_max: 0, ..production_severity() };
    let cast = |draw: &mut Draw| cluster::lasting_cast(&alter(drawn_production(node_count, draw)));
    simulate(cast, &seeds(range).severity(severity).bounds(bounds()))
}

/// Runs clusters of three or five nodes that lose disks, and whose nodes all return.
fn with_losses(geography: Geography, alter: impl Fn(Shape) -> Shape + Sync, range: Range<u64>) -> Report {
    let severity = Severity { geography, faults_max: 16, disk_losses_max: 6, ..production_severity() };
    let cast = |draw: &mut Draw| {
        let node_count = *draw.pick(&[3, 3, 5]);
        cluster::lasting_cast(&alter(Shape { loses: true, ..drawn_production(node_count, draw) }))
    };
    simulate(cast, &seeds(range).severity(severity).bounds(bounds()))
}

/// Disks on which a node takes so long to join again that the next one often fails meanwhile.
fn sluggish() -> Geography {
    Geography { sync_max: Duration::from_millis(300), ..Geography::default() }
}

fn breaking(node: fn(Node<Lists>) -> Node<Lists>) -> impl Fn(Shape) -> Shape + Sync {
    move |shape| Shape { alter: Alter { node, ..Alter::default() }, ..shape }
}

fn deciding(swami: fn(Swami) -> Swami) -> impl Fn(Shape) -> Shape + Sync {
    move |shape| Shape { alter: Alter { swami, ..Alter::default() }, ..shape }
}

const MUTANT_SEEDS: Range<u64> = 0..MUTANT_SEEDS_MAX;

#[test]
fn every_request_is_answered_while_a_majority_is_up_whatever_the_delays() {
    holds(&with_deaths(3, |shape| shape, first(1_500)));
    holds(&with_deaths(5, |shape| shape, first(400)));
}

/// The tail hears of an entry in its predecessor's `Hello`, and the predecessor dies for good before it has passed the entry on.
#[test]
fn a_joiner_needs_no_entry_that_died_with_the_member_that_it_replaces() {
    let report = with_deaths(3, |shape| shape, 1169..1170);
    assert!(report.failure.is_none(), "{report}");
    let awaiting = breaking(|it| it.breaking(Mutant::AwaitsPredecessorsEntries));
    assert!(found("AwaitsPredecessorsEntries", with_deaths(3, awaiting, 1169..1170)).starts_with("all is answered"));
}

#[test]
fn any_minority_of_the_disks_may_be_lost_at_any_moment() {
    for geography in [Geography::default(), sluggish(), Geography::worldwide(0)] {
        let report = with_losses(geography, |shape| shape, first(500));
        holds(&report);
        assert!(report.counts.lost_disks > report.runs / 2, "{report}");
    }
}

/// Two of five nodes are slow, and each looked quick while the other one was the joiner.
#[test]
fn two_slow_nodes_do_not_replace_each_other_for_ever() {
    let report = with_losses(Geography::worldwide(0), |shape| shape, 111..112);
    assert!(report.failure.is_none(), "{report}");
}

/// Node 3 restarts. While it joins again, node 2 pauses, and some time later the disk of node 1 is lost, where a client writes. Returns the
/// claims that these runs break.
fn after_two_pauses(level: u32) -> BTreeSet<String> {
    let millis = Duration::from_millis;
    let people = vec![(1, (1..=60).map(|item| ListRequest::Append(0, item)).collect())];
    let cast = cluster::lasting_cast(&Shape { level, people, loses: true, ..Shape::production(3) });
    let run = |step: u64| {
        let faults = vec![
            (millis(3_000), Fault::Crash { node: 2, down: millis(500), tears: false }),
            (millis(3_550), Fault::Pause { node: 1, lasts: millis(3_000) }),
            (millis(3_550 + 25 * step), Fault::LoseDisk { node: 0, down: millis(1_000) }),
        ];
        let sites = vec![Site { sync: millis(30), ..Site::default() }; 3];
        let asks_at = vec![(0..60).map(|at| millis(2_500 + 50 * at)).collect()];
        let plan = Plan { heals_at: millis(8_000), sites, faults, asks_at, ..Plan::calm(3) };
        let run = simulate::run(&cast, &plan, &bounds(), step, false);
        assert_eq!(run.counts.lost_disks, 1, "no moment is excused");
        run.failure
    };
    (0..40).filter_map(run).collect()
}

#[test]
fn the_previous_release_refutes_both_claims() {
    assert_eq!(after_two_pauses(LEVEL_MAX), BTreeSet::new());
    let broken = after_two_pauses(Feature::LeastCopies.level() - 1);
    assert!(broken.contains("what was acknowledged is on a member's disk"), "{broken:?}");
    let previous_release = |shape| Shape { level: Feature::LeastCopies.level() - 1, ..shape };
    assert!(found("liveness", with_deaths(3, previous_release, MUTANT_SEEDS)).starts_with("all is answered"));
}

/// Node 3 restarts and joins again, and loses its disk at some moment of that. The disks of the others are slow, so its admission takes long.
/// Returns the claims that these runs break.
fn after_a_joiner_loses_its_disk(level: u32, alter: impl Fn(Shape) -> Shape) -> BTreeSet<String> {
    let millis = Duration::from_millis;
    let people = vec![(1, (1..=5).map(|item| ListRequest::Append(0, item)).collect())];
    let mut cast = cluster::lasting_cast(&alter(Shape { level, people, ..Shape::production(3) }));
    cast.outline.may_lose = Some(Box::new(|_, _| true)); // the faults are written out
    let run = |step: u64| {
        let faults = vec![
            (millis(12_000), Fault::Crash { node: 2, down: millis(4_000), tears: false }),
            (millis(16_000 + 100 * step), Fault::LoseDisk { node: 2, down: millis(1) }),
        ];
        let slow = Site { sync: millis(400), ..Site::default() };
        let sites = vec![slow, slow, Site { round_trip: millis(100), ..Site::default() }];
        let plan = Plan { heals_at: millis(21_000), sites, faults, ..Plan::calm(3) };
        let run = simulate::run(&cast, &plan, &bounds(), step, false);
        assert_eq!(run.counts.lost_disks, 1, "no moment is excused");
        run.failure
    };
    (1..40).step_by(2).filter_map(run).collect()
}

#[test]
fn a_new_disk_does_not_take_over_the_join_of_a_lost_one() {
    for level in [Feature::JoinOffers.level() - 1, Feature::JoinOffers.level()] {
        assert_eq!(after_a_joiner_loses_its_disk(level, |shape| shape), BTreeSet::new(), "level {level}");
        let broken = after_a_joiner_loses_its_disk(level, breaking(|it| it.breaking(Mutant::TakesAnyJoin)));
        assert!(broken.contains("what is committed is on the disks of all members"), "level {level}: {broken:?}");
    }
}

#[test]
fn a_chain_that_goes_below_its_least_copies_is_found() {
    let near = Geography::default();
    found(
        "IgnoresLeastCopies",
        with_losses(near, deciding(|it| it.breaking(swami::Mutant::IgnoresLeastCopies)), MUTANT_SEEDS),
    );
    let vacating = deciding(|it| it.breaking(swami::Mutant::VacatesWithoutHolding));
    found("VacatesWithoutHolding", with_losses(near, vacating, MUTANT_SEEDS));
    found("CommitsWhileHeld", with_losses(near, breaking(|it| it.breaking(Mutant::CommitsWhileHeld)), MUTANT_SEEDS));
}

#[test]
fn a_rule_without_which_a_request_waits_for_ever_is_found() {
    found("KeepsDeadTail", with_deaths(3, deciding(|it| it.breaking(swami::Mutant::KeepsDeadTail)), MUTANT_SEEDS));
    found("AsksAnew", with_deaths(3, deciding(|it| it.breaking(swami::Mutant::AsksAnew)), MUTANT_SEEDS));
    found("NeedsLease", with_deaths(3, breaking(|it| it.breaking(Mutant::NeedsLease)), MUTANT_SEEDS));
}

/// How many writes the client of [`busy`] makes, and the pause between them.
const WRITES: u32 = 300;
const EVERY: Duration = Duration::from_millis(100);

/// A client writes at node `writer` of three for half a minute. Returns the longest wait for an answer, and the number of changes of the chain.
fn busy(writer: u32, sites: Vec<Site>, faults: Vec<(Duration, Fault)>, alter: Alter, seed: u64) -> (Duration, u64) {
    let people = vec![(writer, (1..=WRITES).map(|item| ListRequest::Append(0, item)).collect())];
    let shape = Shape { people, alter, ..Shape::production(3) };
    let begins = Duration::from_secs(10);
    let asks_at = vec![(0..WRITES).map(|at| begins + EVERY * at).collect()];
    let plan = Plan { heals_at: begins + EVERY * WRITES, sites, faults, asks_at, ..Plan::calm(3) };
    let prefix_len = Arc::new(AtomicU64::new(0));
    let noted = Arc::clone(&prefix_len);
    let cast = cluster::lasting_cast(&shape).finally("the changes are counted", move |view| {
        let member = view.process(Pid::chain(writer, 0)).and_then(|part| part.member());
        noted.store(member.map_or(0, |member| member.configuration().prefix_len()), Ordering::Relaxed);
        true
    });
    let bounds = Bounds { answers_within: Duration::from_secs(1_000), events_max: 5_000_000, ..bounds() };
    let run = simulate::run(&cast, &plan, &bounds, seed, false);
    assert_eq!(run.failure, None, "seed {seed}");
    (run.simulated - plan.heals_at - bounds.settles_for, prefix_len.load(Ordering::Relaxed) - 1)
}

#[test]
fn a_member_with_a_slow_disk_leaves_once_and_follows() {
    for slow in 0..3 {
        let mut sites = vec![Site::default(); 3];
        sites[slow].sync = Duration::from_secs(1);
        let writer = (slow as u32 + 1) % 3 + 1;
        for seed in first(30) {
            let (late, changes) = busy(writer, sites.clone(), Vec::new(), Alter::default(), seed);
            assert!(late < EVERY && changes == 2, "node {slow}, seed {seed}: {late:?} late, {changes} changes");
        }
        let ignoring =
            Alter { swami: |it| it.breaking(swami::Mutant::Ignores(swami::Trouble::SlowDisk)), ..Alter::default() };
        assert!(
            busy(writer, sites, Vec::new(), ignoring, 0).0 > EVERY * WRITES,
            "node {slow} delays every write if it stays"
        );
    }
}

#[test]
fn a_member_whose_disk_has_recovered_returns() {
    for (slow, seed) in (0..3).flat_map(|slow| first(30).map(move |seed| (slow, seed))) {
        let fault = Fault::SlowDisk { node: slow, factor: 300, lasts: Duration::from_secs(12) };
        let faults = vec![(Duration::from_secs(12), fault)];
        let (_, changes) = busy((slow as u32 + 1) % 3 + 1, vec![Site::default(); 3], faults, Alter::default(), seed);
        assert_eq!(changes, 3, "node {slow} leaves, joins and is admitted, with seed {seed}");
    }
}

#[test]
fn no_member_leaves_where_all_are_far_or_slow_alike() {
    let millis = Duration::from_millis;
    let (far, slow) =
        (Site { round_trip: millis(300), ..Site::default() }, Site { sync: millis(1_000), ..Site::default() });
    for sites in [[far; 3], [slow; 3], [far, Site::default(), Site::default()]] {
        for seed in first(10) {
            assert_eq!(busy(2, sites.to_vec(), Vec::new(), Alter::default(), seed).1, 0, "{sites:?}, seed {seed}");
        }
    }
}
