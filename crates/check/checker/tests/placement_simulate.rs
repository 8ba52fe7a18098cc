//! 100 nodes in four zones with 1,000 keyspaces and skewed load, under crashes, pauses, partitions and lost messages.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use quorate_checker::cast::View;
use quorate_checker::simulate::{Bounds, Draw, Report, Severity};
use quorate_checker::{Cast, simulate};
use quorate_control::swami::placement::PlacementCommand;
use quorate_control::swami::{Addresses, Answer, Command, Founded, NewKeyspace, Replication, State, System};
use quorate_model::{LEVEL_MAX, Machine as _, NodeId, Pid};

use crate::support::large_cluster::{LEADER, Leader, Role};
use crate::support::simulated::{self, holds};

const NODE_COUNT: u32 = 100;
const KEYSPACE_COUNT: u32 = 1_000;
const NEAR_THE_MEAN: &str = "the busiest node is within 25 % of the mean";

/// Zipf's law, in an order that has nothing to do with the placement. The hottest keyspace alone is two thirds of a node's share.
fn writes_per_s(keyspace: u32) -> u64 {
    200_000 / u64::from(11 + keyspace * 617 % KEYSPACE_COUNT)
}

fn founded() -> System {
    let mut system = System::default();
    let mut apply = |command| assert!(!matches!(system.apply(0, &command), Answer::Refused(_)), "{command:?}");
    let addresses = |node| (NodeId(node), Addresses { peer: format!("n{node}:1"), client: format!("n{node}:2") });
    let chains = [(0, Founded { wanted_len: 3, members: [1, 2, 3].map(NodeId).into() })].into();
    apply(Command::Found { nodes: (1..=NODE_COUNT).map(addresses).collect(), chains });
    apply(Command::Level(LEVEL_MAX));
    apply(Command::Placement(PlacementCommand::Begin { is_default_movable: true }));
    for node in 1..=NODE_COUNT {
        apply(Command::Placement(PlacementCommand::Zone(NodeId(node), format!("zone-{}", node % 4))));
    }
    for number in 1..KEYSPACE_COUNT {
        apply(Command::Create(NewKeyspace::new(format!("k{number}"), format!("k{number}/"), Replication::Chain, 3)));
        apply(Command::Open(number));
    }
    system
}

/// By the writes that the keyspaces really get, and not by the weights that the cluster has recorded.
fn busiest_percent(state: &State) -> u64 {
    let mut loads = BTreeMap::<NodeId, u64>::new();
    for number in state.chains.keys() {
        state.members(*number).iter().for_each(|node| *loads.entry(*node).or_default() += writes_per_s(*number));
    }
    loads.values().max().map_or(0, |busiest| 100 * busiest * u64::from(NODE_COUNT) / loads.values().sum::<u64>())
}

fn at_leader(claim: fn(&Leader, &View<'_, Role>) -> bool) -> impl Fn(&View<'_, Role>) -> bool {
    move |view| matches!(view.process(LEADER), Some(Role::Leader(leader)) if claim(leader, view))
}

/// `measured` is what the nodes take for the writes of a keyspace.
fn run(measured: fn(u32) -> u64, seeds: Range<u64>) -> Report {
    let system = founded();
    let cast = |_: &mut Draw| {
        let first = Cast::new().process(LEADER, Role::leader(system.clone()));
        let is_one_move = at_leader(|leader, _| leader.state().moves.len() <= 1);
        (1..=NODE_COUNT)
            .fold(first, |cast, node| cast.process(Pid::chain(node, 0), Role::node(measured)))
            .always("one keyspace moves at a time", move |view| view.process(LEADER).is_none() || is_one_move(view))
            .sometimes(
                "a node has half as much again as the mean",
                at_leader(|leader, _| busiest_percent(leader.state()) > 150),
            )
            .finally(
                NEAR_THE_MEAN,
                at_leader(|leader, _| {
                    println!(
                        "the busiest node has {} % of the mean; the last shift was at {:?}",
                        busiest_percent(leader.state()),
                        leader.shifted_at
                    );
                    busiest_percent(leader.state()) <= 125
                }),
            )
            .finally(
                "nothing has moved for 20 minutes",
                at_leader(|leader, view| {
                    leader.state().moves.is_empty() && view.now(LEADER) - leader.shifted_at > Duration::from_secs(1_200)
                }),
            )
            .finally(
                "each chain is in three zones",
                at_leader(|leader, _| {
                    let state = leader.state();
                    let is_spread = |nodes: &[NodeId]| {
                        nodes.len() == 3 && nodes.iter().all(|node| state.zone_mates(*node, nodes) == 0)
                    };
                    state.chains.keys().all(|number| is_spread(state.members(*number)))
                }),
            )
    };
    let (faulty_max, lasts_max) = (Duration::from_secs(900), Duration::from_secs(60));
    let severity = Severity { faulty_max, lasts_max, faults_max: 4, loss_max_per_mille: 20, ..Severity::default() };
    let bounds = Bounds {
        settles_for: Duration::from_secs(5 * 3_600),
        check_every: 2_000,
        events_max: 20_000_000,
        ..Bounds::default()
    };
    simulate(cast, &simulated::seeds(seeds).severity(severity).bounds(bounds))
}

#[test]
#[cfg_attr(not(feature = "proofs"), ignore = "it takes long: `.ci/run proofs` runs it")]
fn among_100_nodes_the_busiest_ends_near_the_mean_and_shifts_stop() {
    holds(&run(writes_per_s, 0..40));
}

#[test]
#[cfg_attr(not(feature = "proofs"), ignore = "it takes long: `.ci/run proofs` runs it")]
fn nodes_that_do_not_measure_their_writes_stay_unbalanced() {
    let report = run(|_| 0, 0..1);
    assert!(report.failure.is_some() && report.to_string().contains(NEAR_THE_MEAN), "{report}");
}
