//! The participant: one database's branch of a run. After a yes it has given up the right to decide, also across crashes.
//!
//! PostgreSQL and the stores of keyspaces play this role with their own logs. Like them, this process keeps no record of an abort that
//! finds nothing prepared. So a late Prepare leaves a branch in doubt, which has to ask.

use core::time::Duration;

use quorate_model::{Context, Event, Pid, Process};

use super::{Message, Mutant, Outcome, Record, Timer, Vote};

/// How long a branch is in doubt before the participant asks for the outcome.
const INQUIRE_AFTER: Duration = Duration::from_secs(1);

/// The process that votes, and then commits or aborts its branch.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Participant {
    /// The coordinator to ask for the outcome.
    resolver: Pid,
    /// The votes that the branch's work may lead to.
    votes: &'static [Vote],
    mutant: Option<Mutant>,
    /// Durable.
    branch: Branch,
}

/// The state of a branch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Branch {
    /// It has not voted.
    Working,
    /// It voted yes, and is in doubt: it holds its locks until it hears the outcome.
    Prepared,
    /// It has committed or aborted.
    Ended(Outcome),
}

impl Participant {
    /// A participant that gives one of `votes`, and asks `resolver` when it is in doubt.
    #[must_use]
    pub fn new(resolver: Pid, votes: &'static [Vote]) -> Self {
        Self { resolver, votes, mutant: None, branch: Branch::Working }
    }

    /// Breaks one rule.
    #[must_use]
    pub fn breaking(self, mutant: Option<Mutant>) -> Self {
        Self { mutant, ..self }
    }

    /// The state of its branch.
    #[must_use]
    pub fn branch(&self) -> Branch {
        self.branch
    }

    fn on_prepare(&mut self, from: Pid, cx: &mut Context<'_, Self>) {
        let vote = *cx.choose(self.votes);
        if vote == Vote::No {
            cx.append(self, Record::Ended(Outcome::Abort));
        } else {
            cx.append(self, Record::Prepared); // (3): the vote waits until this is on disk
            self.wait(cx);
        }
        cx.send_without(usize::from(self.mutant == Some(Mutant::VotesEarly)), from, Message::Voted(vote));
    }

    fn wait(&self, cx: &mut Context<'_, Self>) {
        if self.mutant != Some(Mutant::NeverInquires) {
            cx.set(Timer::Overdue, INQUIRE_AFTER..INQUIRE_AFTER * 2);
        }
    }
}

impl Process for Participant {
    type Message = Message;
    type Timer = Timer;
    type Record = Record;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        match (self.branch, event) {
            (Branch::Working, Event::Message { from, message: Message::Prepare }) => self.on_prepare(from, cx),
            (Branch::Prepared, Event::Message { from, message: Message::Finish(outcome) }) => {
                cx.append(self, Record::Ended(outcome)); // (2)
                cx.stop(Timer::Overdue);
                cx.send(from, Message::Finished);
            }
            (_, Event::Message { from, message: Message::Finish(_) }) => cx.send(from, Message::Finished),
            (Branch::Prepared, Event::Start) => self.wait(cx),
            (Branch::Prepared, Event::Alarm(_)) if self.mutant == Some(Mutant::GivesUp) => {
                cx.append(self, Record::Ended(Outcome::Abort));
            }
            (Branch::Prepared, Event::Alarm(Timer::Overdue)) => {
                cx.send(self.resolver, Message::Inquire);
                self.wait(cx);
            }
            _ => {} // a copy of Prepare, or nothing is in doubt
        }
    }

    fn replay(&mut self, record: Record) {
        match record {
            Record::Prepared => self.branch = Branch::Prepared,
            Record::Ended(outcome) => self.branch = Branch::Ended(outcome),
            Record::Began | Record::Decided(..) => {} // written by other roles
        }
    }

    fn compact(&self) -> impl Iterator<Item = Record> {
        match self.branch {
            Branch::Working => None,
            Branch::Prepared => Some(Record::Prepared),
            Branch::Ended(outcome) => Some(Record::Ended(outcome)),
        }
        .into_iter()
    }
}
