//! Instances of ALF locks. The holders are those of the client library. The grantor consists of production code: the store, whose log
//! orders claims, and the lease expiry that a head runs. Here the log is on the grantor's own disk.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use quorate_kv::lock::{Mode, Place, QueueRequest, queue, queue_of};
use quorate_kv::{Command, Expiry, Kv, LeaseId, MemoryTable, Op, Put, Revision, Txn, View};
use quorate_model::label::{Label, Labelled};
use quorate_model::{Context, Event, Instant, Machine as _, Pid, Process, wire_enum};
use quorate_protocols::alf::{Holder, Message, Terms, Timer};
use quorate_protocols::part::{self, Contains};

use super::SIMULATED_DRIFT_PER_MILLION;
use crate::cast::{Cast, View as CastView};
use crate::simulate::Draw;

/// The name of the lock.
const NAME: &[u8] = b"lock";
/// The key that holders write under the lock.
const DATA: &[u8] = b"data";

/// One rule of the grantor broken on purpose.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Mutant {
    /// Gives the lock to the newest claimant.
    SkipsQueue,
    /// Dates a lease by its own clock instead of the holder's request.
    NamesDeadline,
    /// Writes without checking the fence.
    ChecksNoFence,
}

/// A holder that has claimed the lock.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Claimant {
    holder: Pid,
    claim: u64,
    asked: Instant,
    is_told: bool,
}

/// The process that grants the lock.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Grantor {
    duration: Duration,
    drift_per_million: u32,
    mutant: Option<Mutant>,
    store: Kv<MemoryTable>,
    expiry: Expiry,
    claimants: BTreeMap<LeaseId, Claimant>,
    /// The fence of the newest grant.
    newest: u64,
    /// Whether a write with an older fence succeeded.
    wrote_late: bool,
}

impl Grantor {
    /// The queue of the lock: its holder, then the waiters.
    fn places(&self) -> Vec<Place> {
        queue(self.store.view(), NAME).iter().filter_map(Place::of).collect()
    }

    fn change(&mut self, command: Command, cx: &mut Context<'_, Self>) {
        cx.append(self, AlfRecord::Command(command));
    }

    fn on_claim(&mut self, lease: LeaseId, claimant: Claimant, cx: &mut Context<'_, Self>) {
        if self.expiry.renewed(lease, cx.now).is_none() {
            let term_ms = i64::try_from(self.duration.as_millis()).expect("it is short");
            self.change(Command::LeaseGrant { id: lease, term_ms }, cx);
            self.expiry.granted(lease, term_ms, cx.now);
        }
        // A crash between the two commands can leave a lease without a place in the queue.
        if self.places().iter().all(|place| place.lease != lease) {
            self.change(Command::Txn(QueueRequest::lock(NAME, lease, Mode::Exclusive, Bytes::new()).join()), cx);
        }
        self.claimants.insert(lease, claimant);
    }

    fn end(&mut self, lease: LeaseId, cx: &mut Context<'_, Self>) {
        if self.store.view().lease(lease).is_some() {
            self.change(Command::LeaseRevoke(lease), cx);
        }
        self.expiry.revoked(lease);
        self.claimants.remove(&lease);
    }

    /// Notifies the claimant that has reached the front of the queue.
    fn wake(&mut self, cx: &mut Context<'_, Self>) {
        let places = self.places();
        let last = places.last().map(|place| place.lease);
        let skips = self.mutant == Some(Mutant::SkipsQueue);
        for place in &places {
            let is_first = place.ahead(self.store.view()).is_none();
            let Some(claimant) = self.claimants.get_mut(&place.lease) else { continue }; // it will ask again
            if claimant.is_told || !(is_first || (skips && last == Some(place.lease))) {
                continue;
            }
            claimant.is_told = true;
            let Claimant { holder, claim, asked, .. } = *claimant;
            self.send_held(holder, claim, place.created.0, asked, cx);
        }
    }

    /// Writes under the lock. Each renewal also stands for a write of its holder, since the network can delay both arbitrarily.
    fn write(&mut self, lease: LeaseId, fence: u64, cx: &mut Context<'_, Self>) {
        let put = Op::Put(Put::new(DATA, fence.to_string()));
        let key = QueueRequest::lock(NAME, lease, Mode::Exclusive, Bytes::new()).key();
        let place = Place { queue: queue_of(NAME), key, created: Revision(fence), lease };
        let txn = place.guard(put);
        let compare = if self.mutant == Some(Mutant::ChecksNoFence) { Vec::new() } else { txn.compare };
        let before = self.store.view().revision();
        self.change(Command::Txn(Txn { compare, ..txn }), cx);
        self.wrote_late |= fence < self.newest && self.store.view().revision() > before;
    }

