//! Limits how many calls a node has under way to each service outside the cluster, and shares those *places* among the state machines.
//! Further calls wait here, where the engine knows that they are not sent: that wait is no part of their timeouts, and a node that stops
//! leaves them to the next one.
//!
//! A machine may take a place only while it holds fewer than are free. So one machine alone gets half of all places, `n` busy machines
//! settle at `1 / (n + 1)` each, and as many stay free for the next. A place that is given back goes to the machine that holds the fewest.
//! The calls of one machine go by priority, and then by age.
//!
//! Rejected: turns among the machines that wait, because slow calls would still hold every place when a quick one comes.
//! Source: Choudhury and Hahne, "Dynamic Queue Length Thresholds for Shared-Memory Packet Switches", IEEE/ACM ToN 1998.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use quorate_states_language::definition::Resource;
use tokio::sync::{Semaphore, oneshot};

use crate::lock;

/// How many calls to one service are under way at once. All HTTP tasks count as one service.
const CALLS_MAX: usize = 512;

#[derive(Default)]
pub(crate) struct Places {
    services: Mutex<BTreeMap<String, Weak<Mutex<Service>>>>,
    authors: Mutex<BTreeMap<String, Weak<Semaphore>>>,
}

#[derive(Default)]
struct Service {
    taken: usize,
    /// Counts the calls, which orders them.
    arrivals: u64,
    machines: BTreeMap<String, Share>,
}

type Rank = (Reverse<i8>, u64);

#[derive(Default)]
struct Share {
    held: usize,
    waiting: BTreeMap<Rank, oneshot::Sender<()>>,
}

/// A call that waits for a place or holds one, until this is dropped.
pub(crate) struct Place {
    service: Arc<Mutex<Service>>,
    machine: String,
    rank: Rank,
}

impl Places {
    /// Waits for a place.
    pub async fn take(&self, resource: &Resource, machine: &str, priority: i8) -> Place {
        let name = match resource {
            Resource::Service { service, .. } => service.strip_prefix("aws-sdk:").unwrap_or(service),
            Resource::Lambda(_) | Resource::Activity(_) => "lambda",
        };
        let service = shared(&self.services, name, Mutex::default);
        let (grant, granted) = oneshot::channel();
        let rank = lock(&service).arrive(machine, priority, grant);
        let place = Place { service, machine: machine.to_owned(), rank };
        let _ = granted.await; // the sender stays until it grants, or the place is dropped
        place
    }

    /// Lets the tasks of an author who is over the rate ask in turn.
    pub fn of_author(&self, author: &str) -> Arc<Semaphore> {
        shared(&self.authors, author, || Semaphore::new(1))
    }
}

/// What all who use this name now have in common.
fn shared<T>(all: &Mutex<BTreeMap<String, Weak<T>>>, name: &str, make: impl FnOnce() -> T) -> Arc<T> {
    let mut all = lock(all);
    all.get(name).and_then(Weak::upgrade).unwrap_or_else(|| {
        let made = Arc::new(make());
        all.retain(|_, known| known.strong_count() > 0);
        all.insert(name.to_owned(), Arc::downgrade(&made));
        made
    })
}

impl Service {
    fn arrive(&mut self, machine: &str, priority: i8, grant: oneshot::Sender<()>) -> Rank {
        self.arrivals += 1;
        let rank = (Reverse(priority), self.arrivals);
        self.machines.entry(machine.to_owned()).or_default().waiting.insert(rank, grant);
        self.grant();
        rank
    }

    fn leave(&mut self, machine: &str, rank: Rank) {
        let share = self.machines.get_mut(machine).expect("a share stays while it has calls");
        if share.waiting.remove(&rank).is_none() {
            share.held -= 1;
            self.taken -= 1;
        }
        if share.held == 0 && share.waiting.is_empty() {
            self.machines.remove(machine);
        }
        self.grant();
    }

    fn grant(&mut self) {
        loop {
            let waiting = self.machines.values_mut().filter_map(|share| Some((*share.waiting.keys().next()?, share)));
            let Some((_, share)) = waiting.min_by_key(|((_, arrival), share)| (share.held, *arrival)) else { return };
            if share.held >= CALLS_MAX - self.taken {
                return;
            }
            share.held += 1;
            self.taken += 1;
            let (_, grant) = share.waiting.pop_first().expect("it was chosen because a call waits");
            let _ = grant.send(()); // a call that is being dropped gives the place back
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        lock(&self.service).leave(&self.machine, self.rank);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arrive(service: &mut Service, machine: &str, priority: i8, count: usize) -> Vec<Rank> {
        (0..count).map(|_| service.arrive(machine, priority, oneshot::channel().0)).collect()
    }

    #[test]
    fn busy_machines_settle_at_equal_shares_and_leave_one_free() {
        let mut service = Service::default();
        let first = arrive(&mut service, "first", 0, 2_000);
        assert_eq!(service.machines["first"].held, 256);
        arrive(&mut service, "second", 0, 2_000);
        assert_eq!(service.machines["second"].held, 128);
        first[..256].iter().for_each(|rank| service.leave("first", *rank));
        let held = ["first", "second"].map(|machine| service.machines[machine].held);
        assert_eq!(held, [171, 171]);
        arrive(&mut service, "quick", 0, 1);
        assert_eq!(service.machines["quick"].held, 1);
    }

    #[test]
    fn a_call_with_a_higher_priority_passes_those_of_its_machine() {
        let mut service = Service::default();
        let usual = arrive(&mut service, "one", 0, 300);
        let urgent = arrive(&mut service, "one", 5, 1);
        service.leave("one", usual[0]);
        let waiting = &service.machines["one"].waiting;
        assert!(!waiting.contains_key(&urgent[0]) && waiting.contains_key(&usual[256]));
    }
}
