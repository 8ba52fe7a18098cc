//! Which target has which slot of the balancer, and what each has answered.
//!
//! A request is counted once, at its target. The counts of a group are summed when a report is made; so that they never fall, a target
//! that is removed leaves its counts to its group, and an address that a name has lost also leaves them to the name.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use quorate_balance::{Balancer, Outcome, Place, Refusal, Slot};
use quorate_service_catalog::Service;
use quorate_service_catalog::report::{Counts, ServiceReport, TargetReport, TargetState};

use super::{Backend, Grant, LiveTarget, Member};

/// How much of a failure's cause a report has.
const CAUSE_BYTES_MAX: usize = 256;

/// The targets and counters of one service.
#[derive(Default)]
pub(super) struct Ledger {
    accounts: Vec<Option<Account>>,
    /// The slots, in the order of the configuration.
    order: Vec<Slot>,
    /// The counters of the whole service, and for each group those of its removed targets.
    pub totals: ServiceReport,
    /// For each name: its group, and the counters of the addresses that it has lost.
    names: BTreeMap<String, TargetReport>,
}

struct Account {
    target: Arc<LiveTarget>,
    /// False in a group that has no weight while others have one.
    has_share: bool,
    is_backup: bool,
    counts: Counts,
    /// What the latest health check said.
    why: String,
    /// The latest failure of the target while it was ejected.
    failure: String,
}

