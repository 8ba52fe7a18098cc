//! No single machine stops the cluster: while a majority is healthy and its nodes reach each other, each of them answers every write and read,
//! and whatever the other nodes and links do costs a pause of at most half a second. Feature level 14, the previous release, refutes that.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_checker::cast::Linking;
use quorate_checker::models::Lists;
use quorate_checker::models::chain::{ListRequest, Seat as _};
use quorate_checker::models::cluster::{self, Alter};
use quorate_checker::models::paxos_log::{self, LogRequest};
use quorate_checker::simulate::{self, Ailment, Course, Draw, Fault, Flaw, Plan, Site, simulate};
use quorate_control::swami::{self, Swami, Trouble};
use quorate_model::Feature;
use quorate_model::{LEVEL_MAX, NodeId, Pid, Service};
use quorate_protocols::mesh;
use quorate_protocols::paxos::log::{self, LocalMessage};

use crate::support::gray::{ASK_COUNT, ASKED_EVERY, Code, HEALS_AT, Kind, PAUSE_MAX, TODAY, bounds, run, run_ill};
use crate::support::simulated::{MUTANT_SEEDS_MAX, first, found, holds, seeds};

/// The longest pause for a node that is told to stop.
const STOP_PAUSE_MAX: Duration = Duration::from_millis(50);

/// The first seed with which the claim does not hold.
fn refuting_seed(
    kind: Kind,
    node_count: u32,
    ailment: Ailment,
    code: Code,
    range: std::ops::Range<u64>,
) -> Option<u64> {
    seeds(range).first_failing(&|seed| {
        let seen = run_ill(kind, node_count, ailment, None, code, seed);
        seen.longest_wait > seen.pause_max || seen.lost_healthy
    })
}

fn assert_claim(kind: Kind, seed_count: u64) {
    let cases = [3, 5].into_iter().flat_map(|node_count| Ailment::ALL.map(|ailment| (node_count, ailment)));
    let refuted = |(node_count, ailment)| {
        Some((node_count, ailment, refuting_seed(kind, node_count, ailment, TODAY, first(seed_count))?))
    };
    assert_eq!(cases.filter_map(refuted).collect::<Vec<_>>(), []);
}

#[test]
fn the_healthy_nodes_of_a_chain_stay_members_and_pause_for_half_a_second_at_most() {
    assert_claim(Kind::Chain, 60);
}

#[test]
fn the_same_holds_for_a_chain_that_asks_only_the_deciding_swami() {
    assert_claim(Kind::OtherChain, 30);
}

#[test]
fn the_healthy_nodes_of_a_log_by_consensus_pause_for_half_a_second_at_most() {
    assert_claim(Kind::Consensus, 100);
}

/// Each node in turn applies one large request, for up to 3 s. Returns whether that changes the members or the leader.
fn is_upset_by_work(kind: Kind, code: Code, seed: u64) -> bool {
    let (mut draw, mut at) = (Draw::seeded(seed, 0), Duration::from_secs(3));
    let lasts = draw.between(&(Duration::from_millis(100)..Duration::from_secs(3)));
    let work = |turn| {
        at += draw.between(&(Duration::ZERO..lasts));
        (at, Fault::Work { node: (seed as usize + turn) % 3, lasts })
    };
    let faults = (0..3).map(work).collect();
    let change_count = |faults| {
        run(kind, 3, &[1, 2, 3], Plan { heals_at: HEALS_AT + lasts, faults, ..Plan::calm(3) }, code, seed).change_count
    };
    change_count(faults) != change_count(Vec::new())
}

#[test]
fn a_long_batch_costs_no_member_and_no_lead() {
    let hiding = Code { mesh: |it| it.breaking(mesh::Mutant::HidesWork), ..TODAY };
    for kind in [Kind::Chain, Kind::OtherChain, Kind::Consensus] {
        assert_eq!(seeds(first(60)).first_failing(&|seed| is_upset_by_work(kind, TODAY, seed)), None, "{kind:?}");
        assert!((0..20).any(|seed| is_upset_by_work(kind, hiding, seed)), "{kind:?}");
    }
}

const LOSES_LARGE: Ailment = Ailment::AllLinks(Flaw::LosesLarge);
const LOSSY: Ailment = Ailment::AllLinks(Flaw::Lossy { per_mille: 250 });
const THIN: Ailment = Ailment::AllLinks(Flaw::Thin { bytes_per_second: 125_000 });

