//! The board has the agendas of all unfinished executions in memory, with their timers and the queues of activities. It is only a hint that
//! may be late: whoever acts on it loads the execution, and the step decides.
//!
//! It hears of a step twice: from the driver, which follows each shard's changes in order, and sooner from this node's own commits.
//!
//! An execution whose last step seems to lie in the future has a *lead*: the clock of that step was ahead of this node's. The time of the
//! execution goes on from there, so its timers fire after their lengths, and not when this node's clock has caught up.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_kv::Revision;
use quorate_states_language::execution::TaskId;
use quorate_states_language::time::Millis;
use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;

use crate::concerns::{Concern, Concerns};
use crate::layout::Id;
use crate::lines::Lines;
use crate::lock;
use crate::record::Agenda;
use crate::tickets::Ticket;
use crate::time::timeout;

/// How long to wait for news of an execution's end before it is read again.
const END_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// What a node knows of the running executions.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// How many executions of the cluster are unfinished.
    pub running: u64,
    /// How many of them wait for a call.
    pub calling: u64,
    /// How many tasks wait for a worker.
    pub queued: u64,
    /// How many compensations wait for a person.
    pub parked: u64,
    /// How many executions have made no progress for a set time.
    pub stuck: u64,
    /// How many steps this node has committed.
    pub steps: u64,
}

/// A task in the queue of an activity: its place, its execution and its id.
type Queued = (Place, Id, TaskId);

/// The place of a task in its queue.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    priority: Reverse<i8>,
    order: u64,
    /// The time of the step in which this node first saw the task.
    since: Millis,
}

/// A task of an execution that waits for a worker.
#[derive(Clone)]
struct Offer {
    task: TaskId,
    activity: Id,
    /// The offers in one queue share it.
    activity_arn: Arc<str>,
    place: Place,
}

/// The tasks that wait in one queue.
pub(crate) struct Backlog {
    pub activity_arn: Arc<str>,
    pub len: u64,
    /// Since when the next one waits.
    pub since: Millis,
}

#[derive(Default)]
pub(crate) struct Board(Mutex<State>);

#[derive(Default)]
struct State {
    shards: Vec<ShardBoard>,
    queues: HashMap<Id, Queue>,
    /// The tasks that a poll at this node is claiming.
    claiming: HashSet<(Id, TaskId)>,
    ends: HashMap<Id, Arc<Notify>>,
    /// Counts the tasks that were queued, which orders them.
    queued_count: u64,
    calling: u64,
    steps: u64,
    concerns: Concerns,
    lines: Lines,
}

#[derive(Default)]
struct ShardBoard {
    /// The driver has reported all changes up to here.
    followed: Revision,
    entries: HashMap<Id, Entry>,
    /// When each execution next needs its runner.
    timers: BTreeSet<(Millis, Id)>,
    /// Told when the first timer changes.
    earlier: Arc<Notify>,
}

struct Entry {
    revision: Revision,
    /// By this node's clock; 0 if the execution has calls.
    due: Option<Millis>,
    /// The agenda's timer and last step, by the execution's time.
    timing: Option<Timing>,
    lead: Millis,
    suspect_since: Option<Millis>,
    offers: Box<[Offer]>,
    priority: i8,
    tickets: Box<[Ticket]>,
}

#[derive(Clone, Copy)]
struct Timing {
    due: Millis,
    stepped: Millis,
}

#[derive(Default)]
struct Queue {
    /// `None` until it has had a task.
    activity_arn: Option<Arc<str>>,
    tasks: BTreeSet<Queued>,
    arrival: Arc<Notify>,
}

/// Tells when an execution may have ended.
pub(crate) struct End<'b> {
    board: &'b Board,
    id: Id,
    news: Option<Pin<Box<OwnedNotified>>>,
}

/// The interest of a poll in the queue of an activity.
pub(crate) struct Polling<'b> {
    board: &'b Board,
    activity: Id,
    pub arrival: Arc<Notify>,
}

impl Board {
    /// Takes the result of a step at this node.
    pub fn note(&self, shard: usize, id: Id, revision: Revision, agenda: Option<Agenda>, now: Millis) {
        let mut state = lock(&self.0);
        // Otherwise the driver may have reported the end of the execution already.
        if revision > state.shard(shard).followed {
            state.set(shard, id, revision, agenda, now);
        }
    }

    pub fn count_step(&self) {
        lock(&self.0).steps += 1;
    }

    /// Takes the changes of a shard up to `followed`.
    pub fn follow(&self, shard: usize, followed: Revision, changes: Vec<(Id, Revision, Option<Agenda>)>, now: Millis) {
        let mut state = lock(&self.0);
        changes.into_iter().for_each(|(id, revision, agenda)| state.set(shard, id, revision, agenda, now));
        state.shard(shard).followed = followed;
    }

