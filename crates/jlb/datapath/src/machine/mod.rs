//! The thread that moves a machine's packets. It waits for the UDP socket, the TUN device, alarms and commands, and takes a bounded
//! number of each in turn. `traffic` and `roles` have what it does with them.

mod bundles;
mod commands;
mod driver;
mod entry_probe;
mod expiry;
mod heartbeats;
mod holder;
mod host;
mod host_probe;
mod ingress;
mod kernel;
mod listed;
mod roles;
mod status;
mod traffic;
mod verdicts;

use std::collections::BTreeSet;
use std::future::pending;
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use quorate_events::{Backlog, Kind, Notice};
use quorate_fleet_catalog::change::Change;
use quorate_fleet_catalog::report::Report;
use quorate_fleet_catalog::stored::{StoredFleet, Suspect};
use quorate_protocols::jlb::{Flow, Memory, ServiceAddress, Transport};
use quorate_runtime::clock;
use tokio::net::unix::pipe::Receiver;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval, sleep_until};

pub(crate) use self::commands::Command;
pub(crate) use self::heartbeats::{BEAT, SILENT_BEATS};
pub use self::listed::{Plan, Standing};
use self::roles::RunningRoles;
use crate::answers::knocker;
use crate::health;
use crate::netlink::{sockets, translated};
use crate::network;
use crate::report::{self, Refusal};
use crate::{PORT, Path, Settings, gue, probe};

/// How many packets or messages are read in one turn, and how many commands may wait.
const BATCH_MAX: usize = 64;
/// How many connections one command names.
const CONNECTIONS_MAX: usize = 1024;
/// A tracker whose socket has not been empty for so long drops questions, which ingresses repeat anyway. Otherwise the answers of hosts
/// would wait behind them until each offer has timed out, and no flow would open again.
const BEHIND_AFTER: Duration = Duration::from_millis(8);
/// How often a machine does what no packet causes.
const TICK: Duration = Duration::from_millis(100);

/// With which fleet a machine starts.
pub enum Origin {
    /// The last one of the cluster, and what the disk has of the process before.
    Stored(Arc<StoredFleet>, Memory),
    /// None, since it agrees on one with the machines of its file.
    Listed(Box<Plan>),
}

/// Where a machine says what its daemon has to act on.
pub struct Observers {
    /// Trackers that have fallen silent.
    pub silent: mpsc::Sender<Suspect>,
    /// What the disk should have. [`Handle::remembered`] is the answer.
    pub to_remember: watch::Sender<Option<(Arc<StoredFleet>, Memory)>>,
    /// Changes of this machine, while it has no cluster. The answer is `null`, or the reason for a refusal, in JSON.
    pub orders: mpsc::Sender<(Change, oneshot::Sender<Vec<u8>>)>,
    /// Events for the cluster.
    pub backlog: Backlog,
}

impl Observers {
    fn notice(&self, me: IpAddr, kind: Kind, message: String, because: &str) {
        tracing::info!("{message}: {because}");
        self.backlog.add(&me.to_string(), Notice::new(kind, message).because(because));
    }
}

/// A machine that runs.
#[derive(Clone)]
pub struct Handle {
    /// How it moves packets. `None` for a tracker, which moves none.
    pub path: Option<Path>,
    commands: mpsc::Sender<Command>,
}

impl Handle {
    /// Tells the machine the next fleet, and waits until its processes have it.
    ///
    /// # Errors
    /// When its thread has ended.
    pub async fn set_fleet(&self, fleet: Arc<StoredFleet>) -> anyhow::Result<()> {
        let (done, is_done) = oneshot::channel();
        self.commands.send(Command::Fleet(fleet, done)).await.ok();
        is_done.await.context("the thread for packets has ended")
    }

    /// Tells a machine without a cluster what it is to be from now on.
    pub async fn set_plan(&self, plan: Plan) {
        self.commands.send(Command::Plan(Box::new(plan))).await.ok();
    }

    /// Where a machine without a cluster stands.
    ///
    /// # Errors
    /// When its thread has ended.
    pub async fn standing(&self) -> anyhow::Result<Standing> {
        let (reply, answer) = oneshot::channel();
        self.commands.send(Command::Standing(reply)).await.ok();
        answer.await.context("the thread for packets has ended")
    }

