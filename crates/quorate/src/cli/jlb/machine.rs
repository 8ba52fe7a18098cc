//! `quorate ingress`, `tracker`, `host-agent`, `egress` and `jlb run`: the flags of a machine of a fleet. `quorate_fleet` runs it.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Parser, ValueEnum, value_parser};
use quorate_client::endpoint::endpoints;
use quorate_cluster_client::Cluster;
use quorate_command_line::{Remote, block_on};
use quorate_datapath::{Check, HostOptions, Path, Settings, default_address, own_addresses};
use quorate_fleet::{DaemonOptions, FileSource, FleetFile};
use quorate_fleet_catalog::stored::AFFINITIES;
use quorate_fleet_catalog::{address, change};
use quorate_protocols::gossip::Roles;
use quorate_protocols::jlb::{Affinity, Options, ServiceAddress, WEIGHT};
use quorate_timing::duration::{self, some_seconds};

use super::PINS;

/// What a machine does.
#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// Takes the packets of clients, and sends each to the host of its flow.
    Ingress,
    /// Knows the host of each flow, and finds one for a new flow.
    Tracker,
    /// Accepts flows for the servers on its machine.
    HostAgent,
    /// Sends the replies of hosts to clients.
    Egress,
}

impl Role {
    fn roles(self) -> Roles {
        match self {
            Self::Ingress => Roles::INGRESS,
            Self::Tracker => Roles::TRACKER,
            Self::HostAgent => Roles::HOST_AGENT,
            Self::Egress => Roles::EGRESS,
        }
    }
}

/// The flags of a role.
#[derive(clap::Args, Clone, Debug)]
#[command(after_help = "Examples:
  quorate tracker --endpoints 10.0.0.1:2379
  quorate ingress --also tracker,egress
  quorate host-agent --serve 203.0.113.1:80 --serve '[2001:db8::1]:443/udp' --limit 5000
  quorate host-agent --serve 203.0.113.1:80 --also ingress,tracker
  quorate host-agent --serve 203.0.113.1:80 --check http://127.0.0.1:80/health --weight 200
  quorate host-agent --serve 203.0.113.1:53,203.0.113.1:53/udp --affinity none
  quorate host-agent --serve 203.0.113.1:21,203.0.113.1:30000-30099 --affinity client

SIGTERM drains a host, and withdraws the routes of an ingress. SIGQUIT stops a host at once, for an upgrade.
A role leaves its flows in the kernel for the next start. `quorate jlb clean` removes them.")]
pub struct MachineArgs {
    /// Further roles of this machine.
    #[arg(long, value_name = "ROLE", value_delimiter = ',')]
    also: Vec<Role>,
    /// What the host serves, like 203.0.113.1:80 or `[2001:db8::1]:53/udp`, or with a range of ports; may be repeated.
    #[arg(long, value_name = "ADDRESS:PORT", value_delimiter = ',', value_parser = |text: &str| address::services(text).map(Ports), help_heading = "Host agent")]
    serve: Vec<Ports>,
    /// A health check, like `http://127.0.0.1:8080/health`, `https://localhost/health` or `tcp://127.0.0.1:5432`. With SERVICE= in front it is for one service only.
    #[arg(long, value_name = "URL", help_heading = "Host agent")]
    check: Vec<Check>,
    /// The name that checks ask for, in Host and in TLS [default: that of their URL].
    #[arg(long, value_name = "NAME", requires = "check", help_heading = "Host agent")]
    check_host: Option<http::uri::Authority>,
    /// What stays at one host: a flow; all flows of a client's address, for FTP or iperf3; or no datagram at all, for DNS.
    #[arg(long, default_value = "flow", value_parser = PossibleValuesParser::new(AFFINITIES.map(|(name, _)| name)).map(affinity_named), help_heading = "Host agent")]
    affinity: Affinity,
    #[command(flatten)]
    common: CommonArgs,
}

