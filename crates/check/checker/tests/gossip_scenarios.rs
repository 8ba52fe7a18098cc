//! Scenarios of gossip: each script shows one behaviour, step by step.

use quorate_checker::models::gossip::{Shape, cast};
use quorate_model::{NodeId, Pid};
use quorate_protocols::gossip::{LocalMessage, Message};

use crate::support::scenario::check_file;

/// Plays a script on an instance with one client at each member. Requests: `leave`, `members`, `linked 2`.
fn play(name: &str, shape: &Shape) {
    let people = 1..=shape.member_count;
    let cast = people.fold(cast(shape), |cast, node| cast.asks(Pid::outside(node, 0), Pid::gossip(node), []));
    check_file(&format!("gossip/{name}.txt"), &cast, |words| match words {
        "leave" => Some(Message::Local(LocalMessage::Leave)),
        "members" => Some(Message::Local(LocalMessage::Members)),
        _ => words
            .strip_prefix("linked ")?
            .parse()
            .ok()
            .map(|node| Message::Local(LocalMessage::Connected(NodeId(node)))),
    });
}

#[test]
fn a_helper_probes_a_member_that_cannot_be_reached_directly() {
    play("indirect_probe", &Shape::new(3));
}

#[test]
fn a_helper_that_gets_no_answer_says_so() {
    play("nack", &Shape::new(3));
}

#[test]
fn a_suspected_member_learns_of_the_suspicion_and_refutes_it() {
    play("refute", &Shape::new(2));
}

#[test]
fn a_member_that_is_reachable_again_refutes_at_once() {
    play("linked", &Shape::new(2));
}

#[test]
fn a_member_that_refuted_in_vain_refutes_again() {
    play("refuted_in_vain", &Shape::new(2));
}

#[test]
fn a_member_that_was_declared_dead_learns_of_it_and_comes_back() {
    play("buried_alive", &Shape::new(2));
}

#[test]
fn a_restarted_member_comes_back_in_a_later_epoch() {
    play("later_life", &Shape::new(2).altered(|member| member.observed_by(Pid::outside(1, 0))));
}

#[test]
fn a_member_that_lost_its_disk_continues_above_its_last_known_incarnation() {
    play("lost_disk", &Shape::new(2));
}

#[test]
fn a_member_announces_that_it_leaves() {
    play("leave", &Shape::new(2));
}

#[test]
fn strangers_meet_by_their_seeds() {
    play("meet", &Shape::new(3).strangers());
}

#[test]
fn a_member_that_was_paused_suspects_no_other_member() {
    play("slept", &Shape::new(3));
}