/// Few runs need these rules, so each search begins at one that does.
#[test]
#[cfg_attr(not(feature = "proofs"), ignore = "it takes long: `.ci/run proofs` runs it")]
fn a_rule_without_which_an_election_is_late_is_found() {
    let electing = |system| Code { system, ..TODAY };
    for (name, ailment, from, code) in [
        (
            "HeedsUnreached",
            Ailment::AllLinks(Flaw::Cut),
            1_837,
            electing(|it| it.breaking(log::Mutant::HeedsUnreached)),
        ),
        ("ForgetsCall", Ailment::FullDisk, 52, electing(|it| it.breaking(log::Mutant::ForgetsCall))),
        ("HurriesPastCandidate", THIN, 357, electing(|it| it.breaking(log::Mutant::HurriesPastCandidate))),
    ] {
        let refutes = |code, seed| refuting_seed(Kind::Chain, 5, ailment, code, seed..seed + 1).is_some();
        assert!((from..from + 200).any(|seed| refutes(code, seed) && !refutes(TODAY, seed)), "{name}");
    }
}

/// In these runs one node of five has thin links, in whose queues its own reports wait.
#[test]
fn late_answers_are_enough_to_blame_a_thin_link() {
    let overlooking = Code { swami: |it| it.breaking(swami::Mutant::OverlooksLateAnswers), ..TODAY };
    let wait = |code, seed| run_ill(Kind::Chain, 5, THIN, None, code, seed).longest_wait;
    assert!([12, 181].into_iter().all(|seed| wait(TODAY, seed) <= PAUSE_MAX));
    assert!([12, 181].into_iter().any(|seed| wait(overlooking, seed) > PAUSE_MAX), "the mutant is found");
}

/// Each link loses one message in 500, and TCP repeats it after 200 ms. By chance, several links of one node may do so at once.
#[test]
fn a_network_that_loses_a_few_packets_everywhere_seldom_costs_a_member() {
    let loses_member = |code, seed: &u64| {
        let links = (0..5).flat_map(|from| (0..5).filter(move |to| *to != from).map(move |to| (from, to)));
        let lossy = |(from, to)| Fault::Link { from, to, flaw: Flaw::Lossy { per_mille: 2 }, lasts: HEALS_AT };
        let faults = links.map(|link| (Duration::from_secs(2), lossy(link))).collect();
        let plan = Plan { heals_at: HEALS_AT, faults, ..Plan::calm(5) };
        let seen = run(Kind::Chain, 5, &[1, 2, 3, 4, 5], plan, code, *seed);
        assert!(seen.longest_wait <= PAUSE_MAX, "seed {seed}: {seen:?}");
        seen.lost_healthy
    };
    let blaming = Code { mesh: |it| it.breaking(mesh::Mutant::BlamesChance), ..TODAY };
    let [today, broken] = [TODAY, blaming].map(|code| (0..12).filter(|seed| loses_member(code, seed)).count());
    assert!(today <= 3 && broken >= 9, "{today} of 12 runs, and {broken} without the rule");
}

#[test]
fn the_previous_release_refutes_the_claim() {
    let previous = Code { level: Feature::Mesh.level() - 1, ..TODAY };
    for (kind, ailment) in [
        (Kind::Chain, Ailment::SomeLinks),
        (Kind::Chain, LOSES_LARGE),
        (Kind::Chain, Ailment::FullDisk),
        (Kind::Consensus, Ailment::SomeLinks),
        (Kind::Consensus, LOSES_LARGE),
    ] {
        assert!(refuting_seed(kind, 3, ailment, previous, 0..30).is_some(), "{kind:?}, {ailment:?}");
    }
}

