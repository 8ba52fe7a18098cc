//! Membership by gossip in every interleaving of small instances. Each of its rules is broken on purpose, and some interleaving shows it.
//!
//! Alarms ring when nothing else can happen, in any order. So every message that is not lost arrives before any timeout, and a suspicion
//! may expire before the suspected member learns of it. The claims about false deaths therefore hold however short suspicions are.

use expect_test::{Expect, expect};
use quorate_checker::models::gossip::{Mortal, Shape, cast, explored, nobody_is_buried_alive, nobody_is_slandered};
use quorate_checker::{Faults, View};
use quorate_model::NodeId;
use quorate_protocols::gossip::{Member, Mutant, Standing};

use crate::support::explored::{self as run, faults, holds};

#[test]
fn without_a_fault_nobody_is_suspected() {
    let cast = explored(&Shape::new(3)).always("nobody who is up is suspected", nobody_is_slandered);
    holds(&cast, faults(), expect!["holds: 416 states, 676 transitions, depth 15"]);
}

/// A member is suspected only after a failed probe, and two losses cannot fail a probe: the member is pinged twice directly, and also
/// through a helper.
#[test]
fn with_two_lost_messages_nobody_is_suspected() {
    let cast = explored(&Shape::new(3)).always("nobody who is up is suspected", nobody_is_slandered);
    holds(&cast, faults().losses(2), expect!["holds: 20094 states, 39968 transitions, depth 26"]);
}

/// Two members have no helper, so any loss may make one of them declare the other dead, but never for ever.
#[test]
fn whatever_was_lost_a_member_that_is_up_is_known_to_be_alive_again() {
    let cast = explored(&Shape::new(2)).sometimes("a loss buries someone alive", |view| !nobody_is_buried_alive(view));
    holds(&cast, faults().losses(3).copies(1), expect!["holds: 3240 states, 6266 transitions, depth 21"]);
}

#[test]
fn three_members_that_meet_through_their_seeds_all_learn_of_each_other() {
    let shape = Shape::new(3).strangers();
    let cast = explored(&shape).always("nobody who is up is suspected", nobody_is_slandered);
    holds(&cast, faults(), expect!["holds: 7180 states, 13594 transitions, depth 33"]);
}

#[test]
fn two_members_learn_of_each_other_whatever_is_lost_or_duplicated() {
    let expected = expect!["holds: 1512 states, 3234 transitions, depth 18"];
    holds(&explored(&Shape::new(2).strangers()), faults().losses(1).copies(1), expected);
}

/// Whether `check` holds for every member that is up.
fn all(view: &View<'_, Mortal>, check: impl Fn(&Member) -> bool) -> bool {
    view.processes().filter_map(|(_, it)| it.member()).all(check)
}

#[test]
fn a_member_that_crashed_comes_back_in_a_later_epoch() {
    let is_back = |member: &Member| {
        member.facts().any(|fact| fact.node != member.node() && fact.is_alive() && fact.incarnation.epoch > 1)
    };
    let cast = explored(&Shape::new(2))
        .sometimes("someone is known in a later epoch", move |view| !all(view, |member| !is_back(member)));
    holds(&cast, faults().crashes(2).losses(1), expect!["holds: 39659 states, 106726 transitions, depth 40"]);
}

#[test]
fn three_members_hold_with_a_crash_of_any() {
    holds(&explored(&Shape::new(3)), faults().crashes(1), expect!["holds: 91775 states, 169685 transitions, depth 46"]);
    #[cfg(feature = "proofs")]
    holds(
        &explored(&Shape::new(3)),
        faults().crashes(1).losses(1),
        expect!["holds: 3911522 states, 7314186 transitions, depth 65"],
    );
}

