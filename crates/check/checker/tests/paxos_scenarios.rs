//! Scenarios of Paxos: each script shows one behaviour, step by step.

use std::cell::Cell;
use std::time::Duration;

use quorate_checker::models::Lists;
use quorate_checker::models::paxos_log::{self, LogRequest, Shape, request};
use quorate_checker::models::paxos_register;
use quorate_protocols::paxos::log::{Lease, LocalMessage, Message, Mutant};
use quorate_protocols::paxos::register;

use crate::support::scenario::check_file;

/// Plays a script on a register with three acceptors and two proposers. Requests: `write VALUE`.
fn play_register(name: &str) {
    let token = Cell::new(0);
    let cast = paxos_register::cast(&paxos_register::Shape::new(3, vec![vec![], vec![]]));
    check_file(&format!("paxos/{name}.txt"), &cast, |words| {
        token.set(token.get() + 1);
        let value = words.strip_prefix("write ")?.parse().ok()?;
        Some(register::LocalMessage::Ask { token: token.get(), value }.into())
    });
}

/// Plays a script on a log of three nodes with one client each. Requests: `append KEY ITEM`, `read KEY`, `members NODE...`.
fn play_log(name: &str, alter: impl Fn(Shape) -> Shape) {
    play_log_of(3, name, alter);
}

fn play_log_of(node_count: u32, name: &str, alter: impl Fn(Shape) -> Shape) {
    let token = Cell::new(0);
    let shape = alter(Shape::new(node_count, (1..=node_count).map(|node| (node, vec![])).collect()));
    check_file(&format!("paxos/{name}.txt"), &paxos_log::cast(&shape), |words| {
        token.set(token.get() + 1);
        Some(Message::<Lists>::Local(LocalMessage::Ask { token: token.get(), request: request(&wish(words)?) }))
    });
}

fn wish(words: &str) -> Option<LogRequest> {
    match words.split_whitespace().collect::<Vec<_>>().as_slice() {
        ["append", key, item] => Some(LogRequest::Append(key.parse().ok()?, item.parse().ok()?)),
        ["read", key] => Some(LogRequest::Read(key.parse().ok()?)),
        ["members", nodes @ ..] => {
            Some(LogRequest::Members(nodes.iter().map(|node| node.parse().ok()).collect::<Option<_>>()?))
        }
        _ => None,
    }
}

#[test]
fn a_register_is_written_in_two_phases() {
    play_register("write_once");
}

#[test]
fn a_second_proposer_proposes_the_value_that_it_finds_instead_of_its_own() {
    play_register("second_proposer");
}

#[test]
fn proposers_that_refuse_each_other_wait_longer_each_time() {
    play_register("duel");
}

#[test]
fn the_first_command_takes_two_phases_and_the_next_takes_one() {
    play_log("first_command", |shape| shape);
}

#[test]
fn a_read_asks_a_quorum_whether_the_leader_still_leads() {
    play_log("read_round", |shape| shape);
}

#[test]
fn a_new_leader_proposes_again_what_may_have_been_chosen() {
    play_log("leader_crash", |shape| shape);
}

#[test]
fn a_deposed_leader_learns_of_it_and_follows() {
    play_log("deposed", |shape| shape);
}

#[test]
fn commands_that_come_while_the_window_is_full_travel_together() {
    play_log("window", |mut shape| {
        (shape.options.window_len_max, shape.options.batch_weight_max) = (1, 100);
        shape
    });
}

#[test]
fn a_window_of_many_batches_is_bounded_by_its_weight() {
    play_log("window_weight", |mut shape| {
        shape.options.window_weight_max = 1;
        shape
    });
}

#[test]
fn a_member_that_lags_behind_the_start_of_the_log_gets_a_copy() {
    play_log("copy", |shape| shape.keeping(0));
}

/// The copy includes the commands that were in flight at the receiving member, so its client still gets their answers.
#[test]
fn a_member_that_gets_a_copy_still_answers_its_own_client() {
    play_log("copy_answers", |shape| shape.keeping(0));
    play_log("mutant_forgets_others", |shape| {
        shape.keeping(0).altered(|member| member.breaking(Mutant::ForgetsOthers))
    });
}

#[test]
fn a_change_of_members_is_chosen_by_the_old_and_followed_by_phase_one_with_the_new() {
    play_log("members", |shape| Shape { member_count: 2, ..shape });
}

#[test]
fn a_member_that_lost_its_disk_decides_nothing_before_all_others_have_answered() {
    play_log("recall", Shape::losing);
}

/// A member recalls only from answers to its current epoch, because it has voted since the other members sent the older answers.
#[test]
fn old_answers_do_not_count() {
    play_log("recall_old_answers", Shape::losing);
    play_log("mutant_counts_old_answers", |shape| {
        shape.losing().altered(|member| member.breaking(Mutant::CountsOldAnswers))
    });
}

/// Three of five members have answered, which includes one of each quorum that the recalling member was part of. But the candidate that
/// holds its promise is not among them, and a member that answered promises to that candidate later.
#[test]
fn recalling_from_one_member_of_each_quorum_is_not_enough() {
    play_log_of(5, "mutant_recalls_from_few", |shape| {
        shape.losing().altered(|member| member.breaking(Mutant::RecallsFromFew))
    });
}

const LEASE: Lease = Lease { term: Duration::from_secs(2), drift_per_million: 1_000 };

#[test]
fn restarted_members_wait_for_the_leases_that_they_may_have_granted() {
    play_log("lease_after_restart", |shape| shape.leasing(LEASE));
}

/// The third member was cut off, campaigned in vain, and returns with a promise above the leader's ballot. No other member can lead during
/// the lease, so the leader continues at once with a higher ballot.
#[test]
fn a_leader_with_a_lease_continues_when_a_failed_candidate_refuses_it() {
    play_log("refused_with_lease", |shape| shape.leasing(LEASE));
}

/// Seeds do not reliably find this: both members that granted the lease must restart while it is valid.
#[test]
fn members_that_forget_over_a_restart_what_they_granted_are_refuted() {
    play_log("mutant_forgets_grant", |shape| {
        shape.leasing(LEASE).altered(|member| member.breaking(Mutant::ForgetsGrant))
    });
}
