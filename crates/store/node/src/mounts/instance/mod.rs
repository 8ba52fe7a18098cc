//! This node's instance of one keyspace other than the default one, with a folder, a log and a loop of its own. If it fails, it is opened
//! again after a while, and no other keyspace is affected.
//!
//! The kind of loop depends on the replication: `stored` has a store that a log drives, `registers` have no store, and `gossip` has a store
//! that follows a replica.

mod gossip;
mod registers;
mod stored;

use std::cell::OnceCell;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail};
use quorate_control::swami::{self, Answer, Command, Refusal, Replication};
use quorate_events::{Kind, Notice};
use quorate_model::NodeId;
use quorate_protocols::paxos::log::{Outcome, Request};
use quorate_runtime::host::{Entrance, Host, HostAdapter};
use quorate_runtime::net::Exchange;
use quorate_runtime::wal::Folder;
use quorate_storage::{Store, StoreError};
use quorate_timing::Backoff;
use tokio::sync::{mpsc, watch};

use super::{KnownCluster, LocalBackend, Mount};
use crate::bootstrap::LogStart;
use crate::config::Config;
use crate::keyspace::{Directory, Keyspace, LoopMetrics, Message, MoveReporter, Role, Schedule, TickTimer};
use crate::keyspace::{Processes, host_config, until_stopped};
use crate::memory::MemoryBudget;
use crate::parse::prefix_end;
use crate::repair;

/// How long to wait before an instance that failed is opened again: the first time, and at most.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// How long the store may still be in use by the remains of the previous loop, and how often to check.
const LOCKED_FOR: Duration = Duration::from_secs(10);
const LOCKED_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// What all keyspace instances of a node share.
#[derive(Clone)]
pub(super) struct NodeContext {
    pub config: Config,
    pub exchange: Exchange<Message>,
    pub directory: watch::Receiver<Directory>,
    /// The loop that runs the node's part of the `_system` keyspace.
    pub system: Keyspace,
    pub mounts: Arc<watch::Sender<Arc<Vec<Mount>>>>,
    pub known: Arc<KnownCluster>,
    pub memory: Arc<MemoryBudget>,
}

impl NodeContext {
    /// The folder that has a subfolder for each keyspace.
    pub fn keyspaces(&self) -> PathBuf {
        self.config.data.join("keyspaces")
    }

    /// The folder of one keyspace.
    pub fn folder(&self, number: u32) -> PathBuf {
        self.keyspaces().join(number.to_string())
    }

    /// Tells the gateways where the loop of a keyspace is. `None` means that it does not run here.
    pub fn publish(&self, number: u32, backend: Option<LocalBackend>) {
        self.mounts.send_modify(|mounts| {
            if let Some(mount) = Arc::make_mut(mounts).iter_mut().find(|mount| mount.number == number) {
                mount.backend = backend;
            }
        });
    }
}

/// See the module.
pub(super) struct KeyspaceInstance {
    pub context: NodeContext,
    pub number: u32,
    pub keyspace: swami::Keyspace,
    pub metrics: LoopMetrics,
    pub schedule: Schedule,
}

/// A loop that is ready to run.
struct Opened<P: HostAdapter<Role>> {
    host: Host<Role, P>,
    backend: LocalBackend,
    requests: mpsc::Sender<P::Request>,
    /// The request that tells the loop to do everything that is due.
    tick: fn() -> P::Request,
    timer: TickTimer,
    store: Option<Store>,
}

