//! The events of one run. A balancer is used as the proxy uses it: a request that reaches no target is retried within the budget, and
//! any other failure goes to the client.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{Rng, RngExt, SeedableRng};

use super::farm::{Farm, TARGETS, TIMEOUT, WARM_UP, WORK, WORKERS};
use super::{Contender, Row, Scenario, Setup};
use crate::rendezvous::mix;
use crate::{
    Admitted, Announcement, Announcer, Balancer, GroupId, Outcome, Place, Policy, Refusal, RetryBudget, Settings, Slot,
    TargetSettings, Waiter, Wish,
};

/// The share of all workers' time that the requests need.
const UTILIZATION: f64 = 0.75;
const HEAVY_SHARE: f64 = 0.05;
/// So many different keys are hashed, each equally often.
const KEYS: u64 = 10_000;
const RETRIES: u32 = 2;

pub(super) struct World {
    setup: Setup,
    proxies: Vec<Proxy>,
    farm: Farm,
    /// By time, then by the order in which they were scheduled.
    events: BTreeMap<(Duration, u64), Event>,
    events_ever: u64,
    /// Only for the requests, so that all contenders get the same.
    random: Xoshiro256PlusPlus,
    now: Duration,
    requests: u64,
    errors: u64,
    latencies: Vec<Duration>,
    /// For each target, the sum of the times that requests were in flight to it.
    occupied: [Duration; TARGETS],
}

struct Proxy {
    balancer: Balancer,
    budget: RetryBudget,
    waiting: BTreeMap<Waiter, Request>,
}

enum Event {
    Arrival,
    Answer { request: Request, place: Place, outcome: Outcome },
    QueueDeadline { proxy: usize },
}

#[derive(Clone, Copy)]
struct Request {
    proxy: usize,
    arrived: Duration,
    work: Duration,
    key: u64,
    retries: u32,
}

impl World {
    pub fn new(setup: Setup) -> Self {
        let proxy = |number| {
            let mut balancer = Balancer::new(mix(setup.seed) ^ u64::from(number));
            balancer.configure(settings(&setup), Duration::ZERO);
            Proxy { balancer, budget: RetryBudget::default(), waiting: BTreeMap::new() }
        };
        let mut world = Self {
            setup,
            proxies: (0..setup.balancers.max(1)).map(proxy).collect(),
            farm: Farm::new(&setup),
            events: BTreeMap::new(),
            events_ever: 0,
            random: Xoshiro256PlusPlus::seed_from_u64(setup.seed),
            now: Duration::ZERO,
            requests: 0,
            errors: 0,
            latencies: Vec::new(),
            occupied: [Duration::ZERO; TARGETS],
        };
        world.stagger();
        world
    }

    /// Balancers that have run for a while are at different points of their rounds, and do not all begin with the first target.
    fn stagger(&mut self) {
        for Proxy { balancer, .. } in &mut self.proxies {
            for _ in 0..self.random.random_range(0..TARGETS as u32) {
                if let Ok(place) = balancer.try_acquire(&Wish::default(), Duration::ZERO) {
                    balancer.release(place, Duration::ZERO);
                }
            }
        }
    }

    pub fn run(mut self) -> Row {
        self.schedule(Duration::ZERO, Event::Arrival);
        while let Some(((now, _), event)) = self.events.pop_first() {
            self.now = now;
            let proxy = match event {
                Event::Arrival => self.on_arrival(),
                Event::Answer { request, place, outcome } => self.on_answer(request, place, outcome),
                Event::QueueDeadline { proxy } => {
                    self.proxies[proxy].balancer.advance(now);
                    proxy
                }
            };
            while let Some((waiter, decision)) = self.proxies[proxy].balancer.next_decision() {
                let request = self.proxies[proxy].waiting.remove(&waiter).expect("a request is decided once");
                self.on_decision(request, decision);
            }
        }
        self.row()
    }

    /// Returns the proxy that was concerned, as `on_answer` does.
    fn on_arrival(&mut self) -> usize {
        let mean = match self.setup.scenario {
            Scenario::Light => WORK,
            _ if self.random.random_bool(HEAVY_SHARE) => WORK / 2 + (WORK / 2).div_f64(HEAVY_SHARE),
            _ => WORK / 2,
        };
        let proxy = self.random.random_range(0..self.proxies.len() as u32) as usize;
        let (work, key) = (self.exponential(mean), self.random.next_u64() % KEYS);
        self.requests += 1;
        self.attempt(Request { proxy, arrived: self.now, work, key, retries: 0 }, &[]);

        let next = self.now + self.exponential(WORK.div_f64(UTILIZATION * f64::from(WORKERS) * TARGETS as f64));
        if next < self.setup.duration {
            self.schedule(next, Event::Arrival);
        }
        proxy
    }

