//! A whole cluster under every fault that the simulator has. Each node runs all processes of a real node. One seed is one history.

use std::ops::Range;
use std::time::Duration;

use quorate_checker::models::Lists;
use quorate_checker::models::chain::ListRequest;
use quorate_checker::models::cluster::{self, Alter, Shape, drawn, severity};
use quorate_checker::simulate;
use quorate_checker::simulate::{Draw, Report, Severity};
use quorate_control::swami::{self, Swami, System};
use quorate_model::NodeId;
use quorate_protocols::chain::{Mutant, Node};
use quorate_protocols::paxos::log;

use crate::support::simulated::{MUTANT_SEEDS_MAX, first, found, holds, seeds};

fn run(shape: impl Fn(&mut Draw) -> Shape + Sync, severity: Severity, range: Range<u64>) -> Report {
    let seeds = seeds(range).severity(severity).bounds(cluster::bounds());
    simulate(|draw: &mut Draw| cluster::cast(&shape(draw)), &seeds)
}

#[test]
fn a_cluster_holds_under_every_fault() {
    let report = run(drawn, severity(), first(2_000));
    holds(&report);
    assert!(report.counts.lost_disks > report.runs / 4, "{report}");
}

#[test]
fn users_are_added_once_and_survive_every_fault() {
    holds(&simulate(cluster::with_users, &seeds(first(1_000)).severity(severity()).bounds(cluster::bounds())));
}

fn breaking(node: fn(Node<Lists>) -> Node<Lists>) -> Alter {
    Alter { node, ..Alter::default() }
}

fn deciding(swami: fn(Swami) -> Swami) -> Alter {
    Alter { swami, ..Alter::default() }
}

fn voting(log: fn(log::Node<System>) -> log::Node<System>) -> Alter {
    Alter { log, ..Alter::default() }
}

/// Looks for a history that shows that a rule is broken. Where one history in thousands does, the search begins near such a history.
fn is_found(name: &str, from: u64, severity: Severity, shape: impl Fn(&mut Draw) -> Shape + Sync) {
    found(name, run(shape, severity, from..from + MUTANT_SEEDS_MAX));
}

/// Each mutant breaks one rule of one process, and the whole cluster then violates a claim.
#[test]
fn broken_rules_are_found_in_the_whole_cluster() {
    for (name, alter) in [
        ("two configurations acknowledge", breaking(|it| it.breaking(Mutant::HearsOldConfigurations))),
        ("a joiner is a member before it has everything", breaking(|it| it.breaking(Mutant::AdmitsEarly))),
        ("a lease is counted from its grant", breaking(|it| it.breaking(Mutant::CountsFromGrant))),
        (
            "what clocks differ by is ignored",
            deciding(|it| it.patient(Duration::ZERO).breaking(swami::Mutant::IgnoresDrift)),
        ),
    ] {
        is_found(name, 0, severity(), |draw| Shape { alter, ..drawn(draw) });
    }
}

/// A client writes a list at one node, and clients of all other nodes read it. The swami removes a silent member as early as it may.
#[test]
fn a_member_that_reads_after_its_lease_is_found() {
    let alter = breaking(|it| it.breaking(Mutant::ReadsAfterLease));
    is_found("a member reads after its lease", 0, severity(), |draw| {
        let drawn = drawn(draw);
        let writer = draw.below(drawn.node_count.into()) as u32 + 1;
        let wishes = |node| match node == writer {
            true => (0..30).map(|item| ListRequest::Append(0, item)).collect(),
            false => vec![ListRequest::Read(0); 30],
        };
        let people = (1..=drawn.node_count).map(|node| (node, wishes(node))).collect();
        Shape { alter, people, keepers: Vec::new(), patience_max: Duration::ZERO, ..drawn }
    });
}

/// Only the whole cluster shows what these rules are for:
/// - `TakesLostPlace`: a node whose disk was lost hears of the configuration in which it still is a member. If it took that place, it would
///   get a lease, and when the other members fell silent it would stay, with an empty disk.
/// - `TakesLateWelcomes`: a successor's `Welcome` arrives late, when its predecessor has already sent it more. The predecessor must not
///   take that for a lost disk.
#[test]
fn a_node_that_lost_its_disk_is_distinguished_from_a_slow_one() {
    for (name, from, alter) in [
        ("TakesLostPlace", 0, breaking(|it| it.breaking(Mutant::TakesLostPlace))),
        ("TakesLateWelcomes", 300, breaking(|it| it.breaking(Mutant::TakesLateWelcomes))),
    ] {
        is_found(name, from, severity(), |draw| Shape { alter, ..drawn(draw) });
    }
}

