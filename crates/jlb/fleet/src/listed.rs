//! A machine whose fleet is listed in a file. It follows that file, keeps its own drain and settings on its disk, and moves into a cluster
//! when the file names one.
//!
//! **The move.** The machines go on without the cluster until the files of all that run name it, and all reach it. Their leader then writes their fleet into
//! the cluster, and each machine follows it from there. No process restarts, and that fleet has all of them, so no flow is given up.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use quorate_cluster_client::Cluster;
use quorate_datapath::{Handle, Plan, Standing};
use quorate_fleet_catalog::change::Change;
use quorate_fleet_catalog::stored::{HostSettings, StoredFleet, StoredMachine};
use quorate_protocols::jlb::Memory;
use quorate_state_folder::StateFolder;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use crate::file::FleetFile;
use crate::start::Found;
use crate::store::FleetStore;

/// How often the file is read.
const POLL: Duration = Duration::from_millis(250);
/// How long one look at the cluster may take.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(1);
/// The first revision in the cluster is so far above the last of the roster that no machine which lags behind reaches it.
const REVISION_GAP: u64 = 1 << 32;
/// How long the peers get to hear that this machine leaves.
const FAREWELL: Duration = Duration::from_millis(50);
const ORDERS_BYTES_MAX: usize = 1 << 16;

/// Where the daemon gets its fleet from, unless it has flags for that.
pub struct FileSource<'a> {
    /// The file.
    pub path: PathBuf,
    /// What it has at the start.
    pub file: FleetFile,
    /// A client of the cluster with these nodes.
    pub connect: &'a dyn Fn(&[String]) -> Cluster,
}

/// What operators have told this machine.
#[derive(Serialize, Deserialize, Clone, Default, PartialEq)]
struct Orders {
    is_drained: bool,
    deadline_ms: Option<u64>,
    settings: Option<HostSettings>,
}

impl Orders {
    fn of(fleet: &StoredFleet, me: IpAddr) -> Self {
        let settings = fleet.settings.get(&me).cloned();
        Self { is_drained: fleet.draining.contains(&me), deadline_ms: fleet.deadline_ms(me), settings }
    }

    fn put_into(&self, fleet: &mut StoredFleet, me: IpAddr) {
        if self.is_drained {
            fleet.draining.insert(me);
        }
        fleet.deadlines.extend(self.deadline_ms.map(|deadline_ms| (me, deadline_ms)));
        fleet.settings.extend(self.settings.clone().map(|settings| (me, settings)));
    }
}

/// One such machine.
pub(crate) struct Listed<'a> {
    source: FileSource<'a>,
    me: IpAddr,
    entry: StoredMachine,
    folder: Option<StateFolder>,
    orders: Orders,
    /// Whether its last look at the cluster has had an answer.
    reaches_cluster: bool,
    /// Whether its newest file lacks it.
    is_unlisted: bool,
    fault: Option<String>,
}

impl<'a> Listed<'a> {
    pub fn new(source: FileSource<'a>, me: IpAddr, entry: StoredMachine, state: Option<&Path>) -> anyhow::Result<Self> {
        let folder = StateFolder::of("jlb", state);
        let mut own = Self {
            source,
            me,
            entry,
            folder,
            orders: Orders::default(),
            reaches_cluster: false,
            is_unlisted: false,
            fault: None,
        };
        if let Some(folder) = &own.folder {
            let path = folder.path().join(own.file_name());
            let advice =
                || format!("cannot use {}, which says whether this host is drained: delete it", path.display());
            if let Some(bytes) = folder.read(&own.file_name(), ORDERS_BYTES_MAX).with_context(advice)? {
                own.orders = serde_json::from_slice(&bytes).with_context(advice)?;
            }
        }
        Ok(own)
    }

    fn file_name(&self) -> String {
        format!("orders-{}.json", self.me)
    }

    pub fn plan(&self) -> Plan {
        let mut fleet = self.source.file.fleet();
        self.orders.put_into(&mut fleet, self.me);
        if self.is_unlisted {
            fleet.draining.insert(self.me);
        }
        let mut entry = self.entry.clone();
        entry.process.services = fleet.served_by(self.me, &[]).iter().map(ToString::to_string).collect();
        fleet.machines.insert(self.me, entry);
        Plan { fleet, names_cluster: self.reaches_cluster, fault: self.fault.clone() }
    }

