//! A node returns to its chain: what it keeps, and how much it receives, counted. Each rule is also broken on purpose.

use std::time::Duration;

use quorate_checker::models::Lists;
use quorate_model::Process;
use quorate_protocols::chain::Change::{Admit, Join, Leave};
use quorate_protocols::chain::{LocalMessage, Mutant, NodeOptions};

use crate::support::timed_chain::TimedChain;

/// An entry weighs 1, and takes about 70 bytes of memory. So members keep about 30 entries, and 15,000 for an absent node.
fn options() -> NodeOptions {
    NodeOptions {
        batch_weight_max: 128,
        kept_weight_max: 2_000,
        absent_weight_max: 1 << 20,
        window_weight_max: 16_384,
        ..NodeOptions::default()
    }
}

fn in_memory(_: u32) -> Lists {
    Lists::default()
}

/// Node 3 leaves a chain that has 500 entries, and misses `missed` further ones.
fn after_absence(options: &NodeOptions, mutant: Option<Mutant>, missed: u64) -> TimedChain {
    let mut chain = TimedChain::new(3, options, mutant, in_memory);
    chain.write(500);
    chain.change(Leave, 3);
    chain.restart(3);
    chain.write(missed);
    chain
}

/// Lets `node` join. Returns the entries and the pages that it has received by the time that it is a member with the head's lists.
fn received_by(node: u32, chain: &mut TimedChain) -> (usize, usize) {
    chain.change(Join, node);
    assert!(chain.catches_up(60_000), "the joiner catches up");
    let received = (chain.host(node).entry_count, chain.host(node).page_count);
    chain.change(Admit, node);
    chain.run(3_000);
    let head = chain.host(1).node.machine().clone();
    assert!(chain.host(node).node.machine().say_the_same(&head));
    received
}

#[test]
fn a_node_that_returns_receives_exactly_what_it_missed() {
    for missed in [0, 1, 1_000] {
        assert_eq!(received_by(3, &mut after_absence(&options(), None, missed)), (missed as usize, 0));
    }
    let (_, pages) = received_by(3, &mut after_absence(&options(), Some(Mutant::KeepsNothingForAbsent), 1_000));
    assert!(pages > 0);
}

#[test]
fn a_node_that_missed_more_than_the_bound_copies_once_and_resumes_the_next_time() {
    let mut chain = after_absence(&NodeOptions { absent_weight_max: 20_000, ..options() }, None, 1_000);
    chain.write(1);
    assert!(chain.host(2).node.entries().count() < 50, "nothing is kept for a node that needs a copy");
    let (entries, pages) = received_by(3, &mut chain);
    assert!(entries == 0 && pages > 0, "{entries} entries, {pages} pages");
    chain.restart(3);
    chain.change(Leave, 3);
    chain.write(5);
    assert_eq!(received_by(3, &mut chain), (5, 0));
}

#[test]
fn a_member_that_is_to_keep_less_forgets_at_once_what_no_absent_node_needs() {
    let mut whole = TimedChain::new(3, &options(), None, in_memory);
    whole.write(500);
    assert!(whole.host(2).node.entries().count() > 20);
    whole.tell(2, LocalMessage::Keep(500).into());
    assert!(whole.host(2).node.entries().count() < 10);

    let mut short = after_absence(&options(), None, 1_000);
    short.tell(2, LocalMessage::Keep(500).into());
    assert_eq!(received_by(3, &mut short), (1_000, 0));
}

#[test]
fn a_tail_that_has_restarted_still_holds_what_the_absent_node_missed() {
    let pages = |mutant| {
        let mut chain = after_absence(&options(), mutant, 10);
        let cut = chain.host(2).node.compact().collect();
        chain.restart_from(2, cut);
        received_by(3, &mut chain).1
    };
    assert_eq!(pages(None), 0);
    assert!(pages(Some(Mutant::RestartsFromCheckpoint)) > 0);
}

/// An operator puts an old copy of the only member's folder back, and the chain uses committed indexes again.
#[test]
fn a_node_of_another_history_keeps_nothing() {
    let agree = |mutant| {
        let mut chain = TimedChain::new(2, &options(), mutant, in_memory);
        chain.write(10);
        let old_copy = chain.host(1).node.compact().collect();
        chain.write(10);
        chain.restart_from(1, old_copy);
        chain.change(Leave, 2);
        chain.write(20);
        chain.change(Join, 2);
        assert!(chain.catches_up(1_000));
        chain.run(100);
        let head = chain.host(1).node.machine().clone();
        chain.host(2).node.machine().say_the_same(&head)
    };
    assert!(agree(None));
    assert!(!agree(Some(Mutant::ResumesAnyHistory)));
}

