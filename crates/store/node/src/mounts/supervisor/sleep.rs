//! Sleeping keyspaces: the supervisor ends their loops, and starts them again when a client uses them ([`idle`]).

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use quorate_control::swami::{Command, State};
use quorate_protocols::paxos::log::Request;
use quorate_runtime::wal::Folder;

use super::super::idle;
use super::{KeyspaceSupervisor, LEFT, LINGER, Running, hasten, remove, remove_left};
use crate::keyspace::Keyspace;

/// The extension of a file beside the folder of a sleeping keyspace. It says that the keyspace was woken here, and that other nodes may not
/// know.
const AWAKE: &str = "awake";
/// How many sleeping keyspaces with work to do may be woken at the same time.
const WOKEN_AT_ONCE: usize = 8;
/// After this time, all nodes of a keyspace that went to sleep have ended its loop.
const SETTLED_WITHIN: Duration = Duration::from_secs(10);

impl KeyspaceSupervisor {
    /// Whether the loop of a keyspace runs, and nobody has used it for a while.
    fn is_unused(&self, number: u32) -> bool {
        let mounts = self.context.mounts.borrow();
        let backend = mounts.iter().find(|mount| mount.number == number).and_then(|mount| mount.backend.as_ref());
        backend.is_some_and(|backend| backend.unused_for() >= idle::UNUSED_FOR)
    }

    /// Keeps a keyspace awake that a member has left while it used it. The clients of that node are about to come here, where the keyspace
    /// may long have been reported as idle. Its loops would end under them, and a slow restart would cost a member its place.
    fn take_over_uses(&mut self, state: &State) {
        for mount in self.context.mounts.borrow().iter() {
            let (number, members) = (mount.number, state.members(mount.number));
            let Some(running) = self.running.get_mut(&number).filter(|it| it.members != members) else { continue };
            let before = std::mem::replace(&mut running.members, members.to_vec());
            if before.iter().any(|node| !members.contains(node) && !state.rests(number, *node)) {
                mount.backend.iter().for_each(|backend| backend.usage().note());
                self.woken.extend(state.sleeps(number).then_some(number));
            }
        }
    }

    /// Ends the loop of a sleeping keyspace.
    fn let_sleep(&mut self, number: u32) {
        let Some(running) = self.running.remove(&number) else { return };
        let mut chain = None;
        self.context.mounts.send_modify(|mounts| {
            let mount = Arc::make_mut(mounts).iter_mut().find(|mount| mount.number == number);
            if let Some(mount) = mount {
                mount.slept_at = mount.keyspace().map(Keyspace::revision).filter(|revision| revision.0 > 0);
                chain = mount.keyspace().filter(|_| mount.is_chain()).cloned().zip(mount.slept_at);
                mount.backend = None;
            }
        });
        self.slept.insert(number, Instant::now());
        let known = Arc::clone(&self.context.known);
        self.end(number, running, move |folder| {
            // Watchers rely on `slept_at`, and the node that took a last write may have died before it could wake the others.
            if chain.is_some_and(|(keyspace, slept_at)| keyspace.revision() > slept_at || !keyspace.is_settled()) {
                known.wake_if_asleep(number);
            }
            if let Err(error) = Folder::existing(folder.join("log")).and_then(|log| log.free_trailing_zeros()) {
                tracing::debug!("cannot free the unused space in the log of keyspace {number}: {error}");
            }
        });
    }

    /// Ends the loop of a keyspace after [`LINGER`], or at once if the keyspace starts here again. Then calls `then` with its folder.
    pub(super) fn end(&mut self, number: u32, running: Running, then: impl FnOnce(&Path) + Send + 'static) {
        let context = self.context.clone();
        let thread = std::thread::spawn(move || {
            std::thread::park_timeout(LINGER);
            running.stop();
            running.join();
            context.publish(number, None); // the loop may have published itself a moment ago
            then(&context.folder(number));
        });
        self.add_leaving(number, thread);
    }

    /// Wakes a sleeping keyspace that a client uses. This node starts its loop at once, and the other nodes do when the cluster has decided
    /// it. By then this node may have restarted, and other nodes may need what was written here. So a file records that the keyspace is
    /// awake.
    async fn wake(&mut self, number: u32) {
        let state = Arc::clone(&self.context.directory.borrow().state);
        if !state.sleeps(number) || self.running.contains_key(&number) {
            return;
        }
        self.context.system.submit_to_system(Request::Command(Command::Wake([number].into())));
        let Some(keyspace) = state.keyspaces.get(&number) else { return };
        if state.has_part(number, self.context.config.node_id()) && self.mark(number, AWAKE).await {
            tracing::info!(
                keyspace = keyspace.called(),
                "the keyspace wakes from its sleep; its requests wait until it serves"
            );
            self.woken.insert(number);
            let metrics = self.mount(number, keyspace);
            self.start(number, keyspace, metrics);
        }
    }

