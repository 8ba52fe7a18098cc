//! The register: the outcome of each run of a transaction, written once.
//!
//! In a cluster this is a conditional write to a keyspace that consensus orders, so it answers while a majority of its nodes is up.
//! `paxos` shows that such a log behaves like one process that always comes back, and this is that process.

use alloc::collections::BTreeMap;

use quorate_model::{Context, Event, Process};

use super::{Message, Mutant, Outcome, Record, Timer};

/// The process that keeps outcomes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Register {
    mutant: Option<Mutant>,
    /// Durable: the outcomes by run.
    outcomes: BTreeMap<u32, Outcome>,
}

impl Register {
    /// Breaks one rule.
    #[must_use]
    pub fn breaking(self, mutant: Option<Mutant>) -> Self {
        Self { mutant, ..self }
    }

    fn on_propose(&mut self, run: u32, proposed: Outcome, cx: &mut Context<'_, Self>) -> Outcome {
        if let Some(outcome) = self.outcomes.get(&run).filter(|_| self.mutant != Some(Mutant::Overwrites)) {
            return *outcome;
        }
        let has_committed = self.outcomes.values().any(|outcome| *outcome == Outcome::Commit);
        let outcome =
            if has_committed && self.mutant != Some(Mutant::CommitsTwice) { Outcome::Abort } else { proposed };
        cx.append(self, Record::Decided(run, outcome)); // (1): the answer waits until this is on disk
        outcome
    }
}

impl Process for Register {
    type Message = Message;
    type Timer = Timer;
    type Record = Record;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        if let Event::Message { from, message: Message::Propose(proposed) } = event {
            let outcome = self.on_propose(from.shard, proposed, cx);
            cx.send(from, Message::Decided(outcome));
        }
    }

    fn replay(&mut self, record: Record) {
        if let Record::Decided(run, outcome) = record {
            self.outcomes.insert(run, outcome);
        }
    }

    fn compact(&self) -> impl Iterator<Item = Record> {
        self.outcomes.iter().map(|(run, outcome)| Record::Decided(*run, *outcome))
    }
}
