//! The coordinator: collects the votes of one run, has its outcome written down, and repeats the outcome until every participant has it.
//!
//! The textbook's coordinator writes to its own log. It writes no record of the end, which would be a third write: after a restart it
//! sends the outcome once more instead.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

use quorate_model::{Context, Event, Pid, Process};

use super::{Message, Mutant, Outcome, Record, Timer, Vote};

/// How long the coordinator waits before it repeats a proposal or an outcome.
const REPEAT_AFTER: Duration = Duration::from_millis(100);

/// The process that leads one run to its end.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Coordinator {
    participants: Vec<Pid>,
    /// Where the outcome is kept; `None` in the textbook form.
    register: Option<Pid>,
    votes_within: Duration,
    mutant: Option<Mutant>,
    /// Durable, in the textbook form: the newest record.
    logged: Option<Record>,
    /// The process that waits for the outcome.
    asker: Option<Pid>,
    phase: Phase,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
enum Phase {
    Idle,
    /// These participants have not voted.
    Voting(BTreeSet<Pid>),
    /// The register has not answered this proposal.
    Proposing(Outcome),
    /// These participants have not confirmed the outcome.
    Finishing(Outcome, BTreeSet<Pid>),
}

impl Coordinator {
    /// A coordinator that aborts if a vote takes longer than `votes_within`. Without a register it keeps the outcome in its own log.
    #[must_use]
    pub fn new(participants: Vec<Pid>, register: Option<Pid>, votes_within: Duration) -> Self {
        Self { participants, register, votes_within, mutant: None, logged: None, asker: None, phase: Phase::Idle }
    }

    /// Breaks one rule.
    #[must_use]
    pub fn breaking(self, mutant: Option<Mutant>) -> Self {
        Self { mutant, ..self }
    }

    /// The outcome, once this coordinator knows it.
    #[must_use]
    pub fn outcome(&self) -> Option<Outcome> {
        if let Phase::Finishing(outcome, _) = self.phase { Some(outcome) } else { None }
    }

    /// Whether all participants have confirmed the outcome.
    #[must_use]
    pub fn is_done(&self) -> bool {
        matches!(&self.phase, Phase::Finishing(_, missing) if missing.is_empty())
    }

    fn on_start(&mut self, cx: &mut Context<'_, Self>) {
        match self.logged {
            Some(Record::Ended(outcome)) => self.finish(outcome, cx),
            Some(_) => self.decide(Outcome::Abort, cx), // the votes are lost, and nobody has heard of an outcome
            None => {}
        }
    }

    fn on_begin(&mut self, asker: Pid, cx: &mut Context<'_, Self>) {
        self.asker = Some(asker);
        if self.register.is_none() && self.mutant != Some(Mutant::ForgetsBeginning) {
            cx.append(self, Record::Began);
        }
        self.phase = Phase::Voting(self.participants.iter().copied().collect());
        self.participants.iter().for_each(|participant| cx.send(*participant, Message::Prepare));
        cx.set(Timer::Overdue, self.votes_within..self.votes_within * 2);
    }

    fn decide(&mut self, outcome: Outcome, cx: &mut Context<'_, Self>) {
        if self.register.is_some() {
            self.phase = Phase::Proposing(outcome);
            return self.send_unanswered(cx);
        }
        if self.mutant != Some(Mutant::ForgetsDecision) {
            cx.append(self, Record::Ended(outcome)); // (1): the messages below wait until this is on disk
        }
        self.finish(outcome, cx);
    }

    fn finish(&mut self, outcome: Outcome, cx: &mut Context<'_, Self>) {
        self.phase = Phase::Finishing(outcome, self.participants.iter().copied().collect());
        if let Some(asker) = self.asker.take() {
            cx.send(asker, Message::Answered(outcome));
        }
        self.send_unanswered(cx);
    }

    fn send_unanswered(&self, cx: &mut Context<'_, Self>) {
        match (&self.phase, self.register) {
            (Phase::Proposing(outcome), Some(register)) => cx.send(register, Message::Propose(*outcome)),
            (Phase::Finishing(outcome, missing), _) if !missing.is_empty() => {
                missing.iter().for_each(|participant| cx.send(*participant, Message::Finish(*outcome)));
            }
            _ => return,
        }
        cx.set(Timer::Overdue, REPEAT_AFTER..REPEAT_AFTER * 2);
    }

    fn on_message(&mut self, from: Pid, message: Message, cx: &mut Context<'_, Self>) {
        match (&mut self.phase, message) {
            (Phase::Idle, Message::Begin) => self.on_begin(from, cx),
            (Phase::Finishing(outcome, _), Message::Begin) => cx.send(from, Message::Answered(*outcome)),
            (_, Message::Begin) => self.asker = Some(from),
            (Phase::Voting(missing), Message::Voted(Vote::Yes)) => {
                missing.remove(&from);
                if missing.is_empty() || self.mutant == Some(Mutant::CommitsEarly) {
                    self.decide(Outcome::Commit, cx); // (3)
                }
            }
            (Phase::Voting(_), Message::Voted(Vote::No)) => self.decide(Outcome::Abort, cx),
            (&mut Phase::Proposing(proposed), Message::Decided(decided)) => {
                self.finish(if self.mutant == Some(Mutant::IgnoresRegister) { proposed } else { decided }, cx);
            }
            (Phase::Finishing(_, missing), Message::Finished) if missing.contains(&from) => {
                missing.remove(&from);
                if missing.is_empty() {
                    cx.stop(Timer::Overdue);
                }
            }
            (Phase::Idle, Message::Inquire) if self.register.is_some() => self.decide(Outcome::Abort, cx),
            // A Prepare may arrive after the Finish that was meant to end its branch.
            (Phase::Finishing(outcome, _), Message::Inquire) => cx.send(from, Message::Finish(*outcome)),
            _ => {} // an answer that is late, or a question that the next phase answers
        }
    }
}

impl Process for Coordinator {
    type Message = Message;
    type Timer = Timer;
    type Record = Record;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        match (event, &self.phase) {
            (Event::Start, _) => self.on_start(cx),
            (Event::Message { from, message }, _) => self.on_message(from, message, cx),
            (Event::Alarm(Timer::Overdue), Phase::Voting(_)) => self.decide(Outcome::Abort, cx),
            (Event::Alarm(Timer::Overdue), _) => self.send_unanswered(cx),
        }
    }

    fn replay(&mut self, record: Record) {
        self.logged = Some(record);
    }

    fn compact(&self) -> impl Iterator<Item = Record> {
        self.logged.into_iter()
    }
}