/// A member of the `_system` log does not know that it was removed, and campaigns. The other members must answer it, although they keep
/// renewing the lease of another leader.
#[test]
fn a_former_member_of_the_log_is_answered() {
    let waiting = voting(|it| it.breaking(log::Mutant::KeepsFormerMembersWaiting));
    is_found("KeepsFormerMembersWaiting", 0, severity(), |draw| electing(waiting, draw));
}

/// One of four members loses its disk while the chain shrinks to two, and another one is paused.
#[test]
fn several_members_do_not_leave_on_one_sign_of_life() {
    let reusing = deciding(|it| it.breaking(swami::Mutant::ReusesSignOfLife));
    is_found("ReusesSignOfLife", 678, severity(), |draw| Shape { alter: reusing, ..drawn(draw) });
}

/// A chain must shrink while a member is down whose lease may still be valid. The swami must not remove the healthy members one after the
/// other, which would leave only the member that is down.
#[test]
fn healthy_members_are_not_removed_in_place_of_a_silent_one() {
    let trusting = deciding(|it| it.breaking(swami::Mutant::TrustsTheSilent));
    is_found("TrustsTheSilent", 0, dense(), |draw| Shape { alter: trusting, ..drawn(draw) });
}

/// At every node, an operator repeatedly changes the members of the `_system` log.
fn electing(alter: Alter, draw: &mut Draw) -> Shape {
    let drawn = drawn(draw);
    let mut members = |_| {
        let first = draw.below(drawn.node_count.into()) as u32;
        log::Request::Members((first..first + 3).map(|at| NodeId(at % drawn.node_count + 1)).collect::<Vec<_>>().into())
    };
    let keepers = (1..=drawn.node_count).map(|node| (node, (0..4).map(&mut members).collect())).collect();
    Shape { alter, keepers, ..drawn }
}

/// Gossip suspects and clears nodes, whether or not they are healthy. Its reports are only advice, and never cost an acknowledged write.
#[test]
fn a_cluster_holds_whatever_gossip_says() {
    let suspecting = |draw: &mut Draw| {
        let drawn = drawn(draw);
        let mut news = |_| {
            let node = NodeId(draw.below(drawn.node_count.into()) as u32 + 1);
            if draw.per_mille(700) {
                swami::Message::Gossip(swami::Gossip::Suspected(node))
            } else {
                swami::Message::Gossip(swami::Gossip::Alive(node))
            }
        };
        // In the end gossip clears all nodes, because the swami never asks a suspected node to join.
        let all_alive =
            || (1..=drawn.node_count).map(|node| swami::Message::Gossip(swami::Gossip::Alive(NodeId(node))));
        let gossip = (1..=drawn.node_count).map(|_| (0..8).map(&mut news).chain(all_alive()).collect()).collect();
        Shape { gossip, ..drawn }
    };
    holds(&run(suspecting, severity(), first(2_000)));
}

#[test]
fn a_moving_chain_holds_under_every_fault_and_reaches_its_target_nodes() {
    holds(&run(cluster::drawn_moving, severity(), first(2_000)));
    let alter = breaking(|it| it.breaking(Mutant::AdmitsEarly));
    let early = |draw: &mut Draw| Shape { alter, ..cluster::drawn_moving(draw) };
    is_found("a chain moves to a node that has not everything", 0, severity(), early);
}

#[test]
fn a_chain_holds_under_every_fault_while_shifts_begin_and_are_given_up() {
    holds(&run(cluster::drawn_shifting, severity(), first(2_000)));
}

/// One fault follows the other: a disk is lost, and the other members fall silent while the node of that disk may still have a lease.
fn dense() -> Severity {
    Severity { faulty_max: Duration::from_secs(4), faults_max: 16, disk_losses_max: 12, ..severity() }
}

#[test]
fn a_cluster_holds_when_one_fault_follows_the_other() {
    holds(&run(drawn, dense(), first(500)));
}
