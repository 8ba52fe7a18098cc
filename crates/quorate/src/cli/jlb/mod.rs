//! The commands of JLB: the four roles (`machine`), and `quorate jlb`, which looks at a fleet and changes it.

mod file;
mod listed;
pub mod machine;
mod requests;
mod secret;
mod status;

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::bail;
use quorate_client::endpoint::endpoints;
use quorate_command_line::Remote;
use quorate_command_line::log::LogArgs;
use quorate_datapath::default_address;
use quorate_fleet::FleetFile;
use quorate_fleet_catalog::change::{self, Change};
use quorate_fleet_catalog::stored::HostSettings;
use quorate_runtime::clock;
use quorate_timing::duration;

use self::machine::CommonArgs;
use self::requests::Authority;

/// Where programs are pinned, unless a flag says otherwise.
const PINS: &str = "/sys/fs/bpf";

/// The file of a fleet, unless a flag says otherwise.
const FILE: &str = "/etc/quorate/jlb.toml";

/// The flags of `quorate jlb`.
#[derive(clap::Args, Debug)]
#[command(after_help = "Two machines and a switch:
  quorate jlb init --machines 10.0.0.11,10.0.0.12 --serve 10.0.0.100:80
  quorate jlb run                                  on each, with a copy of the file

A larger fleet with a cluster, with one command on each machine:
  quorate tracker                                  on two or three
  quorate ingress                                  where the routers send 203.0.113.1
  quorate host-agent --serve 203.0.113.1:80        beside each server

  quorate jlb status
  quorate jlb flow 198.51.100.7:51234
  quorate jlb drain 10.0.0.5 --deadline 10m
  quorate jlb set 10.0.0.5 --weight 50

`quorate dev --jlb` starts a whole fleet on this machine.")]
pub struct JlbArgs {
    /// The fleet's file. Commands that find none, or are given --endpoints, ask a cluster [default: /etc/quorate/jlb.toml].
    #[arg(long, global = true, env = "QUORATE_JLB_FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    pub remote: Remote,
    #[command(subcommand)]
    pub verb: JlbCommand,
}

