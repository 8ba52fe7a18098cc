//! Moves of each replication kind, step by step: what the nodes report, and the resulting state.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;

use quorate_model::{Machine, NodeId, Wire};

use super::super::keyspaces::{NewKeyspace, Replication};
use super::super::refusal::Refusal;
use super::super::system::{Addresses, Answer, Command, State, System};
use super::{Pass, Step};
use quorate_protocols::chain::{Change, Configuration};

const KEYSPACE: u32 = 1;

fn nodes(numbers: &[u32]) -> Vec<NodeId> {
    numbers.iter().copied().map(NodeId).collect()
}

/// Nodes 1 to 5, and a keyspace `k` on some of them that all have begun.
fn founded(replication: Replication, on: &[u32]) -> System {
    let addresses = |node| Addresses { peer: format!("{node}"), client: format!("{node}") };
    let registered = (1..=5).map(|node| (NodeId(node), addresses(node))).collect();
    let mut system = System::default();
    system.apply(1, &Command::Found { nodes: registered, chains: BTreeMap::new() });
    let wish = NewKeyspace { nodes: nodes(on), ..NewKeyspace::new("k", "/k/", replication, on.len() as u32) };
    assert_eq!(system.apply(1, &Command::Create(wish)), Answer::Created { keyspace: KEYSPACE });
    for node in on {
        let begin = Command::Begin { keyspace: KEYSPACE, node: NodeId(*node), nonce: u64::from(*node) };
        assert!(matches!(system.apply(1, &begin), Answer::Done { .. }));
    }
    system
}

fn ask(system: &mut System, command: Command) -> Result<(), Refusal> {
    assert_eq!(Command::from_bytes(command.to_bytes()), Ok(command.clone()));
    let before = system.state().clone();
    let answer = system.apply(1, &command);
    assert_eq!(State::from_bytes(system.state().to_bytes()).as_ref(), Ok(system.state()));
    match answer {
        Answer::Refused(refusal) => {
            assert_eq!(*system.state(), before, "nothing changes when it is refused");
            Err(refusal)
        }
        _ => Ok(()),
    }
}

fn move_to(system: &mut System, to: &[u32]) -> Result<(), Refusal> {
    ask(system, Command::Move { name: String::from("k"), to: nodes(to) })
}

/// Reports a step at the current revision of the move.
fn report(system: &mut System, step: Step) -> Result<(), Refusal> {
    let at = system.state().moves.get(&KEYSPACE).map_or(0, |ongoing| ongoing.at);
    ask(system, Command::Moved { keyspace: KEYSPACE, at, step })
}

fn holds(system: &System) -> Vec<u32> {
    system.state().keyspaces[&KEYSPACE].founders.iter().map(|node| node.0).collect()
}

/// The next voters, if all nodes are reachable.
fn voters(system: &System) -> Vec<NodeId> {
    system.state().voters(KEYSPACE, |_| true).expect("it moves")
}

fn has_arrived(system: &System) -> bool {
    system.state().moves.is_empty()
}

#[test]
fn registers_move_from_disk_to_disk_one_at_a_time() {
    let mut system = founded(Replication::Quorum, &[1, 2, 3]);
    assert_eq!(move_to(&mut system, &[4, 5]), Err(Refusal::Places(3)));
    assert_eq!(move_to(&mut system, &[3, 4, 5]), Ok(()));
    let state = system.state();
    assert!(state.has_part(KEYSPACE, NodeId(4)) && !state.has_part(KEYSPACE, NodeId(5)), "one at a time");
    let took = |node, nonce| Step::Took { node: NodeId(node), nonce };
    assert_eq!(report(&mut system, took(5, 50)), Err(Refusal::Late));
    assert_eq!(report(&mut system, took(4, 40)), Ok(()));
    assert_eq!(report(&mut system, took(5, 50)), Err(Refusal::Late), "node 4 has to copy first");
    assert!(system.state().lacks(KEYSPACE, NodeId(4)));
    assert_eq!(holds(&system), [1, 4, 3]);
    // Other nodes lose their disks meanwhile, and have to copy too.
    for node in [NodeId(1), NodeId(3)] {
        assert_eq!(ask(&mut system, Command::Replace { keyspace: KEYSPACE, node, nonce: 9 }), Ok(()));
    }
    assert_eq!(report(&mut system, Step::Holds(NodeId(4))), Ok(()));
    assert_eq!(system.state().newcomer(KEYSPACE), None, "node 3 stays, and has to copy first");
    assert_eq!(report(&mut system, Step::Holds(NodeId(3))), Ok(()));
    assert_eq!(system.state().newcomer(KEYSPACE), Some(NodeId(5)), "node 1 goes, and need not");
    assert_eq!(report(&mut system, took(5, 50)), Ok(()));
    assert!(!has_arrived(&system));
    assert_eq!(report(&mut system, Step::Holds(NodeId(5))), Ok(()));
    assert!(has_arrived(&system));
    let mut held = holds(&system);
    held.sort_unstable();
    assert_eq!(held, [3, 4, 5]);
    let registers = system.state().keyspaces[&KEYSPACE].registers.as_ref().expect("all had begun");
    assert_eq!(registers.storages.keys().copied().collect::<Vec<_>>(), nodes(&[3, 4, 5]));
}

