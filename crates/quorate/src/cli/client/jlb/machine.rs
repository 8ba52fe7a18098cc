//! `quorate ingress`, `tracker`, `host-agent` and `egress`: one machine of a fleet.
//!
//! The cluster is not on the path of a packet. While it is away, the machine goes on with the last fleet, which cannot change meanwhile.

use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Parser, ValueEnum, value_parser};
use quorate_datapath::stored::{FLEET_KEY, StoredFleet, StoredMachine};
use quorate_datapath::{Handle, Path, Settings, Suspect, address, default_address, watch_machines};
use quorate_node::duration::some_seconds;
use quorate_protocols::gossip::Roles;
use quorate_protocols::jlb::membership::{may_join, may_remove};
use quorate_protocols::jlb::{Options, ServiceAddress};
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{Instant, sleep_until, timeout};

use super::PINS;
use super::store::Store;
use crate::cli::client::Target;
use quorate_server::interrupted;

/// How long a machine that was removed waits before it joins again. The pause doubles while that happens again and again.
const REJOIN_PAUSE: Duration = Duration::from_millis(100);
const REJOIN_PAUSE_MAX: Duration = Duration::from_secs(8);
/// How long a suspicion waits for the cluster. Later it may no longer be true.
const DISMISS_TIMEOUT: Duration = Duration::from_secs(1);
/// How many values or suspects may wait.
const QUEUE_MAX: usize = 16;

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

A role that stops leaves its flows in the kernel for the next start. `quorate jlb clean` removes them.")]
pub struct MachineArgs {
    /// Further roles of this machine. An ingress cannot be a host.
    #[arg(long, value_name = "ROLE", value_delimiter = ',')]
    also: Vec<Role>,
    /// The IPv4 address at which other machines reach this one [default: that of the default route].
    #[arg(long)]
    address: Option<Ipv4Addr>,
    /// How packets are moved [default: the fastest that works].
    #[arg(long, value_parser = PossibleValuesParser::new(Path::ALL.map(Path::name)).map(path_named))]
    path: Option<Path>,
    /// The smallest MTU between the machines [default: that of the device].
    #[arg(long)]
    mtu: Option<u32>,
    /// A BPF file system, where programs and flows outlive the process.
    #[arg(long, default_value = PINS)]
    pins: PathBuf,
    /// The size of the flow table.
    #[arg(long, default_value_t = Options::default().flows_max, value_parser = value_parser!(u32).range(16..=100_000_000))]
    flows_max: u32,
    /// What the host serves, like 203.0.113.1:80 or `[2001:db8::1]:53/udp`; may be repeated.
    #[arg(long, value_name = "ADDRESS:PORT", value_delimiter = ',', value_parser = address::service, help_heading = "Host agent")]
    serve: Vec<ServiceAddress>,
    /// With so many flows, the host takes a new one only if all hosts that were asked are at their limits [default: none].
    #[arg(long, value_name = "FLOWS", help_heading = "Host agent")]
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
            ensure!(
                !roles.has(Roles::INGRESS),
                "a host cannot be an ingress, since it would keep all packets for itself"
            );
        } else if !self.serve.is_empty() || self.limit.is_some() || self.quic_server_id.is_some() {
            bail!(
                "--serve, --limit and --quic-server-id are for `quorate host-agent`. The other roles learn the services from the hosts"
            );
        }
        Ok(roles)
    }

    fn settings(&self, role: Role, target: &Target) -> anyhow::Result<Settings> {
        let Self { path, mtu, flows_max, hops_max, new_flows_max, udp_idle, .. } = *self;
        let (roles, address) = (self.roles(role)?, self.address.map_or_else(default_address, Ok)?);
        ensure!(
            address::is_routable(address.into()),
            "other machines cannot reach {address}: choose another --address"
        );
        let options = Options { flows_max, hops_max, limit: self.limit.unwrap_or(u32::MAX), ..Options::default() };
        let (services, pins) = (self.serve.clone(), self.pins.clone());
        let nodes = target
            .endpoints
            .iter()
            .filter_map(|node| Some(node.rsplit('/').next()?.parse::<SocketAddr>().ok()?.ip()))
            .collect();
        Ok(Settings { address, roles, services, nodes, path, mtu, pins, options, new_flows_max, udp_idle })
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
    target: Target,
}

impl NodeRole {
    /// Reads a role with its flags. Unless they say otherwise, it asks the node at `endpoint`, and waits until the cluster is there.
    ///
    /// # Errors
    /// When the flags are wrong.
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
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let run = |runtime: tokio::runtime::Runtime| runtime.block_on(machine(&self.target, self.role, &self.args));
            if let Err(error) = runtime.map_err(Into::into).and_then(run) {
                tracing::error!("this node goes on without its role in JLB: {error:#}");
            }
        });
    }
}

