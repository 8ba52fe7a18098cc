//! Chains whose members come and go, under every fault that the simulator has. One seed is one history.

mod confirmations;
mod returns;

use std::ops::Range;
use std::time::Duration;

use quorate_checker::models::Lists;
use quorate_checker::models::chain::ListRequest;
use quorate_checker::models::chain_moves::{
    DECIDER, LEASE, Lease, Moves, Part, bounds, cast, drawn, drawn_retention, drawn_storage,
};
use quorate_checker::simulate::{Bounds, Draw, Drift, Plan, Report, Severity, run};
use quorate_checker::{Cast, Seeds, Status, View, simulate};
use quorate_model::NodeId;
use quorate_protocols::chain::{Change, LocalMessage, Message, Mutant, Node};

use crate::support::simulated::{self, first, found, holds};

type Alter = fn(Node<Lists>) -> Node<Lists>;

/// A lease so short that messages often arrive after its end.
const SHORT: Lease = Lease { term: Duration::from_millis(100), waits: Duration::from_millis(103), retires: false };

fn seeds(range: Range<u64>) -> Seeds {
    simulated::seeds(range).bounds(bounds())
}

/// All requests and faults within a second, so that they often meet.
fn brief_faults() -> Severity {
    Severity { faulty_max: Duration::from_secs(1), lasts_max: Duration::from_millis(300), ..Severity::default() }
}

/// Where one history in thousands shows that a rule is broken, the search begins near such a history.
fn mutant_seeds(from: u64) -> Range<u64> {
    from..from + 2 * simulated::MUTANT_SEEDS_MAX
}

#[test]
fn members_come_and_go_under_every_fault() {
    holds(&simulate(|draw: &mut Draw| cast(&drawn(draw)), &seeds(first(2_000))));
}

/// Two members, of which one leaves. Clients of the other member write, and clients of the leaving member read.
fn leaver(seeds: &Seeds, lease: Lease, alter: Alter) -> Report {
    let make = |draw: &mut Draw| {
        let leaves = draw.below(2) as u32 + 1;
        let reads = || (leaves, vec![ListRequest::Read(0); 12]);
        let people = vec![reads(), reads(), (3 - leaves, (0..12).map(|item| ListRequest::Append(0, item)).collect())];
        cast(&Moves::new(vec![1, 2], vec![Change::Leave(NodeId(leaves))], people).leased(lease).altered(alter))
    };
    simulate(make, seeds)
}

/// One clock runs 1.5 times as fast as another, so the decider must wait for 1.5 times the term of a read lease.
#[test]
fn the_wait_for_a_read_lease_allows_for_clock_drift() {
    let wild = |range| seeds(range).severity(Severity { drift_max: Drift(200_000), ..brief_faults() });
    let lasting = |waits| Lease { waits, ..SHORT };
    holds(&leaver(&wild(first(2_000)), lasting(SHORT.term * 3 / 2), |node| node));
    found("drift ignored", leaver(&wild(mutant_seeds(0)), lasting(SHORT.term), |node| node));
}

#[test]
fn a_member_that_leaves_while_it_is_read_from_holds() {
    for retires in [false, true] {
        holds(&leaver(&seeds(first(2_000)), Lease { retires, ..SHORT }, |node| node));
    }
}

#[test]
fn broken_rules_of_leases_are_found() {
    for (name, from, lease, alter) in [
        ("ReadsAfterLease", 0, SHORT, (|node| node.breaking(Mutant::ReadsAfterLease)) as Alter),
        ("CountsFromGrant", 700, SHORT, |node| node.breaking(Mutant::CountsFromGrant)),
        ("TakesRetiredLease", 10_800, Lease { retires: true, ..LEASE }, |node| {
            node.breaking(Mutant::TakesRetiredLease)
        }),
    ] {
        found(name, leaver(&seeds(mutant_seeds(from)), lease, alter));
    }
}

#[test]
fn broken_rules_of_moving_are_found_by_seeds_too() {
    for (name, from, alter) in [
        ("AdmitsEarly", 0, (|node| node.breaking(Mutant::AdmitsEarly)) as Alter),
        ("HearsOldConfigurations", 0, |node| node.breaking(Mutant::HearsOldConfigurations)),
        ("ForgetsConfiguration", 0, |node| node.breaking(Mutant::ForgetsConfiguration)),
        ("KeepsAnyPlace", 0, |node| node.breaking(Mutant::KeepsAnyPlace)),
    ] {
        found(name, simulate(|draw: &mut Draw| cast(&drawn(draw).altered(alter)), &seeds(mutant_seeds(from))));
    }
}

/// Copies are also written to storage, checkpoints lag, and logs are cut.
#[test]
fn members_with_storage_of_their_own_come_and_go_under_every_fault() {
    let make = |draw: &mut Draw| {
        let moves = drawn(draw);
        cast(&drawn_storage(moves, draw))
    };
    holds(&simulate(make, &seeds(first(2_000))));
}

