//! One machine as a member of the fleet. It follows the stored fleet, joins it, and removes dead machines from it.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use quorate_cluster_client::{Cluster, Follower, Update};
use quorate_datapath::{Handle, Path, Settings, Suspicion};
use quorate_etcd_messages::mvccpb::{KeyValue, event::EventType};
use quorate_events::Backlog;
use quorate_fleet_catalog::address::node_of;
use quorate_fleet_catalog::stored::{FLEET_KEY, StoredFleet, StoredMachine, Suspect};
use quorate_protocols::gossip::Roles;
use quorate_protocols::jlb::membership::{Standing, may_join, may_remove, standing};
use quorate_protocols::jlb::{Options, ServiceAddress};
use quorate_runtime::clock;
use quorate_timing::Backoff;
use tokio::sync::{Mutex, Notify, mpsc, watch};
use tokio::time::{Instant, sleep_until, timeout};

use crate::notices;
use crate::start::Found;
use crate::store::{FleetStore, KEY};

/// How long a machine that was removed waits before it joins again. The pause doubles while that happens again and again.
const REJOIN_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(8));
/// How long a machine waits after the cluster has not taken its join.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How long a suspicion waits for the cluster. Later it may no longer be true.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(1);
/// A change of the leader takes fewer attempts, and is no news.
const QUIET_FAILURES: u64 = 3;

pub(crate) struct Member<'a> {
    address: IpAddr,
    /// What the fleet should say about this machine, apart from its services.
    entry: StoredMachine,
    /// What `--serve` names.
    services: Vec<ServiceAddress>,
    options: Options,
    path: Option<Path>,
    /// The events that are yet to be sent to the cluster.
    backlog: Backlog,
    /// Locked while it is told a fleet, so that it hears them in order.
    datapath: Mutex<&'a Handle>,
    /// The last fleet that the data path has acted on.
    heard: watch::Sender<Arc<StoredFleet>>,
    /// The last stored revision that the disk has.
    remembered: watch::Receiver<u64>,
    /// Whether the cluster has been seen to have this fleet. That is not so after a start from the disk.
    is_confirmed: Cell<bool>,
    /// Rung when the stored fleet lacks this process.
    is_missing: Notify,
}

/// What came of an attempt to join.
enum Join {
    /// The machine has joined this fleet, which lacked it.
    Joined(Arc<StoredFleet>),
    /// The fleet had the machine already.
    WasMember,
    /// The machine had to hear the stored fleet first, and now has.
    Heard,
    Failed(anyhow::Error),
}

/// What came of a removal.
struct Removal {
    /// The roles that this machine has taken from the suspect. There are none if another machine was faster.
    lost: Vec<String>,
    /// The fleet without these roles.
    fleet: StoredFleet,
}

impl<'a> Member<'a> {
    /// `datapath` was started with the fleet `found`.
    pub fn new(
        settings: &Settings,
        entry: StoredMachine,
        datapath: &'a Handle,
        found: &Found,
        remembered: watch::Receiver<u64>,
        backlog: Backlog,
    ) -> Self {
        Self {
            address: settings.address,
            entry,
            services: settings.services.clone(),
            options: settings.options,
            path: datapath.path,
            backlog,
            datapath: Mutex::new(datapath),
            heard: watch::Sender::new(Arc::clone(&found.fleet)),
            remembered,
            is_confirmed: Cell::new(found.is_from_cluster),
            is_missing: Notify::new(),
        }
    }

    /// The fleets that the data path has heard.
    pub fn fleets(&self) -> watch::Receiver<Arc<StoredFleet>> {
        self.heard.subscribe()
    }

    /// Follows the stored fleet. It fails only if the machine cannot go on.
    pub async fn follow(&self, cluster: &Cluster) -> anyhow::Result<Infallible> {
        let mut follower = Follower::key(cluster, KEY);
        let mut failures = 0;
        loop {
            match follower.next_update().await {
                Ok(Update::Page(_)) => {} // one key has no pages
                Ok(Update::Listed { mut last, .. }) => self.on_value(last.pop()).await?,
                Ok(Update::Changed(events)) => {
                    if std::mem::take(&mut failures) >= QUIET_FAILURES {
                        tracing::info!("following the cluster again");
                    }
                    for event in events {
                        let is_put = event.r#type() == EventType::Put;
                        self.on_value(event.kv.filter(|_| is_put)).await?;
                    }
                }
                Err(error) => {
                    failures += 1;
                    if failures == QUIET_FAILURES {
                        tracing::warn!("lost the cluster, and going on with the last fleet: {error}");
                    }
                }
            }
        }
    }