    fn send_held(&mut self, holder: Pid, claim: u64, fence: u64, asked: Instant, cx: &mut Context<'_, Self>) {
        self.newest = self.newest.max(fence);
        let asked = if self.mutant == Some(Mutant::NamesDeadline) { cx.now } else { asked };
        cx.send(holder, Message::Held { claim, fence, asked });
    }
}

/// The name of a holder's lease: each claim has one of its own.
fn lease_of(holder: Pid, claim: u64) -> LeaseId {
    LeaseId(i64::from(holder.node.0) << 56 | claim.cast_signed())
}

impl Process for Grantor {
    type Message = Message;
    type Timer = AlfTimer;
    type Record = AlfRecord;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        match event {
            Event::Start => {
                self.expiry = Expiry::allowing(self.drift_per_million);
                for (lease, term_ms) in self.store.view().leases() {
                    self.expiry.granted(lease, term_ms, cx.now);
                }
            }
            Event::Alarm(_) => {
                for lease in self.expiry.due(cx.now, usize::MAX) {
                    self.end(lease, cx);
                }
            }
            Event::Message { from: holder, message: Message::Claim { claim, asked } } => {
                let claimant = Claimant { holder, claim, asked, is_told: false };
                self.on_claim(lease_of(holder, claim), claimant, cx);
            }
            Event::Message { from: holder, message: Message::Renew { claim, fence, asked } } => {
                let lease = lease_of(holder, claim);
                let place = self.places().into_iter().find(|place| place.lease == lease && place.created.0 == fence);
                let holds = place.is_some_and(|place| place.ahead(self.store.view()).is_none())
                    && self.expiry.renewed(lease, cx.now).is_some();
                if holds {
                    self.send_held(holder, claim, fence, asked, cx);
                } else {
                    cx.send(holder, Message::Gone { claim });
                }
                self.write(lease, fence, cx); // last: the answer does not wait for it
            }
            Event::Message { from: holder, message: Message::Release { claim } } => {
                self.end(lease_of(holder, claim), cx);
            }
            Event::Message { .. } => {} // meant for holders
        }
        self.wake(cx);
        match self.expiry.next() {
            Some(next) => cx.set(AlfTimer::Grantor(Expire), next - cx.now..next - cx.now),
            None => cx.stop(AlfTimer::Grantor(Expire)),
        }
    }

    fn replay(&mut self, record: AlfRecord) {
        match record {
            AlfRecord::Command(command) => drop(self.store.apply(0, &command)),
            AlfRecord::Base(store) => self.store.restore(store),
        }
    }

    fn compact(&self) -> impl Iterator<Item = AlfRecord> {
        std::iter::once(AlfRecord::Base(self.store.snapshot()))
    }
}

/// The grantor's alarm: the next lease is over.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Expire;

/// A process of the cast.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum AlfRole {
    /// A client that wants the lock.
    Holder(Holder),
    /// The process that grants the lock.
    Grantor(Box<Grantor>),
}

/// The timers of the cast.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum AlfTimer {
    /// A holder's timer.
    Holder(Timer),
    /// The grantor's timer.
    Grantor(Expire),
}

/// A durable record. Only the grantor writes any.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum AlfRecord {
    /// A change of the store.
    Command(Command),
    /// A snapshot of the store.
    Base(View<MemoryTable>),
}

impl Labelled for AlfTimer {
    fn label(&self) -> Label {
        match self {
            Self::Holder(timer) => timer.label(),
            Self::Grantor(Expire) => Label::new("Expire"),
        }
    }
}

impl From<Timer> for AlfTimer {
    fn from(timer: Timer) -> Self {
        Self::Holder(timer)
    }
}

impl Contains<Timer> for AlfTimer {
    fn part(self) -> Option<Timer> {
        if let Self::Holder(timer) = self { Some(timer) } else { None }
    }
}

impl From<Infallible> for AlfRecord {
    fn from(nothing: Infallible) -> Self {
        match nothing {}
    }
}

wire_enum! { AlfRecord, "record", 1 => Command(command), 2 => Base(store), }

impl Process for AlfRole {
    type Message = Message;
    type Timer = AlfTimer;
    type Record = AlfRecord;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        match self {
            Self::Holder(holder) => part::step(holder, event, cx),
            Self::Grantor(grantor) => grantor.on(event.role(), &mut cx.role()),
        }
    }

    fn replay(&mut self, record: AlfRecord) {
        match self {
            Self::Grantor(grantor) => grantor.replay(record),
            Self::Holder(_) => panic!("a holder writes nothing down"),
        }
    }

    fn compact(&self) -> impl Iterator<Item = AlfRecord> {
        self.grantor().into_iter().flat_map(Grantor::compact)
    }
}

