//! What `quorate import --follow` prints, and how the operator asks for the cutover. `quorate_etcd_import` does the work.

use std::io::IsTerminal as _;
use std::time::Duration;

use quorate_command_line::{Output, mention};
use quorate_etcd_import::{Event, Import, Observer, Source};
use quorate_kv::Revision;
use quorate_node::recovery::{NewCluster, Restored};
use rustix::process::{Signal, getpid, kill_process};
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;

use crate::cli::operate::snapshot::{download_counter, versions_counter};

/// Follows until a cutover succeeds.
pub async fn run(cluster: NewCluster, source: Source, output: Output) -> anyhow::Result<Restored> {
    let mut cutover = signal(SignalKind::user_defined1())?;
    let printer = Printer(output);
    let import = Import::load(cluster, source, &printer).await?;
    let _ = timeout(Duration::from_millis(1), cutover.recv()).await; // a signal from before the copy was loaded does not count
    if std::io::stdin().is_terminal() {
        std::thread::spawn(|| {
            let lines = std::io::stdin().lines().map_while(Result::ok);
            lines.filter(|line| line.trim() == "cutover").try_for_each(|_| kill_process(getpid(), Signal::USR1))
        });
    }
    import.follow(cutover).await
}

/// Prints what the import reports.
struct Printer(Output);

impl Observer for Printer {
    fn download(&self) -> Box<dyn Fn(u64, u64)> {
        Box::new(download_counter())
    }

    fn load(&self) -> Box<dyn Fn()> {
        Box::new(versions_counter())
    }

    fn on_event(&self, revision: Revision, event: Event) {
        let (name, text) = describe(event);
        match self.0 {
            Output::Text => mention!("revision {}: {text}", revision.0),
            Output::Json => mention!("{}", json!({ "event": name, "revision": revision.0, "message": text })),
        }
    }
}

/// The name of an event for programs, and its text for people.
fn describe(event: Event) -> (&'static str, String) {
    let pid = std::process::id();
    match event {
        Event::CaughtUp => (
            "following",
            format!("caught up. To cut over, stop etcd's writers, then type `cutover` or run `kill -USR1 {pid}`"),
        ),
        Event::Progress(keys) => ("progress", format!("{keys} keys")),
        Event::Lost(error) => ("reconnecting", format!("lost etcd, and trying again: {error}")),
        Event::StillWritten => {
            ("refused", "no cutover, because etcd still takes writes: stop all of its writers".to_owned())
        }
        Event::CutoverFailed(error) => ("refused", format!("no cutover: {error}")),
        Event::Verified { revision: Revision(revision), hash } => (
            "verified",
            format!(
                "HashKV at revision {revision} is {hash}, here and in etcd. Stop etcd: later writes to it are not copied"
            ),
        ),
    }
}
