//! The targets of one group, and the policies that choose among them.
//!
//! Only targets with a free place are in the pool's tournament, so every policy respects limits, ejections and health alike.
//!
//! | policy            | takes from the tournament                                               |
//! |-------------------|-------------------------------------------------------------------------|
//! | round robin       | the earliest turn; a request delays its target's turn by 1 / weight     |
//! | least connections | the least in flight for its weight, then the earliest turn              |
//! | max connections   | the first                                                               |
//! | random            | a draw by weight                                                        |
//! | two choices       | two draws                                                               |
//! | hash              | the first of the key's choices that is present and not overloaded       |
//!
//! The panic threshold: when most targets answer with errors, the cause is more likely the requests or a shared dependency, and
//! ejections would only overload the rest. So the pool then uses those targets too. Targets that refuse connections are used only when
//! there is no other, and targets that fail their health checks never.
//!
//! Backups are used in place of the other targets while the best backup has a better standing than the best of those. Bad answers
//! alone turn nobody to a backup, and leave no pool without a target.
//!
//! Sources: Waldspurger and Weihl, "Stride Scheduling", 1995; Mitzenmacher, "The Power of Two Choices in Randomized Load Balancing",
//! 2001; Mirrokni, Thorup and Zadimoghaddam, "Consistent Hashing with Bounded Loads", 2018.

use alloc::vec::Vec;
use core::time::Duration;

use rand::Rng;
use rand::rngs::Xoshiro256PlusPlus;

use crate::rendezvous::{Owners, winner};
use crate::target::{Standing, TrackedTarget, Trust, WEIGHT_UNIT};
use crate::tournament::{Entry, Tournament};
use crate::{GroupId, Policy, Settings, Slot, Wish};

/// The virtual time between two turns of a target with the least effective weight. Effective weights are below 2^46.
const ROUND: u64 = 1 << 50;
/// A rank has the turn in so many low bits, and the load above them. That suffices for 2^48 turns of a target with weight 1.
const TURN_BITS: u32 = 88;
/// Two choices adds this to each latency, so that the jitter of very fast targets decides nothing.
const LATENCY_FLOOR_SECONDS: f64 = 0.001;
/// Two choices takes latencies as equal unless they differ by this factor. So equally fast targets share by weight.
const LATENCY_MARGIN: f64 = 1.5;
/// With hashing, a target takes at most so much of its share of the requests in flight.
const LOAD_BOUND_PERCENT: u128 = 125;
/// The bound is never below this, so that the parallel requests of one browser stay together on an idle service.
const LOAD_BOUND_MIN: u32 = 6;
/// So many remembered choices of a key are tried, before all targets are asked.
const HASH_CHOICES: u64 = 16;

/// How many targets have each standing.
type Census = [usize; Standing::Out as usize + 1];

#[derive(Debug)]
pub(crate) struct Pool {
    pub group: GroupId,
    /// The group's share of the requests.
    pub weight: u32,
    members: Vec<Member>,
    open: Tournament,
    pub owners: Owners,
    /// That of the members that are no backups, and that of the backups.
    census: [Census; 2],
    pub trust: Trust,
    /// Whether its requests have a better place to go than a target that refuses connections.
    pub has_stand_in: bool,
    /// The sums over the members that are used.
    used: Load,
    /// The latest turn that was taken.
    pub virtual_time: u128,
}

/// What the pool's sums include of one target.
#[derive(Clone, Copy, Debug)]
struct Member {
    slot: Slot,
    standing: Standing,
    load: Load,
}

#[derive(Clone, Copy, Debug, Default)]
struct Load {
    in_flight: u64,
    weight: u64,
}

impl Pool {
    /// A pool whose members are all absent until `refresh_all`.
    pub fn new(group: GroupId, weight: u32, slots: &[Slot]) -> Self {
        let member = |&slot| Member { slot, standing: Standing::Out, load: Load::default() };
        Self {
            group,
            weight,
            members: slots.iter().map(member).collect(),
            open: Tournament::new(slots.len()),
            owners: Owners::default(),
            census: Default::default(),
            trust: Trust::default(),
            has_stand_in: false,
            used: Load::default(),
            virtual_time: ROUND.into(),
        }
    }

    /// Whether it is worth waiting for a place here.
    pub fn has_targets(&self) -> bool {
        self.used.weight > 0
    }

    /// Whether it has a target that is not known to refuse connections.
    pub fn is_reachable(&self) -> bool {
        self.census.iter().any(|census| census[..Standing::Unreachable as usize].iter().any(|&count| count > 0))
    }

    pub fn has_free_place(&self) -> bool {
        self.open.weight() > 0
    }

