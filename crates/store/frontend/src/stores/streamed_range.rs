//! Range answers that are too large for memory: they are read from one view, page by page, while the client receives
//! them.
//!
//! gRPC sends the length of a message before the message. So this node reads all keys twice: first to measure the
//! answer, then to send it. A view never changes, so both passes find the same keys. Besides the view, an answer takes
//! the memory of a page or two, however long it is. A sorted answer also keeps its keys, and needs more while it is sorted:
//! see [`sorting_bytes`].

use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use quorate_kv::{Found, KeyValue, LeaseId, Range, Refused, Span};
use quorate_node::keyspace::{InUse, View};

use crate::error::Error;
use crate::limits::{MemoryPermit, offload};
use crate::lock;
use crate::request::{Outline, Pages, StreamedRange};

/// A page ends after about this many bytes.
const PAGE_BYTES: usize = 256 << 10;
/// The memory of a streamed answer: the page that is being sent and the one that is being read, each with the largest
/// possible value.
pub(super) const LONG_BYTES: usize = 1 << 20;
/// If a client reads nothing of its answer for this long, the answer is abandoned, because it occupies memory and keeps
/// the store's files from being deleted.
const UNREAD_MAX: Duration = Duration::from_secs(60);

/// The encoded length of a key-value pair in etcd's response message. In protobuf, each field that is not empty has a
/// tag of one byte.
#[must_use]
pub fn message_bytes(kv: &KeyValue) -> usize {
    let varint = |number: u64| (64 - (number | 1).leading_zeros() as usize).div_ceil(7);
    let number = |number: u64| if number == 0 { 0 } else { 1 + varint(number) };
    let signed = |count: u64| number(count.min(i64::MAX.cast_unsigned()));
    let bytes = |bytes: &Bytes| if bytes.is_empty() { 0 } else { 1 + varint(bytes.len() as u64) + bytes.len() };
    let LeaseId(lease) = kv.lease;
    let fields = bytes(&kv.key)
        + signed(kv.create_revision.0)
        + signed(kv.mod_revision.0)
        + signed(kv.version)
        + bytes(&kv.value)
        + number(lease.cast_unsigned());
    1 + varint(fields as u64) + fields
}

/// A range whose answer has been measured.
pub(super) struct Measured {
    outline: Outline,
    walk: Walk,
    /// The memory of the answer while it is streamed.
    pub streaming_bytes: usize,
}

/// The part of a range that has yet to be sent.
struct Walk {
    view: View,
    range: Range,
    /// The keys that are left, if the client wants them in another order than the store's.
    sorted: Option<std::vec::IntoIter<Bytes>>,
    keys_left: u64,
    /// Reserves the memory, and keeps the keyspace awake, until the client has received everything.
    _held: Option<(MemoryPermit, InUse)>,
}

fn without_unwanted_value(range: &Range, kv: KeyValue) -> KeyValue {
    if range.keys_only { KeyValue { value: Bytes::new(), ..kv } } else { kv }
}

/// The memory for the keys, and unless `range` leaves them out the values, that the store holds at once while it sorts them.
pub(super) fn sorting_bytes(view: &View, range: &Range) -> Result<usize, Refused> {
    let (mut all, mut largest) = (0, 0);
    view.walk(range, |kv| {
        let bytes = size_of::<KeyValue>() + kv.key.len() + if range.keys_only { 0 } else { kv.value.len() };
        (all, largest) = (all + bytes, bytes.max(largest));
        ControlFlow::Continue(())
    })?;
    Ok(range.sorted_len_max().saturating_mul(largest).min(all))
}

impl Measured {
    /// Reads the range once to measure its answer.
    pub fn of(view: &View, range: Range) -> Result<Self, Refused> {
        let count = view.range(&Range { count_only: true, ..range.clone() })?.count;
        let mut streaming_bytes = LONG_BYTES;
        let (mut keys, mut bytes, mut more, mut sorted) = (0, 0, false, None);
        if !range.is_sorted() {
            view.walk(&range, |kv| {
                more = range.limit > 0 && keys == range.limit;
                if more {
                    return ControlFlow::Break(());
                }
                keys += 1;
                bytes += message_bytes(&without_unwanted_value(&range, kv));
                ControlFlow::Continue(())
            })?;
        } else {
            let found = view.range_uncounted(&Range { keys_only: true, ..range.clone() })?;
            let order: Vec<_> = found.kvs.into_iter().map(|kv| kv.key).collect();
            for key in &order {
                streaming_bytes += size_of::<KeyValue>() + key.len();
                bytes += read_key(view, &range, key)?.map_or(0, |kv| message_bytes(&kv));
            }
            (keys, more, sorted) = (order.len() as u64, found.more, Some(order.into_iter()));
        }
        let outline = Outline { revision: view.revision(), count, more, message_bytes: bytes as u64 };
        Ok(Self {
            outline,
            streaming_bytes,
            walk: Walk { view: view.clone(), range, sorted, keys_left: keys, _held: None },
        })
    }

    /// The approximate size of the answer.
    pub fn bytes(&self) -> usize {
        self.outline.message_bytes as usize
    }

