//! Instances of two-phase commit: one transaction, in the textbook form or with a register.
//!
//! Participants are on the nodes from 1 on. Each run has its coordinator on the next node. With a register, the node after that has a
//! second coordinator, which only resolves branches in doubt, and the last node has the register.

use std::time::Duration;

use quorate_model::{Context, Event, Pid, Process};
use quorate_protocols::two_phase_commit::{
    Branch, Coordinator, Message, Outcome, Participant, Record, Register, Timer, Vote,
};

use crate::cast::{Cast, View};
use crate::simulate::Draw;

const VOTES_WITHIN: Duration = Duration::from_millis(500);

/// Where the outcome is kept.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Form {
    /// In the coordinator's log.
    Textbook,
    /// In a write-once register.
    Register,
}

/// An instance.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    /// Where the outcome is kept.
    pub form: Form,
    /// How many databases the transaction has.
    pub database_count: u32,
    /// How often the transaction is tried at the same time. Only a register allows more than 1.
    pub run_count: u32,
    /// The votes that each participant may give.
    pub votes: &'static [Vote],
    /// Whether a coordinator that was asked to begin never returns from a crash.
    pub is_mortal: bool,
    /// Changes each process before it starts. Tests use it to break a rule.
    pub alter: fn(CommitRole) -> CommitRole,
}

impl Shape {
    /// One run, whose participants vote either way.
    #[must_use]
    pub fn new(form: Form, database_count: u32) -> Self {
        Self { form, database_count, run_count: 1, votes: &[Vote::Yes, Vote::No], is_mortal: false, alter: |role| role }
    }

    /// The coordinator that begins a run.
    #[must_use]
    pub fn coordinator(&self, run: u32) -> Pid {
        Pid::coordinator(self.database_count + 1, run)
    }
}

/// A random instance: up to five databases and three runs.
#[must_use]
pub fn drawn(draw: &mut Draw) -> Shape {
    let form = if draw.below(2) == 0 { Form::Textbook } else { Form::Register };
    let shape = Shape::new(form, draw.up_to(5));
    let shape = if draw.below(4) == 0 { shape } else { Shape { votes: &[Vote::Yes], ..shape } };
    match form {
        Form::Textbook => shape,
        Form::Register => Shape { run_count: draw.up_to(3), is_mortal: draw.below(2) == 0, ..shape },
    }
}

/// The cast of an instance.
#[must_use]
pub fn cast(shape: &Shape) -> Cast<CommitRole> {
    let Shape { form, database_count, run_count, votes, is_mortal, alter } = *shape;
    let register = (form == Form::Register).then(|| Pid::acceptor(database_count + 3, 0));
    let mut cast = Cast::new();
    if let Some(register) = register {
        cast = cast.process(register, alter(CommitRole::Register(Register::default())));
    }
    for run in 0..run_count {
        let participants: Vec<Pid> = (1..=database_count).map(|node| Pid::participant(node, run)).collect();
        let coordinator = Coordinator::new(participants.clone(), register, VOTES_WITHIN);
        let first = shape.coordinator(run);
        let resolver = if register.is_some() { Pid::coordinator(database_count + 2, run) } else { first };
        if resolver != first {
            cast = cast.process(resolver, alter(CommitRole::Coordinator(coordinator.clone())));
        }
        for pid in participants {
            cast = cast.process(pid, alter(CommitRole::Participant(Participant::new(resolver, votes))));
        }
        cast = cast.process(first, alter(CommitRole::Coordinator(coordinator)));
        cast = cast.asks(Pid::outside(first.node.0, run), first, [Message::Begin]);
    }
    if is_mortal {
        let dies = move |pid: Pid| pid.node.0 == database_count + 1;
        cast = cast.reopens(move |pid, opened, _, _| if dies(pid) { CommitRole::Dead } else { opened.clone() });
    } else {
        cast = cast.compaction_is_faithful();
    }
    let has_committed = |view: &View<'_, CommitRole>, run| branches(view, run).any(|it| it == COMMITTED);
    cast.always("a branch commits only if all others can", move |view| {
        (0..run_count).all(|run| !has_committed(view, run) || can_all_commit(view, run))
    })
    .always("the answer is true", move |view| {
        (0..run_count).all(|run| match view.answer(Pid::outside(database_count + 1, run), 0) {
            Some(Message::Answered(Outcome::Commit)) => can_all_commit(view, run),
            Some(_) => !has_committed(view, run),
            None => true,
        })
    })
    .always("at most one run commits", move |view| (0..run_count).filter(|run| has_committed(view, *run)).count() <= 1)
    .sometimes("all branches commit", move |view| {
        branches(view, 0).filter(|branch| *branch == COMMITTED).count() == database_count as usize
    })
    .possible(NOT_BLOCKED, move |view| is_settled(view, database_count, run_count))
    .finally("no branch stays in doubt", move |view| is_settled(view, database_count, run_count))
}

const NOT_BLOCKED: &str = "every branch in doubt can still end";
const COMMITTED: Branch = Branch::Ended(Outcome::Commit);

/// The branches of a run whose participants are up.
fn branches(view: &View<'_, CommitRole>, run: u32) -> impl Iterator<Item = Branch> {
    view.processes().filter_map(move |(pid, role)| match role {
        CommitRole::Participant(participant) if pid.shard == run => Some(participant.branch()),
        _ => None,
    })
}

fn can_all_commit(view: &View<'_, CommitRole>, run: u32) -> bool {
    branches(view, run).all(|branch| matches!(branch, Branch::Prepared | COMMITTED))
}

/// Whether all participants are up, and none is in doubt.
fn is_settled(view: &View<'_, CommitRole>, database_count: u32, run_count: u32) -> bool {
    (0..run_count)
        .all(|run| branches(view, run).filter(|it| *it != Branch::Prepared).count() == database_count as usize)
}

/// A process of the protocol: one type for all roles, so that one host can run them.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum CommitRole {
    /// Leads a run.
    Coordinator(Coordinator),
    /// Has a branch.
    Participant(Participant),
    /// Keeps the outcomes.
    Register(Register),
    /// A coordinator whose machine is lost.
    Dead,
}

impl Process for CommitRole {
    type Message = Message;
    type Timer = Timer;
    type Record = Record;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        match self {
            Self::Coordinator(coordinator) => coordinator.on(event.role(), &mut cx.role()),
            Self::Participant(participant) => participant.on(event.role(), &mut cx.role()),
            Self::Register(register) => register.on(event.role(), &mut cx.role()),
            Self::Dead => {}
        }
    }

    fn replay(&mut self, record: Record) {
        match self {
            Self::Coordinator(coordinator) => coordinator.replay(record),
            Self::Participant(participant) => participant.replay(record),
            Self::Register(register) => register.replay(record),
            Self::Dead => {}
        }
    }

    fn compact(&self) -> impl Iterator<Item = Record> {
        let records: Vec<Record> = match self {
            Self::Coordinator(coordinator) => coordinator.compact().collect(),
            Self::Participant(participant) => participant.compact().collect(),
            Self::Register(register) => register.compact().collect(),
            Self::Dead => Vec::new(),
        };
        records.into_iter()
    }
}
