//! A node: its store, its log, its processes, and the loop that runs them.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use anyhow::{Context, anyhow};
use futures_util::future::LocalBoxFuture;
use quorate_control::cluster::SYSTEM_KEYSPACE;
use quorate_control::swami::{self, Replication};
use quorate_model::{NodeId, Pid};
use quorate_protocols::paxos::log;
use quorate_runtime::host::{Host, HostError, panic_text};
use quorate_runtime::net::{Exchange, Levels, NetMetrics, Security};
use quorate_runtime::wal::{Folder, WalError};
use quorate_storage::Store;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};

use crate::bootstrap::{Agreement, Bootstrap, FirstMembers, LogStart, known_cluster};
use crate::config::Config;
use crate::folder;
use crate::keyspace::{
    AdapterOptions, Directory, Founding, Keyspace, KeyspaceRequest, KeyspaceSide, Kv, LogAdapter, LoopMetrics, Message,
    OrderedBy, REQUESTS_LEN_MAX, Role, STORE_RUNS_HELP, Schedule, TickTimer, chain_processes, consensus_processes,
    host_config, start_new_epoch, system_processes, until_stopped,
};
use crate::memory::MemoryBudget;
use crate::metrics::Metrics;
use crate::repair::{self, MismatchedFiles};

/// The disk ran out of space while the node ran. Everything that the node has promised is on disk, so the program can start again from
/// there.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct OutOfRoom(String);

/// A node that is open, and does not run yet.
pub struct Node {
    /// The configuration, completed with the members with which the node started, and with all nodes that it knows.
    pub config: Config,
    /// A handle to the default keyspace.
    pub keyspace: Keyspace,
    /// Gives the loops of other keyspaces access to the links.
    pub exchange: Exchange<Message>,
    /// The decisions on nodes, chains and keyspaces, as this node receives them.
    pub directory: watch::Receiver<Directory>,
    /// The metrics, so far of the first loop, its store and the links.
    pub metrics: Arc<Metrics>,
    /// The memory for all keyspaces.
    pub memory: Arc<MemoryBudget>,
    /// Runs the first loop until it is stopped. It is boxed, so that other crates do not compile the protocols again.
    ///
    /// It fails when the log or the store fails, or an invariant is broken. The program must end then, and be started again. The error is
    /// [`OutOfRoom`] if the failure may pass.
    pub first_loop: LocalBoxFuture<'static, anyhow::Result<()>>,
}

/// How a node starts.
struct Start {
    bootstrap: Bootstrap,
    first: FirstMembers,
    agreement: Agreement,
    memory: Arc<MemoryBudget>,
    stopped: watch::Receiver<bool>,
}

impl Node {
    /// Opens the node's folder, and accepts connections of other nodes on `peers`. `founds` says whether the command line has `--found`.
    ///
    /// # Errors
    /// When the folder belongs to another node, is in use, is damaged or cannot be written, or when it is empty and should not be.
    pub fn open(
        config: &Config,
        peers: TcpListener,
        security: &Security,
        founds: bool,
        stopped: watch::Receiver<bool>,
    ) -> anyhow::Result<Self> {
        let cannot_make = || {
            let folder = config.data.display();
            format!("cannot make the data folder {folder}: let `data` name a folder that this user may write")
        };
        folder::keep_private(&config.data).with_context(cannot_make)?;
        let disk = Arc::new(Folder::open(config.data.join("log")).with_context(cannot_make)?);
        // Checks who owns the folder before anything in it is changed.
        let has_log = config.identity().has_log(&*disk)?;
        let bootstrap = Bootstrap::of(config, founds, has_log);
        let known = known_cluster::read(&config.data);
        let first = FirstMembers::of(config, bootstrap, has_log.then_some(&*disk), &known)?;
        if let Some(difference) = first.difference(config, &known) {
            tracing::warn!("{difference}");
        }
        let config = first.complete(config, &known);
        if !has_log {
            bootstrap.check(&config, false)?;
        }
        bootstrap.record_loss(&config.data, has_log)?;
        let agreement = Agreement::open(&config, bootstrap)?;
        if bootstrap.knows_promises() {
            first.write(&config.data)?; // before other nodes learn of them
        }
        let memory = MemoryBudget::of(&config.bounds);
        let store = Store::open(config.data.join("store"), &memory.store_options)?;
        // Replay panics if an invariant is broken. Usually the program is right and the folder is wrong: for example, one of its subfolders
        // may be an older copy.
        let opened = catch_unwind(AssertUnwindSafe(|| {
            Self::replay(
                config,
                peers,
                security,
                disk,
                store.clone(),
                Start { bootstrap, first, agreement, memory, stopped },
            )
        }));
        opened.unwrap_or_else(|panic| {
            let text = panic_text(&*panic);
            Err(match store.failure() {
                Some(failure) => anyhow!(failure),
                // This error does not count as damage that a node repairs. If the program is wrong after all, each node would set its
                // folder aside.
                None => anyhow!(
                    "what the folder holds does not fit together: {text}. Put back a copy of the whole folder that was made after \
                     the node last stopped"
                ),
            })
        })
    }

