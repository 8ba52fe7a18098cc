//! Targets that stand by, and targets that have to pass a check first.

use super::*;
use crate::{Admitted, Health, Refusal};

/// Two targets, and two backups.
fn with_backups(policy: Policy) -> Settings {
    let mut settings = Settings { is_checked: true, ..settings(policy, &[1; 4]) };
    settings.targets[2..].iter_mut().for_each(|target| target.is_backup = true);
    settings
}

fn on_backups(bench: &mut Bench, outcome: impl Fn(usize) -> Outcome) -> u32 {
    bench.shares(100, outcome)[2..].iter().sum()
}

#[test]
fn backups_serve_only_while_all_other_targets_are_down() {
    for policy in POLICIES {
        let mut bench = Bench::new(with_backups(policy));
        for (position, health, expected) in [(0, Health::Down, 0), (1, Health::Down, 100), (0, Health::Up, 0)] {
            bench.balancer.on_health(bench.slots[position], health, bench.now);
            assert_eq!(on_backups(&mut bench, success), expected, "{policy:?}");
            assert_eq!(bench.balancer.status(bench.slots[2]).is_healthy, expected > 0);
        }
    }
}

#[test]
fn backups_stand_in_for_ejected_targets_until_a_trial_succeeds() {
    for outcome in [Outcome::Error, Outcome::Unreachable] {
        let mut bench = Bench::new(with_backups(Policy::RoundRobin));
        assert_eq!(on_backups(&mut bench, |position| if position < 2 { outcome } else { Outcome::Success }), 90);
        bench.shares(400, success);
        assert_eq!(on_backups(&mut bench, success), 0);
    }
}

fn first_silent(position: usize) -> Outcome {
    if position == 0 { Outcome::Error } else { Outcome::Success }
}

#[test]
fn bad_answers_alone_send_nobody_to_a_backup() {
    let mut bench = Bench::new(with_backups(Policy::RoundRobin));
    assert_eq!(on_backups(&mut bench, |position| if position == 0 { Outcome::BadAnswer } else { Outcome::Success }), 0);
    assert!(bench.balancer.is_ejected(bench.slots[0]));
    bench.balancer.on_health(bench.slots[1], Health::Down, bench.now);
    bench.shares(1, |_| Outcome::Error);
    assert_eq!(bench.shares(100, |_| Outcome::BadAnswer), [100, 0, 0, 0]);
    assert!(on_backups(&mut bench, first_silent) >= 90);
}

#[test]
fn backups_can_serve_one_at_a_time() {
    for policy in POLICIES {
        let mut bench = Bench::new(Settings { uses_one_backup: true, ..with_backups(policy) });
        bench.balancer.on_health(bench.slots[0], Health::Down, bench.now);
        for (position, health, serving) in
            [(1, Health::Down, 2), (2, Health::Down, 3), (2, Health::Up, 2), (1, Health::Up, 1)]
        {
            bench.balancer.on_health(bench.slots[position], health, bench.now);
            assert_eq!(bench.shares(100, success)[serving], 100, "{policy:?}");
            assert_eq!(bench.balancer.status(bench.slots[3]).is_healthy, serving == 3);
        }
    }
}

#[test]
fn a_backup_that_heals_first_is_found_by_a_trial() {
    for uses_one_backup in [false, true] {
        let mut bench = Bench::new(Settings { uses_one_backup, ..with_backups(Policy::RoundRobin) });
        bench.shares(100, |_| Outcome::Unreachable);
        let only_one = |position| if position == 3 { Outcome::Success } else { Outcome::Unreachable };
        bench.shares(400, only_one);
        assert!(bench.shares(100, only_one)[3] > 90);
    }
}

#[test]
fn a_retry_goes_to_a_backup_after_all_other_targets_but_a_busy_service_does_not() {
    let mut settings = with_backups(Policy::RoundRobin);
    settings.targets.iter_mut().for_each(|target| target.in_flight_max = Some(1));
    let Bench { mut balancer, slots, now, .. } = Bench::new(settings);
    let mut retry = |tried| {
        balancer.try_acquire(&Wish { avoid: &slots[..tried], ..Wish::default() }, now).map(|place| place.slot())
    };
    assert_eq!([retry(1), retry(2), retry(0)], [Ok(slots[1]), Ok(slots[2]), Ok(slots[0])]);
    assert!(matches!(retry(0), Err(Refusal::Full { .. })));
}

#[test]
fn where_a_check_is_required_requests_wait_for_it() {
    let mut bench = Bench::new(Settings { requires_check: true, ..with_backups(Policy::RoundRobin) });
    assert!(matches!(bench.balancer.acquire(&Wish::default(), bench.now), Ok(Admitted::Queued(_))));
    for (position, health) in [(2, Health::Up), (0, Health::Down), (1, Health::Up)] {
        assert!(bench.balancer.next_decision().is_none());
        bench.balancer.on_health(bench.slots[position], health, bench.now);
    }
    let (_, decision) = bench.balancer.next_decision().expect("a target has passed");
    assert_eq!(decision.map(|place| place.slot()), Ok(bench.slots[1]));
}