    /// Forgets a shard whose changes were missed.
    pub fn clear(&self, shard: usize) {
        let mut state = lock(&self.0);
        let ids: BTreeSet<_> = state.shard(shard).entries.keys().copied().collect();
        ids.into_iter().for_each(|id| state.set(shard, id, Revision(u64::MAX), None, 0));
        state.shard(shard).followed = Revision(u64::MAX); // until the driver has read it again
    }

    /// How far the time of an execution is ahead of this node's.
    pub fn lead(&self, shard: usize, id: Id) -> Millis {
        lock(&self.0).shard(shard).entries.get(&id).map_or(0, |entry| entry.lead)
    }

    /// The revision of an unfinished execution's last step, as far as this node has heard.
    pub fn revision(&self, shard: usize, id: Id) -> Option<Revision> {
        lock(&self.0).shard(shard).entries.get(&id).map(|entry| entry.revision)
    }

    /// Measures all leads again, after this node's time has jumped.
    pub fn retime(&self, now: Millis) {
        for shard in &mut lock(&self.0).shards {
            for (id, entry) in &mut shard.entries {
                let was_due = entry.due;
                entry.measure(now);
                if let (Some(was_due), Some(due)) = (was_due, entry.due)
                    && shard.timers.remove(&(was_due, *id))
                {
                    shard.timers.insert((due, *id));
                }
            }
            shard.earlier.notify_one();
        }
    }

    /// What is told when a shard has an earlier timer.
    pub fn earlier_timer(&self, shard: usize) -> Arc<Notify> {
        Arc::clone(&lock(&self.0).shard(shard).earlier)
    }

    /// Takes the executions that need their runners now, each with the revision of its agenda. Also returns when the next one does.
    pub fn take_due(&self, shard: usize, now: Millis) -> (Vec<(Id, Revision)>, Option<Millis>) {
        let mut state = lock(&self.0);
        let (shard, mut due) = (state.shard(shard), Vec::new());
        while let Some(&(at, id)) = shard.timers.first().filter(|(at, _)| *at <= now) {
            shard.timers.remove(&(at, id));
            due.extend(shard.entries.get(&id).map(|entry| (id, entry.revision)));
        }
        (due, shard.timers.first().map(|(at, _)| *at))
    }

    /// Sets the timer of an execution again, whose runner has ended.
    pub fn give_back(&self, shard: usize, id: Id) {
        let mut state = lock(&self.0);
        let shard = state.shard(shard);
        shard.timers.extend(shard.entries.get(&id).and_then(|entry| Some((entry.due?, id))));
    }

