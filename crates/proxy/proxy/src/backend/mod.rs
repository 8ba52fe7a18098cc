//! The live state of one service's targets. All threads share it, and it outlives configurations.
//!
//! The decisions are those of [`quorate_balance::Balancer`]. This module adds the clock, a lock, the counters, and the waking of requests
//! that wait. Taking a place, noting its outcome and freeing it each hold the lock briefly, and allocate nothing.
//!
//! Rejected: a balancer for each thread, which needs no lock. Its limits would hold for a thread instead of the proxy, a request could
//! wait on one thread while another has a free place, and each thread would have to find out for itself that a target fails.

mod availability;
mod election;
mod endpoint;
mod ledger;
mod reservation;
mod target;
mod target_names;
#[cfg(test)]
mod tests;
mod waiting;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use quorate_balance::{self as balance, Admitted, Balancer, Place, RetryBudget};
pub use quorate_balance::{Announcement, Announcer, GroupId, Health, Outcome, Refusal, Slot, Tie, Wish};
use quorate_service_catalog::report::ServiceReport;
use quorate_service_catalog::{Backups, DEFAULT_GROUP, Service};

use self::availability::Availability;
use self::election::Election;
pub use self::election::{Lead, Term};
pub(crate) use self::endpoint::{Endpoint, Found, Machine, Name};
use self::ledger::Ledger;
pub use self::reservation::Reservation;
pub use self::target::{Downfall, LiveTarget, TargetId};
use self::target_names::{Member, TargetNames};
use self::waiting::{Mailboxes, Waiting};

/// The response header with which a target announces itself.
pub const ADMISSION_HEADER: &str = "quorate-admission";

/// The hash of a request's key. Every proxy of every release computes the same.
pub fn hash(key: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(key)
}

/// The targets of one service.
pub struct Backend {
    /// The name of the service.
    name: Box<str>,
    /// Held while the targets change, and taken before `state`.
    target_names: Mutex<TargetNames>,
    state: Mutex<State>,
    /// Lets a service without an experiment name its group without the lock.
    has_groups: AtomicBool,
    first_group: AtomicU64,
    /// Lets a service without an election skip the look at its term.
    has_election: AtomicBool,
    start: Instant,
    this: Weak<Self>,
}

struct State {
    balancer: Balancer,
    budget: RetryBudget,
    ledger: Ledger,
    availability: Availability,
    mailboxes: Mailboxes,
    election: Option<Election>,
    /// The groups that have a weight.
    groups: Vec<(GroupId, Arc<str>)>,
}

impl State {
    fn review(&mut self, service: &str) {
        self.availability.review(service, &self.ledger, &self.balancer);
    }

    fn on_refusal(&mut self, service: &str, refusal: Refusal) {
        self.ledger.on_refusal(refusal);
        if self.availability == Availability::Unused {
            self.review(service);
        }
    }
}

/// A place, and the target on which it is.
type Grant = (Place, Arc<LiveTarget>);

impl Backend {
    /// The backend of a new service.
    pub fn new(name: &str, service: &Service) -> Arc<Self> {
        let state = State {
            balancer: Balancer::new(rand::random()),
            budget: RetryBudget::default(),
            ledger: Ledger::default(),
            availability: Availability::default(),
            mailboxes: Mailboxes::default(),
            election: None,
            groups: Vec::new(),
        };
        let backend = Arc::new_cyclic(|this| Self {
            name: name.into(),
            target_names: Mutex::default(),
            state: Mutex::new(state),
            has_groups: AtomicBool::new(false),
            first_group: AtomicU64::new(0),
            has_election: AtomicBool::new(false),
            start: Instant::now(),
            this: this.clone(),
        });
        backend.configure(service);
        backend
    }

    /// Follows a change of the service. A target keeps its state while it keeps its address, and its counters and id while it also keeps
    /// its group.
    pub fn configure(&self, service: &Service) {
        let mut target_names = self.target_names.lock().unwrap_or_else(PoisonError::into_inner);
        target_names.configure(service);
        self.seat(service, &target_names.members(service));
    }

    /// Follows a change of the addresses of its names.
    pub(crate) fn follow_names(&self) {
        let mut target_names = self.target_names.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(service) = target_names.service.clone() {
            self.seat(&service, &target_names.members(&service));
        }
    }

    /// The names among its targets, which the caller looks up.
    pub(crate) fn names(&self) -> Vec<Arc<Name>> {
        self.target_names.lock().unwrap_or_else(PoisonError::into_inner).names.values().cloned().collect()
    }

