//! Finds dead machines by gossip. A machine that does not hear from at least half of the fleet is probably cut off itself, and says nothing.
//!
//! A machine is *stranded* if its process has restarted, and cannot join although the cluster changes the fleet. It takes no part in the new
//! fleet, and the trackers would wait for it for ever. So it is removed, and without the grace of a dead one, whose process may come back.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use quorate_fleet_catalog::address::node_of;
use quorate_fleet_catalog::stored::{MACHINES_MAX, Secret, StoredFleet, Suspect};
use quorate_model::Pid;
use quorate_protocols::gossip::{Addresses, LocalMessage, Member, Options, Profile, Roles};
use quorate_runtime::datagram::{DatagramHost, Datagrams, Key, KeyRing, RecordFile, Seal};
use quorate_runtime::wal::memory::MemoryDisk;
use tokio::net::UdpSocket;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::GOSSIP_PORT;
use crate::machine::{BEAT, SILENT_BEATS};

const ROUND: Duration = Duration::from_millis(200);
/// How long a machine that gossip holds dead keeps each role. The process of a host or an ingress may only be restarting, while XDP goes
/// on. Flows of a dead host cannot start over until it has lost its role, but a dead ingress is in nobody's way.
const GRACES: [(Roles, Duration); 3] = [
    (Roles::TRACKER.and(Roles::EGRESS), Duration::ZERO),
    (Roles::HOST_AGENT, Duration::from_secs(10)),
    (Roles::INGRESS, Duration::from_secs(600)),
];
/// After how long a machine that gossip has never heard of in its epoch counts as dead.
const UNHEARD_FOR: Duration = Duration::from_secs(3);
/// A process that gossips and has not joined after so long cannot reach the cluster.
const STRANDED_FOR: Duration = Duration::from_secs(1);

/// A machine that should lose roles, and why.
#[derive(Clone, Copy, Debug)]
pub struct Suspicion {
    /// The machine and the roles.
    pub suspect: Suspect,
    /// How it was missed.
    pub evidence: Evidence,
    /// How many machines of the fleet are known to be alive.
    pub alive: usize,
}

/// How a machine was missed. It is displayed as a reason for people.
#[derive(Clone, Copy, Debug)]
pub enum Evidence {
    /// Another tracker has missed its heartbeats.
    Heartbeats,
    /// Gossip has held it dead for so long.
    Dead(Duration),
    /// Gossip has heard nothing of its process in this time.
    Unheard(Duration),
    /// It has been stranded for so long.
    Stranded(Duration),
}

impl fmt::Display for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Heartbeats => write!(f, "it sent no heartbeat for at least {} ms", (SILENT_BEATS * BEAT).as_millis()),
            Self::Dead(time) if *time < ROUND => f.write_str("it answered no probe, and gossip holds it dead"),
            Self::Dead(time) => write!(f, "it answered no probe, and gossip has held it dead for {time:.1?}"),
            Self::Unheard(time) => write!(f, "gossip has heard nothing of its process in {time:.1?}"),
            Self::Stranded(time) => write!(f, "it has restarted, and has not reached the cluster in {time:.1?}"),
        }
    }
}

