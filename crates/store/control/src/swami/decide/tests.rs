//! Each row of the table of decisions.

use alloc::collections::VecDeque;
use alloc::format;
use alloc::vec::Vec;

use super::super::moves::{Move, Stage};
use super::super::system::Addresses;
use super::*;
use quorate_model::Feature;
use quorate_protocols::chain::Configuration;

const CHAIN: u32 = 7;

fn nodes(numbers: &[u32]) -> Vec<NodeId> {
    numbers.iter().copied().map(NodeId).collect()
}

/// Nodes 1 to 5, all in service except `drained`, and a chain.
fn state(members: &[u32], joiner: Option<u32>, wanted_len: u32, drained: &[u32]) -> State {
    let registered = |node: u32| Registered {
        addresses: Addresses { peer: format!("{node}"), client: format!("{node}") },
        added: 1,
        wanted: if drained.contains(&node) { Wanted::Draining } else { Wanted::InService },
    };
    let mut configuration = Configuration::new(1, nodes(members));
    if let Some(joiner) = joiner {
        configuration = configuration.after(Change::Join(NodeId(joiner))).expect("it is no member");
    }
    let chain = Chain { revision: 1, wanted_len, configuration, changes: VecDeque::new() };
    State {
        revision: 1,
        last_node_number: 5,
        nodes: (1..=5).map(|node| (NodeId(node), registered(node))).collect(),
        chains: BTreeMap::from([(CHAIN, chain)]),
        ..State::default()
    }
}

fn observed(may_serve: &[u32]) -> Observed {
    let heard = (1..=5).map(NodeId).collect();
    let may_serve: BTreeSet<_> = nodes(may_serve).into_iter().collect();
    Observed { there: may_serve.clone(), may_serve, heard, ..Observed::default() }
}

/// Like `observed`, but only the nodes in `there` are responsive.
fn only(there: &[u32], observed: Observed) -> Observed {
    Observed { there: nodes(there).into_iter().collect(), ..observed }
}

fn retired(may_serve: &[u32], retired: u32) -> Observed {
    Observed { retired: Some(NodeId(retired)), ..observed(may_serve) }
}

fn change(change: fn(NodeId) -> Change, node: u32) -> Option<Decision> {
    Some(Decision::Change(change(NodeId(node))))
}

