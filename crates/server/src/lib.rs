//! The wiring of a node: it puts the store, the frontend, the APIs and the workflow engine together, and runs them.
//!
//! | step | what happens | where |
//! |------|--------------|-------|
//! | 0 | a pod of a StatefulSet finds out which node it is | [`Server::prepare_pod`], `pod` |
//! | 0 | so does a node that was started with etcd's flags | [`Server::prepare_member`], `member` |
//! | 1 | the configuration is read, and checked with the files that it names | [`Server::prepare`], `check`, `exposure` |
//! | 2 | the node opens its ports, asks the others whether it is new, and opens or repairs its folder | `start` |
//! | 3 | gossip, the keyspaces, the gateways and the background tasks begin | `start`, `journal`, `gateway`, `tasks` |
//! | 4 | it runs until a signal comes or a part fails, and then stops in order | `running` |
//! | 5 | after a full disk or a repair, the program is executed again | `restart` |

mod check;
mod exposure;
mod gateway;
mod journal;
mod listen;
mod member;
mod metrics;
mod pod;
mod restart;
mod running;
mod start;
mod systemd;
mod tasks;
mod workflows;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::pin::pin;

use anyhow::Context;
use futures_util::FutureExt as _;
use quorate_node::config::{AuthConfig, ClientTlsConfig, Config, KeyspaceConfig, PeerTlsConfig};
use quorate_node::node::OutOfRoom;
use quorate_node::repair::SetAside;
use quorate_node::{files, recovery};
use quorate_runtime::net::Security;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

pub use check::{Report, Setting};
pub use member::{ClusterState, EtcdMember};
use pod::Pod;
pub use pod::StatefulSet;

/// Why a node stops when it was told to.
const SIGNALLED: &str = "it got SIGTERM or SIGINT";

/// A node whose configuration is valid, and that has not started yet.
pub struct Server {
    /// The configuration file, which SIGHUP makes the node read again.
    path: PathBuf,
    overrides: Overrides,
    config: Config,
    report: Report,
    origin: Origin,
    /// Whether the node has found out by itself that it founds the cluster.
    founds: bool,
}

/// How a node came by its configuration.
enum Origin {
    File,
    Pod(Pod),
    EtcdFlags,
}

/// The configuration of a node that has found out which node it is. It is in the data folder.
struct Arrived {
    config: Config,
    may_found: bool,
}

/// Settings from flags and variables. Each replaces its key of the configuration file.
#[derive(Clone, Debug, Default)]
pub struct Overrides {
    /// Allows ports without TLS on other addresses than loopback.
    pub insecure: bool,
    /// Further host names under which clients without TLS reach the node.
    pub hosts: Option<Vec<String>>,
    /// The URLs of ports that serve only metrics and health probes.
    pub listen_metrics: Option<Vec<String>>,
    /// The most entries in each list of a transaction.
    pub txn_ops_max: Option<u32>,
    /// The largest request.
    pub request_bytes_max: Option<u64>,
    /// The version of etcd that clients are told.
    pub etcd_version: Option<String>,
    /// The section `[client_tls]`.
    pub client_tls: ClientTlsConfig,
    /// etcd's settings for automatic compaction.
    pub auto_compaction: KeyspaceConfig,
    /// The section `[peer_tls]`.
    pub peer_tls: PeerTlsConfig,
    /// The section `[auth]`.
    pub auth: AuthConfig,
}

/// What the program that runs a node has to tell it.
#[derive(Clone, Debug)]
pub struct Launch {
    /// Whether a node with an empty data folder founds the cluster with the other nodes of its configuration.
    pub may_found: bool,
    /// The arguments with which the program starts this node again, without founding a cluster.
    pub restart_arguments: Vec<OsString>,
    /// The arguments with which the program evaluates JSONata, as a child process.
    pub jsonata_arguments: Vec<String>,
}

impl Server {
    /// Sets this process up for a node, completes a recovery that was interrupted, and checks the configuration.
    ///
    /// # Errors
    /// As [`Server::inspect`], and when the recovery cannot be completed.
    pub fn prepare(path: &Path, overrides: Overrides) -> anyhow::Result<Self> {
        // The kernel fills a huge page with zeros, which can take milliseconds in some virtual machines. Meanwhile the one thread that all
        // clients wait for stands still. A kernel that cannot turn huge pages off is no reason not to serve.
        let _ = rustix::thread::disable_transparent_huge_pages(true);
        files::raise();
        // The configuration may be among the files that this replaces, so it is read again afterwards.
        recovery::finish_replacement(&Config::read(path)?.data)?;
        Self::inspect(path, overrides)
    }

    /// Like [`Server::prepare`], for a pod that shares the file with the other pods of its cluster. Waits until the pod knows which node
    /// it is. Returns `None` if it is told to stop before that.
    ///
    /// # Errors
    /// As [`Server::prepare`], and when the host name is not that of a pod, or the data folder is another cluster's.
    pub fn prepare_pod(path: &Path, overrides: Overrides, founders: StatefulSet) -> anyhow::Result<Option<Self>> {
        let pod = Pod::here(founders)?;
        let arrived = until_interrupted(pod::arrive(&pod, path, &overrides))?;
        arrived.map(|arrived| Self::of_arrival(&arrived, overrides, Origin::Pod(pod))).transpose()
    }

