//! The Paxos log as production runs it, on slow links and disks: their speed decides how soon an answer comes, and never whether.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_checker::models::paxos_log::{self, LogRequest, LogRole, Shape};
use quorate_checker::models::{Lists, SIMULATED_DRIFT_PER_MILLION};
use quorate_checker::simulate::{Bounds, Draw, Fault, Geography, Plan, Severity, Simulation, Site, run};
use quorate_checker::{Cast, View, simulate};
use quorate_control::swami::{LEASE, PATIENCE_MAX};
use quorate_model::{Instant, LEVEL_MAX, Pid};
use quorate_protocols::operation::Condition;
use quorate_protocols::paxos::Ballot;
use quorate_protocols::paxos::log::{ClientBounds, Lease, LocalMessage, Mutant, Node};

use crate::support::simulated::{first, holds, seeds};

const SECOND: Duration = Duration::from_secs(1);
const FAR: Site = Site { round_trip: Duration::from_millis(300), sync: Duration::ZERO, is_doomed: false };
const SLOW: Site = Site { round_trip: Duration::ZERO, sync: SECOND, is_doomed: false };
const FAR_AND_SLOW: Site = Site { sync: SECOND, ..FAR };
const NEAR: Site = Site { round_trip: Duration::ZERO, sync: Duration::ZERO, is_doomed: false };

/// When the log has to be steady, and when a run ends.
const STEADY_AT: Duration = Duration::from_secs(8);
const ENDS_AT: Duration = Duration::from_secs(14);

/// The same log, with the leases and timeouts of production, which follow what the members measure.
fn paced(mut shape: Shape) -> Shape {
    shape.options.patience_max = Some(PATIENCE_MAX);
    let lease = Lease { drift_per_million: SIMULATED_DRIFT_PER_MILLION, ..LEASE };
    let retry_after_max = ClientBounds::default().retry_after_max;
    Shape { is_paced: true, level: LEVEL_MAX, retry_after_max, ..shape.leasing(lease) }
}

fn bounds() -> Bounds {
    Bounds { settles_for: SECOND * 20, ..Bounds::default() }
}

fn worldwide(doomed_max: usize) -> Severity {
    Severity { geography: Geography::worldwide(doomed_max), faulty_max: SECOND * 15, ..Severity::default() }
}

#[test]
fn a_log_on_slow_links_and_disks_holds_under_every_fault() {
    let make = |draw: &mut Draw| paxos_log::cast(&paced(paxos_log::drawn(draw)).marking(2));
    let bounds = Bounds { answers_within: SECOND * 120, ..bounds() };
    holds(&simulate(make, &seeds(first(600)).severity(worldwide(0)).bounds(bounds)));
}

#[test]
fn a_log_on_slow_links_and_disks_holds_when_disks_are_lost() {
    let make = |draw: &mut Draw| paxos_log::cast(&paced(paxos_log::drawn_losing(draw)).marking(2));
    let bounds = Bounds { answers_within: SECOND * 120, ..bounds() };
    let report =
        simulate(make, &seeds(first(400)).severity(Severity { disk_losses_max: 6, ..worldwide(0) }).bounds(bounds));
    holds(&report);
    assert!(report.counts.lost_disks > 0, "{report}");
}

/// A node that never returns takes its disk with it. The others go on, and the lists stay linearizable, so they lack no acknowledged write.
#[test]
fn any_majority_answers_every_request_and_has_every_acknowledged_write() {
    for node_count in [3, 5] {
        let make = |draw: &mut Draw| {
            let mut shape = paced(Shape { node_count, member_count: node_count, ..paxos_log::drawn(draw) });
            for (node, wishes) in &mut shape.people {
                *node = (*node - 1) % node_count + 1;
                wishes.retain(|wish| !matches!(wish, LogRequest::Members(_)));
                wishes.push(LogRequest::Read(0));
            }
            paxos_log::cast(&shape)
        };
        let bounds = Bounds { answers_within: SECOND * 120, ..bounds() };
        holds(&simulate(make, &seeds(first(300)).severity(worldwide(node_count as usize / 2)).bounds(bounds)));
    }
}

