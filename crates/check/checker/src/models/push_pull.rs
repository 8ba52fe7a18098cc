//! Instances of the gossip store: replicas whose clocks differ, and askers that write to them.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_model::time::HybridTime;
use quorate_model::{Context, Event, Instant, NodeId, Pid, Process};
use quorate_protocols::gossip::push_pull::{
    Entry, Held, LocalMessage, Message, Progress, Record, Replica, ReplicaOptions, Request, Stamp, Timer,
};

use super::requests::drawn_people;
use crate::cast::{Cast, Status, View};
use crate::simulate::{Bounds, Draw, Severity};

type CastMessage = Message<u32, u64>;
type Store = Replica<u32, u64>;

/// An offset of the wall clock in milliseconds, and the request that is made with it.
pub type TimedRequest = (u64, Request<u32, u64>);

/// A replica with a stub host that tells it the time. The wall clock is the chip clock plus the offset in the request.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Hosted {
    /// The replica.
    pub replica: Store,
    /// Whether a write ever lost at once against a newer entry that the replica already held.
    pub overruled: bool,
    /// The entries that the replica accepts before its first start.
    initial: Vec<Entry<u32, u64>>,
}

fn wall_ms(now: Instant) -> u64 {
    now.since(Instant::default()).as_millis() as u64
}

impl Process for Hosted {
    type Message = CastMessage;
    type Timer = Timer;
    type Record = Record<u32, u64>;

    fn on(&mut self, mut event: Event<Self>, cx: &mut Context<'_, Self>) {
        let now_ms = wall_ms(cx.now);
        let mut write = None;
        if let Event::Message { message: Message::Local(LocalMessage::Ask { wall_ms, request, .. }), .. } = &mut event {
            *wall_ms += now_ms;
            let Request::Write(key, value) = *request;
            write = Some((key, value));
        }
        let is_start = matches!(event, Event::Start);
        if is_start && self.replica.progress() == Progress::default() {
            for (number, entry) in (1..).zip(self.initial.clone()) {
                cx.append(self, Record::Accepted { number, clock: entry.stamp.time, entry });
            }
        }
        self.replica.on(event.role(), &mut cx.role());
        if is_start {
            let message = Message::Local(LocalMessage::WallClock { wall_ms: now_ms });
            self.replica.on(Event::Message { from: cx.me, message }, &mut cx.role());
        }
        if let Some((key, value)) = write {
            self.overruled |= self.replica.held(&key).and_then(|held| held.value) != value;
        }
    }

    fn replay(&mut self, record: Record<u32, u64>) {
        self.replica.replay(record);
    }

    fn compact(&self) -> impl Iterator<Item = Record<u32, u64>> {
        self.replica.compact()
    }
}

/// An instance. Replicas live on the nodes from 1 on.
#[derive(Clone, Debug)]
pub struct Shape {
    /// The options of the replicas, including the list of all replicas.
    pub options: ReplicaOptions,
    /// What all replicas hold from the beginning.
    pub held: Vec<(u32, u64)>,
    /// The askers: the node of each, and its requests in order.
    pub people: Vec<(u32, Vec<TimedRequest>)>,
    /// Whether disks may be lost.
    pub losable: bool,
    /// Changes each replica before it starts. Tests use it to break a rule.
    pub alter: fn(Store) -> Store,
}

impl Shape {
    /// Replicas that drop a tombstone as soon as all replicas have it.
    #[must_use]
    pub fn new(replica_count: u32, people: Vec<(u32, Vec<TimedRequest>)>) -> Self {
        let replicas = (1..=replica_count).map(NodeId).collect();
        let options = ReplicaOptions { tombstones_for: Duration::ZERO, ..ReplicaOptions::new(replicas) };
        Self { options, held: Vec::new(), people, losable: false, alter: |replica| replica }
    }

    /// The same, with every replica altered.
    #[must_use]
    pub fn altered(self, alter: fn(Store) -> Store) -> Self {
        Self { alter, ..self }
    }
}

