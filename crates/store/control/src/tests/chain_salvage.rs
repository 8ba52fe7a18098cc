//! Recovery makes a chain of one member from the entries of that member.

use alloc::vec;
use alloc::vec::Vec;

use quorate_model::{NodeId, Process as _};
use quorate_protocols::chain::{Configuration, Entry, Node, NodeOptions, OperationId, Record};
use quorate_protocols::operation::OperationState;

use crate::swami::{Command, NewKeyspace, Replication, System};

#[test]
fn salvage_applies_each_entry_once_and_leaves_a_chain_of_one_member() {
    let me = NodeId(2);
    let three = Configuration::new(7, [1, 2, 3].map(NodeId).to_vec());
    let new = || Node::new(me, Configuration::new(1, vec![me]), NodeOptions::default(), System::default());
    let entry = |number, name: &str| Entry {
        operation: OperationId { owner: NodeId(1), epoch: 1, number },
        done_below: 0,
        command: Command::Create(NewKeyspace::new(name, "/", Replication::Chain, 1)),
    };
    let mut node = new();
    node.replay(Record::Configured(three));
    // The second one was proposed again, and ordered twice.
    let entries: Vec<_> = [(1, "a"), (2, "b"), (2, "b"), (3, "c")].map(|(at, name)| entry(at, name)).into();
    node.replay(Record::Entries { first: 1, entries: entries.into() });
    assert_eq!(node.applied(), 0, "nothing is known to be committed");
    assert!(node.salvage(3) && !node.salvage(3));
    node.begin_alone();
    let known = |node: &Node<System>| {
        [1, 2, 3].map(|number| {
            !matches!(node.sessions().known(OperationId { owner: NodeId(1), epoch: 1, number }), OperationState::New)
        })
    };
    assert_eq!((node.applied(), known(&node)), (4, [true; 3]));

    let mut next = new();
    node.compact().for_each(|record| next.replay(record));
    assert_eq!((next.configuration(), next.applied()), (&Configuration::alone(me), 4));
    assert_eq!((next.machine(), known(&next)), (node.machine(), [true; 3]));
}