/// What a run showed of the lead.
#[derive(Default, Debug)]
struct Lead {
    /// The first reading of node 1's clock.
    began: Option<Instant>,
    /// Each ballot that led, and from when on.
    ballots: Vec<(Ballot, Duration)>,
    /// When each node led last.
    led_until: BTreeMap<u32, Duration>,
    /// The least that was left of the lease from [`STEADY_AT`] on.
    left_min: Option<Duration>,
}

impl Lead {
    fn note(&mut self, view: &View<'_, LogRole>) {
        let now = view.now(Pid::consensus(1, 0));
        let elapsed = now - *self.began.get_or_insert(now);
        let members = || view.processes().filter_map(|(pid, role)| Some((pid, role.node()?)));
        let leading = members().map(|(_, member)| member.status()).filter(|status| status.leads);
        let newest = leading.map(|status| status.promised).max();
        self.led_until.extend(newest.map(|ballot| (ballot.node.0, elapsed)));
        if let Some(ballot) = newest.filter(|ballot| self.ballots.last().is_none_or(|(last, _)| last < ballot)) {
            self.ballots.push((ballot, elapsed));
        }
        if (STEADY_AT..ENDS_AT).contains(&elapsed) {
            let left = members().map(|(pid, member)| member.leads_until() - view.now(pid)).max().unwrap_or_default();
            self.left_min = Some(self.left_min.map_or(left, |least| least.min(left)));
        }
    }

    /// The nodes that led, in order.
    fn leaders(&self) -> Vec<u32> {
        let mut nodes: Vec<_> = self.ballots.iter().map(|(ballot, _)| ballot.node.0).collect();
        nodes.dedup();
        nodes
    }

    fn is_steady(&self) -> bool {
        self.ballots.last().is_some_and(|(_, since)| *since < STEADY_AT)
    }
}

/// A log whose node `at` is asked to append and to read in turn.
fn asked_at(at: u32, sites: &[Site], count: u32) -> Shape {
    let wishes = (0..count).map(|item| if item % 2 == 0 { LogRequest::Append(0, item) } else { LogRequest::Read(0) });
    paced(Shape::new(sites.len() as u32, vec![(at, wishes.collect())]))
}

/// Runs a log on these sites. `asks_at` has the earliest times of the requests of each asker.
fn watched(
    cast: Cast<LogRole>,
    sites: &[Site],
    faults: Vec<(Duration, Fault)>,
    asks_at: Vec<Vec<Duration>>,
    seed: u64,
) -> (Lead, Simulation) {
    let lead = Arc::new(Mutex::new(Lead::default()));
    let noted = Arc::clone(&lead);
    let cast = cast.always("the lead is noted", move |view| {
        noted.lock().expect("nobody panics with it").note(view);
        true
    });
    let plan = Plan { heals_at: ENDS_AT, sites: sites.to_vec(), faults, asks_at, ..Plan::calm(sites.len()) };
    let simulation = run(&cast, &plan, &Bounds { check_every: 1, ..Bounds::default() }, seed, false);
    assert_eq!(simulation.failure, None, "{sites:?}, seed {seed}");
    let lead = std::mem::take(&mut *lead.lock().expect("nobody panics with it"));
    (lead, simulation)
}

/// `count` times from `from` on, `pause` apart.
fn every(pause: Duration, from: Duration, count: u32) -> Vec<Duration> {
    (0..count).map(|at| from + pause * at).collect()
}

/// The lead on these sites, while node 1 is asked once a second.
fn lead_on(sites: &[Site], alter: fn(Node<Lists>) -> Node<Lists>, seed: u64) -> Lead {
    let cast = paxos_log::cast(&asked_at(1, sites, 12).altered(alter));
    watched(cast, sites, Vec::new(), vec![every(SECOND, Duration::ZERO, 12)], seed).0
}