#[test]
fn a_member_that_falls_silent_is_eventually_declared_dead() {
    let dead = |member: &Member| member.fact(NodeId(3)).is_some_and(|held| held.standing == Standing::Dead);
    let mut shape = Shape::new(3).mortal(3);
    shape.options.health_worst = 0; // without clocks, the length of a timeout makes no difference
    let cast = explored(&shape).sometimes("all hold it dead", move |view| all(view, dead));
    holds(&cast, faults(), expect!["holds: 697909 states, 1402158 transitions, depth 65"]);
    #[cfg(feature = "proofs")]
    holds(&cast, faults().losses(1), expect!["holds: 3831161 states, 8551718 transitions, depth 70"]);
}

#[test]
fn a_silent_member_of_two_is_eventually_declared_dead_whatever_is_lost() {
    let expected = expect!["holds: 906 states, 2575 transitions, depth 16"];
    holds(&explored(&Shape::new(2).mortal(2)), faults().losses(1).copies(1), expected);
}

#[test]
fn a_member_that_leaves_is_known_to_have_left() {
    let left = |view: &View<'_, Mortal>| {
        let one = view.processes().find_map(|(_, it)| it.member());
        one.is_some_and(|member| member.fact(NodeId(2)).is_some_and(|held| held.standing == Standing::Left))
    };
    let cast = explored(&Shape { leaves: vec![2], ..Shape::new(2) })
        .sometimes("the other one knows", left)
        .possible("whoever asked for it is answered", |view| view.all_answered());
    holds(&cast, faults().losses(1), expect!["holds: 84 states, 206 transitions, depth 9"]);
}

/// Explores `shape` with every member altered. The rule that it breaks must be refuted.
fn refuted(shape: Shape, faults: Faults, alter: fn(Member) -> Member, expected: Expect) {
    run::refuted(&explored(&shape.altered(alter)), faults, expected);
}

#[test]
fn a_member_that_never_refutes_is_refuted() {
    refuted(
        Shape::new(2),
        faults().losses(2),
        |member| member.breaking(Mutant::NeverRefutes),
        expect!["refuted in 7 steps: all can still be known and told"],
    );
}

#[test]
fn a_member_that_refutes_without_raising_its_incarnation_is_refuted() {
    refuted(
        Shape::new(2),
        faults().losses(2),
        |member| member.breaking(Mutant::RefutesWithoutRaising),
        expect!["refuted in 7 steps: all can still be known and told"],
    );
}

#[test]
fn a_member_that_spreads_a_rumour_for_ever_is_refuted() {
    refuted(
        Shape::new(2).strangers(),
        faults(),
        |member| member.breaking(Mutant::TellsForEver),
        expect!["refuted in 0 steps: all can still be known and told"],
    );
}

#[test]
fn a_member_that_never_compares_is_refuted() {
    refuted(
        Shape::new(2).strangers(),
        faults(),
        |member| member.breaking(Mutant::NeverCompares),
        expect!["refuted in 0 steps: all can still be known and told"],
    );
}

/// A ping is lost. The next ping carries the suspicion, and the answer that refutes it is lost. The same happens in the other direction.
/// Then each member considers the other dead, and never contacts it again.
#[test]
fn a_member_that_never_contacts_dead_members_is_refuted() {
    refuted(
        Shape::new(2),
        faults().losses(8),
        |member| member.breaking(Mutant::LeavesTheLost),
        expect!["refuted in 20 steps: all can still be known and told"],
    );
}

#[test]
fn a_member_that_begins_each_epoch_with_the_same_number_is_refuted() {
    refuted(
        Shape::new(2),
        faults().losses(2).crashes(1),
        |member| member.breaking(Mutant::ForgetsEpoch),
        expect!["refuted in 13 steps: nobody holds an incarnation that its member has not reached"],
    );
}

#[test]
fn a_member_that_never_probes_indirectly_is_refuted() {
    let shape = Shape::new(3).altered(|member| member.breaking(Mutant::AsksNoHelp));
    let cast = cast(&shape).always("nobody who is up is suspected", nobody_is_slandered);
    run::refuted(&cast, faults().losses(2), expect!["refuted in 9 steps: nobody who is up is suspected"]);
}
