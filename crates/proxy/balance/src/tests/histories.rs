//! Random histories of everything that can happen to a balancer. After each step, it is compared with a plain list of what it has
//! handed out: no limit is exceeded, the queue is served in order and in time, and nobody waits while a place is free. In half of
//! the histories, some targets are backups and some requests are tied to a target.

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::{Admitted, Announcement, Announcer, Health, Queue, Refusal, TargetState, Tie, Waiter};

const WAIT_MAX: Duration = Duration::from_millis(1500);
const LENGTH_MAX: usize = 6;

struct History {
    seed: u64,
    bench: Bench,
    random: Xoshiro256PlusPlus,
    held: Vec<Place>,
    /// Oldest first, with the group, the arrival and the tie.
    waiting: Vec<(Waiter, GroupId, Duration, Tie)>,
    /// How often the queue gave a place, timed out, found no target, and was full; how often a backup was used, and a tie held.
    seen: [u32; 6],
}

#[test]
fn no_history_exceeds_a_limit_or_leaks_a_place_or_lets_a_request_wait_in_vain() {
    let mut seen = [0; 6];
    for seed in 0..240 {
        let (bench, random) = (Bench::new(Settings::default()), Xoshiro256PlusPlus::seed_from_u64(seed));
        let mut history = History { seed, bench, random, held: Vec::new(), waiting: Vec::new(), seen };
        history.configure();
        for _ in 0..400 {
            history.step();
            history.check();
        }
        while !history.held.is_empty() {
            history.release();
            history.check();
        }
        seen = history.seen;
    }
    assert!(seen.iter().all(|&count| count > 20), "the histories reach every decision: {seen:?}");
}

impl History {
    fn below(&mut self, end: usize) -> usize {
        self.random.random_range(0..end as u32) as usize
    }

    fn has_ties(&self) -> bool {
        self.seed >= 120
    }

    fn step(&mut self) {
        let pause = if self.below(40) == 0 { 700 } else { self.below(20) };
        self.bench.now += millis(pause as u64);
        self.bench.balancer.advance(self.bench.now);
        self.check();
        let (now, at) = (self.bench.now, self.below(self.bench.slots.len()));
        let slot = self.bench.slots[at];
        match self.below(100) {
            0..45 => self.acquire(slot),
            45..85 if !self.held.is_empty() => self.release(),
            85..88 if !self.waiting.is_empty() => {
                let at = self.below(self.waiting.len());
                self.bench.balancer.leave(self.waiting.remove(at).0);
            }
            88..93 => {
                let health = [Health::Up, Health::Up, Health::Down][self.below(3)];
                self.bench.balancer.on_health(slot, health, now);
            }
            93..98 => {
                let by = [Announcer::Header, Announcer::Agent][self.below(2)];
                let limit = [None, Some(0), Some(1), Some(9)][self.below(4)];
                let weight_percent = [0, 1, 100, 100, u32::MAX][self.below(5)];
                let announcement = Announcement { limit, ready: self.below(5) > 0, weight_percent };
                self.bench.balancer.on_announcement(slot, by, announcement, now);
            }
            98.. => self.configure(),
            _ => {} // there is nothing to release, or nobody to leave
        }
    }

    fn configure(&mut self) {
        let mut settings = settings(POLICIES[self.below(POLICIES.len())], &[]);
        let first = self.below(4) as u64;
        for number in first..=first + self.below(5) as u64 {
            settings.targets.push(TargetSettings {
                group: GroupId(self.below(2) as u64),
                in_flight_max: Some(1 + self.below(3) as u32),
                is_draining: self.below(8) == 0,
                is_backup: self.has_ties() && self.below(3) == 0,
                ..target(number, [0, 1, 1, 1, 7, u32::MAX][self.below(6)])
            });
        }
        settings.groups.push((GroupId(1), 2));
        settings.queue = Queue { length_max: LENGTH_MAX as u32, wait_max: WAIT_MAX };
        settings.outliers.errors = self.below(3) as u32;
        settings.outliers.panic_percent = 50 * self.below(3) as u32;
        settings.slow_start = millis(500 * self.below(2) as u64);
        (settings.is_checked, settings.has_agent) = (self.below(2) == 0, self.below(2) == 0);
        settings.has_affinity = self.has_ties();
        settings.requires_check = self.has_ties() && settings.is_checked && self.below(2) == 0;
        settings.uses_one_backup = self.seed >= 180;
        self.bench.configure(settings);
    }

    fn acquire(&mut self, avoid: Slot) {
        let (group, hash) = (GroupId(self.below(3) as u64), self.below(5) as u64);
        let ties = [Tie::None, Tie::Hash, Tie::Target(mix(self.below(8) as u64))];
        let tie = if self.has_ties() { ties[self.below(3)] } else { Tie::None };
        let wish = Wish { group, hash, tie, avoid: &[avoid][..self.below(2)] };
        match self.bench.balancer.acquire(&wish, self.bench.now) {
            Ok(Admitted::Placed(place)) => {
                if wish.avoid.is_empty() || !self.has_ties() {
                    self.assert_no_overtaking(group, tie, self.waiting.len());
                    self.assert_choice(&place, tie);
                }
                self.take(place, tie);
            }
            Ok(Admitted::Queued(waiter)) => {
                self.waiting.push((waiter, group, self.bench.now, if wish.avoid.is_empty() { tie } else { Tie::None }));
            }
            Err(Refusal::NoTarget) => self.assert_no_target(),
            Err(_) => {
                assert_eq!(self.waiting.len(), LENGTH_MAX, "seed {}: refused while the queue has room", self.seed);
                self.seen[3] += 1;
            }
        }
    }