#[test]
fn a_leader_stays_and_always_has_two_round_trips_of_its_lease_left() {
    let (all, near) = (FAR.round_trip * 2, Duration::from_millis(50));
    for (sites, left_min) in [
        (vec![FAR; 3], all),
        (vec![FAR, NEAR, NEAR], near),
        (vec![NEAR, NEAR, FAR], near),
        (vec![SLOW; 3], near),
        (vec![FAR_AND_SLOW; 3], all),
        (vec![FAR_AND_SLOW; 5], all),
        (vec![NEAR, NEAR, FAR, FAR_AND_SLOW, FAR], all),
    ] {
        for seed in first(20) {
            let lead = lead_on(&sites, |member| member, seed);
            assert!(lead.is_steady() && lead.left_min >= Some(left_min), "{sites:?}, seed {seed}: {lead:?}");
        }
    }
}

#[test]
fn a_new_leader_that_takes_untimed_disks_for_quick_hands_over_among_slow_ones() {
    let moves = |alter, seed| lead_on(&[FAR_AND_SLOW; 3], alter, seed).leaders().len() > 1;
    assert_eq!(first(60).find(|seed| moves(|it| it, *seed)), None);
    assert!((0..20).any(|seed| moves(|it| it.breaking(Mutant::TrustsUntimed), seed)));
}

/// The run itself asserts that every read is answered.
#[test]
fn a_leader_with_the_fixed_term_has_no_lease_far_away_and_answers_reads_by_messages() {
    let lead = lead_on(&[FAR; 3], |member| member.breaking(Mutant::KeepsFixedTerm), 0);
    assert!(lead.is_steady() && lead.left_min == Some(Duration::ZERO), "{lead:?}");
}

#[test]
fn a_follower_that_stood_still_does_not_depose_the_leader() {
    let sites = [NEAR; 3];
    let pause = |at| (STEADY_AT + SECOND * at, Fault::Pause { node: at as usize, lasts: SECOND / 2 });
    for seed in first(40) {
        let cast = paxos_log::cast(&asked_at(1, &sites, 1));
        let (lead, _) = watched(cast, &sites, vec![pause(1), pause(2)], Vec::new(), seed);
        assert!(lead.is_steady() && lead.leaders() == [1], "seed {seed}: {lead:?}");
    }
}

/// Node 1 leads, and then the disks of these nodes turn slow for good, while node 2 is asked all the time.
fn slowed(nodes: &[usize], alter: fn(Node<Lists>) -> Node<Lists>, seed: u64) -> (Lead, Simulation) {
    let sites = [NEAR; 3];
    let mut shape = asked_at(1, &sites, 1).altered(alter);
    shape.people.push((2, (1..=40).map(|item| LogRequest::Append(1, item)).collect()));
    let slow = |node: &usize| (SECOND * 2, Fault::SlowDisk { node: *node, factor: 1_000, lasts: ENDS_AT });
    let asks_at = vec![Vec::new(), every(SECOND / 4, SECOND * 2, 40)];
    watched(paxos_log::cast(&shape), &sites, nodes.iter().map(slow).collect(), asks_at, seed)
}

#[test]
fn a_leader_with_a_slow_disk_hands_over_once() {
    let mut waits: Vec<_> = (0..9)
        .map(|seed| {
            let (lead, _) = slowed(&[0], |member| member, seed);
            assert!(matches!(lead.leaders()[..], [1, 2 | 3]), "seed {seed}: {lead:?}");
            lead.ballots[1].1 - SECOND * 2
        })
        .collect();
    // Here a sync takes a second on average, and a quick one now and then makes the leader wait anew.
    waits.sort_unstable();
    assert!(waits[waits.len() / 2] < SECOND * 3, "{waits:?}");
    assert_eq!(slowed(&[0], |member| member.breaking(Mutant::LeadsThoughSlow), 0).0.leaders(), [1]);
}

