//! The commands of users that `lock`, `worker` and `target register` run. They never outlive the process that started them.

use std::ffi::OsString;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::ExitStatus;

use anyhow::Context;
use rustix::process::{Signal, set_parent_process_death_signal};
use tokio::process::Command;

/// A command that ends when this process does.
pub fn guarded_command(run: &[OsString]) -> Command {
    let mut command = Command::new("/proc/self/exe"); // this works also when an upgrade has replaced the program's file
    command.arg("guarded").arg("--").args(run);
    command
}

/// Ends with the status of the command.
pub fn end_like(status: ExitStatus) -> anyhow::Result<()> {
    quorate_logging::flush();
    match (status.code(), status.signal()) {
        (Some(0), _) => Ok(()),
        (Some(code), _) => std::process::exit(code),
        (None, signal) => std::process::exit(128 + signal.unwrap_or_default()), // as shells do
    }
}

/// Executes a command in place of this program, and has it killed when the process that started it dies.
pub fn guarded(run: &[OsString]) -> anyhow::Result<()> {
    set_parent_process_death_signal(Some(Signal::KILL)).context("cannot ask to die with the parent")?;
    let (program, args) = run.split_first().context("there is no command")?;
    let why = std::process::Command::new(program).args(args).exec();
    Err(why).with_context(|| format!("cannot run {}", program.to_string_lossy()))
}