    fn seat(&self, service: &Service, members: &[Member<'_>]) {
        let mut groups: Vec<_> = service.groups.iter().map(|(name, &weight)| (name.as_str(), weight)).collect();
        groups.retain(|&(_, weight)| weight > 0);
        if groups.is_empty() {
            groups.push((DEFAULT_GROUP, 1));
        }
        let settings = settings(service, members, &groups);
        let now = self.now();
        self.with_state(|state| {
            let slots = state.balancer.configure(settings, now);
            state.ledger.configure(service, members, &slots, &state.balancer, &self.this);
            state.configure_election(service.election.as_deref(), now);
            self.has_election.store(state.election.is_some(), Ordering::Relaxed);
            state.groups = groups.iter().map(|&(name, _)| (group_id(name), name.into())).collect();
            self.first_group.store(state.groups[0].0.0, Ordering::Relaxed);
            self.has_groups.store(groups.len() > 1, Ordering::Relaxed);
            state.review(&self.name);
        });
    }

    /// A group, by weight. The same `sticky` hash gives the same group on every proxy.
    pub fn group(&self, sticky: Option<u64>) -> GroupId {
        if self.has_groups.load(Ordering::Relaxed) {
            self.with_state(|state| state.balancer.group(sticky))
        } else {
            GroupId(self.first_group.load(Ordering::Relaxed))
        }
    }

    /// The group that a cookie names; `None` if it is gone or has no weight.
    pub fn group_named(&self, name: &str) -> Option<GroupId> {
        self.with_state(|state| state.groups.iter().find(|group| &*group.1 == name).map(|group| group.0))
    }

    /// A place on a target, after a wait in the surge queue if need be. Dropping the future leaves the queue.
    ///
    /// # Errors
    /// Why no target takes the request.
    pub async fn acquire(self: &Arc<Self>, wish: Wish<'_>) -> Result<Reservation, Refusal> {
        loop {
            let now = self.now();
            let admitted = self.with_state(|state| {
                state.budget.on_attempt(now);
                let admitted =
                    state.balancer.acquire(&wish, now).inspect_err(|&refusal| state.on_refusal(&self.name, refusal));
                admitted.map(|admitted| match admitted {
                    Admitted::Placed(place) => Ok(state.ledger.grant(place)),
                    Admitted::Queued(waiter) => {
                        state.mailboxes.open(waiter);
                        Err((waiter, state.balancer.now().saturating_add(state.balancer.settings().queue.wait_max)))
                    }
                })
            })?;
            let grant = match admitted {
                Ok(grant) => grant,
                // On the heap, so that the futures of requests that do not wait have no room for a timer.
                Err((waiter, deadline)) => Box::pin(Waiting::new(self, waiter).decision(deadline)).await?,
            };
            let mut reservation = Reservation::new(self, grant);
            if !self.has_election.load(Ordering::Relaxed) || self.enter_term(&mut reservation) {
                return Ok(reservation);
            }
        }
    }

    /// Takes one retry from the budget, if it has one.
    pub fn may_retry(&self) -> bool {
        let now = self.now();
        self.with_state(|state| {
            let is_allowed = state.budget.withdraw(now);
            let totals = &mut state.ledger.totals;
            *(if is_allowed { &mut totals.retries } else { &mut totals.retries_denied }) += 1;
            is_allowed
        })
    }

    /// The targets, in the order of the configuration.
    pub fn targets(&self) -> Vec<Arc<LiveTarget>> {
        self.with_state(|state| state.ledger.targets())
    }

    /// The counters, and the state of each target.
    pub fn report(&self) -> ServiceReport {
        let now = self.now();
        self.with_state(|state| {
            state.balancer.advance(now);
            let mut report = state.ledger.report(&state.balancer);
            state.election.iter().for_each(|election| election.explain(&mut report));
            report
        })
    }

    /// The only way to the state. So no decision about a waiting request can stay undelivered.
    fn with_state<T>(&self, work: impl FnOnce(&mut State) -> T) -> T {
        // A panic under the lock is a bug of ours. It should cost one request, and not every later one.
        let mut guard = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let state = &mut *guard;
        let result = work(state);
        let Some(first) = state.balancer.next_decision() else { return result };
        let mut wakers = Vec::new();
        for (waiter, decision) in std::iter::once(first).chain(std::iter::from_fn(|| state.balancer.next_decision())) {
            let decision = decision.inspect_err(|&refusal| state.ledger.on_refusal(refusal));
            wakers.push(state.mailboxes.deliver(waiter, decision.map(|place| state.ledger.grant(place))));
        }
        drop(guard);
        wakers.into_iter().for_each(std::task::Waker::wake);
        result
    }

    fn now(&self) -> Duration {
        self.start.elapsed()
    }
}

fn group_id(name: &str) -> GroupId {
    GroupId(hash(name.as_bytes()))
}

fn settings(service: &Service, members: &[Member<'_>], groups: &[(&str, u32)]) -> balance::Settings {
    let target = |&Member { listed: target, key, lot, is_original, .. }: &Member<'_>| balance::TargetSettings {
        key,
        lot,
        is_original,
        is_backup: target.backup,
        // Until the groups have weights, they only label the counters.
        group: group_id(if service.groups.is_empty() { DEFAULT_GROUP } else { target.group() }),
        weight: target.weight,
        in_flight_max: target.connections_max.or(service.connections_max),
        is_draining: target.draining,
    };
    balance::Settings {
        policy: service.policy,
        targets: members.iter().map(target).collect(),
        groups: groups.iter().map(|&(name, weight)| (group_id(name), weight)).collect(),
        queue: service.queue,
        outliers: service.outliers,
        uses_one_backup: service.backups == Backups::First,
        slow_start: service.slow_start,
        is_checked: service.health.is_some(),
        requires_check: service.close_on_down,
        has_affinity: service.affinity.is_some(),
        is_elected: service.election.is_some(),
        has_agent: service.agent.is_some(),
    }
}
