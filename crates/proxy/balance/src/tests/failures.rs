//! Targets that fail, heal, start, or announce themselves.

use super::*;
use crate::{Admitted, Announcement, Announcer, Health, Refusal, RetryBudget, TargetState};

fn first_ones(count: usize, outcome: Outcome) -> impl Fn(usize) -> Outcome {
    move |position| if position < count { outcome } else { Outcome::Success }
}

#[test]
fn a_failing_target_costs_few_errors_and_is_back_seconds_after_it_heals() {
    for policy in POLICIES {
        let mut bench = Bench::new(settings(policy, &[1; 10]));
        let errors = bench.shares(2000, first_ones(1, Outcome::Error))[0];
        assert!((4..=12).contains(&errors), "{policy:?}: {errors} errors in 20 s");
        bench.shares(500, success);
        assert!(bench.shares(500, success)[0] >= 35, "{policy:?}");
    }
}

#[test]
fn only_failures_in_a_row_eject_and_only_a_later_success_readmits() {
    let mut bench = Bench::new(settings(Policy::RoundRobin, &[1]));
    let mut early = bench.hold(0);
    for _ in 0..3 {
        bench.shares(4, |_| Outcome::Error);
        bench.shares(1, success);
    }
    assert_eq!(bench.balancer.status(early.slot()).ejections, 0);
    bench.shares(5, |_| Outcome::Error);
    bench.now += millis(1);
    bench.balancer.on_outcome(&mut early, Outcome::Success, bench.now);
    assert_eq!(bench.balancer.status(early.slot()).state, TargetState::Ejected);
    bench.shares(1, success);
    assert_eq!(bench.balancer.status(early.slot()).state, TargetState::Up);
}

/// Sends a request for a page to the target at `position`.
fn answer(bench: &mut Bench, position: usize, page: u32, outcome: Outcome) {
    bench.now += millis(1);
    let others = Vec::from_iter(bench.slots.iter().copied().filter(|slot| *slot != bench.slots[position]));
    let mut place =
        bench.balancer.try_acquire(&Wish { avoid: &others, ..Wish::default() }, bench.now).expect("a place is free");
    assert_eq!(bench.position(&place), position);
    place.page = page;
    bench.balancer.on_outcome(&mut place, outcome, bench.now);
    bench.balancer.release(place, bench.now);
}

#[test]
fn bad_answers_eject_only_a_target_that_is_worse_than_its_peer() {
    // The pages that the first target answers badly, and what its peer does with a page after each.
    let is_ejected = |pages: [u32; 6], of_peer: Option<(u32, Outcome)>| {
        let mut bench = Bench::new(settings(Policy::RoundRobin, &[1; 2]));
        (1..=2).for_each(|page| answer(&mut bench, 1, page, Outcome::Success));
        for page in pages {
            if !bench.balancer.is_ejected(bench.slots[0]) {
                answer(&mut bench, 0, page, Outcome::BadAnswer);
            }
            of_peer.into_iter().for_each(|(page, outcome)| answer(&mut bench, 1, page, outcome));
        }
        bench.balancer.is_ejected(bench.slots[0])
    };
    assert!(is_ejected([1; 6], Some((1, Outcome::Success))), "the peer serves the same page");
    assert!(is_ejected([2, 3, 4, 5, 6, 7], Some((1, Outcome::Success))), "every page fails");
    assert!(!is_ejected([2; 6], Some((1, Outcome::Success))), "one page is broken");
    assert!(!is_ejected([1; 6], Some((1, Outcome::BadAnswer))), "the peer fails too");
    assert!(!is_ejected([2, 3, 4, 5, 6, 7], None), "nothing shows that the peer still works");
}

