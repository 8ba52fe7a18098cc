//! Runs of a cluster in which some machines half fail, with a client at each healthy node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_checker::cast::Linking;
use quorate_checker::models::Lists;
use quorate_checker::models::chain::{ListRequest, Seat as _};
use quorate_checker::models::cluster::{self, Alter};
use quorate_checker::models::paxos_log::{self, LogRequest};
use quorate_checker::simulate::{self, Ailment, Bounds, Course, Draw, Plan, Simulation};
use quorate_control::swami::{Swami, System};
use quorate_model::time::Probation;
use quorate_model::{Feature, LEVEL_MAX, NodeId, Pid};
use quorate_protocols::mesh;
use quorate_protocols::paxos::log;

pub const PAUSE_MAX: Duration = Duration::from_millis(500);

/// Each healthy node is asked this often, from the first second until everything is healed.
pub const ASKED_EVERY: Duration = Duration::from_millis(50);
pub const ASK_COUNT: u32 = 260;
pub const HEALS_AT: Duration = Duration::from_secs(14);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    Chain,
    /// The chain of another keyspace than the default one, of which only the deciding swami hears much.
    OtherChain,
    Consensus,
}

/// The code that a run tests.
#[derive(Clone, Copy)]
pub struct Code {
    pub level: u32,
    pub mesh: fn(mesh::Mesh) -> mesh::Mesh,
    pub swami: fn(Swami) -> Swami,
    pub system: fn(log::Node<System>) -> log::Node<System>,
    pub log: fn(log::Node<Lists>) -> log::Node<Lists>,
}

pub const TODAY: Code = Code { level: LEVEL_MAX, mesh: |it| it, swami: |it| it, system: |it| it, log: |it| it };

/// What the healthy nodes saw of a run.
#[derive(Debug)]
pub struct Seen {
    pub longest_wait: Duration,
    pub pause_max: Duration,
    /// How many changes the chain or the log's lead had when everything was healed, and whether a healthy node was ever out of it.
    pub change_count: u64,
    pub lost_healthy: bool,
}

pub fn bounds() -> Bounds {
    let settles_for = Duration::from_secs(2);
    Bounds {
        settles_for,
        probation_max: Probation::LONGEST,
        check_every: 256,
        events_max: 5_000_000,
        ..Bounds::default()
    }
}

