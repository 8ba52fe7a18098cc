//! One state of a cast, as properties see it.

use std::cell::Cell;

use quorate_model::{Instant, Pid, Process};

/// The progress of an operation of a script.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Status<M> {
    /// The request has not been sent.
    Waiting,
    /// The request has been sent, and awaits its answer.
    Open,
    /// The receiver crashed, or gives no answers. The request may take effect, now or later.
    Unknown,
    /// It was answered.
    Answered(M),
}

impl<M> Status<M> {
    /// Whether it was asked, and neither answered nor lost.
    pub fn is_open(&self) -> bool {
        matches!(self, Self::Open)
    }
}

/// One operation of a script, as a property sees it.
#[derive(Clone, Copy, Debug)]
pub struct Asked<'a, M> {
    /// The asker's pid.
    pub asker: Pid,
    /// The position in the asker's script, counted from 0.
    pub index: usize,
    /// The request.
    pub ask: &'a M,
    /// The progress of the request.
    pub status: Status<&'a M>,
}

/// A message in flight.
#[derive(Clone, Copy, Debug)]
pub struct InFlight<'a, M> {
    /// The sender.
    pub from: Pid,
    /// The receiver.
    pub to: Pid,
    /// The content.
    pub message: &'a M,
    /// How many copies are in flight.
    pub copies: usize,
}

/// What a host shows of its state.
pub(crate) trait HostState<P: Process> {
    fn pid(&self, index: usize) -> Pid;
    fn len(&self) -> usize;
    fn live(&self, index: usize) -> Option<&P>;
    fn durable(&self, index: usize) -> &P;
    fn unsynced_count(&self, index: usize) -> usize;
    fn flight(&self, index: usize) -> Option<InFlight<'_, P::Message>>;
    fn asked(&self, index: usize) -> Option<Asked<'_, P::Message>>;
    fn now(&self, index: usize) -> Instant;
}

/// One state of the whole cast, as properties read it.
///
/// The view records which parts a property reads, so that the explorer need not check the property again when only other parts change.
pub struct View<'a, P: Process> {
    host: &'a dyn HostState<P>,
    read_set: Cell<ReadSet>,
}

/// The parts of a state that a property has read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct ReadSet {
    /// A bit for each process, by its number.
    pub processes: u64,
    /// The requests and answers.
    pub script: bool,
    /// Messages on their way, or a process whose number has no bit.
    pub rest: bool,
}

impl ReadSet {
    fn process(&mut self, index: usize) {
        match u32::try_from(index).ok().and_then(|index| 1_u64.checked_shl(index)) {
            Some(bit) => self.processes |= bit,
            None => self.rest = true,
        }
    }

    /// The union of both sets.
    pub fn and(self, other: Self) -> Self {
        Self {
            processes: self.processes | other.processes,
            script: self.script || other.script,
            rest: self.rest || other.rest,
        }
    }
}

impl<'a, P: Process> View<'a, P> {
    pub(crate) fn new(host: &'a dyn HostState<P>) -> Self {
        Self { host, read_set: Cell::default() }
    }

    /// The parts that were read since the last call.
    pub(crate) fn take_read_set(&self) -> ReadSet {
        self.read_set.take()
    }

    fn look(&self, note: impl FnOnce(&mut ReadSet)) {
        let mut read_set = self.read_set.get();
        note(&mut read_set);
        self.read_set.set(read_set);
    }

    fn index(&self, pid: Pid) -> usize {
        let index = (0..self.host.len())
            .find(|&index| self.host.pid(index) == pid)
            .unwrap_or_else(|| panic!("{pid} is not in the cast"));
        self.look(|read_set| read_set.process(index));
        index
    }

    /// The live state of the process at `pid`, unless it is down.
    ///
    /// # Panics
    /// If the cast has no such pid.
    #[must_use]
    pub fn process(&self, pid: Pid) -> Option<&'a P> {
        self.host.live(self.index(pid))
    }

    /// All processes that are up.
    pub fn processes(&self) -> impl Iterator<Item = (Pid, &'a P)> {
        let host = self.host;
        self.look(|read_set| (0..host.len()).for_each(|index| read_set.process(index)));
        (0..host.len()).filter_map(move |index| Some((host.pid(index), host.live(index)?)))
    }

    /// What the process at `pid` would be after a restart that lost all that is not durable. Only known where crashes
    /// can happen; else it is the process before its first start.
    ///
    /// # Panics
    /// If the cast has no such pid.
    #[must_use]
    pub fn durable(&self, pid: Pid) -> &'a P {
        self.host.durable(self.index(pid))
    }

    /// How many records of the process at `pid` are not durable yet.
    ///
    /// # Panics
    /// If the cast has no such pid.
    #[must_use]
    pub fn unsynced_count(&self, pid: Pid) -> usize {
        self.host.unsynced_count(self.index(pid))
    }

    /// What the clock of the process at `pid` says now, whether the process is up or not, stands still or not.
    ///
    /// # Panics
    /// If the cast has no such pid.
    #[must_use]
    pub fn now(&self, pid: Pid) -> Instant {
        self.look(|read_set| read_set.rest = true);
        self.host.now(self.index(pid))
    }

    /// The messages on their way, in no order that means anything.
    pub fn in_flight(&self) -> impl Iterator<Item = InFlight<'a, P::Message>> {
        let host = self.host;
        self.look(|read_set| read_set.rest = true);
        (0..).map_while(move |index| host.flight(index))
    }

    /// The operations of all scripts, asker by asker.
    pub fn asked(&self) -> impl Iterator<Item = Asked<'a, P::Message>> {
        let host = self.host;
        self.look(|read_set| read_set.script = true);
        (0..).map_while(move |index| host.asked(index))
    }

    /// Whether all scripts are at their end: everything was asked, and answered or lost with the process that was asked.
    #[must_use]
    pub fn all_answered(&self) -> bool {
        self.asked().all(|asked| matches!(asked.status, Status::Answered(_) | Status::Unknown))
    }

    /// The answer to ask number `index` (counted from 0) of `asker`, if there is one yet.
    #[must_use]
    pub fn answer(&self, asker: Pid, index: usize) -> Option<&'a P::Message> {
        self.asked().find(|asked| asked.asker == asker && asked.index == index).and_then(|asked| match asked.status {
            Status::Answered(answer) => Some(answer),
            _ => None,
        })
    }
}
