//! Scenarios of the gossip store: each test shows one behaviour, step by step.

use std::time::Duration;

use crate::support::replicas::{LocalMessage, Message, OBSERVER, PeerMessage, Replica, Replicas};
use bytes::Bytes;
use quorate_model::time::HybridTime;
use quorate_model::{Event, NodeId, Pid, Process};
use quorate_protocols::gossip::push_pull::{Entry, Lag, Mutant, ReplicaOptions, Stamp, Timer};

const WALL_MS: u64 = 1_800_000_000_000;
const YEAR_MS: u64 = 365 * 24 * 3600 * 1000;

fn key(text: &'static str) -> Bytes {
    Bytes::from_static(text.as_bytes())
}

fn value_at(replicas: &Replicas, node: u32, at: &'static str) -> Option<Bytes> {
    replicas.replica(node).held(&key(at)).and_then(|held| held.value.clone())
}

/// Each replica compares with the first of the other replicas, `times` times.
fn compare_all(replicas: &mut Replicas, times: usize) {
    for _ in 0..times {
        for node in 1..=replicas.seats.len() as u32 {
            replicas.compare(node);
        }
    }
}

#[test]
fn the_observer_hears_of_a_write_before_its_answer_and_numbers_go_on_after_a_restart() {
    let mut replicas = Replicas::new(2, WALL_MS, |options| options);
    replicas.write(1, WALL_MS, "a", Some("1"));
    replicas.write(1, WALL_MS, "a", Some("2"));
    replicas.write(2, WALL_MS, "b", Some("3"));
    replicas.run();
    let told_by_first: Vec<_> = replicas.seen.told.iter().filter(|(node, _)| *node == NodeId(1)).collect();
    let numbers = told_by_first.iter().map(|(_, message)| match message {
        Message::Local(LocalMessage::Changed { first, entries }) => Some((*first, entries.len())),
        _ => None,
    });
    assert_eq!(numbers.collect::<Vec<_>>(), [Some((2, 1)), None, Some((3, 1)), None, Some((4, 1))], "1 is its start");

    let options = ReplicaOptions::new(vec![NodeId(1), NodeId(2)]);
    let mut again = Replica::new(NodeId(1), options).observed_by(OBSERVER);
    replicas.replica(1).compact().for_each(|record| again.replay(record));
    replicas.replace(1, again);
    let mut held: Vec<_> = replicas.replica(1).entries().map(|(key, held)| (key.clone(), held.number)).collect();
    held.sort();
    assert_eq!(held, [(key("a"), 3), (key("b"), 4)]);
    replicas.write(1, WALL_MS, "c", Some("4"));
    assert_eq!(replicas.replica(1).progress().accepted, 6);
}

#[test]
fn deleting_a_missing_key_writes_nothing() {
    let mut replicas = Replicas::new(2, WALL_MS, |options| options);
    assert_eq!(replicas.write(1, WALL_MS, "a", None), Stamp::NONE);
    replicas.write(1, WALL_MS, "a", Some("1"));
    let deletion = replicas.write(1, WALL_MS, "a", None);
    assert_eq!(replicas.write(1, WALL_MS, "a", None), deletion);
    assert_eq!(replicas.seen.records.len(), 2);
}

/// A node whose wall clock was a year ahead wrote a value. Replicas accept the value and can overwrite it, but do not advance their clocks.
#[test]
fn a_stamp_from_far_ahead_moves_no_clock() {
    let mut replicas = Replicas::new(2, WALL_MS, |options| options);
    let time = HybridTime { wall_ms: WALL_MS + YEAR_MS, counter: 0 };
    let stamp = Stamp { time, node: NodeId(2) };
    let entry = Entry { key: key("a"), value: Some(key("from the future")), stamp };
    let message = Message::Peer(PeerMessage::Push { entries: vec![entry] });
    replicas.step(1, Event::Message { from: Pid::storage(2, 0), message });
    assert_eq!(value_at(&replicas, 1, "a"), Some(key("from the future")));

    assert!(replicas.write(1, WALL_MS, "a", Some("now")) > stamp);
    let other = replicas.write(1, WALL_MS, "b", Some("now"));
    assert_eq!(other.time, HybridTime { wall_ms: WALL_MS, counter: 0 });
    replicas.run();
    assert_eq!(value_at(&replicas, 2, "a"), Some(key("now")));
}

#[test]
fn a_clock_that_is_a_little_ahead_is_followed() {
    let mut replicas = Replicas::new(2, WALL_MS, |options| options);
    let ahead = replicas.write(1, WALL_MS + 1000, "a", Some("1"));
    replicas.run();
    let after = replicas.write(2, WALL_MS, "b", Some("2"));
    assert!(after > ahead, "{after:?} was written after {ahead:?} was heard of");
}

