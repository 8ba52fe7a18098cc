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
//! | linearizable | one order explains what was asked and answered | each new history | at the end |
//!
//! Losses, duplicates and crashes are faults, and count neither as a way nor as a next step. Restarts do count: a process that is down
//! comes up again.

mod hosting;
mod message;
mod outline;
mod view;

pub(crate) use hosting::Hosting;
pub use hosting::{Linking, News};
pub use message::AnyMessage;
pub use outline::{Asker, Claim, MayLose, Outline, Property};
pub(crate) use outline::{FAITHFUL, Judged};
use quorate_model::label::Labelled;
use quorate_model::{Choose, NodeId, Pid, Process, Service};
pub(crate) use view::ReadSet;
pub use view::{Asked, HostState, Status, View};

use crate::linearizable::{self, Keyed, Spec, Timed};
use crate::trace::Labels;

/// A process that can be in a cast.
pub trait Castable: Process<Message: Send + Sync> + 'static {}

impl<P: Process<Message: Send + Sync> + 'static> Castable for P {}

/// Builds a process that has lost its disk, from its pid and the number of the loss.
type AfterDiskLoss<P> = Box<dyn Fn(Pid, u64) -> P + Send + Sync>;

/// Builds a restarting process, before replay, from the storage that it has outside its log. The arguments are the process as it was last
/// opened, and as it was when it crashed.
type Reopen<P> = Box<dyn Fn(Pid, &P, &P, &mut dyn Choose) -> P + Send + Sync>;

/// The most steps that the search for a linear order may take: some seconds and a hundred megabytes. What is explored or
/// simulated needs some thousands.
const JUDGE_STEPS_MAX: usize = 1 << 22;

/// One operation of a script in the terms of the specification: the request, and the result if it is known.
pub struct Call<O, R> {
    /// The request.
    pub op: O,
    /// The result, or `None` if the outcome is unknown.
    pub ret: Option<R>,
}

/// The processes, askers and properties of one instance.
pub struct Cast<P> {
    /// All that does not depend on the type of the processes.
    pub outline: Outline,
    processes: Vec<P>,
    after_disk_loss: Option<AfterDiskLoss<P>>,
    pub(crate) faithful: Option<fn(&P, &P) -> bool>,
    pub(crate) reopen: Option<Reopen<P>>,
}

impl<P: Castable> Default for Cast<P> {
    fn default() -> Self {
        Self::new()
    }
}

impl<P: Castable> Cast<P> {
    /// An empty cast.
    #[must_use]
    pub fn new() -> Self {
        Self { outline: Outline::default(), processes: Vec::new(), after_disk_loss: None, faithful: None, reopen: None }
    }

    /// Adds a process in the state in which it is before its very first start.
    ///
    /// # Panics
    /// If the pid is taken, or is an outside pid.
    #[must_use]
    pub fn process(mut self, pid: Pid, process: P) -> Self {
        assert!(pid.service != Service::Outside, "{pid} stands outside and is no process");
        assert!(self.outline.index_of(pid).is_none(), "{pid} is in the cast twice");
        self.outline.pids.push(pid);
        self.processes.push(process);
        self
    }

    /// Adds an asker that sends these requests to `to` in order, and waits for each answer.
    ///
    /// # Panics
    /// If the pid is taken, or is not an outside pid.
    #[must_use]
    pub fn asks(self, outside: Pid, to: Pid, asks: impl IntoIterator<Item = P::Message>) -> Self {
        self.says(Asker { pid: outside, to, asks: asks.into_iter().map(AnyMessage::new).collect(), waits: true })
    }

    /// Adds an asker for each of `people`, a node and its wishes. They are numbered after the askers that wait for answers already. `to` gives the
    /// process that is asked on a node. `ask` makes the request for a wish, with a token that counts from 1.
    #[must_use]
    pub fn people<W>(
        mut self,
        people: &[(u32, Vec<W>)],
        to: impl Fn(u32) -> Pid,
        ask: impl Fn(u64, &W) -> P::Message,
    ) -> Self {
        let first = self.outline.askers.iter().filter(|asker| asker.waits).count() as u32;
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
        self.says(Asker { pid: outside, to, asks: tells.into_iter().map(AnyMessage::new).collect(), waits: false })
    }

    fn says(mut self, asker: Asker) -> Self {
        assert!(asker.pid.service == Service::Outside, "{} does not stand outside", asker.pid);
        assert!(self.outline.asker_at(asker.pid).is_none(), "{} is in the cast twice", asker.pid);
        self.outline.askers.push(asker);
        self
    }