    fn replay(
        config: Config,
        peers: TcpListener,
        security: &Security,
        disk: Arc<Folder>,
        store: Store,
        Start { bootstrap, first, agreement, memory, stopped }: Start,
    ) -> anyhow::Result<Self> {
        let me = config.node_id();
        let kv = Kv::new(store.table("kv")?, config.bounds.quota_bytes);
        let (keyspace, end) = Keyspace::new(kv.view().clone(), REQUESTS_LEN_MAX, config.bounds.request_timeout());

        let founding = founding(&config, &first, bootstrap, &agreement);
        let (ordered_by, mut processes) = match first.voters() {
            Some(voters) => {
                (OrderedBy::Consensus, consensus_processes(&config, 0, voters, bootstrap.knows_promises(), kv)?)
            }
            None => {
                let members = first_chain(&config, bootstrap)?;
                (OrderedBy::Chain, chain_processes(me, 0, &members, Some(swami::LEASE.term), kv))
            }
        };
        let options = AdapterOptions {
            me,
            keyspace: 0,
            name: swami::DEFAULT.to_owned(),
            ordered_by,
            bounds: config.bounds.clone(),
            auto_compaction: config.auto_compaction(None),
            schedule: Schedule::default(),
            store: store.clone(),
            memory: memory.share(),
        };
        let failover_min = config.bounds.failover_min();
        processes.extend(system_processes(me, config.system(), bootstrap.knows_promises(), failover_min)?);
        start_new_epoch(&mut processes);

        let mut host = host_config(&config, &config.data, config.bounds.cut_growth_bytes());
        host.net.peers = config.others().map(|member| (NodeId(member.id), member.peer.clone())).collect();
        host.net.security = security.clone();
        host.net.introduction = first.introduction(&config, bootstrap);
        host.net.introduction.founders = agreement.founders.clone();
        let of_loop = LoopMetrics::default();
        let known = Directory { state: Arc::new(known_cluster::read(&config.data)), ..Directory::default() };
        let (directory_sender, directory) = watch::channel(known);
        let levels = config.feature_level_max.map_or_else(Arc::default, |level| Arc::new(Levels::agreed(level)));
        host.net.levels = Arc::clone(&levels);
        let side = KeyspaceSide::Default(founding, directory_sender, levels);
        let timer = TickTimer::default();
        let adapter = LogAdapter::new(options, side, &end, of_loop.clone(), timer.clone());
        let (host, recovered) = Host::open(host, disk, peers, processes, adapter, end.incoming)?;
        let member = host.driver().process(ordered_by.member(me, 0));
        let (in_chain, voter) = (member.and_then(Role::chain), member.and_then(Role::consensus));
        let gap = in_chain.and_then(|member| Some((member.lacks()?, member.applied())));
        if let Some((lacks, holds)) = gap.or_else(|| Some((voter?.lacks()?, voter?.status().applied))) {
            let why = format!(
                "the log begins after entry {lacks}, but the store holds only what came of entry {holds}: the store's folder is older than \
                 the log's"
            );
            return Err(MismatchedFiles(why).into());
        }
        let log = host.driver().process(Pid::consensus(me.0, SYSTEM_KEYSPACE)).and_then(Role::system);
        let remembers = log.and_then(swami::Role::log).is_some_and(log::Node::remembers);
        if !recovered.is_new {
            bootstrap.check(&config, remembers)?;
        }
        if remembers {
            first.write(&config.data)?; // the node has recovered what it had lost
        }
        // Without the mark of the loss, the next start would take a voter that has yet to recall its promises for a new one.
        bootstrap.record(&config.data, remembers && voter.is_none_or(log::Node::remembers))?;
        if let Some(torn) = &recovered.torn {
            let (bytes, file, offset) = (torn.bytes, &torn.file, torn.offset);
            tracing::warn!(
                "the log had a torn end of {bytes} bytes at {file}:{offset}, never acknowledged; it was cut"
            );
        }
        let metrics = metrics(of_loop, store.clone(), Arc::clone(&memory), host.net().metrics());
        let exchange = host.net().exchange();
        let running = run(config.clone(), host, end.requests, timer, store, agreement, stopped);
        let mismatch = until_other_kind(first.replication(), directory.clone());
        let first_loop = Box::pin(async move {
            tokio::select! {
                outcome = running => outcome,
                error = mismatch => Err(error),
            }
        });
        Ok(Self { config, keyspace, exchange, directory, metrics, memory, first_loop })
    }
}