#[test]
fn a_tombstone_is_kept_while_a_replica_is_away_and_forgotten_by_all_when_it_is_back() {
    const KEPT: Duration = Duration::from_secs(3600);
    let mut replicas = Replicas::new(2, WALL_MS, |options| ReplicaOptions { tombstones_for: KEPT, ..options });
    replicas.write(1, WALL_MS, "a", Some("1"));
    replicas.run();
    replicas.write(1, WALL_MS, "a", None);
    for _ in 0..10 {
        replicas.step(1, Event::Alarm(Timer::Compare));
        replicas.lose();
        replicas.wait(KEPT);
    }
    assert_eq!(replicas.replica(1).status().tombstones, 1);
    assert_eq!(value_at(&replicas, 2, "a"), Some(key("1")), "it was away");

    compare_all(&mut replicas, 3);
    assert_eq!(value_at(&replicas, 2, "a"), None);
    assert_eq!(replicas.replica(1).status().tombstones, 1, "it is young still");
    replicas.wait(KEPT);
    compare_all(&mut replicas, 3);
    for node in [1, 2] {
        assert_eq!(replicas.replica(node).status().tombstones, 0, "on {node}");
    }
    let sums = replicas.seen.messages.len();
    compare_all(&mut replicas, 1);
    assert_eq!(replicas.seen.messages.len(), sums + 2, "they hold the same, so an offer each is all");
}

#[test]
fn a_replica_that_lost_its_disk_is_filled_and_forgets_nothing_that_it_should_have() {
    let now = Duration::ZERO;
    let mut replicas = Replicas::new(2, WALL_MS, |options| ReplicaOptions { tombstones_for: now, ..options });
    for (key, value) in [("a", Some("1")), ("b", Some("2")), ("b", None), ("c", Some("3"))] {
        replicas.write(1, WALL_MS, key, value);
    }
    replicas.run();
    compare_all(&mut replicas, 4);
    let horizon = replicas.replica(1).progress().horizon;
    assert!(horizon > HybridTime::default(), "the deletion is forgotten");

    let options = ReplicaOptions::new(vec![NodeId(1), NodeId(2)]);
    replicas.replace(2, Replica::new(NodeId(2), options).with_epoch_min(2 * WALL_MS));
    compare_all(&mut replicas, 1);
    assert_eq!(replicas.replica(2).status().entries, 2, "what is older than the horizon is taken too");
    assert_eq!(replicas.replica(2).progress().horizon, horizon);
}

/// A copy of a push stays on the network until all have forgotten that the value was deleted.
fn a_late_copy(alter: fn(Replica) -> Replica) -> Option<Bytes> {
    let at_once = |options| ReplicaOptions { tombstones_for: Duration::ZERO, ..options };
    let mut replicas = Replicas::new(2, WALL_MS, at_once);
    let options = at_once(ReplicaOptions::new(vec![NodeId(1), NodeId(2)]));
    replicas.replace(2, alter(Replica::new(NodeId(2), options)));
    replicas.tell(2, LocalMessage::WallClock { wall_ms: WALL_MS }.into());
    let stamp = replicas.write(1, WALL_MS, "a", Some("1"));
    replicas.run();
    replicas.write(1, WALL_MS, "a", None);
    replicas.run();
    compare_all(&mut replicas, 4);
    assert_eq!(replicas.replica(2).status().tombstones, 0, "it is forgotten");

    let entry = Entry { key: key("a"), value: Some(key("1")), stamp };
    let message = Message::Peer(PeerMessage::Push { entries: vec![entry] });
    replicas.step(2, Event::Message { from: Pid::storage(1, 0), message });
    value_at(&replicas, 2, "a")
}

#[test]
fn a_value_that_was_deleted_does_not_come_back_however_late_it_arrives() {
    assert_eq!(a_late_copy(|replica| replica), None);
    assert!(a_late_copy(|replica| replica.breaking(Mutant::AcceptsForgotten)).is_some(), "the rule is what stops it");
}

#[test]
fn a_replica_measures_the_lag_of_received_entries() {
    let mut replicas = Replicas::new(2, WALL_MS, |options| options);
    replicas.write(1, WALL_MS, "a", Some("1"));
    replicas.wait(Duration::from_millis(250));
    replicas.run();
    replicas.write(1, WALL_MS + 250, "b", Some("2"));
    replicas.run();
    assert_eq!(replicas.replica(2).status().lag, Lag { count: 2, sum_ms: 250, max_ms: 250 });
    assert_eq!(replicas.replica(1).status().lag, Lag::default(), "it wrote them");
    replicas.compare(1);
    assert_eq!(replicas.replica(2).status().caught_up, [(NodeId(1), Some(replicas.now))]);
}