impl Ledger {
    pub fn configure(
        &mut self,
        service: &Service,
        members: &[Member<'_>],
        slots: &[Slot],
        balancer: &Balancer,
        backend: &Weak<Backend>,
    ) {
        let mut previous = std::mem::take(&mut self.accounts);
        self.accounts.resize_with(slots.iter().max().map_or(0, |slot| slot.index() + 1), || None);
        self.order.clear();
        let mut previous_names = std::mem::take(&mut self.names);
        for (&slot, member) in slots.iter().zip(members) {
            let wanted = member.listed;
            if self.accounts[slot.index()].is_some() {
                continue; // the balancer ignores the second target with one address, too
            }
            let is_same = |Account { target, .. }: &mut Account| {
                target.key == member.key
                    && &*target.group == wanted.group()
                    && target.endpoint.is_same_as(&member.endpoint)
            };
            let predecessor =
                previous.get(slot.index()).and_then(|account| Some(Arc::clone(&account.as_ref()?.target)));
            let account = previous.get_mut(slot.index()).and_then(|account| account.take_if(is_same));
            let mut account = account.unwrap_or_else(|| Account {
                target: Arc::new(LiveTarget::new(member, slot, predecessor.as_deref(), backend.clone())),
                has_share: true,
                is_backup: false,
                counts: Counts::default(),
                why: String::new(),
                failure: String::new(),
            });
            account.target.configure(member, service);
            account.is_backup = wanted.backup;
            account.has_share = service.groups.get(wanted.group()).is_none_or(|weight| *weight > 0);
            self.accounts[slot.index()] = Some(account);
            self.order.push(slot);
            if member.endpoint.name().is_some() && !self.names.contains_key(&wanted.address) {
                let kept = previous_names.remove(&wanted.address).filter(|name| name.group == wanted.group());
                let fresh = || TargetReport { group: wanted.group().to_owned(), ..TargetReport::default() };
                self.names.insert(wanted.address.clone(), kept.unwrap_or_else(fresh));
            }
        }

        let mut groups = BTreeMap::new();
        for name in service.groups.keys().map(String::as_str).chain(service.targets.iter().map(|target| target.group()))
        {
            if !groups.contains_key(name) {
                groups.insert(name.to_owned(), self.totals.groups.remove(name).unwrap_or_default());
            }
        }
        for Account { target, counts, .. } in previous.into_iter().flatten() {
            target.remove();
            if let Some(name) = self.name_of(&target) {
                name.counts.merge(&counts);
                name.ejections += balancer.status(target.slot).ejections;
            }
            if let Some(group) = groups.get_mut(&*target.group) {
                group.merge(&counts);
            }
        }
        self.totals.groups = groups;
    }

    pub fn grant(&self, place: Place) -> Grant {
        let account = self.accounts[place.slot().index()].as_ref();
        (place, Arc::clone(&account.expect("the balancer gives places only on configured targets").target))
    }

    pub fn on_outcome(&mut self, target: &LiveTarget, outcome: Outcome, latency: Duration) {
        self.count(target, |counts| {
            counts.requests += 1;
            match outcome {
                Outcome::Success => counts.latency.record(latency),
                Outcome::BadAnswer | Outcome::Error | Outcome::Unreachable => counts.errors += 1,
            }
        });
    }

    /// Changes the counts of a target, or of those that inherit them.
    pub fn count(&mut self, target: &LiveTarget, count: impl Fn(&mut Counts)) {
        if let Some(account) = self.account(target) {
            return count(&mut account.counts);
        }
        if let Some(group) = self.totals.groups.get_mut(&*target.group) {
            count(group);
        }
        if let Some(name) = self.name_of(target) {
            count(&mut name.counts);
        }
    }

    pub fn on_refusal(&mut self, refusal: Refusal) {
        match refusal {
            Refusal::NoTarget => self.totals.refused_no_target += 1,
            Refusal::Full { .. } => self.totals.refused_full += 1,
            Refusal::TimedOut => self.totals.refused_timed_out += 1,
        }
    }

    pub fn on_health(&mut self, target: &LiveTarget, why: &str) {
        if let Some(account) = self.account(target) {
            why.clone_into(&mut account.why);
        }
    }

    pub fn on_failure_of_ejected(&mut self, target: &LiveTarget, cause: &str) {
        if let Some(account) = self.account(target) {
            cause[..cause.floor_char_boundary(CAUSE_BYTES_MAX)].clone_into(&mut account.failure);
        }
    }

    pub fn targets(&self) -> Vec<Arc<LiveTarget>> {
        self.in_order().map(|account| Arc::clone(&account.target)).collect()
    }

    /// Each target, and whether its group gets requests.
    pub fn shares(&self) -> impl Iterator<Item = (&LiveTarget, bool)> {
        self.in_order().map(|account| (&*account.target, account.has_share))
    }

    pub fn report(&self, balancer: &Balancer) -> ServiceReport {
        let mut report = ServiceReport { queued: balancer.queued() as u64, ..self.totals.clone() };
        for Account { target, is_backup, counts, why, failure, .. } in self.in_order() {
            let status = balancer.status(target.slot);
            let reason = match status.state {
                TargetState::Up
                | TargetState::Starting
                | TargetState::Unchecked
                | TargetState::Draining
                | TargetState::Standby => String::new(),
                TargetState::NotReady => "it announced that it takes no requests".to_owned(),
                TargetState::Ejected => format!("too many requests in a row failed; the last: {failure}"),
                TargetState::Down => why.clone(),
            };
            if let Some(group) = report.groups.get_mut(&*target.group) {
                group.merge(counts);
            }
            let line = TargetReport {
                address: target.address.clone(),
                group: target.group.to_string(),
                weight: target.weight(),
                state: status.state,
                reason,
                in_flight: status.in_flight.into(),
                limit: status.limit.map(u64::from),
                ejections: status.ejections,
                counts: counts.clone(),
                fence: None,
                backup: *is_backup,
                addresses: Vec::new(),
            };
            match self.names.get(&target.address) {
                Some(lost) => add_to_name(&mut report.targets, target, line, lost),
                None => report.targets.push(line),
            }
        }
        report
    }

    fn name_of(&mut self, target: &LiveTarget) -> Option<&mut TargetReport> {
        self.names.get_mut(&target.address).filter(|name| *name.group == *target.group)
    }

    fn in_order(&self) -> impl Iterator<Item = &Account> {
        self.order.iter().filter_map(|slot| self.accounts[slot.index()].as_ref())
    }

    fn account(&mut self, target: &LiveTarget) -> Option<&mut Account> {
        self.accounts.get_mut(target.slot.index())?.as_mut().filter(|account| account.target.id == target.id)
    }
}

/// Adds the `line` of one machine to that of its name, which is the last of `lines` unless this is the name's first machine.
fn add_to_name(lines: &mut Vec<TargetReport>, target: &LiveTarget, line: TargetReport, lost: &TargetReport) {
    let mut name = match lines.pop_if(|last| last.address == line.address) {
        Some(mut name) => {
            let (state, reason) = (name.state, name.reason.clone());
            name.merge(&line);
            (name.state, name.reason) =
                if line.state < state { (line.state, line.reason.clone()) } else { (state, reason) };
            name
        }
        None => {
            let mut name = TargetReport { ejections: line.ejections + lost.ejections, ..line.clone() };
            name.counts.merge(&lost.counts);
            name
        }
    };
    if let Some(failure) = target.endpoint.name().and_then(|name| name.found.borrow().failure.clone()) {
        name.reason = if target.ip.is_some() { format!("{failure}. Its last addresses stay in use") } else { failure };
    }
    name.addresses
        .extend(target.endpoint.machine().map(|address| TargetReport { address: address.to_string(), ..line }));
    lines.push(name);
}
