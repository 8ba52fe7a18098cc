//! Changes of voters and removals of nodes, from every state of up to five nodes: neither takes a majority away.
//!
//! The rules are those of production. A mutant misleads them, or alters what they return.

use std::collections::BTreeSet;

use quorate_control::swami::placement::Part;
use quorate_control::swami::{Addresses, Command, Founded, NewKeyspace, Replication, State, System, next_voters};
use quorate_model::{Machine as _, NodeId};

type Nodes = BTreeSet<NodeId>;

const NODE_COUNT: u32 = 5;

fn all() -> Vec<NodeId> {
    (1..=NODE_COUNT).map(NodeId).collect()
}

fn subsets() -> impl Iterator<Item = Nodes> {
    (0..1u32 << NODE_COUNT).map(|bits| all().into_iter().filter(|node| (bits >> (node.0 - 1)) & 1 == 1).collect())
}

fn has_majority(voters: &Nodes, up: &Nodes) -> bool {
    voters.intersection(up).count() > voters.len() / 2
}

/// What the leader of the default keyspace sees. A node that is `up` and no voter has followed the log to its end.
#[derive(Clone, Debug)]
struct Seen {
    voters: Nodes,
    wanted: Nodes,
    up: Nodes,
}

type Step = fn(&Seen) -> Option<Nodes>;

fn step_by(seen: &Seen, there: &Nodes, caught_up: &Nodes) -> Option<Nodes> {
    let [voters, wanted] = [&seen.voters, &seen.wanted].map(|nodes| nodes.iter().copied().collect::<Vec<_>>());
    next_voters(&voters, &wanted, |node| there.contains(&node), |node| caught_up.contains(&node)).map(Nodes::from_iter)
}

fn step(seen: &Seen) -> Option<Nodes> {
    step_by(seen, &seen.up, &seen.up)
}

/// The claim that the steps from `seen` break, if any.
fn broken_by_steps(mut seen: Seen, step: Step) -> Option<&'static str> {
    for _ in 0..2 * NODE_COUNT {
        let Some(next) = step(&seen) else { break };
        let staying = &next & &seen.voters;
        // A newcomer that loses its disk votes again only after all other voters have answered it.
        let can_recall = !staying.is_empty() && staying.is_subset(&seen.up);
        if !has_majority(&next, &seen.up) {
            return Some("a majority is up");
        }
        if !can_recall && !has_majority(&next, &(&staying & &seen.up)) {
            return Some("the newcomer may lose its disk");
        }
        seen.voters = next;
    }
    let is_due = (&seen.voters | &seen.wanted).is_subset(&seen.up);
    (is_due && seen.voters != seen.wanted).then_some("the wanted nodes vote in the end")
}

/// All claims that `step` breaks in some state with a leader.
fn broken_by(step: Step) -> BTreeSet<&'static str> {
    let led = subsets().flat_map(|voters| subsets().map(move |up| (voters.clone(), up)));
    let states = led.filter(|(voters, up)| has_majority(voters, up)).flat_map(|(voters, up)| {
        let wanted = subsets().filter(|wanted| !wanted.is_empty());
        wanted.map(move |wanted| Seen { voters: voters.clone(), wanted, up: up.clone() })
    });
    states.filter_map(|seen| broken_by_steps(seen, step)).collect()
}

#[test]
fn the_voters_reach_the_wanted_ones_and_keep_a_majority_on_the_way() {
    assert_eq!(broken_by(step), [].into());
}

#[test]
fn broken_rules_about_voters_are_found() {
    let mutants: [(&str, Step, &str); 4] = [
        ("counts absent voters", |it| step_by(it, &it.voters, &it.up), "a majority is up"),
        ("admits a node that is behind", |it| step_by(it, &it.up, &it.wanted), "a majority is up"),
        (
            "replaces the only voter at once",
            |it| step(it).map(|next| if it.voters.len() == 1 { &next & &it.wanted } else { next }),
            "the newcomer may lose its disk",
        ),
        (
            "never shrinks",
            |it| step(it).filter(|next| next.len() >= it.voters.len()),
            "the wanted nodes vote in the end",
        ),
    ];
    for (name, mutant, claim) in mutants {
        assert!(broken_by(mutant).contains(claim), "{name}");
    }
}

/// Whether the removal of a node is accepted while these nodes are up.
type Accepts = fn(&State, NodeId, &Nodes) -> bool;

const HOLDERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// All nodes vote in the `_system` log, and three of them in a keyspace.
fn founded() -> System {
    let addresses = |node: NodeId| Addresses { peer: format!("n{}:1", node.0), client: format!("n{}:2", node.0) };
    let nodes = all().into_iter().map(|node| (node, addresses(node))).collect();
    let chain = Founded { wanted_len: NODE_COUNT, members: all() };
    let keyspace = NewKeyspace { nodes: HOLDERS.into(), ..NewKeyspace::new("k", "/k/", Replication::Consensus, 3) };
    let mut system = System::default();
    system.apply(0, &Command::Found { nodes, chains: [(0, chain)].into() });
    system.apply(0, &Command::Create(keyspace));
    system
}

/// Removes these nodes as far as that is accepted, and stops each at once. Returns the part whose remaining voters lose their majority.
fn stopped_by(removals: [NodeId; 2], mut up: Nodes, accepts: Accepts) -> Option<Part> {
    let mut system = founded();
    let mut parts = [(Part::System, Nodes::from_iter(all())), (Part::Keyspace(1), HOLDERS.into())];
    for node in removals {
        if !accepts(system.state(), node, &up) {
            continue;
        }
        system.apply(0, &Command::Remove(node));
        for (part, voters) in &mut parts {
            let had_majority = has_majority(voters, &up);
            if voters.remove(&node) && had_majority && !has_majority(voters, &up) {
                return Some(*part);
            }
        }
        up.remove(&node);
    }
    None
}

/// A part that two removals stop, whichever nodes are up.
fn stopped(accepts: Accepts) -> Option<Part> {
    let mut pairs = all().into_iter().flat_map(|first| all().into_iter().map(move |second| [first, second]));
    pairs.find_map(|removals| subsets().find_map(|up| stopped_by(removals, up, accepts)))
}

#[test]
fn no_accepted_removal_takes_a_majority_away() {
    assert_eq!(stopped(|state, node, up| state.objection_to_removal(node, &all(), up).is_none()), None);
}

#[test]
fn broken_rules_about_removals_are_found() {
    let mutants: [(&str, Accepts); 3] = [
        ("counts nodes that are down", |state, node, _| {
            state.objection_to_removal(node, &all(), &Nodes::from_iter(all())).is_none()
        }),
        ("asks no keyspace", |state, node, up| {
            state.objection_to_removal(node, &all(), up).is_none_or(|it| it.part != Part::System)
        }),
        ("does not ask the `_system` log", |state, node, up| state.objection_to_removal(node, &[], up).is_none()),
    ];
    for (name, mutant) in mutants {
        assert!(stopped(mutant).is_some(), "{name}");
    }
}
