//! The event that a drain is done.
//!
//! The last step of a drain may be that the leader of the `_system` log gives up its own vote, and then no node leads. So the event is
//! recorded by the first voter that runs.

use std::collections::BTreeSet;

use quorate_events::{Kind, Notice};
use quorate_model::NodeId;

use super::super::Directory;

/// What node `me` has to record of the drains that ended between two looks. `reachable` has the other nodes that run.
pub(super) fn notices(before: &Directory, now: &Directory, me: NodeId, reachable: &BTreeSet<NodeId>) -> Vec<Notice> {
    let recorder = now.system.iter().find(|voter| **voter == me || reachable.contains(voter));
    if recorder != Some(&me) || before.system.is_empty() {
        return Vec::new(); // the first look after a start shows no change
    }
    let is_drained = |directory: &Directory, node: NodeId| directory.state.is_drained(node, &directory.system);
    let drained = now.state.nodes.keys().filter(|node| is_drained(now, **node) && !is_drained(before, **node));
    let notice = |NodeId(node): &NodeId| {
        let message = format!("node {node} is drained, and can be stopped");
        Notice::new(Kind::NodeDrained, message).node(*node).because("it holds no keyspace, and does not vote")
    };
    drained.map(notice).collect()
}