    /// Declares that no process runs at `pid`, so messages to it are dropped. A message to a pid that is neither in the cast nor absent is
    /// a mistake in the cast, and panics.
    #[must_use]
    pub fn absent(mut self, pid: Pid) -> Self {
        self.outline.absent.insert(pid);
        self
    }

    /// Sets the test of whether a message (second argument) answers an asker's open request (first argument). Other messages are dropped as
    /// late answers. By default, every message answers the open request.
    #[must_use]
    pub fn answers(mut self, answers: fn(&P::Message, &P::Message) -> bool) -> Self {
        self.outline.answers = Some(Box::new(move |ask, said| answers(ask.get(), said.get())));
        self
    }

    /// Gives the messages and alarms in traces their short labels. By default they have their `Debug` text.
    #[must_use]
    pub fn labelled(mut self) -> Self
    where
        P: Process<Message: Labelled, Timer: Labelled>,
    {
        self.outline.labels = Labels(Some(|shown| match shown.downcast_ref::<P::Message>() {
            Some(message) => message.label(),
            None => shown.downcast_ref::<P::Timer>().expect("a step shows a message or an alarm").label(),
        }));
        self
    }

    fn claim<J: Into<Judged>>(
        mut self,
        name: &str,
        claim: Claim,
        check: impl Fn(&View<'_, P>) -> J + Send + Sync + 'static,
    ) -> Self {
        let judge: outline::Judge = Box::new(move |host| {
            let view = View::new(host);
            let judged = check(&view).into();
            (judged, view.read_set())
        });
        self.outline.properties.push(Property { name: name.to_owned(), claim, judge });
        self
    }

    /// Claims that `check` is true in every state.
    #[must_use]
    pub fn always(self, name: &str, check: impl Fn(&View<'_, P>) -> bool + Send + Sync + 'static) -> Self {
        self.claim(name, Claim::Always, check)
    }

    /// Claims that `check` is true in at least one state.
    #[must_use]
    pub fn sometimes(self, name: &str, check: impl Fn(&View<'_, P>) -> bool + Send + Sync + 'static) -> Self {
        self.claim(name, Claim::Sometimes, check)
    }

    /// Claims that from every state there is a way to a state where `check` is true.
    #[must_use]
    pub fn possible(self, name: &str, check: impl Fn(&View<'_, P>) -> bool + Send + Sync + 'static) -> Self {
        self.claim(name, Claim::Possible, check)
    }

    /// Claims that every state where `check` is not true has a next step.
    #[must_use]
    pub fn steps_until(self, name: &str, check: impl Fn(&View<'_, P>) -> bool + Send + Sync + 'static) -> Self {
        self.claim(name, Claim::StepsUntil, check)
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
        self.claim(name, Claim::Finally, check)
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
        self.claim(name, Claim::History, move |view| {
            linearizable::check_within(&spec, &timed(view, &call), JUDGE_STEPS_MAX)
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
        self.claim(name, Claim::History, move |view| {
            linearizable::check_by_key_within(&spec, &timed(view, &calls), JUDGE_STEPS_MAX)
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
        self.after_disk_loss = Some(Box::new(begins));
        self.outline.may_lose = Some(Box::new(move |host, node| may_lose(&View::new(host), node)));
        self
    }

    /// The initial state of process number `seat` after `losses` lost disks.
    ///
    /// # Panics
    /// If a disk was lost, and the cast did not call [`Cast::disks_may_be_lost`].
    #[must_use]
    pub fn begins(&self, seat: usize, losses: u64) -> P
    where
        P: Clone,
    {
        if losses == 0 {
            return self.processes[seat].clone();
        }
        let begins = self.after_disk_loss.as_ref().expect("disks are lost only where the cast says what comes of that");
        begins(self.outline.pids[seat], losses)
    }
}

/// The history of a state, in the terms of a specification.
fn timed<P: Castable, O, R, C: IntoIterator<Item = Call<O, R>>>(
    view: &View<'_, P>,
    calls: &impl Fn(&P::Message, Option<&P::Message>) -> C,
) -> Vec<Timed<O, R>> {
    let mut timeline = Vec::new();
    for (asked, times) in view.asked().zip(view.times()) {
        let Some((invoked, returned)) = times else { continue };
        let answer = if let Status::Answered(answer) = asked.status { Some(answer) } else { None };
        for Call { op, ret } in calls(asked.ask, answer) {
            // An answer that says "I do not know" does not bound when the operation took effect.
            let returned = if answer.is_some() && ret.is_some() { returned } else { u64::MAX };
            timeline.push(Timed { op, ret, invoked, returned });
        }
    }
    timeline
}
