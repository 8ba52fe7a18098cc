//! The keyspace supervisor runs a loop, on a thread of its own, for each keyspace that this node is a member of. It ends the loops of
//! keyspaces that are deleted or have moved to other nodes.
//!
//! It writes the last decisions to a file. So a node that restarts while no other node answers knows which keyspace holds which keys.
//! The supervisor shares its thread with the loop that renews leases, so each of its syncs runs on another one.

mod sleep;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use futures_util::future::LocalBoxFuture;
use quorate_control::swami::{self, State};
use quorate_model::NodeId;
use quorate_runtime::net::Exchange;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::MissedTickBehavior;

use super::instance::{KeyspaceInstance, NodeContext};
use super::{KnownCluster, Mount, Mounts, handover, idle, weights};
use crate::bootstrap::known_cluster;
use crate::config::Config;
use crate::keyspace::{Directory, Keyspace, LoopMetrics, Message, Schedule, until_stopped};
use crate::memory::MemoryBudget;
use crate::repair;

/// See the module.
pub struct KeyspaceSupervisor {
    context: NodeContext,
    running: BTreeMap<u32, Running>,
    /// The threads that end loops and remove folders. A keyspace that starts here again waits for its thread.
    leaving: BTreeMap<u32, JoinHandle<()>>,
    /// Whether the folders were searched for deleted keyspaces.
    has_searched: bool,
    /// The decisions that the file has.
    written: Option<Arc<State>>,
    /// The revision of the last decisions. A node that restarts may first receive older ones.
    revision: u64,
    /// Keyspaces that this node is no member of, and has nothing of.
    absent: BTreeSet<u32>,
    /// When the loops of sleeping keyspaces were told to end.
    slept: BTreeMap<u32, Instant>,
    /// Sleeping keyspaces that were woken here, until the cluster has decided it.
    woken: BTreeSet<u32>,
    /// Sleeping keyspaces with work to do here. Only a few are woken at a time.
    due: BTreeSet<u32>,
    /// The schedules of the keyspaces that have run here, which continue while they sleep.
    schedules: BTreeMap<u32, Schedule>,
}

/// The extension of a file beside the folder of a keyspace. It says that the keyspace has moved away, and that the folder has to be
/// removed.
const LEFT: &str = "left";
/// How long a loop continues to answer earlier requests before it ends.
const LINGER: Duration = Duration::from_secs(2);
/// How long to wait before the removal of a folder is tried again.
const REMOVAL_RETRY_DELAY: Duration = Duration::from_secs(1);

struct Running {
    name: String,
    /// The nodes that held the keyspace at the last look.
    members: Vec<NodeId>,
    stop: watch::Sender<bool>,
    thread: JoinHandle<()>,
}

impl Running {
    fn stop(&self) {
        let _ = self.stop.send(true); // fails only if the loop has ended
    }

    fn join(self) {
        if self.thread.join().is_err() {
            tracing::error!("the loop of keyspace {} broke", self.name);
        }
    }
}

impl KeyspaceSupervisor {
    /// Creates the supervisor of a node, and the mounts that it maintains. `system` is the handle to the loop of the default keyspace.
    #[must_use]
    pub fn new(
        config: &Config,
        exchange: Exchange<Message>,
        directory: watch::Receiver<Directory>,
        system: Keyspace,
        memory: Arc<MemoryBudget>,
    ) -> (Self, Mounts) {
        let (mounts, seen) = watch::channel(Arc::default());
        let known = Arc::new(KnownCluster::of(directory.clone(), config.settings()));
        let seen = Mounts { table: seen, known: Arc::clone(&known) };
        let context = NodeContext {
            config: config.clone(),
            exchange,
            directory,
            system,
            mounts: Arc::new(mounts),
            known,
            memory,
        };
        let mut supervisor = Self {
            context,
            running: BTreeMap::new(),
            leaving: BTreeMap::new(),
            has_searched: false,
            written: None,
            revision: 0,
            absent: BTreeSet::new(),
            slept: BTreeMap::new(),
            woken: BTreeSet::new(),
            due: BTreeSet::new(),
            schedules: BTreeMap::new(),
        };
        let state = Arc::clone(&supervisor.context.directory.borrow().state);
        if state.revision > 0 {
            supervisor.written = Some(Arc::clone(&state));
            supervisor.follow(&state);
        } // else the node starts for the first time, and receives the decisions later
        (supervisor, seen)
    }

