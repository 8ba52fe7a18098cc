//! What the gossip store costs, counted: the figures of `docs/internals/message-costs.md`.
//!
//! | what | messages between nodes | delays before the answer | durable writes |
//! |---|---|---|---|
//! | write or deletion on n replicas, n up to 4 | n - 1 | 0 | n: 1 before the answer |
//! | deletion of a missing key | 0 | 0 | 0 |
//! | comparison of two equal replicas | 1 | | 0 |

use crate::support::replicas::{Replicas, Seen};
use quorate_checker::cost;
use quorate_checker::models::push_pull::{Shape, cast};
use quorate_protocols::gossip::push_pull::{ReplicaOptions, Request};

/// A realistic wall clock, so that timestamps have their real size.
const WALL_MS: u64 = 1_800_000_000_000;

/// The sizes of the messages between nodes, in bytes and without frame headers.
fn sizes(replicas: &Replicas) -> Vec<usize> {
    replicas.seen.messages.iter().map(bytes::Bytes::len).collect()
}

#[test]
fn a_write_is_answered_after_one_sync_and_pushed_to_each_other_replica_once() {
    let write = (0, Request::Write(0, Some(7)));
    let alone = cost(&cast(&Shape::new(3, vec![(1, vec![write])])))[0];
    assert!(alone.answered);
    assert_eq!((alone.delays, alone.writes_in_sequence), (0, 1));
    for n in 1..=4 {
        let mut replicas = Replicas::new(n, WALL_MS, |options| options);
        replicas.write(1, WALL_MS, "greeting", Some("hello"));
        replicas.run();
        let (messages, records) = (replicas.seen.messages.len(), replicas.seen.records.len());
        assert_eq!((messages, records), (n as usize - 1, n as usize), "on {n}");
    }
}

#[test]
fn deleting_an_existing_key_costs_as_much_as_a_write() {
    for n in 1..=4 {
        let mut replicas = Replicas::new(n, WALL_MS, |options| options);
        let mut cost_of = |value: Option<&str>| {
            replicas.seen = Seen::default();
            replicas.write(1, WALL_MS, "greeting", value);
            replicas.run();
            (replicas.seen.messages.len(), replicas.seen.records.len())
        };
        assert_eq!(cost_of(None), (0, 0), "nothing is there, on {n}");
        let written = cost_of(Some("hello"));
        assert_eq!(cost_of(None), written, "on {n}");
    }
}

#[test]
fn writes_that_arrive_together_are_pushed_together() {
    let mut replicas = Replicas::new(3, WALL_MS, |options| options);
    for number in 0..100 {
        replicas.write(1, WALL_MS, &format!("key {number}"), Some("value"));
    }
    replicas.run();
    assert_eq!(replicas.seen.messages.len(), 2);
}

#[test]
fn comparing_equal_replicas_takes_one_small_message() {
    let mut replicas = Replicas::new(2, WALL_MS, |options| options);
    for number in 0..10_000 {
        replicas.write(1, WALL_MS, &format!("key {number}"), Some("value"));
    }
    replicas.run();
    replicas.compare(1);
    replicas.compare(2);
    replicas.seen = Seen::default();
    replicas.compare(1);
    assert_eq!(sizes(&replicas), [35]);
    assert_eq!(replicas.seen.records.len(), 0);
}

#[test]
fn one_difference_among_many_is_found_by_few_bytes() {
    let mut replicas = Replicas::new(2, WALL_MS, |options| options);
    for number in 0..100_000 {
        replicas.write(1, WALL_MS, &format!("key {number}"), Some("value"));
    }
    replicas.run();
    replicas.write(1, WALL_MS, "one more", Some("value"));
    replicas.lose();
    replicas.seen = Seen::default();
    replicas.compare(1);
    assert_eq!(sizes(&replicas), [31, 521, 655, 141, 50]);
    assert_eq!(replicas.replica(2).status().entries, 100_001);
}

#[test]
fn a_large_state_goes_in_pieces() {
    const PIECE_BYTES: usize = 100_000;
    const COUNT: usize = 50_000;
    let options = |options| ReplicaOptions { message_weight_max: PIECE_BYTES, ..options };
    let mut replicas = Replicas::new(2, WALL_MS, options);
    for number in 0..COUNT {
        replicas.write(1, WALL_MS, &format!("key {number}"), Some("value"));
    }
    replicas.lose();
    replicas.seen = Seen::default();
    replicas.compare(1);
    assert_eq!(replicas.replica(2).status().entries, COUNT);
    let largest = sizes(&replicas).into_iter().max().unwrap_or_default();
    assert!(largest <= PIECE_BYTES, "{largest} bytes in a message");
}