async fn run(
    config: Config,
    host: Host<Role, LogAdapter>,
    requests: mpsc::Sender<KeyspaceRequest>,
    timer: TickTimer,
    store: Store,
    agreement: Agreement,
    stopped: watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let security = host.net().exchange().security().clone();
    let ticking = timer.run(&requests, || KeyspaceRequest::Tick, Some(&store));
    let outcome = tokio::select! {
        outcome = host.run(until_stopped(stopped)) => match outcome {
            Err(HostError::Wal(error @ WalError::Full { .. })) => Err(OutOfRoom(error.to_string()).into()),
            outcome => outcome.context("the node failed"),
        },
        Err(error) = agreement.reach() => Err(error),
        () = ticking => Ok(()), // the loop has ended and reports why, or the store has failed
    };
    match store.failure() {
        Some(failure) if store.is_condemned() => {
            Err(repair::repaired(&config, &security, MismatchedFiles(failure).into()).await)
        }
        Some(failure) if store.is_failure_transient() => Err(OutOfRoom(failure).into()),
        Some(failure) => Err(anyhow!(failure)),
        None => outcome,
    }
}

/// Ends when the cluster turns out to have another kind of default keyspace than the `own` one. Founders compare it when they connect, but
/// a node that has lost its folder has only its configuration.
async fn until_other_kind(own: Replication, mut directory: watch::Receiver<Directory>) -> anyhow::Error {
    let differs = |known: &Directory| known.state.revision > 0 && known.state.default_replication() != own;
    let found = directory.wait_for(differs).await.map(|known| known.state.default_replication().name());
    let Ok(kind) = found else { return std::future::pending().await }; // the loop has ended, and reports why
    anyhow!(
        "the default keyspace of this cluster is of the kind `{kind}`, and this node began with `{}`: write default_keyspace = \"{kind}\" \
         into its configuration, empty its data folder, and start it without --found",
        own.name()
    )
}

fn metrics(of_loop: LoopMetrics, store: Store, memory: Arc<MemoryBudget>, net: Arc<NetMetrics>) -> Arc<Metrics> {
    let mut metrics = Metrics::default();
    metrics.first_loop = of_loop;
    metrics.also(move |page| {
        net.put_metrics(page);
        memory.put_metrics(page);
        let help = "How long making a checkpoint durable took, after it was written.";
        page.histogram("etcd_disk_backend_commit_duration_seconds", help, store.commit_time());
        page.gauge("quorate_store_runs", STORE_RUNS_HELP, store.run_count());
    });
    Arc::new(metrics)
}

/// The nodes and the chain with which the cluster is founded, from the configuration.
fn founding(config: &Config, first: &FirstMembers, bootstrap: Bootstrap, agreement: &Agreement) -> Founding {
    let nodes = config.members.iter().map(|member| (NodeId(member.id), member.addresses())).collect();
    Founding {
        nodes,
        chain: config.chain(),
        voters: first.voters(),
        is_awaited: Arc::clone(&agreement.is_awaited),
        is_new: bootstrap == Bootstrap::Founds,
        zone: config.zone.clone(),
        node_roles: config.node_roles(),
    }
}

/// The members of the chain as the node sees them before it receives a configuration. A node whose log was lost does not count itself,
/// because it has nothing of their data. That holds as long as it has the new log, whereas the mark of [`Bootstrap`] goes when the node
/// knows its promises again. Earlier releases left only that mark.
fn first_chain(config: &Config, bootstrap: Bootstrap) -> anyhow::Result<Vec<NodeId>> {
    let log = config.data.join("log");
    let follows_loss = LogStart::follows_loss(&log).with_context(|| format!("cannot read {}", log.display()))?;
    let mut others = config.chain();
    others.retain(|node| *node != config.node_id());
    if follows_loss && others.is_empty() {
        others.extend(config.others().map(|member| NodeId(member.id))); // a chain is never without members
    }
    let is_lost = follows_loss || bootstrap == Bootstrap::LostDisk;
    Ok(if is_lost && !others.is_empty() { others } else { config.chain() })
}
