//! Instances of gossip: members that know each other or meet by seeds, one of which may fall silent for good, and what
//! must be true.

use std::sync::Arc;
use std::time::Duration;

use quorate_model::{Context, Event, NodeId, Pid, Process};
use quorate_protocols::gossip::{
    Addresses, Fact, Incarnation, LocalMessage, Member, Message, Options, Profile, Record, Standing, Timer,
};

use crate::cast::{Cast, View};
use crate::simulate::{Bounds, Draw, Drift, Severity};

/// A member that may stop for ever, at any moment. The explorer restarts every process that it crashes, but a check of failure detection
/// needs a member that stays dead.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Mortal {
    /// The member never stops.
    Lives(Member),
    /// The member may stop. It answers, but probes no other member: its alarms are ignored, which keeps instances small.
    MayDie(Member),
    /// The member has stopped.
    Died(NodeId),
}

impl Mortal {
    /// The member, if it has not died.
    #[must_use]
    pub fn member(&self) -> Option<&Member> {
        match self {
            Self::Lives(member) | Self::MayDie(member) => Some(member),
            Self::Died(_) => None,
        }
    }
}

impl Process for Mortal {
    type Message = Message;
    type Timer = Timer;
    type Record = Record;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        if let Self::MayDie(member) = self {
            match event {
                Event::Start => {}
                Event::Alarm(_) => return,
                Event::Message { .. } if *cx.choose(&[false, true]) => *self = Self::Died(member.node()),
                Event::Message { .. } => {}
            }
        }
        let (Self::Lives(member) | Self::MayDie(member)) = self else { return };
        member.on(event.role(), &mut cx.role());
    }

    fn replay(&mut self, record: Record) {
        if let Self::Lives(member) | Self::MayDie(member) = self {
            member.replay(record);
        }
    }

    fn compact(&self) -> impl Iterator<Item = Record> {
        self.member().into_iter().flat_map(Process::compact)
    }
}

/// An instance.
#[derive(Clone, Debug)]
pub struct Shape {
    /// How many members.
    pub member_count: u32,
    /// Whether all know each other from the start. Else each knows its seeds, the first two.
    pub acquainted: bool,
    /// The member that may fall silent for good.
    pub mortal: Option<u32>,
    /// The options of the members.
    pub options: Options,
    /// The members that are asked to leave.
    pub leaves: Vec<u32>,
    /// Changes each member before it starts. Tests use it to break a rule.
    pub alter: fn(Member) -> Member,
}

impl Shape {
    /// Members that know each other, with the fewest helpers and repetitions of rumours.
    #[must_use]
    pub fn new(member_count: u32) -> Self {
        let everyday = Options::default();
        let exchange_after = everyday.round;
        let options = Options { helpers_len: 1, spread_factor: 1, health_worst: 1, exchange_after, ..everyday };
        Self { member_count, acquainted: true, mortal: None, options, leaves: Vec::new(), alter: |member| member }
    }

    /// The same, with members that know only their seeds.
    #[must_use]
    pub fn strangers(self) -> Self {
        Self { acquainted: false, ..self }
    }

    /// The same, with one that may fall silent for good.
    #[must_use]
    pub fn mortal(self, node: u32) -> Self {
        Self { mortal: Some(node), ..self }
    }

    /// The same, with every member altered.
    #[must_use]
    pub fn altered(self, alter: fn(Member) -> Member) -> Self {
        Self { alter, ..self }
    }

    fn nodes(&self) -> impl Iterator<Item = u32> + use<> {
        1..=self.member_count
    }
}

/// A random instance: two to seven members with default options, that meet by seeds.
#[must_use]
pub fn drawn(draw: &mut Draw) -> Shape {
    let member_count = 2 + draw.below(6) as u32;
    let options = Options { exchange_after: Duration::from_secs(10), ..Options::default() };
    let leaves = if draw.per_mille(300) { vec![1 + draw.below(member_count.into()) as u32] } else { Vec::new() };
    Shape { options, leaves, acquainted: draw.per_mille(500), ..Shape::new(member_count) }
}

/// The profile of member `node`.
#[must_use]
pub fn profile(node: u32) -> Profile {
    let [_, a, b, c] = node.to_be_bytes();
    Profile::at(Addresses::all(([10, a, b, c], 7946).into()))
}

/// The fact that `node` is alive in its first epoch.
#[must_use]
pub fn alive(node: u32) -> Arc<Fact> {
    let incarnation = Incarnation { epoch: 1, count: 0 };
    Arc::new(Fact { node: NodeId(node), incarnation, standing: Standing::Alive(Arc::new(profile(node))) })
}

