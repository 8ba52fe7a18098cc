//! The events of one answer. One revision can change a million keys, and a keyspace's loop may share the thread that holds them. So
//! adding an event, asking about all of them and dropping them each take a bounded time on that thread.
//!
//! Rejected: a single `Vec`, which copies a hundred megabytes in one step when it grows.

use std::collections::VecDeque;
use std::iter::{Chain, Flatten, Once, once};

use quorate_kv::{Event, Span};
use quorate_model::{DecodeError, Reader, Wire, Writer};
use tokio::runtime::Handle;

use crate::limits::offload_message;

/// How many events a page has.
const PAGE_LEN: usize = 1_024;
/// Up to so many events, and so many bytes, take about a millisecond to encode or to free.
const SHORT_LEN_MAX: usize = 4 * PAGE_LEN;
const SHORT_BYTES_MAX: usize = 2 << 20;
/// The memory that an event takes in addition to its keys and values.
const EVENT_BYTES: usize = 64;

/// A list of events.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Events {
    full: FullPages,
    /// The events after the full pages. It is empty only if there are no events.
    last: Vec<Event>,
    bytes: usize,
    /// The positions of the events with the least and the greatest key.
    least: usize,
    greatest: usize,
}

impl Events {
    /// How many there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.full.0.len() * PAGE_LEN + self.last.len()
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.last.is_empty()
    }

    /// Whether encoding them takes so long that another thread should do it.
    #[must_use]
    pub fn is_slow_to_encode(&self) -> bool {
        self.len() > SHORT_LEN_MAX || self.bytes > SHORT_BYTES_MAX
    }

    /// The event at a position.
    #[must_use]
    pub fn get(&self, at: usize) -> Option<&Event> {
        match self.full.0.get(at / PAGE_LEN) {
            Some(page) => page.get(at % PAGE_LEN),
            None => self.last.get(at - self.full.0.len() * PAGE_LEN),
        }
    }

    /// The events in their order.
    pub fn iter(&self) -> impl Iterator<Item = &Event> {
        self.full.0.iter().flatten().chain(&self.last)
    }

    pub(crate) fn last(&self) -> Option<&Event> {
        self.last.last()
    }

    /// About how much memory they take.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether `span` has the keys of all of them.
    pub(crate) fn are_within(&self, span: &Span) -> bool {
        [self.least, self.greatest].into_iter().filter_map(|at| self.get(at)).all(|event| span.contains(&event.kv.key))
    }

    pub(crate) fn push(&mut self, event: Event) {
        if self.get(self.greatest).is_some_and(|greatest| event.kv.key > greatest.kv.key) {
            self.greatest = self.len();
        } else if self.get(self.least).is_some_and(|least| event.kv.key < least.kv.key) {
            self.least = self.len();
        }
        if self.last.len() == PAGE_LEN {
            self.full.0.push_back(std::mem::replace(&mut self.last, Vec::with_capacity(PAGE_LEN)));
        }
        self.bytes += event_bytes(&event);
        self.last.push(event);
    }
}

/// About how much memory an event takes.
pub(crate) fn event_bytes(event: &Event) -> usize {
    let prev_kv = event.prev_kv.as_ref().map_or(0, |kv| kv.key.len() + kv.value.len());
    EVENT_BYTES + event.kv.key.len() + event.kv.value.len() + prev_kv
}

impl FromIterator<Event> for Events {
    fn from_iter<I: IntoIterator<Item = Event>>(events: I) -> Self {
        let mut all = Self::default();
        for event in events {
            all.push(event);
        }
        all
    }
}

impl IntoIterator for Events {
    type Item = Event;
    type IntoIter = Flatten<Chain<FullPages, Once<Vec<Event>>>>;

    fn into_iter(self) -> Self::IntoIter {
        self.full.chain(once(self.last)).flatten()
    }
}

/// The same bytes as those of a `Vec`.
impl Wire for Events {
    fn encode(&self, out: &mut Writer) {
        (self.len() as u64).encode(out);
        self.iter().for_each(|event| event.encode(out));
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Vec::<Event>::decode(input)?.into_iter().collect())
    }
}

/// Pages of `PAGE_LEN` events. If many are dropped, another thread frees them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct FullPages(VecDeque<Vec<Event>>);

impl Iterator for FullPages {
    type Item = Vec<Event>;

    fn next(&mut self) -> Option<Vec<Event>> {
        self.0.pop_front()
    }
}

impl Drop for FullPages {
    fn drop(&mut self) {
        if self.0.len() * PAGE_LEN >= SHORT_LEN_MAX
            && let Ok(runtime) = Handle::try_current()
        {
            let pages = std::mem::take(&mut self.0);
            runtime.spawn(offload_message(move || drop(pages)));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::thread::{self, ThreadId};

    use bytes::Bytes;
    use quorate_kv::{EventKind, KeyValue};
    use tokio::sync::mpsc;

    use super::*;

    fn event(key: impl Into<Bytes>) -> Event {
        Event { kind: EventKind::Delete, kv: KeyValue { key: key.into(), ..KeyValue::default() }, prev_kv: None }
    }

    fn numbered(count: usize) -> impl Iterator<Item = Event> {
        (0..count).map(|number| event(format!("k/{number:05}")))
    }

    #[test]
    fn they_are_read_and_encoded_like_a_list_and_no_page_outgrows_its_limit() {
        for count in [0, 1, PAGE_LEN, PAGE_LEN + 1, 3 * PAGE_LEN] {
            let (list, events): (Vec<_>, Events) = (numbered(count).collect(), numbered(count).collect());
            assert!(events.full.0.iter().chain([&events.last]).all(|page| page.capacity() <= PAGE_LEN));
            assert_eq!((events.len(), events.is_empty(), events.last()), (count, count == 0, list.last()));
            assert!((0..count + PAGE_LEN).all(|at| events.get(at) == list.get(at)));
            assert_eq!(events.to_bytes(), list.to_bytes(), "nodes of the previous release expect a list");
            assert_eq!(Events::from_bytes(list.to_bytes()).as_ref(), Ok(&events));
            assert!(events.into_iter().eq(list));
        }
    }

    #[test]
    fn a_key_outside_a_span_is_found_at_any_position() {
        let span = Span::prefix(Bytes::from_static(b"k/"));
        assert!(Events::default().are_within(&span));
        assert!(numbered(2 * PAGE_LEN).collect::<Events>().are_within(&span));
        for (outside, at) in ["a", "z"].into_iter().flat_map(|key| [0, 1, PAGE_LEN].map(|at| (key, at))) {
            let events: Events = numbered(at).chain([event(outside)]).chain(numbered(3)).collect();
            assert!(!events.are_within(&span), "{outside} at {at}");
        }
    }

    /// A key that says which thread frees it.
    struct Witness(mpsc::UnboundedSender<ThreadId>);

    impl AsRef<[u8]> for Witness {
        fn as_ref(&self) -> &[u8] {
            b"witness"
        }
    }

    impl Drop for Witness {
        fn drop(&mut self) {
            self.0.send(thread::current().id()).expect("the test waits");
        }
    }

    #[tokio::test]
    async fn another_thread_frees_many_events_but_not_a_few() {
        for (count, is_elsewhere) in [(SHORT_LEN_MAX - 1, false), (SHORT_LEN_MAX, true)] {
            let (sender, mut freed_by) = mpsc::unbounded_channel();
            drop(once(event(Bytes::from_owner(Witness(sender)))).chain(numbered(count)).collect::<Events>());
            assert_eq!(freed_by.recv().await.expect("it is freed") != thread::current().id(), is_elsewhere);
        }
    }
}