/// The node's log records both joins, so a replay replaces the machine with a blank one twice. The storage of the second blank machine must
/// not delete the copy with which the second join ended.
#[test]
fn a_node_that_joins_twice_finds_its_copy_again() {
    holds(&joins_twice(&seeds(first(2_000)), Some(LEASE), |node| node));
}

/// A node joins, leaves and joins again, and crashes now and then.
fn joins_twice(seeds: &Seeds, lease: Option<Lease>, alter: Alter) -> Report {
    let make = |draw: &mut Draw| {
        let (three, item) = (NodeId(3), |item| ListRequest::Append(item % 2, item));
        let plan = [Change::Join(three), Change::Admit(three), Change::Leave(three)].repeat(2);
        let people = vec![(1, (0..8).map(item).collect()), (3, (8..16).map(item).collect())];
        let moves = Moves::new(vec![1, 2], plan, people).paged(16).altered(alter);
        cast(&drawn_storage(lease.into_iter().fold(moves, Moves::leased), draw))
    };
    simulate(make, seeds)
}

/// Each member leaves and returns in turn, as in an upgrade, while all clients write.
fn each_returns(range: Range<u64>, alter: Alter) -> Report {
    let make = |draw: &mut Draw| {
        let plan = [1, 2, 3, 1].map(NodeId).map(|node| [Change::Leave(node), Change::Join(node), Change::Admit(node)]);
        let people = [1, 2, 3]
            .map(|node| (node, (0..10).map(|item| ListRequest::Append(item % 2, node * 100 + item)).collect()));
        let moves = Moves::new(vec![1, 2, 3], plan.concat(), people.to_vec()).paged(16).leased(LEASE).altered(alter);
        let moves = drawn_retention(moves, draw);
        cast(&if draw.per_mille(700) { drawn_storage(moves, draw) } else { moves })
    };
    simulate(make, &seeds(range))
}

#[test]
fn members_resume_in_turn_under_every_fault() {
    holds(&each_returns(first(2_000), |node| node));
}

#[test]
fn broken_rules_of_storage_are_found() {
    let (usual, brief) = (Severity::default(), brief_faults());
    for (name, from, severity, lease, alter) in [
        (
            "ForgetsReplacedMachine",
            400,
            usual.clone(),
            Some(LEASE),
            (|node| node.breaking(Mutant::ForgetsReplacedMachine)) as Alter,
        ),
        ("BeginsBehindLog", 3_900, usual, None, |node| node.breaking(Mutant::BeginsBehindLog)),
        ("JoinsWithOldLog", 3_100, brief, None, |node| node.breaking(Mutant::JoinsWithOldLog)),
    ] {
        found(name, joins_twice(&seeds(mutant_seeds(from)).severity(severity), lease, alter));
    }
}

/// There are no faults, and all clients keep writing while members come and go. A write waits only for a few messages and syncs, never for
/// an alarm.
#[test]
fn planned_changes_do_not_stall_writes() {
    use Change::{Admit, Join, Lead, Leave};
    let nodes = [1, 2, 3, 4].map(NodeId);
    let plans = [
        vec![Join(nodes[1]), Admit(nodes[1]), Join(nodes[2]), Admit(nodes[2])],
        vec![],
        vec![Leave(nodes[0])],
        vec![Leave(nodes[1])],
        vec![Leave(nodes[2])],
        vec![Lead(nodes[2]), Lead(nodes[1])],
        vec![Join(nodes[3]), Admit(nodes[3])],
    ];
    for (founder_count, plan) in [1, 3, 3, 3, 3, 3, 3].into_iter().zip(plans) {
        let stay: Vec<u32> = (1..=founder_count).filter(|node| !plan.contains(&Leave(NodeId(*node)))).collect();
        let mut worst = Duration::ZERO;
        for seed in 0..20 {
            let people = stay
                .iter()
                .map(|node| (*node, (0..150).map(|item| ListRequest::Append(node % 2, node * 1_000 + item)).collect()));
            let moves = Moves::new((1..=founder_count).collect(), plan.clone(), people.collect());
            let cast = cast(&moves.leased(Lease { retires: true, ..LEASE }));
            let mut calm = Plan { sync_mean: Duration::from_micros(200), ..Plan::calm(5) };
            // All processes have started by then.
            let begins = Duration::from_millis(200);
            calm.asks_at = vec![vec![begins]; stay.len()];
            calm.asks_at.push((1..=plan.len() as u32).map(|at| begins + Duration::from_millis(60) * at).collect());
            let run = run(&cast, &calm, &Bounds::default(), seed, false);
            assert_eq!(run.failure, None, "seed {seed}");
            worst = worst.max(run.longest_wait);
        }
        println!("{founder_count} {plan:?}: {worst:?}");
        assert!(worst < Duration::from_millis(10), "{plan:?}: {worst:?}");
    }
}

