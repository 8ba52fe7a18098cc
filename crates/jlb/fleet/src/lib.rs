//! The daemon of a JLB machine: it starts the data path, and keeps the machine in the fleet.
//!
//! | event                           | action                                                        | where                |
//! |---------------------------------|---------------------------------------------------------------|----------------------|
//! | the process starts              | finds the fleet in the cluster or on its disk, or founds one  | `start`              |
//! | it has a file, and no cluster   | follows the file, until the fleet moves into a cluster        | `listed`             |
//! | the stored fleet changes        | tells the data path                                           | `Member::follow`     |
//! | the data path has a new memory  | writes it to the disk, with the fleet                         | `last_known`         |
//! | the stored fleet lacks it       | joins, after a pause if it was removed                        | `Member::join`       |
//! | another machine seems dead      | removes that machine's roles                                  | `Member::remove`     |
//! | the process is told to stop     | drains a host, withdraws an ingress's routes, and leaves      | `stop`               |
//!
//! Each change that it writes becomes an event of the cluster (`notices`).
//!
//! [`quorate_protocols::jlb::membership`] has the rules, which the checker shares. The cluster is not on the path of a packet. While it is
//! away, the machine goes on with the last fleet, and with what the [deputy](quorate_protocols::jlb::deputy) makes of it.

mod file;
mod last_known;
mod listed;
mod member;
mod metrics;
mod notices;
mod start;
mod stop;
mod store;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures_util::future::LocalBoxFuture;
use quorate_cluster_client::{Cluster, EventSender};
use quorate_datapath::{Handle, Observers, Origin, Settings, watch_machines};
use quorate_events::{Backlog, Daemon, Source};
use quorate_fleet_catalog::change::Change;
use quorate_fleet_catalog::stored::{StoredFleet, StoredMachine, Suspect};
use quorate_protocols::gossip::Roles;
use quorate_protocols::jlb::{FleetMachine, LEVEL, Memory};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, oneshot, watch};

pub use file::FleetFile;
use last_known::LastKnown;
pub use listed::FileSource;
use listed::Listed;
use member::Member;
use start::Found;
pub use store::FleetStore;

/// How many suspects and orders may wait.
const WAITING_MAX: usize = 16;

/// What the daemon needs besides the settings of the data path.
#[derive(Clone, Debug)]
pub struct DaemonOptions {
    /// What the QUIC servers of a host put into their connection ids.
    pub quic_server_id: Option<u32>,
    /// Whether the operator has given the host a limit.
    pub has_limit: bool,
    /// The folder for the last known fleet. `None` is the default one.
    pub state: Option<PathBuf>,
    /// Where Prometheus asks.
    pub metrics: Option<SocketAddr>,
    /// For how long a host that is told to stop waits for its flows to end.
    pub stop_timeout: Duration,
}

/// Runs a machine with a cluster, until a signal stops it.
///
/// # Errors
/// When the machine cannot start, or its thread for packets ends.
pub fn run<'a>(
    cluster: &'a Cluster,
    settings: &'a Settings,
    options: &'a DaemonOptions,
) -> LocalBoxFuture<'a, anyhow::Result<()>> {
    Box::pin(run_with_cluster(cluster, StoredFleet::founded(), settings, options))
}

/// Runs a machine of a file, until a signal stops it.
///
/// # Errors
/// As for [`run`].
pub fn run_file<'a>(
    source: FileSource<'a>,
    settings: &'a Settings,
    options: &'a DaemonOptions,
) -> LocalBoxFuture<'a, anyhow::Result<()>> {
    Box::pin(async move {
        // Other daemons read their file again on this signal. This one does that by itself, and must not end.
        let _hangups = signal(SignalKind::hangup())?;
        let (file, address) = (&source.file, settings.address);
        let disk = LastKnown::new(address, options.state.as_deref());
        if file.cluster.is_empty() {
            disk.forget().context("cannot remove the last known fleet from the --state folder")?;
        } else {
            let (cluster, mut first) = ((source.connect)(&file.cluster), file.fleet());
            first.machines.clear();
            if !file.fits_roster() || start::has_moved(&mut FleetStore::new(&cluster), &disk, &first).await {
                return Box::pin(run_with_cluster(&cluster, first, settings, options)).await;
            }
        }
        ensure!(
            file.machines.contains(&address),
            "{} does not list {address}, and its fleet is in no cluster that answers: add the address to `machines`",
            source.path.display()
        );
        ensure!(options.quic_server_id.is_none(), "--quic-server-id needs a cluster");
        let listener = metrics::bind(options.metrics).await?;
        let entry = entry(settings, options);
        let mut listed = Listed::new(source, address, entry.clone(), options.state.as_deref())?;
        let (running, mut inboxes) = Running::start(settings, entry, Origin::Listed(Box::new(listed.plan())))?;
        let mut ending = pin!(running.end(listener, options.stop_timeout));
        let (cluster, found) = tokio::select! {
            moved = listed.run(&running.datapath, &mut inboxes.orders) => moved?,
            ended = &mut ending => {
                ended?;
                listed.leave(&running.datapath).await;
                return Ok(());
            }
        };
        running.datapath.set_fleet(Arc::clone(&found.fleet)).await?;
        listed.forget_orders();
        tracing::info!("has moved into the cluster, whose services count from now on: see `quorate jlb apply`");
        running.stay_member(&cluster, &disk, &found, inboxes, ending).await
    })
}

