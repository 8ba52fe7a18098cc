//! Each policy chooses as it says, while all targets are well.

use super::*;
use crate::Admitted;

#[test]
fn round_robin_interleaves_and_each_round_is_exact() {
    let mut bench = Bench::new(settings(Policy::RoundRobin, &[4, 2, 1, 0]));
    let round: Vec<_> = (0..7).map(|_| bench.send(0, |_| (Outcome::Success, millis(1)))).collect();
    assert_eq!(round, [0, 1, 0, 2, 0, 1, 0]);
    (0..100).for_each(|_| assert_eq!(bench.shares(7, success), [4, 2, 1, 0]));
}

#[test]
fn a_configuration_that_changes_nothing_does_not_restart_the_round() {
    let mut bench = Bench::new(settings(Policy::RoundRobin, &[1, 1, 1]));
    for request in 0..9 {
        bench.configure(settings(Policy::RoundRobin, &[1, 1, 1]));
        assert_eq!(bench.send(0, |_| (Outcome::Success, millis(1))), request % 3);
    }
}

#[test]
fn a_target_that_was_away_does_not_catch_up() {
    let mut bench = Bench::new(Settings { is_checked: true, ..settings(Policy::RoundRobin, &[1, 1]) });
    bench.balancer.on_health(bench.slots[0], crate::Health::Down, bench.now);
    assert_eq!(bench.shares(100, success), [0, 100]);
    bench.balancer.on_health(bench.slots[0], crate::Health::Up, bench.now);
    assert_eq!(bench.shares(11, success), [6, 5]);
}

#[test]
fn weights_are_respected_by_an_idle_service_and_by_a_busy_one() {
    for policy in POLICIES.into_iter().filter(|&policy| policy != Policy::MaxConnections) {
        let mut bench = Bench::new(settings(policy, &[6, 3, 1]));
        let idle = bench.shares(2000, success);
        let _held: Vec<_> = (0..2000).map(|hash| bench.hold(hash)).collect();
        let busy = bench.slots.iter().map(|&slot| bench.balancer.status(slot).in_flight).collect();
        for shares in [idle, busy] {
            let is_near = shares.iter().zip([1200, 600, 200]).all(|(share, due)| share.abs_diff(due) < 70);
            assert!(is_near, "{policy:?}: {shares:?}");
        }
    }
}

#[test]
fn max_connections_fills_one_target_after_the_other() {
    let mut settings = settings(Policy::MaxConnections, &[1, 1, 1]);
    settings.targets.iter_mut().for_each(|target| target.in_flight_max = Some(2));
    let mut bench = Bench::new(settings);
    let slots: Vec<_> = (0..6).map(|_| bench.hold(0).slot().index()).collect();
    assert_eq!(slots, [0, 0, 1, 1, 2, 2]);
    assert!(matches!(bench.balancer.acquire(&Wish::default(), bench.now), Ok(Admitted::Queued(_))));
}

#[test]
fn least_connections_and_two_choices_pass_over_a_busy_target() {
    for policy in [Policy::LeastConnections, Policy::TwoChoices] {
        let mut bench = Bench::new(settings(policy, &[1; 4]));
        let held = bench.hold(0);
        assert_eq!(bench.shares(100, success)[bench.position(&held)], 0, "{policy:?}");
    }
}

#[test]
fn two_choices_avoids_a_slow_or_failing_target_and_tries_it_again() {
    for trouble in [(Outcome::Success, millis(100)), (Outcome::Error, millis(0))] {
        let mut settings = settings(Policy::TwoChoices, &[1; 4]);
        settings.outliers.errors = 0;
        let mut bench = Bench::new(settings);
        let answer = |position| if position == 0 { trouble } else { (Outcome::Success, millis(10)) };
        let share = (0..1000).filter(|_| bench.send(0, answer) == 0).count();
        assert!((2..20).contains(&share), "{trouble:?}: {share}");
        bench.shares(500, success);
        assert!(bench.shares(400, success)[0] > 75, "it has healed");
    }
}

#[test]
fn two_choices_forgives_an_error_of_a_target_with_an_open_stream() {
    let mut bench = Bench::new(settings(Policy::TwoChoices, &[1, 1]));
    let mut streams = [bench.hold(0), bench.hold(0)];
    streams.iter_mut().for_each(|stream| bench.balancer.on_outcome(stream, Outcome::Success, bench.now));
    // Its client leaves before the answer.
    let abandoned = bench.hold(0);
    let first = bench.position(&abandoned);
    bench.balancer.release(abandoned, bench.now);
    let answer = |position| (if position == first { Outcome::Error } else { Outcome::Success }, millis(10));
    assert!((0..100).any(|_| bench.send(0, answer) == first));
    assert_eq!(bench.shares(100, success)[first], 0);
    bench.shares(500, success);
    assert!(bench.shares(100, success)[first] > 30);
}

#[test]
fn a_key_has_one_target_on_every_balancer_and_moves_only_when_it_must() {
    let owners = |numbers: &[u64]| {
        let targets = numbers.iter().map(|&number| target(number, 1)).collect();
        let mut bench = Bench::new(Settings { targets, ..settings(Policy::Hash, &[]) });
        (0..1000).map(|key| numbers[bench.send(key, |_| (Outcome::Success, millis(1)))]).collect::<Vec<_>>()
    };
    let before = owners(&[0, 1, 2, 3, 4]);
    assert_eq!(before, owners(&[4, 2, 0, 1, 3]));
    assert_eq!(before[..12], [3, 2, 2, 2, 0, 2, 3, 3, 3, 2, 3, 1], "balancers of different releases must agree");
    let moved: Vec<_> = before.iter().zip(owners(&[0, 1, 3, 4])).filter(|&(&from, to)| from != to).collect();
    assert!(moved.iter().all(|&(&from, _)| from == 2) && (150..250).contains(&moved.len()));
}

#[test]
fn a_hot_key_overflows_to_other_targets() {
    let mut bench = Bench::new(settings(Policy::Hash, &[1; 10]));
    let held: Vec<_> = (0..400).map(|_| bench.hold(42)).collect();
    assert!(held[..6].iter().all(|place| place.slot() == held[0].slot()));
    let most = bench.slots.iter().map(|&slot| bench.balancer.status(slot).in_flight).max();
    assert_eq!(most, Some(50), "a quarter more than its share");
}

#[test]
fn a_canary_that_grows_keeps_its_users() {
    let groups = |canary| {
        let groups = alloc::vec![(GroupId(mix(1)), 100 - canary), (GroupId(mix(2)), canary)];
        let mut bench = Bench::new(Settings { groups, ..Settings::default() });
        (0..2000).filter(|&user| bench.balancer.group(Some(user)) == GroupId(mix(2))).collect::<Vec<_>>()
    };
    let (few, more) = (groups(10), groups(30));
    assert!(few.len().abs_diff(200) < 50 && more.len().abs_diff(600) < 70);
    assert!(few.iter().all(|user| more.binary_search(user).is_ok()));
}

#[test]
fn a_retry_goes_elsewhere_if_it_can() {
    for policy in POLICIES {
        let mut bench = Bench::new(settings(policy, &[100, 100, 1]));
        let mut retry = |avoid| bench.balancer.try_acquire(&Wish { avoid, ..Wish::default() }, bench.now);
        assert_eq!(retry(&bench.slots[..2]).map(|place| place.slot()), Ok(bench.slots[2]), "{policy:?}");
        assert!(retry(&bench.slots).is_ok(), "{policy:?}");
    }
}
