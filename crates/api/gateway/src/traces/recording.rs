//! Makes a trace: starts all nodes, waits, ends them, and fetches their steps. The node that a client has asked does this, in a task of its own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::{join, join_all, select_all};
use quorate_control::swami::DEFAULT;
use quorate_frontend::{Unanswered, offload};
use quorate_model::NodeId;
use quorate_runtime::clock;
use quorate_runtime::recorder::Occupied;
use quorate_traces::{Part, Trace};
use tokio::time::sleep;

use super::kept::{self, Kept};
use super::part::{AWAIT_MAX, Await, End, Ended, Fetch, Forget, Hold, Start};
use super::{Awaited, TraceRow};
use crate::refusal::Refused;
use crate::service::Services;
use crate::survey::{SilentNode, ask, ask_all};

/// The most steps that one node records.
const NODE_STEPS_MAX: usize = 50_000;
/// The most steps of all nodes together.
const STEPS_MAX: usize = 200_000;
/// The longest that a recording waits for an event.
const WAIT_MAX: Duration = Duration::from_secs(600);
/// How long it goes on after that event.
const AFTER_EVENT: Duration = Duration::from_millis(500);
/// How long a node may take to start, and to end.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(2);
/// How long it may take to send some of its steps.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);

/// Starts a recording, and returns as soon as all nodes that answer are recording.
pub(crate) async fn start(services: Services, duration: Duration, until: Option<Awaited>) -> Result<TraceRow, Refused> {
    let frontend = services.frontend();
    let began_ms = clock::wall_ms();
    let id = format!("{}-{}", frontend.cluster.me().0, unused_number(began_ms));
    let node_count = frontend.topology.other_nodes().len() + 1;
    let steps_max = NODE_STEPS_MAX.min(STEPS_MAX / node_count);
    let question = Start { id: id.clone(), steps_max, duration, waits: until.is_some() };
    let started = ask_all(&services, question, SWITCH_TIMEOUT).await;
    let cursors = started.answered.into_iter().map(|(node, cursor)| cursor.map(|cursor| (NodeId(node), cursor)));
    let cursors = match cursors.collect::<Result<Vec<_>, _>>() {
        Ok(cursors) => cursors,
        Err(Occupied { id: other }) => {
            ask_all(&services, Forget(id), SWITCH_TIMEOUT).await;
            let why = format!("trace {other} is being recorded: wait for it, or end it with `quorate trace stop`");
            return Err(Refused::conflict(why));
        }
    };
    let kept = kept::add(TraceRow::begun(id, began_ms, until.as_ref(), started.unanswered));
    let row = kept.row();
    tokio::spawn(async move {
        tokio::select! {
            () = run(&services, &kept.id, duration, until, cursors) => {}
            () = kept.until_stopped() => {}
        }
        finish(&services, &kept).await;
        kept::expire(kept).await;
    });
    Ok(row)
}

/// The time, or the next number that no recording of this process has. A short recording begins and ends within a millisecond.
fn unused_number(now_ms: u64) -> u64 {
    static LAST: AtomicU64 = AtomicU64::new(0);
    LAST.fetch_max(now_ms.saturating_sub(1), Relaxed);
    LAST.fetch_add(1, Relaxed) + 1
}

/// Waits until the recording is to end.
async fn run(
    services: &Services,
    id: &str,
    duration: Duration,
    until: Option<Awaited>,
    cursors: Vec<(NodeId, String)>,
) {
    let Some(event) = until.filter(|_| !cursors.is_empty()) else { return sleep(duration).await };
    let waits = cursors.into_iter().map(|(node, after)| {
        let question = Await { id: id.to_owned(), event: event.clone(), after };
        Box::pin(until_event_at(services, node, question))
    });
    if tokio::time::timeout(WAIT_MAX, select_all(waits)).await.is_ok() {
        join(ask_all(services, Hold(id.to_owned()), AFTER_EVENT), sleep(AFTER_EVENT)).await;
    }
}

async fn until_event_at(services: &Services, node: NodeId, question: Await) {
    loop {
        match ask(services, node, question.clone(), AWAIT_MAX + SWITCH_TIMEOUT).await {
            Ok(true) => return,
            Ok(false) => {}
            Err(_) => sleep(AFTER_EVENT).await,
        }
    }
}

/// Ends the recording on all nodes, and puts their steps together.
async fn finish(services: &Services, kept: &Arc<Kept>) {
    let frontend = services.frontend();
    let me = frontend.cluster.me();
    let mut nodes = frontend.topology.other_nodes();
    nodes.push(me);
    nodes.sort_unstable();
    let (ended_ns, ended_ms) = (clock::now().0, clock::wall_ms());
    let outcomes = join_all(nodes.iter().map(|node| collect(services, *node, &kept.id))).await;
    let (mut parts, mut unanswered) = (Vec::new(), Vec::new());
    for (NodeId(node), outcome) in nodes.into_iter().zip(outcomes) {
        match outcome {
            Ok(part) => parts.push(part),
            Err(why) => unanswered.push(SilentNode::new(node, why)),
        }
    }
    for silent in &unanswered {
        // The node may wake up and start late. This follows that question on the same connection.
        let (services, node, question) = (services.clone(), NodeId(silent.node), Forget(kept.id.clone()));
        tokio::spawn(async move { ask(&services, node, question, FETCH_TIMEOUT).await });
    }
    let state = Arc::clone(&frontend.mounts.directory().borrow().state);
    let names = state.keyspaces.iter().map(|(number, keyspace)| (*number, keyspace.name.clone()));
    let mut names = BTreeMap::from_iter(names);
    names.insert(0, DEFAULT.to_owned());
    // This fails only while the node shuts down.
    if let Ok(trace) = offload(move || Trace::of(parts, me.0, &names)).await {
        let began_ms = ended_ms.saturating_add_signed((trace.began_ns() - ended_ns as i64) / 1_000_000);
        kept::complete(kept, trace, began_ms, unanswered);
    }
}

/// Ends the recording on one node, and takes its steps.
async fn collect(services: &Services, node: NodeId, id: &str) -> Result<Part, Unanswered> {
    let asked_ns = clock::now().0 as i64;
    let Ended { extent, now_ns } = ask(services, node, End(id.to_owned()), SWITCH_TIMEOUT).await?;
    let answered_ns = clock::now().0 as i64;
    let mut steps = Vec::new();
    while steps.len() < extent.step_count.min(NODE_STEPS_MAX) {
        // The own node answers without waiting, and a loop may share this thread.
        tokio::task::yield_now().await;
        let page = ask(services, node, Fetch { id: id.to_owned(), skipped: steps.len() }, FETCH_TIMEOUT).await?;
        if page.is_empty() {
            return Err(Unanswered::Refused("it has fewer steps than it said".to_owned()));
        }
        steps.extend(page);
    }
    let _ = ask(services, node, Forget(id.to_owned()), SWITCH_TIMEOUT).await; // else its lease runs out
    let now_ns = now_ns as i64;
    Ok(Part { node: node.0, extent, steps, offset_ns: asked_ns - now_ns..=answered_ns - now_ns })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recordings_of_one_millisecond_get_different_numbers() {
        let now_ms = clock::wall_ms();
        let [first, second] = [now_ms; 2].map(unused_number);
        assert!(now_ms <= first && first < second);
    }
}
