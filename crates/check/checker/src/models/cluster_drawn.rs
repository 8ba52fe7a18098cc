//! Random instances of a whole cluster, and the faults that they meet.

use std::time::Duration;

use quorate_control::swami::placement::{PlacementCommand, Reason, Shift};
use quorate_control::swami::{self, Command, PATIENCE_MAX, Query};
use quorate_control::{auth, settings};
use quorate_model::Feature;
use quorate_model::time::Probation;
use quorate_model::{LEVEL_MAX, NodeId};
use quorate_protocols::chain::NodeOptions;
use quorate_protocols::operation::{Local, LocalMessage};
use quorate_protocols::paxos::log::{Lease, Request};

use super::chain::drawn_wish;
use super::cluster::{Alter, CHAIN, Shape, cast, hosted};
use super::cluster_claims::keeps_users;
use super::cluster_part::Part;
use super::requests::drawn_people;
use super::{Lists, ring};
use crate::cast::{Cast, Linking};
use crate::simulate::{Bounds, Draw, Drift, Severity};

/// The greatest error of a clock. The fastest clock runs 1.5 times as fast as the slowest.
const DRIFT_MAX: Drift = Drift(200_000);
/// The drift that leases allow for: exactly that ratio.
const DRIFT_PER_MILLION: u32 = 500_000;

/// The greatest wanted length of the chain.
const LEN_MAX: u32 = 4;

/// The severity of faults in a run.
#[must_use]
pub fn severity() -> Severity {
    Severity {
        faulty_max: Duration::from_secs(8),
        lasts_max: Duration::from_millis(1_500),
        drift_max: DRIFT_MAX,
        disk_losses_max: 3,
        ..Severity::default()
    }
}

/// The limits of simulated runs. A slow sync that began before the faults ended still has to finish.
#[must_use]
pub fn bounds() -> Bounds {
    Bounds { settles_for: Duration::from_secs(20), probation_max: Probation::LONGEST, ..Bounds::default() }
}

/// A random instance.
#[must_use]
pub fn drawn(draw: &mut Draw) -> Shape {
    let node_count = draw.below(3) as u32 + 3;
    let system_count = if node_count == 5 && draw.per_mille(300) { 5 } else { 3 };
    let loses = draw.per_mille(500);
    let len_min = if loses { 2 } else { 1 };
    let (first, member_count) = (draw.below(node_count.into()) as u32, drawn_len(len_min, draw).min(node_count));
    let founders = ring(first, member_count, node_count);
    let wanted_len = if draw.per_mille(700) { member_count } else { drawn_len(len_min, draw) };
    let term = draw.between(&(Duration::from_millis(100)..Duration::from_millis(400)));
    let options = NodeOptions {
        batching: draw.per_mille(500),
        batch_weight_max: *draw.pick(&[16, 1 << 20]),
        copied_weight_max: *draw.pick(&[0, 2, 1 << 20]),
        lease_term: Some(term),
        joins_time_out: true,
        ..NodeOptions::default()
    };
    let stores = draw.per_mille(500);
    Shape {
        node_count,
        system_count,
        chain: CHAIN,
        founders,
        wanted_len,
        level: match draw.below(1_000) {
            0..700 => LEVEL_MAX,
            700..800 => Feature::JoinOffers.level() - 1,
            _ => Feature::LeastCopies.level() - 1,
        },
        lease: Lease { term, drift_per_million: DRIFT_PER_MILLION },
        patience_max: if draw.per_mille(700) { PATIENCE_MAX } else { Duration::ZERO },
        options,
        people: drawn_people(node_count, 16, draw, drawn_wish),
        keepers: (0..draw.below(3)).map(|_| drawn_operator(node_count, len_min, draw)).collect(),
        stores,
        loses,
        hosts: (0..node_count).map(|_| drawn_host(stores, draw)).collect(),
        gossip: Vec::new(),
        alter: Alter::default(),
    }
}

/// Like [`drawn`], with an operator at every node that moves the chain several times, regardless of the other operators.
#[must_use]
pub fn drawn_moving(draw: &mut Draw) -> Shape {
    let drawn = drawn(draw);
    let mut to = |_| {
        let (first, len) = (draw.below(drawn.node_count.into()) as u32, draw.below(2) as u32 + 2);
        Request::Command(Command::Move { name: swami::DEFAULT.to_owned(), to: ring(first, len, drawn.node_count) })
    };
    let keepers = (1..=drawn.node_count).map(|node| (node, (0..3).map(&mut to).collect())).collect();
    Shape { keepers, ..drawn }
}

