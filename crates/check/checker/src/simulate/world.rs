//! One simulated run: virtual time jumps from event to event.
//!
//! 1. *Faulty*: faults happen as planned, askers send requests.
//! 2. *Healed*: links are good, partitions are over, every node that is not doomed is up; all that is asked must be answered in bounded time.
//! 3. *Settling*: nobody asks; then what must be true at rest is checked, and the history is judged.
//!
//! Every message and record is encoded, framed and decoded on its way, as in production.

mod askers;
mod faults;
mod hosts;
mod judge;
mod send;

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Duration;

use bytes::Bytes;
use quorate_diagram::{Kind, Step};
use quorate_model::codec::{HEADER_BYTES, Header};
use quorate_model::{AlarmChange, DecodeError, NodeId, Pid, Service};

use super::clock::Clock;
use super::disk::Disk;
use super::hosted::{AnyHosted, Input};
use super::network::Network;
use super::plan::Plan;
use super::{Bounds, Draw, Drift, FaultCounts, Links, Simulation, Site, panic_text};
use crate::cast::{AnyMessage, Outline, Status};
use crate::fingerprint::Fingerprinter;
use crate::trace::{Trace, synced};
use hosts::{Greeted, Host};

/// The kind of a message's frame.
const MESSAGE: u8 = 1;

/// How often a log is compacted after a sync, if the process has its own storage. A restart then depends on that storage.
const COMPACTED_PER_MILLE: u32 = 100;

enum ScheduledEvent {
    Arrive { from: usize, to: usize, id: u64, parcel: Parcel },
    Ring { seat: usize, timer: usize, setting: u64 },
    Synced { seat: usize, epoch: u32, count: usize },
    Ask { asker: usize },
    Fault { index: usize },
    FaultEnds { index: usize },
    Restart { node: usize },
    Resume { node: usize, pause: u64 },
    MeshAlarm { node: usize, setting: u64 },
    Greeted(Box<Greeted>),
    Heal,
    End,
}

/// A message on its way.
enum Parcel {
    /// Between processes of one node, a message is never bytes. It comes once and whole.
    Local(AnyMessage),
    Frame(Bytes),
    Damaged(Bytes),
}

struct Seat<'a> {
    pid: Pid,
    node: usize,
    process: Box<dyn AnyHosted + 'a>,
    disk: Disk,
    syncing: bool,
    /// For each timer, the number of its setting, if it is set.
    alarms: Vec<Option<u64>>,
    /// The number of crashes so far. Syncs of an earlier epoch are ignored.
    epoch: u32,
}

impl Seat<'_> {
    fn is_up(&self) -> bool {
        self.process.live().is_some()
    }

    fn alarm(&mut self, timer: usize) -> &mut Option<u64> {
        self.alarms.resize(self.alarms.len().max(timer + 1), None);
        &mut self.alarms[timer]
    }
}

struct Node {
    id: NodeId,
    clock: Clock,
    /// The number of the current pause, if the node is paused.
    paused: Option<u64>,
    slow_factor: u32,
    site: Site,
    sync_fails_for: Option<Duration>,
    /// Until when no sync ends.
    hangs_until: u64,
    host: Host,
}

#[derive(Default)]
struct AskerState {
    next: usize,
    /// The operation that is open.
    open: Option<usize>,
    /// When it was asked.
    since: u64,
}

/// One operation, by its place in the scripts.
struct Invocation {
    asker: usize,
    index: usize,
    invoked: u64,
    returned: u64,
    status: Status<AnyMessage>,
}

pub(super) struct World<'a> {
    outline: &'a Outline,
    plan: &'a Plan,
    bounds: &'a Bounds,
    draw: Draw,
    now: u64,
    sequence: u64,
    queue: BinaryHeap<Reverse<(u64, u64, u32)>>,
    slots: Vec<Option<ScheduledEvent>>,
    free: Vec<u32>,
    seats: Vec<Seat<'a>>,
    nodes: Vec<Node>,
    /// The events that paused nodes receive when they resume.
    deferred: Vec<(usize, ScheduledEvent)>,
    network: Network,
    links: Links,
    askers: Vec<AskerState>,
    done: Vec<Invocation>,
    unfinished: usize,
    longest_wait: u64,
    healed: bool,
    settling: bool,
    events: u64,
    message_count: u64,
    setting_count: u64,
    counts: FaultCounts,
    print: Fingerprinter,
    trace: Option<Trace>,
    seen: Vec<bool>,
    failure: Option<String>,
}

