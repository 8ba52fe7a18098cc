//! Which nodes the shards of the engine are on, and which a new one gets.

use quorate_control::swami::roles::Roles;
use quorate_control::swami::{Answer, Command, NewKeyspace, Refusal, Replication, State};
use quorate_frontend::{Error, Frontend};
use quorate_herd::{Error as HerdError, shard_name};
use quorate_model::NodeId;

/// On how many nodes a shard is, if the cluster has that many.
const NODE_COUNT: usize = 3;

/// Asks for the keyspace of a further shard, unless it exists.
pub(crate) async fn found(frontend: &Frontend, name: &str) -> Result<(), HerdError> {
    if frontend.internals.existing(name).is_some() {
        return Ok(()); // so a node that starts again does not depend on the `_system` log
    }
    let unavailable = |error: Error| HerdError::Unavailable(error.to_string());
    let state = frontend.topology.newest_state().await.map_err(unavailable)?;
    let nodes: Vec<_> = in_service(&state).collect();
    if state.keyspaces.values().any(|keyspace| keyspace.name == name) {
        return Ok(());
    }
    if nodes.is_empty() {
        return Err(HerdError::Refused("no node is in service".to_owned()));
    }
    let chains: Vec<_> = chains(&state).map(|(_, _, members)| members).collect();
    let mut nodes = choose(nodes, &chains, &frontend.topology.down(), &state);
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

/// The members of a new shard, out of at least one node. Its head is a node that heads the fewest shards, and its other members are from
/// other zones, and in the fewest. A node that is down has lost its places in the chains, which would make it the first choice.
/// It is the last.
fn choose(mut nodes: Vec<NodeId>, chains: &[&[NodeId]], down: &[NodeId], state: &State) -> Vec<NodeId> {
    let headed = |node: &NodeId| chains.iter().filter(|members| members.first() == Some(node)).count();
    let held = |node: &NodeId| chains.iter().filter(|members| members.contains(node)).count();
    nodes.sort_by_key(|node| (down.contains(node), headed(node), held(node)));
    let mut chosen = vec![nodes.remove(0)];
    nodes.sort_by_key(held);
    let (down, up) = nodes.into_iter().partition(|node| down.contains(node));
    state.spread(&mut chosen, up, NODE_COUNT);
    state.spread(&mut chosen, down, NODE_COUNT);
    chosen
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
    state.serving_as(Roles::WORKFLOW)
}

/// The nodes that may get shards, as far as this node knows.
pub(crate) fn nodes_with_role(frontend: &Frontend) -> Vec<NodeId> {
    in_service(&frontend.mounts.directory().borrow().state).collect()
}

/// Waits until this node is a member of a shard. It may then become the head, without which the shard's executions stand still.
pub(crate) async fn until_holds_shard(frontend: &Frontend) {
    let (me, mut directory) = (frontend.cluster.me(), frontend.mounts.directory());
    if directory.wait_for(|known| chains(&known.state).any(|(.., members)| members.contains(&me))).await.is_err() {
        std::future::pending().await // the node stops
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cluster_knows_each_shard_by_its_name() {
        assert!((0..3).map(shard_name).all(|name| quorate_control::swami::roles::role_for(&name) == Roles::WORKFLOW));
    }

    #[test]
    fn a_node_that_is_down_is_chosen_only_for_want_of_others() {
        let nodes = |numbers: &[u32]| Vec::from_iter(numbers.iter().copied().map(NodeId));
        let (first, second) = (nodes(&[1, 2, 3]), nodes(&[2, 3]));
        let chosen =
            |down: &[u32]| choose(nodes(&[1, 2, 3, 4, 5]), &[&first, &second], &nodes(down), &State::default());
        assert_eq!(chosen(&[]), nodes(&[4, 5, 1]));
        assert_eq!(chosen(&[4, 5]), nodes(&[3, 1, 2]));
        assert_eq!(chosen(&[3, 4, 5]), nodes(&[1, 2, 4]));
    }
}