/// The flags that a machine has with a file too.
#[derive(clap::Args, Clone, Debug)]
pub struct CommonArgs {
    /// The address at which other machines reach this one [default: the one that the fleet's file lists, or that of the default route].
    #[arg(long)]
    address: Option<IpAddr>,
    /// How packets are moved [default: the fastest that works].
    #[arg(long, value_parser = PossibleValuesParser::new(Path::ALL.map(Path::name)).map(path_named))]
    path: Option<Path>,
    /// The network cards that carry packets of clients or of the fleet [default: all that have an address].
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    devices: Vec<String>,
    /// The folder for the last known fleet, with which the role starts while the cluster is down [default: ~/.local/state/quorate/jlb].
    #[arg(long, value_name = "FOLDER")]
    state: Option<PathBuf>,
    /// Where to serve /metrics for Prometheus, like 10.0.0.5:6081 [default: nowhere].
    #[arg(long, value_name = "ADDRESS:PORT")]
    metrics: Option<SocketAddr>,
    /// The smallest MTU between the machines [default: that of the device].
    #[arg(long)]
    mtu: Option<u32>,
    /// A BPF file system, where programs and flows outlive the process.
    #[arg(long, default_value = PINS)]
    pins: PathBuf,
    /// The size of the flow table.
    #[arg(long, default_value_t = Options::default().flows_max, value_parser = value_parser!(u32).range(16..=100_000_000))]
    flows_max: u32,
    /// The host's share of new flows, beside that of the others.
    #[arg(long, default_value_t = WEIGHT, value_parser = change::weight, help_heading = "Host agent")]
    weight: u32,
    /// For how long the weight of a host without flows grows from a tenth.
    #[arg(long, default_value = "10s", value_parser = duration::parse, help_heading = "Host agent")]
    slow_start: Duration,
    /// A server whose cores or quota are used up to so many percent wants no new flows; 0 ignores the CPU.
    #[arg(long, value_name = "PERCENT", default_value_t = 90, value_parser = value_parser!(u32).range(0..=100), help_heading = "Host agent")]
    cpu_max: u32,
    /// A server with so many connections in its accept queue wants no new flows [default: over half of its backlog].
    #[arg(long, value_name = "CONNECTIONS", value_parser = value_parser!(u32).range(1..), help_heading = "Host agent")]
    queue_max: Option<u32>,
    /// For how long a host waits for its flows to end after SIGTERM.
    #[arg(long, default_value = "70s", value_parser = duration::parse, help_heading = "Host agent")]
    stop_timeout: Duration,
    /// With so many flows, the host takes a new one only if all hosts that were asked are at their limits; a number or none [default: a quarter above the mean of the hosts].
    #[arg(long, value_name = "FLOWS", value_parser = change::limit, help_heading = "Host agent")]
    limit: Option<u32>,
    /// A UDP flow whose client is silent lasts at least so long, and about twice as long at most.
    #[arg(long, default_value = "30s", value_parser = some_seconds, help_heading = "Host agent")]
    udp_idle: Duration,
    /// Eight hexadecimal digits that the host's QUIC servers put after the first byte of their connection ids.
    #[arg(long, value_name = "HEX", value_parser = server_id, help_heading = "Host agent")]
    quic_server_id: Option<u32>,
    /// How many hosts a new flow is offered to.
    #[arg(long, default_value_t = Options::default().hops_max, value_parser = value_parser!(u32).range(1..=16), help_heading = "Tracker")]
    hops_max: u32,
    /// How many new flows XDP lets through in a second, on each core.
    #[arg(long, default_value_t = 20_000, value_parser = value_parser!(u32).range(1..=10_000_000), help_heading = "Ingress")]
    new_flows_max: u32,
    /// How often an ingress and a host probe the way of a client's packets; 0s is never.
    #[arg(long, default_value = "10s", value_parser = duration::parse)]
    probe_every: Duration,
}

/// The services of one value of `--serve`.
#[derive(Clone, Debug)]
struct Ports(Vec<ServiceAddress>);

fn affinity_named(name: String) -> Affinity {
    AFFINITIES.into_iter().find(|(own, _)| *own == name).expect("clap has checked it").1
}

fn path_named(name: String) -> Path {
    Path::ALL.into_iter().find(|path| path.name() == name).expect("clap has checked it")
}

fn server_id(text: &str) -> Result<u32, &'static str> {
    let is_digits = text.len() == 8 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    u32::from_str_radix(text, 16).ok().filter(|_| is_digits).ok_or("write eight hexadecimal digits, like 0000002a")
}

impl MachineArgs {
    fn roles(&self, role: Role) -> anyhow::Result<Roles> {
        let roles = self.also.iter().map(|also| also.roles()).fold(role.roles(), Roles::and);
        if roles.has(Roles::HOST_AGENT) {
            ensure!(!self.serve.is_empty(), "say what this host serves, like --serve 203.0.113.1:80");
        } else if !self.serve.is_empty() || self.common.limit.is_some() || self.common.quic_server_id.is_some() {
            bail!(
                "--serve, --limit and --quic-server-id are for `quorate host-agent`. The other roles learn the services from the hosts"
            );
        } else {
            let is_plain = self.check.is_empty() && self.common.weight == WEIGHT && self.affinity == Affinity::Flow;
            ensure!(is_plain, "--check, --weight and --affinity are for `quorate host-agent`");
        }
        for service in self.check.iter().filter_map(|check| check.service) {
            let is_served = self.serve.iter().any(|ports| ports.0.contains(&service));
            ensure!(is_served, "--check names {service}, which --serve lacks");
        }
        Ok(roles)
    }

