//! Instances of the Paxos log over the real key-value machine, for the simulator. Askers run transactions over a few keys, and the history
//! is checked as a whole.

use quorate_kv::Reply;
use quorate_model::{NodeId, Pid, Process as _};
use quorate_protocols::paxos::log::{Client, ClientBounds, LocalMessage, Members, Message, Node, NodeOptions, Role};

use super::store::{MemoryKv, op_of, request, ret_of, wish};
use crate::cast::{Call, Cast, Status};
use crate::linearizable::Store;
use crate::simulate::Draw;

/// A log's process over the store.
pub type StoreRole = Role<MemoryKv>;

/// The limits of random instances.
const NODE_COUNT_MAX: u64 = 5;
const ASKER_COUNT_MAX: u64 = 5;
const REQUEST_COUNT_MAX: u64 = 12;

/// A random instance: one to five members, askers that read, write and compare a few keys.
#[must_use]
pub fn drawn(draw: &mut Draw) -> Cast<StoreRole> {
    let nodes: Vec<_> = (1..=draw.below(NODE_COUNT_MAX) + 1).map(|node| NodeId(node as u32)).collect();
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
    let mut value = 0;
    for asker in 0..=draw.below(ASKER_COUNT_MAX) {
        let node = draw.pick(&nodes).0;
        let count = draw.below(REQUEST_COUNT_MAX) + 1;
        let asks: Vec<_> = (1..=count)
            .map(|token| Message::Local(LocalMessage::Ask { token, request: request(&wish(draw, &mut value)) }))
            .collect();
        cast = cast.asks(Pid::outside(node, asker as u32), Pid::client(node, 0), asks);
    }
    claims(cast)
}

fn claims(cast: Cast<StoreRole>) -> Cast<StoreRole> {
    cast.answers(|ask, said| match (ask, said) {
        (
            Message::Local(LocalMessage::Ask { token, .. }),
            Message::Local(
                LocalMessage::Answered { token: answered, .. }
                | LocalMessage::MembersChanged { token: answered }
                | LocalMessage::Busy { token: answered }
                | LocalMessage::Executed { token: answered },
            ),
        ) => token == answered,
        _ => false,
    })
    .finally("all replicas are equal", |view| {
        let digests: Vec<_> = view
            .processes()
            .filter_map(|(_, role)| role.node())
            .map(|node| (node.status().applied, node.machine().view().digest()))
            .collect();
        digests.windows(2).all(|pair| pair[0] == pair[1])
    })
    .sometimes("a write is answered", |view| {
        view.asked().any(|asked| {
            let Status::Answered(Message::Local(LocalMessage::Answered { answer, .. })) = asked.status else {
                return false;
            };
            matches!(answer, Reply::Done(_))
        })
    })
    .linearizable("the store is linearizable", Store::<u8, u64>::new(), |ask, answer| {
        let Message::Local(LocalMessage::Ask { request, .. }) = ask else { return None };
        let op = op_of(request);
        match answer {
            Some(Message::Local(LocalMessage::Busy { .. })) => None,
            Some(Message::Local(LocalMessage::Answered { answer, .. })) => {
                let ret = Some(ret_of(&op, answer));
                Some(Call { op, ret })
            }
            _ => Some(Call { op, ret: None }),
        }
    })
}