#[test]
fn a_target_with_only_bad_answers_is_ejected_also_where_the_policy_would_ask_no_other() {
    for policy in POLICIES {
        let mut bench = Bench::new(settings(policy, &[1; 3]));
        let broken = bench.send(0, |_| (Outcome::Success, millis(1)));
        let answer = |position| (if position == broken { Outcome::BadAnswer } else { Outcome::Success }, millis(1));
        let errors = (0..200).filter(|_| bench.send(0, answer) == broken).count();
        assert!(errors <= 10, "{policy:?}: {errors}");
    }
}

#[test]
fn a_target_that_fails_fast_gets_few_requests_before_its_slow_peers_have_answered() {
    let mut bench = Bench::new(settings(Policy::LeastConnections, &[1; 3]));
    let mut errors = 0;
    for _ in 0..100 {
        let mut place = bench.hold(0);
        if bench.position(&place) == 0 {
            errors += 1;
            bench.balancer.on_outcome(&mut place, Outcome::BadAnswer, bench.now);
            bench.balancer.release(place, bench.now);
        }
    }
    assert_eq!(errors, 5);
}

#[test]
fn a_panic_uses_targets_with_errors_but_not_dead_ones() {
    let share_of_first = |count, outcome| {
        let mut bench = Bench::new(settings(Policy::RoundRobin, &[1; 4]));
        bench.shares(40, first_ones(count, outcome));
        bench.shares(40, first_ones(count, outcome))[0]
    };
    assert_eq!(share_of_first(2, Outcome::Error), 0);
    assert_eq!(share_of_first(3, Outcome::Error), 10);
    assert_eq!(share_of_first(3, Outcome::Unreachable), 0);
    assert_eq!(share_of_first(4, Outcome::Unreachable), 10);
}

#[test]
fn an_added_target_waits_for_its_check_and_starts_slowly() {
    let settings =
        |weights| Settings { is_checked: true, slow_start: millis(9000), ..settings(Policy::RoundRobin, weights) };
    let mut bench = Bench::new(settings(&[1]));
    bench.configure(settings(&[1, 1]));
    assert_eq!(bench.shares(1000, success), [1000, 0]);
    bench.balancer.on_health(bench.slots[1], Health::Up, bench.now);
    let seconds: Vec<_> = (0..10).map(|_| bench.shares(100, success)[1]).collect();
    assert!(seconds.is_sorted() && (8..=11).contains(&seconds[0]) && seconds[9] == 50, "{seconds:?}");
}

#[test]
fn an_unchecked_target_is_better_than_none_and_a_down_one_is_not() {
    let settings = |weights| Settings { is_checked: true, ..settings(Policy::RoundRobin, weights) };
    let mut bench = Bench::new(settings(&[1]));
    bench.configure(settings(&[1, 1]));
    bench.balancer.on_health(bench.slots[0], Health::Down, bench.now);
    assert_eq!(bench.shares(10, success), [0, 10]);
    bench.balancer.on_health(bench.slots[1], Health::Down, bench.now);
    assert_eq!(bench.balancer.try_acquire(&Wish::default(), bench.now).err(), Some(Refusal::NoTarget));
}

#[test]
fn a_target_that_takes_nothing_gets_one_request_a_second_until_it_stops_saying_so() {
    for header in ["ready=?0", "limit=0", "weight=0"] {
        let announcement = Announcement::parse(header.as_bytes()).expect("it is well-formed");
        let mut bench = Bench::new(settings(Policy::RoundRobin, &[1]));
        for _ in 0..3 {
            let mut place = bench.hold(0);
            assert!(bench.requests == 0 || bench.balancer.try_acquire(&Wish::default(), bench.now).is_err());
            bench.requests += 1;
            bench.now += millis(1);
            bench.balancer.on_announcement(place.slot(), Announcer::Header, announcement, bench.now);
            bench.balancer.on_outcome(&mut place, Outcome::Success, bench.now);
            bench.balancer.release(place, bench.now);
            let refusal = bench.balancer.try_acquire(&Wish::default(), bench.now + millis(900));
            assert!(matches!(refusal, Err(Refusal::Full { .. })), "{header}");
            bench.now += millis(1000);
        }
        assert_eq!(bench.shares(10, success), [10]);
    }
}

