//! The metrics of workflows: those of the cluster, of each state machine and of each activity.

use quorate_herd::{Counts, DURATION_BOUNDS_MS, ENDS, Herd, MachineCounts, Queue};
use quorate_metrics::{Distribution, Page};

/// How many limits have metrics.
const LIMITS_MAX: usize = 200;

/// `herd` is `None` while nobody has used workflows.
pub fn put(herd: Option<&Herd>, page: &mut Page) {
    put_cluster(herd.map(|herd| herd.monitor.counts()).unwrap_or_default(), page);
    for (arn, counts) in herd.map(|herd| herd.monitor.machines()).unwrap_or_default() {
        let [region, account, name] = parts(&arn);
        page.labelled(&[("machine", name), ("region", region), ("account", account)], |page| {
            put_machine(&counts, page)
        });
    }
    // A worker may ask for an activity of another partition. There is none, and its labels would be those of ours.
    let queues = herd.map(|herd| herd.pollers.queues()).unwrap_or_default();
    for (arn, queue) in queues.into_iter().filter(|(arn, _)| arn.starts_with("arn:aws:")) {
        let [region, account, name] = parts(&arn);
        page.labelled(&[("activity", name), ("region", region), ("account", account)], |page| put_queue(&queue, page));
    }
    for (arn, load) in herd.map(|herd| herd.admission.loads()).unwrap_or_default().into_iter().take(LIMITS_MAX) {
        let ([region, account, name], kind) =
            (parts(&arn), if arn.contains(":activity:") { "activity" } else { "machine" });
        page.labelled(&[("kind", kind), ("name", name), ("region", region), ("account", account)], |page| {
            page.gauge(
                "quorate_workflow_limit_waiting",
                "Executions or tasks that wait for their turn under a limit.",
                load.waiting,
            );
            page.gauge("quorate_workflow_limit_running", "Executions or tasks that run under a limit.", load.running);
        });
    }
    for (audience, counts) in herd.into_iter().flat_map(|herd| herd.outbox.deliveries()) {
        for (outcome, count) in
            [("delivered", &counts.delivered), ("failed", &counts.failed), ("dropped", &counts.dropped)]
        {
            page.labelled(&[("audience", audience.name()), ("outcome", outcome)], |page| {
                let help = "Status events and batches of spans that this node has `delivered`, has `failed` to deliver, or has `dropped`.";
                page.counter("quorate_workflow_notices_total", help, count.load(std::sync::atomic::Ordering::Relaxed));
            });
        }
    }
}

pub fn put_triggers(failing: u64, page: &mut Page) {
    page.gauge(
        "quorate_workflow_triggers_failing",
        "Triggers that have a problem. Only the node that follows them counts.",
        failing,
    );
}

/// The region, the account and the name in an ARN. The machines that count together have none, and get `*`, which is no name.
fn parts(arn: &str) -> [&str; 3] {
    [3, 4, 6].map(|at| arn.split(':').nth(at).unwrap_or("*"))
}

fn put_cluster(counts: Counts, page: &mut Page) {
    page.gauge("quorate_workflow_executions_running", "Unfinished executions of the cluster.", counts.running);
    let help = "Executions of the cluster whose compensation or code waits for a person.";
    page.gauge("quorate_workflow_executions_parked", help, counts.parked);
    let help = "Executions of the cluster that have made no progress for `stuck_after_ms`.";
    page.gauge("quorate_workflow_executions_stuck", help, counts.stuck);
    page.gauge("quorate_workflow_tasks_queued", "Tasks that wait for a worker.", counts.queued);
    page.counter("quorate_workflow_steps_total", "Steps of executions that this node committed.", counts.steps);
}

fn put_machine(counts: &MachineCounts, page: &mut Page) {
    page.counter("quorate_workflow_executions_started_total", "Executions that this node started.", counts.started);
    for (status, count) in ENDS.iter().zip(counts.ended) {
        page.labelled(&[("status", &status.name().to_ascii_lowercase())], |page| {
            let help = "Executions that ended at this node: `succeeded`, `failed`, `timed_out` or `aborted`.";
            page.counter("quorate_workflow_executions_ended_total", help, count);
        });
    }
    let help = "Executions that ended at this node in the last 15 minutes.";
    page.gauge("quorate_workflow_executions_recently_ended", help, counts.recent.all);
    let help = "Executions that failed or timed out at this node in the last 15 minutes.";
    page.gauge("quorate_workflow_executions_recently_failed", help, counts.recent.failed);
    let help = "Retries of states and of undos that this node began.";
    page.counter("quorate_workflow_retries_total", help, counts.retries);
    let seconds = |ms: u64| ms as f64 / 1e3;
    let durations = Distribution {
        up_to: DURATION_BOUNDS_MS.into_iter().map(seconds).zip(counts.ended_within).collect(),
        count: counts.ended.iter().sum(),
        sum: seconds(counts.duration_ms),
    };
    let help = "How long the executions that ended at this node took, since their start or their last redrive.";
    page.histogram("quorate_workflow_execution_duration_seconds", help, durations);
}

fn put_queue(queue: &Queue, page: &mut Page) {
    page.gauge("quorate_workflow_queue_tasks", "Tasks of the cluster that wait for a worker.", queue.queued);
    let help = "How long the task that is next in the queue has waited.";
    page.gauge("quorate_workflow_queue_age_seconds", help, queue.age.as_secs_f64());
    page.gauge("quorate_workflow_queue_idle_workers", "Workers that wait for a task at this node.", queue.pollers);
    if let Some(ago) = queue.last_poll {
        let help = "How long ago a worker last asked this node for a task. It is missing if none has.";
        page.gauge("quorate_workflow_queue_last_poll_age_seconds", help, ago.as_secs_f64());
    }
}
