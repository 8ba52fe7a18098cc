//! Creates the processes of a keyspace, as they are before they replay their log, and what their host needs.

use std::path::Path;
use std::time::Duration;

use quorate_control::cluster::{SYSTEM_KEYSPACE, consensus_options};
use quorate_control::swami::{self, Swami, System};
use quorate_model::{NodeId, Pid};
use quorate_protocols::abd;
use quorate_protocols::chain::{self, Client, ClientBounds, Configuration, NodeOptions};
use quorate_protocols::paxos::log;
use quorate_runtime::host::HostConfig;
use quorate_runtime::net::NetConfig;
use quorate_runtime::{clock, flight};
use tokio::sync::watch;

use super::{Kv, Role};
use crate::config::Config;

/// How many configuration events come before the first configuration of a chain.
const CONFIGURATION_PREFIX_LEN: u64 = 1;
/// The shortest time that a member of the `_system` log waits for its leader before it tries to lead.
const LEADER_PATIENCE: Duration = Duration::from_millis(150);
/// How many applied commands a member of the `_system` log keeps. A copy of its state is cheap, and it gets no share of the memory budget.
const SYSTEM_KEPT_LEN_MAX: usize = 4_096;

/// Processes, each with the address at which others reach it.
pub type Processes = Vec<(Pid, Role)>;

/// Gives each process an epoch that is later than every epoch that other nodes may know of this node.
///
/// Other nodes may remember epochs of a data folder that was lost since, or replaced by an older copy. If one of those epochs came again,
/// they would take new operations for old ones, which they have answered. If the wall clock was set back, the new epoch counts as an old
/// one: other nodes ignore this node until the clock has caught up, and no data is at risk.
pub fn start_new_epoch(processes: &mut Processes) {
    let before = clock::epoch_min();
    for (_, process) in processes {
        process.start_after(before);
    }
}

/// The member and the client of the chain of `keyspace`. Without a `lease_term`, the member serves reads without a lease.
pub fn chain_processes(
    me: NodeId,
    keyspace: u32,
    members: &[NodeId],
    lease_term: Option<Duration>,
    kv: Kv,
) -> Processes {
    let configuration = Configuration::new(CONFIGURATION_PREFIX_LEN, members.to_vec());
    let options = NodeOptions { lease_term, joins_time_out: true, ..NodeOptions::default() };
    let member = chain::Node::new(me, configuration, options, kv).observed_by(Pid::outside(me.0, keyspace));
    let client = Client::new(ClientBounds::default()).measuring();
    vec![
        (Pid::chain(me.0, keyspace), Role::Chain(chain::Role::Node(Box::new(member)))),
        (Pid::client(me.0, keyspace), Role::Chain(chain::Role::Client(client))),
    ]
}

/// The member and the client of a log by consensus that began with `voters`. `remembers` is as for [`system_processes`].
///
/// # Errors
/// When `voters` cannot be the members of a log.
pub fn consensus_processes(
    config: &Config,
    keyspace: u32,
    voters: Vec<NodeId>,
    remembers: bool,
    kv: Kv,
) -> anyhow::Result<Processes> {
    let me = config.node_id();
    let options = log::NodeOptions {
        patience_min: config.bounds.failover_min(),
        read_rounds: config.bounds.read_rounds,
        ..consensus_options()
    };
    let outside = Pid::outside(me.0, keyspace);
    let member = log::Node::new(me, log::Members::first(voters)?, options, kv).observed_by(outside).shown_to(outside);
    let member = member.with_nonce(rand::random());
    let member = if remembers { member.begun_anew() } else { member };
    let client = log::Client::new(log::ClientBounds::default()).measuring();
    Ok(vec![
        (Pid::consensus(me.0, keyspace), Role::Consensus(log::Role::Node(Box::new(member)))),
        (Pid::client(me.0, keyspace), Role::Consensus(log::Role::Client(client))),
    ])
}

/// The storage of the registers of `keyspace` on the disk with the name `disk`, and their client.
pub fn register_processes(me: NodeId, keyspace: u32, disk: u64, configuration: abd::Configuration) -> Processes {
    let storage = abd::Storage::new(me, disk, configuration.clone());
    let client = abd::Client::new(configuration, abd::ClientOptions::default()).measuring();
    vec![
        (Pid::storage(me.0, keyspace), Role::Registers(abd::Role::Storage(storage))),
        (Pid::client(me.0, keyspace), Role::Registers(abd::Role::Client(client))),
    ]
}

/// The member, the client and the swami of the `_system` log. `remembers` is false for a node whose disk was lost: the member promises
/// nothing until the other members have told it what it had promised. The swami removes no member, and the member replaces no leader,
/// that was silent for less than `failover_min`.
///
/// # Errors
/// When `members` cannot be the members of a log.
pub fn system_processes(
    me: NodeId,
    members: Vec<NodeId>,
    remembers: bool,
    failover_min: Duration,
) -> anyhow::Result<Processes> {
    let members = log::Members::first(members)?;
    let options = log::NodeOptions {
        patience: LEADER_PATIENCE,
        patience_max: Some(swami::PATIENCE_MAX),
        patience_min: failover_min,
        lease: Some(swami::LEASE),
        kept_len_max: SYSTEM_KEPT_LEN_MAX,
        ..log::NodeOptions::default()
    };
    let pid = |of: fn(u32, u32) -> Pid| of(me.0, SYSTEM_KEYSPACE);
    let member = log::Node::new(me, members, options, System::default());
    let member = member.observed_by(pid(Pid::swami)).with_nonce(rand::random());
    let member = if remembers { member.begun_anew() } else { member };
    let client = log::Client::new(log::ClientBounds::default()).measuring();
    let swami = Swami::new(pid(Pid::client), swami::LEASE).patient(swami::PATIENCE_MAX).waiting_at_least(failover_min);
    let swami = swami.observed_by(Pid::outside(me.0, 0));
    Ok(vec![
        (pid(Pid::consensus), Role::System(swami::Role::Log(Box::new(member)))),
        (pid(Pid::client), Role::System(swami::Role::Client(client))),
        (pid(Pid::swami), Role::System(swami::Role::Swami(Box::new(swami)))),
    ])
}

/// For the loop of the keyspace in `folder`, whose log is cut when it has grown by `cut_growth_bytes`. It knows no other node yet.
pub fn host_config(config: &Config, folder: &Path, cut_growth_bytes: u64) -> HostConfig {
    let mut host = HostConfig::new(NetConfig::new(config.cluster.clone(), config.node_id(), [].into()));
    host.wal.bytes_max = config.bounds.log_bytes;
    host.wal.reserve_bytes = config.bounds.log_reserve_bytes();
    host.compact_growth_bytes = cut_growth_bytes;
    host.flight_path = Some(folder.join(flight::FILE));
    host
}

/// Waits for the signal to stop.
pub async fn until_stopped(mut stopped: watch::Receiver<bool>) {
    // An error means that the sender is gone, which also means to stop.
    let _ = stopped.wait_for(|stopped| *stopped).await;
}
