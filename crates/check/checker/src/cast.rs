//! A cast: the processes of one instance, the requests that askers send them from outside, and the properties that must hold.
//!
//! The same cast is explored, simulated and played as a scenario, so what is claimed of a protocol is written once.
//!
//! | property | claims | explorer | simulator |
//! |----------|--------|----------|-----------|
//! | always | true in every state | each state | every so many events and at the end |
//! | sometimes | true in at least one state, so that no proof is empty | each state | over all seeds |
//! | possible | from every state there is a way to a state where it is true | on the finished graph, backwards | - |
//! | steps until | every state where it is not true has a next step | each state | - |
//! | finally | true when everything has come to rest | states without a next step | after the faults are healed |
//! | history | true of what was asked and answered | each new history | at the end |
//!
//! Losses, duplicates and crashes are faults, and count neither as a way nor as a next step. Restarts do count: a process that is down
//! comes up again.

mod view;

use std::collections::BTreeSet;

use quorate_model::{Choose, NodeId, Pid, Process, Service};
pub use view::{Asked, InFlight, Status, View};
pub(crate) use view::{HostState, ReadSet};

use crate::history::History;
use crate::linearizable::{self, Keyed, Spec, Timed};

/// A predicate on a state.
pub type Check<P> = Box<dyn Fn(&View<'_, P>) -> bool + Send + Sync>;
/// Builds a process that has lost its disk, from its pid and the number of the loss.
type AfterDiskLoss<P> = Box<dyn Fn(Pid, u64) -> P + Send + Sync>;
/// Whether something may happen to a node in a state.
type NodeCheck<P> = Box<dyn Fn(&View<'_, P>, NodeId) -> bool + Send + Sync>;
/// A check of a history.
pub type HistoryCheck<P> = Box<dyn Fn(&History<<P as Process>::Message>) -> Judged + Send + Sync>;

/// Builds a restarting process, before replay, from the storage that it has outside its log. The arguments are the process as it was last
/// opened, and as it was when it crashed.
pub type Reopen<P> = Box<dyn Fn(Pid, &P, &P, &mut dyn Choose) -> P + Send + Sync>;

/// The most steps that the search for a linear order may take: some seconds and a hundred megabytes. What is explored or
/// simulated needs some thousands.
pub const JUDGE_STEPS_MAX: usize = 1 << 22;

/// The result of checking a history.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Judged {
    /// The claim is true.
    Holds,
    /// The claim is false.
    Fails,
    /// The check reached its limit without a result. The run fails with a message that says so.
    GaveUp,
}

impl From<linearizable::Verdict> for Judged {
    fn from(verdict: linearizable::Verdict) -> Self {
        match verdict {
            linearizable::Verdict::Linearizable(_) => Self::Holds,
            linearizable::Verdict::Not { .. } => Self::Fails,
            linearizable::Verdict::Unfinished => Self::GaveUp,
        }
    }
}

/// What is claimed; see the table of this module.
pub enum Claim<P: Process> {
    /// True in every state.
    Always(Check<P>),
    /// True in at least one state.
    Sometimes(Check<P>),
    /// From every state there is a way to a state where it is true.
    Possible(Check<P>),
    /// Every state where it is not true has a next step.
    StepsUntil(Check<P>),
    /// True in every state that has no next step.
    Finally(Check<P>),
    /// True of every history.
    History(HistoryCheck<P>),
}

/// A claim and its name: a sentence that is printed when it fails.
pub struct Property<P: Process> {
    /// The sentence.
    pub name: String,
    /// What it claims.
    pub claim: Claim<P>,
}

impl<P: Process> Property<P> {
    /// What to print when it does not hold.
    pub(crate) fn broken(&self, judged: Judged) -> String {
        match judged {
            Judged::GaveUp => format!("{}: not judged, since the judge gave up", self.name),
            Judged::Holds | Judged::Fails => self.name.clone(),
        }
    }
}

/// A simulated user outside the system, which sends requests to one process, one at a time.
#[derive(Clone, Debug)]
pub struct Asker<M> {
    /// The asker's pid.
    pub pid: Pid,
    /// The process that receives the requests.
    pub to: Pid,
    /// The requests, in order.
    pub asks: Vec<M>,
    /// Whether the asker waits for each answer. If false, its messages have no answers.
    pub waits: bool,
}

/// One operation of a script in the terms of the specification: the request, and the result if it is known.
pub struct Call<O, R> {
    /// The request.
    pub op: O,
    /// The result, or `None` if the outcome is unknown.
    pub ret: Option<R>,
}

/// When a process may lose its disk, and how it restarts; see [`Cast::disks_may_be_lost`].
pub(crate) struct DiskLoss<P: Process> {
    pub begins: AfterDiskLoss<P>,
    pub may_lose: NodeCheck<P>,
}

/// The processes, askers and properties of one instance.
pub struct Cast<P: Process> {
    pub(crate) seats: Vec<(Pid, P)>,
    pub(crate) askers: Vec<Asker<P::Message>>,
    pub(crate) absent: BTreeSet<Pid>,
    pub(crate) properties: Vec<Property<P>>,
    pub(crate) faithful: Option<fn(&P, &P) -> bool>,
    pub(crate) reopen: Option<Reopen<P>>,
    pub(crate) losable: Option<DiskLoss<P>>,
    pub(crate) answers: fn(&P::Message, &P::Message) -> bool,
}

impl<P: Process> Default for Cast<P> {
    fn default() -> Self {
        Self::new()
    }
}

impl<P: Process> Cast<P> {
    /// An empty cast.
    #[must_use]
    pub fn new() -> Self {
        Self {
            seats: Vec::new(),
            askers: Vec::new(),
            absent: BTreeSet::new(),
            properties: Vec::new(),
            faithful: None,
            reopen: None,
            losable: None,
            answers: |_, _| true,
        }
    }

    /// Adds a process in the state in which it is before its very first start.
    ///
    /// # Panics
    /// If the pid is taken, or is an outside pid.
    #[must_use]
    pub fn process(mut self, pid: Pid, process: P) -> Self {
        assert!(pid.service != Service::Outside, "{pid} stands outside and is no process");
        assert!(self.seats.iter().all(|(taken, _)| *taken != pid), "{pid} is in the cast twice");
        self.seats.push((pid, process));
        self
    }

    /// Adds an asker that sends these requests to `to` in order, and waits for each answer.
    ///
    /// # Panics
    /// If the pid is taken, or is not an outside pid.
    #[must_use]
    pub fn asks(self, outside: Pid, to: Pid, asks: impl IntoIterator<Item = P::Message>) -> Self {
        self.says(Asker { pid: outside, to, asks: asks.into_iter().collect(), waits: true })
    }

    /// Adds an asker for each of `people`, a node and its wishes. The askers are numbered on from those that ask already. `to` gives the
    /// process that is asked on a node. `ask` makes the request for a wish, with a token that counts from 1.
    #[must_use]
    pub fn people<W>(
        mut self,
        people: &[(u32, Vec<W>)],
        to: impl Fn(u32) -> Pid,
        ask: impl Fn(u64, &W) -> P::Message,
    ) -> Self {
        let first = self.askers.iter().filter(|asker| asker.waits).count() as u32;
        for (number, (node, wishes)) in (first..).zip(people) {
            let asks = (1..).zip(wishes).map(|(token, wish)| ask(token, wish));
            self = self.asks(Pid::outside(*node, number), to(*node), asks);
        }
        self
    }

    /// Adds an asker that sends these messages to `to` in order, at any time, and expects no answers. Their outcome counts as unknown.
    ///
    /// # Panics
    /// As [`Cast::asks`].
    #[must_use]
    pub fn tells(self, outside: Pid, to: Pid, tells: impl IntoIterator<Item = P::Message>) -> Self {
        self.says(Asker { pid: outside, to, asks: tells.into_iter().collect(), waits: false })
    }

    fn says(mut self, asker: Asker<P::Message>) -> Self {
        assert!(asker.pid.service == Service::Outside, "{} does not stand outside", asker.pid);
        assert!(self.askers.iter().all(|other| other.pid != asker.pid), "{} is in the cast twice", asker.pid);
        self.askers.push(asker);
        self
    }

    /// Declares that no process runs at `pid`, so messages to it are dropped. A message to a pid that is neither in the cast nor absent is
    /// a mistake in the cast, and panics.
    #[must_use]
    pub fn absent(mut self, pid: Pid) -> Self {
        self.absent.insert(pid);
        self
    }

    /// Sets the test of whether a message (second argument) answers an asker's open request (first argument). Other messages are dropped as
    /// late answers. By default, every message answers the open request.
    #[must_use]
    pub fn answers(mut self, answers: fn(&P::Message, &P::Message) -> bool) -> Self {
        self.answers = answers;
        self
    }

    fn claim(mut self, name: &str, claim: Claim<P>) -> Self {
        self.properties.push(Property { name: name.to_owned(), claim });
        self
    }

    /// Claims that `check` is true in every state.
    #[must_use]
    pub fn always(self, name: &str, check: impl Fn(&View<'_, P>) -> bool + Send + Sync + 'static) -> Self {
        self.claim(name, Claim::Always(Box::new(check)))
    }

    /// Claims that `check` is true in at least one state.
    #[must_use]
    pub fn sometimes(self, name: &str, check: impl Fn(&View<'_, P>) -> bool + Send + Sync + 'static) -> Self {
        self.claim(name, Claim::Sometimes(Box::new(check)))
    }

    /// Claims that from every state there is a way to a state where `check` is true.
    #[must_use]
    pub fn possible(self, name: &str, check: impl Fn(&View<'_, P>) -> bool + Send + Sync + 'static) -> Self {
        self.claim(name, Claim::Possible(Box::new(check)))
    }

    /// Claims that every state where `check` is not true has a next step.
    #[must_use]
    pub fn steps_until(self, name: &str, check: impl Fn(&View<'_, P>) -> bool + Send + Sync + 'static) -> Self {
        self.claim(name, Claim::StepsUntil(Box::new(check)))
    }

    /// Claims that every request can still be answered after any losses, duplicates and crashes. A protocol that never answers would
    /// satisfy safety alone. A request to a process that crashed counts as answered, with an unknown outcome.
    #[must_use]
    pub fn can_always_answer(self) -> Self {
        self.steps_until("something can happen until everything is answered", |view| view.all_answered())
            .possible("everything can still be answered", |view| view.all_answered())
    }

    /// Claims that `check` is true whenever everything has come to rest.
    #[must_use]
    pub fn finally(self, name: &str, check: impl Fn(&View<'_, P>) -> bool + Send + Sync + 'static) -> Self {
        self.claim(name, Claim::Finally(Box::new(check)))
    }

    /// Claims that `check` is true of every history of requests and answers.
    #[must_use]
    pub fn history(self, name: &str, check: impl Fn(&History<P::Message>) -> bool + Send + Sync + 'static) -> Self {
        self.judged(name, move |history| if check(history) { Judged::Holds } else { Judged::Fails })
    }

    /// Like [`Cast::history`], for a judge that may give up.
    #[must_use]
    pub fn judged(self, name: &str, judge: impl Fn(&History<P::Message>) -> Judged + Send + Sync + 'static) -> Self {
        self.claim(name, Claim::History(Box::new(judge)))
    }

    /// Claims that the histories are linearizable. `call` converts a request and its answer, if any, to an operation. It returns `None` for
    /// a request that had no effect.
    #[must_use]
    pub fn linearizable<S>(
        self,
        name: &str,
        spec: S,
        call: impl Fn(&P::Message, Option<&P::Message>) -> Option<Call<S::Op, S::Ret>> + Send + Sync + 'static,
    ) -> Self
    where
        S: Spec + Send + Sync + 'static,
    {
        self.judged(name, move |history| {
            linearizable::check_within(&spec, &timed::<S, P, _>(history, &call), JUDGE_STEPS_MAX).into()
        })
    }

    /// Like [`Cast::linearizable`], for operations that each touch one key. Checks each key separately, which is far cheaper. One request
    /// may consist of several unordered operations.
    #[must_use]
    pub fn linearizable_by_key<S, C>(
        self,
        name: &str,
        spec: S,
        calls: impl Fn(&P::Message, Option<&P::Message>) -> C + Send + Sync + 'static,
    ) -> Self
    where
        C: IntoIterator<Item = Call<S::Op, S::Ret>>,
        S: Keyed + Send + Sync + 'static,
        S::Op: Clone,
        S::Ret: Clone,
    {
        self.judged(name, move |history| {
            linearizable::check_by_key_within(&spec, &timed::<S, P, C>(history, &calls), JUDGE_STEPS_MAX).into()
        })
    }

    /// Claims that replaying the records of [`Process::compact`] into a fresh process restores the durable state. Checked in every state.
    #[must_use]
    pub fn compaction_is_faithful(mut self) -> Self
    where
        P: Clone + PartialEq,
    {
        self.faithful = Some(|fresh, durable| {
            let mut folded = fresh.clone();
            for record in durable.compact() {
                folded.replay(record);
            }
            folded == *durable
        });
        self
    }

    /// Declares that processes have storage outside their log, and how they restart from it. By default, a process restarts from its
    /// initial state in the cast.
    #[must_use]
    pub fn reopens(mut self, reopen: impl Fn(Pid, &P, &P, &mut dyn Choose) -> P + Send + Sync + 'static) -> Self {
        self.reopen = Some(Box::new(reopen));
        self
    }

    /// Lets nodes lose their disks. `begins` builds the restarted process from its pid and the number of the loss, counted from 1. A
    /// simulated node loses its disk only if `may_lose` allows it, because a loss that no protocol survives proves nothing.
    #[must_use]
    pub fn disks_may_be_lost(
        mut self,
        begins: impl Fn(Pid, u64) -> P + Send + Sync + 'static,
        may_lose: impl Fn(&View<'_, P>, NodeId) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.losable = Some(DiskLoss { begins: Box::new(begins), may_lose: Box::new(may_lose) });
        self
    }

    /// Lets every disk be lost at any moment, for runs whose faults are written out.
    #[must_use]
    pub fn losing_any_disk(mut self) -> Self {
        self.losable.iter_mut().for_each(|loss| loss.may_lose = Box::new(|_, _| true));
        self
    }

    /// The initial state of process number `seat` after `losses` lost disks.
    ///
    /// # Panics
    /// If a disk was lost, and the cast did not call [`Cast::disks_may_be_lost`].
    pub(crate) fn begins(&self, seat: usize, losses: u64) -> P
    where
        P: Clone,
    {
        let (pid, first) = &self.seats[seat];
        if losses == 0 {
            return first.clone();
        }
        let losable = self.losable.as_ref().expect("disks are lost only where the cast says what comes of that");
        (losable.begins)(*pid, losses)
    }

    pub(crate) fn index_of(&self, pid: Pid) -> Option<usize> {
        self.seats.iter().position(|(seat, _)| *seat == pid)
    }
}

type Timeline<S> = Vec<Timed<<S as Spec>::Op, <S as Spec>::Ret>>;

fn timed<S: Spec, P: Process, C: IntoIterator<Item = Call<S::Op, S::Ret>>>(
    history: &History<P::Message>,
    calls: &impl Fn(&P::Message, Option<&P::Message>) -> C,
) -> Timeline<S> {
    let mut timeline = Vec::with_capacity(history.operations.len());
    for operation in &history.operations {
        let (returned, answer) = match &operation.answer {
            Some((at, answer)) => (*at, Some(answer)),
            None => (u64::MAX, None),
        };
        for Call { op, ret } in calls(&operation.ask, answer) {
            // An answer that says "I do not know" does not bound when the operation took effect.
            let returned = if ret.is_some() { returned } else { u64::MAX };
            timeline.push(Timed { op, ret, invoked: operation.invoked, returned });
        }
    }
    timeline
}
