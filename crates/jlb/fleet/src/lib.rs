//! The daemon of a JLB machine: it starts the data path, and keeps the machine in the fleet.
//!
//! | event                           | action                                                        | where                |
//! |---------------------------------|---------------------------------------------------------------|----------------------|
//! | the process starts              | finds the fleet in the cluster or on its disk, or founds one  | `start`              |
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

mod last_known;
mod member;
mod metrics;
mod notices;
mod start;
mod stop;
mod store;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use futures_util::future::LocalBoxFuture;
use quorate_cluster_client::{Cluster, EventSender};
use quorate_datapath::{Observers, Settings, watch_machines};
use quorate_events::{Backlog, Daemon, Source};
use quorate_fleet_catalog::stored::{AFFINITIES, MachineProcess, StoredMachine};
use quorate_protocols::jlb::Affinity;
use tokio::sync::{mpsc, watch};

use last_known::LastKnown;
use member::Member;
pub use store::FleetStore;

/// How many suspects may wait.
const SUSPECTS_MAX: usize = 16;

/// What the daemon needs besides the settings of the data path.
#[derive(Clone, Debug)]
pub struct DaemonOptions {
    /// What the QUIC servers of a host put into their connection ids.
    pub quic_server_id: Option<u32>,
    /// The folder for the last known fleet. `None` is the default one.
    pub state: Option<PathBuf>,
    /// Where Prometheus asks.
    pub metrics: Option<SocketAddr>,
    /// For how long a host that is told to stop waits for its flows to end.
    pub stop_timeout: Duration,
}

/// Runs a machine until a signal stops it.
///
/// # Errors
/// When the machine cannot start, or its thread for packets ends.
pub fn run<'a>(
    cluster: &'a Cluster,
    settings: &'a Settings,
    options: &'a DaemonOptions,
) -> LocalBoxFuture<'a, anyhow::Result<()>> {
    Box::pin(async move {
        let address = settings.address;
        let listener = metrics::bind(options.metrics).await?;
        let (mut store, disk) = (FleetStore::new(cluster), LastKnown::new(address, options.state.as_deref()));
        let mut entry = entry(settings, options);
        let found = start::find(&mut store, &disk, address, &entry).await?;
        let epoch = entry.process.epoch.max(found.last_epoch(address).saturating_add(1));
        entry.process.epoch = epoch;

        let backlog = Backlog::default();
        let ((report_silent, silent), (to_remember, memories)) = (mpsc::channel(SUSPECTS_MAX), watch::channel(None));
        let observers = Observers { silent: report_silent, to_remember, backlog: backlog.clone() };
        let known = (Arc::clone(&found.fleet), found.memory.clone());
        let datapath = quorate_datapath::start(settings, epoch, known, observers)?;
        let path = datapath.path.map(|path| format!(", on the path {}", path.name())).unwrap_or_default();
        tracing::info!("{} at {address}{path}", entry.process.roles.join(" and "));

        let source = Source { daemon: Daemon::Jlb, name: address.to_string() };
        let events = EventSender::new(cluster, source, backlog.clone());
        let (report_remembered, remembered) = watch::channel(0);
        let member = Member::new(settings, entry, &datapath, &found, remembered, backlog);
        let (report_dead, dead) = mpsc::channel(SUSPECTS_MAX);
        let mut keeping = std::pin::pin!(disk.keep(memories, &datapath, report_remembered));
        let leaving = tokio::select! {
            failed = member.follow(cluster) => match failed? {},
            failed = watch_machines(address, epoch, member.fleets(), silent, report_dead) => match failed? {},
            failed = member.write(&mut store, dead) => match failed? {},
            never = &mut keeping => match never {},
            never = metrics::serve(listener, &datapath) => match never {},
            never = events.run() => match never {},
            () = datapath.ended() => bail!("the thread for packets has ended; what it said is above"),
            leaving = stop::wind_down(&datapath, options.stop_timeout) => leaving?,
        };
        tokio::select! {
            () = member.leave(&mut store, leaving) => {}
            never = keeping => match never {},
        }
        events.flush().await;
        Ok(())
    })
}

fn entry(settings: &Settings, options: &DaemonOptions) -> StoredMachine {
    let is_own = |(_, affinity): &(&str, Affinity)| *affinity == settings.host.affinity && *affinity != Affinity::Flow;
    let process = MachineProcess {
        epoch: quorate_runtime::clock::wall_ms(),
        roles: settings.roles.names().map(str::to_owned).collect(),
        services: settings.services.iter().map(ToString::to_string).collect(),
        quic_server_id: options.quic_server_id,
        affinity: AFFINITIES.into_iter().find(is_own).map(|(name, _)| name.to_owned()),
        greets: true,
        away: false,
    };
    StoredMachine { process, ..StoredMachine::default() }
}
