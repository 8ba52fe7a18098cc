//! Reports hot keyspaces, so that their nodes give others away. Each member measures, and the first member reports.

use std::collections::BTreeMap;

use quorate_control::swami::placement::{PlacementCommand, WEIGHING_INTERVAL, WriteMeter};
use quorate_control::swami::{Command, State};
use quorate_model::Feature;
use quorate_protocols::paxos::log::Request;
use quorate_runtime::clock;

use super::instance::NodeContext;
use crate::keyspace::Keyspace;

/// Reports the weights that have changed. Runs until the node stops.
pub(super) async fn run(context: NodeContext) {
    let me = context.config.node_id();
    let mut meters = BTreeMap::<u32, WriteMeter>::new();
    loop {
        tokio::time::sleep(WEIGHING_INTERVAL).await;
        let (state, now) = (context.directory.borrow().state.clone(), clock::now());
        let mut revisions = revisions(&context, &state);
        revisions.retain(|number, _| state.members(*number).contains(&me));
        meters.retain(|number, _| revisions.contains_key(number));
        let mut weights = Vec::new();
        for (number, revision) in revisions {
            let Some(meter) = meters.get_mut(&number) else {
                meters.insert(number, WriteMeter::new(revision, now));
                continue;
            };
            let weight = meter.changed(state.weight_of(number), revision, now);
            if let Some(weight) = weight.filter(|_| state.members(number).first() == Some(&me)) {
                weights.push((number, weight));
            }
        }
        if Feature::Zones.is_on(state.level) && !weights.is_empty() {
            context.system.submit_to_system(Request::Command(Command::Placement(PlacementCommand::Weigh(weights))));
        }
    }
}

/// The revision of each keyspace with a log whose store on this node has caught up, or sleeps.
fn revisions(context: &NodeContext, state: &State) -> BTreeMap<u32, u64> {
    let mounts = context.mounts.borrow().clone();
    let mounted = mounts.iter().filter(|mount| mount.replication.has_log()).filter_map(|mount| {
        let known = mount.keyspace().map(Keyspace::revision).or(mount.slept_at).map(|revision| revision.0);
        // A keyspace that has slept since this node started has no known revision, and no writes.
        Some((mount.number, known.or(state.sleeps(mount.number).then_some(1))?))
    });
    mounted.chain([(0, context.system.revision().0)]).filter(|(_, revision)| *revision > 0).collect()
}
