//! Reports idle keyspaces: those that no client has used on this node for a while. When all nodes of a keyspace have reported it, the
//! keyspace sleeps: each node ends its loop, until a client asks for one of its keys
//! ([`State::sleeps`](quorate_control::swami::State::sleeps)).
//!
//! Watchers keep only a few chains of a node awake. Those of the others wait in the frontend until the loop runs again, and miss nothing:
//! no write to a chain is acknowledged before each member's loop has it, or that member has left. A majority can write without this node,
//! so watchers keep the other kinds awake.

use std::time::Duration;

use quorate_control::swami::Command;
use quorate_model::Feature;
use quorate_protocols::paxos::log::Request;

use super::instance::NodeContext;
use super::{LocalBackend, Mount, WATCHED_AWAKE_COUNT, watched_chains};

/// How long a keyspace must be unused before it counts as idle.
pub(super) const UNUSED_FOR: Duration = Duration::from_secs(5);
/// How often to check.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Reports to the cluster which keyspaces are idle on this node, and which ones are used again. Runs until the node stops.
pub(super) async fn run(context: NodeContext) {
    let me = context.config.node_id();
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let state = context.directory.borrow().state.clone();
        if !Feature::Sleep.is_on(state.level) {
            continue; // some nodes would not understand the report
        }
        let (mut idle, mut used) = (Vec::new(), Vec::new());
        let mounts = context.mounts.borrow().clone();
        let mut watched = Vec::from_iter(watched_chains(&mounts));
        watched.sort_by_cached_key(|keyspace| keyspace.usage().elapsed());
        for (rank, keyspace) in watched.into_iter().enumerate() {
            keyspace.set_sleeps_watched(rank >= WATCHED_AWAKE_COUNT);
        }
        for mount in mounts.iter() {
            let Some(backend) = &mount.backend else { continue };
            let (is_reported, is_unused) = (state.rests(mount.number, me), backend.unused_for() >= UNUSED_FOR);
            let is_spare = || !state.members(mount.number).contains(&me);
            if is_reported && !is_unused {
                used.push(mount.number);
            } else if !is_reported && is_unused && (is_spare() || has_nothing_to_do(mount, backend).await) {
                idle.push(mount.number);
            }
        }
        if !idle.is_empty() {
            context.system.submit_to_system(Request::Command(Command::Rest { node: me, keyspaces: idle }));
        }
        if !used.is_empty() {
            context.system.submit_to_system(Request::Command(Command::Wake(used)));
        }
    }
}

/// Whether the keyspace has no work without clients: no lease that will end, nothing to copy, and nothing to remove after a compaction.
async fn has_nothing_to_do(mount: &Mount, backend: &LocalBackend) -> bool {
    let LocalBackend::Store(keyspace) = backend else {
        return mount.metrics.value("quorate_registers_whole") == Some(true.into());
    };
    match (keyspace.status().await, keyspace.look().await) {
        (Ok(status), Ok(view)) => {
            status.serving && status.applied_index >= status.log_index && view.lease_count() == 0 && !view.is_untidy()
        }
        _ => false, // the loop is starting, or busy
    }
}
