//! A health check that is a program of the operator's. `server/sockets` decides which ones may run.

use std::io;
use std::path::Path;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::Command;

use crate::backend::{Endpoint, LiveTarget};
use crate::transport::Dialer;

/// Kills a check that is given up, with all that it has started.
struct Group(Option<Pid>);

/// Runs the program for a target, or for another port of its machine.
pub(super) async fn run(program: &Path, dialer: &Dialer, target: &LiveTarget, port: Option<u16>) -> io::Result<()> {
    let (host, port) = if let Endpoint::Unix(path) = &target.endpoint {
        (path.display().to_string(), port.unwrap_or(0))
    } else {
        let address = dialer.resolve(target).await?[0];
        (address.ip().to_string(), port.unwrap_or(address.port()))
    };
    let mut command = Command::new(program);
    // The proxy's own variables may have its password for the cluster.
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command.envs(["QUORATE_TARGET_HOST", "HAPROXY_SERVER_ADDR"].map(|name| (name, &host)));
    command.envs(["QUORATE_TARGET_PORT", "HAPROXY_SERVER_PORT"].map(|name| (name, port.to_string())));
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
    let name = program.display();
    let mut child = command.spawn().map_err(|error| io::Error::other(format!("cannot run {name}: {error}")))?;
    let mut group = Group(child.id().and_then(|id| Pid::from_raw(id.cast_signed())));
    let status = child.wait().await?;
    group.0 = None; // its number may be another process's now
    if status.success() { Ok(()) } else { Err(io::Error::other(format!("{name} ends with {status}"))) }
}

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(leader) = self.0 {
            let _ = kill_process_group(leader, Signal::KILL); // it may just have ended
        }
    }
}
