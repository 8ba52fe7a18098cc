//! Applies a machine's setup again whenever the kernel tells of a change that may concern it. Network managers remove the rules and routes
//! that they do not know, and cards come and go.

use std::time::Duration;

use rustix::net::{SocketFlags, netlink::SocketAddrNetlink};
use tokio::net::unix::pipe::Receiver;
use tokio::sync::{mpsc, watch};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::{Devices, Setup};
use crate::machine::Command;
use crate::netlink;

/// Links; and addresses, routes and rules of both families.
const GROUPS: u32 = 0x1 | 0x10 | 0x40 | 0x80 | 0x100 | 0x400 | 1 << 18;
const ROUTES: [u16; 2] = [24, 25];
/// What the header of a route has in the place of a table above 255.
const LARGE_TABLE: u8 = 252;
/// The least time between two repairs of the same setup.
const PAUSE: Duration = Duration::from_millis(300);
/// The most. The kernel's switches and nftables change without a word.
const UNTOLD_FOR: Duration = Duration::from_secs(10);

/// Repairs for ever, and tells the machine what it has found.
pub(crate) async fn repair(mut setups: watch::Receiver<Setup>, commands: mpsc::Sender<Command>) -> Option<()> {
    let changes = subscribe().inspect_err(|error| tracing::warn!("cannot follow the routes: {error}")).ok();
    loop {
        let next = async {
            sleep(PAUSE).await;
            timeout(UNTOLD_FOR, next_change(changes.as_ref())).await
        };
        let is_own_change = tokio::select! {
            changed = setups.changed() => changed.is_ok(),
            _ = next => false,
        };
        let setup = setups.borrow_and_update().clone();
        let repair = move || Devices::of(setup.address, &setup.named).map(|devices| (setup.apply(&devices), devices));
        let repaired = spawn_blocking(repair).await.ok()?;
        if let Some((applied, _)) = repaired.as_ref().ok().filter(|(it, _)| !it.added.is_empty() && !is_own_change) {
            tracing::warn!("the network has changed, so this was set up: ip {}", applied.added.join("; ip "));
        }
        commands.send(Command::Repaired(Box::new(repaired))).await.ok()?;
    }
}

fn subscribe() -> std::io::Result<Receiver> {
    let socket = netlink::open(None, SocketFlags::NONBLOCK)?;
    rustix::net::bind(&socket, &SocketAddrNetlink::new(0, GROUPS))?;
    Receiver::from_owned_fd_unchecked(socket) // tokio waits for any descriptor that it is told is a pipe
}

/// A machine that runs BGP hears of other routes all the time.
async fn next_change(changes: Option<&Receiver>) {
    let Some(changes) = changes else { return std::future::pending().await };
    let is_ours = |(kind, body): (u16, &[u8])| {
        !ROUTES.contains(&kind) || matches!(body, [_, 0, ..] | [_, _, _, _, LARGE_TABLE, ..])
    };
    let (mut buffer, mut has_changed) = (vec![0; 32 << 10], false);
    while !has_changed && changes.readable().await.is_ok() {
        loop {
            match changes.try_read(&mut buffer) {
                Ok(length) => has_changed |= netlink::messages(&buffer[..length]).any(is_ours),
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => break,
                Err(_) => return, // messages were lost
            }
            tokio::task::coop::consume_budget().await;
        }
    }
}
