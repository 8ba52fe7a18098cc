//! How the small instance of each protocol is built from its settings.

use std::time::Duration;

use quorate_model::{NodeId, Pid};
use quorate_protocols::abd::Request::{Read, Write};
use quorate_protocols::alf::Terms;
use quorate_protocols::chain::Change;
use quorate_protocols::gossip::{Roles, push_pull};
use quorate_protocols::paxos::log::Lease;

use super::Settings;
use super::instance::{COPIES, CRASHES, Instance, LOSSES, Small};
use crate::explore::{Clocks, Faults};
use crate::models::{
    abd, alf, chain, chain_moves, cluster, gossip, jlb, paxos_log, paxos_register, push_pull as store, swami,
    two_phase_commit as commit,
};

/// The client of the first node appends, and the client of the second node reads.
pub(super) fn chain(settings: &Settings) -> Box<dyn Instance> {
    let (nodes, appends, reads) = (settings.get("nodes"), settings.get("appends"), settings.get("reads"));
    let people = vec![
        (1, (1..=appends).map(|item| chain::ListRequest::Append(0, item)).collect()),
        (nodes.min(2), (0..reads).map(|_| chain::ListRequest::Read(0)).collect()),
    ];
    let cast = chain::cast(&chain::Shape::new(nodes, people));
    Box::new(Small {
        operations: operations(("append", appends), ("read", reads)),
        ..Small::new(cast, settings.faults())
    })
}

fn operations((first, firsts): (&'static str, u32), (second, seconds): (&'static str, u32)) -> Vec<&'static str> {
    (0..firsts).map(|_| first).chain((0..seconds).map(|_| second)).collect()
}

/// The same on a log that Paxos decides. Both clients can still be answered from every state.
pub(super) fn paxos(settings: &Settings) -> Box<dyn Instance> {
    let (nodes, appends, reads) = (settings.get("nodes"), settings.get("appends"), settings.get("reads"));
    let people = vec![
        (1, (1..=appends).map(|item| paxos_log::LogRequest::Append(0, item)).collect()),
        (nodes.min(2), (0..reads).map(|_| paxos_log::LogRequest::Read(0)).collect()),
    ];
    let cast = paxos_log::cast(&paxos_log::Shape::new(nodes, people)).can_always_answer();
    Box::new(Small {
        operations: operations(("append", appends), ("read", reads)),
        ..Small::new(cast, settings.faults())
    })
}

/// Every writer wants another value.
pub(super) fn paxos_register(settings: &Settings) -> Box<dyn Instance> {
    let writes = (1..=settings.get("writers")).map(|value| vec![value.into()]).collect();
    let cast = paxos_register::cast(&paxos_register::Shape::new(settings.get("nodes"), writes));
    Box::new(Small::new(cast.can_always_answer(), settings.faults()))
}

/// One transaction, whose participants vote either way.
pub(super) fn two_phase_commit(settings: &Settings) -> Box<dyn Instance> {
    let form = if settings.is_on("register") { commit::Form::Register } else { commit::Form::Textbook };
    let shape =
        commit::Shape { is_mortal: settings.is_on("mortal"), ..commit::Shape::new(form, settings.get("databases")) };
    Box::new(Small { operations: vec!["commit"], ..Small::new(commit::cast(&shape), settings.faults()) })
}

/// One client writes and another one reads, on nodes without a storage. The first storage is the one that crashes: all are alike.
pub(super) fn abd(settings: &Settings) -> Box<dyn Instance> {
    let (nodes, writes, reads) = (settings.get("nodes"), settings.get("writes"), settings.get("reads"));
    let people = vec![
        (nodes + 1, (1..=writes).map(|value| Write(0, Some(value.into()))).collect()),
        (nodes + 2, (0..reads).map(|_| Read(0)).collect()),
    ];
    let cast = abd::cast(&abd::Shape::new(nodes, people)).can_always_answer();
    let faults = settings.faults().crash_only([Pid::storage(1, 0)]);
    Box::new(Small { operations: operations(("write", writes), ("read", reads)), ..Small::new(cast, faults) })
}

/// Clients that want one lock, whose clocks run apart by a quarter. They do not renew it: the simulator shows how locks last.
pub(super) fn alf(settings: &Settings) -> Box<dyn Instance> {
    let millis = Duration::from_millis;
    let shape = alf::Shape {
        people: settings.get("clients"),
        turns: 1,
        terms: Terms { duration: millis(24), margin: millis(8), every: millis(100) },
        drift_per_million: 250_000,
        mutant: None,
        alter: |holder| holder,
    };
    let clocks = Clocks { rates: vec![millis(8), millis(10)], tick_max: settings.get("ticks") };
    Box::new(Small { clocks: Some(clocks), ..Small::new(alf::awake(&shape), Faults::none().same_max(1)) })
}

