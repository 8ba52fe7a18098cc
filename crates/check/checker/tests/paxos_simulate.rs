//! Paxos under every fault that the simulator has: the write-once register, and the log over lists and over the real store.
//! One seed is one history.

use std::ops::Range;
use std::time::Duration;

use quorate_checker::models::paxos_log::{LogRequest, LogRole, RoleWithStorage, Shape};
use quorate_checker::models::{Lists, paxos_log, paxos_register, paxos_store};
use quorate_checker::simulate::{Draw, Drift, Fault, Plan, Report, Severity, run};
use quorate_checker::{Cast, Seeds, simulate};
use quorate_model::{LEVEL_MAX, Pid};
use quorate_protocols::paxos::log::{Lease, Mutant, Node, NodeOptions};

use crate::support::simulated::{self, MUTANT_SEEDS_MAX, first, found, holds};

fn seeds(range: Range<u64>) -> Seeds {
    simulated::seeds(range).bounds(paxos_log::bounds())
}

fn lists(draw: &mut Draw) -> Cast<LogRole> {
    paxos_log::cast(&paxos_log::drawn(draw))
}

#[test]
fn a_write_once_register_holds_under_every_fault() {
    let register = |draw: &mut Draw| paxos_register::cast(&paxos_register::drawn(draw));
    holds(&simulate(register, &seeds(first(2_000))));
}

#[test]
fn lists_on_a_consensus_log_hold_under_every_fault() {
    holds(&simulate(lists, &seeds(first(2_000))));
}

#[test]
fn the_store_on_a_consensus_log_holds_under_every_fault() {
    holds(&simulate(paxos_store::drawn, &seeds(first(2_000))));
}

/// The limits are small for waiting requests, for messages between members, and for what a member keeps while it sends a copy. Some disks
/// are full for a while.
#[test]
fn lists_on_a_consensus_log_hold_with_small_limits() {
    let lists = |draw: &mut Draw| paxos_log::cast(&paxos_log::drawn_narrow(draw));
    holds(&simulate(lists, &seeds(first(2_000))));
}

/// The lists of a shape, on members whose machines have storage of their own.
fn stored(shape: &Shape) -> Cast<RoleWithStorage> {
    paxos_log::with_storage(shape)
}

/// Copies are also written to storage, checkpoints lag, and logs are cut.
#[test]
fn lists_with_storage_of_their_own_on_a_consensus_log_hold_under_every_fault() {
    holds(&simulate(|draw: &mut Draw| stored(&paxos_log::drawn_stored(draw)), &seeds(first(2_000))));
}

/// Node 3 is cut off while 200 commands are chosen, ten times as many as members keep otherwise.
#[test]
fn a_leader_keeps_what_an_absent_member_misses_up_to_a_bound() {
    let failure = |(kept_weight_max, kept_len_max), absent_weight_max| {
        let wishes = (0..200).map(|item| LogRequest::Append(item, item)).collect();
        let mut shape = Shape::new(3, vec![(1, wishes)]).altered(|node| node.at_level(LEVEL_MAX));
        shape.options = NodeOptions { kept_weight_max, kept_len_max, absent_weight_max, ..shape.options };
        let cast = paxos_log::cast(&shape).always("no member needs a copy", |view| {
            let status = |node| view.process(Pid::consensus(node, 0)).and_then(LogRole::node).map(Node::status);
            status(1).zip(status(3)).is_none_or(|(leader, absent)| leader.base <= absent.applied)
        });
        let (begins, lasts) = (Duration::from_millis(200), Duration::from_secs(3));
        let wall = Fault::Partition { side: vec![false, false, true], out: true, back: true, lasts };
        let (faults, asks_at) = (vec![(begins + Duration::from_millis(20), wall)], vec![vec![begins]]);
        let plan = Plan { heals_at: lasts, faults, asks_at, ..Plan::calm(3) };
        run(&cast, &plan, &paxos_log::bounds(), 0, false).failure
    };
    for kept in [(20, 1_000), (1_000, 20)] {
        assert_eq!(failure(kept, 1 << 20), None);
        assert!(failure(kept, 5_000).is_some_and(|claim| claim.contains("no member needs a copy")));
    }
}

/// The same instance, with members that write marks at once, soon, or only beside votes.
fn marking(drawn: fn(&mut Draw) -> Shape, draw: &mut Draw) -> Shape {
    drawn(draw).marking(*draw.pick(&[0, 2, 50]))
}

