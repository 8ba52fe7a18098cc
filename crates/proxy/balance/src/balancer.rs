//! The balancer of one service: it gives each request a place on a target, lets it wait for one, or refuses it.
//!
//! | call                  | effect                                                          |
//! |-----------------------|-----------------------------------------------------------------|
//! | `acquire`             | takes a place, or joins the surge queue, or is refused          |
//! | `leave`               | the client of a waiting request has left: no target will see it |
//! | `on_outcome`          | feeds ejection and the latency estimate                         |
//! | `release`             | frees the place                                                 |
//! | `next_decision`       | tells what became of a waiting request                          |
//!
//! Every call that can free a place ends by serving the queue, oldest request first. So nobody waits while a place is free, and a new
//! request cannot overtake a waiting one of its lane. Time alone also frees places, when a pause ends; while requests wait, the caller
//! must therefore call `advance` now and then.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;
use core::{iter, mem};

use rand::rngs::Xoshiro256PlusPlus;
use rand::{Rng, SeedableRng};

use crate::ejection::Comparison;
use crate::peers::Peers;
use crate::place::{GroupId, Place, Slot};
use crate::pool::Pool;
use crate::queue::{Lane, SurgeQueue, Waiting};
use crate::rendezvous::winner;
use crate::stand_in::{self, TRIES_IN_GROUP_MAX};
use crate::target::{TrackedTarget, Trust};
use crate::{Admitted, Announcement, Announcer, Health, Outcome, Policy, Refusal, Settings, Status, Tie, Waiter, Wish};

/// The end of a pause or a step is noticed at most so late, since noticing it takes a look at all targets.
const TICK: Duration = Duration::from_millis(10);

/// Chooses targets for the requests of one service.
#[derive(Debug)]
pub struct Balancer {
    settings: Settings,
    /// By slot.
    targets: Vec<TrackedTarget>,
    /// Ordered by group.
    pools: Vec<Pool>,
    /// The slot of each key, if the service has affinity.
    by_key: BTreeMap<u64, Slot>,
    peers: Peers,
    queue: SurgeQueue,
    decisions: VecDeque<(Waiter, Result<Place, Refusal>)>,
    random: Xoshiro256PlusPlus,
    now: Duration,
    /// When time alone next changes a target.
    next_change: Duration,
}