    pub fn end_of(&self, id: Id) -> End<'_> {
        let signal = Arc::clone(lock(&self.0).ends.entry(id).or_default());
        End { board: self, id, news: Some(Box::pin(signal.notified_owned())) }
    }

    pub fn polling(&self, activity: Id) -> Polling<'_> {
        Polling {
            board: self,
            activity,
            arrival: Arc::clone(&lock(&self.0).queues.entry(activity).or_default().arrival),
        }
    }

    /// Takes the first tasks of these activities, by priority and age, after skipping up to `skip` of them. [`Board::end_claim`] must follow for each.
    pub fn take_oldest(&self, activities: &[Id], count: usize, skip: usize) -> Vec<(Id, TaskId)> {
        let mut state = lock(&self.0);
        let mut oldest = BTreeSet::new();
        for activity in activities {
            let queued = state.queues.get(activity).into_iter().flat_map(|queue| &queue.tasks);
            oldest.extend(queued.take(skip + count).map(|queued| (*queued, *activity)));
        }
        let skip = skip.min(oldest.len().saturating_sub(count));
        let mut taken = Vec::new();
        for (queued @ (_, id, task), activity) in oldest.into_iter().skip(skip).take(count) {
            state.dequeue(activity, &queued);
            state.claiming.insert((id, task));
            taken.push((id, task));
        }
        taken
    }

    /// The tasks of an activity that wait for a worker, if any do.
    pub fn backlog(&self, activity: Id) -> Option<Backlog> {
        lock(&self.0).queues.get(&activity)?.backlog()
    }

    /// The same for all activities.
    pub fn backlogs(&self) -> BTreeMap<Id, Backlog> {
        lock(&self.0).queues.iter().filter_map(|(activity, queue)| Some((*activity, queue.backlog()?))).collect()
    }

    /// Ends a claim. If the task still waits for a worker, it returns to its queue.
    pub fn end_claim(&self, shard: Option<usize>, id: Id, task: TaskId) {
        let mut state = lock(&self.0);
        state.claiming.remove(&(id, task));
        let entry = shard.and_then(|shard| state.shard(shard).entries.get(&id));
        if let Some(offer) = entry.and_then(|entry| entry.offers.iter().find(|offer| offer.task == task)).cloned() {
            state.enqueue(id, &offer);
        }
    }

    /// Whether the driver has reported all changes of a shard up to this revision.
    pub fn has_followed(&self, shard: usize, revision: Revision) -> bool {
        (revision..Revision(u64::MAX)).contains(&lock(&self.0).shard(shard).followed)
    }

    pub fn concerns<T>(&self, access: impl FnOnce(&mut Concerns) -> T) -> T {
        access(&mut lock(&self.0).concerns)
    }

    pub fn lines<T>(&self, access: impl FnOnce(&mut Lines) -> T) -> T {
        access(&mut lock(&self.0).lines)
    }

    /// The executions that have a task in the queue of an activity, and no ticket of it.
    pub fn offering(&self, activity: Id) -> Vec<Id> {
        let state = lock(&self.0);
        let has_ticket = |id: &Id, task: TaskId| {
            let mut entries = state.shards.iter().filter_map(|shard| shard.entries.get(id));
            entries.any(|entry| entry.tickets.iter().any(|ticket| ticket.task == Some(task)))
        };
        let queued = state.queues.get(&activity).into_iter().flat_map(|queue| &queue.tasks);
        let ids: BTreeSet<_> = queued.filter(|(_, id, task)| !has_ticket(id, *task)).map(|(_, id, _)| *id).collect();
        ids.into_iter().collect()
    }

    /// Keeps the ids of unfinished executions.
    pub fn unfinished_among<T>(&self, ids: impl Iterator<Item = (T, Id)>) -> Vec<(T, Id)> {
        let state = lock(&self.0);
        ids.filter(|(_, id)| state.shards.iter().any(|shard| shard.entries.contains_key(id))).collect()
    }

    /// How many executions of a shard are unfinished.
    pub fn running(&self, shard: usize) -> u64 {
        lock(&self.0).shard(shard).entries.len() as u64
    }

    pub fn counts(&self) -> Counts {
        let state = lock(&self.0);
        Counts {
            running: state.shards.iter().map(|shard| shard.entries.len() as u64).sum(),
            queued: state.queues.values().map(|queue| queue.tasks.len() as u64).sum(),
            calling: state.calling,
            parked: state.concerns.count(Concern::Parked),
            stuck: state.concerns.count(Concern::Stuck),
            steps: state.steps,
        }
    }
}

impl State {
    fn shard(&mut self, index: usize) -> &mut ShardBoard {
        if self.shards.len() <= index {
            self.shards.resize_with(index + 1, ShardBoard::default);
        }
        &mut self.shards[index]
    }

    fn set(&mut self, index: usize, id: Id, revision: Revision, agenda: Option<Agenda>, now: Millis) {
        let shard = self.shard(index);
        if shard.entries.get(&id).is_some_and(|entry| entry.revision >= revision) {
            return;
        }
        let old = shard.entries.remove(&id);
        if let Some(due) = old.as_ref().and_then(|old| old.due) {
            shard.timers.remove(&(due, id));
            self.calling -= u64::from(due == 0);
        }
        self.concerns.on_agenda(id, revision, old.as_ref().and_then(|old| old.suspect_since), agenda.as_ref());
        self.on_tickets(id, old.as_ref(), agenda.as_ref());
        let old_offers = old.map(|old| old.offers).unwrap_or_default();
        for offer in &old_offers {
            self.dequeue(offer.activity, &(offer.place, id, offer.task));
        }
        if agenda.as_ref().is_none_or(|agenda| agenda.has_ended)
            && let Some(waiting) = self.ends.get(&id)
        {
            waiting.notify_waiters();
        }
        let Some(agenda) = agenda else { return };
        let places: HashMap<_, _> = old_offers.iter().map(|offer| (offer.task, offer.place)).collect();
        let (since, priority) = (agenda.stepped.map_or(now, |stepped| stepped.min(now)), agenda.priority);
        let mut offers = Vec::with_capacity(agenda.activities.len());
        for (task, arn) in &agenda.activities {
            self.queued_count += 1;
            let place = places.get(task).copied().unwrap_or(Place {
                priority: Reverse(priority),
                order: self.queued_count,
                since,
            });
            let activity = Id::of(arn);
            let shared_arn = self.queues.get(&activity).and_then(|queue| queue.activity_arn.clone());
            let activity_arn = shared_arn.unwrap_or_else(|| arn.as_str().into());
            let offer = Offer { task: *task, activity, activity_arn, place };
            if !self.claiming.contains(&(id, *task)) {
                self.enqueue(id, &offer);
            }
            offers.push(offer);
        }
        let timing = agenda.due.map(|due| Timing { due, stepped: agenda.stepped.unwrap_or(0) });
        let (due, suspect_since) = (agenda.has_calls.then_some(0), agenda.suspect_since());
        let (offers, tickets) = (offers.into(), agenda.tickets.into());
        let mut entry = Entry { revision, due, timing, lead: 0, suspect_since, offers, priority, tickets };
        entry.measure(now);
        let due = entry.due;
        self.calling += u64::from(due == Some(0));
        let shard = self.shard(index);
        shard.entries.insert(id, entry);
        shard.timers.extend(due.map(|due| (due, id)));
        if shard.timers.first().is_some_and(|(_, first)| *first == id) {
            shard.earlier.notify_one();
        }
    }