    async fn on_value(&self, value: Option<KeyValue>) -> anyhow::Result<()> {
        let stored = match value.map(|kv| StoredFleet::read(&kv.value)).transpose() {
            Ok(stored) => stored,
            Err(error) => {
                tracing::error!("{error:#}");
                return Ok(());
            }
        };
        if let Some(stored) = &stored {
            self.confirm(stored)?;
        }
        // An older fleet was restored from a backup. Like a deleted one, it is replaced by the next join.
        let stored = stored.filter(|stored| stored.revision >= self.last_heard().revision);
        if !stored.as_ref().is_some_and(|stored| self.is_member_of(stored)) {
            self.is_missing.notify_one();
        }
        match stored {
            Some(stored) => self.hear(stored).await,
            None => Ok(()),
        }
    }

    /// A fleet from the disk must not replace another one that has been founded since.
    fn confirm(&self, stored: &StoredFleet) -> anyhow::Result<()> {
        let heard = self.last_heard();
        let is_foreign = stored.revision <= heard.revision && !stored.is_same_fleet(&heard);
        ensure!(
            self.is_confirmed.get() || !is_foreign,
            "{FLEET_KEY} is another fleet than the last one: start this role again"
        );
        self.is_confirmed.set(true);
        Ok(())
    }

    /// Tells the data path a fleet, unless it has heard a later one. A host gives up its flows here if the fleet lacks it.
    async fn hear(&self, fleet: StoredFleet) -> anyhow::Result<()> {
        let datapath = self.datapath.lock().await;
        let heard = self.last_heard();
        if fleet.revision > heard.revision {
            let fleet = Arc::new(fleet);
            datapath.set_fleet(Arc::clone(&fleet)).await?;
            self.heard.send_replace(fleet);
        }
        Ok(())
    }

    /// Makes this machine's changes of the fleet, one at a time: it joins whenever it is missing, and removes the `dead`.
    pub async fn write(
        &self,
        store: &mut FleetStore,
        mut dead: mpsc::Receiver<Suspicion>,
    ) -> anyhow::Result<Infallible> {
        let mut join_at = Some(Instant::now());
        let mut joined_at = None::<Instant>;
        let mut backoff = REJOIN_BACKOFF;
        let lacking = RefCell::new(None);
        loop {
            tokio::select! {
                () = self.is_missing.notified(), if join_at.is_none() => {
                    backoff.reset_if_stable(joined_at.map_or(Duration::MAX, |at| at.elapsed()));
                    join_at = Some(Instant::now() + backoff.next_pause());
                }
                () = sleep_until(join_at.unwrap_or_else(Instant::now)), if join_at.is_some() => {
                    join_at = None;
                    match self.join(store, &lacking).await? {
                        Join::Joined(before) => self.on_joined(&before, joined_at.replace(Instant::now())),
                        Join::WasMember => backoff.reset(),
                        Join::Heard => join_at = Some(Instant::now()),
                        Join::Failed(error) => {
                            tracing::warn!("cannot join the fleet, trying again: {error:#}");
                            join_at = Some(Instant::now() + RETRY_PAUSE);
                        }
                    }
                    forget(&mut dead);
                }
                Some(suspicion) = dead.recv() => {
                    if self.is_confirmed.get() && self.last_heard().would_change(suspicion.suspect) {
                        match self.remove(store, suspicion.suspect).await {
                            Ok(removal) => self.on_removed(&suspicion, &removal),
                            Err(_) => forget(&mut dead),
                        }
                    }
                }
            }
        }
    }

    fn on_joined(&self, before: &StoredFleet, last_joined_at: Option<Instant>) {
        let notice = match last_joined_at {
            None => notices::joined(self.address, &self.entry, self.path, before),
            Some(at) => {
                tracing::warn!("was removed from the fleet, and has joined it again");
                notices::rejoined(self.address, &self.entry, before, at.elapsed())
            }
        };
        self.backlog.add(&self.address.to_string(), notice);
    }

    fn on_removed(&self, suspicion: &Suspicion, Removal { lost, fleet }: &Removal) {
        let address = suspicion.suspect.address;
        tracing::warn!("{address} is silent, and taken for dead");
        if !lost.is_empty() {
            self.backlog.add(&address.to_string(), notices::removed(self.address, suspicion, lost, fleet.revision));
        }
    }

