//! The troubles of workflows. Each node tells what it has seen, and only the sum shows whether a machine fails or a queue has no worker.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_workflow_host::Workflows;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A machine is failing if more than one in so many of its recent executions have failed. Fewer are often outcomes of the business.
const FAILING_ONE_IN: u64 = 4;
/// How long tasks may wait while no worker asks for one, unless `stuck_after_ms` is less.
const UNSERVED_MAX: Duration = Duration::from_secs(5 * 60);

/// What one node has seen of workflows.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::v1) struct OwnWorkflows {
    /// Of the whole cluster, as far as this node knows.
    parked_executions: u64,
    stuck_executions: u64,
    /// The machines with recent ends at this node.
    machines: Vec<MachineEnds>,
    /// The queues whose tasks have waited for long, and for which no worker has asked this node meanwhile.
    unserved_queues: Vec<UnservedQueue>,
    /// The activities for which one has.
    polled_activities: Vec<String>,
    failing_triggers: u64,
    refusing_receivers: BTreeSet<String>,
}

/// What needs a person in the workflows of a cluster.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct WorkflowTroubles {
    /// How many executions have a compensation that waits for a person.
    pub parked_executions: u64,
    /// How many executions have made no progress for `workflows.stuck_after_ms`.
    pub stuck_executions: u64,
    /// The state machines of which more than a quarter of the executions that ended in the last 15 minutes have failed or timed out.
    pub failing_machines: Vec<MachineEnds>,
    /// The activities whose tasks have waited for five minutes, or `workflows.stuck_after_ms` if that is less, while no worker asked for one.
    pub unserved_queues: Vec<UnservedQueue>,
    /// How many triggers cannot read their source, or start an execution.
    #[serde(default)]
    pub failing_triggers: u64,
    /// The receivers that have failed to take status events or spans in the last 30 s: `bus`, `webhook` or `collector`.
    #[serde(default)]
    pub refusing_receivers: BTreeSet<String>,
}

/// The executions of a state machine that ended in the last 15 minutes.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct MachineEnds {
    /// Its ARN. It is empty for the machines that count together, since a node counts only 200 by name.
    pub machine: String,
    /// With any status.
    pub ended: u64,
    /// Those that have failed or timed out.
    pub failed: u64,
}

/// An activity whose tasks no worker asks for.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct UnservedQueue {
    /// Its ARN.
    pub activity: String,
    /// How many tasks wait.
    pub tasks: u64,
    /// How long the next of them has waited.
    pub age_ms: u64,
}

impl OwnWorkflows {
    pub fn of(workflows: &Workflows) -> Self {
        let Some(monitored) = workflows.monitored() else { return Self::default() };
        let mut own = Self {
            parked_executions: monitored.counts.parked,
            stuck_executions: monitored.counts.stuck,
            failing_triggers: monitored.failing_triggers,
            refusing_receivers: monitored.refusing_receivers.into_iter().collect(),
            ..Self::default()
        };
        for (machine, counts) in monitored.machines.into_iter().filter(|(_, counts)| counts.recent.all > 0) {
            own.machines.push(MachineEnds { machine, ended: counts.recent.all, failed: counts.recent.failed });
        }
        let patience = UNSERVED_MAX.min(monitored.stuck_after);
        for (activity, queue) in monitored.queues.into_iter().filter(|(_, queue)| queue.queued > 0) {
            if queue.last_poll.is_some_and(|ago| ago < patience) {
                own.polled_activities.push(activity);
            } else if queue.age >= patience {
                let age_ms = queue.age.as_millis() as u64;
                own.unserved_queues.push(UnservedQueue { activity, tasks: queue.queued, age_ms });
            }
        }
        own
    }
}

impl WorkflowTroubles {
    pub(super) fn of(nodes: &[&OwnWorkflows]) -> Self {
        let mut machines = BTreeMap::<&str, MachineEnds>::new();
        for own in nodes.iter().flat_map(|node| &node.machines) {
            let sum =
                machines.entry(&own.machine).or_insert_with(|| MachineEnds { ended: 0, failed: 0, ..own.clone() });
            sum.ended += own.ended;
            sum.failed += own.failed;
        }
        let mut queues = BTreeMap::<&str, &UnservedQueue>::new();
        for queue in nodes.iter().flat_map(|node| &node.unserved_queues) {
            queues.insert(&queue.activity, queue);
        }
        for activity in nodes.iter().flat_map(|node| &node.polled_activities) {
            queues.remove(activity.as_str());
        }
        Self {
            parked_executions: nodes.iter().map(|own| own.parked_executions).max().unwrap_or(0),
            stuck_executions: nodes.iter().map(|own| own.stuck_executions).max().unwrap_or(0),
            failing_machines: machines.into_values().filter(|sum| sum.failed * FAILING_ONE_IN > sum.ended).collect(),
            unserved_queues: queues.into_values().cloned().collect(),
            failing_triggers: nodes.iter().map(|own| own.failing_triggers).max().unwrap_or(0),
            refusing_receivers: nodes.iter().flat_map(|own| own.refusing_receivers.clone()).collect(),
        }
    }
}
