//! Requests that are tied to a target.

use super::*;
use crate::{Admitted, Health, Tie};

fn tied(policy: Policy, weights: &[u32]) -> Settings {
    Settings { has_affinity: true, is_checked: true, ..settings(policy, weights) }
}

/// Where a request goes. It stays in flight.
fn position(bench: &mut Bench, tie: Tie, hash: u64) -> usize {
    let place = bench.balancer.try_acquire(&Wish { tie, hash, ..Wish::default() }, bench.now).expect("a place is free");
    bench.position(&place)
}

#[test]
fn no_load_moves_a_tied_request() {
    for policy in POLICIES {
        for tie in [Tie::Hash, Tie::Target(mix(1))] {
            let mut bench = Bench::new(tied(policy, &[1; 3]));
            let first = position(&mut bench, tie, 7);
            assert!((0..100).all(|_| position(&mut bench, tie, 7) == first), "{policy:?} {tie:?}");
        }
    }
}

#[test]
fn only_the_hashes_of_a_target_that_is_down_move_and_they_come_back() {
    let mut bench = Bench::new(tied(Policy::RoundRobin, &[1; 4]));
    let mut owners = |health| {
        bench.balancer.on_health(bench.slots[0], health, bench.now);
        Vec::from_iter((0..400).map(|hash| position(&mut bench, Tie::Hash, hash)))
    };
    let (before, meanwhile, after) = (owners(Health::Up), owners(Health::Down), owners(Health::Up));
    assert!(before == after && before.contains(&0) && !meanwhile.contains(&0));
    assert!(before.iter().zip(meanwhile).all(|(&before, meanwhile)| before == 0 || before == meanwhile));
}

#[test]
fn a_named_target_keeps_its_clients_while_it_drains_but_not_in_a_closed_group() {
    let mut settings = tied(Policy::RoundRobin, &[1; 2]);
    (settings.targets[1].group, settings.targets[1].is_draining) = (GroupId(1), true);
    let mut bench = Bench::new(settings.clone());
    assert_eq!(position(&mut bench, Tie::Target(mix(1)), 0), 0);
    settings.groups.push((GroupId(1), 1));
    bench.configure(settings);
    assert_eq!(position(&mut bench, Tie::Target(mix(1)), 0), 1);
    assert_eq!(position(&mut bench, Tie::Target(mix(99)), 0), 0);
}

#[test]
fn a_tied_request_waits_for_its_target_without_holding_up_others_and_moves_if_that_goes_down() {
    let mut settings = tied(Policy::RoundRobin, &[1; 2]);
    settings.targets.iter_mut().for_each(|target| target.in_flight_max = Some(1));
    let Bench { mut balancer, slots, now, .. } = Bench::new(settings);
    let mut acquire = |tie| balancer.acquire(&Wish { tie, ..Wish::default() }, now).expect("the queue has room");
    let admitted = [Tie::Target(mix(0)), Tie::Target(mix(0)), Tie::None, Tie::None].map(&mut acquire);
    let [Admitted::Placed(_), Admitted::Queued(tied), Admitted::Placed(other), Admitted::Queued(free)] = admitted
    else {
        panic!("each target has one place");
    };
    balancer.release(other, now);
    let (waiter, place) = balancer.next_decision().expect("a place is free");
    assert_eq!(waiter, free);
    balancer.on_health(slots[0], Health::Down, now);
    assert!(balancer.next_decision().is_none());
    balancer.release(place.expect("it has not waited long"), now);
    let (waiter, place) = balancer.next_decision().expect("the place is free again");
    assert_eq!((waiter, place.map(|place| place.slot())), (tied, Ok(slots[1])));
}

#[test]
fn an_ejected_target_gets_its_trial_when_all_requests_are_tied() {
    let mut bench = Bench::new(tied(Policy::RoundRobin, &[1; 3]));
    let owner = position(&mut bench, Tie::Hash, 7);
    bench.shares(15, |position| if position == owner { Outcome::Error } else { Outcome::Success });
    assert_ne!(position(&mut bench, Tie::Hash, 7), owner);
    bench.now += millis(1100);
    assert_eq!(position(&mut bench, Tie::Hash, 7), owner);
}