    /// Takes note of a change of the target at `position`.
    pub fn refresh(&mut self, position: usize, targets: &[TrackedTarget], settings: &Settings, now: Duration) {
        let member = &mut self.members[position];
        let target = &targets[member.slot.index()];
        let standing = target.standing();
        if standing != member.standing {
            let census = &mut self.census[usize::from(target.settings.is_backup)];
            census[member.standing as usize] -= 1;
            census[standing as usize] += 1;
            member.standing = standing;
            if self.trust != self.affordable_trust(targets, settings) {
                return self.refresh_all(targets, settings, now);
            }
        }
        self.enter(position, targets, settings, now);
    }

    pub fn refresh_all(&mut self, targets: &[TrackedTarget], settings: &Settings, now: Duration) {
        self.census = Default::default();
        for member in &mut self.members {
            let target = &targets[member.slot.index()];
            member.standing = target.standing();
            self.census[usize::from(target.settings.is_backup)][member.standing as usize] += 1;
        }
        self.trust = self.affordable_trust(targets, settings);
        (0..self.members.len()).for_each(|position| self.enter(position, targets, settings, now));
    }

    fn affordable_trust(&self, targets: &[TrackedTarget], settings: &Settings) -> Trust {
        let [others, backups] = self.census;
        let best = |census: Census| census.iter().position(|&count| count > 0).unwrap_or(Standing::Out as usize);
        // A first check is over in a moment, so the pool does not turn to its backups for that time.
        let awaits_check = !self.trust.uses_backups && others[Standing::Unchecked as usize] > 0;
        let has_answers = best(others) <= Standing::Worse as usize;
        let uses_backups = best(backups) < best(others) && !has_answers && !awaits_check;
        let all = self.members.iter().map(|member| &targets[member.slot.index()]);
        let turns = all.filter(|target| target.settings.is_backup).map(|target| (target.standing(), target.rank()));
        Trust {
            worst: self
                .affordable_standing(if uses_backups { backups } else { others }, settings.outliers.panic_percent),
            uses_backups,
            needs_backups: best(backups) < Standing::Out as usize && !has_answers,
            backup: settings.uses_one_backup.then(|| turns.min()).flatten(),
        }
    }

    fn affordable_standing(&self, census: Census, panic_percent: u32) -> Standing {
        let [good, worse, failing, unchecked, ..] = census.map(|count| count as u64);
        let are_too_few = |count| count * 100 < (good + worse + failing) * u64::from(panic_percent);
        if are_too_few(good + worse) {
            Standing::Failing
        } else if worse > 0 && (good == 0 || are_too_few(good)) {
            Standing::Worse
        } else if good + failing == 0 && unchecked > 0 {
            Standing::Unchecked
        } else if good + failing == 0 && panic_percent > 0 && !self.has_stand_in {
            Standing::Unreachable
        } else {
            Standing::Good
        }
    }

    /// Brings the sums and the tournament up to date with one target.
    fn enter(&mut self, position: usize, targets: &[TrackedTarget], settings: &Settings, now: Duration) {
        let member = &mut self.members[position];
        let target = &targets[member.slot.index()];
        let weight = target.weight(settings.slow_start, now);
        let in_flight = u64::from(target.in_flight);
        let load = if target.is_used(self.trust) { Load { in_flight, weight } } else { Load::default() };
        self.used.in_flight = self.used.in_flight - member.load.in_flight + load.in_flight;
        self.used.weight = self.used.weight - member.load.weight + load.weight;
        member.load = load;

        // From the present weight, so that an announcement takes effect at once and not a turn later.
        let turn = || target.last_turn + u128::from(ROUND / weight);
        let rank = match settings.policy {
            Policy::RoundRobin => turn(),
            Policy::LeastConnections => {
                let load = ((in_flight * WEIGHT_UNIT) << 20).div_ceil(weight).min(u64::MAX >> (TURN_BITS - 64));
                (u128::from(load) << TURN_BITS) + turn()
            }
            Policy::MaxConnections | Policy::Random | Policy::TwoChoices | Policy::Hash => 0,
        };
        let is_open = target.is_eligible(self.trust, now) && target.has_room(settings, now);
        self.open.set(position, if is_open { Entry { rank, weight } } else { Entry::ABSENT });
    }

    /// The last turn of a target that joins. It lies half a stride back, which spreads the turns of heavy targets between the others.
    pub fn turn_before_joining(&self, weight: u64) -> u128 {
        self.virtual_time - u128::from(ROUND / weight / 2)
    }

    /// Keeps a target from being chosen until it is refreshed.
    pub fn hide(&mut self, position: usize) {
        self.open.set(position, Entry::ABSENT);
    }

    /// Chooses among the targets with a free place. The caller refreshes the one that was chosen.
    pub fn choose(
        &mut self,
        policy: Policy,
        wish: &Wish,
        targets: &mut [TrackedTarget],
        random: &mut Xoshiro256PlusPlus,
        now: Duration,
    ) -> Option<Slot> {
        let position = match policy {
            Policy::RoundRobin | Policy::LeastConnections => self.next_in_turn(targets),
            Policy::MaxConnections => self.open.best(),
            Policy::Random => self.open.draw(random.next_u64()),
            Policy::TwoChoices => self.better_of_two(targets, random, now),
            Policy::Hash => self.owner(wish.hash, targets),
        }?;
        Some(self.members[position].slot)
    }