/// A random instance: one to six replicas, of which each tells all others or some, and up to five askers.
#[must_use]
pub fn drawn(draw: &mut Draw) -> Shape {
    let replica_count = draw.up_to(6);
    let people = drawn_people(replica_count, 12, draw, |draw, value| {
        let written = draw.per_mille(600).then_some(value.into());
        (draw.below(3), Request::Write(draw.below(4) as u32, written))
    });
    let shape = Shape::new(replica_count, people);
    let options = ReplicaOptions {
        push_len: *draw.pick(&[0, 1, 2, 5]),
        tombstones_for: Duration::from_secs(draw.below(10)),
        ahead_max: Duration::from_secs(*draw.pick(&[60, 3600])),
        message_weight_max: *draw.pick(&[100, 1 << 20]),
        ..shape.options.clone()
    };
    Shape { options, ..shape }
}

/// Like [`drawn`], with disk losses, and tombstones that are kept long enough for them.
#[must_use]
pub fn drawn_losable(draw: &mut Draw) -> Shape {
    let shape = drawn(draw);
    let under_way_max = severity().lasts_max * 2;
    let options =
        ReplicaOptions { ahead_max: under_way_max, tombstones_for: under_way_max * 2, ..shape.options.clone() };
    Shape { options, losable: true, ..shape }
}

/// Faults that last a little longer than comparisons take, and lost disks.
#[must_use]
pub fn severity() -> Severity {
    Severity { disk_losses_max: 3, lasts_max: Duration::from_secs(5), ..Severity::default() }
}

/// After everything is healed: each replica offers to each other one, and tombstones are forgotten.
#[must_use]
pub fn bounds() -> Bounds {
    Bounds { settles_for: Duration::from_secs(120), ..Bounds::default() }
}

fn replica(shape: &Shape, node: u32, epoch_min: u64) -> Hosted {
    let replica = Store::new(NodeId(node), shape.options.clone()).with_epoch_min(epoch_min);
    let initial = (1..).zip(&shape.held).map(|(counter, (key, value))| {
        let stamp = Stamp { time: HybridTime { wall_ms: 0, counter }, node: NodeId(1) };
        Entry { key: *key, value: Some(*value), stamp }
    });
    Hosted { replica: (shape.alter)(replica), overruled: false, initial: initial.collect() }
}

/// The cast of an instance, with the claims that hold whatever happens.
#[must_use]
pub fn cast(shape: &Shape) -> Cast<Hosted> {
    let mut cast = Cast::new();
    for node in &shape.options.replicas {
        cast = cast.process(Pid::storage(node.0, 0), replica(shape, node.0, 1));
    }
    let ask = |token, (wall_ms, request): &TimedRequest| {
        Message::Local(LocalMessage::Ask { token, wall_ms: *wall_ms, request: request.clone() })
    };
    cast = cast.people(&shape.people, |node| Pid::storage(node, 0), ask);
    if shape.losable {
        let shape = shape.clone();
        let begins = move |pid: Pid, loss: u64| replica(&shape, pid.node.0, 1000 * (loss + 1));
        cast = cast.disks_may_be_lost(begins, nothing_is_only_on);
    } else {
        cast = cast.always("what was answered stands there, or something newer", answered_writes_are_durable);
    }
    cast.answers(|ask, said| match (ask, said) {
        (
            Message::Local(LocalMessage::Ask { token, .. }),
            Message::Local(LocalMessage::Answered { token: answered, .. }),
        ) => token == answered,
        _ => false,
    })
    .always("a write stands when it was made", |view| view.processes().all(|(_, it)| !it.overruled))
    .always("what a replica holds is on its disk, or on its way there", what_is_held_is_written)
    .always("what was forgotten deleted something that nobody holds any more", nothing_comes_back)
    .sometimes("everything is answered", |view| view.all_answered())
    .compaction_is_faithful()
}

/// The cast of an instance to simulate: after the faults end, all replicas converge.
#[must_use]
pub fn simulated(shape: &Shape) -> Cast<Hosted> {
    cast(shape)
        .finally("all hold the same in the end, and nothing that was answered is lost", has_converged)
        .sometimes("all is forgotten that was deleted", has_forgotten)
}