#[test]
fn a_rule_without_which_healthy_nodes_wait_is_found() {
    let meshing = |mesh| Code { mesh, ..TODAY };
    let deciding = |swami| Code { swami, ..TODAY };
    let voting = |log| Code { log, ..TODAY };
    for (name, kind, ailment, code) in [
        ("NeverRelays", Kind::Chain, Ailment::SomeLinks, meshing(|it| it.breaking(mesh::Mutant::NeverRelays))),
        ("GreetsSmall", Kind::Chain, LOSES_LARGE, meshing(|it| it.breaking(mesh::Mutant::GreetsSmall))),
        ("Links", Kind::Chain, LOSES_LARGE, deciding(|it| it.breaking(swami::Mutant::Ignores(Trouble::Links)))),
        (
            "FullDisk",
            Kind::Chain,
            Ailment::FullDisk,
            deciding(|it| it.breaking(swami::Mutant::Ignores(Trouble::FullDisk))),
        ),
        (
            "HangingDisk",
            Kind::Chain,
            Ailment::HangingDisk,
            deciding(|it| it.breaking(swami::Mutant::Ignores(Trouble::HangingDisk))),
        ),
        ("HearsNoWitness", Kind::Chain, LOSSY, deciding(|it| it.breaking(swami::Mutant::HearsNoWitness))),
        ("BelievesOneWitness", Kind::Chain, LOSSY, deciding(|it| it.breaking(swami::Mutant::BelievesOneWitness))),
        ("LeadsThoughStrained", Kind::Consensus, LOSSY, voting(|it| it.breaking(log::Mutant::LeadsThoughStrained))),
        ("FollowsUnreached", Kind::Consensus, LOSES_LARGE, voting(|it| it.breaking(log::Mutant::FollowsUnreached))),
        (
            "LeadsThoughSlow",
            Kind::Consensus,
            Ailment::HangingDisk,
            voting(|it| it.breaking(log::Mutant::LeadsThoughSlow)),
        ),
    ] {
        assert!(refuting_seed(kind, 3, ailment, code, 0..300).is_some(), "{name}");
    }
}

/// The claim holds here without these rules too, but with less to spare.
#[test]
fn a_rule_that_shortens_the_pause_for_a_thin_link_is_found() {
    let hearing = Code { swami: |it| it.breaking(swami::Mutant::HearsTheUnreached), ..TODAY };
    let counting = Code { log: |it| it.breaking(log::Mutant::CountsHinderedRounds), ..TODAY };
    for (kind, mutant) in [(Kind::Chain, hearing), (Kind::Consensus, counting)] {
        let wait = |code, seed| run_ill(kind, 3, THIN, Some(Course::Lasting), code, seed).longest_wait;
        let [today, broken] = [TODAY, mutant].map(|code| (0..30).map(|seed| wait(code, seed)).sum::<Duration>());
        assert!(today < broken, "{kind:?}: {today:?}, and {broken:?} without the rule");
    }
}

#[test]
fn a_cluster_that_was_busy_a_moment_ago_does_not_wait_longer_for_a_dead_member() {
    let longest_wait = |code, seed: u64| {
        let dead = seed as usize % 3;
        let busy = |node| (Duration::from_millis(1_500), Fault::Pause { node, lasts: Duration::from_millis(400) });
        let dies = (Duration::from_secs(5), Fault::Crash { node: dead, down: HEALS_AT, tears: false });
        let faults = (0..3).map(busy).chain([dies]).collect();
        let healthy: Vec<_> = (1..=3).filter(|node| *node != dead as u32 + 1).collect();
        run(Kind::Chain, 3, &healthy, Plan { heals_at: HEALS_AT, faults, ..Plan::calm(3) }, code, seed).longest_wait
    };
    let hearing = Code { swami: |it| it.breaking(swami::Mutant::HearsTheUnreached), ..TODAY };
    for seed in first(30) {
        let (today, broken) = (longest_wait(TODAY, seed), longest_wait(hearing, seed));
        assert!(today <= PAUSE_MAX && broken > PAUSE_MAX, "seed {seed}: {today:?}, and {broken:?} without the rule");
    }
}

#[test]
fn a_dead_member_holds_up_another_chain_no_longer_than_the_default_one() {
    let longest_wait = |kind, seed: u64| {
        let dead = seed as usize % 3; // so a third of them are the deciding swami
        let at = Duration::from_millis(5_000 + seed * 37 % 500);
        let faults = vec![(at, Fault::Crash { node: dead, down: HEALS_AT, tears: false })];
        let healthy: Vec<_> = (1..=3).filter(|node| *node != dead as u32 + 1).collect();
        run(kind, 3, &healthy, Plan { heals_at: HEALS_AT, faults, ..Plan::calm(3) }, TODAY, seed).longest_wait
    };
    let [default, other] =
        [Kind::Chain, Kind::OtherChain].map(|kind| first(60).map(|seed| longest_wait(kind, seed)).max());
    assert!(other <= default.map(|wait| wait + ASKED_EVERY), "{other:?} against {default:?}");
}