impl AlfRole {
    fn holder(&self) -> Option<&Holder> {
        if let Self::Holder(holder) = self { Some(holder) } else { None }
    }

    fn grantor(&self) -> Option<&Grantor> {
        if let Self::Grantor(grantor) = self { Some(grantor) } else { None }
    }
}

/// An instance: one lock, and askers that want it again and again.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    /// How many askers, each with a holder on a node of its own.
    pub people: u32,
    /// How often each wants the lock.
    pub turns: usize,
    /// The terms of the lock's lease.
    pub terms: Terms,
    /// By how much clocks may run apart, in millionths, as far as the grantor knows.
    pub drift_per_million: u32,
    /// The rule that the grantor breaks.
    pub mutant: Option<Mutant>,
    /// Changes each holder before it starts.
    pub alter: fn(Holder) -> Holder,
}

/// A random instance: two to five askers that want the lock up to six times.
#[must_use]
pub fn drawn(draw: &mut Draw) -> Shape {
    let duration = Duration::from_millis(200 + draw.below(2_000));
    Shape {
        people: 2 + draw.below(4) as u32,
        turns: 1 + draw.below(6) as usize,
        terms: Terms::of(duration),
        drift_per_million: SIMULATED_DRIFT_PER_MILLION,
        mutant: None,
        alter: |holder| holder,
    }
}

/// The cast of an instance to simulate: after the faults end, every asker gets the lock.
#[must_use]
pub fn simulated(shape: &Shape) -> Cast<AlfRole> {
    cast(shape).finally("everybody had it", |view| view.all_answered())
}

/// The cast of an instance.
#[must_use]
pub fn cast(shape: &Shape) -> Cast<AlfRole> {
    let Shape { people, turns, terms, drift_per_million, mutant, alter } = *shape;
    let at = Pid::consensus(1, 0);
    let grantor = Grantor {
        duration: terms.duration,
        drift_per_million,
        mutant,
        store: Kv::default(),
        expiry: Expiry::allowing(drift_per_million),
        claimants: BTreeMap::new(),
        newest: 0,
        wrote_late: false,
    };
    let mut cast = Cast::new().process(at, AlfRole::Grantor(Box::new(grantor)));
    for node in 2..people + 2 {
        let (pid, asker) = (Pid::client(node, 0), Pid::outside(node, 0));
        let asks = (0..turns).flat_map(|_| [Message::Lock, Message::Unlock]);
        cast = cast.process(pid, AlfRole::Holder(alter(Holder::new(terms, at, asker)))).asks(asker, pid, asks);
    }
    cast.answers(|ask, said| {
        matches!((ask, said), (Message::Lock, Message::Granted { .. }) | (Message::Unlock, Message::Unlocked))
    })
    .always("one holds the lock at a time, by its own clock", move |view| {
        let holders = (2..people + 2).filter(|node| holds(view, Pid::client(*node, 0)));
        holders.count() <= 1
    })
    .always("who has lost it has the rest of its time to end what is under way", move |view| {
        let ends = |node| {
            let (pid, other) = (Pid::client(node, 0), |node| Pid::client(node, 0));
            let holder = view.process(pid).and_then(AlfRole::holder);
            let is_ending = holder.is_some_and(|holder| !holder.until_others(view.now(pid)).is_zero());
            is_ending && (2..people + 2).any(|next| next != node && holds(view, other(next)))
        };
        !(2..people + 2).any(ends)
    })
    .always("nothing is written late", move |view| {
        !view.process(at).and_then(AlfRole::grantor).is_some_and(|grantor| grantor.wrote_late)
    })
    .sometimes("everybody had it", |view| view.all_answered())
}

/// Like [`cast`], for processes that never pause. Then a holder learns that it has lost the lock before another holder gets it.
#[must_use]
pub fn awake(shape: &Shape) -> Cast<AlfRole> {
    let (people, at) = (shape.people, Pid::consensus(1, 0));
    cast(shape).always("who has lost the lock knows it before anybody else has it", move |view| {
        let Some(grantor) = view.process(at).and_then(AlfRole::grantor) else { return true };
        let places = grantor.places();
        let is_told = |place: &Place| grantor.claimants.get(&place.lease).is_some_and(|claimant| claimant.is_told);
        (2..people + 2).all(|node| {
            let holder = view.process(Pid::client(node, 0)).and_then(AlfRole::holder);
            let Some(fence) = holder.and_then(Holder::fence) else { return true };
            places.iter().any(|place| place.created.0 == fence) || !places.iter().any(is_told)
        })
    })
}

fn holds(view: &CastView<'_, AlfRole>, pid: Pid) -> bool {
    let holder = view.process(pid).and_then(AlfRole::holder);
    holder.is_some_and(|holder| !holder.remaining(view.now(pid)).is_zero())
}