    /// Reads the whole answer into memory.
    pub fn found(mut self) -> Found {
        let pages = std::iter::repeat_with(|| self.walk.page()).take_while(|page| !page.is_empty());
        Found { kvs: pages.flatten().collect(), more: self.outline.more, count: self.outline.count }
    }

    /// Starts to stream the answer. It holds its reserved memory, and keeps its keyspace awake, until the client has
    /// received everything.
    pub fn begin(mut self, permit: MemoryPermit, in_use: InUse) -> StreamedRange {
        self.walk._held = Some((permit, in_use));
        StreamedRange { outline: self.outline, pages: pages(self.walk) }
    }
}

/// The part of an answer that is left, and how many pages the client has requested.
struct Remainder {
    walk: Option<Box<Walk>>,
    turn: u64,
}

fn pages(walk: Walk) -> Pages {
    let remainder = Arc::new(Mutex::new(Remainder { walk: Some(Box::new(walk)), turn: 0 }));
    tokio::spawn(abandon_if_unread(Arc::downgrade(&remainder)));
    Box::pin(stream::unfold(Some(remainder), |remainder| async move {
        let remainder = remainder?;
        let walk = {
            let mut remainder = lock(&remainder);
            remainder.turn += 1;
            remainder.walk.take()
        };
        let Some(mut walk) = walk else { return Some((Err(Error::AnswerNotRead), None)) };
        let read = offload(move || {
            let page = walk.page();
            (walk, page)
        });
        match read.await {
            Ok((_, page)) if page.is_empty() => None,
            Ok((walk, page)) => {
                lock(&remainder).walk = Some(walk);
                Some((Ok(page), Some(remainder)))
            }
            Err(error) => Some((Err(error), None)),
        }
    }))
}

/// Abandons an answer that its client does not read. The pages that were read already stay with the connection.
async fn abandon_if_unread(remainder: Weak<Mutex<Remainder>>) {
    let mut seen = 0;
    loop {
        tokio::time::sleep(UNREAD_MAX).await;
        let Some(remainder) = remainder.upgrade() else { return };
        let mut remainder = lock(&remainder);
        if remainder.turn == seen && remainder.walk.take().is_some() {
            tracing::debug!("a client does not read its answer");
            return;
        }
        seen = remainder.turn;
    }
}

impl Walk {
    /// The next page; empty after the last key.
    fn page(&mut self) -> Vec<KeyValue> {
        let (mut page, mut bytes) = (Vec::new(), 0);
        let Self { view, range, sorted, keys_left, .. } = self;
        if let Some(sorted) = sorted {
            while bytes < PAGE_BYTES
                && let Some(key) = sorted.next()
            {
                let kv = read_key(view, range, &key).expect("it was read before").expect("a view does not change");
                bytes += message_bytes(&kv);
                page.push(kv);
            }
            return page;
        }
        if *keys_left == 0 {
            return page;
        }
        let read = view.walk(range, |kv| {
            let kv = without_unwanted_value(range, kv);
            bytes += message_bytes(&kv);
            page.push(kv);
            *keys_left -= 1;
            if *keys_left == 0 || bytes >= PAGE_BYTES { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        read.expect("it was read before");
        if let Some(last) = page.last() {
            range.span = after(&range.span, &last.key);
        }
        page
    }
}

/// Reads one key, in the form that `range` asks for.
fn read_key(view: &View, range: &Range, key: &Bytes) -> Result<Option<KeyValue>, Refused> {
    let of_one = Range { revision: range.revision, ..Range::of(Span::Key(key.clone())) };
    Ok(view.range(&of_one)?.kvs.pop().map(|kv| without_unwanted_value(range, kv)))
}

/// The first keys of `range` in the store's order: at most `keys_max` keys, and about `bytes_max` bytes.
///
/// # Errors
/// When the revision cannot be read.
pub(super) fn piece(view: &View, range: &Range, keys_max: usize, bytes_max: usize) -> Result<Found, Refused> {
    let (mut found, mut bytes) = (Found::default(), 0);
    view.walk(range, |kv| {
        found.more = found.kvs.len() >= keys_max || bytes >= bytes_max;
        if found.more {
            return ControlFlow::Break(());
        }
        let kv = without_unwanted_value(range, kv);
        bytes += kv.key.len() + kv.value.len();
        found.kvs.push(kv);
        ControlFlow::Continue(())
    })?;
    Ok(found)
}

/// The part of a span that comes after one of its keys.
#[must_use]
pub fn after(span: &Span, key: &[u8]) -> Span {
    let next = [key, b"\0"].concat().into();
    match span {
        Span::Range(_, end) => Span::Range(next, end.clone()),
        Span::Key(_) | Span::From(_) => Span::From(next),
    }
}

/// The part of an interval that is not before `key`; `None` if there is none.
pub(crate) fn rest_from(span: &Span, key: &Bytes) -> Option<Span> {
    let start = span.start().max(key).clone();
    match span {
        Span::Range(_, end) => (start < end).then(|| Span::Range(start, end.clone())),
        Span::Key(_) | Span::From(_) => Some(Span::From(start)),
    }
}

/// The part of an interval that comes after all keys with `prefix`; `None` if there is none.
pub(crate) fn beyond(span: &Span, prefix: &Bytes) -> Option<Span> {
    let Span::Range(_, end) = Span::prefix(prefix.clone()) else { return None };
    rest_from(span, &end)
}