#[test]
fn members_that_resume_from_marks_hold_under_every_fault() {
    let narrow = |draw: &mut Draw| paxos_log::cast(&marking(paxos_log::drawn_narrow, draw));
    holds(&simulate(narrow, &seeds(first(1_000))));
    holds(&simulate(narrow, &seeds(first(1_000)).severity(short_faults())));
    holds(&simulate(|draw: &mut Draw| stored(&marking(paxos_log::drawn_stored, draw)), &seeds(first(1_000))));
    let losing = |draw: &mut Draw| paxos_log::cast(&marking(paxos_log::drawn_losing, draw));
    holds(&simulate(losing, &seeds(first(1_000)).severity(paxos_log::losing_severity())));
}

#[test]
fn a_member_that_marks_what_is_not_chosen_is_found() {
    let broken = |draw: &mut Draw| {
        paxos_log::cast(&marking(paxos_log::drawn, draw).altered(|node| node.breaking(Mutant::MarksUnchosen)))
    };
    found("MarksUnchosen", simulate(broken, &seeds(0..MUTANT_SEEDS_MAX)));
}

/// Node 1 leads for 30 commands, and node 2 for 30 more. Then a member restarts without a checkpoint, and misses a last command.
#[test]
fn a_member_that_restarts_gets_no_slot_again_that_it_had_applied_under_any_leader() {
    let seconds = Duration::from_secs;
    let failure = |restarted: u32, level| {
        let appends = |items: Range<u32>| items.map(|item| LogRequest::Append(item, item)).collect();
        let people = vec![(1, appends(0..30)), (2, appends(30..60)), (3, appends(60..61))];
        let shape = Shape { level, ..Shape::new(3, people).marking(50) };
        let cast = paxos_log::cast(&shape).always("the first votes stay", move |view| {
            let member = view.process(Pid::consensus(restarted, 0)).and_then(LogRole::node);
            let mut votes = member.into_iter().flat_map(Node::votes);
            votes.all(|(slot, vote)| slot >= 30 || (vote.ballot.node.0, vote.ballot.counter) == (1, 1))
        });
        let wall = Fault::Partition { side: vec![true, false, false], out: true, back: true, lasts: seconds(4) };
        let crash = Fault::Crash { node: restarted as usize - 1, down: seconds(4), tears: false };
        let faults = vec![(seconds(3), wall), (seconds(10), crash)];
        let asks_at = vec![vec![Duration::ZERO], vec![seconds(4)], vec![seconds(11)]];
        let plan = Plan { heals_at: seconds(15), faults, asks_at, ..Plan::calm(3) };
        run(&cast, &plan, &paxos_log::bounds(), 0, false).failure
    };
    for restarted in [1, 2] {
        assert_eq!(failure(restarted, LEVEL_MAX), None);
        assert!(failure(restarted, 0).is_some_and(|claim| claim.contains("the first votes stay")));
    }
}

/// Members are back before the messages that they sent before their crash have arrived.
fn short_faults() -> Severity {
    Severity { faulty_max: Duration::from_millis(300), lasts_max: Duration::from_millis(10), ..Severity::default() }
}

#[test]
fn lists_on_a_consensus_log_hold_when_restarts_are_quicker_than_messages() {
    holds(&simulate(lists, &seeds(first(2_000)).severity(short_faults())));
}

type Alter = fn(Node<Lists>) -> Node<Lists>;

fn broken(alter: Alter, range: Range<u64>) -> Report {
    simulate(|draw: &mut Draw| paxos_log::cast(&paxos_log::drawn(draw).altered(alter)), &seeds(range))
}

/// A member that was down for long is asked to read. In phase 1 it finds a change of members, behind which more was decided. It must ask
/// the new members before it answers.
#[test]
fn a_leader_that_lags_behind_a_change_of_members_does_not_answer_reads() {
    let report = broken(|node| node.breaking(Mutant::ReadsDuringChange), 1_093..1_094);
    assert_eq!(found("ReadsDuringChange", report), "the lists are linearizable");
}

/// A restarted member finds in phase 1 a change of members that an older slot has already made. Phase 1 stops there, as it must. When the
/// member applies the change, it must still treat it as a change: the later slots are decided, and must not get other commands.
#[test]
fn a_change_of_members_that_changes_nothing_ends_phase_one_all_the_same() {
    holds_but_for_what_is_rare(12_723);
}

/// The only remaining member does not know yet that it is a member. It must send the former members a request, or their messages do not
/// count.
#[test]
fn a_node_that_is_unaware_of_its_membership_asks_the_former_members() {
    holds_but_for_what_is_rare(21_524);
}

fn holds_but_for_what_is_rare(seed: u64) {
    let report = simulate(lists, &seeds(seed..seed + 1));
    assert!(report.failure.is_none(), "{report}");
}