impl<'a> World<'a> {
    /// `process` gives each process before its first start.
    pub fn new(
        outline: &'a Outline,
        process: &dyn Fn(usize) -> Box<dyn AnyHosted + 'a>,
        plan: &'a Plan,
        bounds: &'a Bounds,
        seed: u64,
        traced: bool,
    ) -> Self {
        let mut draw = Draw::seeded(seed, 1);
        let ids = outline.nodes();
        let nodes = ids.iter().enumerate().map(|(node, &id)| Node {
            id,
            clock: Clock::new(plan.drifts.get(node).copied().unwrap_or(Drift(0)), &mut draw),
            paused: None,
            slow_factor: 1,
            site: plan.sites.get(node).copied().unwrap_or_default(),
            sync_fails_for: None,
            hangs_until: 0,
            host: Host::default(),
        });
        let nodes = nodes.collect();
        let seats = outline.pids.iter().enumerate().map(|(index, &pid)| Seat {
            pid,
            node: ids.binary_search(&pid.node).expect("the ids are those of the seats"),
            process: process(index),
            disk: Disk::default(),
            syncing: false,
            alarms: Vec::new(),
            epoch: 0,
        });
        Self {
            outline,
            plan,
            bounds,
            draw,
            now: 0,
            sequence: 0,
            queue: BinaryHeap::new(),
            slots: Vec::new(),
            free: Vec::new(),
            seats: seats.collect(),
            nodes,
            deferred: Vec::new(),
            network: Network::new(ids.len()),
            links: plan.links.clone(),
            askers: outline.askers.iter().map(|_| AskerState::default()).collect(),
            done: Vec::new(),
            unfinished: outline.askers.iter().filter(|asker| !asker.asks.is_empty()).count(),
            longest_wait: 0,
            healed: false,
            settling: false,
            events: 0,
            message_count: 0,
            setting_count: 0,
            counts: FaultCounts::default(),
            print: Fingerprinter::seeded(seed),
            trace: traced.then(Trace::new),
            seen: vec![false; outline.properties.len()],
            failure: None,
        }
    }