async fn run_with_cluster(
    cluster: &Cluster,
    first: StoredFleet,
    settings: &Settings,
    options: &DaemonOptions,
) -> anyhow::Result<()> {
    let address = settings.address;
    let listener = metrics::bind(options.metrics).await?;
    let disk = LastKnown::new(address, options.state.as_deref());
    let (mut entry, objects) = (entry(settings, options), first.services.clone());
    let found = start::find(&mut FleetStore::new(cluster), &disk, address, &entry, first).await?;
    if !objects.is_empty() && objects != found.fleet.services {
        tracing::warn!("the cluster's services count, and the file has others: `quorate jlb apply` writes them there");
    }
    entry.process.epoch = entry.process.epoch.max(found.last_epoch(address).saturating_add(1));
    let origin = Origin::Stored(Arc::clone(&found.fleet), found.memory.clone());
    let (running, inboxes) = Running::start(settings, entry, origin)?;
    let ending = pin!(running.end(listener, options.stop_timeout));
    running.stay_member(cluster, &disk, &found, inboxes, ending).await
}

/// A machine whose data path runs.
struct Running<'a> {
    settings: &'a Settings,
    entry: StoredMachine,
    datapath: Handle,
    backlog: Backlog,
}

/// The other ends of the data path's [`Observers`].
struct Inboxes {
    silent: mpsc::Receiver<Suspect>,
    memories: watch::Receiver<Option<(Arc<StoredFleet>, Memory)>>,
    orders: mpsc::Receiver<(Change, oneshot::Sender<Vec<u8>>)>,
}

impl<'a> Running<'a> {
    fn start(settings: &'a Settings, entry: StoredMachine, origin: Origin) -> anyhow::Result<(Self, Inboxes)> {
        let backlog = Backlog::default();
        let (report_silent, silent) = mpsc::channel(WAITING_MAX);
        let (to_remember, memories) = watch::channel(None);
        let (give_order, orders) = mpsc::channel(WAITING_MAX);
        let observers = Observers { silent: report_silent, to_remember, orders: give_order, backlog: backlog.clone() };
        let datapath = quorate_datapath::start(settings, entry.process.epoch, origin, observers)?;
        let path = datapath.path.map(|path| format!(", on the path {}", path.name())).unwrap_or_default();
        tracing::info!("{} at {}{path}", entry.process.roles.join(" and "), settings.address);
        Ok((Self { settings, entry, datapath, backlog }, Inboxes { silent, memories, orders }))
    }

    /// Serves the metrics until the machine may end. Returns the roles that it gives up.
    async fn end(&self, listener: Option<TcpListener>, stop_timeout: Duration) -> anyhow::Result<Roles> {
        tokio::select! {
            never = metrics::serve(listener, &self.datapath) => match never {},
            () = self.datapath.ended() => bail!("the thread for packets has ended; what it said is above"),
            leaving = stop::wind_down(&self.datapath, stop_timeout) => leaving,
        }
    }

    async fn stay_member(
        &self,
        cluster: &Cluster,
        disk: &LastKnown,
        found: &Found,
        Inboxes { silent, memories, .. }: Inboxes,
        ending: Pin<&mut dyn Future<Output = anyhow::Result<Roles>>>,
    ) -> anyhow::Result<()> {
        let (address, epoch) = (self.settings.address, self.entry.process.epoch);
        let mut store = FleetStore::new(cluster);
        let source = Source { daemon: Daemon::Jlb, name: address.to_string() };
        let events = EventSender::new(cluster, source, self.backlog.clone());
        let (report_remembered, remembered) = watch::channel(0);
        let member =
            Member::new(self.settings, self.entry.clone(), &self.datapath, found, remembered, self.backlog.clone());
        let (report_dead, dead) = mpsc::channel(WAITING_MAX);
        let mut keeping = pin!(disk.keep(memories, &self.datapath, report_remembered));
        let leaving = tokio::select! {
            failed = member.follow(cluster) => match failed? {},
            failed = watch_machines(address, epoch, member.fleets(), silent, report_dead) => match failed? {},
            failed = member.write(&mut store, dead) => match failed? {},
            never = &mut keeping => match never {},
            never = events.run() => match never {},
            leaving = ending => leaving?,
        };
        tokio::select! {
            () = member.leave(&mut store, leaving) => {}
            never = keeping => match never {},
        }
        events.flush().await;
        Ok(())
    }
}

fn entry(settings: &Settings, options: &DaemonOptions) -> StoredMachine {
    let mut entry = StoredMachine::from(&FleetMachine {
        epoch: quorate_runtime::clock::wall_ms(),
        roles: settings.roles,
        services: settings.services.clone(),
        affinity: settings.host.affinity,
        greets: true,
        level: LEVEL,
        has_limit: options.has_limit,
        ..FleetMachine::default()
    });
    entry.process.quic_server_id = options.quic_server_id;
    entry
}