/// The cast of an instance, with the claims that hold whatever happens.
#[must_use]
pub fn cast(shape: &Shape) -> Cast<Mortal> {
    let mut cast = Cast::new();
    for node in shape.nodes() {
        let mut member = Member::new(NodeId(node), vec![NodeId(1), NodeId(2)], profile(node), shape.options.clone());
        if shape.acquainted {
            member = member.knowing(shape.nodes().map(alive));
        }
        let member = (shape.alter)(member);
        let member = if shape.mortal == Some(node) { Mortal::MayDie(member) } else { Mortal::Lives(member) };
        cast = cast.process(Pid::gossip(node), member);
    }
    for &node in &shape.leaves {
        cast = cast.asks(Pid::outside(node, 0), Pid::gossip(node), [Message::Local(LocalMessage::Leave)]);
    }
    let all: Vec<_> = shape.nodes().collect();
    cast.always("nobody holds an incarnation that its member has not reached", move |view| {
        no_incarnation_is_invented(view, &all)
    })
    .always("what a member holds of itself is what it says", |view| {
        view.processes()
            .filter_map(|(_, mortal)| mortal.member())
            .all(|member| member.fact(member.node()).is_none_or(|own| own.is_alive() || own.standing == Standing::Left))
    })
}

/// The cast of an instance to explore. From every state, the members can take a step, and can reach a state in which all know the true
/// standings and spread no more rumours.
#[must_use]
pub fn explored(shape: &Shape) -> Cast<Mortal> {
    cast(shape)
        .steps_until("something can happen until all is known", all_is_known)
        .possible("all can still be known and told", all_is_known_and_told)
}

/// The cast of an instance to simulate. After the faults end, all members learn the true standings and stop spreading rumours.
#[must_use]
pub fn simulated(shape: &Shape) -> Cast<Mortal> {
    cast(shape)
        .finally("all is known in the end", all_is_known)
        .finally("nothing is told any more in the end", all_is_known_and_told)
}

/// Faults that last longer than a suspicion, and clocks that run wrong by up to a tenth.
#[must_use]
pub fn severity() -> Severity {
    Severity {
        faulty_max: Duration::from_secs(120),
        faults_max: 5,
        lasts_max: Duration::from_secs(40),
        drift_max: Drift(100_000),
        ..Severity::default()
    }
}

/// Allows time after the faults for a comparison with lost members, and for the resulting rumours.
#[must_use]
pub fn bounds() -> Bounds {
    Bounds { settles_for: Duration::from_secs(120), ..Bounds::default() }
}

/// Every member knows the true standing of every other: alive if it is up, dead or forgotten if it died, and left if it left.
#[must_use]
pub fn all_is_known(view: &View<'_, Mortal>) -> bool {
    let all: Vec<_> = view.processes().collect();
    let up = || all.iter().filter_map(|(_, it)| it.member());
    up().all(|member| all.iter().all(|(pid, other)| knows_true_standing(member, pid.node, other.member())))
}

/// Like [`all_is_known`], and no member has rumours left, unless it is alone.
#[must_use]
pub fn all_is_known_and_told(view: &View<'_, Mortal>) -> bool {
    let mut up = view.processes().filter_map(|(_, it)| it.member());
    all_is_known(view) && up.all(|member| member.rumours_len() == 0 || member.up_len() <= 1)
}

fn knows_true_standing(member: &Member, node: NodeId, other: Option<&Member>) -> bool {
    let held = member.fact(node);
    match other {
        None => held.is_none_or(|held| !held.is_up()),
        Some(other) => match (held, other.fact(node)) {
            (Some(held), Some(own)) => held.rank() == own.rank(),
            (None, Some(own)) => own.standing == Standing::Left,
            (_, None) => false,
        },
    }
}

/// No member considers a running member suspected or dead.
#[must_use]
pub fn nobody_is_slandered(view: &View<'_, Mortal>) -> bool {
    nobody_is(view, |held| matches!(held.standing, Standing::Suspected { .. } | Standing::Dead))
}

/// No member considers a running member dead.
#[must_use]
pub fn nobody_is_buried_alive(view: &View<'_, Mortal>) -> bool {
    nobody_is(view, |held| held.standing == Standing::Dead)
}

fn nobody_is(view: &View<'_, Mortal>, wronged: fn(&Fact) -> bool) -> bool {
    let all: Vec<_> = view.processes().filter_map(|(_, it)| it.member()).collect();
    all.iter().all(|member| all.iter().all(|other| !member.fact(other.node()).is_some_and(|held| wronged(held))))
}

/// Only a member creates its own incarnations, and its epoch is on disk before another member learns of it.
fn no_incarnation_is_invented(view: &View<'_, Mortal>, nodes: &[u32]) -> bool {
    nodes.iter().all(|&node| {
        let pid = Pid::gossip(node);
        let own = view.process(pid).and_then(Mortal::member);
        let reached = match own.and_then(|member| member.fact(NodeId(node))) {
            Some(own) => own.incarnation,
            // The member is down or has not started. It may have used any incarnation of the last epoch on its disk.
            None => {
                let epoch = view.durable(pid).member().map_or(u64::MAX, Member::epoch).max(1);
                Incarnation { epoch, count: u64::MAX }
            }
        };
        view.processes()
            .filter_map(|(_, it)| it.member())
            .all(|member| member.fact(NodeId(node)).is_none_or(|held| held.incarnation <= reached))
    })
}
