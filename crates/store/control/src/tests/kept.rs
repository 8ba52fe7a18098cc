//! The commands of the `_system` log weigh little, so their number bounds what a member keeps of them.

use alloc::vec;
use alloc::vec::Vec;

use bytes::Bytes;
use quorate_model::{Context, Event, Instant, LEVEL_MAX, NodeId, Outbox, Pid, Process as _};
use quorate_protocols::operation::{Entry, LocalMessage, OperationId};
use quorate_protocols::paxos::Ballot;
use quorate_protocols::paxos::log::{Item, Members, Node, NodeOptions, Order, PeerMessage, Record};

use super::recall::First;
use crate::swami::{Command, System};

const SLOT_COUNT: u64 = 1_000;

#[derive(Clone, Copy)]
enum Before {
    Nothing,
    /// The first command is chosen, and another node begins to copy the state after it.
    Copy,
    /// All commands are chosen before it learns its share.
    Rest,
}

/// A member hears that its votes for [`SLOT_COUNT`] small commands are chosen. `share` is its share of the memory, and `before` what it
/// hears first. Returns how many it keeps, and whether it has marked them in its log.
fn kept(options: NodeOptions, share: Option<usize>, before: Before) -> (u64, bool) {
    let members = Members::first([1, 2, 3].map(NodeId).to_vec()).expect("they are members");
    let mut node = Node::new(NodeId(1), members, options, System::default()).at_level(LEVEL_MAX);
    let item = |number| {
        let operation = OperationId { owner: NodeId(2), epoch: 1, number };
        Item::Entry(Entry { operation, done_below: number, command: Order::Command(Command::Delete("a".into())) })
    };
    let ballot = Ballot::default().next_of(NodeId(2));
    node.replay(Node::nothing_to_recall());
    node.replay(Record::Voted { ballot, first: 1, items: (1..=SLOT_COUNT).map(item).collect() });
    let told = share.map(|bytes| Event::Message { from: Pid::client(1, 0), message: LocalMessage::Keep(bytes).into() });
    let mut heard = match before {
        Before::Nothing | Before::Rest => Vec::new(),
        Before::Copy => {
            vec![PeerMessage::Chosen { ballot, index: 1 }, PeerMessage::Fetch { index: 0, at: Bytes::new() }]
        }
    };
    heard.push(PeerMessage::Chosen { ballot, index: SLOT_COUNT });
    let heard = heard.into_iter().map(|message| Event::Message { from: Pid::consensus(2, 0), message: message.into() });
    let mut outbox = Outbox::new();
    let (told_first, told_last) = if matches!(before, Before::Rest) { (None, told) } else { (told, None) };
    for event in [Event::Start].into_iter().chain(told_first).chain(heard).chain(told_last) {
        node.on(event, &mut Context::new(Pid::consensus(1, 0), Instant(0), &mut outbox, &mut First));
    }
    assert_eq!(node.status().applied, SLOT_COUNT);
    let is_marked = matches!(outbox.take_record(), Some(Record::Voted { first, .. }) if *first == SLOT_COUNT + 1);
    (SLOT_COUNT - node.status().base, is_marked)
}

#[test]
fn a_member_keeps_so_many_small_commands_and_marks_those_that_it_forgets() {
    assert_eq!(kept(NodeOptions::default(), None, Before::Nothing), (SLOT_COUNT, false));
    assert_eq!(kept(NodeOptions { kept_len_max: 10, ..NodeOptions::default() }, None, Before::Nothing), (10, true));
}

#[test]
fn a_share_of_the_memory_also_bounds_what_the_votes_take() {
    // The commands weigh 17,000 bytes together, and a vote takes more than 128 bytes in its tree.
    let (len, _) = kept(NodeOptions::default(), Some(25_600), Before::Nothing);
    assert!((1..200).contains(&len), "{len}");
}

#[test]
fn so_does_the_bound_during_a_copy() {
    let options = || NodeOptions { kept_len_max: 10, ..NodeOptions::default() };
    assert_eq!(kept(options(), None, Before::Copy).0, SLOT_COUNT - 1);
    let (len, _) = kept(NodeOptions { copied_weight_max: 25_600, ..options() }, None, Before::Copy);
    assert!((11..400).contains(&len), "{len}");
}

#[test]
fn a_smaller_share_holds_without_a_further_command() {
    let (len, _) = kept(NodeOptions::default(), Some(25_600), Before::Rest);
    assert!((1..200).contains(&len), "{len}");
}