#[test]
fn each_row_of_the_table_decides_as_it_says() {
    let retire = |node| Some(Decision::Retire(NodeId(node)));
    let caught_up = Observed { caught_up: true, ..observed(&[1, 2, 3]) };
    let suspecting = |nodes: &[u32]| Observed { suspected: observed(nodes).may_serve, ..observed(&[1, 2]) };
    let hearing = |nodes: &[u32]| Observed { heard: observed(nodes).may_serve, ..observed(&[1, 2]) };
    let mut removed = state(&[1, 2], None, 2, &[3, 4, 5]);
    removed.nodes.remove(&NodeId(2));
    let mut alone = state(&[2], None, 1, &[1, 3, 4, 5]);
    alone.nodes.remove(&NodeId(2));
    let moving = |members: &[u32], joiner, to: &[u32]| {
        let mut state = state(members, joiner, to.len() as u32, &[]);
        state.moves.insert(CHAIN, Move { to: nodes(to), at: 1, stage: Stage::Joining });
        state
    };
    for (row, state, observed, expected) in [
        ("12: removed, and nobody instead", removed, observed(&[1, 2]), retire(2)),
        ("13: removed, and alone", alone, observed(&[2]), None),
        ("2", state(&[1, 2, 3], None, 3, &[]), observed(&[1, 3]), change(Change::Leave, 2)),
        ("2: one after the other", state(&[1, 2, 3], None, 3, &[]), observed(&[3]), change(Change::Leave, 1)),
        ("2: before the joiner", state(&[1, 2], Some(3), 3, &[]), observed(&[2]), change(Change::Leave, 1)),
        ("1", state(&[1, 2], None, 2, &[]), observed(&[]), None),
        ("1: nobody is there", state(&[1, 2], None, 2, &[]), only(&[], observed(&[1])), None),
        ("1: the joiner's is no member's", state(&[1, 2], Some(3), 3, &[]), observed(&[3]), None),
        ("7: dead", state(&[1, 2], Some(3), 3, &[]), observed(&[1, 2]), change(Change::Leave, 3)),
        ("7: drained", state(&[1, 2], Some(3), 3, &[3]), observed(&[1, 2, 3]), change(Change::Leave, 3)),
        ("8", state(&[1, 2], Some(3), 3, &[]), caught_up, change(Change::Admit, 3)),
        ("10", state(&[1, 2], Some(3), 3, &[]), observed(&[1, 2, 3]), Some(Decision::Invite)),
        ("11", state(&[1, 2], None, 3, &[]), observed(&[1, 2]), change(Change::Join, 3)),
        ("11: not the suspected", state(&[1, 2], None, 3, &[]), suspecting(&[3, 4]), change(Change::Join, 5)),
        ("11: not the drained", state(&[1, 2], None, 3, &[3]), observed(&[1, 2]), change(Change::Join, 4)),
        ("11: before a drained one goes", state(&[1, 2], None, 2, &[1]), observed(&[1, 2]), change(Change::Join, 3)),
        ("11: not who is silent", state(&[1, 2], None, 3, &[]), hearing(&[4]), change(Change::Join, 4)),
        ("not 11: nobody is there", state(&[1, 2], None, 3, &[]), suspecting(&[3, 4, 5]), None),
        ("12: drained", state(&[1, 2, 3], None, 2, &[1]), retired(&[1, 2, 3], 1), change(Change::Leave, 1)),
        ("12: too long", state(&[1, 2, 3], None, 2, &[]), retired(&[1, 2, 3], 3), change(Change::Leave, 3)),
        ("12: drained", state(&[1, 2, 3], None, 2, &[1]), observed(&[1, 2, 3]), retire(1)),
        ("12: too long", state(&[1, 2, 3], None, 2, &[]), observed(&[1, 2, 3]), retire(3)),
        ("12: another has retired", state(&[1, 2, 3], None, 2, &[1]), retired(&[1, 2, 3], 2), retire(1)),
        ("12: two drained, one too many", state(&[1, 2, 3], None, 2, &[1, 2]), observed(&[1, 2, 3]), retire(1)),
        ("7: moves elsewhere", moving(&[1, 2], Some(3), &[2, 4]), observed(&[1, 2, 3]), change(Change::Leave, 3)),
        ("11: moves", moving(&[1, 2], None, &[2, 5]), observed(&[1, 2]), change(Change::Join, 5)),
        ("12: moves, and one has come", moving(&[1, 2, 5], None, &[5, 4]), observed(&[1, 2, 5]), retire(1)),
        ("13: moves, and who shall come is silent", moving(&[1, 2], None, &[2, 5]), hearing(&[3, 4]), None),
        ("13: nobody else is there", state(&[1, 2], None, 1, &[]), only(&[2], observed(&[1, 2])), None),
        ("13: nor now", state(&[1, 2], None, 1, &[]), only(&[2], retired(&[1, 2], 2)), None),
        ("13: all is well", state(&[1, 2, 3], None, 3, &[]), observed(&[1, 2, 3]), None),
        ("13: drained, and nobody instead", state(&[1, 2], None, 2, &[1, 3, 4, 5]), observed(&[1, 2]), None),
    ] {
        assert_eq!(decide(&state, CHAIN, &observed), expected, "row {row}");
    }
}

/// The same state at the feature level that knows least copies.
fn keeping(state: State) -> State {
    State { level: Feature::LeastCopies.level(), ..state }
}

fn slow(slow: &[u32], observed: Observed) -> Observed {
    with(Trouble::SlowDisk, slow, observed)
}

