//! What `quorate status` says about workflows.

use std::time::Duration;

use quorate_gateway::v1::{MachineEnds, UnservedQueue, WorkflowTroubles};
use quorate_timing::duration::approximate;

use crate::cli::workflows::arn;

/// A warning for each trouble.
pub fn warnings(troubles: &WorkflowTroubles) -> Vec<String> {
    let mut warnings: Vec<_> = troubles.failing_machines.iter().map(of_machine).collect();
    warnings.extend(troubles.unserved_queues.iter().map(of_queue));
    for (status, count) in [("parked", troubles.parked_executions), ("stuck", troubles.stuck_executions)] {
        let who = if count == 1 { "an execution is".to_owned() } else { format!("{count} executions are") };
        warnings
            .extend((count > 0).then(|| format!("{who} {status}. `quorate workflow list --status {status}` says why")));
    }
    if let count @ 1.. = troubles.failing_triggers {
        let who = if count == 1 { "a trigger starts".to_owned() } else { format!("{count} triggers start") };
        warnings.push(format!("{who} no execution. The log and `quorate workflow trigger list MACHINE` say why"));
    }
    let refuses = |name| {
        format!("the {name} does not take what workflows send it. That is kept for a while, and the log says why")
    };
    warnings.extend(troubles.refusing_receivers.iter().map(refuses));
    warnings
}

fn of_machine(MachineEnds { machine, ended, failed }: &MachineEnds) -> String {
    let share = format!("{failed} of {ended} in the last 15 minutes");
    match short("stateMachine", machine) {
        "" => {
            format!("executions of several workflows fail: {share}. `quorate workflow list --status failed` has them")
        }
        name => format!(
            "executions of the workflow {name} fail or time out: {share}. `quorate workflow list {name}` has them"
        ),
    }
}

fn of_queue(UnservedQueue { activity, tasks, age_ms }: &UnservedQueue) -> String {
    let (name, age) = (short("activity", activity), approximate(Duration::from_millis(*age_ms)));
    let owner = match short("stateMachine", activity).split_once('/') {
        Some((workflow, build)) => format!("the workflow {workflow}, build {build}"),
        None => format!("the activity {name}"),
    };
    format!("no worker asks for tasks of {owner}: its queue has {tasks}, and the next has waited {age}. Start a worker")
}

/// The name in an ARN, if commands take that name for this ARN.
fn short<'a>(kind: &str, whole: &'a str) -> &'a str {
    whole.strip_prefix(&arn(kind, "")).unwrap_or(whole)
}
