//! The keeper's own process. SIGTERM tells it to pass that signal on to all, and [`KILL_ALL`] to kill them.

use std::convert::Infallible;
use std::ffi::OsString;
use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use rustix::process::{
    DumpableBehavior, Pid, Signal, WaitOptions, WaitStatus, getpid, getppid, set_child_subreaper,
    set_dumpable_behavior, set_parent_process_death_signal, setpgid, wait,
};
use signal_hook::iterator::Signals;

use crate::{KILL_ALL, PROGRAM, tree};

/// How long the processes that a command leaves behind may take to end.
const LEFTOVER_GRACE: Duration = Duration::from_secs(10);

/// Runs a command for the process `owner`, and ends this process as the command has ended, after all that it has started.
///
/// # Errors
/// When the owner is gone, or the command cannot be started.
pub fn keep(owner: i32, words: &[OsString]) -> io::Result<Infallible> {
    let mut signals = Signals::new([Signal::CHILD, Signal::TERM, KILL_ALL].map(Signal::as_raw))?;
    set_child_subreaper(Some(getpid()))?;
    set_parent_process_death_signal(Some(KILL_ALL))?;
    if getppid() != Pid::from_raw(owner) {
        return Err(io::Error::other("the process that wanted the command has ended"));
    }
    let command = Command::new(PROGRAM).arg("guarded").arg("--").args(words).spawn()?;
    let command = Pid::from_child(&command);
    // The command stays in the owner's group, which may have the terminal.
    let _ = setpgid(None, None); // the leader of a group has one already
    let (mut ended, mut is_told, mut is_killing) = (None::<(WaitStatus, Instant)>, false, false);
    let (sender, arrivals) = mpsc::channel();
    std::thread::Builder::new().spawn(move || signals.forever().try_for_each(|signal| sender.send(signal)))?;
    loop {
        // A child that is born while the others are killed is found when its parent's death is told.
        let arrived = match ended.filter(|_| !is_killing) {
            Some((_, at)) => arrivals.recv_timeout(LEFTOVER_GRACE.saturating_sub(at.elapsed())).ok(),
            None => arrivals.recv().ok(),
        };
        is_killing |= arrived == Some(KILL_ALL.as_raw());
        let has_children = reap(|id, status| ended = ended.or((id == command).then(|| (status, Instant::now()))));
        match ended {
            Some((status, _)) if !has_children => end_like(status),
            Some((_, at)) => is_killing |= at.elapsed() >= LEFTOVER_GRACE,
            None => {}
        }
        let is_wanted = arrived == Some(Signal::TERM.as_raw());
        if is_killing {
            tree::signal_below(getpid(), Signal::KILL);
        } else if (is_wanted || ended.is_some()) && !std::mem::replace(&mut is_told, true) {
            tree::signal_below(getpid(), Signal::TERM);
            if !is_wanted {
                // Nobody may be reading.
                let _ = writeln!(
                    io::stderr(),
                    "quorate: the command has ended, so the processes that it has left are ended too"
                );
            }
        }
    }
}

/// Executes a command in place of this program, and has it killed when the process that started it dies.
///
/// # Errors
/// When the command cannot be executed.
pub fn run_tied(program: &OsString, arguments: &[OsString]) -> io::Result<Infallible> {
    set_parent_process_death_signal(Some(Signal::KILL))?;
    Err(Command::new(program).args(arguments).exec())
}

/// Collects the children that have ended. Returns whether others are left.
fn reap(mut on_ended: impl FnMut(Pid, WaitStatus)) -> bool {
    loop {
        match wait(WaitOptions::NOHANG) {
            Ok(Some((id, status))) => on_ended(id, status),
            Ok(None) => return true,
            Err(_) => return false,
        }
    }
}

fn end_like(status: WaitStatus) -> ! {
    let Some(signal) = status.terminating_signal() else { std::process::exit(status.exit_status().unwrap_or(1)) };
    let _ = set_dumpable_behavior(DumpableBehavior::NotDumpable); // or there is a core file too many
    let _ = signal_hook::low_level::emulate_default_handler(signal); // it does not know every signal
    std::process::exit(128 + signal)
}