    /// Adds this machine to the stored fleet, if the rules allow it now.
    ///
    /// `lacking` is the fleet to which this machine last tried to add itself. It outlasts a failed attempt, whose write may have been done.
    /// The last fleet that was heard cannot tell whether this is a join: it may be older than a removal, or than the last join.
    async fn join(&self, store: &mut FleetStore, lacking: &RefCell<Option<Arc<StoredFleet>>>) -> anyhow::Result<Join> {
        if !self.is_confirmed.get() {
            match store.read().await {
                Ok(stored) => stored.iter().try_for_each(|stored| self.confirm(stored))?,
                Err(error) => return Ok(Join::Failed(error)),
            }
        }
        let heard = self.last_heard();
        if self.entry.tenure().roles.has(Roles::HOST_AGENT) {
            // No later process may act on a fleet from before the host's removal.
            self.remembered.clone().wait_for(|revision| *revision >= heard.revision).await?;
        }
        let add = |fleet: &mut StoredFleet| {
            let listed = fleet.tenure(self.address);
            if may_join(self.entry.tenure(), listed, fleet.revision, heard.revision, &self.options) {
                if standing(self.entry.tenure(), listed) != Standing::Member {
                    lacking.replace(Some(Arc::new(fleet.clone())));
                }
                fleet.machines.insert(self.address, self.entry_in(fleet));
                fleet.missing.remove(&self.address);
            }
            Ok(())
        };
        Ok(match store.change(&heard, &add).await {
            Err(error) => Join::Failed(error),
            Ok(fleet) if !self.is_member_of(&fleet) => {
                // Waiting for the follower instead would starve a host while many machines start.
                self.hear(fleet).await?;
                Join::Heard
            }
            Ok(_) => lacking.take().map_or(Join::WasMember, Join::Joined),
        })
    }

    /// Takes the suspected roles from a machine, if the rules allow it.
    async fn remove(&self, store: &mut FleetStore, suspect: Suspect) -> anyhow::Result<Removal> {
        let heard = self.last_heard();
        let me = self.address;
        let lost = RefCell::default();
        let dismiss = |fleet: &mut StoredFleet| {
            ensure!(may_remove(fleet.tenure(me), heard.tenure(me)), "{me} is taken for dead itself");
            let was_host = |fleet: &StoredFleet| fleet.fleet().is_host(node_of(suspect.address));
            let may_have_flows = was_host(fleet) && suspect.address != me;
            lost.replace(fleet.dismiss(suspect));
            if may_have_flows && !was_host(fleet) {
                fleet.miss(suspect.address, clock::wall_ms());
            }
            Ok(())
        };
        let fleet = timeout(REMOVAL_TIMEOUT, store.change(&heard, &dismiss)).await??;
        Ok(Removal { lost: lost.take(), fleet })
    }

    /// Gives up these roles.
    pub async fn leave(&self, store: &mut FleetStore, roles: Roles) {
        if !self.is_confirmed.get() {
            return;
        }
        let own = Suspect { address: self.address, epoch: self.entry.process.epoch, roles };
        let Ok(Removal { lost, fleet }) = self.remove(store, own).await else { return }; // the others do it
        if !lost.is_empty() {
            self.backlog.add(&self.address.to_string(), notices::left(self.address, &lost));
            return;
        }
        // The fleet now has this machine as away. The deputy admits its next process only if that starts from the same fleet.
        let (written, mut remembered) = (fleet.revision, self.remembered.clone());
        if self.hear(fleet).await.is_ok() {
            let _ = timeout(REMOVAL_TIMEOUT, remembered.wait_for(|revision| *revision >= written)).await; // the disk may hang
        }
    }

    fn is_member_of(&self, fleet: &StoredFleet) -> bool {
        let is_current = |listed: &StoredMachine| {
            !listed.process.away && listed.process.services == self.entry_in(fleet).process.services
        };
        standing(self.entry.tenure(), fleet.tenure(self.address)) == Standing::Member
            && fleet.machines.get(&self.address).is_some_and(is_current)
    }

    fn entry_in(&self, fleet: &StoredFleet) -> StoredMachine {
        let mut entry = self.entry.clone();
        if entry.tenure().roles.has(Roles::HOST_AGENT) {
            let services = fleet.served_by(self.address, &self.services);
            entry.process.services = services.iter().map(ToString::to_string).collect();
        }
        entry
    }

    fn last_heard(&self) -> Arc<StoredFleet> {
        Arc::clone(&self.heard.borrow())
    }
}

/// Drops suspicions that have waited. What is still true comes again.
fn forget(suspects: &mut mpsc::Receiver<Suspicion>) {
    while suspects.try_recv().is_ok() {}
}
