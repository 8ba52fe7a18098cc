//! The leader of the `_system` log sends a member that returns the slots that it lacks.

use alloc::vec::Vec;
use core::time::Duration;

use quorate_model::{Context, Event, Instant, NodeId, Outbox, Pid, Process as _};
use quorate_protocols::operation::{Entry, OperationId};
use quorate_protocols::paxos::Ballot;
use quorate_protocols::paxos::log::{Item, Members, Message, Node, NodeOptions, Order, PeerMessage, Record, Timer};

use super::recall::First;
use crate::swami::{Addresses, Command, LEASE, PATIENCE_MAX, System};

/// How many slots the member lacks, and the weight of each.
const SLOT_COUNT: u64 = 3;
const SLOT_BYTES: usize = 600_000;

/// Member 1 of three.
struct Leader {
    node: Node<System>,
    outbox: Outbox<Node<System>>,
    now: Instant,
}

impl Leader {
    /// It has restarted with [`SLOT_COUNT`] chosen slots, and member 2 has elected it.
    fn elected() -> Self {
        let members = Members::first([1, 2, 3].map(NodeId).to_vec()).expect("they are members");
        let options = NodeOptions { lease: Some(LEASE), patience_max: Some(PATIENCE_MAX), ..NodeOptions::default() };
        let mut node = Node::new(NodeId(1), members, options, System::default()).observed_by(Pid::swami(1, 0));
        let item = |number| {
            let operation = OperationId { owner: NodeId(2), epoch: 1, number };
            let command = Command::Register(Addresses { peer: "a".repeat(SLOT_BYTES), client: "b".into() });
            Item::Entry(Entry { operation, done_below: 0, command: Order::Command(command) })
        };
        let ballot = Ballot::default().next_of(NodeId(1));
        node.replay(Node::nothing_to_recall());
        node.replay(Record::Voted { ballot, first: 1, items: (1..=SLOT_COUNT).map(item).collect() });
        node.replay(Record::Voted { ballot, first: SLOT_COUNT + 1, items: [].into() });
        let mut leader = Self { node, outbox: Outbox::new(), now: Instant(0) };
        leader.step(Event::Start);
        assert_eq!(leader.node.status().applied, SLOT_COUNT, "it resumes from its mark");
        while leader.node.status().promised == ballot {
            leader.wait();
        }
        let ballot = leader.node.status().promised;
        leader.receive(2, PeerMessage::Promise { ballot, applied: SLOT_COUNT, votes: Vec::new() });
        assert!(leader.node.status().leads);
        leader
    }

    /// Returns how many slots the leader sends to member 3 in this step.
    fn step(&mut self, event: Event<Node<System>>) -> u64 {
        self.node.on(event, &mut Context::new(Pid::consensus(1, 0), self.now, &mut self.outbox, &mut First));
        while self.outbox.take_record().is_some() {
            self.outbox.synced(1);
        }
        let mut sent = 0;
        while let Some((to, message)) = self.outbox.release() {
            if let (NodeId(3), Message::Peer(PeerMessage::Accept { items, .. })) = (to.node, message) {
                sent += items.len() as u64;
            }
        }
        sent
    }

    fn receive(&mut self, from: u32, message: PeerMessage<System>) -> u64 {
        self.step(Event::Message { from: Pid::consensus(from, 0), message: message.into() })
    }

    /// The alarm rings after 100 ms.
    fn wait(&mut self) -> u64 {
        self.now = self.now + Duration::from_millis(100);
        self.step(Event::Alarm(Timer::Retry))
    }

    /// Some time passes, and member 3 says that it has nothing. Returns how many slots it is sent.
    fn hear_of_no_progress(&mut self) -> u64 {
        let report = PeerMessage::Voted { ballot: self.node.status().promised, index: 0, applied: 0 };
        self.wait() + self.receive(3, PeerMessage::Nudge { applied: 0 }) + self.receive(3, report)
    }
}

#[test]
fn a_backlog_is_sent_again_only_when_it_has_had_time_to_arrive() {
    let mut leader = Leader::elected();
    let sent: Vec<_> = (0..6).map(|_| leader.hear_of_no_progress()).collect();
    assert_eq!(sent, [SLOT_COUNT, 0, 0, 0, 0, SLOT_COUNT]);
}