/// Runs `plan`, with a client at each healthy node. Nodes are counted from 1 here.
pub fn run(kind: Kind, node_count: u32, healthy: &[u32], mut plan: Plan, code: Code, seed: u64) -> Seen {
    let asks_at: Vec<_> = (0..ASK_COUNT).map(|at| Duration::from_secs(1) + ASKED_EVERY * at).collect();
    plan.asks_at = vec![asks_at; healthy.len()];
    let links = if Feature::Mesh.is_on(code.level) { Linking::Mesh(code.mesh) } else { Linking::Direct };
    // Each list has a few items, so that judging the history stays cheap.
    let wishes = |node: u32| (0..ASK_COUNT).map(move |at| (at / 8, (at % 4 < 3).then_some(at * 8 + node)));
    let (changes, outs) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
    let simulation: Simulation = match kind {
        Kind::Chain | Kind::OtherChain => {
            let wish = |(key, item): (u32, Option<u32>)| {
                item.map_or(ListRequest::Read(key), |it| ListRequest::Append(key, it))
            };
            let people = healthy.iter().map(|node| (*node, wishes(*node).map(wish).collect())).collect();
            let alter = Alter { swami: code.swami, log: code.system, ..Alter::default() };
            let chain = u32::from(kind == Kind::OtherChain);
            let shape =
                cluster::Shape { chain, people, alter, level: code.level, ..cluster::Shape::production(node_count) };
            let cast = if chain == 0 { cluster::lasting_cast(&shape) } else { cluster::two_chains_cast(&shape) };
            let (changes, outs, healthy) = (Arc::clone(&changes), Arc::clone(&outs), healthy.to_vec());
            let cast = cluster::hosted(cast, links).always("it is noted", move |view| {
                if let Some(member) = view.process(Pid::chain(healthy[0], chain)).and_then(|part| part.member())
                    && !view.all_answered()
                {
                    let configuration = member.configuration();
                    changes.store(configuration.prefix_len() - 1, Ordering::Relaxed);
                    let out = healthy.iter().filter(|node| !configuration.is_member(NodeId(**node)));
                    outs.fetch_add(out.count() as u64, Ordering::Relaxed);
                }
                true
            });
            simulate::run(&cast, &plan, &bounds(), seed, false)
        }
        Kind::Consensus => {
            let wish =
                |(key, item): (u32, Option<u32>)| item.map_or(LogRequest::Read(key), |it| LogRequest::Append(key, it));
            let people = healthy.iter().map(|node| (*node, wishes(*node).map(wish).collect())).collect();
            let shape = paxos_log::Shape { level: code.level, ..paxos_log::Shape::production(node_count, people) };
            let (changes, first) = (Arc::clone(&changes), Pid::consensus(healthy[0], 0));
            let cast = paxos_log::hosted(paxos_log::cast(&shape.altered(code.log)), links);
            let cast = cast.always("it is noted", move |view| {
                if let Some(member) = view.process(first).and_then(|role| role.node()) {
                    changes.store(member.status().promised.counter, Ordering::Relaxed);
                }
                true
            });
            // Each check goes through the whole log.
            let bounds = Bounds { settles_for: Duration::from_secs(8), check_every: 16_384, ..bounds() };
            simulate::run(&cast, &plan, &bounds, seed, false)
        }
    };
    assert_eq!(simulation.failure, None, "{kind:?}, seed {seed}: {plan:?}");
    let (change_count, lost_healthy) = (changes.load(Ordering::Relaxed), outs.load(Ordering::Relaxed) > 0);
    Seen { longest_wait: simulation.longest_wait, pause_max: PAUSE_MAX, change_count, lost_healthy }
}

/// A minority of the nodes is ill. The first has `ailment`, and a second one any.
pub fn run_ill(kind: Kind, node_count: u32, ailment: Ailment, course: Option<Course>, code: Code, seed: u64) -> Seen {
    let mut draw = Draw::seeded(seed, 0);
    let drawn_course = |draw: &mut Draw| course.unwrap_or(*draw.pick(&[Course::Lasting, Course::Flapping]));
    let count = node_count as usize;
    let first = seed as usize % count;
    let mut ailing = vec![(first, ailment, drawn_course(&mut draw))];
    if node_count == 5 && draw.per_mille(700) {
        let second = (first + 1 + draw.below(4) as usize) % count;
        ailing.push((second, *draw.pick(&Ailment::ALL), drawn_course(&mut draw)));
    }
    let is_healthy = |node: &u32| ailing.iter().all(|(other, ..)| *other + 1 != *node as usize);
    let healthy: Vec<_> = (1..=node_count).filter(is_healthy).collect();
    let mut plan = Plan::gray(count, &ailing, HEALS_AT, &mut draw);
    if ailment == Ailment::Stop {
        // TCP keeps the order. A chain needs 100 ms to get over two swapped messages, which is more than a stop may cost.
        plan.links.delay_mean = Duration::ZERO;
    }
    let seen = run(kind, node_count, &healthy, plan, code, seed);
    // A disk cannot be known to hang before its sync has begun, which may be when the pause for the other node ends.
    let is_twofold = ailing.len() > 1 && ailing.iter().any(|(_, ailment, _)| *ailment == Ailment::HangingDisk);
    let seen = Seen { pause_max: if is_twofold { PAUSE_MAX * 2 } else { PAUSE_MAX }, ..seen };
    if seen.longest_wait > seen.pause_max || seen.lost_healthy {
        println!("{kind:?} of {node_count}, seed {seed}, {ailing:?}: {seen:?}");
    }
    seen
}
