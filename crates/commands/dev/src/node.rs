//! A node of `quorate dev`: its process is started again when it dies, and is killed or paused while a fault says so.

use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use quorate_command_line::{aside, mention};
use quorate_node::config::MemberConfig;
use quorate_timing::Backoff;
use rustix::process::Signal;
use tokio::process::Child;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use super::faults::{Faults, Kind};
use super::launcher::Launcher;
use super::{STOP_TIMEOUT, signal};

/// When every node has died this often in a row, `dev` gives up.
const DEATHS_MAX: u32 = 5;
/// A node that has run for this long has started well, and its earlier deaths do not count.
const STABLE_AFTER: Duration = Duration::from_secs(10);
/// The pauses before a node is started again.
const RESTART_PAUSES: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(30));
/// How long `dev` waits until a node has put new conditions into force.
const APPLIED_WITHIN: Duration = Duration::from_secs(1);

/// A node and its process.
pub(super) struct Node {
    pub member: MemberConfig,
    pub launcher: Launcher,
    pub child: Child,
    /// The task that prints the node's log until the node ends; `None` once `dev` has waited for that.
    log_printer: Option<JoinHandle<()>>,
    began: Instant,
    /// How often in a row it died without being killed.
    deaths: u32,
    /// When to start it again, while it does not run.
    restart_at: Option<Instant>,
    /// The fault that keeps it from running.
    stop: Option<Kind>,
}

impl Node {
    pub fn start(member: MemberConfig, launcher: Launcher) -> anyhow::Result<Self> {
        let (child, log_printer) = launcher.start(&member.name())?;
        let log_printer = Some(log_printer);
        Ok(Self {
            member,
            launcher,
            child,
            log_printer,
            began: Instant::now(),
            deaths: 0,
            restart_at: None,
            stop: None,
        })
    }

    /// Brings the process, its disk and its network into the state that the faults call for.
    pub async fn obey(&mut self, faults: &Faults) {
        let stop = faults.stop_of(self.member.id);
        match (std::mem::replace(&mut self.stop, stop), stop) {
            (before, after) if before == after => {}
            (_, Some(Kind::Kill)) => {
                let _ = self.child.kill().await; // it may have ended before
                self.finish_log().await;
                self.restart_at = Some(Instant::now());
            }
            (_, Some(_)) => signal(&self.child, Signal::STOP),
            (_, None) => signal(&self.child, Signal::CONT),
        }
        let (line, conditions) = (&self.launcher.line, faults.conditions_of(self.member.id));
        if *line.wanted.borrow() == conditions {
            return;
        }
        line.wanted.send_replace(conditions.clone());
        if stop.is_none() && self.restart_at.is_none() {
            let mut applied = line.applied.subscribe();
            // A node that was paused from outside gets the conditions when it runs again.
            let _ = timeout(APPLIED_WITHIN, applied.wait_for(|applied| *applied == conditions)).await;
        }
    }

    pub async fn wait_until_stopped(&mut self) {
        if timeout(STOP_TIMEOUT, self.child.wait()).await.is_err() {
            tracing::warn!("{} does not stop within {} s; killing it", self.member.name(), STOP_TIMEOUT.as_secs());
            let _ = self.child.kill().await; // it may have ended a moment ago
        }
        self.finish_log().await;
    }

    /// Waits until the log of a node that has ended is printed.
    async fn finish_log(&mut self) {
        if let Some(log_printer) = self.log_printer.take() {
            let _ = timeout(STOP_TIMEOUT, log_printer).await; // a descendant of the node that holds its output open is not waited for
        }
    }

    /// If the node has died, starts it again after a pause, however often that happens. The other nodes go on meanwhile.
    pub async fn restart_if_dead(&mut self, has_served: bool) -> anyhow::Result<()> {
        if let Some(restart_at) = self.restart_at {
            if Instant::now() >= restart_at && self.stop.is_none() {
                let (child, log_printer) = self.launcher.start(&self.member.name())?;
                (self.child, self.log_printer, self.began, self.restart_at) =
                    (child, Some(log_printer), Instant::now(), None);
            }
            return Ok(());
        }
        let Some(status) = self.child.try_wait().context("cannot ask after a node")? else { return Ok(()) };
        self.finish_log().await;
        if self.began.elapsed() > STABLE_AFTER {
            self.deaths = 0;
        }
        // A node that is killed from outside is not at fault, so only other deaths count.
        self.deaths += u32::from(status.signal().is_none());
        self.restart_at = Some(Instant::now() + RESTART_PAUSES.pause_after(self.deaths));
        let name = self.member.name();
        if has_served || self.deaths == 0 {
            mention!("{name} died with {status}; starting it again");
        } else if self.deaths == 1 {
            aside(&format!("{}; trying again", self.why_it_ended(has_served)));
        }
        Ok(())
    }

    /// Whether the node would most likely die of the same cause again.
    pub fn is_failing(&self, has_served: bool) -> bool {
        self.restart_at.is_some() && self.deaths >= if has_served { DEATHS_MAX } else { 1 }
    }

    pub fn why_it_ended(&self, has_served: bool) -> String {
        let name = self.member.name();
        if has_served {
            return format!("{name} died {} times in a row; what it said is above", self.deaths);
        }
        let folder = self.launcher.config.parent().unwrap_or(Path::new("")).display();
        format!(
            "{name} cannot start; what it said is above. Should its data be lost, delete {folder}: it is copied to by the other nodes, \
             if there are any"
        )
    }
}