    /// Follows the decisions until it is stopped. Then ends all loops and waits for them.
    pub fn run(self, stopped: watch::Receiver<bool>) -> LocalBoxFuture<'static, ()> {
        Box::pin(self.supervise(stopped))
    }

    async fn supervise(mut self, stopped: watch::Receiver<bool>) {
        let mut shutdown = std::pin::pin!(until_stopped(stopped));
        let mut directory = self.context.directory.clone();
        let mut unserved = self.context.exchange.unserved_shards();
        let (handovers, idle_reports) = (handover::run(self.context.clone()), idle::run(self.context.clone()));
        let weight_reports = weights::run(self.context.clone());
        tokio::pin!(handovers, idle_reports, weight_reports);
        let known = Arc::clone(&self.context.known);
        let mut ticks = tokio::time::interval(idle::CHECK_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        directory.mark_changed();
        loop {
            tokio::select! {
                () = &mut shutdown => break,
                () = &mut handovers => break, // the node stops
                () = &mut idle_reports => break, // the node stops
                () = &mut weight_reports => break, // the node stops
                () = known.wake_signal.notified() => self.wake_wanted().await,
                Ok(number) = unserved.recv() => self.on_unserved_link(number).await,
                _ = ticks.tick() => self.update_sleeping().await,
                changed = directory.changed() => {
                    if changed.is_err() {
                        break; // the node stops
                    }
                    let state = Arc::clone(&directory.borrow_and_update().state);
                    if state.revision >= self.revision.max(1) {
                        self.on_decisions(&state).await;
                    }
                }
            }
        }
        let running = std::mem::take(&mut self.running);
        running.values().for_each(Running::stop);
        let joining = spawn_blocking(|| running.into_values().for_each(Running::join));
        if joining.await.is_err() {
            tracing::error!("the loops of keyspaces could not be waited for");
        }
    }

    /// Puts the decisions on disk, and then follows them.
    async fn on_decisions(&mut self, state: &Arc<State>) {
        let me = self.context.config.node_id();
        // The mark is written before the node forgets that it had the keyspace. Until it can be written, the loop continues to run.
        let has_moved = |number: &u32| !state.has_part(*number, me) && !state.was_deleted(*number);
        let mut left = Vec::new();
        for number in self.running.keys().copied().filter(has_moved) {
            if self.mark(number, LEFT).await {
                left.push(number);
            }
        }
        self.write(state).await;
        for number in left {
            self.end_moved(number);
        }
        self.follow(state);
        self.remove_moved(state).await;
    }

    /// Writes the decisions to the file, if a start would need something of them that the file lacks.
    async fn write(&mut self, state: &Arc<State>) {
        let is_written = |written: &Arc<State>| {
            (&written.nodes, &written.keyspaces, written.level, &written.settings)
                == (&state.nodes, &state.keyspaces, state.level, &state.settings)
        };
        if self.written.as_ref().is_some_and(is_written) {
            return;
        }
        let (data, decisions) = (self.context.config.data.clone(), Arc::clone(state));
        match on_other_thread(move || known_cluster::write(&data, &decisions)).await {
            Ok(()) => self.written = Some(Arc::clone(state)),
            // The next decision repeats this.
            Err(error) => tracing::warn!("cannot write {}: {error}", known_cluster::FILE),
        }
    }

    /// Starts and ends loops so that they match the decisions.
    fn follow(&mut self, state: &State) {
        self.revision = state.revision;
        let me = self.context.config.node_id();
        if !std::mem::replace(&mut self.has_searched, true) {
            self.remove_deleted(state);
            self.find_sleeping_with_work(state);
        }
        self.schedules.retain(|number, _| state.has_part(*number, me));
        for (number, keyspace) in &state.keyspaces {
            let metrics = self.mount(*number, keyspace);
            let has_part = state.has_part(*number, me);
            if has_part && !self.running.contains_key(number) && !state.sleeps(*number) {
                self.start(*number, keyspace, metrics);
            }
        }
        let deleted = self.deleted_without_loop(state);
        self.update_routes(state);
        self.context.known.is_known.store(true, Ordering::Relaxed);
        self.end_deleted(state);
        deleted.into_iter().for_each(|number| self.remove_without_loop(number));
    }

    /// Ends the loops of keyspaces that are deleted, and removes their folders.
    fn end_deleted(&mut self, state: &State) {
        for (number, running) in self.running.extract_if(.., |number, _| state.was_deleted(*number)) {
            running.stop();
            let folder = self.context.folder(number);
            // The loop may take a while to end, and this thread must not wait: it renews leases.
            std::thread::spawn(move || {
                running.join();
                remove(&folder);
            });
        }
    }

    /// Adds the keyspace to the mounts, unless it is there. Returns the metrics that its loop updates.
    fn mount(&self, number: u32, keyspace: &swami::Keyspace) -> LoopMetrics {
        let mounts = self.context.mounts.borrow().clone();
        if let Ok(at) = mounts.binary_search_by_key(&number, |mount| mount.number) {
            return mounts[at].metrics.clone();
        }
        let metrics = LoopMetrics::default();
        let swami::Keyspace { name, prefix, replication, shard, .. } = keyspace.clone();
        let (is_open, backend, slept_at) = (false, None, None);
        let mount =
            Mount { number, name, prefix, replication, shard, is_open, backend, metrics: metrics.clone(), slept_at };
        drop(mounts);
        self.context.mounts.send_modify(|mounts| {
            let at = mounts.partition_point(|known| known.number < number);
            Arc::make_mut(mounts).insert(at, mount);
        });
        metrics
    }

    /// Records beside its folder that a keyspace is [`LEFT`] or awake. Returns whether that is on disk.
    async fn mark(&self, number: u32, what: &str) -> bool {
        let path = self.context.folder(number).with_extension(what);
        let marked = on_other_thread(move || File::create(path)?.sync_all()).await;
        if let Err(error) = &marked {
            tracing::warn!("cannot note beside its folder that keyspace {number} is {what}: {error}");
        }
        marked.is_ok()
    }

    /// Ends the loop of a keyspace that has moved to other nodes, and removes its folder.
    fn end_moved(&mut self, number: u32) {
        let Some(running) = self.running.remove(&number) else { return };
        tracing::info!("keyspace {} has moved away from this node", running.name);
        self.context.publish(number, None);
        self.end(number, running, |folder| {
            remove_left(folder);
        });
    }

    /// Routes requests to the keyspaces that are open, and removes deleted ones. This is one step, so that no request sees only some shards
    /// of a keyspace.
    fn update_routes(&self, state: &State) {
        let decided = |mount: &Mount| state.keyspaces.get(&mount.number).map(|it| (it.is_open, it.shard));
        self.context.mounts.send_if_modified(|mounts| {
            let is_news = mounts.iter().any(|mount| decided(mount) != Some((mount.is_open, mount.shard)));
            if is_news {
                Arc::make_mut(mounts).retain_mut(|mount| {
                    let decided = decided(mount);
                    (mount.is_open, mount.shard) = decided.unwrap_or_default();
                    decided.is_some()
                });
            }
            is_news
        });
    }

    /// Starts the loop of a keyspace, after the thread that did the remaining work for it has ended.
    fn start(&mut self, number: u32, keyspace: &swami::Keyspace, metrics: LoopMetrics) {
        self.slept.remove(&number);
        let (stop, stopped) = watch::channel(false);
        let (before, folder) = (self.leaving.remove(&number), self.context.folder(number));
        let schedule = self.schedules.entry(number).or_default().clone();
        let instance =
            KeyspaceInstance { context: self.context.clone(), number, keyspace: keyspace.clone(), metrics, schedule };
        let spawned = std::thread::Builder::new().name(format!("keyspace-{number}")).spawn(move || {
            hasten(before); // `remove_left` checks whether it has removed everything
            while !remove_left(&folder) {
                if *stopped.borrow() {
                    return;
                }
                std::thread::park_timeout(REMOVAL_RETRY_DELAY); // `remove_left` reports the error
            }
            instance.run(&stopped);
        });
        let (name, members) = (keyspace.name.clone(), self.context.directory.borrow().state.members(number).to_vec());
        match spawned {
            Ok(thread) => drop(self.running.insert(number, Running { name, members, stop, thread })),
            Err(error) => tracing::error!("keyspace {} has no thread: {error}", keyspace.name),
        }
    }

    /// Removes the folders of keyspaces that were deleted while this node was down, or that had moved away when it stopped.
    fn remove_deleted(&self, state: &State) {
        let Ok(folders) = fs::read_dir(self.context.keyspaces()) else { return }; // the node never had a keyspace
        for folder in folders.flatten() {
            let number = folder.file_name().to_str().and_then(|name| name.parse().ok());
            if number.is_some_and(|number| state.was_deleted(number)) {
                remove(&folder.path());
            } else if folder.path().extension().is_some_and(|end| end == LEFT) {
                remove_left(&folder.path().with_extension(""));
            }
        }
    }
}

async fn on_other_thread(write: impl FnOnce() -> io::Result<()> + Send + 'static) -> io::Result<()> {
    spawn_blocking(write).await?
}

/// Lets the thread that does the remaining work for a keyspace end its loop at once, and waits for the thread.
fn hasten(leaving: Option<JoinHandle<()>>) {
    if let Some(leaving) = leaving {
        leaving.thread().unpark();
        let _ = leaving.join(); // a panic of the thread was logged
    }
}

/// If the folder belongs to a keyspace that has moved away, removes it. Returns whether nothing of such a keyspace is left.
fn remove_left(folder: &Path) -> bool {
    let mark = folder.with_extension(LEFT);
    if mark.exists() {
        remove(folder);
    }
    // The mark is removed last, so that a folder that is only partly removed is never taken for valid data.
    !mark.exists() || (!folder.exists() && fs::remove_file(mark).is_ok())
}

fn remove(folder: &Path) {
    repair::remove_aside(folder);
    match fs::remove_dir_all(folder) {
        Err(error) if folder.exists() => {
            tracing::error!("cannot remove {}, which is of a keyspace that is gone: {error}", folder.display());
        }
        _ => {} // the folder may never have existed
    }
}