#[test]
fn another_chain_costs_the_swamis_half_as_much_as_the_default_one() {
    let founders = [1, 2, 3].map(NodeId).into();
    let shape = cluster::Shape { chain: 1, founders, wanted_len: 3, ..cluster::Shape::production(5) };
    let plan = Plan { heals_at: Duration::from_secs(5), ..Plan::calm(5) };
    let trace = simulate::run(&cluster::two_chains_cast(&shape), &plan, &bounds(), 0, true).trace;
    let [default, other] = [0, 1].map(|chain| {
        let at_swamis = trace.iter().filter(|step| step.line.service == Service::Swami);
        at_swamis.filter(|step| step.peer.is_some_and(|peer| peer.shard == chain)).count()
    });
    assert!(0 < other && other <= default / 2, "{other} messages against {default}");
}

#[test]
fn cut_links_change_no_membership() {
    for seed in first(300) {
        assert_eq!(run_ill(Kind::Chain, 3, Ailment::SomeLinks, None, TODAY, seed).change_count, 0, "seed {seed}");
    }
}

#[test]
fn one_of_two_ill_members_without_a_common_relay_leaves() {
    let keeping = Code { swami: |it| it.breaking(swami::Mutant::KeepsBothEnds), ..TODAY };
    let seen = |code, seed: u64| {
        let node = |at: usize| (seed as usize + at) % 5;
        let cuts = [(0, 1), (0, 2), (0, 3), (1, 4)].into_iter().flat_map(|(one, other)| [(one, other), (other, one)]);
        let cut = |(from, to)| Fault::Link { from: node(from), to: node(to), flaw: Flaw::Cut, lasts: HEALS_AT };
        let faults = cuts.map(|link| (Duration::from_secs(3), cut(link))).collect();
        let healthy = [2, 3, 4].map(|at| node(at) as u32 + 1);
        run(Kind::Chain, 5, &healthy, Plan { heals_at: HEALS_AT, faults, ..Plan::calm(5) }, code, seed)
    };
    for seed in first(100) {
        let seen = seen(TODAY, seed);
        assert!(seen.longest_wait <= PAUSE_MAX && !seen.lost_healthy, "seed {seed}: {seen:?}");
    }
    assert!(seen(keeping, 0).longest_wait > PAUSE_MAX, "KeepsBothEnds is found");
}

/// The node may join and leave again as a follower, for which no write waits.
#[test]
fn a_node_whose_fault_comes_and_goes_leaves_the_members_once() {
    let returns = |ailment, code, seed| {
        let mut draw = Draw::seeded(seed, 0);
        let plan = Plan::gray(3, &[(2, ailment, Course::Flapping)], HEALS_AT, &mut draw);
        let admitted = Arc::new(AtomicU64::new(0));
        let (noted, Code { swami, .. }) = (Arc::clone(&admitted), code);
        let people = vec![(1, (0..ASK_COUNT).map(|item| ListRequest::Append(item / 8, item)).collect())];
        let shape =
            cluster::Shape { people, alter: Alter { swami, ..Alter::default() }, ..cluster::Shape::production(3) };
        let cast = cluster::hosted(cluster::lasting_cast(&shape), Linking::Mesh(TODAY.mesh)).always(
            "it is noted",
            move |view| {
                let member = view.process(Pid::chain(1, 0)).and_then(|part| part.member());
                let is_back =
                    |it: &quorate_protocols::chain::Configuration| it.prefix_len() > 1 && it.is_member(NodeId(3));
                let is_back = member.is_some_and(|member| is_back(member.configuration())) && !view.all_answered();
                noted.fetch_add(is_back.into(), Ordering::Relaxed);
                true
            },
        );
        let asks_at = vec![(0..ASK_COUNT).map(|at| ASKED_EVERY * at).collect()];
        assert_eq!(simulate::run(&cast, &Plan { asks_at, ..plan }, &bounds(), seed, false).failure, None);
        admitted.load(Ordering::Relaxed) > 0
    };
    let hasty = Code { swami: |it| it.breaking(swami::Mutant::SkipsProbation), ..TODAY };
    for ailment in [Ailment::FullDisk, Ailment::HangingDisk, Ailment::Pause] {
        assert_eq!(first(100).find(|seed| returns(ailment, TODAY, *seed)), None, "{ailment:?}");
        assert!((0..10).any(|seed| returns(ailment, hasty, seed)), "{ailment:?}: SkipsProbation is found");
    }
}