    /// Runs to the end. In a traced run a panic is a failure, so that the steps up to it can be drawn.
    pub fn run(mut self) -> Simulation {
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            self.run_events();
            self.check_at_last();
        }));
        let has_panicked = outcome.is_err();
        match outcome {
            Ok(()) => {}
            Err(panic) if self.trace.is_some() => self.failure = Some(panic_text(&*panic)),
            Err(panic) => resume_unwind(panic),
        }
        Simulation {
            failure: self.failure,
            events: self.events,
            simulated: Duration::from_nanos(self.now),
            operations: self.done.len() as u64,
            longest_wait: Duration::from_nanos(self.longest_wait),
            counts: self.counts,
            print: self.print.print(),
            trace: self.trace.unwrap_or_default(),
            seen: self.seen,
            has_panicked,
        }
    }

    fn run_events(&mut self) {
        for node in 0..self.nodes.len() {
            self.restart(node);
        }
        for asker in 0..self.askers.len() {
            self.ask_later(asker);
        }
        for (index, (at, _)) in self.plan.faults.iter().enumerate() {
            self.at(nanos(*at), ScheduledEvent::Fault { index });
        }
        self.at(nanos(self.plan.heals_at), ScheduledEvent::Heal);
        let patience_ends = nanos(self.plan.heals_at + self.bounds.answers_within);
        let mut probation = self.bounds.probation_max;
        while self.failure.is_none() && self.events < self.bounds.stops_after {
            let Some(Reverse((at, _, slot))) = self.queue.pop() else { break };
            self.now = at;
            let scheduled = self.slots[slot as usize].take().expect("a queued slot holds what happens");
            self.free.push(slot);
            self.events += 1;
            if matches!(scheduled, ScheduledEvent::End) {
                if probation.is_zero() || self.is_at_rest() {
                    break;
                }
                self.after(std::mem::take(&mut probation), ScheduledEvent::End);
            }
            if at > patience_ends && !self.settling {
                let within = self.bounds.answers_within;
                self.failure = Some(format!("all is answered within {within:?} after everything is healed"));
                break;
            }
            if self.events > self.bounds.events_max {
                self.failure = Some(format!("a run comes to rest within {} events", self.bounds.events_max));
                break;
            }
            self.dispatch(scheduled);
            if self.events.is_multiple_of(self.bounds.check_every) {
                self.check_state();
            }
            if !self.settling && self.healed && self.unfinished == 0 {
                self.settling = true;
                self.at(self.now + nanos(self.bounds.settles_for), ScheduledEvent::End);
            }
        }
    }

    fn at(&mut self, at: u64, scheduled: ScheduledEvent) {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            (self.slots.len() - 1) as u32
        });
        self.slots[slot as usize] = Some(scheduled);
        self.sequence += 1;
        self.queue.push(Reverse((at, self.sequence, slot)));
    }

    fn after(&mut self, delay: Duration, scheduled: ScheduledEvent) {
        self.at(self.now + nanos(delay), scheduled);
    }

    /// Everything that happens goes into the fingerprint of the run, and into its trace if there is one.
    fn note(&mut self, at: Pid, kind: u64, detail: u64, step: impl FnOnce() -> Step<Pid>) {
        use std::hash::Hasher;
        self.print.write_u64(self.now);
        self.print.write_u64(u64::from(at.node.0) << 32 | u64::from(at.shard) << 8 | kind);
        self.print.write_u64(detail);
        if let Some(trace) = &mut self.trace {
            trace.push(step().at_us(self.now / 1000));
        }
    }

    fn dispatch(&mut self, scheduled: ScheduledEvent) {
        let node = match &scheduled {
            ScheduledEvent::Arrive { to: seat, .. }
            | ScheduledEvent::Ring { seat, .. }
            | ScheduledEvent::Synced { seat, .. } => Some(self.seats[*seat].node),
            ScheduledEvent::MeshAlarm { node, .. } if self.nodes[*node].host.works_for.is_none() => Some(*node),
            ScheduledEvent::Greeted(greeted) if self.nodes[greeted.to].host.works_for.is_none() => Some(greeted.to),
            _ => None,
        };
        if let Some(node) = node.filter(|node| self.nodes[*node].paused.is_some()) {
            self.deferred.push((node, scheduled));
            return;
        }
        match scheduled {
            ScheduledEvent::Arrive { from, to, id, parcel } => self.on_arrive(from, to, id, parcel),
            ScheduledEvent::Ring { seat, timer, setting } => {
                let it = &mut self.seats[seat];
                if it.alarm(timer).take_if(|set| *set == setting).is_some() {
                    let pid = it.pid;
                    let step = self.trace.is_some().then(|| self.outline.labels.alarm(pid, it.process.timer(timer)));
                    self.note(pid, 2, setting, || step.expect("only a traced run asks for the step"));
                    self.step(seat, Input::Alarm { timer });
                }
            }
            ScheduledEvent::Synced { seat, .. } if self.now < self.nodes[self.seats[seat].node].hangs_until => {
                self.at(self.nodes[self.seats[seat].node].hangs_until, scheduled);
            }
            ScheduledEvent::Synced { seat, epoch, count } => {
                if self.seats[seat].epoch == epoch {
                    self.synced(seat, count);
                }
            }
            ScheduledEvent::Ask { asker } => self.ask(asker),
            ScheduledEvent::Fault { index } => self.fault(index),
            ScheduledEvent::FaultEnds { index } => self.fault_ends(index),
            ScheduledEvent::Restart { node } => self.restart(node),
            ScheduledEvent::Resume { node, pause } => {
                if self.nodes[node].paused == Some(pause) {
                    self.resume(node);
                }
            }
            ScheduledEvent::MeshAlarm { node, setting } => self.on_mesh_alarm(node, setting),
            ScheduledEvent::Greeted(greeted) => self.on_greeted(*greeted),
            ScheduledEvent::Heal => self.heal(),
            ScheduledEvent::End => {}
        }
    }

    fn on_arrive(&mut self, from: usize, to: usize, id: u64, parcel: Parcel) {
        let (pid, damaged) = (self.seats[to].pid, matches!(parcel, Parcel::Damaged(_)));
        let message = match parcel {
            Parcel::Local(message) => Ok(message),
            Parcel::Frame(frame) | Parcel::Damaged(frame) => {
                payload(&frame).and_then(|payload| self.seats[to].process.decode(payload))
            }
        };
        match message {
            Err(_) if damaged => {
                self.counts.damaged += 1;
                self.note(pid, 3, id, || Step::new(pid, Kind::Note, "refuses a damaged frame"));
            }
            Err(error) => self.failure = Some(format!("what was encoded is decoded ({error})")),
            Ok(_) if damaged => self.failure = Some("a damaged frame is refused".to_owned()),
            Ok(_) if !self.seats[to].is_up() => self.note(pid, 4, id, || Step::lose(pid, id)),
            Ok(message) => {
                let from = self.seats[from].pid;
                let labels = self.outline.labels;
                self.note(pid, 5, id, || labels.receive(pid, from, id, message.shown()));
                self.step(to, Input::Message { from, message });
            }
        }
    }

    fn step(&mut self, seat: usize, input: Input) {
        let it = &mut self.seats[seat];
        let clock = self.nodes[it.node].clock;
        it.process.step(input, clock.reading(self.now), &mut self.draw, &mut it.disk);
        while let Some(change) = self.seats[seat].process.alarm_change() {
            match change {
                AlarmChange::Set(timer, after) => {
                    self.setting_count += 1;
                    let setting = self.setting_count;
                    let real = clock.real(self.draw.between(&after));
                    *self.seats[seat].alarm(timer) = Some(setting);
                    self.at(self.now + real, ScheduledEvent::Ring { seat, timer, setting });
                }
                AlarmChange::Stop(timer) => *self.seats[seat].alarm(timer) = None,
            }
        }
        self.begin_sync(seat);
        self.release(seat);
    }

    /// Group commit: one sync at a time, for all that is written when it begins.
    fn begin_sync(&mut self, seat: usize) {
        let it = &mut self.seats[seat];
        let count = it.disk.unsynced_count();
        if it.syncing || count == 0 {
            return;
        }
        it.syncing = true;
        let (epoch, factor) = (it.epoch, self.nodes[it.node].slow_factor);
        let mean = if self.healed { self.plan.sync_mean } else { self.plan.sync_mean * factor };
        let lasts = self.draw.around(mean) + self.nodes[it.node].site.sync;
        self.after(lasts, ScheduledEvent::Synced { seat, epoch, count });
    }

    fn synced(&mut self, seat: usize, count: usize) {
        let node = self.seats[seat].node;
        if let Some(down) = self.nodes[node].sync_fails_for.take() {
            self.counts.failed_syncs += 1;
            return self.crash(node, down, false);
        }
        let it = &mut self.seats[seat];
        it.syncing = false;
        if let Err(error) = it.disk.sync(count).and_then(|records| it.process.synced(records)) {
            return self.failure = Some(format!("what was written is read back ({error})"));
        }
        if it.process.has_storage() && it.disk.unsynced_count() == 0 && self.draw.per_mille(COMPACTED_PER_MILLE) {
            it.process.compact(&mut it.disk); // as a host does when the log has grown
        }
        let pid = it.pid;
        self.note(pid, 6, count as u64, || synced(pid, count));
        self.begin_sync(seat);
        self.release(seat);
    }

    fn release(&mut self, seat: usize) {
        while let Some((to, message)) = self.seats[seat].process.release() {
            if to.service == Service::Outside {
                self.on_answer(seat, to, message);
            } else if let Some(target) = self.outline.index_of(to) {
                self.send(seat, target, message);
            } else {
                let from = self.seats[seat].pid;
                assert!(self.outline.absent.contains(&to), "{from} tells {to}, who is neither in the cast nor absent");
            }
        }
    }

    /// Whether the node has died for good.
    fn is_gone(&self, node: usize) -> bool {
        self.healed && self.nodes[node].site.is_doomed
    }

    fn next_message_id(&mut self) -> u64 {
        self.message_count += 1;
        self.message_count - 1
    }
}

fn payload(frame: &Bytes) -> Result<Bytes, DecodeError> {
    let header = Header::read(frame)?;
    let payload = frame.slice(HEADER_BYTES..);
    header.check(&payload)?;
    if header.kind != MESSAGE {
        return Err(DecodeError::Unknown { what: "frame kind", value: header.kind.into() });
    }
    Ok(payload)
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).expect("a run is shorter than 500 years")
}
