//! The demo's fleet of JLB: that of `quorate dev --jlb`, with the demo's cluster in place of its own.

use std::fs::Permissions;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use anyhow::{Context, bail};
use quorate_client::Client;
use quorate_fleet_catalog::stored::FLEET_KEY;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::time::timeout;

use super::Demo;
use crate::launcher::print_log;
use crate::tunnel;

/// How long the cluster may take to forget the fleet when the demo ends.
const FORGET_WITHIN: Duration = Duration::from_secs(1);

/// Starts the fleet, and returns a sentence about it.
///
/// # Errors
/// When this machine does not give the user a network of its own. The error says what is missing.
pub async fn start(demo: &Demo, client: &Client) -> anyhow::Result<String> {
    client.delete(FLEET_KEY).await?; // the machines of an earlier run have ended
    let folder = tempfile::Builder::new().permissions(Permissions::from_mode(0o700)).tempdir()?;
    for (at, node) in (0..).zip(demo.cluster.endpoints()) {
        demo.spawn(tunnel::to_node(folder.path(), at, node.clone())?);
    }
    let mut command = demo.program.command(&["dev", "--jlb", "--tunnel"]);
    command.arg(folder.path()).stdin(OwnedFd::from(demo.gate.try_clone()?));
    let mut child = command.spawn().context("cannot start the fleet")?;
    let mut printed = BufReader::new(child.stdout.take().expect("it is piped")).lines();
    let Some(sentence) = printed.next_line().await? else {
        let ended = child.wait_with_output().await?;
        client.delete(FLEET_KEY).await?;
        bail!("{}", last_words(&String::from_utf8_lossy(&ended.stderr)));
    };
    tokio::spawn(print_log(child.stderr.take().expect("it is piped"), "jlb".to_owned(), Default::default()));
    demo.processes.borrow_mut().push(child);
    demo.tunnel.replace(Some(folder));
    Ok(sentence)
}

/// Deletes the fleet from the cluster, whose nodes would look for its machines in the real network if they ran without the demo.
pub async fn forget(demo: &Demo) {
    if demo.tunnel.take().is_some() {
        let client = Client::new(demo.cluster.endpoints());
        let _ = timeout(FORGET_WITHIN, client.delete(FLEET_KEY)).await; // else the next start does it
    }
}

/// The error with which `quorate` has ended, without the log before it.
fn last_words(log: &str) -> &str {
    log.rsplit("quorate: ").next().unwrap_or(log).trim()
}