#[test]
fn a_new_target_does_not_inherit_the_requests_of_a_removed_one() {
    let only = |number| Settings { targets: alloc::vec![target(number, 1)], ..settings(Policy::RoundRobin, &[]) };
    let mut bench = Bench::new(only(0));
    let _held = bench.hold(0);
    (1..=2).for_each(|number| bench.configure(only(number)));
    assert_eq!(bench.balancer.status(bench.slots[0]).in_flight, 0);
}

#[test]
fn requests_of_a_group_without_targets_queue_in_turn_with_those_of_the_group_that_stands_in() {
    let mut settings = settings(Policy::RoundRobin, &[1]);
    settings.targets[0].in_flight_max = Some(1);
    settings.groups.push((GroupId(1), 1));
    let Bench { mut balancer, now, .. } = Bench::new(settings);
    let mut place = balancer.try_acquire(&Wish::default(), now).expect("the place is free");
    let admitted = [1, 0, 0, 1].map(|group| balancer.acquire(&Wish { group: GroupId(group), ..Wish::default() }, now));
    for admitted in admitted {
        balancer.release(place, now);
        let (next, decision) = balancer.next_decision().expect("the place is free again");
        assert!(matches!(admitted, Ok(Admitted::Queued(waiter)) if waiter == next));
        place = decision.expect("it has not waited long");
    }
}

#[test]
fn a_group_whose_targets_refuse_connections_costs_no_request_and_is_tried_again() {
    for policy in POLICIES {
        let mut settings = settings(policy, &[1; 4]);
        settings.targets[3].group = GroupId(1);
        settings.groups.push((GroupId(1), 1));
        let mut bench = Bench::new(settings);
        let mut retries = 0;
        for hash in 0..1000 {
            let mut avoid = Vec::new();
            loop {
                bench.now += millis(1);
                let wish = Wish { hash, avoid: &avoid, ..Wish::default() };
                let mut place = bench.balancer.try_acquire(&wish, bench.now).expect("a place is free");
                let outcome = first_ones(3, Outcome::Unreachable)(bench.position(&place));
                avoid.push(place.slot());
                bench.balancer.on_outcome(&mut place, outcome, bench.now);
                bench.balancer.release(place, bench.now);
                if outcome == Outcome::Success {
                    break;
                }
                retries += 1;
                assert!(avoid.len() <= 2, "{policy:?}: the last retry goes to the other group");
            }
        }
        assert!(retries <= 20, "{policy:?}: {retries} retries exceed the budget");
        bench.now += millis(5000);
        assert_eq!(bench.shares(100, success)[3], 0, "{policy:?}: the group has healed");
    }
}

#[test]
fn a_header_is_a_dictionary() {
    let parse = |text: &str| Announcement::parse(text.as_bytes());
    let all = Announcement { limit: Some(8), ready: false, weight_percent: 50 };
    assert_eq!(parse("limit=8;unit=x, later=1,\tready=?0 , weight=50"), Some(all));
    assert_eq!(parse("ready"), Some(Announcement::default()));
    for wrong in ["limit=-1", "limit", "limit=99999999999", "ready=no", "weight=0.5"] {
        assert_eq!(parse(wrong), None, "{wrong}");
    }
}

#[test]
fn retries_add_a_tenth_and_the_budget_does_not_pile_up() {
    let mut budget = RetryBudget::default();
    (0..100_000).for_each(|_| budget.on_attempt(millis(0)));
    let mut retries = 0;
    for at in 10_000..20_000 {
        budget.on_attempt(millis(at));
        while budget.withdraw(millis(at)) {
            budget.on_attempt(millis(at));
            retries += 1;
        }
    }
    assert_eq!(retries, 1020);
    assert!(budget.withdraw(millis(60_000)), "a quiet service has a reserve");
}