#[test]
fn voters_change_one_at_a_time_and_only_after_the_newcomer_has_caught_up() {
    let mut system = founded(Replication::Consensus, &[1, 2, 3]);
    assert_eq!(move_to(&mut system, &[2, 3, 4]), Ok(()));
    assert_eq!(voters(&system), nodes(&[1, 2, 3]), "node 4 has yet to follow");
    assert_eq!(report(&mut system, Step::Holds(NodeId(5))), Err(Refusal::Late));
    assert_eq!(report(&mut system, Step::Holds(NodeId(4))), Ok(()));
    assert_eq!(voters(&system), nodes(&[2, 3, 4]));
    let without = |gone| system.state().voters(KEYSPACE, |node| node != NodeId(gone));
    assert_eq!(without(1), Some(nodes(&[2, 3, 4])), "who goes may be dead");
    assert_eq!(without(3), Some(nodes(&[1, 2, 3])), "node 4 may have promises to ask for, of all who stay");

    // The move is cancelled too late to keep node 4 out, so node 4 joins and leaves again.
    assert_eq!(move_to(&mut system, &[1, 2, 3]), Ok(()));
    assert!(system.state().has_part(KEYSPACE, NodeId(4)), "it may vote already");
    for next in [&[1, 2, 3, 4][..], &[1, 2, 3]] {
        assert_eq!(voters(&system), nodes(next));
        assert_eq!(report(&mut system, Step::Votes(nodes(next))), Ok(()));
        assert!(!has_arrived(&system), "what was wished before may still come");
    }
    assert!(system.state().has_come(KEYSPACE));
    assert_eq!(report(&mut system, Step::Votes(nodes(&[1, 2, 3]))), Ok(()));
    assert!(has_arrived(&system) && holds(&system) == [1, 2, 3]);

    // A single voter leaves only after the newcomer has joined.
    let mut system = founded(Replication::Consensus, &[1]);
    assert_eq!(move_to(&mut system, &[2]), Ok(()));
    assert_eq!(report(&mut system, Step::Holds(NodeId(2))), Ok(()));
    for next in [&[1, 2][..], &[2]] {
        assert_eq!(voters(&system), nodes(next));
        assert_eq!(report(&mut system, Step::Votes(nodes(next))), Ok(()));
    }
    assert_eq!(report(&mut system, Step::Votes(nodes(&[2]))), Ok(()));
    assert!(has_arrived(&system));
}