impl Balancer {
    /// A balancer without targets. `seed` decides its random choices.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            settings: Settings::default(),
            targets: Vec::new(),
            pools: Vec::new(),
            by_key: BTreeMap::new(),
            peers: Peers::default(),
            queue: SurgeQueue::default(),
            decisions: VecDeque::new(),
            random: Xoshiro256PlusPlus::seed_from_u64(seed),
            now: Duration::ZERO,
            next_change: Duration::MAX,
        }
    }

    /// Replaces the settings, and returns the slots of their targets. A target whose key stays keeps its slot and its state.
    pub fn configure(&mut self, settings: Settings, now: Duration) -> Vec<Slot> {
        self.now = self.now.max(now);
        let previous = mem::replace(&mut self.settings, settings);
        let slots = self.assign_slots(&previous);
        self.form_pools(&slots);
        let keys = self.settings.targets.iter().filter(|_| self.settings.has_affinity).map(|target| target.key);
        self.by_key = keys.zip(slots.iter().copied()).collect();
        self.refresh_all();
        self.serve_queue();
        slots
    }

    fn assign_slots(&mut self, previous: &Settings) -> Vec<Slot> {
        let (mut known, mut free) = (BTreeMap::new(), Vec::new());
        for (slot, target) in (0..).map(Slot).zip(&self.targets) {
            if target.seat.is_some() || target.in_flight > 0 {
                known.insert(target.settings.key, slot);
            } else {
                free.push(slot);
            }
        }
        let is_running = !previous.targets.is_empty();
        let mut slots = Vec::with_capacity(self.settings.targets.len());
        for &settings in &self.settings.targets {
            let slot = *known.entry(settings.key).or_insert_with(|| {
                free.pop().unwrap_or_else(|| {
                    self.targets.push(TrackedTarget::default());
                    Slot(self.targets.len() as u32 - 1)
                })
            });
            let target = &mut self.targets[slot.index()];
            if target.seat.is_none() {
                // If it was removed a moment ago, its requests in flight still count against its limit.
                let TrackedTarget { in_flight, unanswered, .. } = *target;
                *target = TrackedTarget { settings, in_flight, unanswered, ..TrackedTarget::default() };
                target.awaits_check = is_running && !settings.is_original;
                target.started = target.awaits_check.then_some(self.now);
            }
            slots.push(slot);
        }
        slots
    }

    fn form_pools(&mut self, slots: &[Slot]) {
        let Self { settings, targets, now, .. } = self;
        let mut was_seated: Vec<_> = targets.iter_mut().map(|target| Some(target.seat.take().is_some())).collect();
        let mut groups = BTreeMap::<GroupId, Vec<Slot>>::new();
        for (&slot, &wanted) in iter::zip(slots, &settings.targets) {
            let Some(was_seated) = was_seated[slot.index()].take() else { continue }; // its key came twice
            let target = &mut targets[slot.index()];
            if was_seated && target.is_draining() {
                target.started = Some(*now);
            }
            if !was_seated || (target.settings.group, target.settings.weight) != (wanted.group, wanted.weight) {
                target.last_turn = 0;
            }
            target.settings = wanted;
            target.needs_lead = settings.is_elected;
            if !settings.is_checked {
                target.on_health(Health::Unknown, *now);
            }
            if !settings.has_agent {
                target.admission.on_announcement(Announcer::Agent, Announcement::default(), *now);
            }
            if settings.outliers.errors == 0 {
                target.ejection.readmit(*now);
            }
            groups.entry(wanted.group).or_default().push(slot);
        }

        let mut previous: BTreeMap<_, _> = self.pools.drain(..).map(|pool| (pool.group, pool)).collect();
        for (index, (group, slots)) in groups.into_iter().enumerate() {
            let weight = settings.groups.iter().find(|listed| listed.0 == group).map_or(0, |listed| listed.1);
            let mut pool = Pool::new(group, weight, &slots);
            if let Some(previous) = previous.remove(&group) {
                (pool.owners, pool.virtual_time, pool.trust) = (previous.owners, previous.virtual_time, previous.trust);
            }
            let mut candidates = Vec::new();
            for (position, slot) in slots.into_iter().enumerate() {
                let target = &mut targets[slot.index()];
                target.seat = Some((index, position));
                if target.last_turn == 0 {
                    target.last_turn = pool.turn_before_joining(target.weight(settings.slow_start, *now));
                }
                if settings.policy == Policy::Hash || settings.has_affinity {
                    let owns_keys = !target.is_draining() && !target.settings.is_backup;
                    candidates.push((target.settings.lot(), if owns_keys { target.settings.weight } else { 0 }));
                }
            }
            pool.owners.configure(candidates);
            self.pools.push(pool);
        }
    }

    /// A group, by weight. The same `sticky` hash gives the same group on every balancer, and a group that gains weight keeps its hashes.
    pub fn group(&mut self, sticky: Option<u64>) -> GroupId {
        let groups = &self.settings.groups;
        let key = sticky.unwrap_or_else(|| self.random.next_u64());
        winner(key, groups.iter().map(|&(group, weight)| (group.0, weight)))
            .map_or_else(GroupId::default, |at| groups[at].0)
    }

    /// Finds a place for a request, or lets it wait for one.
    ///
    /// # Errors
    /// [`Refusal::NoTarget`] and [`Refusal::Full`].
    pub fn acquire(&mut self, wish: &Wish, now: Duration) -> Result<Admitted, Refusal> {
        match self.try_acquire(wish, now) {
            Err(refusal)
                if (refusal != Refusal::NoTarget || self.settings.is_elected)
                    && self.queue.len() < self.settings.queue.length_max as usize =>
            {
                // A retry forgets what it avoids, so its tie would lead it back to the target that has failed it.
                let tie = if wish.avoid.is_empty() { wish.tie } else { Tie::None };
                let wish = Wish { group: wish.group, hash: wish.hash, tie, avoid: &[] };
                let (lane, deadline) = (self.lane(&wish), self.now.saturating_add(self.settings.queue.wait_max));
                let waiter = self.queue.join(Waiting { lane, wish, deadline });
                self.serve_queue();
                Ok(Admitted::Queued(waiter))
            }
            decided => decided.map(Admitted::Placed),
        }
    }

    /// Finds a place for a request that cannot wait.
    ///
    /// # Errors
    /// [`Refusal::NoTarget`] and [`Refusal::Full`].
    pub fn try_acquire(&mut self, wish: &Wish, now: Duration) -> Result<Place, Refusal> {
        self.advance(now);
        let lane = self.lane(wish);
        self.place(lane, wish)?.ok_or_else(|| {
            // By then, all who wait now are gone.
            let queue = self.settings.queue;
            let seconds = if queue.length_max == 0 { 1 } else { queue.wait_max.as_secs().max(1) };
            Refusal::Full { retry_after: Duration::from_secs(seconds) }
        })
    }

    /// Takes a request out of the queue. If it is no longer there, its decision has been made, and may hold a place.
    pub fn leave(&mut self, waiter: Waiter) {
        self.queue.remove(waiter);
        self.serve_queue();
    }

    /// Refuses a request whose time is up, if it still waits. `advance` does that too, but only once the older requests are gone.
    pub fn expire(&mut self, waiter: Waiter) {
        if self.queue.remove(waiter).is_some() {
            self.decisions.push_back((waiter, Err(self.lateness())));
            self.serve_queue();
        }
    }

    /// What became of a waiting request. Ask after every other call, until there is nothing more.
    pub fn next_decision(&mut self) -> Option<(Waiter, Result<Place, Refusal>)> {
        self.decisions.pop_front()
    }

    /// The target has answered, or failed to. Only the first outcome of a place counts.
    pub fn on_outcome(&mut self, place: &mut Place, outcome: Outcome, now: Duration) {
        if mem::replace(&mut place.is_answered, true) {
            return;
        }
        let peers = if outcome == Outcome::BadAnswer { self.compare(place) } else { Comparison::default() };
        self.change(place.slot, now, |target, settings, now| {
            target.on_outcome(outcome, peers, place.started, settings, now)
        });
        self.peers.suspect.take_if(|suspect| *suspect != place.slot || outcome == Outcome::Success);
        if outcome == Outcome::Success {
            self.peers.on_success(place.slot, place.page, self.now);
        } else if outcome == Outcome::BadAnswer
            && self.targets[place.slot.index()].ejection.is_suspect(&self.settings.outliers)
        {
            self.peers.suspect = Some(place.slot);
        }
    }

    fn compare(&self, &Place { slot, page, .. }: &Place) -> Comparison {
        let peer =
            self.peers.latest.filter(|(peer, _)| *peer != slot && self.targets[peer.index()].ejection.is_clear());
        Comparison { page, peer_served: self.peers.served(page, slot), peer_succeeded: peer.map(|(_, at)| at) }
    }

    /// Frees a place.
    pub fn release(&mut self, place: Place, now: Duration) {
        self.change(place.slot, now, |target, _, _| {
            target.in_flight -= 1;
            target.unanswered -= u32::from(!place.is_answered);
        });
    }

    /// The health checks have come to a verdict.
    pub fn on_health(&mut self, slot: Slot, health: Health, now: Duration) {
        self.change(slot, now, |target, settings, now| {
            // A check can end after the checks were turned off.
            if settings.is_checked {
                target.on_health(health, now);
            }
        });
    }

    /// The election has a leader, with one slot for each of its addresses, or none. Its predecessor gets no further place.
    pub fn on_leader(&mut self, slots: &[Slot], now: Duration) {
        self.now = self.now.max(now);
        for (slot, target) in (0..).map(Slot).zip(&mut self.targets) {
            target.is_leader = slots.contains(&slot);
        }
        self.refresh_all();
        self.serve_queue();
    }

    /// A target has announced itself. This replaces what it announced before in the same way. A header comes before the outcome of its
    /// request.
    pub fn on_announcement(&mut self, slot: Slot, by: Announcer, announcement: Announcement, now: Duration) {
        self.change(slot, now, |target, settings, now| {
            let was_withdrawn = target.admission.is_withdrawn();
            if by == Announcer::Header || settings.has_agent {
                target.admission.on_announcement(by, announcement, now);
            }
            if was_withdrawn && !target.admission.is_withdrawn() {
                target.started = Some(now);
            }
        });
    }

    /// Lets time pass: pauses end, weights grow, and requests that have waited too long are refused. An earlier time changes nothing.
    pub fn advance(&mut self, now: Duration) {
        self.set_clock(now);
        self.serve_queue();
    }

    /// The state of a target.
    #[must_use]
    pub fn status(&self, slot: Slot) -> Status {
        let target = &self.targets[slot.index()];
        target.status(target.seat.map_or_else(Trust::default, |(pool, _)| self.pools[pool].trust), &self.settings)
    }

    /// Whether a target is ejected, whatever else keeps requests from it.
    #[must_use]
    pub fn is_ejected(&self, slot: Slot) -> bool {
        self.targets[slot.index()].ejection.ejected().is_some()
    }

    /// How many requests wait.
    #[must_use]
    pub fn queued(&self) -> usize {
        self.queue.len()
    }

    /// The latest time that the balancer was told.
    #[must_use]
    pub fn now(&self) -> Duration {
        self.now
    }

    /// The settings in force.
    #[must_use]
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    fn change(&mut self, slot: Slot, now: Duration, change: impl FnOnce(&mut TrackedTarget, &Settings, Duration)) {
        self.set_clock(now);
        change(&mut self.targets[slot.index()], &self.settings, self.now);
        self.refresh(slot);
        self.serve_queue();
    }

    fn set_clock(&mut self, now: Duration) {
        self.now = self.now.max(now);
        if self.next_change <= self.now {
            self.refresh_all();
        }
    }

    fn refresh(&mut self, slot: Slot) {
        let target = &mut self.targets[slot.index()];
        let Some((pool, position)) = target.seat else { return };
        if let Some(at) = target.next_change(self.settings.slow_start, self.now) {
            self.next_change = self.next_change.min(at.max(self.now.saturating_add(TICK)));
        }
        self.pools[pool].refresh(position, &self.targets, &self.settings, self.now);
    }

    fn refresh_all(&mut self) {
        let Self { settings, targets, now, .. } = self;
        let changes = targets.iter_mut().filter_map(|target| target.next_change(settings.slow_start, *now));
        self.next_change = changes.min().map_or(Duration::MAX, |at| at.max(now.saturating_add(TICK)));
        self.pools.iter_mut().for_each(|pool| pool.refresh_all(targets, settings, *now));
    }

    /// The pool that serves a group.
    fn pool_for(&self, group: GroupId) -> Option<usize> {
        stand_in::pool_for(&self.pools, group)
    }

    /// The places that a request can take: those of the target that it is tied to, if that can be used, or else those of its group.
    fn lane(&mut self, wish: &Wish) -> Lane {
        let tied = match wish.tie {
            Tie::None => None,
            Tie::Target(key) => self.by_key.get(&key).copied().filter(|slot| {
                let target = &self.targets[slot.index()];
                let pool = target.seat.map(|(pool, _)| &self.pools[pool]).filter(|pool| pool.weight > 0);
                !wish.avoid.contains(slot) && pool.is_some_and(|pool| target.keeps_clients(pool.trust, self.now))
            }),
            Tie::Hash => {
                self.pool_for(wish.group).and_then(|pool| self.pools[pool].holder(wish, &self.targets, self.now))
            }
        };
        tied.map_or(Lane::Group(wish.group), Lane::Target)
    }

    /// `None` if no place of the lane is free.
    fn place(&mut self, lane: Lane, wish: &Wish) -> Result<Option<Place>, Refusal> {
        let slot = match lane {
            Lane::Target(slot) => self.targets[slot.index()].has_room(&self.settings, self.now).then_some(slot),
            Lane::Group(group) => {
                let pool = self.pool_for(group).ok_or(Refusal::NoTarget)?;
                let other = if wish.avoid.is_empty() { None } else { stand_in::pool_after(&self.pools, pool) };
                let leaves_at_once = other.filter(|_| wish.avoid.len() >= TRIES_IN_GROUP_MAX);
                leaves_at_once
                    .and_then(|other| self.choose(other, wish))
                    .or_else(|| self.choose_beside_suspect(pool, wish))
                    .or_else(|| self.choose(pool, wish))
                    .or_else(|| self.pools[pool].spare(wish.avoid, &self.targets, &self.settings, self.now))
                    .or_else(|| self.choose(other?, wish))
                    .or_else(|| self.choose(pool, &Wish { avoid: &[], ..*wish }))
            }
        };
        let Some(slot) = slot else { return Ok(None) };
        self.targets[slot.index()].on_request(&self.settings, self.now);
        self.refresh(slot);
        Ok(Some(Place { slot, page: 0, started: self.now, is_answered: false }))
    }

    fn choose(&mut self, pool: usize, wish: &Wish) -> Option<Slot> {
        for slot in wish.avoid {
            if let Some((pool, position)) = self.targets.get(slot.index()).and_then(|target| target.seat) {
                self.pools[pool].hide(position);
            }
        }
        let chosen = self.pools[pool].choose(self.settings.policy, wish, &mut self.targets, &mut self.random, self.now);
        let known = self.targets.len();
        wish.avoid.iter().filter(|slot| slot.index() < known).for_each(|&slot| self.refresh(slot));
        chosen
    }

    fn choose_beside_suspect(&mut self, pool: usize, wish: &Wish) -> Option<Slot> {
        let is_here =
            |slot: &Slot| wish.avoid.is_empty() && self.targets[slot.index()].seat.is_some_and(|seat| seat.0 == pool);
        let suspect = self.peers.suspect.filter(is_here)?;
        self.choose(pool, &Wish { avoid: &[suspect], ..*wish })
    }

    fn serve_queue(&mut self) {
        if self.pools.len() > 1 {
            stand_in::review(&mut self.pools, &self.targets, &self.settings, self.now);
        }
        while !self.queue.is_empty()
            && let Some(waiter) = self.oldest_decidable()
            && let Some(waiting) = self.queue.remove(waiter)
        {
            let lane = self.lane(&waiting.wish);
            let decision =
                if waiting.deadline <= self.now { Err(self.lateness()) } else { self.place(lane, &waiting.wish) };
            match decision.transpose() {
                Some(decision) => self.decisions.push_back((waiter, decision)),
                None => {
                    assert!(lane != waiting.lane, "every policy finds a free place if there is one");
                    self.queue.insert(waiter, Waiting { lane, ..waiting });
                }
            }
        }
    }

    /// Why a request has waited in vain.
    fn lateness(&self) -> Refusal {
        let lacks_leader = self.settings.is_elected && !self.pools.iter().any(Pool::has_targets);
        if lacks_leader { Refusal::NoTarget } else { Refusal::TimedOut }
    }

    /// The oldest request that is the first of its lane, and need not wait there any longer.
    fn oldest_decidable(&mut self) -> Option<Waiter> {
        let (mut oldest, mut after) = (None, None);
        while let Some((waiter, Waiting { lane, wish, deadline })) = self.queue.head_after(after) {
            after = Some(lane);
            if oldest.is_some_and(|oldest| oldest < waiter) {
                continue;
            }
            let is_decidable = match lane {
                _ if deadline <= self.now || lane != self.lane(&wish) => true,
                Lane::Group(group) => {
                    self.pool_for(group).map_or(!self.settings.is_elected, |pool| self.pools[pool].has_free_place())
                }
                Lane::Target(slot) => self.targets[slot.index()].has_room(&self.settings, self.now),
            };
            if is_decidable {
                oldest = Some(waiter);
            }
        }
        oldest
    }
}