/// The disk of node 1 is full for a second, and node 2 stands still for good just after node 1 was asked to retire.
#[test]
fn a_member_of_two_that_was_asked_to_retire_goes_on_when_the_other_one_fails() {
    let longest_wait = |swami, seed| {
        let begins = Duration::from_secs(3);
        let faults = vec![
            (begins, Fault::FullDisk { node: 0, lasts: Duration::from_secs(1) }),
            (begins + Duration::from_millis(2), Fault::Pause { node: 1, lasts: HEALS_AT }),
        ];
        let shape = cluster::Shape {
            founders: [1, 2].map(NodeId).into(),
            wanted_len: 2,
            people: vec![(1, (0..ASK_COUNT).map(|item| ListRequest::Append(item / 8, item)).collect())],
            alter: Alter { swami, ..Alter::default() },
            ..cluster::Shape::production(5)
        };
        let asks_at = vec![(0..ASK_COUNT).map(|at| ASKED_EVERY * at).collect()];
        let plan = Plan { heals_at: HEALS_AT, faults, asks_at, ..Plan::calm(5) };
        let cast = cluster::hosted(cluster::lasting_cast(&shape), Linking::Mesh(TODAY.mesh));
        let simulation = simulate::run(&cast, &plan, &bounds(), seed, false);
        assert_eq!(simulation.failure, None, "seed {seed}");
        simulation.longest_wait
    };
    let stalls = |swami, seed| longest_wait(swami, seed) > Duration::from_secs(3);
    assert_eq!(first(50).find(|seed| stalls(TODAY.swami, *seed)), None);
    assert!((0..10).any(|seed| stalls(|it| it.breaking(swami::Mutant::ReprievesNobody), seed)), "the mutant is found");
}

/// The greetings are small here, so nothing but the progress of the copy shows the fault.
#[test]
fn a_joiner_that_receives_nothing_gives_its_place_to_another_spare() {
    const LASTS: Duration = Duration::from_secs(25);
    let admits_other = |ill: usize, swami, seed| {
        let link = |from| (Duration::ZERO, Fault::Link { from, to: ill, flaw: Flaw::LosesLarge, lasts: LASTS });
        let faults = vec![link(0), link(1), (Duration::from_secs(3), Fault::Pause { node: 2, lasts: LASTS })];
        let asks_at = vec![(0..ASK_COUNT).map(|at| LASTS / ASK_COUNT * at).collect()];
        let shape = cluster::Shape {
            system_count: 3,
            founders: [1, 2, 3].map(NodeId).into(),
            wanted_len: 3,
            people: vec![(1, (0..ASK_COUNT).map(|item| ListRequest::Append(item / 8, item)).collect())],
            alter: Alter { swami, ..Alter::default() },
            ..cluster::Shape::production(5)
        };
        let (other, admitted) = (NodeId(if ill == 3 { 5 } else { 4 }), Arc::new(AtomicU64::new(0)));
        let noted = Arc::clone(&admitted);
        let blind = Linking::Mesh(|it| it.breaking(mesh::Mutant::GreetsSmall));
        let cast = cluster::hosted(cluster::lasting_cast(&shape), blind).always("it is noted", move |view| {
            let member = view.process(Pid::chain(1, 0)).and_then(|part| part.member());
            noted.fetch_add(member.is_some_and(|it| it.configuration().is_member(other)).into(), Ordering::Relaxed);
            true
        });
        let plan = Plan { heals_at: LASTS, faults, asks_at, ..Plan::calm(5) };
        assert_eq!(simulate::run(&cast, &plan, &bounds(), seed, false).failure, None);
        admitted.load(Ordering::Relaxed) > 0
    };
    let holds_for_both = |swami, seed| [3, 4].into_iter().all(|ill| admits_other(ill, swami, seed));
    assert_eq!(first(30).find(|seed| !holds_for_both(TODAY.swami, *seed)), None);
    let waiting = |it: Swami| it.breaking(swami::Mutant::Ignores(Trouble::NoProgress));
    assert!(!holds_for_both(waiting, 0), "the mutant is found");
}