impl KeyspaceInstance {
    /// Runs the instance until it is stopped.
    pub fn run(&self, stopped: &watch::Receiver<bool>) {
        let name = &self.keyspace.name;
        let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime,
            Err(error) => return tracing::error!("keyspace {name} cannot start: {error}"),
        };
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        let mut locked_since = None;
        let mut recorded = None;
        while !*stopped.borrow() {
            let began = Instant::now();
            let store = OnceCell::new();
            let ended = catch_unwind(AssertUnwindSafe(|| runtime.block_on(self.once(&store, stopped.clone()))));
            // A store that has failed ends the loop by unwinding, as a broken invariant does.
            let store_failure = store.into_inner().and_then(|store| store.failure());
            let failure = match ended {
                Ok(Ok(())) => return,
                Ok(Err(error)) if runtime.block_on(self.repair(&error)) => continue,
                // Views that this node still holds may keep the files open for a moment after the previous loop has ended.
                Ok(Err(error)) if is_locked(&error) && locked_since.get_or_insert(began).elapsed() < LOCKED_FOR => {
                    std::thread::park_timeout(LOCKED_CHECK_INTERVAL);
                    continue;
                }
                Ok(Err(error)) => format!("{error:#}"),
                Err(_) => store_failure.unwrap_or_else(|| "an invariant is broken".to_owned()),
            };
            self.context.publish(self.number, None);
            if began.elapsed() > PAUSE_MAX {
                // The instance ran well for a while.
                backoff.reset();
                locked_since = None;
                recorded = None;
            }
            if recorded.as_ref() != Some(&failure) {
                self.notice(Kind::KeyspaceFailed, "cannot run").because(&failure).record();
                recorded = Some(failure);
            }
            let pause = backoff.next_pause();
            runtime.block_on(async { tokio::time::timeout(pause, until_stopped(stopped.clone())).await.ok() });
        }
    }

    /// If the folder is damaged and other nodes have its data, sets the folder aside. Returns whether the instance can start again.
    async fn repair(&self, error: &anyhow::Error) -> bool {
        let (name, prefix) = (&self.keyspace.name, &self.keyspace.prefix);
        let Some(what) = repair::damage(error) else { return false };
        self.context.publish(self.number, None);
        if self.others().is_empty()
            || !repair::any_answers(&self.context.config, self.context.exchange.security(), prefix, &prefix_end(prefix))
                .await
        {
            return false;
        }
        let set_aside = repair::set_aside(&self.context.folder(self.number));
        match &set_aside {
            Ok(aside) => {
                let aside = aside.display();
                let reason =
                    format!("what it had is damaged ({what}), and lies in {aside}; remove that when all is well");
                self.notice(Kind::KeyspaceDamaged, "gets a new copy of").because(reason).record();
            }
            Err(error) => tracing::error!(
                "cannot set aside what this node has of keyspace {name}, which is damaged ({what}): {error}"
            ),
        }
        set_aside.is_ok()
    }

    /// A notice about this instance. `what` stands between the node and the keyspace.
    fn notice(&self, kind: Kind, what: &str) -> Notice {
        let (me, name) = (self.context.config.node, &self.keyspace.name);
        Notice::new(kind, format!("node {me} {what} keyspace {name}")).node(me).keyspace(name)
    }

    /// Opens the instance and runs it once. `store` gets its store, if it has one.
    async fn once(&self, store: &OnceCell<Store>, stopped: watch::Receiver<bool>) -> anyhow::Result<()> {
        match self.keyspace.replication {
            Replication::Quorum => self.drive(self.open_registers().await?, stopped).await,
            Replication::Gossip => self.drive(self.open_gossip(store).await?, stopped).await,
            _ => self.drive(self.open_stored(store).await?, stopped).await,
        }
    }

    async fn drive<P: HostAdapter<Role>>(
        &self,
        opened: Opened<P>,
        stopped: watch::Receiver<bool>,
    ) -> anyhow::Result<()> {
        let Opened { host, backend, requests, tick, timer, store } = opened;
        self.context.publish(self.number, Some(backend));
        let ticking = timer.run(&requests, tick, store.as_ref());
        let outcome = tokio::select! {
            outcome = host.run(until_stopped(stopped)) => outcome.context("its loop failed"),
            () = ticking => Ok(()), // the loop has ended and reports why, or the store has failed
        };
        match store.as_ref().and_then(Store::failure) {
            Some(failure) if store.as_ref().is_some_and(Store::is_condemned) => {
                Err(repair::MismatchedFiles(failure).into())
            }
            Some(failure) => Err(anyhow!(failure)),
            None => outcome,
        }
    }

    /// Opens the folder of the log, and finds out how this node started with it.
    async fn open_log(&self) -> anyhow::Result<(Arc<Folder>, LogStart)> {
        let (me, folder) = (self.context.config.node_id(), self.context.folder(self.number).join("log"));
        let disk = Arc::new(Folder::open(&folder).with_context(|| format!("cannot make {}", folder.display()))?);
        let has_log = self.context.config.identity().has_log(&*disk)?;
        let cannot = || format!("cannot write in {}", folder.display());
        let log_start = LogStart::read_or_draw(&folder).with_context(cannot)?;
        // A node that joins a chain or a set of registers later has promised nothing until it is told that it is a member.
        let joins_later = match self.keyspace.replication {
            Replication::Chain => !self.keyspace.founders.contains(&me),
            Replication::Quorum => !self.nodes().contains(&me),
            Replication::Local | Replication::Consensus | Replication::Gossip => false,
        };
        if has_log || log_start.is_after_loss || joins_later {
            return Ok((disk, log_start));
        }
        let command = Command::Begin { keyspace: self.number, node: me, nonce: log_start.name };
        match self.context.system.system(Request::Command(command)).await? {
            Outcome::Answer(Answer::Refused(Refusal::Begun)) if self.others().is_empty() => bail!(
                "what this node had of it is lost, and no other node has it. Put back a copy of {}, or delete the keyspace",
                self.context.folder(self.number).display()
            ),
            Outcome::Answer(Answer::Refused(Refusal::Begun)) => {
                let store = self.context.folder(self.number).join("store");
                if store.exists() {
                    fs::remove_dir_all(store).with_context(cannot)?; // it belongs to the lost log, and other nodes have its data
                }
                Ok((disk, log_start.after_a_loss(&folder).with_context(cannot)?))
            }
            Outcome::Answer(Answer::Refused(refusal)) => Err(refusal.into()),
            _ => Ok((disk, log_start)),
        }
    }

    /// Reports this node's steps in a move of the keyspace to other nodes.
    fn move_reporter(&self) -> MoveReporter {
        MoveReporter::new(self.number, self.context.directory.clone(), self.context.system.clone())
    }

    /// The nodes that have the keyspace, as far as this node knows.
    fn nodes(&self) -> Vec<NodeId> {
        let state = &self.context.directory.borrow().state;
        let chain = state.chains.get(&self.number).map(|chain| chain.configuration.members());
        let nodes = chain.or_else(|| state.keyspaces.get(&self.number).map(|keyspace| &*keyspace.founders));
        nodes.unwrap_or(&self.keyspace.founders).to_vec()
    }

    /// The same nodes without this one.
    fn others(&self) -> Vec<NodeId> {
        let mut nodes = self.nodes();
        nodes.retain(|node| *node != self.context.config.node_id());
        nodes
    }

    /// Replays the log, which is cut whenever it has grown by `cut_growth_bytes`.
    fn open_host<P: HostAdapter<Role>>(
        &self,
        disk: Arc<Folder>,
        cut_growth_bytes: u64,
        processes: Processes,
        adapter: P,
        incoming: mpsc::Receiver<P::Request>,
    ) -> anyhow::Result<Host<Role, P>> {
        let config = host_config(&self.context.config, &self.context.folder(self.number), cut_growth_bytes);
        let entrance = Entrance::Secondary(self.context.exchange.clone());
        Ok(Host::open(config, disk, entrance, processes, adapter, incoming)?.0)
    }
}

fn is_locked(error: &anyhow::Error) -> bool {
    error.chain().any(|cause| matches!(cause.downcast_ref(), Some(StoreError::Locked(_))))
}
