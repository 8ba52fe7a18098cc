//! JLB: a flow stays at one host under every single and double fault, each rule is needed for that, and large fleets keep their flows.

use std::time::Duration;

use expect_test::expect;
use quorate_checker::models::jlb::{
    self, Amended, Crowd, Message, Proof, Shape, amended, cast, crowd, drawn, mortals, stranded,
};
use quorate_checker::simulate::{Bounds, Draw};
use quorate_checker::{Alarms, Faults, Seeds, simulate};
use quorate_model::{NodeId, Service};
use quorate_protocols::gossip::Roles;
use quorate_protocols::jlb::{Mutant, Stage, pid};

use crate::support::explored::{self, holds, refuted};
use crate::support::scenario::check_file;
use crate::support::simulated::{self, MUTANT_SEEDS_MAX, first, found};

const TRACKER: Roles = Roles::TRACKER;
const HOST: Roles = Roles::HOST_AGENT;

/// Packets reach both ingresses.
fn two() -> Shape {
    Shape::default()
}

/// A packet reaches one ingress, which asks again until it gives up.
fn one() -> Shape {
    Shape { second: None, ..two() }
}

/// For explorations in which few alarms ring, so that state is not freed.
fn safety(shape: Shape) -> Shape {
    Shape { frees: false, ..shape }
}

/// A crash takes a process or its machine, which returns or not.
fn faults() -> Faults {
    explored::faults().slow_disk(false).crash_only(mortals())
}

/// So many alarms ring, each at any time.
fn alarms(count: u16) -> Faults {
    faults().alarms(Alarms::AnyTime).alarms_max(count)
}

fn seeds(range: std::ops::Range<u64>) -> Seeds {
    simulated::seeds(range).severity(jlb::severity()).bounds(jlb::bounds())
}

#[test]
fn without_faults_a_flow_gets_one_host_and_leaves_no_state() {
    holds(&cast(&two()), faults(), expect!["holds: 902 states, 1445 transitions, depth 32"]);
    holds(&cast(&Shape { limit: 0, ..two() }), faults(), expect!["holds: 956 states, 1457 transitions, depth 40"]);
    let closing = Shape { second: Some(Stage::Continues), closes: true, ..two() };
    holds(&cast(&closing), faults(), expect!["holds: 400 states, 825 transitions, depth 23"]);
}

#[test]
fn a_flow_stays_at_one_host_under_every_single_fault() {
    holds(&cast(&two()), faults().losses(1), expect!["holds: 12484 states, 21581 transitions, depth 38"]);
    holds(&cast(&two()), faults().copies(1), expect!["holds: 9294 states, 17874 transitions, depth 38"]);
    holds(&cast(&two()), faults().crashes(1), expect!["holds: 365690 states, 831678 transitions, depth 56"]);
    holds(&cast(&safety(two())), alarms(1), expect!["holds: 6125 states, 15638 transitions, depth 22"]);
    holds(
        &cast(&Shape { evicts: &[TRACKER], ..one() }),
        faults(),
        expect!["holds: 8324 states, 21869 transitions, depth 34"],
    );
    #[cfg(feature = "proofs")]
    holds(
        &cast(&Shape { evicts: &[TRACKER], ..safety(two()) }),
        alarms(0),
        expect!["holds: 366620 states, 1275270 transitions, depth 34"],
    );
}

#[test]
fn a_flow_stays_at_one_host_under_every_double_fault() {
    holds(&cast(&two()), faults().losses(2), expect!["holds: 87436 states, 167528 transitions, depth 44"]);
    holds(&cast(&two()), faults().copies(2), expect!["holds: 57350 states, 149108 transitions, depth 43"]);
    holds(&cast(&two()), faults().losses(1).copies(1), expect!["holds: 95756 states, 189760 transitions, depth 44"]);
    holds(&cast(&safety(two())), alarms(2), expect!["holds: 142019 states, 485110 transitions, depth 27"]);
    holds(&cast(&one()), faults().crashes(1).copies(1), expect!["holds: 186200 states, 496339 transitions, depth 40"]);
    holds(&cast(&safety(one())), alarms(1).crashes(1), expect!["holds: 97712 states, 286271 transitions, depth 29"]);
    holds(
        &cast(&safety(one())),
        alarms(0).crashes(1).losses(1),
        expect!["holds: 12956 states, 31916 transitions, depth 20"],
    );
}

