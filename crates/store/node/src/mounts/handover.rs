//! Hands over keys between keyspaces when one is created or deleted.
//!
//! A new keyspace is opened only after the keyspace that had its keys before refuses requests for them. That keyspace accepts them again
//! only after the other one is deleted. Otherwise a node that does not know of the new keyspace could write a key where no other node looks
//! for it.
//!
//! Every node takes all steps, and repeats them until they are done. Each step may be taken more than once.

use std::time::Duration;

use quorate_control::swami::{self, Command, State};
use quorate_kv::Command as KvCommand;
use quorate_protocols::paxos::log::Request;

use super::instance::NodeContext;
use crate::keyspace::{Keyspace, Refusal};

/// How soon to try again after a step has failed.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Hands over keys as the decisions require, until the node stops.
pub(super) async fn run(context: NodeContext) {
    let mut directory = context.directory.clone();
    loop {
        let state = directory.borrow_and_update().state.clone();
        if hand_over(&context, &state).await {
            if directory.changed().await.is_err() {
                return;
            }
        } else {
            // After a change or the delay, all steps are checked again.
            let _ = tokio::time::timeout(RETRY_DELAY, directory.changed()).await;
        }
    }
}

/// Takes all steps that are due. Returns whether all of them are done.
async fn hand_over(context: &NodeContext, state: &State) -> bool {
    let mut is_done = true;
    // This includes keyspaces that are open: the keyspace that had their keys may be deleted, and another one has its other keys then.
    for (number, keyspace) in state.keyspaces.iter().filter(|(_, keyspace)| !keyspace.is_internal()) {
        if !keyspace.is_open && state.resharding.contains_key(keyspace.called()) {
            continue; // until resharding is decided, the old shards have the keys of a new shard
        }
        is_done &= keyspace.is_open; // until the decisions say that the keyspace is open
        // Without an enclosing keyspace here, another node takes the step, or that keyspace sleeps and has taken it before.
        let Some(enclosing) = enclosing(context, state, keyspace) else { continue };
        let view = match enclosing.look().await {
            Ok(view) => view,
            Err(refusal) => {
                is_done &= refusal != Refusal::Behind;
                continue; // another node takes the step
            }
        };
        // A later keyspace with the same prefix is another shard, or this one was deleted.
        let is_mounted = |(prefix, mounted): &(bytes::Bytes, u32)| *prefix == keyspace.prefix && mounted >= number;
        if !view.mounted().iter().any(is_mounted) {
            let mount = KvCommand::Mount { prefix: keyspace.prefix.clone(), keyspace: *number };
            if !enclosing.propose(mount).await.is_ok_and(|answer| answer.outcome.is_ok()) {
                is_done = false;
                continue;
            }
        }
        if !keyspace.is_open {
            // If this fails, the next round repeats it.
            let _ = context.system.system(Request::Command(Command::Open(*number))).await;
        }
    }
    for keyspace in running(context) {
        let view = match keyspace.look().await {
            Ok(view) => view,
            Err(refusal) => {
                is_done &= refusal != Refusal::Behind;
                continue; // the keyspace has no members here
            }
        };
        // The other shards of a hashed keyspace have the same prefix. While one of them exists, the prefix stays mounted.
        let is_held = |prefix: &bytes::Bytes| state.keyspaces.values().any(|keyspace| keyspace.prefix == *prefix);
        let is_gone = |(prefix, number): &&(bytes::Bytes, u32)| state.was_deleted(*number) && !is_held(prefix);
        for (prefix, number) in view.mounted().iter().filter(is_gone) {
            let unmount = KvCommand::Unmount { prefix: prefix.clone(), keyspace: *number };
            is_done &= keyspace.propose(unmount).await.is_ok_and(|answer| answer.outcome.is_ok());
        }
    }
    is_done
}

/// The keyspace that would have the keys of `inner` if `inner` did not exist, if it runs here.
fn enclosing(context: &NodeContext, state: &State, inner: &swami::Keyspace) -> Option<Keyspace> {
    let prefix = &inner.prefix;
    let contains = |keyspace: &swami::Keyspace| {
        keyspace.is_open
            && !keyspace.is_internal()
            && keyspace.prefix != *prefix
            && prefix.starts_with(&keyspace.prefix)
    };
    let candidates = state.keyspaces.iter().filter(|(_, keyspace)| contains(keyspace));
    let Some((number, _)) = candidates.max_by_key(|(_, keyspace)| keyspace.prefix.len()) else {
        return Some(context.system.clone());
    };
    if !inner.is_open {
        context.known.wake_if_asleep(*number);
    }
    context.mounts.borrow().iter().find(|mount| mount.number == *number)?.keyspace().cloned()
}

/// All keyspaces with a store whose loops run here.
fn running(context: &NodeContext) -> Vec<Keyspace> {
    let others = context.mounts.borrow().iter().filter_map(|mount| mount.keyspace().cloned()).collect::<Vec<_>>();
    std::iter::once(context.system.clone()).chain(others).collect()
}
