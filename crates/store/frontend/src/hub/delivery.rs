//! An event that is being distributed to the watchers of its key, and the steps in which the changes of a view are read.

use bytes::Bytes;
use quorate_kv::{Changes, Event, Part, Revision};
use quorate_node::keyspace::{StoreTable, View};

/// How many events are given to watchers before other tasks get a turn. An event with a thousand watchers counts a thousand times.
pub(super) const DELIVERIES_MAX: usize = 8_192;

/// The changes of a view, one event at a time, so that their reader can pause anywhere.
#[derive(Debug)]
pub(super) struct Steps {
    changes: Changes<StoreTable>,
    /// The rest of the part that was read last, and the step that follows it.
    part: Option<(Revision, std::vec::IntoIter<Event>, Step)>,
}

/// What the reader of the changes has come to.
#[derive(Debug)]
pub(super) enum Step {
    /// An event of this revision.
    Event(Revision, Event),
    /// Much was read, and the revision has more changes. Other tasks should get a turn.
    Pause,
    /// This revision has no more events.
    End(Revision),
}

impl Steps {
    pub fn of(changes: Changes<StoreTable>) -> Self {
        Self { changes, part: None }
    }
}

impl Iterator for Steps {
    type Item = Step;

    fn next(&mut self) -> Option<Step> {
        if self.part.is_none() {
            let Part { change, is_last } = self.changes.next_part()?;
            let after = if is_last { Step::End(change.revision) } else { Step::Pause };
            self.part = Some((change.revision, change.events.into_iter(), after));
        }
        let (revision, events, _) = self.part.as_mut()?;
        match events.next() {
            Some(event) => Some(Step::Event(*revision, event)),
            None => self.part.take().map(|(.., after)| after),
        }
    }
}

/// One event. The key's previous version is read at most once, and only if a watcher wants it.
pub(super) struct Delivery<'a> {
    view: &'a View,
    pub event: Event,
    with_previous: Option<Event>,
}

impl<'a> Delivery<'a> {
    pub fn new(view: &'a View, event: Event) -> Self {
        Self { view, event, with_previous: None }
    }

    pub fn key(&self) -> Bytes {
        self.event.kv.key.clone()
    }

    pub fn event(&mut self, with_previous: bool) -> Event {
        let Self { view, event, .. } = self;
        if with_previous {
            self.with_previous.get_or_insert_with(|| view.with_previous(event.clone())).clone()
        } else {
            event.clone()
        }
    }
}