    fn on_tickets(&mut self, id: Id, old: Option<&Entry>, agenda: Option<&Agenda>) {
        let before = old.map_or((0, &[][..]), |old| (old.priority, &old.tickets));
        let after = agenda.map_or((0, &[][..]), |agenda| (agenda.priority, &agenda.tickets));
        if before.1 != after.1 {
            self.lines.on_step(id, before, after);
        }
    }

    fn enqueue(&mut self, id: Id, offer: &Offer) {
        let queue = self.queues.entry(offer.activity).or_default();
        queue.activity_arn.get_or_insert_with(|| Arc::clone(&offer.activity_arn));
        queue.tasks.insert((offer.place, id, offer.task));
        queue.arrival.notify_one();
    }

    fn dequeue(&mut self, activity: Id, task: &Queued) {
        if let Some(queue) = self.queues.get_mut(&activity) {
            queue.tasks.remove(task);
        }
        self.forget_if_unused(activity, 1);
    }

    /// Removes a queue without tasks, if its signal has only so many holders.
    fn forget_if_unused(&mut self, activity: Id, holders: usize) {
        let is_unused = |queue: &Queue| queue.tasks.is_empty() && Arc::strong_count(&queue.arrival) == holders;
        if self.queues.get(&activity).is_some_and(is_unused) {
            self.queues.remove(&activity);
        }
    }
}

impl Queue {
    fn backlog(&self) -> Option<Backlog> {
        // The first task of each priority is its oldest.
        let firsts = std::iter::successors(self.tasks.first(), |(place, ..)| {
            let lower = Place { priority: Reverse(place.priority.0.checked_sub(1)?), order: 0, since: 0 };
            self.tasks.range((lower, Id::default(), TaskId::default())..).next()
        });
        let since = firsts.map(|(place, ..)| place.since).min()?;
        Some(Backlog { activity_arn: self.activity_arn.clone()?, len: self.tasks.len() as u64, since })
    }
}

impl Entry {
    /// Only an execution with a timer keeps its lead. The time of any other stands still, so that this node's clock catches up.
    fn measure(&mut self, now: Millis) {
        let Some(Timing { due, stepped }) = self.timing else { return };
        self.lead = stepped.saturating_sub(now);
        if self.due != Some(0) {
            self.due = Some(due.saturating_sub(self.lead).max(1));
        }
    }
}

impl End<'_> {
    pub async fn wait(mut self) {
        if let Some(news) = &mut self.news {
            timeout(END_CHECK_INTERVAL, news).await; // the caller reads the execution in any case
        }
    }
}

impl Drop for End<'_> {
    fn drop(&mut self) {
        let mut state = lock(&self.board.0);
        // The signal is given up under the lock, so that the last of those who wait sees that it is the last.
        self.news = None;
        if state.ends.get(&self.id).is_some_and(|waiting| Arc::strong_count(waiting) == 1) {
            state.ends.remove(&self.id);
        }
    }
}

impl Polling<'_> {
    /// Takes a task from the queue, after skipping up to `skip` of them. [`Board::end_claim`] must follow.
    pub fn take(&self, skip: usize) -> Option<(Id, TaskId)> {
        let mut state = lock(&self.board.0);
        let queue = state.queues.get_mut(&self.activity)?;
        let queued @ (_, id, task) = *queue.tasks.iter().nth(skip % queue.tasks.len().max(1))?;
        queue.tasks.remove(&queued);
        state.claiming.insert((id, task));
        Some((id, task))
    }
}

impl Drop for Polling<'_> {
    fn drop(&mut self) {
        let mut state = lock(&self.board.0);
        if state.queues.get(&self.activity).is_some_and(|queue| !queue.tasks.is_empty()) {
            self.arrival.notify_one(); // this poll may have used up the signal of a task that it leaves
        }
        state.forget_if_unused(self.activity, 2);
    }
}
