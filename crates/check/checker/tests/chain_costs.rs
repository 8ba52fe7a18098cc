//! What a put and a read on a chain cost, counted: the figures of `docs/internals/message-costs.md`.
//!
//! | operation, on n members | between nodes | delays | durable writes | in sequence |
//! |-------------------------|---------------|--------|----------------|-------------|
//! | put at the head | 3(n-1) | 2n | n | 1 |
//! | put at member m, counted from 1 | 3(n-1) + 1 | 2n + 2 - m | n | 1 |
//! | read of keys without uncommitted writes | 0 | 2 | 0 | 0 |
//! | reads of keys with uncommitted writes | 2 for all that wait | 4 | 0 | 0 |
//!
//! Delays count from the client's request to its answer, including the two steps between client and member.

use std::cell::Cell;

use quorate_checker::cost;
use quorate_checker::explore::Cost;
use quorate_checker::models::chain::{ListRequest, Shape, cast};
use quorate_checker::models::{Append, Lists, Read};
use quorate_protocols::chain::{LocalMessage, Message, Request};

use crate::support::scenario::play;

/// The lengths that are tried.
const LENGTHS: [u32; 4] = [1, 2, 3, 5];

/// The costs of a put and then a read, asked at member `at`.
fn put_and_read(node_count: u32, at: u32) -> (Cost, Cost) {
    let costs = cost(&cast(&Shape::new(node_count, vec![(at, vec![ListRequest::Append(0, 1), ListRequest::Read(0)])])));
    (costs[0], costs[1])
}

#[test]
fn a_put_writes_to_all_disks_in_parallel() {
    for n in LENGTHS {
        for at in 1..=n {
            let (put, _) = put_and_read(n, at);
            assert!(put.answered, "{n} members, asked at {at}");
            assert_eq!((put.durable_writes, put.writes_in_sequence), (n.into(), 1), "{n} members, asked at {at}");
        }
    }
}

#[test]
fn a_put_is_three_messages_for_each_link_and_one_to_the_head() {
    for n in LENGTHS {
        for at in 1..=n {
            let (put, _) = put_and_read(n, at);
            let propose = u32::from(at > 1);
            let delays = if at == 1 { 2 * n } else { 2 * n + 2 - at };
            let counted = (put.messages_between_nodes, put.delays);
            assert_eq!(counted, ((3 * (n - 1) + propose).into(), delays.into()), "{n} members, asked at {at}");
        }
    }
}

#[test]
fn a_clean_read_costs_nothing_between_nodes() {
    let expected = Cost {
        messages: 2,
        messages_between_nodes: 0,
        delays: 2,
        durable_writes: 0,
        writes_in_sequence: 0,
        answered: true,
    };
    for n in LENGTHS {
        for at in 1..=n {
            assert_eq!(put_and_read(n, at).1, expected, "{n} members, asked at {at}");
        }
    }
}

/// Three reads arrive during an append. The first sends a `ReadIndex` to the tail; the other two share the next `ReadIndex`.
#[test]
fn a_dirty_read_costs_one_round_trip_which_waiting_reads_share() {
    let people = [(1, vec![]), (1, vec![]), (1, vec![]), (1, vec![])].to_vec();
    let token = Cell::new(0);
    let script = "\
> deliver all quietly
> outside1 asks client1: append
> deliver client1 -> node1
> sync node1
> outside1.1 asks client1: read
> deliver client1 -> node1
> outside1.2 asks client1: read
> deliver client1 -> node1
> outside1.3 asks client1: read
> deliver client1 -> node1
> deliver newest node1 -> node3
> deliver all
";
    let played = play(&cast(&Shape::new(3, people)), |words| ask(words, &token), script).expect("it can be played");
    let count = |words: &str| played.lines().filter(|line| line.contains(words)).count();
    assert_eq!((count("node1 -> node3: ReadIndex"), count("node3 -> node1: ReadIndexReply")), (2, 2), "{played}");
    assert_eq!(count("client1 -> outside1"), 4, "all are answered\n{played}");
}

fn ask(words: &str, token: &Cell<u64>) -> Option<Message<Lists>> {
    token.set(token.get() + 1);
    let request = match words {
        "append" => Request::Command(Append { key: 0, item: 1 }),
        "read" => Request::Query(Read { key: 0 }),
        _ => return None,
    };
    Some(Message::Local(LocalMessage::Ask { token: token.get(), request }))
}