    fn settings(&self, role: Role, remote: &Remote) -> anyhow::Result<Settings> {
        let roles = self.roles(role)?;
        let address = self.common.address.map_or_else(default_address, Ok)?;
        let mut settings = self.common.settings(address, roles, &remote.endpoints)?;
        settings.services = self.serve.iter().flat_map(|ports| ports.0.clone()).collect();
        settings.host.checks =
            self.check.iter().map(|check| check.clone().asking_for(self.check_host.clone())).collect();
        settings.host.affinity = self.affinity;
        Ok(settings)
    }
}

impl CommonArgs {
    /// The settings of a machine that serves the objects of its fleet.
    fn settings(&self, address: IpAddr, roles: Roles, nodes: &[String]) -> anyhow::Result<Settings> {
        let Self { path, mtu, flows_max, hops_max, new_flows_max, udp_idle, .. } = *self;
        ensure!(address::is_routable(address), "other machines cannot reach {address}: choose another --address");
        let ip_of = |node: &String| Some(node.rsplit('/').next()?.parse::<SocketAddr>().ok()?.ip());
        let host = HostOptions {
            weight: self.weight,
            slow_start: self.slow_start,
            cpu_max: Some(self.cpu_max).filter(|percent| *percent > 0),
            queue_max: self.queue_max.unwrap_or(u32::MAX),
            checks: Vec::new(),
            affinity: Affinity::Flow,
        };
        Ok(Settings {
            address,
            roles,
            services: Vec::new(),
            nodes: nodes.iter().filter_map(ip_of).collect(),
            path,
            devices: self.devices.clone(),
            mtu,
            pins: self.pins.clone(),
            options: Options { flows_max, hops_max, limit: self.limit.unwrap_or(u32::MAX), ..Options::default() },
            new_flows_max,
            udp_idle,
            host,
            probe_every: Some(self.probe_every).filter(|every| !every.is_zero()),
        })
    }

    fn options(&self) -> DaemonOptions {
        let Self { quic_server_id, metrics, stop_timeout, .. } = *self;
        DaemonOptions {
            quic_server_id,
            has_limit: self.limit.is_some(),
            state: self.state.clone(),
            metrics,
            stop_timeout,
        }
    }
}

/// A role that a node has besides: the value of `quorate serve --jlb`.
#[derive(Parser, Clone, Debug)]
#[command(name = "--jlb", no_binary_name = true)]
pub struct NodeRole {
    role: Role,
    #[command(flatten)]
    args: MachineArgs,
    #[command(flatten)]
    remote: Remote,
}

impl NodeRole {
    /// Reads a role with its flags. Unless they say otherwise, it asks the node at `endpoint`, and waits until the cluster is there.
    pub fn read(line: &str, endpoint: &str) -> anyhow::Result<Self> {
        let mut words = shell_words::split(line).context("--jlb")?;
        for (flag, value) in [("--endpoints", endpoint), ("--timeout", "1h")] {
            if !words.iter().any(|word| word.starts_with(flag)) {
                words.extend([flag, value].map(str::to_owned));
            }
        }
        let own =
            Self::try_parse_from(words).map_err(|error| anyhow::anyhow!("--jlb: {}", error.to_string().trim()))?;
        own.args.roles(own.role).map(|_| own)
    }

    /// Runs the role on a thread. If it fails, the node goes on without it.
    pub fn start(self) {
        std::thread::spawn(move || {
            if let Err(error) = block_on(machine(&self.remote, self.role, &self.args)) {
                tracing::error!("this node goes on without its role in JLB: {error:#}");
            }
        });
    }
}

/// Runs a machine until it is told to stop.
pub async fn machine(remote: &Remote, role: Role, args: &MachineArgs) -> anyhow::Result<()> {
    let settings = args.settings(role, remote)?;
    quorate_fleet::run(&remote.cluster(), &settings, &args.common.options()).await
}

/// Runs a machine of a file, with all roles but that of an egress, until it is told to stop.
pub(super) async fn run(remote: &Remote, path: PathBuf, args: &CommonArgs) -> anyhow::Result<()> {
    let file = FleetFile::read(&path)?;
    let address = match args.address.map_or_else(|| listed_address(&file), |address| Ok(Some(address)))? {
        Some(address) => address,
        None if !file.cluster.is_empty() => default_address()?,
        None => bail!("no address in `machines` of {} is one of this machine: add its own", path.display()),
    };
    let roles = Roles::INGRESS.and(Roles::TRACKER).and(Roles::HOST_AGENT);
    let settings = args.settings(address, roles, &file.cluster)?;
    let connect = |nodes: &[String]| Cluster::new(&endpoints(nodes), &remote.endpoints.credentials, remote.timeout);
    quorate_fleet::run_file(FileSource { path, file, connect: &connect }, &settings, &args.options()).await
}

/// The address of this machine that the file lists.
pub(super) fn listed_address(file: &FleetFile) -> anyhow::Result<Option<IpAddr>> {
    let own = own_addresses()?;
    Ok(file.machines.iter().copied().find(|address| own.contains(address)))
}