#[test]
fn a_gossip_replica_leaves_when_all_remaining_replicas_have_its_data() {
    let mut system = founded(Replication::Gossip, &[1, 2, 3]);
    assert_eq!(move_to(&mut system, &[3, 4, 5]), Ok(()));
    assert_eq!(holds(&system), [1, 2, 3, 4, 5], "all of them gossip meanwhile");
    assert_eq!(report(&mut system, Step::Left(NodeId(1))), Err(Refusal::Late), "nodes 4 and 5 have nothing yet");
    assert_eq!(system.state().heirs(KEYSPACE, NodeId(1)), None);
    assert_eq!(report(&mut system, Step::Holds(NodeId(4))), Ok(()));
    assert_eq!(move_to(&mut system, &[3, 4]), Ok(()));
    assert_eq!(holds(&system), [1, 2, 3, 4], "node 5 had nothing, and is not wanted any more");
    assert_eq!(system.state().heirs(KEYSPACE, NodeId(1)), Some(&*nodes(&[3, 4])));
    assert_eq!(report(&mut system, Step::Left(NodeId(3))), Err(Refusal::Late), "it stays");
    assert_eq!(report(&mut system, Step::Left(NodeId(1))), Ok(()));
    assert_eq!(report(&mut system, Step::Left(NodeId(2))), Ok(()));
    assert!(has_arrived(&system) && holds(&system) == [3, 4]);
}

/// Both nodes take the steps that `pass` gives them, until the move is complete.
#[test]
fn a_local_keyspace_is_handed_over_when_the_newcomer_has_caught_up() {
    let mut system = founded(Replication::Local, &[1]);
    assert_eq!(move_to(&mut system, &[2]), Ok(()));
    let first = Configuration::new(1, nodes(&[1]));
    let mut members = BTreeMap::from([(1, first.clone()), (2, first)]);
    let (mut done, mut is_whole) = (Vec::new(), false);
    while !has_arrived(&system) {
        let next = [1, 2].into_iter().find_map(|node| {
            let next = system.state().pass(KEYSPACE, NodeId(node), &members[&node], is_whole);
            Some((node, next?))
        });
        let Some((node, next)) = next else {
            assert!(!is_whole, "it stands still after {done:?}");
            is_whole = true; // the newcomer has copied
            done.push(String::from("copied"));
            continue;
        };
        match next {
            Pass::ActOn(next) => {
                assert!(next.prefix_len() > members[&node].prefix_len());
                assert!(next.is_member(NodeId(node)) || node == 2 || system.state().hands_over(KEYSPACE, NodeId(1)));
                done.push(format!("{node} acts on {next:?}"));
                members.insert(node, next);
            }
            Pass::Say(step) | Pass::SayWhenIdle(step) => {
                done.push(format!("{node} says {step:?}"));
                assert_eq!(report(&mut system, step), Ok(()));
            }
        }
        assert!(!(members[&1].is_member(NodeId(1)) && members[&2].is_member(NodeId(2))), "both serve: {done:?}");
    }
    assert_eq!(holds(&system), [2]);
    let expected = [
        "1 acts on 2: 1 +2",
        "1 says Line(2: 1 +2)",
        "2 acts on 2: 1 +2",
        "copied",
        "1 says Holds(NodeId(2))",
        "1 says Yields(NodeId(1))",
        "1 acts on 4: 2",
        "1 says Left(NodeId(1))",
        "2 acts on 4: 2",
        "2 says Holds(NodeId(2))",
    ];
    assert_eq!(done, expected);
}

/// An operator can cancel the move until the owner has yielded.
#[test]
fn a_local_keyspace_stays_if_its_move_is_cancelled_in_time() {
    let mut system = founded(Replication::Local, &[1]);
    assert_eq!(move_to(&mut system, &[2]), Ok(()));
    let joined = Configuration::new(1, nodes(&[1])).after(Change::Join(NodeId(2))).expect("it is no member");
    assert_eq!(report(&mut system, Step::Line(joined.clone())), Ok(()));
    assert_eq!(move_to(&mut system, &[1]), Ok(()));
    let alone = joined.after(Change::Leave(NodeId(2))).expect("it joins");
    assert_eq!(system.state().pass(KEYSPACE, NodeId(1), &joined, true), Some(Pass::ActOn(alone.clone())));
    let stays = Step::Holds(NodeId(1));
    assert_eq!(system.state().pass(KEYSPACE, NodeId(1), &alone, false), Some(Pass::Say(stays.clone())));
    assert_eq!(report(&mut system, stays), Ok(()));
    assert!(has_arrived(&system) && holds(&system) == [1]);

    assert_eq!(move_to(&mut system, &[2]), Ok(()));
    assert_eq!(report(&mut system, Step::Line(joined)), Ok(()));
    assert_eq!(report(&mut system, Step::Holds(NodeId(2))), Ok(()));
    assert!(system.state().hands_over(KEYSPACE, NodeId(1)));
    assert_eq!(move_to(&mut system, &[1]), Ok(()), "the other one may have died");
    assert!(!system.state().hands_over(KEYSPACE, NodeId(1)));
    assert_eq!(move_to(&mut system, &[2]), Ok(()));
    assert_eq!(report(&mut system, Step::Holds(NodeId(2))), Ok(()));
    assert_eq!(report(&mut system, Step::Yields(NodeId(1))), Ok(()));
    assert_eq!(move_to(&mut system, &[1]), Err(Refusal::Unready(String::from("k"))), "it may be gone from there");
}