/// Runs a machine until it is told to stop.
///
/// # Errors
/// When it cannot start.
pub async fn machine(target: &Target, role: Role, args: &MachineArgs) -> anyhow::Result<()> {
    let settings = args.settings(role, target)?;
    let (me, epoch) = (settings.address, quorate_runtime::clock::wall_ms());
    let own = StoredMachine {
        epoch,
        roles: settings.roles.names().map(str::to_owned).collect(),
        services: settings.services.iter().map(ToString::to_string).collect(),
        quic_server_id: args.quic_server_id,
        ..StoredMachine::default()
    };
    let mut store = Store::new(target);
    // This founds the fleet if there is none, and finds out whether the machine would fit in before the kernel is changed.
    let fits = |fleet: &mut StoredFleet| {
        let mut trial = fleet.clone();
        trial.machines.insert(me, own.clone());
        trial.write().map(drop)
    };
    let found = Arc::new(store.change(&StoredFleet::founded(), fits).await?);
    let ((suspect, silent), (condemn, dead)) = (mpsc::channel(QUEUE_MAX), mpsc::channel(QUEUE_MAX));
    let handle = quorate_datapath::start(&settings, epoch, Arc::clone(&found), suspect)?;
    let (fleets, (values, received), is_missing) = (watch::Sender::new(found), mpsc::channel(QUEUE_MAX), Notify::new());
    let path = handle.path.map(|path| format!(", on the path {}", path.name())).unwrap_or_default();
    tracing::info!("{} at {me}{path}", own.roles.join(" and "));
    tokio::select! {
        never = Store::new(target).follow(values) => match never {},
        failed = apply(received, &handle, &fleets, me, &own, &is_missing) => match failed? {},
        failed = watch_machines(me, epoch, fleets.subscribe(), silent, condemn) => match failed? {},
        never = write(&mut store, me, &own, &fleets, &is_missing, dead) => match never {},
        () = handle.ended() => bail!("the thread for packets has ended; what it said is above"),
        () = interrupted() => {}
    }
    // The flows of an ingress or a host go on in the kernel, and the next process may come soon.
    let (known, roles) = (Arc::clone(&fleets.borrow()), Roles::TRACKER.and(Roles::EGRESS));
    let _ = dismiss(&mut store, &known, Suspect { address: me, epoch, roles }, me).await; // else the others do it
    Ok(())
}

/// Gives each new fleet to the machine, and says when the stored one lacks the machine.
async fn apply(
    mut values: mpsc::Receiver<Option<Bytes>>,
    handle: &Handle,
    fleets: &watch::Sender<Arc<StoredFleet>>,
    me: Ipv4Addr,
    own: &StoredMachine,
    is_missing: &Notify,
) -> anyhow::Result<Infallible> {
    loop {
        let value = values.recv().await.context("the follower has ended")?;
        let read =
            value.map(|value| StoredFleet::read(&value)).transpose().inspect_err(|error| tracing::error!("{error:#}"));
        let (Ok(stored), known) = (read, Arc::clone(&fleets.borrow())) else { continue };
        let stored = stored.filter(|stored| stored.revision >= known.revision);
        if stored.as_ref().and_then(|stored| stored.machines.get(&me)) != Some(own) {
            is_missing.notify_one();
        }
        if let Some(stored) = stored.filter(|stored| stored.revision > known.revision).map(Arc::new) {
            ensure!(stored.secret == known.secret, "{FLEET_KEY} has another secret now: start this role again");
            handle.set_fleet(Arc::clone(&stored)).await?;
            fleets.send_replace(stored);
        }
    }
}

/// Keeps the machine in the fleet, and removes dead ones.
async fn write(
    store: &mut Store,
    me: Ipv4Addr,
    own: &StoredMachine,
    fleets: &watch::Sender<Arc<StoredFleet>>,
    is_missing: &Notify,
    mut dead: mpsc::Receiver<Suspect>,
) -> Infallible {
    let (mut join_at, mut pause, mut joined_at) = (Some(Instant::now()), REJOIN_PAUSE, None::<Instant>);
    loop {
        tokio::select! {
            () = is_missing.notified(), if join_at.is_none() => {
                let is_flapping = joined_at.is_some_and(|at| at.elapsed() < REJOIN_PAUSE_MAX);
                pause = if is_flapping { (pause * 2).min(REJOIN_PAUSE_MAX) } else { REJOIN_PAUSE };
                join_at = Some(Instant::now() + pause);
            }
            () = sleep_until(join_at.unwrap_or_else(Instant::now)), if join_at.is_some() => {
                let known = Arc::clone(&fleets.borrow());
                let join = |fleet: &mut StoredFleet| {
                    if may_join(own.tenure(), fleet.tenure(me), fleet.revision, known.revision, &Options::default()) {
                        fleet.machines.insert(me, own.clone());
                    }
                    Ok(())
                };
                match store.change(&known, join).await {
                    Ok(fleet) if fleet.machines.get(&me) != Some(own) => join_at = Some(Instant::now() + REJOIN_PAUSE),
                    Ok(_) if known.machines.get(&me) == Some(own) => (join_at, pause) = (None, REJOIN_PAUSE),
                    Ok(_) => {
                        joined_at.inspect(|_| tracing::warn!("was removed from the fleet, and has joined it again"));
                        (join_at, joined_at) = (None, Some(Instant::now()));
                    }
                    Err(error) => {
                        tracing::error!("cannot join the fleet, trying again: {error:#}");
                        join_at = Some(Instant::now() + DISMISS_TIMEOUT);
                    }
                }
                while dead.try_recv().is_ok() {} // what is still true comes again
            }
            Some(suspect) = dead.recv() => {
                let known = Arc::clone(&fleets.borrow());
                if known.would_change(suspect) {
                    match dismiss(store, &known, suspect, me).await {
                        Ok(()) => tracing::warn!("{} is silent, and taken for dead", suspect.address),
                        Err(_) => while dead.try_recv().is_ok() {}, // as above
                    }
                }
            }
        }
    }
}

/// Takes roles from a machine, unless the machine that says so has lost its own.
async fn dismiss(store: &mut Store, known: &StoredFleet, suspect: Suspect, by: Ipv4Addr) -> anyhow::Result<()> {
    let dismiss = |fleet: &mut StoredFleet| {
        ensure!(may_remove(fleet.tenure(by), known.tenure(by)), "{by} is taken for dead itself");
        fleet.dismiss(suspect);
        Ok(())
    };
    timeout(DISMISS_TIMEOUT, store.change(known, dismiss)).await?.map(drop)
}
