//! The part of the board that has the tickets: one *line* for each state machine or activity that has any.
//!
//! Those who wait are ordered by priority, and then by age. They are kept by key, so that a key which has used up its share costs
//! `admission` one look, however many of its tickets wait.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_states_language::execution::TaskId;
use quorate_states_language::time::Millis;
use tokio::sync::Notify;

use crate::layout::Id;
use crate::tickets::{Stage, Ticket};

/// An execution, and the id of one of its tickets.
pub(crate) type Holder = (Id, u64);

/// A ticket that waits. The least goes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Waiter {
    priority: Reverse<i8>,
    issued: Millis,
    task: Option<TaskId>,
    pub holder: Holder,
    pub key: u64,
}

/// How busy a limit is.
#[derive(Clone, Copy, Debug, Default)]
pub struct Load {
    /// How many executions or tasks wait for their turn.
    pub waiting: u64,
    /// How many have had their turn, and have not ended.
    pub running: u64,
}

#[derive(Default)]
pub(crate) struct Lines {
    by_subject: BTreeMap<Id, Line>,
    /// Told of a ticket whose line nobody watches.
    pub unwatched: Arc<Notify>,
}

#[derive(Default)]
pub(crate) struct Line {
    stages: BTreeMap<Holder, Stage>,
    by_key: BTreeMap<u64, BTreeSet<Waiter>>,
    /// The first of each key.
    firsts: BTreeSet<Waiter>,
    waiting_count: u64,
    watcher: Option<Watcher>,
}

struct Watcher {
    /// The tickets that have changed since it last asked.
    changed: BTreeSet<Holder>,
    news: Arc<Notify>,
}

impl Lines {
    /// Takes a step of an execution, with its priority and its tickets before and after. Its name may have been used anew meanwhile.
    pub fn on_step(&mut self, id: Id, before: (i8, &[Ticket]), after: (i8, &[Ticket])) {
        let [before, after] = [before, after].map(|(priority, tickets)| {
            let described = tickets.iter().map(|&Ticket { id: ticket, task, subject, key, issued, stage }| {
                (
                    ticket,
                    (subject, Waiter { priority: Reverse(priority), issued, task, holder: (id, ticket), key }, stage),
                )
            });
            BTreeMap::from_iter(described)
        });
        for (_, (subject, waiter, _)) in before.iter().filter(|(ticket, _)| !after.contains_key(ticket)) {
            self.change(*subject, *waiter, None);
        }
        for (_, (subject, waiter, stage)) in after.iter().filter(|(ticket, now)| before.get(ticket) != Some(now)) {
            self.change(*subject, *waiter, Some(*stage));
        }
    }

    fn change(&mut self, subject: Id, waiter: Waiter, stage: Option<Stage>) {
        let line = self.by_subject.entry(subject).or_default();
        line.set(waiter, stage);
        match &mut line.watcher {
            Some(watcher) => {
                watcher.changed.insert(waiter.holder);
                watcher.news.notify_one();
            }
            None if line.stages.is_empty() => drop(self.by_subject.remove(&subject)),
            None => self.unwatched.notify_one(),
        }
    }

    pub fn subjects(&self) -> Vec<Id> {
        self.by_subject.keys().copied().collect()
    }

    pub fn load(&self, subject: Id) -> Load {
        let load =
            |line: &Line| Load { waiting: line.waiting_count, running: line.stages.len() as u64 - line.waiting_count };
        self.by_subject.get(&subject).map(load).unwrap_or_default()
    }

    /// Collects the changes of a line from now on, and returns what is told of them.
    pub fn watch(&mut self, subject: Id) -> Arc<Notify> {
        let news = Arc::<Notify>::default();
        self.line(subject).watcher = Some(Watcher { changed: BTreeSet::new(), news: Arc::clone(&news) });
        news
    }

    /// Ends the watch that has this `news`. The keeper of a later term may have begun its own.
    pub fn unwatch(&mut self, subject: Id, news: &Arc<Notify>) {
        let line = self.line(subject);
        line.watcher.take_if(|watcher| Arc::ptr_eq(&watcher.news, news));
        if line.watcher.is_none() && line.is_empty() {
            self.by_subject.remove(&subject);
        }
    }

    /// The line of a subject that is watched.
    pub fn line(&mut self, subject: Id) -> &mut Line {
        self.by_subject.entry(subject).or_default()
    }
}

impl Line {
    pub fn is_empty(&self) -> bool {
        self.stages.is_empty()
    }

    /// `None` if this node has not heard of the ticket, or has heard that it is gone.
    pub fn stage_of(&self, holder: Holder) -> Option<Stage> {
        self.stages.get(&holder).copied()
    }

    pub fn take_changed(&mut self) -> BTreeSet<Holder> {
        self.watcher.as_mut().map(|watcher| std::mem::take(&mut watcher.changed)).unwrap_or_default()
    }

    /// The first `count` of those who wait and are not `served`, and of each key no more than it has room for.
    pub fn next(
        &self,
        count: usize,
        room_of: impl Fn(u64) -> usize,
        is_served: impl Fn(Holder) -> bool,
    ) -> Vec<Waiter> {
        let mut chosen = BTreeSet::new();
        for first in &self.firsts {
            if chosen.len() == count && chosen.last().is_none_or(|last| last < first) {
                break;
            }
            let unserved = self.by_key[&first.key].iter().filter(|waiter| !is_served(waiter.holder));
            chosen.extend(unserved.take(room_of(first.key).min(count)).copied());
            while chosen.len() > count {
                chosen.pop_last();
            }
        }
        chosen.into_iter().collect()
    }

    fn set(&mut self, waiter: Waiter, stage: Option<Stage>) {
        match stage {
            Some(stage) => self.stages.insert(waiter.holder, stage),
            None => self.stages.remove(&waiter.holder),
        };
        let waiters = self.by_key.entry(waiter.key).or_default();
        if let Some(first) = waiters.first() {
            self.firsts.remove(first);
        }
        match stage {
            Some(Stage::Waiting) => self.waiting_count += u64::from(waiters.insert(waiter)),
            _ => self.waiting_count -= u64::from(waiters.remove(&waiter)),
        }
        match waiters.first() {
            Some(first) => drop(self.firsts.insert(*first)),
            None => drop(self.by_key.remove(&waiter.key)),
        }
    }
}