    fn attempt(&mut self, request: Request, avoid: &[Slot]) {
        let proxy = &mut self.proxies[request.proxy];
        proxy.budget.on_attempt(self.now);
        match proxy.balancer.acquire(&Wish { hash: request.key, avoid, ..Wish::default() }, self.now) {
            Ok(Admitted::Placed(place)) => self.on_decision(request, Ok(place)),
            Ok(Admitted::Queued(waiter)) => {
                proxy.waiting.insert(waiter, request);
                self.schedule(self.now + TIMEOUT, Event::QueueDeadline { proxy: request.proxy });
            }
            Err(refusal) => self.on_decision(request, Err(refusal)),
        }
    }

    fn on_decision(&mut self, request: Request, decision: Result<Place, Refusal>) {
        match decision {
            Ok(place) => {
                let target = place.slot().index();
                let (outcome, end) = self.farm.serve(target, request.work, self.now);
                self.occupied[target] += end - self.now;
                self.schedule(end, Event::Answer { request, place, outcome });
            }
            Err(_) => self.fail(request),
        }
    }

    fn on_answer(&mut self, request: Request, mut place: Place, outcome: Outcome) -> usize {
        let (slot, now) = (place.slot(), self.now);
        let Proxy { balancer, budget, .. } = &mut self.proxies[request.proxy];
        if self.setup.contender == Contender::Announced && outcome == Outcome::Success {
            let weight_percent = self.farm.weight_percent(slot.index(), now);
            let announcement = Announcement { weight_percent, ..Announcement::default() };
            balancer.on_announcement(slot, Announcer::Header, announcement, now);
        }
        balancer.on_outcome(&mut place, outcome, now);
        balancer.release(place, now);
        match outcome {
            Outcome::Success => self.latencies.push(now - request.arrived),
            Outcome::Unreachable if request.retries < RETRIES && budget.withdraw(now) => {
                self.attempt(Request { retries: request.retries + 1, ..request }, &[slot]);
            }
            Outcome::Unreachable | Outcome::Error | Outcome::BadAnswer => self.fail(request),
        }
        request.proxy
    }

    fn fail(&mut self, request: Request) {
        self.errors += 1;
        // Or a policy would look the faster, the more requests it lets time out.
        if self.now - request.arrived >= TIMEOUT {
            self.latencies.push(self.now - request.arrived);
        }
    }

    fn schedule(&mut self, at: Duration, event: Event) {
        self.events_ever += 1;
        self.events.insert((at, self.events_ever), event);
    }

    fn exponential(&mut self, mean: Duration) -> Duration {
        mean.mul_f64(-libm::log(1.0 - self.random.random::<f64>()))
    }

    fn row(mut self) -> Row {
        assert!(self.proxies.iter().all(|proxy| proxy.waiting.is_empty()), "every request that waits is decided");
        let mut percentile = |share: f64| match (self.latencies.len() as f64 * share) as usize {
            _ if self.latencies.is_empty() => 0.0,
            rank => self.latencies.select_nth_unstable(rank).1.as_secs_f64() * 1000.0,
        };
        let (p50_ms, p99_ms, p999_ms) = (percentile(0.5), percentile(0.99), percentile(0.999));
        let most = self.occupied.into_iter().max().unwrap_or_default();
        let spread = most.div_duration_f64(self.occupied.iter().sum()) * TARGETS as f64;
        Row { setup: self.setup, requests: self.requests, errors: self.errors, p50_ms, p99_ms, p999_ms, spread }
    }
}

fn settings(setup: &Setup) -> Settings {
    let mut settings = Settings { policy: Policy::LeastConnections, ..Settings::default() };
    match setup.contender {
        Contender::Default(policy) => settings.policy = policy,
        Contender::Announced => {}
        Contender::NoEjection => settings.outliers.errors = 0,
    }
    let in_flight_max = (settings.policy == Policy::MaxConnections).then(|| WORKERS.div_ceil(setup.balancers.max(1)));
    let group = GroupId::default();
    let target =
        |number| TargetSettings { key: mix(number), group, weight: 1, in_flight_max, ..TargetSettings::default() };
    settings.targets = (0..TARGETS as u64).map(target).collect();
    settings.groups.push((group, 1));
    settings.queue.wait_max = TIMEOUT;
    if setup.scenario == Scenario::Restart {
        settings.slow_start = WARM_UP;
    }
    settings
}