#[cfg(feature = "proofs")]
#[test]
fn a_flow_stays_at_one_host_when_a_crash_meets_another_fault() {
    let trackers = mortals().into_iter().filter(|pid| pid.service == Service::Tracker);
    holds(
        &cast(&safety(one())),
        alarms(0).crashes(2),
        expect!["holds: 5923981 states, 22473486 transitions, depth 32"],
    );
    holds(
        &cast(&safety(two())),
        alarms(0).crashes(1).losses(1),
        expect!["holds: 362051 states, 1207977 transitions, depth 30"],
    );
    holds(
        &cast(&safety(two())),
        alarms(0).crashes(1).copies(1),
        expect!["holds: 3412878 states, 12190794 transitions, depth 38"],
    );
    holds(
        &cast(&safety(two())),
        alarms(0).crashes(2).crash_only(trackers),
        expect!["holds: 4784297 states, 19542368 transitions, depth 42"],
    );
}

#[cfg(feature = "proofs")]
#[test]
fn a_flow_stays_at_one_host_when_a_false_suspicion_meets_another_fault() {
    let (impatient, evicting) = (cast(&safety(two())), cast(&Shape { evicts: &[TRACKER], ..safety(one()) }));
    holds(&impatient, alarms(1).losses(1), expect!["holds: 15402 states, 48395 transitions, depth 22"]);
    holds(&impatient, alarms(1).copies(1), expect!["holds: 169010 states, 568326 transitions, depth 27"]);
    holds(&evicting, alarms(0).losses(1), expect!["holds: 21994 states, 73015 transitions, depth 24"]);
    holds(&evicting, alarms(0).copies(1), expect!["holds: 195021 states, 710492 transitions, depth 31"]);
    holds(&evicting, alarms(1), expect!["holds: 206838 states, 747329 transitions, depth 33"]);
    holds(&evicting, alarms(0).crashes(1), expect!["holds: 8298272 states, 34903457 transitions, depth 36"]);
}

#[test]
fn a_host_that_was_taken_for_dead_gets_back_the_flow_that_no_other_has() {
    let evicting = Shape { evicts: &[HOST], ..one() };
    holds(&cast(&evicting), faults(), expect!["holds: 27010 states, 71802 transitions, depth 40"]);
    holds(&cast(&safety(evicting)), alarms(0).losses(1), expect!["holds: 56566 states, 225030 transitions, depth 29"]);
    #[cfg(feature = "proofs")]
    {
        holds(
            &cast(&Shape { evicts: &[HOST], ..safety(two()) }),
            alarms(0),
            expect!["holds: 1318444 states, 5277992 transitions, depth 40"],
        );
        holds(
            &cast(&safety(evicting)),
            alarms(0).copies(1),
            expect!["holds: 596914 states, 2453905 transitions, depth 35"],
        );
        holds(&cast(&safety(evicting)), alarms(1), expect!["holds: 525058 states, 2127450 transitions, depth 37"]);
        holds(
            &cast(&safety(evicting)),
            alarms(0).crashes(1),
            expect!["holds: 18301168 states, 85041619 transitions, depth 41"],
        );
    }
}

#[cfg(feature = "proofs")]
#[test]
fn a_flow_stays_at_one_host_when_two_machines_are_taken_for_dead() {
    let evicting = |evicts| cast(&Shape { evicts, ..safety(one()) });
    holds(&evicting(&[TRACKER, TRACKER]), alarms(0), expect!["holds: 5560849 states, 28495055 transitions, depth 40"]);
    holds(&evicting(&[TRACKER, HOST]), alarms(0), expect!["holds: 18110189 states, 92527728 transitions, depth 42"]);
    holds(&evicting(&[HOST, TRACKER]), alarms(0), expect!["holds: 13268563 states, 72549761 transitions, depth 47"]);
}