    /// Runs until the fleet has moved into a cluster.
    pub async fn run(
        &mut self,
        datapath: &Handle,
        orders: &mut mpsc::Receiver<(Change, oneshot::Sender<Vec<u8>>)>,
    ) -> anyhow::Result<(Cluster, Found)> {
        let mut cluster = None;
        loop {
            let before = self.plan();
            tokio::select! {
                Some((change, reply)) = orders.recv() => {
                    let refusal = self.on_order(&change).await.err().map(|error| format!("{error:#}"));
                    datapath.set_plan(self.plan()).await;
                    let _ = reply.send(serde_json::to_vec(&refusal)?); // the asker may have left
                    continue;
                }
                () = sleep(POLL) => {}
            }
            self.reaches_cluster = false;
            let nodes = self.source.file.cluster.clone();
            let mut outcome = self.read_file().await.context("goes on with its last file");
            cluster = cluster.filter(|_| nodes == self.source.file.cluster);
            if outcome.is_ok() && !self.source.file.cluster.is_empty() {
                let own = cluster.get_or_insert_with(|| (self.source.connect)(&self.source.file.cluster));
                match timeout(CLUSTER_TIMEOUT, self.try_to_move(own, datapath))
                    .await
                    .context("it does not answer")
                    .flatten()
                {
                    Ok(found) => return Ok((own.clone(), found)),
                    Err(error) => outcome = Err(error.context("has not moved into its cluster")),
                }
            }
            self.fault = outcome.err().map(|error| format!("{error:#}"));
            if let Some(fault) = self.fault.as_ref().filter(|_| self.fault != before.fault) {
                tracing::warn!("this machine {fault}");
            }
            if self.plan() != before {
                datapath.set_plan(self.plan()).await;
            }
        }
    }

    async fn read_file(&mut self) -> anyhow::Result<()> {
        let path = self.source.path.clone();
        let file = spawn_blocking(move || FleetFile::read(&path)).await??;
        self.is_unlisted = !file.machines.contains(&self.me);
        ensure!(!self.is_unlisted, "the new one does not list {}, so it takes no new flows: stop it", self.me);
        ensure!(file.fits_roster(), "the new one needs a cluster: first add only `cluster`, and wait for the move");
        if file != self.source.file {
            tracing::info!("follows the new {}", self.source.path.display());
            self.source.file = file;
        }
        Ok(())
    }

    async fn on_order(&mut self, change: &Change) -> anyhow::Result<()> {
        ensure!(*change != Change::Remove, "it runs: stop it first");
        ensure!(!self.is_unlisted, "its file does not list it: stop it");
        let mut fleet = self.plan().fleet;
        change.apply(&mut fleet, self.me)?;
        let orders = Orders::of(&fleet, self.me);
        let names_services = orders.settings.as_ref().is_some_and(|settings| settings.services.is_some());
        ensure!(!names_services, "the fleet's file says what it serves: change `hosts` there");
        let folder =
            self.folder.clone().context("it has no folder in which to remember that: start it with --state")?;
        let (name, content) = (self.file_name(), serde_json::to_vec(&orders)?);
        spawn_blocking(move || folder.replace(&name, &content))
            .await?
            .context("it cannot write to its --state folder")?;
        self.orders = orders;
        Ok(())
    }

    /// Finds this fleet in the cluster, or writes it there. Then adds what only this machine knows.
    async fn try_to_move(&mut self, cluster: &Cluster, datapath: &Handle) -> anyhow::Result<Found> {
        let mut store = FleetStore::new(cluster);
        let stored = store.read().await?;
        self.reaches_cluster = true;
        let Standing { fleet: own, may_move } = datapath.standing().await?;
        if stored.is_none() {
            ensure!(may_move, "it waits until all machines that run have a file that names the cluster, and reach it");
            let mut first = StoredFleet::clone(&own);
            first.revision += REVISION_GAP;
            first.machines.retain(|_, machine| !machine.process.roles.is_empty());
            store.found(&first).await?;
        }
        let add_orders = |fleet: &mut StoredFleet| {
            let is_own = fleet.is_same_fleet(&own) && fleet.revision > own.revision;
            ensure!(
                is_own,
                "the cluster has another fleet: name another cluster, or restart with a file without a secret to join that fleet"
            );
            self.orders.put_into(fleet, self.me);
            Ok(())
        };
        let fleet = Arc::new(store.change(&StoredFleet::founded(), &add_orders).await?);
        Ok(Found { fleet, memory: Memory::default(), is_from_cluster: true })
    }

    /// The cluster has the orders now.
    pub fn forget_orders(&self) {
        if let Some(Err(error)) = self.folder.as_ref().map(|folder| folder.remove(&self.file_name())) {
            tracing::warn!("cannot remove {}: {error}", self.file_name());
        }
    }

    /// Tells the peers that this machine has no roles any more, so that no new flow waits for its silence.
    pub async fn leave(&mut self, datapath: &Handle) {
        self.entry.process.roles.clear();
        self.entry.process.level = None;
        datapath.set_plan(self.plan()).await;
        sleep(FAREWELL).await;
    }
}