/// Gossips with the machines of `fleets`, and sends those to `dead` that should be removed. These include the trackers from `silent`.
///
/// # Errors
/// When the port is taken.
pub async fn watch_machines(
    me: IpAddr,
    epoch: u64,
    mut fleets: watch::Receiver<Arc<StoredFleet>>,
    mut silent: mpsc::Receiver<Suspect>,
    dead: mpsc::Sender<Suspicion>,
) -> anyhow::Result<Infallible> {
    let own = SocketAddr::from((me, GOSSIP_PORT));
    let socket = UdpSocket::bind(own).await.with_context(|| format!("cannot use the UDP port {own}"))?;
    let mut fleet = Arc::clone(&fleets.borrow());
    let mut datagrams = Datagrams::new(socket, Seal::new(node_of(me), epoch, ring(&fleet), 4 * MACHINES_MAX)).await?;
    fleet.machines.keys().for_each(|other| datagrams.set_address(node_of(*other), (*other, GOSSIP_PORT).into()));
    let options = Options { round: ROUND, reply_after: ROUND / 2, exchange_after: 10 * ROUND, ..Options::default() };
    let seeds = fleet.machines.keys().copied().map(node_of).collect();
    let member = Member::new(node_of(me), seeds, Profile::at(Addresses::all(own)), options).with_epoch_min(epoch);
    let records = RecordFile::new(Arc::new(MemoryDisk::default()), "member");
    let mut host = DatagramHost::start(Pid::gossip(node_of(me).0), member, records, datagrams);
    let (mut missed, mut looks) = (BTreeMap::new(), interval(ROUND));
    // The processes that were dead or replaced at the last change. A successor that does not join is stranded.
    let mut left_behind = BTreeSet::new();
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let mut suspects = Vec::new();
        tokio::select! {
            _ = host.turn() => {}
            Ok(()) = fleets.changed() => {
                let before = std::mem::replace(&mut fleet, Arc::clone(&fleets.borrow()));
                let misses_it = |(address, epoch): &(IpAddr, u64)| {
                    let fact = host.process().fact(node_of(*address)).filter(|fact| fact.incarnation.epoch >= *epoch);
                    fact.is_some_and(|fact| !fact.is_up() || fact.incarnation.epoch > *epoch)
                };
                let listed = fleet.machines.iter().map(|(address, machine)| (*address, machine.process.epoch));
                left_behind = listed.filter(misses_it).collect();
                if !before.secrets().eq(fleet.secrets()) {
                    host.datagrams_mut().seal_mut().set_ring(ring(&fleet));
                }
                for other in fleet.machines.keys().filter(|other| !before.machines.contains_key(other)) {
                    host.datagrams_mut().set_address(node_of(*other), (*other, GOSSIP_PORT).into());
                    host.tell(LocalMessage::Connected(node_of(*other)).into());
                }
            }
            Some(tracker) = silent.recv() => suspects.push((tracker, Evidence::Heartbeats)),
            _ = looks.tick() => {
                let before = std::mem::take(&mut missed);
                for (&address, machine) in fleet.machines.iter().filter(|(other, _)| **other != me) {
                    let (epoch, fact) = (machine.process.epoch, host.process().fact(node_of(address)));
                    let is_up = fact.is_some_and(|fact| fact.is_up());
                    if is_up && fact.is_some_and(|fact| fact.incarnation.epoch == epoch) {
                        left_behind.remove(&(address, epoch));
                    }
                    if is_up && !left_behind.contains(&(address, epoch)) {
                        continue;
                    }
                    let since = before.get(&(address, epoch, is_up)).copied().unwrap_or_else(Instant::now);
                    missed.insert((address, epoch, is_up), since);
                    let (unheard, evidence) = if is_up {
                        (STRANDED_FOR, Evidence::Stranded(since.elapsed()))
                    } else if fact.is_some_and(|fact| fact.incarnation.epoch >= epoch) {
                        (Duration::ZERO, Evidence::Dead(since.elapsed()))
                    } else {
                        (UNHEARD_FOR, Evidence::Unheard(since.elapsed()))
                    };
                    // No tracker waits for an ingress, so a stranded one goes on with the flows that it knows.
                    let grace = |(roles, grace)| if is_up && roles != Roles::INGRESS { Duration::ZERO } else { grace };
                    let lost = GRACES.into_iter().filter(|own| since.elapsed() >= unheard + grace(*own));
                    let roles = lost.fold(Roles::default(), |all, (roles, _)| all.and(roles));
                    if !is_up || roles != Roles::default() {
                        suspects.push((Suspect { address, epoch, roles }, evidence));
                    }
                }
            }
        }
        while host.take_output().is_some() {}
        let is_up = |other: &&IpAddr| host.process().fact(node_of(**other)).is_some_and(|fact| fact.is_alive());
        // Dead ingresses stay for long, and must not outvote the living.
        let voters = || {
            fleet
                .machines
                .iter()
                .filter(|(other, it)| it.process.roles != ["ingress"] || is_up(other))
                .map(|(other, _)| other)
        };
        if !suspects.is_empty() && voters().filter(is_up).count() * 2 >= voters().count() {
            let alive = voters().filter(is_up).count();
            for (suspect, evidence) in suspects.into_iter().filter(|(suspect, _)| fleet.would_change(*suspect)) {
                let _ = dead.try_send(Suspicion { suspect, evidence, alive }); // a suspect that finds no room comes again
            }
        }
    }
}

fn ring(fleet: &StoredFleet) -> KeyRing {
    let key = |secret: &Secret| Key::new(secret.derive("gossip"));
    let mut ring = KeyRing::new("jlb", &key(&fleet.secret));
    if let Some(other) = &fleet.other_secret {
        ring.install(&key(other)).expect("a ring has room for two keys");
    }
    ring
}
