//! Instances of the Paxos log over the real key-value machine, for the simulator. Askers run transactions over a few keys, and the history
//! is checked as a whole.

use quorate_model::{NodeId, Pid, Process as _};
use quorate_protocols::paxos::log::{Client, ClientBounds, Members, Node, NodeOptions, Role};

use super::requests::paxos_answers;
use super::store::{MemoryKv, NODE_COUNT_MAX, with_drawn_askers};
use crate::cast::Cast;
use crate::simulate::Draw;

/// A log's process over the store.
pub type StoreRole = Role<MemoryKv>;

/// A random instance: one to five members, askers that read, write and compare a few keys.
#[must_use]
pub fn drawn(draw: &mut Draw) -> Cast<StoreRole> {
    let nodes: Vec<_> = (1..=draw.up_to(NODE_COUNT_MAX)).map(NodeId).collect();
    let members = Members::first(nodes.clone()).expect("a cluster has at least one node");
    let options = NodeOptions {
        batch_weight_max: *draw.pick(&[1, 100, 1 << 20]),
        window_len_max: draw.below(4) as usize + 1,
        kept_weight_max: *draw.pick(&[0, 200, 1 << 20]),
        ..NodeOptions::default()
    };
    let mut cast = Cast::new();
    for &node in &nodes {
        let mut member = Node::new(node, members.clone(), options.clone(), MemoryKv::default());
        member.replay(Node::nothing_to_recall());
        cast = cast
            .process(Pid::consensus(node.0, 0), Role::Node(Box::new(member)))
            .process(Pid::client(node.0, 0), Role::Client(Client::new(ClientBounds::default())));
    }
    let cast = cast.answers(paxos_answers).finally("all replicas are equal", |view| {
        let digests: Vec<_> = view
            .processes()
            .filter_map(|(_, role)| role.node())
            .map(|node| (node.status().applied, node.machine().view().digest()))
            .collect();
        digests.windows(2).all(|pair| pair[0] == pair[1])
    });
    with_drawn_askers(cast, nodes.len() as u32, draw)
}