/// Like [`drawn`], with a rebalancer at every node. Each shifts the chain as it was founded, and gives a shift up, whatever the others do.
#[must_use]
pub fn drawn_shifting(draw: &mut Draw) -> Shape {
    let mut shape = Shape { level: LEVEL_MAX, ..drawn(draw) };
    for node in 1..=shape.node_count {
        let (before, newcomer) = (shape.founders.clone(), NodeId(draw.up_to(shape.node_count)));
        let leaver = if before.contains(&newcomer) { newcomer } else { *draw.pick(&before) };
        let after = before.iter().copied().filter(|node| *node != leaver).chain([newcomer]).collect();
        let shift = Shift { keyspace: CHAIN, before, after, reason: Reason::Zones };
        let first = [PlacementCommand::Begin { is_default_movable: true }, PlacementCommand::Shift(shift)];
        let commands = first.into_iter().chain((0..3).map(|_| PlacementCommand::Cancel(4 + draw.below(8))));
        shape.keepers.push((node, commands.map(|command| Request::Command(Command::Placement(command))).collect()));
    }
    shape
}

/// A drawn cluster. If it has three nodes that keep their disks, they also run the mesh, which makes a run take several times as long.
#[must_use]
pub fn with_some_meshes(draw: &mut Draw) -> Cast<Part> {
    let shape = drawn(draw);
    let has_mesh = Feature::Mesh.is_on(shape.level) && shape.node_count == 3 && !shape.loses;
    if has_mesh { hosted(cast(&shape), Linking::Mesh(|mesh| mesh)) } else { cast(&shape) }
}

/// A drawn cluster with one more operator at every node, which raises the feature level and then adds users.
#[must_use]
pub fn with_users(draw: &mut Draw) -> Cast<Part> {
    let mut shape = Shape { level: 0, ..drawn(draw) };
    for node in 1..=shape.node_count {
        let users = (0..3).map(|at| Command::Auth(Box::new(auth::Change::AddUser(format!("{node}-{at}"), None))));
        let commands = [Command::Level(Feature::Users.level())].into_iter().chain(users);
        shape.keepers.push((node, commands.map(Request::Command).collect()));
    }
    keeps_users(cast(&shape))
}

fn drawn_len(len_min: u32, draw: &mut Draw) -> u32 {
    len_min + draw.below(u64::from(LEN_MAX - len_min) + 1) as u32
}

fn drawn_operator(node_count: u32, len_min: u32, draw: &mut Draw) -> (u32, Vec<Request<Command, Query>>) {
    let at = draw.up_to(node_count);
    let elects = draw.per_mille(300);
    let requests = (0..=draw.below(5)).map(|_| {
        if elects && draw.per_mille(500) {
            return Request::Members(drawn_members(node_count, draw).into());
        }
        let node = NodeId(draw.up_to(node_count));
        Request::Command(match draw.below(13) {
            0..3 => Command::SetLength { chain: CHAIN, len: drawn_len(len_min, draw) },
            3..6 => Command::Drain(node),
            6..9 => Command::Restore(node),
            9..11 => Command::Lead { chain: CHAIN, node },
            12 if node.0 == 1 => failover_min(Duration::from_millis(500)),
            11 => Command::SetLeastCopies { chain: CHAIN, copies: Some(draw.below(2) as u32 + 2) },
            _ if len_min > 1 => Command::Drain(node),
            _ => Command::Remove(node),
        })
    });
    (at, requests.collect())
}

/// The command that sets the shortest lease and timeout.
fn failover_min(time: Duration) -> Command {
    let key = settings::Key::of_cluster(settings::Setting::FailoverMin);
    Command::Settings(settings::Change::Set(key, Some(settings::Value::Time(time))))
}

/// Draws enough members for the `_system` log to survive the loss of a disk.
fn drawn_members(node_count: u32, draw: &mut Draw) -> Vec<NodeId> {
    let first = draw.below(node_count.into()) as u32;
    let len = if node_count == 5 && draw.per_mille(300) { 5 } else { 3 };
    ring(first, len, node_count)
}

/// Draws a host's messages to its member: checkpoints, and sometimes a full disk or a new route.
pub fn drawn_host(stores: bool, draw: &mut Draw) -> Vec<Local<Lists>> {
    let checkpoints = if stores { draw.below(5) } else { 0 };
    let mut tells: Vec<_> = (0..checkpoints).map(|_| LocalMessage::Checkpoint).collect();
    if draw.per_mille(150) {
        tells.extend([LocalMessage::NoSpace, LocalMessage::SpaceAgain]);
    }
    if draw.per_mille(200) {
        tells.insert(0, LocalMessage::Rerouted);
    }
    tells
}
