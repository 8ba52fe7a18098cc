//! What atomic registers cost, counted: the figures of `docs/internals/message-costs.md`.
//!
//! | operation at a node with a storage, on n storages | between nodes | delays | durable writes |
//! |---|---|---|---|
//! | write, with a value or without | 2(q-1) + 2(n-1) | 4 | n, in parallel |
//! | read, or list, that the quorum agrees on | 2(q-1) | 2 | 0 |
//!
//! `q` is a majority of `n`. Delays count from the client's request to its answer. To delete, a gateway reads, and then writes no
//! value if the key existed. If a read quorum is one storage, a read after a completed write contacts no other node.

use quorate_checker::cost;
use quorate_checker::models::abd::{Shape, cast};
use quorate_protocols::abd::Quorums;
use quorate_protocols::abd::Request::{List, Read, Write};

#[test]
fn a_write_takes_two_rounds_and_a_read_or_a_list_mostly_one() {
    for n in [3_u32, 5] {
        let list = List { from: 0, until: None, count_max: 9 };
        let asks = vec![Write(0, Some(7)), Read(0), list, Write(0, None), Read(0)];
        let costs = cost(&cast(&Shape::new(n, vec![(1, asks)])));
        let (n, q) = (u64::from(n), u64::from(n / 2 + 1));
        let figures = |at: usize| {
            let cost = &costs[at];
            assert!(cost.answered);
            (cost.messages_between_nodes, cost.delays, cost.durable_writes, cost.writes_in_sequence)
        };
        assert_eq!(figures(0), (2 * (q - 1) + 2 * (n - 1), 4, n, 1), "write on {n}");
        assert_eq!(figures(1), (2 * (q - 1), 2, 0, 0), "read on {n}");
        assert_eq!(figures(2), (2 * (q - 1), 2, 0, 0), "list on {n}");
        assert_eq!(figures(3), figures(0), "deletion on {n}");
        assert_eq!(figures(4), figures(1), "read of what was deleted on {n}");
    }
}

#[test]
fn with_a_read_quorum_of_one_a_read_contacts_no_other_node() {
    let list = List { from: 0, until: None, count_max: 9 };
    let shape = Shape::new(3, vec![(1, vec![Write(0, Some(7)), Read(0), list])]);
    let quorums = Quorums::new(1, 3, 3).expect("they meet");
    let costs = cost(&cast(&shape.with(quorums)));
    let figures: Vec<_> =
        costs.iter().map(|cost| (cost.messages_between_nodes, cost.delays, cost.durable_writes)).collect();
    // Two other storages store the write, acknowledge it, and learn that all have it. Delays include those within the node.
    assert_eq!(figures, [(6, 4, 3), (0, 2, 0), (0, 2, 0)]);
}