#[test]
fn each_rule_is_needed() {
    macro_rules! broken {
        ($mutant:ident, $shape:expr) => {
            &cast(&Shape { alter: |options| options.breaking(Mutant::$mutant), ..$shape })
        };
    }
    let (evicting, closing) = (Shape { evicts: &[TRACKER], ..safety(two()) }, Shape { closes: true, ..safety(two()) });
    refuted(
        broken!(SkipsRecall, safety(two())),
        alarms(0).crashes(1),
        expect!["refuted in 12 steps: an informed tracker knows the host of each of its flows"],
    );
    refuted(
        broken!(KeepsReservations, evicting),
        alarms(0),
        expect!["refuted in 15 steps: an informed tracker knows the host of each of its flows"],
    );
    refuted(
        broken!(AcceptsOldOffers, evicting),
        alarms(0),
        expect!["refuted in 15 steps: an informed tracker knows the host of each of its flows"],
    );
    refuted(
        broken!(IgnoresRevision, evicting),
        alarms(0),
        expect!["refuted in 15 steps: an informed tracker knows the host of each of its flows"],
    );
    refuted(
        broken!(AcceptsTwice, closing),
        alarms(0).copies(2),
        expect!["refuted in 12 steps: an informed tracker knows the host of each of its flows"],
    );
    refuted(
        broken!(OpensAnything, closing),
        alarms(0),
        expect!["refuted in 15 steps: an informed tracker knows the host of each of its flows"],
    );
    refuted(
        broken!(KeepsFlows, Shape { evicts: &[HOST], ..safety(two()) }),
        alarms(0),
        expect!["refuted in 16 steps: an informed tracker knows the host of each of its flows"],
    );
    // Only a host that restarts asks to join without having heard of its removal.
    refuted(
        broken!(JoinsUnheard, Shape { evicts: &[HOST], ..safety(one()) }),
        alarms(0).crashes(1).crash_only([pid(Service::HostAgent, NodeId(301))]),
        expect!["refuted in 14 steps: an informed tracker knows the host of each of its flows"],
    );
    refuted(
        broken!(NoHopLimit, Shape { limit: 0, ..two() }),
        faults(),
        expect!["refuted in 9 steps: every chain of rejections ends"],
    );
    refuted(
        broken!(NeverAudits, two()),
        faults().losses(1),
        expect!["refuted in 17 steps: closing a flow frees its state"],
    );
}

#[test]
fn under_every_fault_a_connection_breaks_only_with_its_host() {
    simulated::holds(&simulate(|draw: &mut Draw| crowd(&drawn(draw), draw), &seeds(first(3_000))));
    let broken =
        |draw: &mut Draw| crowd(&Crowd { alter: |options| options.breaking(Mutant::SkipsRecall), ..drawn(draw) }, draw);
    found("SkipsRecall", simulate(broken, &seeds(0..100)));
    let broken = |draw: &mut Draw| {
        crowd(&Crowd { alter: |options| options.breaking(Mutant::PlacesEarlyClaims), ..drawn(draw) }, draw)
    };
    found("PlacesEarlyClaims", simulate(broken, &seeds(0..MUTANT_SEEDS_MAX)));
}

/// The deputy (101), the trackers, or the first host may restart from its disk.
fn restarts(nodes: &[u32]) -> Faults {
    alarms(0).crashes(1).crash_only(mortals().into_iter().filter(|pid| nodes.contains(&pid.node.0)))
}

fn touched(proof: Proof) -> Amended {
    Amended { touch: Some(proof), alter: |options| options }
}

#[test]
fn a_flow_stays_at_one_host_while_the_deputy_and_the_control_log_both_change_the_fleet() {
    holds(&amended(&touched(Proof::Deputy)), alarms(0), expect!["holds: 5760 states, 17809 transitions, depth 22"]);
    holds(&amended(&touched(Proof::Trackers)), alarms(0), expect!["holds: 11781 states, 39847 transitions, depth 25"]);
    holds(&amended(&touched(Proof::Recall)), alarms(0), expect!["holds: 26645 states, 86436 transitions, depth 26"]);
}

