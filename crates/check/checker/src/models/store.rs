//! Instances of the chain over the real key-value machine, for the simulator: transactions over a few keys, judged as a
//! store of several keys.

use bytes::Bytes;
use quorate_kv::{
    Command, Compare, Comparison, Done, Kv, MemoryTable, Op, OpDone, Operand, Put, Query, Range, Reply, Span, Txn,
};
use quorate_model::{NodeId, Pid};
use quorate_protocols::chain::{
    Client, ClientBounds, Configuration, LocalMessage, Message, Node, NodeOptions, Request, Role,
};
use quorate_protocols::operation::Local;

use super::requests::{Carries, answered, call, chain_answers, drawn_people};
use crate::cast::{Cast, Castable};
use crate::linearizable::{Condition, Store, StoreOp, StoreRet, Write};
use crate::simulate::Draw;

pub(super) type MemoryKv = Kv<MemoryTable>;
/// A chain's process over the store.
pub type StoreRole = Role<MemoryKv>;
type StoreRequest = StoreOp<u8, u64>;

/// The limits of random instances.
pub(super) const NODE_COUNT_MAX: u32 = 5;
const REQUEST_COUNT_MAX: u64 = 12;
const KEY_COUNT: u64 = 3;

/// A random instance: one to five members, askers that read, write and compare a few keys.
#[must_use]
pub fn drawn(draw: &mut Draw) -> Cast<StoreRole> {
    let members: Vec<_> = (1..=draw.up_to(NODE_COUNT_MAX)).map(NodeId).collect();
    let batching = draw.per_mille(700);
    let mut cast = Cast::new();
    for &node in &members {
        let options = NodeOptions { batching, ..NodeOptions::default() };
        let member = Node::new(node, Configuration::new(1, members.clone()), options, MemoryKv::default());
        cast = cast
            .process(Pid::chain(node.0, 0), Role::Node(Box::new(member)))
            .process(Pid::client(node.0, 0), Role::Client(Client::new(ClientBounds::default())));
    }
    // The members never change, so every command gets its own answer.
    let cast = cast.answers(|ask, said| {
        chain_answers(ask, said)
            && matches!(said, Message::Local(LocalMessage::Answered { .. } | LocalMessage::Busy { .. }))
    });
    let cast = cast.finally("all replicas are equal", |view| {
        let members: Vec<_> = view.processes().filter_map(|(_, role)| role.node()).collect();
        members.windows(2).all(|pair| {
            let [one, other] = pair else { return false };
            one.status().committed == other.status().committed
                && one.machine().view().digest() == other.machine().view().digest()
                && one.sessions().know_the_same(other.sessions())
        })
    });
    with_drawn_askers(cast, members.len() as u32, draw)
}

/// Adds random askers at the clients of a chain or a Paxos log, and the claims about their answers.
pub(super) fn with_drawn_askers<P, M>(cast: Cast<P>, node_count: u32, draw: &mut Draw) -> Cast<P>
where
    P: Castable<Message = quorate_protocols::Message<Local<MemoryKv>, M>>,
{
    let ask = |token, wish: &_| quorate_protocols::Message::Local(LocalMessage::Ask { token, request: request(wish) });
    cast.people(&drawn_people(node_count, REQUEST_COUNT_MAX, draw, wish), |node| Pid::client(node, 0), ask)
        .sometimes("a write is answered", |view| answered(view).any(|(_, answer)| matches!(answer, Reply::Done(_))))
        .linearizable("the store is linearizable", Store::<u8, u64>::new(), |ask, said| {
            let LocalMessage::Ask { request, .. } = ask.local()? else { return None };
            call(op_of(request), said.and_then(Carries::local), ret_of)
        })
}

/// A random operation; every value is written once, so that each read names its writer.
fn wish(draw: &mut Draw, number: u32) -> StoreRequest {
    let mut key = || draw.below(KEY_COUNT) as u8;
    let (first, second) = (key(), key());
    let value = u64::from(number);
    match draw.below(10) {
        0..4 => StoreOp::get([first, second]),
        4..7 => StoreOp { looks: vec![first], ..StoreOp::put(first, value) },
        7 => StoreOp { looks: vec![first], ..StoreOp::delete(first) },
        _ => StoreOp {
            conditions: vec![Condition {
                key: first,
                holds: (value > 4 && draw.per_mille(800)).then(|| value - 1 - draw.below(3)),
            }],
            then: vec![Write { key: second, value: Some(value) }],
            otherwise: Vec::new(),
            looks: vec![first, second],
        },
    }
}

