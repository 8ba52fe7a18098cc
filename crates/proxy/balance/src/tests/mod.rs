//! Tests of the whole balancer. All are seeded, and none reads a clock.

mod affinity;
mod backups;
mod elections;
mod failures;
mod histories;
mod policies;
mod simulation;

use alloc::vec::Vec;
use core::time::Duration;

use crate::rendezvous::mix;
use crate::{Balancer, GroupId, Outcome, Place, Policy, Settings, Slot, TargetSettings, Wish};

const POLICIES: [Policy; 6] = [
    Policy::RoundRobin,
    Policy::Random,
    Policy::MaxConnections,
    Policy::LeastConnections,
    Policy::TwoChoices,
    Policy::Hash,
];

fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn target(number: u64, weight: u32) -> TargetSettings {
    TargetSettings { key: mix(number), weight, ..TargetSettings::default() }
}

fn settings(policy: Policy, weights: &[u32]) -> Settings {
    let targets = (0..).zip(weights).map(|(number, &weight)| target(number, weight)).collect();
    Settings { policy, targets, groups: alloc::vec![(GroupId(0), 1)], ..Settings::default() }
}

/// A balancer with a clock, and a client that sends one request after the other.
struct Bench {
    balancer: Balancer,
    slots: Vec<Slot>,
    now: Duration,
    requests: u64,
}

impl Bench {
    fn new(settings: Settings) -> Self {
        let mut balancer = Balancer::new(7);
        let slots = balancer.configure(settings, Duration::ZERO);
        Self { balancer, slots, now: Duration::ZERO, requests: 0 }
    }

    fn configure(&mut self, settings: Settings) {
        self.slots = self.balancer.configure(settings, self.now);
    }

    fn position(&self, place: &Place) -> usize {
        self.slots.iter().position(|&slot| slot == place.slot()).expect("the target is configured")
    }

    fn hold(&mut self, hash: u64) -> Place {
        self.balancer.try_acquire(&Wish { hash, ..Wish::default() }, self.now).expect("a place is free")
    }

    /// Sends a request that takes `latency`, and returns the position of its target.
    fn send(&mut self, hash: u64, answer: impl Fn(usize) -> (Outcome, Duration)) -> usize {
        self.now += Duration::from_micros(1);
        let mut place = self.hold(hash);
        let position = self.position(&place);
        let (outcome, latency) = answer(position);
        self.now += latency;
        self.balancer.on_outcome(&mut place, outcome, self.now);
        self.balancer.release(place, self.now);
        position
    }

    /// How many of so many requests, with different keys and of 10 ms each, go to each target.
    fn shares(&mut self, requests: u32, outcome: impl Fn(usize) -> Outcome) -> Vec<u32> {
        let mut shares = alloc::vec![0; self.slots.len()];
        for _ in 0..requests {
            self.requests += 1;
            shares[self.send(self.requests, |position| (outcome(position), millis(10)))] += 1;
        }
        shares
    }
}

fn success(_: usize) -> Outcome {
    Outcome::Success
}
