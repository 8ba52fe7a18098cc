//! The commands of JLB: the four roles (`machine`), and `quorate jlb`, which looks at a fleet and changes it.

pub mod machine;
mod requests;
mod secret;
mod status;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use quorate_command_line::Remote;
use quorate_datapath::default_address;
use quorate_fleet_catalog::change::{self, Change};
use quorate_fleet_catalog::stored::HostSettings;
use quorate_runtime::clock;
use quorate_timing::duration;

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
  quorate jlb drain 10.0.0.5 --deadline 10m
  quorate jlb set 10.0.0.5 --weight 50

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
        /// After this time the host resets its connections, and its UDP flows start over at other hosts [default: never].
        #[arg(long, value_parser = duration::parse)]
        deadline: Option<Duration>,
    },
    /// Change a host's weight, limit or services while it runs. This overrules its flags, also after a restart.
    #[command(group(clap::ArgGroup::new("what").required(true).multiple(true)))]
    Set {
        /// The host's address.
        host: Ipv4Addr,
        /// Its share of new flows; a usual host has 100.
        #[arg(long, group = "what", value_parser = change::weight)]
        weight: Option<u32>,
        /// A number of flows, or none.
        #[arg(long, group = "what", value_name = "FLOWS", value_parser = change::limit)]
        limit: Option<u32>,
        /// All that it serves from now on; may be repeated. A service that no other host has ends, with its flows.
        #[arg(long, group = "what", value_name = "ADDRESS:PORT", value_parser = |text: &str| change::services(text).map(|_| text.to_owned()))]
        serve: Vec<String>,
        /// Go by the host's flags again.
        #[arg(long, group = "what", conflicts_with_all = ["weight", "limit", "serve"])]
        reset: bool,
    },
    /// Give the fleet a new secret, without dropping a packet. If it is interrupted, run it again.
    RotateSecret,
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
    /// Hold the routes that an ingress announces, for as long as it writes to standard input.
    #[command(hide = true)]
    HoldRoutes,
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
        JlbCommand::Status => status::status(remote, &requests::status(remote).await?),
        JlbCommand::Flow { client } => status::flow(remote, &requests::way(remote, client).await?),
        JlbCommand::Drain { host, deadline } => {
            let deadline_ms = deadline.map(|within| clock::wall_ms().saturating_add(within.as_millis() as u64));
            let changed = requests::change(remote, Change::Drain { deadline_ms }, host).await?;
            let end = match deadline {
                Some(within) => format!(", and ends those that it still has in {}", duration::format(within)),
                None => "; it is idle when `quorate jlb status` shows 0 flows".to_owned(),
            };
            remote.output.say(&changed, format!("{host} gets no new flows{end}"))
        }
        JlbCommand::Set { host, reset: true, .. } => {
            let changed = requests::change(remote, Change::Reset, host).await?;
            remote.output.say(&changed, format!("{host} goes by its flags"))
        }
        JlbCommand::Set { host, weight, limit, serve, .. } => {
            let services = (!serve.is_empty()).then(|| change::services(&serve.join(","))).transpose();
            let settings = HostSettings { weight, limit, services: services.map_err(anyhow::Error::msg)? };
            let changed = requests::change(remote, Change::Set(settings), host).await?;
            remote
                .output
                .say(&changed, format!("{host} goes by these settings, until `quorate jlb set {host} --reset`"))
        }
        JlbCommand::RotateSecret => secret::rotate(remote).await,
        JlbCommand::HoldRoutes => quorate_datapath::hold_routes().await,
        JlbCommand::Undrain { host } => {
            let changed = requests::change(remote, Change::Undrain, host).await?;
            remote.output.say(&changed, format!("{host} gets new flows"))
        }
        JlbCommand::Remove { machine } => {
            let changed = requests::change(remote, Change::Remove, machine).await?;
            let said =
                format!("removed {machine}. If it still runs, it joins again, and a host is then no longer drained");
            remote.output.say(&changed, said)
        }
        JlbCommand::Clean { address, pins } => {
            let address = address.map_or_else(default_address, Ok)?;
            quorate_datapath::clean(address, &pins)?;
            let done = "has no programs, flows or routes of JLB now; the kernel's settings stay as they are";
            remote.output.say(&serde_json::json!({ "cleaned": address }), format!("{address} {done}"))
        }
        JlbCommand::Greet { name } => quorate_dev::greet(&name).await,
    }
}
