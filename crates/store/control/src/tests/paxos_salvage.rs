//! Recovery makes a Paxos log of one member from the votes of that member.

use alloc::vec;

use quorate_model::{NodeId, Process as _};
use quorate_protocols::operation::{Entry, OperationId};
use quorate_protocols::paxos::Ballot;
use quorate_protocols::paxos::log::{Item, Members, Node, NodeOptions, Order, Record};

use crate::swami::{Command, System};

#[test]
fn salvage_keeps_the_votes_of_a_member_and_counts_the_missing_slots() {
    let me = NodeId(3);
    let new =
        |members| Node::new(me, Members::first(members).expect("they are"), NodeOptions::default(), System::default());
    let item = |number| {
        let operation = OperationId { owner: NodeId(1), epoch: 1, number };
        Item::Entry(Entry { operation, done_below: 0, command: Order::Command(Command::TakeOver) })
    };
    let ballot = Ballot::default().next_of(NodeId(1));
    let mut node = new([1, 2, 3].map(NodeId).to_vec());
    // The member never received slot 2.
    node.replay(Record::Voted { ballot, first: 1, items: vec![item(1)].into() });
    node.replay(Record::Voted { ballot, first: 3, items: vec![item(2), item(3)].into() });
    assert_eq!((node.gaps(), node.status().applied), (1, 0));
    assert!(node.salvage(2) && !node.salvage(2));
    node.begin_alone();

    let mut next = new(vec![me]);
    node.compact().for_each(|record| next.replay(record));
    assert_eq!((next.members().nodes(), next.status().applied), (&[me][..], 4));
    assert_eq!(next.machine().state().revision, 3, "three of four commands are here");
    assert!(next.remembers(), "nobody is left whom it could ask");
}