    /// Tells the machine that no later process will know less than this.
    pub async fn remembered(&self, memory: Memory) {
        self.commands.send(Command::Remembered(memory)).await.ok();
    }

    /// Whether a host's servers had connections or UDP flows, when it last looked.
    pub async fn has_connections(&self) -> bool {
        let (reply, answer) = oneshot::channel();
        self.commands.send(Command::HasConnections(reply)).await.ok();
        answer.await.unwrap_or(false)
    }

    /// From now on a host wants no new flows, and an ingress has no routes to announce.
    pub async fn wind_down(&self) {
        self.commands.send(Command::Stop).await.ok();
    }

    /// The machine has been drained. If it is a host and an ingress, it gives up its addresses and rules, which only its process could serve.
    pub async fn vacate(&self) {
        self.commands.send(Command::Vacate).await.ok();
    }

    /// `None` if its thread has ended.
    pub async fn report(&self) -> Option<Report> {
        let (reply, report) = oneshot::channel();
        self.commands.send(Command::Report(reply)).await.ok()?;
        report.await.ok()
    }

    /// Waits until its thread has ended, which only a bug can cause.
    pub async fn ended(&self) {
        self.commands.closed().await;
    }
}

/// Sets up the kernel, and starts the thread. The machine takes no new flows until a fleet has it in `epoch`.
///
/// # Errors
/// When a port is taken, or the kernel refuses.
pub fn start(settings: &Settings, epoch: u64, origin: Origin, observers: Observers) -> anyhow::Result<Handle> {
    let socket = bind(settings.address)?;
    let own = SocketAddr::from((settings.address, PORT));
    let listener = TcpListener::bind(own).with_context(|| format!("cannot use the TCP port {own}"))?;
    listener.set_nonblocking(true)?;
    let (commands, received) = mpsc::channel(BATCH_MAX);
    let machine = RunningRoles::new(settings, epoch, origin, socket, observers, commands.clone())?;
    let handle = Handle { path: machine.kernel.path(), commands: commands.clone() };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    std::thread::Builder::new().name("packets".to_owned()).spawn(move || {
        let outcome = runtime.block_on(async {
            tokio::spawn(report::serve(listener.try_into()?, commands.clone()));
            spawn_helpers(&machine, &commands);
            run(machine, received).await
        });
        let Err(error) = outcome;
        tracing::error!("cannot wait for packets: {error}");
    })?;
    Ok(handle)
}

/// The tasks that look at the kernel and the servers. What may block runs on other threads.
fn spawn_helpers(machine: &RunningRoles, commands: &mpsc::Sender<Command>) {
    let Settings { address, host: options, probe_every, .. } = &machine.settings;
    if let Some(network) = &machine.kernel.network {
        tokio::spawn(network::repair(network.follow_setup(), commands.clone()));
    }
    if let Some(host) = &machine.host {
        tokio::spawn(sweep(host.watched.subscribe(), commands.clone()));
        tokio::spawn(health::sample(
            options.clone(),
            host.watched.subscribe(),
            Arc::clone(&host.doubt),
            commands.clone(),
        ));
        tokio::spawn(health::run_checks(host.verdicts.checks.subscribe(), host.watched.subscribe(), commands.clone()));
    }
    if let Some(edge) = &machine.edge {
        tokio::spawn(network::announce(edge.wanted.subscribe(), commands.clone()));
        if let Some(every) = probe_every {
            tokio::spawn(probe::probe(*address, *every, edge.probed.subscribe(), commands.clone()));
        }
    }
}

pub(crate) fn bind(address: IpAddr) -> anyhow::Result<UdpSocket> {
    UdpSocket::bind((address, PORT)).map_err(|error| match error.kind() {
        std::io::ErrorKind::AddrInUse => {
            anyhow!("another process has the UDP port {address}:{PORT}: stop it first. A machine runs all its roles in one process, with --also")
        }
        _ => anyhow!("cannot use {address}:{PORT}: {error}. --address must be an address of this machine"),
    })
}