    /// Ends the loops of sleeping keyspaces, and repeats to the cluster which ones were woken here, until the cluster has decided it.
    pub(super) async fn update_sleeping(&mut self) {
        let state = Arc::clone(&self.context.directory.borrow().state);
        self.take_over_uses(&state);
        let asleep =
            self.running.keys().copied().filter(|number| state.sleeps(*number) && !self.woken.contains(number));
        for number in asleep.filter(|number| self.is_unused(*number)).collect::<Vec<_>>() {
            self.let_sleep(number);
        }
        for number in self.woken.extract_if(.., |number| !state.sleeps(*number)) {
            // If the file stays, the keyspace is woken once without need.
            let _ = fs::remove_file(self.context.folder(number).with_extension(AWAKE));
        }
        let unconfirmed: Vec<_> = self.woken.iter().copied().collect();
        if !unconfirmed.is_empty() {
            self.context.system.submit_to_system(Request::Command(Command::Wake(unconfirmed)));
        }
        for _ in self.woken.len()..WOKEN_AT_ONCE {
            let Some(number) = self.due.pop_first() else { break };
            self.wake(number).await;
        }
    }

    /// Finds sleeping keyspaces with work to do here: they were woken and the cluster may not know it, or their folders are lost.
    pub(super) fn find_sleeping_with_work(&mut self, state: &State) {
        let me = self.context.config.node_id();
        for number in state.keyspaces.keys().copied().filter(|number| state.sleeps(*number)) {
            let folder = self.context.folder(number);
            if folder.with_extension(AWAKE).exists() || (state.rests(number, me) && !folder.exists()) {
                self.due.insert(number);
            }
        }
    }

    /// Another node's loop of a keyspace that sleeps here tries to connect. So the keyspace is awake there, and this node may be the last
    /// to learn it. Shortly after the keyspace went to sleep this means nothing, because the other node may be about to end its loop, too.
    pub(super) async fn on_unserved_link(&mut self, number: u32) {
        if self.slept.get(&number).is_none_or(|since| since.elapsed() > SETTLED_WITHIN) {
            self.wake(number).await;
        }
    }

    /// Wakes all sleeping keyspaces that clients have asked for.
    pub(super) async fn wake_wanted(&mut self) {
        for number in self.context.known.take_woken() {
            self.wake(number).await;
        }
    }

    /// Removes the folders of keyspaces that moved to other nodes while they slept here, or while this node was down.
    pub(super) async fn remove_moved(&mut self, state: &State) {
        let me = self.context.config.node_id();
        for number in state.keyspaces.keys().copied() {
            if state.has_part(number, me) {
                self.absent.remove(&number);
                continue;
            }
            let is_idle = || !self.running.contains_key(&number) && !self.leaving.contains_key(&number);
            if !self.absent.contains(&number) && is_idle() {
                let folder = self.context.folder(number);
                if !folder.exists() || self.mark(number, LEFT).await {
                    self.absent.insert(number); // else the next decision repeats this
                }
                if folder.exists() {
                    let thread = std::thread::spawn(move || {
                        remove_left(&folder);
                    });
                    self.add_leaving(number, thread);
                }
            }
        }
    }

    /// The deleted keyspaces whose loops do not run here.
    pub(super) fn deleted_without_loop(&self, state: &State) -> Vec<u32> {
        let mounts = self.context.mounts.borrow();
        let numbers = mounts.iter().map(|mount| mount.number);
        numbers.filter(|number| state.was_deleted(*number) && !self.running.contains_key(number)).collect()
    }

    /// Removes the folder of a deleted keyspace whose loop does not run here.
    pub(super) fn remove_without_loop(&mut self, number: u32) {
        let (folder, before) = (self.context.folder(number), self.leaving.remove(&number));
        std::thread::spawn(move || {
            hasten(before);
            remove(&folder);
        });
    }

    /// Remembers the thread that does the remaining work for a keyspace. If the keyspace starts here again, it waits for this thread.
    fn add_leaving(&mut self, number: u32, thread: JoinHandle<()>) {
        self.leaving.retain(|_, thread| !thread.is_finished());
        self.leaving.insert(number, thread);
    }
}