fn with(trouble: Trouble, troubled: &[u32], mut observed: Observed) -> Observed {
    observed.unfit.extend(nodes(troubled).into_iter().map(|node| (node, Unfit { trouble, is_over: false })));
    observed
}

fn hearing(heard: &[u32], observed: Observed) -> Observed {
    Observed { heard: nodes(heard).into_iter().collect(), ..observed }
}

#[test]
fn a_chain_with_its_least_copies_replaces_a_dead_member_before_it_removes_it() {
    let two = |joiner| keeping(state(&[1, 2], joiner, 3, &[]));
    let held = |members: &[u32], joiner| {
        let mut state = keeping(state(&[members, &[5]].concat(), joiner, 3, &[]));
        let configuration = &mut state.chains.get_mut(&CHAIN).expect("it was put there").configuration;
        *configuration = configuration.after(Change::Vacate(NodeId(5))).expect("it is a member");
        state
    };
    let drained = |joiner| keeping(state(&[1, 2], joiner, 3, &[3, 4, 5]));
    let emptied = |may_serve| Observed { empty: [NodeId(2)].into(), ..observed(may_serve) };
    let mut all_three = keeping(state(&[1, 2, 3], None, 3, &[]));
    all_three.least_copies.insert(CHAIN, 3);
    for (row, state, observed, expected) in [
        ("2", keeping(state(&[1, 2, 3], None, 3, &[])), observed(&[1, 2]), change(Change::Leave, 3)),
        ("2: a hot standby", keeping(state(&[1, 2], None, 2, &[])), observed(&[1]), change(Change::Leave, 2)),
        (
            "2: an empty one is no copy",
            keeping(state(&[1, 2, 3], None, 3, &[])),
            emptied(&[2, 3]),
            change(Change::Join, 4),
        ),
        (
            "12: an empty one is no copy",
            keeping(state(&[1, 2, 3, 4], None, 3, &[1])),
            Observed { empty: [NodeId(2), NodeId(3)].into(), ..observed(&[1, 2, 3, 4]) },
            None,
        ),
        ("2: the empty one first", keeping(state(&[1, 2, 3], None, 3, &[])), emptied(&[3]), change(Change::Leave, 2)),
        ("3", two(None), emptied(&[1]), change(Change::Vacate, 2)),
        ("5: for a spare", two(None), observed(&[1]), change(Change::Lead, 2)),
        ("5: for the joiner", two(Some(3)), hearing(&[], observed(&[1, 3])), change(Change::Lead, 2)),
        ("6", held(&[1, 2], None), observed(&[1, 2]), Some(Decision::Change(Change::Reopen))),
        ("10: the head is dead", two(Some(3)), slow(&[3], observed(&[2, 3])), Some(Decision::Invite)),
        ("10: held", held(&[1], Some(3)), slow(&[3], observed(&[1, 3])), Some(Decision::Invite)),
        ("11: the head is dead", two(None), observed(&[2]), change(Change::Join, 3)),
        ("11: all are needed", all_three, observed(&[1, 3]), change(Change::Join, 4)),
        ("11: a drained node helps out", drained(None), observed(&[2]), change(Change::Join, 3)),
        ("10: and is not sent away", drained(Some(3)), observed(&[2, 3]), Some(Decision::Invite)),
        ("7: until it is not needed", drained(Some(3)), observed(&[1, 2, 3]), change(Change::Leave, 3)),
        ("13: writes wait", two(None), hearing(&[], observed(&[1])), None),
    ] {
        assert_eq!(decide(&state, CHAIN, &observed), expected, "row {row}");
    }
}

