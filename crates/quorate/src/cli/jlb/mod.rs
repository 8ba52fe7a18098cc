//! The commands of JLB: the four roles (`machine`), and `quorate jlb`, which looks at a fleet and changes it.

pub mod machine;
mod status;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use anyhow::{Context, ensure};
use quorate_datapath::default_address;
use quorate_datapath::stored::StoredFleet;
use quorate_fleet::FleetStore;

use crate::cli::shared::Remote;

/// Where programs are pinned, unless a flag says otherwise.
const PINS: &str = "/sys/fs/bpf";

/// What to do with a fleet.
#[derive(clap::Subcommand, Debug)]
#[command(after_help = "A fleet, with one command on each machine:
  quorate tracker                                  on two or three
  quorate ingress                                  where the routers send 203.0.113.1
  quorate host-agent --serve 203.0.113.1:80        beside each server

  quorate jlb status
  quorate jlb flow 198.51.100.7:51234
  quorate jlb drain 10.0.0.5

`quorate dev --jlb` starts a whole fleet on this machine.")]
pub enum JlbCommand {
    /// Show each machine with its flows, its traffic and what it has dropped.
    Status,
    /// Show where a client's flow is, who decided that, and when.
    Flow {
        /// The client, like 198.51.100.7:51234 or `[2001:db8::7]:51234`.
        #[arg(value_name = "CLIENT:PORT", value_parser = |text: &str| text.parse::<SocketAddr>().map_err(|_| "write an IP address and a port, like 198.51.100.7:51234"))]
        client: SocketAddr,
    },
    /// Give a host no new flows. Those that it has go on. It stays drained when it restarts.
    Drain {
        /// The host's address.
        host: Ipv4Addr,
    },
    /// Give a drained host new flows again.
    Undrain {
        /// The host's address.
        host: Ipv4Addr,
    },
    /// Remove a machine that has stopped, without waiting for the others to do it. A machine that runs joins again.
    Remove {
        /// Its address.
        machine: Ipv4Addr,
    },
    /// On a machine whose role has stopped: remove its programs, flows, routes and TUN device. Flows through it break.
    Clean {
        /// As the role had it.
        #[arg(long)]
        address: Option<Ipv4Addr>,
        /// As the role had it.
        #[arg(long, default_value = PINS)]
        pins: PathBuf,
    },
    /// Answer each request on port 80 with a greeting, for `quorate dev --jlb`.
    #[command(hide = true)]
    Greet {
        /// The name in the greeting.
        name: String,
    },
}

/// Runs `quorate jlb`.
///
/// # Errors
/// When the cluster does not answer, or has no such machine.
pub async fn jlb(remote: &Remote, command: JlbCommand) -> anyhow::Result<()> {
    match command {
        JlbCommand::Status => status::status(remote, &read(remote).await?).await,
        JlbCommand::Flow { client } => status::flow(remote, &read(remote).await?, client).await,
        JlbCommand::Drain { host } => {
            let said = format!("{host} gets no new flows; it is idle when `quorate jlb status` shows 0 flows");
            let drain = |fleet: &mut StoredFleet| {
                let machine = fleet.machines.get(&host).with_context(|| no_machine(host))?;
                let advice = "To take an ingress out, withdraw its route; other roles can just stop";
                ensure!(!machine.services.is_empty(), "{host} is no host. {advice}");
                fleet.draining.insert(host);
                Ok(())
            };
            change(remote, &said, drain).await
        }
        JlbCommand::Undrain { host } => {
            let undrain = |fleet: &mut StoredFleet| {
                ensure!(fleet.draining.remove(&host) || fleet.machines.contains_key(&host), no_machine(host));
                Ok(())
            };
            change(remote, &format!("{host} gets new flows"), undrain).await
        }
        JlbCommand::Remove { machine } => {
            let remove = |fleet: &mut StoredFleet| {
                let was_draining = fleet.draining.remove(&machine);
                ensure!(fleet.machines.remove(&machine).is_some() || was_draining, no_machine(machine));
                Ok(())
            };
            let said =
                format!("removed {machine}. If it still runs, it joins again, and a host is then no longer drained");
            change(remote, &said, remove).await
        }
        JlbCommand::Clean { address, pins } => {
            let address = address.map_or_else(default_address, Ok)?;
            quorate_datapath::clean(address, &pins)?;
            let done = "has no programs, flows or routes of JLB now; forwarding and rp_filter stay as they are";
            remote.output.say(&serde_json::json!({ "cleaned": address }), format!("{address} {done}"))
        }
        JlbCommand::Greet { name } => crate::cli::run::dev::greet(&name).await,
    }
}

async fn read(remote: &Remote) -> anyhow::Result<StoredFleet> {
    let fleet = FleetStore::new(&remote.cluster()).read().await?;
    fleet.context("this cluster has no JLB yet: `quorate jlb --help` shows how to start one")
}

async fn change(
    remote: &Remote,
    said: &str,
    change: impl Fn(&mut StoredFleet) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let fleet = FleetStore::new(&remote.cluster()).change(&read(remote).await?, &change).await?;
    remote.output.say(&serde_json::json!({ "revision": fleet.revision }), said)
}

fn no_machine(address: Ipv4Addr) -> String {
    format!("the fleet has no machine {address}: `quorate jlb status` lists them")
}
