//! The events of the process itself: its start, its end, and the times in which it did not run.

use std::time::Duration;

use anyhow::Context;
use quorate_events::{Filter, Journal, Kind, Notice};
use quorate_node::config::Config;
use quorate_runtime::clock;
use quorate_timing::duration::approximate;

/// The journal's file in the data folder.
const FILE: &str = "events.log";
/// How often a thread looks whether the process runs.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);
/// A look that is so late is a pause. It is the term of a lease: a shorter pause has no consequence.
const PAUSE_MIN: Duration = Duration::from_millis(150);
/// For so long after a pause, another one is recorded only if it is twice as long. An overloaded machine pauses all the time.
const QUIET_FOR: Duration = Duration::from_secs(10);

/// Opens the journal in the node's folder, which the node must have locked, and records the start.
pub(crate) fn start(config: &Config) -> anyhow::Result<()> {
    let me = config.node;
    let journal = Journal::open(config.data.join(FILE), me, clock::wall_ms);
    let earlier = journal.newest(&Filter { node: Some(me), ..Filter::default() }, usize::MAX).events;
    journal.install().context("cannot start the journal of events")?;
    let started =
        Notice::new(Kind::NodeStarted, format!("node {me} started, with release {}", env!("CARGO_PKG_VERSION")));
    let ends = [Kind::NodeStopped.name(), Kind::NodeFailed.name()];
    let is_of_run = |kind: &str| kind == Kind::NodeStarted.name() || ends.contains(&kind);
    match earlier.iter().rfind(|event| event.by == me && is_of_run(&event.kind)) {
        Some(last) if !ends.contains(&last.kind.as_str()) => {
            started.node(me).because("it had not been stopped, so it was killed or its machine went down").record();
        }
        _ => started.node(me).record_quietly(),
    }
    let watching = std::thread::Builder::new().name("pauses".to_owned()).spawn(move || notice_pauses(me));
    watching.map(drop).context("cannot start a thread")
}

/// Records that the node stops.
pub(crate) fn on_stop(me: u32, reason: &str) {
    Notice::new(Kind::NodeStopped, format!("node {me} stops")).node(me).because(reason).record();
}

/// Records why the node has failed, if it has, and writes the last events.
pub(crate) fn end(me: u32, outcome: &anyhow::Result<()>) {
    if let Err(failure) = outcome {
        Notice::new(Kind::NodeFailed, format!("node {me} failed"))
            .node(me)
            .because(format!("{failure:#}"))
            .record_quietly();
    }
    if let Some(journal) = Journal::of_process() {
        let _ = journal.save(); // the journal's own thread logs why that fails
    }
}

/// This thread waits for nothing but time. So if it is late, the whole process has stood still, and not only a loop or a disk.
fn notice_pauses(me: u32) {
    let mut looked = clock::now();
    let (mut recorded, mut quiet_until) = (Duration::ZERO, looked);
    loop {
        std::thread::park_timeout(LOOK_INTERVAL);
        let now = clock::now();
        let pause = (now - looked).saturating_sub(LOOK_INTERVAL);
        if pause >= PAUSE_MIN && (now >= quiet_until || pause >= 2 * recorded) {
            let reason = "its process was paused, or its machine was suspended or gave it no processor";
            let message = format!("node {me} did not run for {}", approximate(pause));
            Notice::new(Kind::NodePaused, message).node(me).because(reason).record();
            (recorded, quiet_until) = (pause, now + QUIET_FOR);
        }
        looked = clock::now(); // the log may have made this thread wait
    }
}