#[test]
fn a_planned_stop_costs_a_few_messages_and_syncs() {
    let longest_wait = |kind, code, range: std::ops::Range<u64>| {
        range.map(|seed| run_ill(kind, 3, Ailment::Stop, Some(Course::Lasting), code, seed).longest_wait).max()
    };
    let deaf_swami = Code { swami: |it| it.breaking(swami::Mutant::Ignores(Trouble::Stopping)), ..TODAY };
    let deaf_leader = Code { log: |it| it.breaking(log::Mutant::LeadsThoughStopping), ..TODAY };
    for (kind, mutant) in [(Kind::Chain, deaf_swami), (Kind::Consensus, deaf_leader)] {
        let wait = longest_wait(kind, TODAY, first(300));
        assert!(wait <= Some(STOP_PAUSE_MAX), "{kind:?}: {wait:?}");
        assert!(longest_wait(kind, mutant, 0..9) > Some(STOP_PAUSE_MAX), "{kind:?}: the mutant is found");
    }
}

#[test]
fn two_near_nodes_write_at_their_own_speed_while_a_distant_one_follows() {
    let keeping = Code { swami: |it| it.breaking(swami::Mutant::Ignores(Trouble::Distance)), ..TODAY };
    for (distant, seed) in (0..3).flat_map(|distant| first(30).map(move |seed| (distant, seed))) {
        let mut plan = Plan { heals_at: HEALS_AT, ..Plan::calm(3) };
        plan.sites[distant] = Site { round_trip: Duration::from_millis(150), ..Site::default() };
        let near: Vec<_> = (1..=3).filter(|node| *node != distant as u32 + 1).collect();
        let seen = run(Kind::Chain, 3, &near, plan.clone(), TODAY, seed);
        assert!(seen.change_count == 2 && !seen.lost_healthy, "node {distant}, seed {seed}: {seen:?}");
        assert!(seed > 0 || run(Kind::Chain, 3, &near, plan, keeping, seed).change_count == 0);
    }
}

/// The claims about safety, with relays and with all the faults that the other simulations have.
#[test]
fn a_cluster_with_a_mesh_holds_under_every_fault() {
    let make = |draw: &mut Draw| {
        let shape = cluster::Shape { level: LEVEL_MAX, ..cluster::drawn(draw) };
        cluster::hosted(cluster::cast(&shape), Linking::Mesh(TODAY.mesh))
    };
    holds(&simulate(make, &seeds(first(1_000)).severity(cluster::severity()).bounds(cluster::bounds())));
}

/// Each member is told to step aside at any moment, and releases its lease.
#[test]
fn a_lease_that_is_handed_over_answers_no_stale_read() {
    let handing_over = |alter: fn(log::Node<Lists>) -> log::Node<Lists>, range| {
        let make = move |draw: &mut Draw| {
            let wishes = |node| {
                (0..20).map(move |at| if node == 1 + at % 3 { LogRequest::Append(0, at) } else { LogRequest::Read(0) })
            };
            let shape = paxos_log::Shape::production(3, (1..=3).map(|node| (node, wishes(node).collect())).collect());
            let tells = vec![LocalMessage::StepAside.into(); 1 + draw.below(4) as usize];
            let cast = paxos_log::hosted(paxos_log::cast(&shape.altered(alter)), Linking::Mesh(TODAY.mesh));
            (1..=3).fold(cast, |cast, node| cast.tells(Pid::outside(node, 77), Pid::consensus(node, 0), tells.clone()))
        };
        let drift_max = simulate::Drift(quorate_model::time::DRIFT_PER_MILLION.cast_signed() * 2 / 5);
        let severity = simulate::Severity { faulty_max: Duration::from_secs(2), drift_max, ..cluster::severity() };
        simulate(make, &seeds(range).severity(severity).bounds(cluster::bounds()))
    };
    holds(&handing_over(|it| it, first(2_000)));
    found("LeadsAfterHandOver", handing_over(|it| it.breaking(log::Mutant::LeadsAfterHandOver), 0..MUTANT_SEEDS_MAX));
}