#[test]
fn a_drain_moves_the_keyspaces_of_a_node_or_names_those_that_cannot_move() {
    for replication in [Replication::Consensus, Replication::Quorum, Replication::Gossip] {
        let mut system = founded(replication, &[1, 2, 3]);
        assert_eq!(ask(&mut system, Command::Drain(NodeId(1))), Ok(()));
        assert_eq!(system.state().moves[&KEYSPACE].to, nodes(&[4, 2, 3]));
        assert_eq!(ask(&mut system, Command::Remove(NodeId(4))), Ok(()));
        assert_eq!(system.state().moves[&KEYSPACE].to, nodes(&[5, 2, 3]), "the one that was to come goes, too");
        let kept = Err(Refusal::Irreplaceable(NodeId(5), vec![String::from("k")]));
        assert_eq!(ask(&mut system, Command::Remove(NodeId(5))), kept, "{replication:?}");
        assert_eq!(move_to(&mut system, &[1, 2, 3]), Err(Refusal::OutOfService(NodeId(1))));
    }
    let mut system = founded(Replication::Local, &[1]);
    assert_eq!(ask(&mut system, Command::Remove(NodeId(1))), Ok(()));
    assert!(system.state().nodes.contains_key(&NodeId(1)), "it has to give what only it has");
    assert_eq!(
        ask(&mut system, Command::Lose(NodeId(1))),
        Err(Refusal::Irreplaceable(NodeId(1), vec![String::from("k")]))
    );

    let mut system = founded(Replication::Gossip, &[1, 2]);
    assert_eq!(ask(&mut system, Command::Remove(NodeId(1))), Ok(()));
    assert_eq!(holds(&system), [1, 2, 3]);
    assert_eq!(ask(&mut system, Command::Lose(NodeId(1))), Ok(()));
    assert!(holds(&system) == [2, 3] && !system.state().nodes.contains_key(&NodeId(1)), "nobody waits for it");
    assert!(system.state().lacks(KEYSPACE, NodeId(3)));
    assert_eq!(ask(&mut system, Command::Lose(NodeId(2))), Ok(()));
    assert!(has_arrived(&system), "nobody is left to copy from");
}

#[test]
fn a_report_about_an_earlier_revision_of_a_move_is_refused() {
    let mut system = founded(Replication::Consensus, &[1, 2, 3]);
    assert_eq!(report(&mut system, Step::Votes(nodes(&[1]))), Err(Refusal::Late), "it does not move");
    assert_eq!(move_to(&mut system, &[3, 4, 5]), Ok(()));
    let at = system.state().moves[&KEYSPACE].at;
    assert_eq!(report(&mut system, Step::Holds(NodeId(4))), Ok(()));
    let late = Command::Moved { keyspace: KEYSPACE, at, step: Step::Votes(nodes(&[1, 2, 3])) };
    assert_eq!(ask(&mut system, late), Err(Refusal::Late));
}

#[test]
fn registers_with_a_quorum_of_one_disk_cannot_move() {
    let mut system = founded(Replication::Quorum, &[1]);
    let single = Err(Refusal::Single(String::from("k")));
    assert_eq!(move_to(&mut system, &[2]), single, "nobody else could know what it has");
    assert_eq!(
        ask(&mut system, Command::Drain(NodeId(1))),
        Err(Refusal::Irreplaceable(NodeId(1), vec![String::from("k")]))
    );
}
