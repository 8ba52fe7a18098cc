//! A process and what it may do.
//!
//! | rule | why |
//! |------|-----|
//! | no message leaves before every record that it depends on is on disk | output commit: a process never forgets what it told others |
//! | durable state changes only in [`Process::replay`] | live, after a restart and from a snapshot are one code path |
//! | `now` is a reading of the local chip clock | the clocks of two nodes are never compared, only durations are |
//! | randomness comes from [`Context::choose`] | random in the runtime, seeded in the simulator, exhaustive in the explorer |
//!
//! Source: Elnozahy et al., "A Survey of Rollback-Recovery Protocols", 2002, section 2.4 (output commit).

use alloc::vec::Vec;
use core::fmt::Debug;
use core::ops::Range;
use core::time::Duration;

use crate::outbox::{AlarmChange, Outbox};
use crate::pid::{NodeId, Pid, Service};
use crate::time::Instant;

/// A deterministic state machine that receives events and responds with effects.
pub trait Process: Sized {
    /// The messages of this protocol.
    type Message: Clone + Debug;
    /// Names of alarms. Setting an alarm again replaces it.
    type Timer: Copy + Ord + Debug;
    /// One record of the write-ahead log.
    type Record: Clone + Debug;

    /// Takes one step.
    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>);

    /// Folds one record into the durable state. Durable state changes only here: [`Context::append`] calls this at once, and after a
    /// restart the host calls it for every record that survived.
    fn replay(&mut self, record: Self::Record);

    /// The shortest log that has the same durable state: a snapshot.
    fn compact(&self) -> impl Iterator<Item = Self::Record>;

    /// How far the storage that the process has beside its log is durable, if it has any.
    fn stored(&self) -> u64 {
        0
    }

    /// What [`Process::compact`] would return if that storage had all that the process has applied, and how far it would be durable then.
    /// These records may replace the log up to now only once [`Process::stored`] is that far.
    fn compact_ahead(&self) -> (u64, Vec<Self::Record>) {
        (0, self.compact().collect())
    }
}

/// What a process receives.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Event<P: Process> {
    /// The process begins, for the first time or after a restart. Its records have been replayed.
    Start,
    /// A message arrived: perhaps late, perhaps twice, perhaps out of order.
    Message {
        /// Who sent it.
        from: Pid,
        /// What it says.
        message: P::Message,
    },
    /// An alarm that the process had set rings.
    Alarm(P::Timer),
}

impl<P: Process> Event<P> {
    /// The same event for one of the roles that the process consists of; see [`Context::role`].
    #[must_use]
    pub fn role<Q>(self) -> Event<Q>
    where
        Q: Process<Message = P::Message, Timer = P::Timer>,
    {
        match self {
            Self::Start => Event::Start,
            Self::Message { from, message } => Event::Message { from, message },
            Self::Alarm(timer) => Event::Alarm(timer),
        }
    }
}

/// A source of choices: random, seeded or exhaustive.
pub trait Choose {
    /// Chooses an index, counted from 0, below `count`, which is at least 1.
    fn choose(&mut self, count: usize) -> usize;
}

/// What a process can use during one step.
pub struct Context<'a, P: Process> {
    /// The address of the process itself.
    pub me: Pid,
    /// A reading of the local chip clock. Only differences between two readings of the same node mean anything.
    pub now: Instant,
    orders: &'a mut dyn Orders<P::Message, P::Timer, P::Record>,
    chance: &'a mut dyn Choose,
}

/// Where the orders of a process go: its outbox. The trait names the types of the orders and not the process, so that a process that
/// consists of several roles can hand its context on to one of them.
pub(crate) trait Orders<M, T, R> {
    fn push_send(&mut self, to: Pid, message: M, without: usize);
    fn push_record(&mut self, record: R);
    fn push_alarm(&mut self, change: AlarmChange<T>);
}

/// Translates the orders of a part into the types of the whole process.
struct Within<'a, M, T, R> {
    whole: &'a mut dyn Orders<M, T, R>,
}