/// If a third member can help, two lost messages do not fail a probe, so no member is suspected.
const LOSSES_WITHOUT_SUSPICION: u32 = 2;

/// Members that know each other, or meet by their seeds.
pub(super) fn gossip(settings: &Settings) -> Box<dyn Instance> {
    let (nodes, losses) = (settings.get("nodes"), settings.get(LOSSES));
    let mut shape = gossip::Shape::new(nodes);
    if settings.is_on("strangers") {
        shape = shape.strangers();
    }
    if settings.is_on("silent") {
        shape = shape.mortal(nodes);
        shape.options.health_worst = 0; // without clocks, how long one waits makes no difference
    }
    let mut cast = gossip::explored(&shape);
    let is_disturbed = settings.is_on("silent") || settings.get(CRASHES) > 0 || settings.get(COPIES) > 0;
    let is_heard = losses == 0 || (nodes > 2 && losses <= LOSSES_WITHOUT_SUSPICION);
    if is_heard && !is_disturbed {
        cast = cast.always("nobody who is up is suspected", gossip::nobody_is_slandered);
    }
    Box::new(Small { lasts: Duration::from_secs(3), ..Small::new(cast, settings.faults()) })
}

/// All clients write the same key. The clock of the first one is ahead.
pub(super) fn push_pull(settings: &Settings) -> Box<dyn Instance> {
    let people = (1..=settings.get("nodes")).map(|node| {
        let ahead_ms = if node == 1 { 5 } else { 0 };
        (node, vec![(ahead_ms, push_pull::Request::Write(0, Some(node.into())))])
    });
    let cast = store::cast(&store::Shape::new(settings.get("nodes"), people.collect()));
    let cast = cast.possible("all can still come to hold the same", store::has_converged);
    Box::new(Small::new(cast, settings.faults()))
}

/// The head leaves the chain, or a node joins it, while a client of another member appends and reads.
pub(super) fn moves(settings: &Settings) -> Box<dyn Instance> {
    let nodes = settings.get("nodes");
    let joiner = NodeId(nodes + 1);
    let plan = if settings.is_on("join") {
        vec![Change::Join(joiner), Change::Admit(joiner)]
    } else {
        vec![Change::Leave(NodeId(1))]
    };
    let people = vec![(nodes, vec![chain::ListRequest::Append(0, 1), chain::ListRequest::Read(0)])];
    let cast = chain_moves::cast(&chain_moves::Moves::new((1..=nodes).collect(), plan, people));
    Box::new(Small::new(cast.can_always_answer(), settings.faults()))
}

/// The leader of the `_system` log changes. A change that the previous leader decided may reach the log at any time.
pub(super) fn swami(settings: &Settings) -> Box<dyn Instance> {
    let tick = Duration::from_millis(1);
    let lease = Lease { term: tick * settings.get("lease"), drift_per_million: 0 };
    let cast = swami::changed_late(lease, tick, swami::Alter::default());
    let clocks = Clocks { rates: vec![tick], tick_max: settings.get("ticks") };
    Box::new(Small { clocks: Some(clocks), ..Small::new(cast, Faults::none().same_max(1)) })
}

/// A client of the first node appends and reads. Clocks stand still, so that no lease ends.
pub(super) fn cluster(settings: &Settings) -> Box<dyn Instance> {
    let alarms = u16::try_from(settings.get("alarms")).expect("the range of the setting ends before");
    let faults = settings.faults().alarms_max(alarms).same_max(1);
    Box::new(Small::new(cluster::tiny(settings.get("nodes")), faults))
}

pub(super) fn jlb(settings: &Settings) -> Box<dyn Instance> {
    let usual = jlb::Shape::default();
    let shape = jlb::Shape {
        second: usual.second.filter(|_| settings.get("packets") > 1),
        limit: if settings.is_on("full") { 0 } else { usual.limit },
        evicts: if settings.is_on("evict") { &[Roles::TRACKER] } else { &[] },
        // Nothing polls here, so a lost fleet would never be replaced.
        frees: settings.get(LOSSES) == 0 || (settings.get(CRASHES) == 0 && !settings.is_on("evict")),
        ..usual
    };
    Box::new(Small::new(jlb::cast(&shape), settings.faults().slow_disk(false).crash_only(jlb::mortals())))
}
