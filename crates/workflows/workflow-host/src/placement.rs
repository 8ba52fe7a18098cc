//! Which nodes the shards of the engine are on, and which a new one gets.

use quorate_control::swami::{Answer, Command, NewKeyspace, Refusal, Replication, State};
use quorate_frontend::{Error, Frontend};
use quorate_herd::{Error as HerdError, shard_name};
use quorate_model::NodeId;

/// On how many nodes a shard is, if the cluster has that many.
const NODE_COUNT: usize = 3;

/// Asks for the keyspace of a further shard, unless it exists. Its head is a node that heads the fewest shards, and its other members are
/// in the fewest.
pub(crate) async fn found(frontend: &Frontend, name: &str) -> Result<(), HerdError> {
    if frontend.internals.existing(name).is_some() {
        return Ok(()); // so a node that starts again does not depend on the `_system` log
    }
    let unavailable = |error: Error| HerdError::Unavailable(error.to_string());
    let state = frontend.topology.newest_state().await.map_err(unavailable)?;
    let mut nodes: Vec<_> = in_service(&state).collect();
    if state.keyspaces.values().any(|keyspace| keyspace.name == name) {
        return Ok(());
    }
    if nodes.is_empty() {
        return Err(HerdError::Refused("no node is in service".to_owned()));
    }
    let chains: Vec<_> = chains(&state).map(|(_, _, members)| members).collect();
    let headed = |node: &NodeId| chains.iter().filter(|members| members.first() == Some(node)).count();
    let held = |node: &NodeId| chains.iter().filter(|members| members.contains(node)).count();
    nodes.sort_by_key(|node| (headed(node), held(node)));
    nodes[1..].sort_by_key(held);
    nodes.truncate(NODE_COUNT);
    // The swami turns the nodes of an internal keyspace to the left, once for each keyspace that there has been.
    let earlier = (1..).take_while(|number| state.keyspaces.contains_key(number) || state.was_deleted(*number));
    let turn = earlier.count() % nodes.len();
    nodes.rotate_right(turn);
    let wish = NewKeyspace { nodes, ..NewKeyspace::new(name, "", Replication::Chain, NODE_COUNT as u32) };
    let answer = frontend.topology.decide(Command::Create(wish)).await;
    match answer.map_err(|refusal| unavailable(refusal.into()))? {
        Answer::Refused(Refusal::Mounted(_)) => Ok(()), // another node was faster
        Answer::Refused(refusal) => Err(HerdError::Refused(format!("the shard {name} cannot be created: {refusal}"))),
        _ => Ok(()),
    }
}

/// The keyspaces of the shards in their order, each with its name, its number and its members.
pub(crate) fn chains(state: &State) -> impl Iterator<Item = (String, u32, &[NodeId])> {
    (0..).map(shard_name).map_while(|name| {
        let (number, _) = state.keyspaces.iter().find(|(_, keyspace)| keyspace.name == name)?;
        let chain = state.chains.get(number)?;
        Some((name, *number, chain.configuration.members()))
    })
}

pub(crate) fn in_service(state: &State) -> impl Iterator<Item = NodeId> {
    state.nodes.iter().filter(|(_, node)| node.is_in_service()).map(|(node, _)| *node)
}