impl<M, T, R, A: Into<M>, B: Into<T>, C: Into<R>> Orders<A, B, C> for Within<'_, M, T, R> {
    fn push_send(&mut self, to: Pid, message: A, without: usize) {
        self.whole.push_send(to, message.into(), without);
    }

    fn push_record(&mut self, record: C) {
        self.whole.push_record(record.into());
    }

    fn push_alarm(&mut self, change: AlarmChange<B>) {
        self.whole.push_alarm(match change {
            AlarmChange::Set(timer, after) => AlarmChange::Set(timer.into(), after),
            AlarmChange::Stop(timer) => AlarmChange::Stop(timer.into()),
        });
    }
}

impl<'a, P: Process> Context<'a, P> {
    /// The context that a host builds before each step.
    pub fn new(me: Pid, now: Instant, outbox: &'a mut Outbox<P>, chance: &'a mut dyn Choose) -> Self {
        Self { me, now, orders: outbox, chance }
    }

    /// The same context for one of the roles that the process consists of. The role has the same messages, alarms and records.
    pub fn role<Q>(&mut self) -> Context<'_, Q>
    where
        Q: Process<Message = P::Message, Timer = P::Timer, Record = P::Record>,
    {
        Context { me: self.me, now: self.now, orders: &mut *self.orders, chance: &mut *self.chance }
    }

    /// Lets a part of the process take a step. The part has its own messages, alarms and records, and those of the whole include them.
    pub fn part<Q, R>(&mut self, step: impl FnOnce(&mut Context<'_, Q>) -> R) -> R
    where
        Q: Process<Message: Into<P::Message>, Timer: Into<P::Timer>, Record: Into<P::Record>>,
    {
        let mut orders = Within { whole: &mut *self.orders };
        step(&mut Context { me: self.me, now: self.now, orders: &mut orders, chance: &mut *self.chance })
    }

    /// The address of the same process on `node`.
    #[must_use]
    pub fn peer(&self, node: NodeId) -> Pid {
        Pid { node, ..self.me }
    }

    /// The address of the client that belongs to this process, on the same node.
    #[must_use]
    pub fn own_client(&self) -> Pid {
        Pid { service: Service::Client, ..self.me }
    }

    /// Sends `message` to `to` once every record appended before this call is durable.
    pub fn send(&mut self, to: Pid, message: P::Message) {
        self.orders.push_send(to, message, 0);
    }

    /// Sends a message that does not depend on the newest `count` records that this process appended since it started. It leaves as
    /// soon as the records before them are durable.
    ///
    /// The process must be able to say why that is safe: what the message claims must hold even if these records are lost.
    pub fn send_without(&mut self, count: usize, to: Pid, message: P::Message) {
        self.orders.push_send(to, message, count);
    }

    /// Writes `record` to the log and folds it into the state of `process`. Other processes hear of the new state only after the record
    /// is durable.
    pub fn append(&mut self, process: &mut P, record: P::Record) {
        self.orders.push_record(record.clone());
        process.replay(record);
    }

    /// Sets the alarm `timer` to ring once, after a time within `after`. If the alarm is set already, this replaces it.
    pub fn set(&mut self, timer: P::Timer, after: Range<Duration>) {
        self.orders.push_alarm(AlarmChange::Set(timer, after));
    }

    /// Stops the alarm `timer`, if it is set.
    pub fn stop(&mut self, timer: P::Timer) {
        self.orders.push_alarm(AlarmChange::Stop(timer));
    }

    /// Chooses one of `options`: at random in production, by seed in the simulator, and each of them in the explorer.
    ///
    /// # Panics
    /// If there is nothing to choose from.
    pub fn choose<'o, T>(&mut self, options: &'o [T]) -> &'o T {
        assert!(!options.is_empty(), "a choice needs at least one option");
        let index = if options.len() == 1 { 0 } else { self.chance.choose(options.len()) };
        &options[index]
    }
}