/// About 20 pages are copied to a joiner while four clients write 740 times a second. The log may keep entries of `weight_max` behind the
/// copy, and the copy must last for at least `least` writes. Returns the claim that fails, if any.
fn copied_beside_writes((weight_max, least): (usize, usize), alter: Alter) -> Option<String> {
    const WRITES: u32 = 600;
    let wishes = |who| (0..WRITES).map(move |item| ListRequest::Append(item % 200, who * WRITES + item));
    let people = (0..4).map(|who| (who % 2 + 1, wishes(who).collect()));
    let plan = vec![Change::Join(NodeId(3)), Change::Admit(NodeId(3))];
    let carried_out = 1 + plan.len() as u64;
    let moves = Moves::new(vec![1, 2], plan, people.collect()).paged(32);
    let mut moves = moves.leased(Lease { retires: true, ..LEASE }).altered(alter);
    moves.options.copied_weight_max = weight_max;
    let is_admitted = move |view: &View<'_, Part>| match view.process(DECIDER) {
        Some(Part::Decider(decider)) => decider.newest().prefix_len() == carried_out,
        _ => false,
    };
    let answered =
        |view: &View<'_, Part>| view.asked().filter(|asked| matches!(asked.status, Status::Answered(_))).count();
    let cast = cast(&moves)
        .always("a copy ends while others write", move |view| is_admitted(view) || answered(view) < 4 * WRITES as usize)
        .always("a copy gives way to writes", move |view| !is_admitted(view) || answered(view) >= least);
    let mut calm = Plan::calm(4);
    let begins = Duration::from_millis(200);
    calm.asks_at = vec![vec![begins]; 4];
    calm.asks_at.push(vec![begins * 4]);
    (0..3).find_map(|seed| {
        let run = run(&cast, &calm, &Bounds::default(), seed, false);
        println!("{:?}: the longest wait is {:?} in {:?}", run.failure, run.longest_wait, run.simulated);
        run.failure
    })
}

#[test]
fn a_copy_yields_to_writes_and_still_finishes() {
    let (much, little) = ((1 << 20, 650), (200, 0));
    for room in [much, little] {
        assert_eq!(copied_beside_writes(room, |node| node), None, "with room for {room:?}");
    }
    for (name, room, alter) in [
        ("CopiesAtFullSpeed", much, (|node| node.breaking(Mutant::CopiesAtFullSpeed)) as Alter),
        ("NeverHurriesCopies", little, |node| node.breaking(Mutant::NeverHurriesCopies)),
    ] {
        let failure = copied_beside_writes(room, alter).unwrap_or_else(|| panic!("{name} was not found"));
        assert!(failure.contains("a copy "), "{name}: {failure}");
    }
}

/// Claims that each executed command gets its answer. This holds only without crashes.
fn all_hear_answers(cast: Cast<Part>) -> Cast<Part> {
    cast.always("whose command was executed hears the answer", |view| {
        view.asked()
            .all(|asked| !matches!(asked.status, Status::Answered(Message::Local(LocalMessage::Executed { .. }))))
    })
}

/// A node leaves and rejoins while its clients write. The chain executes the commands that the node forwarded before it left, and its
/// clients must get the answers. Otherwise, 20 of 64 requests fail with an unknown outcome when a busy node is removed.
#[test]
fn commands_that_a_node_forwarded_before_it_left_are_answered() {
    let nodes = [1, 2, 3];
    let played = |alter: Alter| {
        (0..300).find_map(|seed| {
            let leaves = NodeId(seed as u32 % 3 + 1);
            let plan = vec![Change::Leave(leaves), Change::Join(leaves), Change::Admit(leaves)];
            let people =
                nodes.map(|node| (node, (0..40).map(|item| ListRequest::Append(0, node * 1_000 + item)).collect()));
            let moves = Moves::new(nodes.to_vec(), plan, people.to_vec()).leased(Lease { retires: true, ..LEASE });
            let mut calm = Plan { sync_mean: Duration::from_micros(500), ..Plan::calm(5) };
            let begins = Duration::from_millis(200);
            calm.asks_at = vec![vec![begins]; nodes.len()];
            calm.asks_at.push(vec![begins + Duration::from_micros(100 * seed), Duration::from_millis(1_500)]);
            let run = run(&all_hear_answers(cast(&moves.altered(alter))), &calm, &Bounds::default(), seed, false);
            run.failure.map(|failure| format!("seed {seed}: {failure}"))
        })
    };
    assert_eq!(played(|node| node), None);
    let found = played(|node| node.breaking(Mutant::ForgetsOthers)).expect("a lost answer is found");
    assert!(found.contains("hears the answer"), "{found}");
}