#[test]
fn a_slow_leader_hands_over_although_a_follower_was_slow_before() {
    let sites = [NEAR; 3];
    let slow = |node, from, lasts| (from, Fault::SlowDisk { node, factor: 1_000, lasts });
    let moves = |seed: &u64| {
        let shape = paced(Shape::new(3, vec![(1, (0..40).map(|item| LogRequest::Append(0, item)).collect())]));
        let faults = vec![slow(2, SECOND / 8, SECOND * 5), slow(0, STEADY_AT, ENDS_AT)];
        let asks_at = [every(SECOND / 4, Duration::ZERO, 20), vec![STEADY_AT; 20]].concat();
        watched(paxos_log::cast(&shape), &sites, faults, vec![asks_at], *seed).0.leaders().len() == 2
    };
    // A sync takes a second only on average, so six seconds are not always enough.
    assert!((0..9).filter(moves).count() >= 5);
}

#[test]
fn a_slow_follower_neither_moves_the_lead_nor_slows_the_others() {
    let (lead, simulation) = slowed(&[2], |member| member, 0);
    assert_eq!(lead.leaders(), [1]);
    assert!(simulation.longest_wait < Duration::from_millis(20), "{:?}", simulation.longest_wait);
}

#[test]
fn nothing_moves_when_the_majority_needs_a_slow_disk_anyway() {
    assert_eq!(slowed(&[0, 2], |member| member, 0).0.leaders(), [1]);
    assert_eq!(slowed(&[0, 1, 2], |member| member, 0).0.leaders(), [1]);
}

#[test]
fn a_leader_that_steps_aside_goes_on_serving_while_its_long_lease_runs_down() {
    let longest_wait = |alter: fn(Node<Lists>) -> Node<Lists>, seed| {
        let sites = [FAR; 3];
        let shape = paced(Shape::new(3, vec![(1, vec![LogRequest::Read(0); 20])])).altered(alter);
        let tells = [LocalMessage::StepAside.into()];
        let cast = paxos_log::cast(&shape).tells(Pid::outside(3, 7), Pid::consensus(3, 0), tells);
        let asks_at = vec![every(SECOND / 2, SECOND * 3, 20), vec![SECOND * 5]];
        let (lead, simulation) = watched(cast, &sites, Vec::new(), asks_at, seed);
        assert!(matches!(lead.leaders()[..], [3, 1 | 2]), "seed {seed}: {lead:?}");
        simulation.longest_wait
    };
    for seed in first(20) {
        let today = longest_wait(|it| it, seed);
        let broken = longest_wait(|it| it.breaking(Mutant::LeavesLongLease), seed);
        assert!(today + SECOND / 2 < broken, "seed {seed}: {today:?}, and {broken:?} without the rule");
    }
}

#[test]
fn a_leader_that_is_stopping_steps_aside_at_once_however_long_its_lease_is() {
    let (sites, told_at) = ([FAR; 3], SECOND * 5);
    for seed in first(20) {
        let stopping = Box::new(Condition { is_stopping: true, ..Condition::default() });
        let tells = [LocalMessage::Condition(stopping).into(), LocalMessage::StepAside.into()];
        let shape = paced(Shape::new(3, vec![(1, vec![LogRequest::Read(0)])]));
        let cast = paxos_log::cast(&shape).tells(Pid::outside(3, 7), Pid::consensus(3, 0), tells);
        let (lead, _) =
            watched(cast, &sites, Vec::new(), vec![vec![SECOND * 3], vec![told_at - SECOND, told_at]], seed);
        assert!(lead.led_until[&3] < told_at + Duration::from_millis(10), "seed {seed}: {lead:?}");
    }
}

#[test]
fn a_leader_that_is_told_to_step_aside_is_followed_as_soon_as_its_lease_has_ended() {
    let sites = [NEAR; 3];
    let tells = [LocalMessage::StepAside.into()];
    let cast = paxos_log::cast(&asked_at(1, &sites, 1)).tells(Pid::outside(1, 7), Pid::consensus(1, 0), tells);
    let (lead, _) = watched(cast, &sites, Vec::new(), vec![Vec::new(), vec![SECOND / 2]], 0);
    assert!(matches!(lead.leaders()[..], [1, 2 | 3]) && lead.ballots[1].1 < Duration::from_millis(700), "{lead:?}");
}
