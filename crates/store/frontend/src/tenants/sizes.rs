//! Tells the `_system` log the sizes of the keyspaces that count for a user's quota. The first member that is alive reports.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_control::swami::{Command, State, UserQuota};
use quorate_node::membership::{Membership, Standing};

use crate::cluster::Topology;
use crate::lock;

/// The pause between two looks at the sizes.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// The sum of the reported sizes is right to one part in so many of the quota.
const PRECISION: u64 = 100;

/// Reports the sizes that have changed by enough to matter. Runs until the node stops.
pub(super) async fn report(topology: &Topology, quotas: &Mutex<Arc<Vec<UserQuota>>>) {
    loop {
        tokio::time::sleep(LOOK_INTERVAL).await;
        let (state, quotas) = (topology.state(), Arc::clone(&lock(quotas)));
        let mut sizes = Vec::new();
        for (number, step_bytes) in steps(topology, &state, &quotas) {
            let reported = state.size_of(number);
            match size_here(topology, number).await {
                Some(bytes) if reported.is_none_or(|reported| reported.abs_diff(bytes) >= step_bytes) => {
                    sizes.push((number, bytes));
                }
                None if reported.is_none() => topology.mounts.wake(number),
                _ => {} // a keyspace that sleeps keeps its size
            }
        }
        if !sizes.is_empty() {
            let _ = topology.decide(Command::Sizes(sizes)).await; // the next look repeats it if need be
        }
    }
}

/// The keyspaces that this node reports, each with the least change that is worth a report.
fn steps(topology: &Topology, state: &State, quotas: &[UserQuota]) -> BTreeMap<u32, u64> {
    let mut steps = BTreeMap::new();
    if quotas.is_empty() {
        return steps;
    }
    let known_nodes = topology.membership.as_ref().map(Membership::known_nodes).unwrap_or_default();
    let is_alive =
        |node| node == topology.me() || known_nodes.get(node).is_some_and(|it| it.standing == Standing::Alive);
    let reports = |number: &&u32| state.members(**number).iter().find(|node| is_alive(**node)) == Some(&topology.me());
    for quota in quotas {
        let step_bytes = (quota.quota_bytes / PRECISION / quota.keyspaces.len().max(1) as u64).max(1);
        for number in quota.keyspaces.iter().filter(reports) {
            let step = steps.entry(*number).or_insert(step_bytes);
            *step = step_bytes.min(*step);
        }
    }
    steps
}

async fn size_here(topology: &Topology, number: u32) -> Option<u64> {
    let keyspace = match number {
        0 => topology.keyspace.clone(),
        _ => topology.mounts.all().iter().find(|mount| mount.number == number)?.keyspace()?.clone(),
    };
    Some(keyspace.look().await.ok()?.bytes_in_use())
}