/// The joiner loses its newest mark in a crash, and the tail has forgotten the entry of the one before.
#[test]
fn a_joiner_that_restarts_keeps_what_it_has_reported() {
    let lowest_last = |mutant| {
        let mut chain = TimedChain::new(2, &NodeOptions { kept_weight_max: 0, ..options() }, mutant, in_memory);
        chain.write(3);
        chain.change(Leave, 2);
        chain.change(Join, 2);
        assert!(chain.catches_up(1_000));
        chain.host(2).sync = Duration::from_millis(100);
        chain.propose(1);
        chain.run(150);
        let cut = chain.host(1).node.compact().collect();
        chain.restart_from(1, cut);
        chain.restart(2);
        let lasts = (0..1_000).map(|_| {
            chain.run(1);
            chain.host(2).node.status().last
        });
        lasts.min()
    };
    assert_eq!(lowest_last(None), Some(4));
    assert_eq!(lowest_last(Some(Mutant::ForgetsResumed)), Some(0));
}

/// The storage of node 2 never completes a checkpoint here. A real one might, and a restart would open the copy instead of the machine.
#[test]
fn a_joiner_that_gives_up_a_whole_copy_keeps_no_machine_beside_it() {
    let applied = |mutant| {
        let options = NodeOptions { absent_weight_max: 0, copied_weight_max: 0, ..options() };
        let machine = |node| if node == 2 { Lists::stored() } else { Lists::default() };
        let mut chain = TimedChain::new(2, &options, mutant, machine);
        chain.write(3);
        chain.change(Leave, 2);
        chain.write(3);
        chain.change(Join, 2);
        chain.host(2).loses_every = Some(1);
        chain.write(100);
        chain.host(2).loses_every = None;
        chain.run(1_000);
        assert_eq!(chain.host(2).node.machines().count(), 2, "it fell behind, and has a copy beside its machine");
        chain.change(Leave, 2);
        chain.host(2).node.applied()
    };
    assert_eq!(applied(None), 0);
    assert_eq!(applied(Some(Mutant::ResumesBesideCopy)), 3);
}

/// Node 3 returns while clients write 4,000 times a second. Returns how many entries it has received twice, if it catches up in time.
fn repeated_under_load(round_trip_ms: u64, sync_ms: u64, mutant: Option<Mutant>) -> Option<u64> {
    let mut chain = after_absence(&options(), mutant, 2_000);
    chain.host(3).delay = Duration::from_millis(round_trip_ms / 2);
    chain.host(3).sync = Duration::from_millis(sync_ms);
    chain.run(sync_ms);
    chain.load = 4;
    chain.change(Join, 3);
    let is_in_time = chain.catches_up(10 * (round_trip_ms + sync_ms));
    let joiner = chain.host(3);
    assert_eq!(joiner.page_count, 0);
    is_in_time.then(|| joiner.entry_count as u64 - (joiner.node.status().last - 500))
}

#[test]
fn a_distant_or_slow_joiner_catches_up_under_load_and_receives_nothing_twice() {
    assert_eq!(repeated_under_load(300, 1, None), Some(0));
    assert_eq!(repeated_under_load(0, 1_000, None), Some(0));
    assert_ne!(repeated_under_load(300, 1, Some(Mutant::RepeatsWhenSilent)), Some(0));
    assert_eq!(repeated_under_load(300, 1, Some(Mutant::AwaitsFixedLag)), None);
}

#[test]
fn a_distant_joiner_receives_each_page_once_and_many_in_a_round_trip() {
    let copied = |round_trip_ms: u64| {
        let mut chain = after_absence(&NodeOptions { absent_weight_max: 0, ..options() }, None, 3_000);
        chain.host(3).delay = Duration::from_millis(round_trip_ms / 2);
        chain.change(Join, 3);
        assert!(chain.catches_up(3_000), "within ten of the longer round trips");
        chain.host(3).page_count
    };
    let page_count = copied(0);
    assert!(page_count > 100, "{page_count} pages");
    assert_eq!(copied(300), page_count);
}

#[test]
fn lost_entries_and_pages_are_sent_again() {
    for absent_weight_max in [1 << 20, 0] {
        let catches_up = |mutant| {
            let mut chain = after_absence(&NodeOptions { absent_weight_max, ..options() }, mutant, 1_000);
            chain.host(3).loses_every = Some(5);
            chain.change(Join, 3);
            chain.catches_up(10_000)
        };
        assert!(catches_up(None));
        assert!(!catches_up(Some(Mutant::NeverProbes)));
    }
}