#[test]
fn a_slow_member_leaves_and_follows_until_it_is_quick_or_needed() {
    let chain = |members, joiner, wanted_len| keeping(state(members, joiner, wanted_len, &[]));
    let three = |slow_nodes| slow(slow_nodes, hearing(&[], observed(&[1, 2, 3])));
    for (row, state, observed, expected) in [
        ("4", chain(&[1, 2, 3], None, 3), three(&[1]), Some(Decision::Retire(NodeId(1)))),
        ("4: retired", chain(&[1, 2, 3], None, 3), slow(&[1], retired(&[1, 2, 3], 1)), change(Change::Leave, 1)),
        ("4: one of two", chain(&[1, 2], None, 2), slow(&[1], retired(&[1, 2], 1)), Some(Decision::Retire(NodeId(1)))),
        ("13: no copy to spare", chain(&[1, 2], None, 3), three(&[1]), None),
        ("11", chain(&[1, 2], None, 3), hearing(&[3], three(&[3])), change(Change::Join, 3)),
        ("11: a quick one first", chain(&[1, 2], None, 3), hearing(&[3, 4], three(&[3])), change(Change::Join, 4)),
        ("13: it follows", chain(&[1, 2], Some(3), 3), three(&[3]), None),
        ("9: a quick spare", chain(&[1, 2], Some(3), 3), hearing(&[4], three(&[3])), change(Change::Leave, 3)),
        ("9: not needed", chain(&[1, 2], Some(3), 2), three(&[3]), change(Change::Leave, 3)),
        ("10: recovered", chain(&[1, 2], Some(3), 3), three(&[]), Some(Decision::Invite)),
    ] {
        assert_eq!(decide(&state, CHAIN, &observed), expected, "row {row}");
    }
}

#[test]
fn a_member_that_halts_writes_leaves_or_is_replaced_and_does_not_follow() {
    let chain = |members, joiner| keeping(state(members, joiner, 3, &[]));
    let full = |nodes, heard| with(Trouble::FullDisk, nodes, hearing(heard, observed(&[1, 2, 3, 4])));
    let retire = |node| Some(Decision::Retire(NodeId(node)));
    for (row, state, observed, expected) in [
        ("4", chain(&[1, 2, 3], None), full(&[2], &[]), retire(2)),
        ("4: before a slow one", chain(&[1, 2, 3], None), slow(&[3], full(&[2], &[])), retire(2)),
        ("4: while a joiner copies", chain(&[1, 2, 3], Some(4)), full(&[2], &[]), retire(2)),
        ("13: it would not help", chain(&[1, 2, 3], None), full(&[1, 2], &[]), None),
        ("13: all are full", chain(&[1, 2, 3], None), full(&[1, 2, 3, 4], &[4]), None),
        ("5", chain(&[1, 2], None), full(&[2], &[4]), change(Change::Lead, 2)),
        ("11: it is replaced first", chain(&[2, 1], None), full(&[2], &[4]), change(Change::Join, 4)),
        ("10: by a slow one too", chain(&[2, 1], Some(4)), slow(&[4], full(&[2], &[])), Some(Decision::Invite)),
        ("7", chain(&[1, 2], Some(3)), full(&[3], &[]), change(Change::Leave, 3)),
        ("13: it stays out", chain(&[1, 2], None), full(&[3], &[3]), None),
    ] {
        assert_eq!(decide(&state, CHAIN, &observed), expected, "row {row}");
    }
}

#[test]
fn a_joiner_gives_way_if_it_gets_nowhere_and_keeps_its_place_if_it_is_only_distant() {
    let mut left = keeping(state(&[1, 2], None, 3, &[]));
    left.chains.get_mut(&CHAIN).expect("it was put there").changes = [(4, Change::Leave(NodeId(3)))].into();
    let joining = keeping(state(&[1, 2], Some(3), 3, &[]));
    let third = |trouble, may_serve| with(trouble, &[3], observed(may_serve));
    let awaited = Observed { awaits_joiner: true, ..third(Trouble::Distance, &[1, 2, 3]) };
    let stopping = with(Trouble::Stopping, &[1], third(Trouble::Distance, &[1, 2, 3]));
    for (row, state, observed, expected) in [
        ("9: even while writes wait", &joining, third(Trouble::NoProgress, &[2, 3]), change(Change::Leave, 3)),
        ("10: nobody else", &joining, hearing(&[], third(Trouble::NoProgress, &[2, 3])), Some(Decision::Invite)),
        ("11", &left, third(Trouble::Distance, &[1, 2]), change(Change::Join, 3)),
        ("13", &joining, third(Trouble::Distance, &[1, 2, 3]), None),
        ("9: commits wait for it", &joining, awaited, change(Change::Leave, 3)),
        ("10: a near member stops", &joining, stopping, Some(Decision::Invite)),
    ] {
        assert_eq!(decide(state, CHAIN, &observed), expected, "row {row}");
    }
}

