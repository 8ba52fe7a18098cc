//! Restarts a node within its process: the program is executed again, and opens the node's folder as after a crash. The process stays the
//! same, so its supervisor need not notice. A node restarts like this when its disk became full while it ran, and when it has set damaged
//! files aside.
//!
//! A node whose disk is broken ends instead and says why, and so does any other node that cannot open its folder: then somebody has to
//! look.
//!
//! Rejected: opening the folder again within the running program. Everything that is left of the old node would have to be gone without
//! fail, and only a program that has just begun guarantees that.

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;

use anyhow::Context;

use crate::interrupted;

/// The shortest time between two starts.
const RESTART_INTERVAL: Duration = Duration::from_secs(5);

/// Executes the program again, with these arguments. `served` is how long this run has lasted.
///
/// # Errors
/// When the program's file does not exist any more.
pub(crate) async fn restart(failure: &anyhow::Error, served: Duration, arguments: &[OsString]) -> anyhow::Result<()> {
    tracing::warn!("{failure:#}. This node begins anew");
    tokio::select! {
        () = tokio::time::sleep(RESTART_INTERVAL.saturating_sub(served)) => {}
        () = interrupted() => return Ok(()),
    }
    let program = std::env::current_exe().context("cannot find the program itself")?;
    quorate_logging::flush();
    let error = Command::new(&program).args(arguments).exec();
    Err(error).with_context(|| format!("cannot start {} again", program.display()))
}