/// What to do with a fleet.
#[derive(clap::Subcommand, Debug)]
pub enum JlbCommand {
    /// Write the file of a new fleet, with a secret of its own.
    #[command(after_help = "Example:
  quorate jlb init --machines 10.0.0.11,10.0.0.12 --serve 10.0.0.100:80,10.0.0.100:443")]
    Init {
        /// The addresses of its machines.
        #[arg(long, required = true, value_name = "ADDRESS", value_delimiter = ',')]
        machines: Vec<IpAddr>,
        /// Where clients reach the servers, like 10.0.0.100:80. A free address of the machines' own network needs no router.
        #[arg(long, required = true, value_name = "ADDRESS:PORT", value_delimiter = ',')]
        serve: Vec<String>,
    },
    /// Run this machine of the fleet's file, as an ingress, a tracker and a host.
    #[command(after_help = "Examples:
  quorate jlb run
  quorate jlb run --file fleet.toml --metrics 10.0.0.11:6081

It follows changes of the file. SIGTERM hands its addresses to another machine and drains it. SIGQUIT does not drain it, for an upgrade.")]
    Run {
        #[command(flatten)]
        args: Box<CommonArgs>,
        #[command(flatten)]
        log: LogArgs,
    },
    /// Check the fleet's file, without running it.
    Check,
    /// Replace the services that the cluster has by those of the fleet's file.
    Apply,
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
        host: IpAddr,
        /// After this time the host resets its connections, and its UDP flows start over at other hosts [default: never].
        #[arg(long, value_parser = duration::parse)]
        deadline: Option<Duration>,
    },
    /// Change a host's weight, limit or services while it runs. This overrules its flags, also after a restart.
    #[command(group(clap::ArgGroup::new("what").required(true).multiple(true)))]
    Set {
        /// The host's address.
        host: IpAddr,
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
        host: IpAddr,
    },
    /// Remove a machine that has stopped, without waiting for the others to do it. A machine that runs joins again.
    Remove {
        /// Its address.
        machine: IpAddr,
    },
    /// On a machine whose role has stopped: remove its programs, flows, routes and TUN device. Flows through it break.
    Clean {
        /// As the role had it.
        #[arg(long)]
        address: Option<IpAddr>,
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
pub async fn jlb(JlbArgs { file: named, mut remote, verb }: JlbArgs) -> anyhow::Result<()> {
    let path = named.clone().unwrap_or_else(|| FILE.into());
    let file = match verb {
        JlbCommand::Init { machines, serve } => return file::init(&remote, &path, &machines, &serve),
        JlbCommand::Run { args, .. } => return machine::run(&remote, path, &args).await,
        JlbCommand::HoldRoutes => return quorate_datapath::hold_routes().await,
        JlbCommand::Greet { name } => return quorate_dev::greet(&name).await,
        JlbCommand::Check => return file::check(&remote, &path),
        JlbCommand::Apply => Some(FleetFile::read(&path)?),
        _ if named.is_some() || (!remote.endpoints.is_named && path.exists()) => Some(FleetFile::read(&path)?),
        _ => None,
    };
    if let Some(file) = file.as_ref().filter(|file| !file.cluster.is_empty() && !remote.endpoints.is_named) {
        remote.endpoints = remote.endpoints.others(endpoints(&file.cluster));
    }
    command(&remote, verb, &path, file.as_ref()).await
}

async fn command(remote: &Remote, command: JlbCommand, path: &Path, file: Option<&FleetFile>) -> anyhow::Result<()> {
    let listed = match file {
        Some(file) if file.cluster.is_empty() || listed::has_yet_to_move(file).await => Some(file),
        _ => None,
    };
    let authority = listed.map_or(Authority::Cluster(remote), Authority::Machines);
    match command {
        JlbCommand::Apply if listed.is_some() && !remote.endpoints.is_named => {
            bail!(
                "the fleet of {} is in no cluster: copy the file to each machine, which follows it at once",
                path.display()
            )
        }
        JlbCommand::Apply => file::apply(remote, file.expect("this command reads it")).await,
        JlbCommand::RotateSecret if listed.is_some() => {
            bail!(
                "the secret is in the file: add the new one as `other_secret` on all machines, swap the two, and remove the old one"
            )
        }
        JlbCommand::Status => {
            let mut status = authority.status().await?;
            if let Some(file) = file.filter(|file| listed.is_none() && !file.services.is_empty())
                && requests::read(remote).await?.services != file.services
            {
                let problem =
                    "has other services than the cluster, whose own count: `quorate jlb apply` writes them there";
                status.problems.push(format!("{} {problem}", path.display()));
            }
            status::status(remote, &status)
        }
        JlbCommand::Flow { client } => status::flow(remote, &authority.way(client).await?),
        JlbCommand::Drain { host, deadline } => {
            let deadline_ms = deadline.map(|within| clock::wall_ms().saturating_add(within.as_millis() as u64));
            let changed = authority.change(Change::Drain { deadline_ms }, host).await?;
            let end = match deadline {
                Some(within) => format!(", and ends those that it still has in {}", duration::format(within)),
                None => "; it is idle when `quorate jlb status` shows 0 flows for its host agent".to_owned(),
            };
            remote.output.say(&changed, format!("{host} gets no new flows{end}"))
        }
        JlbCommand::Set { host, reset: true, .. } => {
            let changed = authority.change(Change::Reset, host).await?;
            remote.output.say(&changed, format!("{host} goes by its flags"))
        }
        JlbCommand::Set { host, weight, limit, serve, .. } => {
            let services = (!serve.is_empty()).then(|| change::services(&serve.join(","))).transpose();
            let settings = HostSettings { weight, limit, services: services.map_err(anyhow::Error::msg)? };
            let changed = authority.change(Change::Set(settings), host).await?;
            remote
                .output
                .say(&changed, format!("{host} goes by these settings, until `quorate jlb set {host} --reset`"))
        }
        JlbCommand::RotateSecret => secret::rotate(remote).await,
        JlbCommand::Undrain { host } => {
            let changed = authority.change(Change::Undrain, host).await?;
            remote.output.say(&changed, format!("{host} gets new flows"))
        }
        JlbCommand::Remove { machine } => {
            let changed = authority.change(Change::Remove, machine).await?;
            let said = match listed {
                Some(_) => {
                    format!("the others reset the connections of {machine} now. It stays listed while the file has it")
                }
                None => {
                    format!("removed {machine}. If it still runs, it joins again, and a host is then no longer drained")
                }
            };
            remote.output.say(&changed, said)
        }
        JlbCommand::Clean { address, pins } => {
            let listed = file.map(machine::listed_address).transpose()?.flatten();
            let address = address.or(listed).map_or_else(default_address, Ok)?;
            quorate_datapath::clean(address, &pins)?;
            let done = "has no programs, flows or routes of JLB now; the kernel's settings stay as they are";
            remote.output.say(&serde_json::json!({ "cleaned": address }), format!("{address} {done}"))
        }
        JlbCommand::Init { .. }
        | JlbCommand::Run { .. }
        | JlbCommand::Check
        | JlbCommand::HoldRoutes
        | JlbCommand::Greet { .. } => {
            unreachable!("`jlb` has run these")
        }
    }
}