/// A spare that never left the chain comes first, then the one that left longest ago.
#[test]
fn a_drained_member_leaves_although_the_node_in_its_place_is_slow() {
    let observed = slow(&[3], observed(&[1, 2, 3, 4]));
    let mut state = keeping(state(&[1, 2, 3], None, 2, &[2, 4, 5]));
    state.least_copies.insert(CHAIN, 2);
    assert_eq!(decide(&state, CHAIN, &observed), Some(Decision::Retire(NodeId(2))));
}

#[test]
fn the_spare_that_failed_last_is_the_last_to_be_tried_again() {
    let mut state = state(&[1, 2], None, 3, &[]);
    let chain = state.chains.get_mut(&CHAIN).expect("it was put there");
    chain.changes = [(4, Change::Leave(NodeId(3))), (6, Change::Leave(NodeId(4)))].into();
    assert_eq!(decide(&state, CHAIN, &observed(&[1, 2])), change(Change::Join, 5));
    state.nodes.remove(&NodeId(5));
    assert_eq!(decide(&state, CHAIN, &observed(&[1, 2])), change(Change::Join, 3));
}

/// Tries every state of a small chain with every observation. Each decision is a valid change, keeps a member that may hold a lease,
/// admits no joiner without the tail's report, and removes no member that may hold a lease unless it has retired.
#[test]
fn every_decision_is_valid_and_safe_for_every_observation() {
    let subsets = |bits: u32| (1..=4).filter(move |node| bits >> (node - 1) & 1 == 1).collect::<Vec<u32>>();
    let mut decisions = 0;
    for members in [&[1][..], &[1, 2], &[2, 1, 3]] {
        let joiners = (1..=4).filter(|node| !members.contains(node)).map(Some).chain([None]);
        for joiner in joiners {
            for bits in 0..1_u32 << 14 {
                let (drained, may_serve) = (subsets(bits & 15), subsets(bits >> 4 & 15));
                let (caught_up, wanted_len) = (bits >> 8 & 1 == 1, (bits >> 9 & 3) + 1);
                let state = keeping(state(members, joiner, wanted_len, &drained));
                for gone in core::iter::once(None).chain(members.iter().map(|node| Some(NodeId(*node)))) {
                    let observed = Observed { caught_up, retired: gone, ..observed(&may_serve) };
                    let observed = with(Trouble::Links, &subsets(bits >> 11), observed);
                    let decision = decide(&state, CHAIN, &observed);
                    decisions += 1;
                    let configuration = &state.chains[&CHAIN].configuration;
                    let Some(Decision::Change(change)) = decision else { continue };
                    let next = configuration.after(change).expect("what is decided can follow");
                    assert!(!next.members().is_empty());
                    match change {
                        Change::Admit(_) => assert!(caught_up),
                        Change::Leave(node) if configuration.is_member(node) => {
                            assert!(!observed.may_serve.contains(&node) || gone == Some(node));
                            let stays = next.members().iter().any(|node| observed.may_serve.contains(node));
                            assert!(stays, "someone who may serve stays");
                            assert!(next.members().len() >= wanted_len.div_ceil(2) as usize, "the least copies stay");
                        }
                        _ => {}
                    }
                }
            }
        }
    }
    assert!(decisions > 50_000);
}