    /// A backup for a retry that has failed at every target in use. So a target that has just died costs no request before its ejection.
    pub fn spare(&self, avoid: &[Slot], targets: &[TrackedTarget], settings: &Settings, now: Duration) -> Option<Slot> {
        let untried = || self.members.iter().filter(|member| !avoid.contains(&member.slot));
        if avoid.is_empty() || untried().any(|member| member.load.weight > 0) {
            return None;
        }
        let good = untried().filter(|member| member.standing == Standing::Good).map(|member| member.slot);
        let free = good
            .filter(|slot| targets[slot.index()].has_room(settings, now) && targets[slot.index()].has_turn(self.trust));
        free.min_by_key(|slot| targets[slot.index()].in_flight)
    }

    /// The target that owns the hash of a request among those that can be used, however busy it is.
    pub fn holder(&mut self, wish: &Wish, targets: &[TrackedTarget], now: Duration) -> Option<Slot> {
        let Self { members, owners, trust, .. } = self;
        let is_candidate = |position: usize| {
            let slot = members[position].slot;
            let target = &targets[slot.index()];
            target.is_eligible(*trust, now) && !target.is_paused(now) && !wish.avoid.contains(&slot)
        };
        let remembered =
            (0..HASH_CHOICES).find_map(|rank| owners.choice(wish.hash, rank).filter(|&at| is_candidate(at)));
        let position = remembered.or_else(|| winner_among(wish.hash, members, targets, &is_candidate))?;
        Some(members[position].slot)
    }

    fn next_in_turn(&mut self, targets: &mut [TrackedTarget]) -> Option<usize> {
        let position = self.open.best()?;
        let target = &mut targets[self.members[position].slot.index()];
        let turn = target.last_turn + u128::from(ROUND / self.open.get(position).weight);
        // A target that was away does not make up for the turns that it missed.
        self.virtual_time = self.virtual_time.max(turn);
        target.last_turn = self.virtual_time;
        Some(position)
    }

    fn better_of_two(
        &mut self,
        targets: &[TrackedTarget],
        random: &mut Xoshiro256PlusPlus,
        now: Duration,
    ) -> Option<usize> {
        let first = self.open.draw(random.next_u64())?;
        let entry = self.open.get(first);
        self.hide(first);
        let second = self.open.draw(random.next_u64());
        self.open.set(first, entry);
        let Some(second) = second else { return Some(first) };

        let [one, other] = [first, second].map(|position| &targets[self.members[position].slot.index()]);
        let latency =
            |target: &TrackedTarget| Some(target.latency?.seconds(target.unanswered, now) + LATENCY_FLOOR_SECONDS);
        let slowdown = latency(one).zip(latency(other)).map(|(one, other)| one / other);
        let slowdown = slowdown.filter(|ratio| !(1.0 / LATENCY_MARGIN..LATENCY_MARGIN).contains(ratio)).unwrap_or(1.0);
        // The draws have respected the weights already. Here, a weight only says how many requests in flight are as bad as one.
        let weights = [first, second].map(|position| self.open.get(position).weight as f64);
        let load =
            |target: &TrackedTarget, weight| f64::from(target.in_flight) * weights[0].max(weights[1]) / weight + 1.0;
        Some(if load(other, weights[1]) < load(one, weights[0]) * slowdown { second } else { first })
    }

    fn owner(&mut self, hash: u64, targets: &[TrackedTarget]) -> Option<usize> {
        if !self.has_free_place() {
            return None;
        }
        let Self { members, open, owners, used, .. } = self;
        let target = |position: usize| &targets[members[position].slot.index()];
        let has_room = |position: usize| {
            let (weight, in_flight) = (u128::from(open.get(position).weight), target(position).in_flight);
            let bound = LOAD_BOUND_PERCENT * u128::from(used.in_flight + 1) * weight;
            weight > 0 && (in_flight < LOAD_BOUND_MIN || u128::from(in_flight) * 100 * u128::from(used.weight) < bound)
        };
        (0..HASH_CHOICES)
            .find_map(|rank| owners.choice(hash, rank).filter(|&position| has_room(position)))
            .or_else(|| winner_among(hash, members, targets, &has_room))
            // Those below their bound are all at their limits.
            .or_else(|| winner_among(hash, members, targets, &|position| open.get(position).weight > 0))
    }
}

/// The position of the candidate that wins `hash`.
fn winner_among(
    hash: u64,
    members: &[Member],
    targets: &[TrackedTarget],
    is_candidate: &dyn Fn(usize) -> bool,
) -> Option<usize> {
    let candidate = |(position, member): (usize, &Member)| {
        let settings = &targets[member.slot.index()].settings;
        (settings.lot(), if is_candidate(position) { settings.weight } else { 0 })
    };
    winner(hash, members.iter().enumerate().map(candidate))
}