    fn release(&mut self) {
        let at = self.below(self.held.len());
        let mut place = self.held.swap_remove(at);
        place.page = self.below(3) as u32;
        // Sometimes the client leaves.
        if let Some(&outcome) =
            [Outcome::Success, Outcome::Success, Outcome::BadAnswer, Outcome::Error, Outcome::Unreachable]
                .get(self.below(6))
        {
            self.bench.balancer.on_outcome(&mut place, outcome, self.bench.now);
        }
        self.bench.balancer.release(place, self.bench.now);
    }

    /// A request that names a target which is up goes there, and a backup is not used beside a target that is up.
    fn assert_choice(&mut self, place: &Place, tie: Tie) {
        let (seed, balancer) = (self.seed, &self.bench.balancer);
        let chosen = balancer.settings().targets[self.bench.position(place)];
        self.seen[4] += u32::from(chosen.is_backup);
        for (&slot, target) in self.bench.slots.iter().zip(&balancer.settings().targets) {
            if target.is_backup || !matches!(balancer.status(slot).state, TargetState::Up | TargetState::Starting) {
                continue;
            }
            assert!(!chosen.is_backup || chosen.group != target.group, "seed {seed}: a backup is used in vain");
            if tie == Tie::Target(target.key) {
                assert_eq!(slot, place.slot(), "seed {seed}: a tie is broken");
                self.seen[5] += 1;
            }
        }
    }

    fn take(&mut self, place: Place, tie: Tie) {
        let (seed, slot) = (self.seed, place.slot());
        let configured = self.bench.balancer.settings().targets[self.bench.position(&place)];
        self.held.push(place);
        let status = self.bench.balancer.status(slot);
        let takes_new_clients = !configured.is_draining && configured.weight > 0;
        assert!(
            (takes_new_clients || tie == Tie::Target(configured.key)) && status.health != Health::Down,
            "seed {seed}"
        );
        assert!(status.health == Health::Up || !self.bench.balancer.settings().requires_check, "seed {seed}");
        assert!(status.limit.is_some() && status.limit <= configured.in_flight_max, "seed {seed}");
        assert!(Some(self.in_flight(slot)) <= status.limit, "seed {seed}: a limit is exceeded");
    }

    fn in_flight(&self, slot: Slot) -> u32 {
        self.held.iter().filter(|place| place.slot() == slot).count() as u32
    }

    fn assert_no_overtaking(&self, group: GroupId, tie: Tie, older: usize) {
        let is_alike = |other: &(_, _, _, _)| other.1 == group && other.3 == Tie::None && tie == Tie::None;
        assert!(!self.waiting[..older].iter().any(is_alike), "seed {}: overtaken", self.seed);
    }

    fn assert_no_target(&self) {
        let is_up =
            |&slot: &Slot| matches!(self.bench.balancer.status(slot).state, TargetState::Up | TargetState::Starting);
        assert!(!self.bench.slots.iter().any(is_up), "seed {}: refused while a target is up", self.seed);
    }

    fn check(&mut self) {
        let (seed, now) = (self.seed, self.bench.now);
        while let Some((waiter, decision)) = self.bench.balancer.next_decision() {
            let at = self.waiting.iter().position(|other| other.0 == waiter).expect("only those who wait are decided");
            let (_, group, arrived, tie) = self.waiting.remove(at);
            self.assert_no_overtaking(group, tie, at);
            assert_eq!(now >= arrived + WAIT_MAX, matches!(decision, Err(Refusal::TimedOut)), "seed {seed}");
            match decision {
                Ok(place) => {
                    self.seen[0] += 1;
                    self.take(place, tie);
                }
                Err(refusal) => self.seen[1 + usize::from(refusal == Refusal::NoTarget)] += 1,
            }
        }
        let balancer = &self.bench.balancer;
        assert!(balancer.queued() == self.waiting.len() && self.waiting.len() <= LENGTH_MAX, "seed {seed}");
        assert!(self.waiting.iter().all(|other| now < other.2 + WAIT_MAX), "seed {seed}: a request waits too long");
        for (&slot, target) in self.bench.slots.iter().zip(&balancer.settings().targets) {
            let status = balancer.status(slot);
            assert_eq!(status.in_flight, self.in_flight(slot), "seed {seed}: a place is lost or counted twice");
            let is_free = matches!(status.state, TargetState::Up | TargetState::Starting)
                && status.is_healthy
                && Some(status.in_flight) < status.limit;
            let is_awaited = self.waiting.iter().any(|other| other.1 == target.group && other.3 == Tie::None);
            assert!(!(is_free && is_awaited), "seed {seed}: a request waits while a place is free");
        }
    }
}
