//! The routes that BIRD or FRR announce: one for each address that the ingress can serve, in the main table, on the device `quorate-up`.
//! No packet takes them, since a rule leads to the TUN device first.
//!
//! The kernel removes that device with its routes when its descriptor is closed. A child process holds the descriptor, and ends when the
//! thread for packets has ended or has been silent for a second. So the routes go with `kill -9`, and also when the process hangs.
//!
//! Rejected: a BGP speaker of our own, which would also need BFD.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::process::Stdio;
use std::time::Duration;

use anyhow::Context;
use tappers::{Interface, Tun};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::pipe::Receiver;
use tokio::process::{Child, Command};
use tokio::sync::{mpsc, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use super::{batch, family, ip, query};
use crate::machine;

const DEVICE: &str = "quorate-up";
/// The words after which this program calls [`hold_routes`].
const HOLD: [&str; 2] = ["jlb", "hold-routes"];
/// How often the child hears of its parent, and after how long without that it ends.
const BEAT: Duration = Duration::from_millis(100);
const SILENCE_MAX: Duration = Duration::from_secs(1);
/// How often the routes are compared with the kernel's.
const COMPARED_EVERY: Duration = Duration::from_secs(3);

/// What the child does.
///
/// # Errors
/// When the device cannot be made.
pub async fn hold_routes() -> anyhow::Result<()> {
    let _device =
        Tun::new_named(Interface::new(DEVICE)?).with_context(|| format!("cannot make the device {DEVICE}"))?;
    let _ = ip(&format!("link set dev {DEVICE} addrgenmode none")); // fails where the kernel has no IPv6
    ip(&format!("link set dev {DEVICE} multicast off up"))?;
    let mut beats = Receiver::from_owned_fd(rustix::io::dup(std::io::stdin())?)?;
    rustix::io::write(std::io::stdout(), b"\n")?;
    while let Ok(Ok(1..)) = timeout(SILENCE_MAX, beats.read(&mut [0; 64])).await {}
    Ok(())
}

/// Keeps routes for the `wanted` addresses, and tells the machine which exist.
pub(crate) async fn announce(mut wanted: watch::Receiver<BTreeSet<IpAddr>>, commands: mpsc::Sender<machine::Command>) {
    loop {
        let Err(error) = hold(&mut wanted, &commands).await;
        let _ = commands.send(machine::Command::Announced(Err(format!("has no routes to announce: {error:#}")))).await;
        sleep(SILENCE_MAX).await;
    }
}

async fn hold(
    wanted: &mut watch::Receiver<BTreeSet<IpAddr>>,
    commands: &mpsc::Sender<machine::Command>,
) -> anyhow::Result<std::convert::Infallible> {
    let mut command = Command::new("/proc/self/exe");
    command.arg0("quorate").args(HOLD).stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0).kill_on_drop(true);
    let mut child = command.spawn().context("cannot start the process that holds them")?;
    child.stdout.take().expect("it is piped").read_u8().await.context("the process that holds them has failed")?;
    let follow = async {
        let (mut present, mut compared_at) = (BTreeSet::new(), Instant::now());
        loop {
            let (next, is_due) = (wanted.borrow_and_update().clone(), compared_at.elapsed() >= COMPARED_EVERY);
            if is_due {
                (present, compared_at) = (spawn_blocking(routes).await??, Instant::now());
            }
            present = spawn_blocking(move || change(&present, &next).map(|()| next)).await??;
            commands.send(machine::Command::Announced(Ok(present.clone()))).await.ok();
            let _ = timeout(COMPARED_EVERY, wanted.changed()).await;
        }
    };
    tokio::select! {
        failed = follow => failed,
        () = beat(&mut child) => anyhow::bail!("the process that holds them has ended, as it does when this one hangs"),
    }
}

async fn beat(child: &mut Child) {
    let mut beats = child.stdin.take().expect("it is piped");
    while beats.write_all(b".").await.is_ok() {
        sleep(BEAT).await;
    }
}

fn routes() -> anyhow::Result<BTreeSet<IpAddr>> {
    let four = query(&format!("-4 route show dev {DEVICE}"))?;
    let six = query(&format!("-6 route show dev {DEVICE}")).unwrap_or_default();
    Ok(four.iter().chain(&six).filter_map(|route| route["dst"].as_str()?.parse().ok()).collect())
}

fn change(present: &BTreeSet<IpAddr>, wanted: &BTreeSet<IpAddr>) -> anyhow::Result<()> {
    for name in ["-4", "-6"] {
        let commands = |verb, these: BTreeSet<IpAddr>| -> Vec<String> {
            these
                .into_iter()
                .filter(|ip| family(*ip) == name)
                .map(|ip| format!("route {verb} {ip} dev {DEVICE}"))
                .collect()
        };
        batch(name, &[commands("flush", present - wanted), commands("replace", wanted - present)].concat())?;
    }
    Ok(())
}