macro_rules! breaking {
    ($($mutant:ident),* $(,)?) => {
        [$((stringify!($mutant), (|node: Node<Lists>| node.breaking(Mutant::$mutant)) as Alter)),*]
    };
}

/// Each mutant breaks one rule. The mutants of leases are in `swami_simulate`, where a claim reads the clocks; the reads of clients here
/// rarely expose them.
#[test]
fn broken_members_are_found_by_seeds_too() {
    for (name, alter) in breaking![
        ForgetsPromise,
        SaysBeforeDurable,
        SkipsPhaseOne,
        IgnoresVotes,
        DecidesAlone,
        ReadsUnconfirmed,
        ReadsBeforeBarrier,
        ReadsDuringChange,
        UsesMembersEarly,
        OrdersBehindChange,
        DropsSessions,
        ForgetsSessions,
    ] {
        found(name, broken(alter, 0..MUTANT_SEEDS_MAX));
    }
}

#[test]
fn broken_rules_of_copies_and_of_backpressure_are_found() {
    for (name, alter) in breaking![MixesCopies, TakesWithoutSpace, StaysFull, QueuesWithoutBound] {
        let broken = |draw: &mut Draw| stored(&paxos_log::drawn_stored(draw).altered(alter));
        found(name, simulate(broken, &seeds(0..MUTANT_SEEDS_MAX)));
    }
}

/// Three members keep little of the log, are told again and again to store what they have, and are back soon after a crash.
fn storing(alter: Alter, range: Range<u64>) -> Report {
    let make = |draw: &mut Draw| {
        let wishes = |node| (0..20).map(|item| LogRequest::Append(item % 2, node * 100 + item)).collect();
        let people = (1..=3).map(|node| (node, wishes(node))).collect();
        let kept = draw.below(3) as usize;
        let mut shape = Shape::new(3, people).keeping(kept).paged(draw.below(3) as usize + 1).altered(alter);
        shape.options.told_weight_max = 1;
        shape.options.copied_weight_max = *draw.pick(&[0, 256, 1 << 20]);
        shape.stores = (0..3).map(|_| draw.below(12) as usize + 4).collect();
        stored(&shape)
    };
    let (faulty_max, lasts_max) = (Duration::from_secs(3), Duration::from_millis(100));
    simulate(make, &seeds(range).severity(Severity { faulty_max, lasts_max, ..Severity::default() }))
}

#[test]
fn members_that_often_receive_copies_hold() {
    holds(&storing(|member| member, first(1_000)));
}

/// A restart finds the copy that became durable last. If the log was cut behind that copy in the meantime, what lies between is gone.
#[test]
fn a_member_that_applies_behind_a_copy_is_found() {
    let report = storing(|member| member.breaking(Mutant::AppliesBehindCopy), 0..MUTANT_SEEDS_MAX);
    let failure = found("AppliesBehindCopy", report);
    assert!(failure.contains("the store holds less than the log forgot"), "{failure}");
}

fn losing(alter: Alter, range: Range<u64>) -> Report {
    let lists = |draw: &mut Draw| paxos_log::cast(&paxos_log::drawn_losing(draw).altered(alter));
    simulate(lists, &seeds(range).severity(paxos_log::losing_severity()))
}

#[test]
fn lists_on_a_consensus_log_hold_when_disks_are_lost() {
    let report = losing(|member| member, first(2_000));
    holds(&report);
    assert!(report.counts.lost_disks > report.runs, "{report}");
}

/// Acknowledged commands are lost.
#[test]
fn members_that_answer_before_they_have_recalled_are_found_by_seeds_too() {
    let report = losing(|member| member.breaking(Mutant::AnswersBeforeRecall), 0..MUTANT_SEEDS_MAX);
    found("AnswersBeforeRecall", report);
}

/// One clock runs 1.5 times as fast as another, and faults last about as long as leases. This stresses everything that relies on leases.
fn wild_clocks() -> Severity {
    Severity {
        drift_max: Drift(200_000),
        lasts_max: Duration::from_secs(2),
        faulty_max: Duration::from_secs(10),
        ..Severity::default()
    }
}

#[test]
fn leases_hold_when_one_clock_runs_half_as_fast_again_as_another() {
    let leased = |draw: &mut Draw| {
        let term = draw.between(&(Duration::from_millis(100)..Duration::from_secs(2)));
        paxos_log::cast(&paxos_log::drawn(draw).leasing(Lease { term, drift_per_million: 500_000 }))
    };
    holds(&simulate(leased, &seeds(first(2_000)).severity(wild_clocks())));
}
