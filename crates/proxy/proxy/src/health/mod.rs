//! What the proxy does for its targets beside the requests: health checks, questions to agents, and keeping certificates and names fresh.
//!
//! Each target has a task for its check and one for its agent, and each name one for its lookups. A new table only starts and stops the tasks whose target or settings have
//! changed, so frequent changes neither delay checks nor repeat them.

mod agent;
mod check;
mod names;
mod probe;
mod program;
mod ttl;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_service_catalog::{Agent, Health};
use tokio::sync::{Notify, Semaphore, SemaphorePermit, watch};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep};

pub(crate) use self::agent::fuzz as fuzz_agent_line;
use crate::backend::{Announcement, Announcer, LiveTarget, Name, TargetId};
use crate::transport::Dialer;
use crate::{Served, Table};

/// The most checks and questions to agents that run at once.
const AT_ONCE_MAX: usize = 512;
/// The most for one service, so that a service whose targets hang does not hold up the checks of the others.
const AT_ONCE_PER_SERVICE_MAX: usize = 128;
/// How often certificate files are read, unless there are so many that this would take more than a twentieth of the time.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// The time between two changes of the targets that lookups cause, so that thousands of names make only a few.
const MOVE_INTERVAL: Duration = Duration::from_millis(20);

static TURNS: Semaphore = Semaphore::const_new(AT_ONCE_MAX);

/// Follows the tables until the future is dropped or their sender is gone.
pub async fn run(tables: watch::Receiver<Arc<Table>>) {
    tokio::select! {
        () = watch_targets(tables.clone()) => {}
        () = refresh(tables) => {}
    }
}

async fn watch_targets(mut tables: watch::Receiver<Arc<Table>>) {
    let (mut services, moved) = (BTreeMap::<String, Watches>::new(), Arc::new(Notify::new()));
    loop {
        let table = Arc::clone(&tables.borrow_and_update());
        services.retain(|name, _| table.services.contains_key(name));
        for (name, served) in &table.services {
            match services.get_mut(name) {
                Some(watches) if Arc::ptr_eq(&watches.served, served) && !watches.has_moved.load(Ordering::Acquire) => {
                }
                Some(watches) => watches.update(served),
                None => services.entry(name.clone()).or_insert(Watches::new(served, &moved)).update(served),
            }
        }
        drop(table);
        tokio::select! {
            changed = tables.changed() => if changed.is_err() { return },
            () = moved.notified() => sleep(MOVE_INTERVAL).await,
        }
    }
}

async fn refresh(tables: watch::Receiver<Arc<Table>>) {
    loop {
        let table = Arc::clone(&tables.borrow());
        let reload = move || {
            for (name, served) in &table.services {
                served.dialer.reload(name);
                served.reload_users();
                served.acceptor.iter().for_each(|acceptor| acceptor.reload(name));
            }
        };
        let began = Instant::now();
        let _ = spawn_blocking(reload).await; // it fails only when the runtime shuts down
        sleep((20 * began.elapsed()).clamp(REFRESH_INTERVAL, 30 * REFRESH_INTERVAL)).await;
    }
}

/// The tasks of one service. Dropping a `JoinSet` stops its task.
struct Watches {
    served: Arc<Served>,
    turns: Arc<Semaphore>,
    checks: BTreeMap<TargetId, JoinSet<()>>,
    agents: BTreeMap<TargetId, JoinSet<()>>,
    lookups: BTreeMap<String, (Arc<Name>, JoinSet<()>)>,
    /// Whether a name has other addresses than the backend knows. A lookup that sets it notifies `moved`.
    has_moved: Arc<AtomicBool>,
    moved: Arc<Notify>,
}

impl Watches {
    fn new(served: &Arc<Served>, moved: &Arc<Notify>) -> Self {
        let turns = Arc::new(Semaphore::new(AT_ONCE_PER_SERVICE_MAX));
        Self {
            served: Arc::clone(served),
            turns,
            checks: BTreeMap::new(),
            agents: BTreeMap::new(),
            lookups: BTreeMap::new(),
            has_moved: Arc::default(),
            moved: Arc::clone(moved),
        }
    }

    fn update_names(&mut self, served: &Served) {
        let mut lookups = std::mem::take(&mut self.lookups);
        lookups.retain(|_, _| self.served.service.protocol == served.service.protocol);
        for name in served.backend.names() {
            let running = lookups.remove(&name.address).filter(|(known, _)| Arc::ptr_eq(known, &name));
            let lookup = running.unwrap_or_else(|| {
                let (has_moved, moved) = (Arc::clone(&self.has_moved), Arc::clone(&self.moved));
                let on_change = move || {
                    has_moved.store(true, Ordering::Release);
                    moved.notify_one();
                };
                let task = names::run(Arc::clone(&served.name), Arc::clone(&name), served.service.protocol, on_change);
                (Arc::clone(&name), JoinSet::from_iter([task]))
            });
            self.lookups.insert(name.address.clone(), lookup);
        }
        if self.has_moved.swap(false, Ordering::AcqRel) {
            served.backend.follow_names();
        }
    }

    fn update(&mut self, served: &Arc<Served>) {
        self.update_names(served);
        let (before, targets) = (std::mem::replace(&mut self.served, Arc::clone(served)), served.backend.targets());
        let (old, new) = (&before.service, &served.service);
        let is_same_way = before.dialer.id() == served.dialer.id() && old.timeouts.connect == new.timeouts.connect;
        let (mut checks, mut agents) = (std::mem::take(&mut self.checks), std::mem::take(&mut self.agents));
        checks.retain(|_, _| is_same_way && old.health == new.health && old.protocol == new.protocol);
        agents.retain(|_, _| old.agent == new.agent);
        for target in targets {
            let subject = || Subject {
                service: Arc::clone(&served.name),
                target: Arc::clone(&target),
                dialer: served.dialer.clone(),
                turns: Arc::clone(&self.turns),
            };
            let start_check = |health: &Health| {
                JoinSet::from_iter([check::run(subject(), health.clone(), health.kind_for(new.protocol))])
            };
            let start_agent = |agent: Agent| JoinSet::from_iter([agent::run(subject(), agent)]);
            let check = checks.remove(&target.id).or_else(|| new.health.as_ref().map(start_check));
            let agent = agents.remove(&target.id).or_else(|| new.agent.map(start_agent));
            self.checks.extend(check.map(|task| (target.id, task)));
            self.agents.extend(agent.map(|task| (target.id, task)));
            if old.agent.is_some() && new.agent.is_none() {
                target.announce(Announcer::Agent, Announcement::default());
                target.review_service();
            }
        }
    }
}

/// A target, and the way to it.
struct Subject {
    service: Arc<str>,
    target: Arc<LiveTarget>,
    dialer: Dialer,
    turns: Arc<Semaphore>,
}

impl Subject {
    /// Waits until it may be asked.
    async fn turn(&self) -> [SemaphorePermit<'_>; 2] {
        [self.turns.acquire().await, TURNS.acquire().await].map(|turn| turn.expect("the semaphores are never closed"))
    }
}

/// The pauses between questions. The first is a random part of the interval, which spreads the questions to targets that were added
/// together. Later ones vary by a tenth, which keeps proxies out of step.
fn pauses(interval: Duration) -> impl Iterator<Item = Duration> {
    let shares = std::iter::once(0.1..1.0).chain(std::iter::repeat(0.9..1.1));
    shares.map(move |share| interval.mul_f64(rand::random_range(share)))
}
