//! The ends of the commands of users that `lock`, `worker` and `target register` run. `quorate_job` looks after them.

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;

use anyhow::Context;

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
    let (program, arguments) = run.split_first().context("there is no command")?;
    let Err(why) = quorate_job::run_tied(program, arguments);
    Err(why).with_context(|| format!("cannot run {}", program.to_string_lossy()))
}
