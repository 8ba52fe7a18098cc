//! Finds the executions that need a person, so that lists, metrics, events and the log can tell one: those that are parked, and those that
//! have made no progress for a set time.
//!
//! Every node follows all agendas. An agenda says whether its execution is parked, and since when it waits. The node then reads that one
//! record for the reason. Of an agenda that is too old to say so, the node reads the record if the execution has no timer.
//!
//! Rejected: an index in the store. Nodes of an earlier release would not keep it up, and it would lack what they have parked.

use std::collections::{BTreeMap, BTreeSet};

use quorate_kv::Revision;
use quorate_states_language::time::Millis;

use crate::layout::Id;
use crate::record::Agenda;
use crate::{Record, Summary};

/// How many records a node reads for one list in a round.
pub(crate) const ROUND_READS_MAX: usize = 256;
/// How many stuck executions a node keeps with their reasons. It only counts further ones.
const STUCK_MAX: usize = 10_000;

/// Why an execution needs a person.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Concern {
    /// It does nothing until a person redrives it or skips a step.
    Parked,
    /// It has made no progress for [`Cluster::stuck_after`](crate::Cluster::stuck_after), and may yet go on by itself.
    Stuck,
}

/// An execution that needs a person.
#[derive(Clone, PartialEq, Debug)]
pub struct Concerned {
    /// The execution.
    pub summary: Summary,
    /// What is the matter.
    pub reason: String,
}

/// What the board knows of such executions.
#[derive(Default)]
pub(crate) struct Concerns {
    pub parked: List,
    pub stuck: List,
    /// The executions that will be stuck if they go on waiting, each with since when it waits and the revision of its agenda.
    waiting: BTreeMap<(Millis, Id), Revision>,
    /// What waits since this time is stuck.
    pub threshold: Millis,
}

#[derive(Default)]
pub(crate) struct List {
    /// The executions that belong here or may, with the revision whose record has yet to be read.
    pub unread: BTreeMap<Id, Revision>,
    pub read: BTreeMap<Id, Concerned>,
    /// Those that are new since the last announcement.
    untold: BTreeSet<Id>,
}

impl Concerns {
    /// `waited_since` is what [`Agenda::suspect_since`] said of the agenda before.
    pub fn on_agenda(&mut self, id: Id, revision: Revision, waited_since: Option<Millis>, agenda: Option<&Agenda>) {
        let is_idle = |agenda: &Agenda| {
            !agenda.has_ended && !agenda.has_calls && agenda.due.is_none() && agenda.activities.is_empty()
        };
        let is_parked = agenda.is_some_and(|agenda| agenda.is_parked.unwrap_or_else(|| is_idle(agenda)));
        self.parked.set(id, is_parked.then_some(revision));
        if let Some(since) = waited_since {
            self.waiting.remove(&(since, id));
        }
        let since = agenda.and_then(Agenda::suspect_since);
        self.stuck.set(id, since.filter(|since| *since < self.threshold).map(|_| revision));
        if let Some(since) = since.filter(|since| *since >= self.threshold) {
            self.waiting.insert((since, id), revision);
        }
    }

    pub fn count(&self, concern: Concern) -> u64 {
        match concern {
            Concern::Parked => self.parked.read.len() as u64,
            Concern::Stuck if self.stuck.read.len() < STUCK_MAX => self.stuck.read.len() as u64,
            Concern::Stuck => {
                let further = self.stuck.unread.keys().filter(|id| !self.stuck.read.contains_key(id));
                (STUCK_MAX + further.count()) as u64
            }
        }
    }

    pub fn list(&mut self, concern: Concern) -> &mut List {
        match concern {
            Concern::Parked => &mut self.parked,
            Concern::Stuck => &mut self.stuck,
        }
    }

    pub fn advance(&mut self, threshold: Millis) {
        self.threshold = threshold;
        while let Some(first) = self.waiting.first_entry().filter(|first| first.key().0 < threshold) {
            let ((_, id), revision) = first.remove_entry();
            self.stuck.set(id, Some(revision));
        }
    }

    pub fn next_to_read(&mut self, concern: Concern) -> Vec<(Id, Revision)> {
        let list = self.list(concern);
        let room = if concern == Concern::Stuck { STUCK_MAX.saturating_sub(list.read.len()) } else { usize::MAX };
        list.unread.iter().take(ROUND_READS_MAX.min(room)).map(|(id, revision)| (*id, *revision)).collect()
    }
}

