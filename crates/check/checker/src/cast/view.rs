//! One state of a cast, as properties see it.

use std::any::Any;
use std::cell::Cell;
use std::marker::PhantomData;

use quorate_model::{Instant, Pid};

use super::{AnyMessage, Castable};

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
    /// The same progress, with another form of the answer.
    pub(crate) fn map<'a, N>(&'a self, convert: impl FnOnce(&'a M) -> N) -> Status<N> {
        match self {
            Self::Waiting => Status::Waiting,
            Self::Open => Status::Open,
            Self::Unknown => Status::Unknown,
            Self::Answered(answer) => Status::Answered(convert(answer)),
        }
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

/// What a host shows of its state. Processes are counted from 0, in the order of the cast.
pub trait HostState {
    /// The pid of each process.
    fn pids(&self) -> &[Pid];
    /// The process, unless it is down.
    fn live(&self, index: usize) -> Option<&dyn Any>;
    /// See [`View::durable`].
    fn durable(&self, index: usize) -> &dyn Any;
    /// See [`View::unsynced_count`].
    fn unsynced_count(&self, index: usize) -> usize;
    /// See [`View::now`].
    fn now(&self, index: usize) -> Instant;
    /// Operation number `index` of all scripts, if there are so many.
    fn asked(&self, index: usize) -> Option<Asked<'_, AnyMessage>>;
    /// For each operation that was asked, when that was, and when it was answered, if it was. Real time enters a history only as an
    /// order, so these are places in one observer's sequence of events.
    fn times(&self) -> Vec<Option<(u64, u64)>>;
}

/// One state of the whole cast, as properties read it.
///
/// The view records which parts a property reads, so that the explorer need not check the property again when only other parts change.
pub struct View<'a, P> {
    host: &'a dyn HostState,
    pids: &'a [Pid],
    read_set: Cell<ReadSet>,
    process: PhantomData<&'a P>,
}

/// The parts of a state that a property has read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct ReadSet {
    /// A bit for each process, by its number.
    pub processes: u64,
    /// The requests and answers.
    pub script: bool,
    /// A clock, or a process whose number has no bit.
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

impl<'a, P: Castable> View<'a, P> {
    pub(super) fn new(host: &'a dyn HostState) -> Self {
        Self { host, pids: host.pids(), read_set: Cell::default(), process: PhantomData }
    }

    /// The parts that were read so far.
    pub(super) fn read_set(&self) -> ReadSet {
        self.read_set.get()
    }

    fn look(&self, note: impl FnOnce(&mut ReadSet)) {
        let mut read_set = self.read_set.get();
        note(&mut read_set);
        self.read_set.set(read_set);
    }

    fn index(&self, pid: Pid) -> usize {
        let index = self.pids.iter().position(|seat| *seat == pid);
        let index = index.unwrap_or_else(|| panic!("{pid} is not in the cast"));
        self.look(|read_set| read_set.process(index));
        index
    }

    /// The live state of the process at `pid`, unless it is down.
    ///
    /// # Panics
    /// If the cast has no such pid.
    #[must_use]
    pub fn process(&self, pid: Pid) -> Option<&'a P> {
        self.host.live(self.index(pid)).map(typed)
    }

    /// All processes that are up.
    pub fn processes(&self) -> impl Iterator<Item = (Pid, &'a P)> {
        let host = self.host;
        self.look(|read_set| (0..self.pids.len()).for_each(|index| read_set.process(index)));
        self.pids.iter().enumerate().filter_map(move |(index, pid)| Some((*pid, typed(host.live(index)?))))
    }

    /// What the process at `pid` would be after a restart that lost all that is not durable. Only known where crashes
    /// can happen; else it is the process before its first start.
    ///
    /// # Panics
    /// If the cast has no such pid.
    #[must_use]
    pub fn durable(&self, pid: Pid) -> &'a P {
        typed(self.host.durable(self.index(pid)))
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

    /// The operations of all scripts.
    pub fn asked(&self) -> impl Iterator<Item = Asked<'a, P::Message>> {
        self.operations().map(|Asked { asker, index, ask, status }| {
            let status = status.map(|answer| AnyMessage::get(answer));
            Asked { asker, index, ask: ask.get(), status }
        })
    }

    fn operations(&self) -> impl Iterator<Item = Asked<'a, AnyMessage>> {
        let host = self.host;
        self.look(|read_set| read_set.script = true);
        (0..).map_while(move |index| host.asked(index))
    }

    pub(super) fn times(&self) -> Vec<Option<(u64, u64)>> {
        self.host.times()
    }

    /// Whether all scripts are at their end: everything was asked, and answered or lost with the process that was asked.
    #[must_use]
    pub fn all_answered(&self) -> bool {
        self.operations().all(|asked| matches!(asked.status, Status::Answered(_) | Status::Unknown))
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

fn typed<P: Any>(process: &dyn Any) -> &P {
    process.downcast_ref().expect("all processes of a cast have one type")
}
