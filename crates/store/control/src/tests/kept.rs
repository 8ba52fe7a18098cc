//! The commands of the `_system` log weigh little, so their number bounds what a member keeps of them.

use quorate_model::{Context, Event, Instant, NodeId, Outbox, Pid, Process as _};
use quorate_protocols::operation::{Entry, LocalMessage, OperationId};
use quorate_protocols::paxos::Ballot;
use quorate_protocols::paxos::log::{Item, Members, Node, NodeOptions, Order, Record};

use super::recall::First;
use crate::swami::{Command, System};

const SLOT_COUNT: u64 = 1_000;

/// How many of [`SLOT_COUNT`] small commands a member keeps that applies them all. `share` is its share of the memory.
fn kept(options: NodeOptions, share: Option<usize>) -> u64 {
    let members = Members::first([1, 2, 3].map(NodeId).to_vec()).expect("they are members");
    let mut node = Node::new(NodeId(1), members, options, System::default());
    let item = |number| {
        let operation = OperationId { owner: NodeId(2), epoch: 1, number };
        Item::Entry(Entry { operation, done_below: number, command: Order::Command(Command::Wake(Default::default())) })
    };
    let ballot = Ballot::default().next_of(NodeId(2));
    node.replay(Node::nothing_to_recall());
    node.replay(Record::Voted { ballot, first: 1, items: (1..=SLOT_COUNT).map(item).collect() });
    node.replay(Record::Voted { ballot, first: SLOT_COUNT + 1, items: [].into() });
    let told = share.map(|bytes| Event::Message { from: Pid::client(1, 0), message: LocalMessage::Keep(bytes).into() });
    let mut outbox = Outbox::new();
    for event in told.into_iter().chain([Event::Start]) {
        node.on(event, &mut Context::new(Pid::consensus(1, 0), Instant(0), &mut outbox, &mut First));
    }
    assert_eq!(node.status().applied, SLOT_COUNT);
    SLOT_COUNT - node.status().base
}

#[test]
fn a_member_keeps_no_more_than_so_many_small_commands() {
    assert_eq!(kept(NodeOptions::default(), None), SLOT_COUNT);
    assert_eq!(kept(NodeOptions { kept_len_max: 10, ..NodeOptions::default() }, None), 10);
}

#[test]
fn a_share_of_the_memory_also_bounds_what_the_votes_take() {
    // The commands weigh 16,000 bytes together, and a vote takes more than 64 bytes.
    assert!((1..250).contains(&kept(NodeOptions::default(), Some(16_000))));
}