    /// The same for a node that was started with etcd's flags.
    ///
    /// # Errors
    /// As [`Server::prepare`], and when the data folder has etcd's data, or the cluster does not know the node.
    pub fn prepare_member(member: EtcdMember) -> anyhow::Result<Option<Self>> {
        let arrived = until_interrupted(member.arrive())?;
        arrived.map(|arrived| Self::of_arrival(&arrived, Overrides::default(), Origin::EtcdFlags)).transpose()
    }

    fn of_arrival(arrived: &Arrived, overrides: Overrides, origin: Origin) -> anyhow::Result<Self> {
        Ok(Self { origin, founds: arrived.may_found, ..Self::prepare(&arrived.config.own_path(), overrides)? })
    }

    /// Only reads and checks the configuration, which works beside a running node.
    ///
    /// # Errors
    /// When the node would refuse to start with it.
    pub fn inspect(path: &Path, overrides: Overrides) -> anyhow::Result<Self> {
        let config = overrides.clone().apply(Config::read(path)?)?;
        let report = Report::of(&config, path)?;
        Ok(Self { path: path.to_owned(), overrides, config, report, origin: Origin::File, founds: false })
    }

    /// The configuration, with the overrides.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// What the node would do, and what is doubtful about it.
    #[must_use]
    pub fn report(&self) -> &Report {
        &self.report
    }

    /// Runs the node on this thread until it is told to stop.
    ///
    /// # Errors
    /// When a port is taken, the data folder is not this node's or is damaged, or the node fails.
    pub fn run(&self, launch: &Launch) -> anyhow::Result<()> {
        for warning in &self.report.warnings {
            tracing::warn!("{warning}");
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start")?;
        let local = tokio::task::LocalSet::new();
        let began = Instant::now();
        let launch = &Launch { may_found: launch.may_found || self.founds, ..launch.clone() };
        let outcome = local.block_on(&runtime, self.start_and_run(launch));
        drop(local); // this also drops everything that holds the node's folder open
        journal::end(self.config.node, &outcome);
        match outcome {
            Err(failure) if failure.is::<OutOfRoom>() || failure.is::<SetAside>() => {
                runtime.block_on(restart::restart(&failure, began.elapsed(), &launch.restart_arguments))
            }
            outcome => outcome,
        }
    }

    /// The first process of a container gets only the signals that it listens for, so this listens from the beginning.
    async fn start_and_run(&self, launch: &Launch) -> anyhow::Result<()> {
        let mut signal = pin!(interrupted());
        let running = tokio::select! {
            biased;
            () = &mut signal => return Ok(()),
            running = start::start(self, launch) => running?,
        };
        let (system, directory) = (running.system.clone(), running.directory.clone());
        let stop = match &self.origin {
            Origin::File => signal.map(|()| SIGNALLED).boxed_local(),
            Origin::Pod(pod) => {
                pod::until_stopped(pod, &self.config, &system, signal).map(|()| SIGNALLED).boxed_local()
            }
            Origin::EtcdFlags => member::until_stopped(&self.config, &system, directory, signal).boxed_local(),
        };
        running.run(stop).await
    }
}

impl Overrides {
    fn apply(self, mut config: Config) -> anyhow::Result<Config> {
        config.peer_tls = config.peer_tls.with_flags(&self.peer_tls)?;
        config.auth = self.auth.or(config.auth);
        config.bounds.txn_ops_max = self.txn_ops_max.or(config.bounds.txn_ops_max);
        config.bounds.request_bytes_max = self.request_bytes_max.or(config.bounds.request_bytes_max);
        config.etcd_version = self.etcd_version.or(config.etcd_version);
        config = config.with_auto_compaction(&self.auto_compaction)?;
        config.insecure |= self.insecure;
        config.hosts = self.hosts.unwrap_or(config.hosts);
        config.listen_metrics = self.listen_metrics.unwrap_or(config.listen_metrics);
        config.client_tls = self.client_tls.or(config.client_tls);
        let complete = config.client_tls.check().map_err(anyhow::Error::msg);
        complete.context("the settings of TLS for clients are not complete")?;
        exposure::metrics_ports(&config)?;
        Ok(config)
    }
}

/// The outcome of `arrival`; `None` if the process is told to stop first.
fn until_interrupted(arrival: impl Future<Output = anyhow::Result<Arrived>>) -> anyhow::Result<Option<Arrived>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start")?;
    let arrived = runtime.block_on(async {
        tokio::select! {
            biased;
            () = interrupted() => Ok(None),
            arrived = arrival => arrived.map(Some),
        }
    });
    runtime.shutdown_background(); // a lookup of a name may still wait
    arrived
}

/// The settings with which the node of `config` dials.
fn security_of(config: &Config) -> anyhow::Result<Security> {
    let security = Security::default();
    security.set(quorate_node::peer_tls::check(config)?);
    Ok(security)
}

/// Waits for SIGINT or SIGTERM.
pub async fn interrupted() {
    let Ok(mut terminate) = signal(SignalKind::terminate()) else { return std::future::pending().await };
    tokio::select! {
        _ = tokio::signal::ctrl_c() => {}
        _ = terminate.recv() => {}
    }
}
