//! Runs the command of a user, for `lock`, `worker` and `target register`, so that nothing of it is left when somebody else takes over.
//!
//! A process that is killed can end nobody, and the kernel's signal at its death reaches only its own children. So a second process, the
//! *keeper*, stands between the *owner* and the command. Every orphan of the command becomes its child, and it ends last.
//!
//! | what ends | who ends the rest |
//! |-----------|-------------------|
//! | the command, in any way | the keeper: SIGTERM, and SIGKILL after ten seconds. It then ends as the command did |
//! | the owner, in any way | the keeper, with SIGKILL at once. It has a process group of its own, so a signal to the owner's group spares it |
//! | the keeper | the owner, with SIGKILL at once |
//!
//! Rejected: a process group, which a command leaves with `setsid`; and a cgroup or a namespace, which need rights that users may lack.

mod keeper;
mod signals;
mod tree;

use std::ffi::OsString;
use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, set_child_subreaper, waitpid};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::time::{sleep, timeout};

pub use keeper::{keep, run_tied};
pub use signals::StopSignals;

/// This program, also when an upgrade has replaced its file.
const PROGRAM: &str = "/proc/self/exe";
/// Tells a keeper to kill all.
const KILL_ALL: Signal = Signal::USR2;
/// How often to look whether processes have ended.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The keepers that this process has started and not waited for. Any other child is an orphan of a keeper that was killed.
static KEEPERS: Mutex<Vec<Pid>> = Mutex::new(Vec::new());
/// Except those that it had before its first job, as after `sidecar & exec quorate worker`.
static INHERITED: LazyLock<Vec<Pid>> = LazyLock::new(|| tree::children(getpid()));

/// The command that runs `words` under a keeper. This program must call [`keep`] for `keeper OWNER -- WORDS`, and [`run_tied`] for
/// `guarded -- WORDS`.
#[must_use]
pub fn command(words: &[OsString]) -> Command {
    let mut command = Command::new(PROGRAM);
    command.arg("keeper").arg(std::process::id().to_string()).arg("--").args(words);
    command
}

/// A command with all that it starts. If it is dropped, these are killed.
pub struct Job {
    keeper: Child,
    id: Pid,
}

impl Job {
    /// Starts what [`command`] has made. The thread that calls this must last as long as the job, and the process start no other children.
    ///
    /// # Errors
    /// When the keeper cannot be started.
    pub fn start(command: &mut Command) -> io::Result<Self> {
        LazyLock::force(&INHERITED);
        set_child_subreaper(Some(getpid()))?;
        let mut keepers = keepers();
        let keeper = command.spawn()?;
        let id = keeper.id().and_then(|id| Pid::from_raw(id.cast_signed())).expect("nobody has waited for it");
        keepers.push(id);
        Ok(Self { keeper, id })
    }

    /// Takes its three pipes, if it has them.
    pub fn pipes(&mut self) -> Option<(ChildStdin, ChildStdout, ChildStderr)> {
        Some((self.keeper.stdin.take()?, self.keeper.stdout.take()?, self.keeper.stderr.take()?))
    }

    /// Waits until all its processes have ended, and returns how the command did.
    ///
    /// # Errors
    /// When the kernel does not tell.
    pub async fn wait(&mut self) -> io::Result<ExitStatus> {
        let status = self.keeper.wait().await?;
        keepers().retain(|id| *id != self.id);
        while status.signal().is_some() && kill_orphans() {
            sleep(POLL_INTERVAL).await;
        }
        Ok(status)
    }

    /// Tells all its processes to end, and kills those that have not within `grace`. Then does as [`Job::wait`].
    ///
    /// # Errors
    /// As for [`Job::wait`].
    pub async fn stop(&mut self, grace: Duration) -> io::Result<ExitStatus> {
        self.tell(Signal::TERM);
        if let Ok(ended) = timeout(grace, self.wait()).await {
            return ended;
        }
        self.tell(KILL_ALL);
        self.wait().await
    }

    fn tell(&self, signal: Signal) {
        if self.keeper.id().is_some() {
            // It may have ended a moment ago, or somebody may have stopped it.
            let _ = kill_process(self.id, signal).and_then(|()| kill_process(self.id, Signal::CONT));
        }
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        self.tell(KILL_ALL);
    }
}

/// Returns whether there were any.
fn kill_orphans() -> bool {
    let keepers = keepers();
    let orphans: Vec<_> =
        tree::children(getpid()).into_iter().filter(|id| !keepers.contains(id) && !INHERITED.contains(id)).collect();
    for orphan in &orphans {
        tree::signal_below(*orphan, Signal::KILL);
        let _ = kill_process(*orphan, Signal::KILL); // the next round sees what is left
        let _ = waitpid(Some(*orphan), WaitOptions::NOHANG);
    }
    !orphans.is_empty()
}

fn keepers() -> MutexGuard<'static, Vec<Pid>> {
    KEEPERS.lock().unwrap_or_else(PoisonError::into_inner)
}