impl List {
    fn set(&mut self, id: Id, revision: Option<Revision>) {
        if let Some(revision) = revision {
            self.unread.insert(id, revision);
        } else {
            self.unread.remove(&id);
            self.read.remove(&id);
        }
    }

    /// Takes what was read for the agenda at `revision`.
    pub fn on_read(&mut self, id: Id, revision: Revision, found: Option<Concerned>) {
        if self.unread.get(&id) != Some(&revision) {
            return; // there is a later agenda, or a list has read the record meanwhile
        }
        self.unread.remove(&id);
        let Some(found) = found else { return drop(self.read.remove(&id)) };
        let redrive_count = found.summary.redrive_count;
        if self.read.insert(id, found).is_none_or(|before| before.summary.redrive_count != redrive_count) {
            self.untold.insert(id);
        }
    }

    pub fn take_untold(&mut self) -> Vec<String> {
        let untold = std::mem::take(&mut self.untold);
        untold.iter().filter_map(|id| Some(self.read.get(id)?.summary.arn.clone())).collect()
    }
}

impl Agenda {
    /// Since when the execution makes no progress, if nothing happens from now on. A timer that does not fire counts, too.
    pub fn suspect_since(&self) -> Option<Millis> {
        let stepped = self.stepped.unwrap_or(0);
        let waits_since = self.waits_since.unwrap_or_else(|| self.due.is_none().then_some(stepped));
        waits_since.into_iter().chain(self.due.map(|due| due.max(stepped))).min().filter(|_| !self.has_ended)
    }
}

impl Record {
    pub(crate) fn concerned(&self, concern: Concern, threshold: Millis) -> Option<Concerned> {
        let reason = match concern {
            Concern::Parked => self.execution.parking_reason()?.to_owned(),
            Concern::Stuck if self.due().is_some_and(|due| due.max(self.stepped) < threshold) => {
                "Its next step is overdue. The log of the head of its shard says why.".to_owned()
            }
            Concern::Stuck if !self.held_back().is_empty() => {
                "A task waits for its turn under the limit of its activity.".to_owned()
            }
            Concern::Stuck => self.execution.describe_wait()?,
        };
        Some(Concerned { summary: self.indexed().summary, reason })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_records_that_may_be_parked_are_read() {
        let mut concerns = Concerns::default();
        let agendas = [
            ("says so", Agenda { is_parked: Some(true), has_calls: true, ..Agenda::default() }),
            ("old and idle", Agenda::default()),
            ("waits for a token", Agenda { is_parked: Some(false), ..Agenda::default() }),
            ("old and asleep", Agenda { due: Some(1), ..Agenda::default() }),
            ("old and calling", Agenda { has_calls: true, ..Agenda::default() }),
        ];
        for (name, agenda) in &agendas {
            concerns.on_agenda(Id::of(name), Revision(1), None, Some(agenda));
        }
        let is_read = agendas.map(|(name, _)| concerns.parked.unread.contains_key(&Id::of(name)));
        assert_eq!(is_read, [true, true, false, false, false]);
    }

    #[test]
    fn a_record_is_read_as_stuck_once_its_wait_or_its_timer_is_old_enough() {
        let agenda = |waits_since, due| Agenda { waits_since, due, stepped: Some(10), ..Agenda::default() };
        let agendas = [
            ("waits", agenda(Some(Some(10)), None)),
            ("is retried", agenda(Some(Some(10)), Some(900))),
            ("has waited briefly", agenda(Some(Some(200)), None)),
            ("sleeps", agenda(Some(None), Some(900))),
            ("is overdue", agenda(Some(None), Some(50))),
            ("waits for a child", agenda(Some(None), None)),
            ("old, without a timer", agenda(None, None)),
        ];
        let mut concerns = Concerns::default();
        for (name, agenda) in &agendas {
            concerns.on_agenda(Id::of(name), Revision(1), None, Some(agenda));
        }
        concerns.advance(100);
        let is_read = agendas.each_ref().map(|(name, _)| concerns.stuck.unread.contains_key(&Id::of(name)));
        assert_eq!(is_read, [true, true, false, false, true, false, true]);
        for (name, agenda) in &agendas {
            concerns.on_agenda(Id::of(name), Revision(2), agenda.suspect_since(), None);
        }
        assert!(concerns.waiting.is_empty() && concerns.stuck.unread.is_empty());
    }
}