/// All replicas hold the same values, and no acknowledged write lost against an older one.
#[must_use]
pub fn has_converged(view: &View<'_, Hosted>) -> bool {
    let all: Vec<_> = view.processes().map(|(_, it)| &it.replica).collect();
    let live = |replica: &Store| -> BTreeSet<(u32, Option<u64>, Stamp)> {
        let live = replica.entries().filter(|(_, held)| held.value.is_some());
        live.map(|(key, held)| (*key, held.value, held.stamp)).collect()
    };
    let same = all.windows(2).all(|pair| live(pair[0]) == live(pair[1]));
    same && answered(view).all(|(_, key, stamp)| all.iter().all(|replica| is_past(view, replica, key, stamp)))
}

/// No replica remembers a deletion.
#[must_use]
pub fn has_no_tombstones(view: &View<'_, Hosted>) -> bool {
    view.processes().all(|(_, it)| it.replica.status().tombstones == 0)
}

/// All replicas forgot a deletion.
#[must_use]
pub fn has_forgotten(view: &View<'_, Hosted>) -> bool {
    has_no_tombstones(view) && view.processes().all(|(_, it)| it.replica.progress().horizon > HybridTime::default())
}

/// The replica, key and stamp of each acknowledged write.
fn answered<'v>(view: &'v View<'_, Hosted>) -> impl Iterator<Item = (Pid, u32, Stamp)> + 'v {
    view.asked().filter_map(|asked| match (asked.ask, asked.status) {
        (
            Message::Local(LocalMessage::Ask { request: Request::Write(key, _), .. }),
            Status::Answered(Message::Local(LocalMessage::Answered { stamp, .. })),
        ) => Some((Pid::storage(asked.asker.node.0, 0), *key, *stamp)),
        _ => None,
    })
}

/// Whether the replica holds that write or a later one, or has forgotten one that deleted it.
fn is_past(view: &View<'_, Hosted>, replica: &Store, key: u32, stamp: Stamp) -> bool {
    match replica.held(&key) {
        Some(held) => held.stamp >= stamp,
        None => stamp.time <= replica.progress().horizon && may_be_deleted(view, key, stamp),
    }
}

/// Whether an asker may have deleted the key after the write with this stamp.
fn may_be_deleted(view: &View<'_, Hosted>, key: u32, stamp: Stamp) -> bool {
    view.asked().any(|asked| match (asked.ask, asked.status) {
        (Message::Local(LocalMessage::Ask { request: Request::Write(deleted, None), .. }), status)
            if *deleted == key =>
        {
            match status {
                Status::Answered(Message::Local(LocalMessage::Answered { stamp: deletion, .. })) => *deletion >= stamp,
                Status::Waiting => false,
                _ => true,
            }
        }
        _ => false,
    })
}

/// Whether every acknowledged write is on the disk of a node other than `node`.
fn nothing_is_only_on(view: &View<'_, Hosted>, node: NodeId) -> bool {
    let others: Vec<_> = view.processes().map(|(pid, _)| pid).filter(|pid| pid.node != node).collect();
    let is_elsewhere = |key, stamp| others.iter().any(|pid| is_past(view, &view.durable(*pid).replica, key, stamp));
    answered(view).all(|(_, key, stamp)| is_elsewhere(key, stamp))
}

fn answered_writes_are_durable(view: &View<'_, Hosted>) -> bool {
    answered(view).all(|(pid, key, stamp)| is_past(view, &view.durable(pid).replica, key, stamp))
}

fn what_is_held_is_written(view: &View<'_, Hosted>) -> bool {
    let entries = |it: &Hosted| -> Vec<(u32, Held<u64>)> {
        it.replica.entries().map(|(key, held)| (*key, held.clone())).collect()
    };
    view.processes().all(|(pid, it)| view.unsynced_count(pid) > 0 || entries(it) == entries(view.durable(pid)))
}

/// No replica holds a value that was deleted or overwritten before the horizon of any replica.
fn nothing_comes_back(view: &View<'_, Hosted>) -> bool {
    let all: Vec<_> = view.processes().map(|(_, it)| &it.replica).collect();
    let horizon = all.iter().map(|replica| replica.progress().horizon).max().unwrap_or_default();
    answered(view)
        .filter(|(.., stamp)| stamp.time <= horizon)
        .all(|(_, key, stamp)| all.iter().all(|replica| replica.held(&key).is_none_or(|held| held.stamp >= stamp)))
}