fn key_of(key: u8) -> Bytes {
    Bytes::copy_from_slice(&[b'k', key])
}

fn value_of(value: u64) -> Bytes {
    Bytes::from(value.to_string())
}

fn request(wish: &StoreRequest) -> Request<Command, Query> {
    if wish.conditions.is_empty() && wish.then.is_empty() {
        return Request::Query(Query(wish.looks.iter().map(|key| Span::Key(key_of(*key))).collect()));
    }
    let looks = wish.looks.iter().map(|key| Op::Range(Range::of(Span::Key(key_of(*key)))));
    let branch = |writes: &[Write<u8, u64>]| looks.clone().chain(writes.iter().map(write)).collect();
    Request::Command(Command::Txn(Txn {
        compare: wish.conditions.iter().map(compare).collect(),
        success: branch(&wish.then),
        failure: branch(&wish.otherwise),
    }))
}

fn compare(condition: &Condition<u8, u64>) -> Compare {
    let operand = match condition.holds {
        Some(value) => Operand::Value(value_of(value)),
        None => Operand::Create(0),
    };
    Compare { span: Span::Key(key_of(condition.key)), result: Comparison::Equal, operand }
}

fn write(write: &Write<u8, u64>) -> Op {
    let key = key_of(write.key);
    match write.value {
        Some(value) => Op::Put(Put::new(key, value_of(value))),
        None => Op::Delete(quorate_kv::Delete { span: Span::Key(key), prev_kv: false }),
    }
}

/// Converts a request back to its operation: the inverse of [`request`].
fn op_of(request: &Request<Command, Query>) -> StoreRequest {
    let txn = match request {
        Request::Query(Query(spans)) | Request::Peek(Query(spans)) => return StoreOp::get(spans.iter().map(key_in)),
        Request::Command(Command::Txn(txn)) => txn,
        Request::Command(_) | Request::Members(_) => panic!("the cast asks for transactions only"),
    };
    let condition = |compare: &Compare| Condition {
        key: key_in(&compare.span),
        holds: if let Operand::Value(value) = &compare.operand { Some(number(value)) } else { None },
    };
    let look = |op: &Op| if let Op::Range(range) = op { Some(key_in(&range.span)) } else { None };
    StoreOp {
        conditions: txn.compare.iter().map(condition).collect(),
        then: txn.success.iter().filter_map(write_of).collect(),
        otherwise: txn.failure.iter().filter_map(write_of).collect(),
        looks: txn.success.iter().filter_map(look).collect(),
    }
}

fn write_of(op: &Op) -> Option<Write<u8, u64>> {
    match op {
        Op::Put(put) => Some(Write { key: put.key[1], value: Some(number(&put.value)) }),
        Op::Delete(delete) => Some(Write { key: key_in(&delete.span), value: None }),
        _ => None,
    }
}

fn key_in(span: &Span) -> u8 {
    let Span::Key(key) = span else { panic!("the cast asks for single keys") };
    key[1]
}

fn ret_of(op: &StoreRequest, answer: &Reply<MemoryTable>) -> StoreRet<u64> {
    let seen = |answer: &OpDone| match answer {
        OpDone::Range(found) => Some(found.kvs.first().map(|kv| number(&kv.value))),
        _ => None,
    };
    match answer {
        Reply::View(view) => {
            let seen = op.looks.iter().map(|key| view.get(&key_of(*key)).map(|kv| number(&kv.value))).collect();
            StoreRet { held: true, seen }
        }
        Reply::Done(answer) => match &answer.outcome {
            Ok(Done::Txn(done)) => {
                StoreRet { held: done.succeeded, seen: done.answers.iter().filter_map(seen).collect() }
            }
            other => panic!("a transaction is answered as one, not with {other:?}"),
        },
    }
}

fn number(bytes: &Bytes) -> u64 {
    std::str::from_utf8(bytes).ok().and_then(|text| text.parse().ok()).expect("the cast writes numbers")
}