#[test]
fn a_flow_stays_at_one_host_when_the_deputy_admits_a_process_from_its_disk() {
    let alone = amended(&Amended { touch: None, alter: |options| options });
    holds(&alone, restarts(&[101, 301]), expect!["holds: 24953 states, 68394 transitions, depth 24"]);
    holds(&alone, restarts(&[201, 202]), expect!["holds: 7898 states, 20595 transitions, depth 24"]);
}

#[cfg(feature = "proofs")]
#[test]
fn a_flow_stays_at_one_host_when_the_deputy_restarts_from_a_disk_that_is_behind() {
    holds(
        &amended(&touched(Proof::Deputy)),
        restarts(&[101]),
        expect!["holds: 928183 states, 3517497 transitions, depth 31"],
    );
}

#[cfg(feature = "proofs")]
#[test]
fn a_flow_stays_at_one_host_when_a_host_restarts_from_a_disk_that_is_behind_the_deputy() {
    holds(
        &amended(&touched(Proof::Recall)),
        restarts(&[301]),
        expect!["holds: 2615113 states, 12361082 transitions, depth 32"],
    );
}

#[cfg(feature = "proofs")]
#[test]
fn a_flow_stays_at_one_host_when_a_tracker_restarts_from_a_disk_that_is_behind_the_deputy() {
    holds(
        &amended(&touched(Proof::Trackers)),
        restarts(&[201]),
        expect!["holds: 877736 states, 3954755 transitions, depth 34"],
    );
}

#[test]
fn each_rule_of_the_deputy_is_needed() {
    let broken = |proof, alter| amended(&Amended { alter, ..touched(proof) });
    refuted(
        &broken(Proof::Deputy, |options| options.breaking(Mutant::NeverDoubts)),
        alarms(0),
        expect!["refuted in 11 steps: an informed tracker knows the host of each of its flows"],
    );
    refuted(
        &broken(Proof::Deputy, |options| options.breaking(Mutant::SealsAmended)),
        alarms(0),
        expect!["refuted in 14 steps: an informed tracker knows the host of each of its flows"],
    );
    refuted(
        &broken(Proof::Deputy, |options| options.breaking(Mutant::SealsEarly)),
        restarts(&[101]),
        expect!["refuted in 17 steps: an informed tracker knows the host of each of its flows"],
    );
    #[cfg(feature = "proofs")]
    refuted(
        &broken(Proof::Recall, |options| options.breaking(Mutant::RecallsEarly)),
        restarts(&[301]),
        expect!["refuted in 20 steps: an informed tracker knows the host of each of its flows"],
    );
}

#[test]
fn connections_open_without_the_control_log_while_a_tracker_is_dead_and_a_path_loses_all() {
    let seeds = |range| seeds(range).bounds(Bounds { settles_for: Duration::from_secs(40), ..jlb::bounds() });
    let count = if cfg!(feature = "proofs") { 5_000 } else { 100 };
    simulated::holds(&simulate(|draw: &mut Draw| stranded(&drawn(draw), draw), &seeds(first(count))));
    let broken = |draw: &mut Draw| {
        stranded(&Crowd { alter: |options| options.breaking(Mutant::NeverRelays), ..drawn(draw) }, draw)
    };
    found("NeverRelays", simulate(broken, &seeds(0..100)));
}

#[test]
fn a_hundred_machines_keep_ten_thousand_flows_while_they_come_and_go() {
    let large = Crowd { counts: [15, 10, 70, 5], flow_count: 10_000, alter: |options| options };
    let bounds = Bounds { check_every: 100_000, events_max: 50_000_000, ..jlb::bounds() };
    let range = if cfg!(feature = "proofs") { 0..20 } else { 1..2 };
    simulated::holds(&simulate(|draw: &mut Draw| crowd(&large, draw), &seeds(range).bounds(bounds)));
}

#[test]
fn scenarios_of_jlb_come_out_as_written() {
    for (name, limit) in [("failover", u32::MAX), ("rejections", 0)] {
        check_file(&format!("jlb/{name}.txt"), &cast(&Shape { limit, ..two() }), |words| {
            let stage = if words == "syn" { Stage::Opens } else { Stage::Continues };
            Some(Message::Request(jlb::packet(jlb::flow(0), stage)))
        });
    }
}