async fn run(
    mut machine: RunningRoles,
    mut commands: mpsc::Receiver<Command>,
) -> std::io::Result<std::convert::Infallible> {
    let socket = tokio::net::UdpSocket::from_std(machine.kernel.socket.try_clone()?)?;
    // Tokio waits for any descriptor that it is told is a pipe.
    let tun = machine
        .kernel
        .network
        .as_ref()
        .and_then(|network| network.tun.as_ref())
        .map(|tun| Receiver::from_owned_fd_unchecked(tun.as_fd().try_clone_to_owned()?))
        .transpose()?;
    let (mut beats, mut ticks, is_tracker) = (every(BEAT), every(TICK), machine.tracker.is_some());
    let (mut buffer, mut alarm) = (vec![0; 64 << 10], Box::pin(sleep_until(Instant::now())));
    let mut busy_since = None::<Instant>;
    loop {
        let mut is_busy = false;
        tokio::select! {
            ready = socket.readable() => {
                ready?;
                let is_behind = is_tracker && busy_since.is_some_and(|since| since.elapsed() >= BEHIND_AFTER);
                let mut count = 0;
                while count < BATCH_MAX && let Ok((length, from)) = socket.try_recv_from(&mut buffer) {
                    if is_behind && gue::is_find(&buffer[..length]) {
                        machine.refuse(Refusal::Behind);
                        count += 1;
                    } else {
                        count += machine.on_datagram(from.ip(), &buffer[..length]).max(1);
                    }
                }
                is_busy = count >= BATCH_MAX;
                busy_since = is_busy.then(|| busy_since.unwrap_or_else(Instant::now));
            }
            ready = readable(tun.as_ref()) => {
                let tun = ready?;
                for _ in 0..BATCH_MAX {
                    let read = tun.try_read(&mut buffer);
                    is_busy = read.is_ok();
                    match read {
                        Ok(length) => machine.on_packet(&buffer[..length]),
                        Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => break,
                        Err(error) => return Err(error), // somebody has deleted the device
                    }
                }
            }
            Some(command) = commands.recv() => machine.on_command(command),
            _ = beats.tick(), if is_tracker => machine.on_beat(),
            _ = ticks.tick() => machine.on_tick(),
            () = &mut alarm => {
                machine.on_time();
                alarm.as_mut().reset(Instant::now() + Duration::from_secs(1));
            }
        }
        let due = machine.end_turn().map(|deadline| Instant::now() + deadline.since(clock::now()));
        if let Some(due) = due.filter(|due| *due + Duration::from_millis(1) < alarm.deadline()) {
            alarm.as_mut().reset(due);
        }
        // Alarms and descriptors are noticed only in a wait, and a descriptor that is still ready causes none.
        if is_busy {
            tokio::task::yield_now().await;
        }
    }
}

fn ticks_of(time: Duration) -> u64 {
    (time.as_millis() / TICK.as_millis()).try_into().unwrap_or(u64::MAX).min(u32::MAX.into())
}

fn every(period: Duration) -> Interval {
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

async fn readable(tun: Option<&Receiver>) -> std::io::Result<&Receiver> {
    match tun {
        Some(tun) => tun.readable().await.map(|()| tun),
        None => pending().await,
    }
}

/// Names the host's connections, again and again. The kernel lists them on another thread.
async fn sweep(services: watch::Receiver<BTreeSet<ServiceAddress>>, commands: mpsc::Sender<Command>) -> Option<()> {
    loop {
        tokio::time::sleep(expiry::SWEEP).await;
        let services = services.borrow().clone();
        let list = move || (sockets::connections(&services), translated::flows(&services));
        let (own, behind_dnat) = tokio::task::spawn_blocking(list).await.ok()?;
        let Ok(mut flows) =
            own.inspect_err(|error| tracing::warn!("cannot list the connections, so no flow is closed: {error}"))
        else {
            continue;
        };
        flows.retain(|flow| flow.client != knocker(flow.client));
        match behind_dnat {
            Ok(translated) if translated.is_empty() => {}
            Ok(translated) => {
                commands.send(Command::Translated(translated.iter().map(|flow| flow.service).collect())).await.ok()?;
                let is_client =
                    |flow: &Flow| flow.service.transport == Transport::Tcp && flow.client != knocker(flow.client);
                flows.extend(translated.into_iter().filter(is_client));
            }
            Err(error) => tracing::warn!("cannot ask conntrack, so idle connections into containers are lost: {error}"),
        }
        for part in flows.chunks(CONNECTIONS_MAX) {
            commands.send(Command::Connections(part.to_vec())).await.ok()?;
        }
        commands.send(Command::Sweep(flows.iter().map(|flow| flow.service).collect())).await.ok()?;
    }
}
