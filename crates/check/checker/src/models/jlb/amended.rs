//! Instances whose machines have a deputy, and links that go around a broken path.

use std::ops::Range;
use std::time::Duration;

use quorate_model::{NodeId, Pid, Service};
use quorate_protocols::jlb::{Links, Options, Stage};

use super::aides::Aides;
use super::machine::Career;
use super::{
    CLIENTS, CONTROL_LOG, Crowd, JlbRole, Message, ROLES, TURMOIL, career, fleet_of, flow, machines, packet, pid_of,
    trackers, with_clients,
};
use crate::cast::Cast;
use crate::simulate::Draw;

/// A small instance: one flow, and a deputy that dismisses a live tracker at any time.
#[derive(Clone, Copy, Debug)]
pub struct Amended {
    /// Whether the control log changes the fleet too, without knowing of the deputy; and what then ends the trackers' doubts.
    pub touch: Option<Proof>,
    /// Changes the options. Tests use it to break a rule.
    pub alter: fn(Options) -> Options,
}

/// The ways in which a doubt can end. With all three at once an exploration is too large, so the simulation has that.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Proof {
    /// The deputy's seal.
    Deputy,
    /// The seals of both trackers.
    Trackers,
    /// A recall.
    Recall,
}

/// The cast of an ingress, which is the deputy, two trackers and a host. A process that restarts has only its disk.
#[must_use]
pub fn amended(shape: &Amended) -> Cast<JlbRole> {
    let options = (shape.alter)(Options { tries_max: 2, returns_max: 0, waits_max: 0, ..Options::default() });
    let deputy = pid_of(NodeId(101));
    let equip = |node, aides: &mut Aides| {
        let service = pid_of(node).service;
        aides.seals = shape.touch == Some(if service == Service::Tracker { Proof::Trackers } else { Proof::Deputy });
        aides.writes = service != Service::Tracker || aides.seals;
        aides.is_impatient = shape.touch == Some(Proof::Recall);
    };
    fleet_of([1, 2, 1, 0], options, |_, _| Career::Explored, Some(&equip))
        .tells(Pid::outside(101, 1), deputy, [Message::Request(packet(flow(0), Stage::Opens))])
        .tells(Pid::outside(101, 2), deputy, [Message::Suspect(vec![NodeId(201), NodeId(202)])])
        .tells(Pid::outside(1, 1), CONTROL_LOG, shape.touch.map(|_| Message::Touch))
        .absent(CLIENTS)
        .sometimes("a tracker of an amended fleet has placed the flow", |view| {
            let mut placements = trackers(view).flat_map(|tracker| tracker.placements().values());
            placements.any(|it| it.ballot.revision.is_amended()) && machines(view).any(|it| !it.sockets.is_empty())
        })
}

/// A large instance in which one machine never hears another one. In half of the runs the control log is away for ever, and a tracker dies.
/// In the others machines come and go, and each loses the control log for a while.
#[must_use]
pub fn stranded(crowd: &Crowd, draw: &mut Draw) -> Cast<JlbRole> {
    let crowd = Crowd { counts: [crowd.counts[0], crowd.counts[1].max(2), crowd.counts[2], crowd.counts[3]], ..*crowd };
    let options = (crowd.alter)(Options::default());
    let roles = ROLES.into_iter().zip(crowd.counts);
    let nodes: Vec<_> = roles.flat_map(|((_, _, first), count)| (first..first + count).map(NodeId)).collect();
    let (unheard, deaf, is_for_ever) = (*draw.pick(&nodes), *draw.pick(&nodes), draw.per_mille(500));
    let mut outage = || {
        let begin = draw.between(&(Duration::ZERO..TURMOIL));
        if is_for_ever {
            Duration::ZERO..Duration::MAX
        } else {
            begin..begin + draw.between(&(Duration::ZERO..TURMOIL))
        }
    };
    let outages: Vec<(NodeId, Range<Duration>)> = nodes.iter().map(|node| (*node, outage())).collect();
    let equip = |node, aides: &mut Aides| {
        aides.links = Some(Links::new(options));
        aides.deaf_to = (node == deaf && node != unheard).then_some(unheard);
        aides.outage = outages.iter().find(|(own, _)| *own == node).expect("each node has one").1.clone();
    };
    let suspicions = if is_for_ever { 0 } else { draw.below(8) as usize };
    let careers = |service, at| match (service, at) {
        _ if !is_for_ever => career(service, at, draw),
        (Service::Tracker, 1) => Career::Dies(draw.between(&(Duration::ZERO..TURMOIL / 2))),
        _ => Career::Stays,
    };
    with_clients(fleet_of(crowd.counts, options, careers, Some(&equip)), &crowd, suspicions)
}
