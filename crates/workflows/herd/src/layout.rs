//! The keys of a shard. Names of any length become ids of 16 bytes. Numbers are big-endian, so that keys sort by them. This is a stored
//! format: a first byte is never used again for something else.
//!
//! | key | value |
//! |-----|-------|
//! | `e` execution | its record |
//! | `b` execution, hash | a part: a large text that its record names |
//! | `a` execution | its agenda, until it has ended and has no calls left |
//! | `h` execution, id of the last event | events of one step, one line each |
//! | `i` execution, run, shelf, number | an entry of the spool: the result of a map run's child, a child that failed, or a decision or a page of undos of code |
//! | `l` group, start time (descending), execution | its summary, while its record has a version before the third |
//! | `t` group, start time (descending), execution | its summary, from the third version on |
//! | `v` group, status, whether redriven, start time (descending), execution | nothing; one for each key `t` |
//! | `n` group, name in lower case, 0, start time (descending), execution | nothing; one for each key `t` |
//! | `m` map run | the id of its execution |
//! | `p` program | the program, while a key `u` names it |
//! | `u` program, age class, time of the end, execution | nothing |
//! | `g` number of shards | nothing: the fence, see `placement` |
//! | `w` number of shards | nothing: the mark *cleared* |
//! | `k` term | nothing: a term that has ended still has calls under way, see `terms` |
//! | `d` audience, time, execution, number | a notice, see `outbox` |
//! | `c` name | a document of the catalog; this and the following only in the first shard |
//! | `o` operation | its state and result |
//! | `r` resource, operation | an unfinished operation that affects the resource |
//! | `q` resource, place (descending), waiter | an operation that waits for the resource |
//! | `j` waiter | the same, so that it finds its place |
//! | `x` time of the end, operation | nothing |
//! | `y` subject | nothing: the head of a limit's book |
//! | `z` subject, execution, ticket | an entry of that book |
//! | `s` | the number of shards at the first use |

use std::cmp::Reverse;
use std::fmt;

use bytes::Bytes;
use quorate_kv::Span;
use quorate_model::{DecodeError, Reader, Wire, Writer};
use quorate_states_language::execution::{PartId, Status};
use quorate_states_language::time::Millis;
use ring::digest;
use serde::{Deserialize, Serialize};

/// The first 128 bits of the SHA-256 of a name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(crate) struct Id(u128);

impl Id {
    pub const DIGITS: usize = 32;

    pub fn of(name: impl AsRef<[u8]>) -> Self {
        Self::at_end(&digest::digest(&digest::SHA256, name.as_ref()).as_ref()[..16])
    }

    /// The id with which a key or a value ends.
    pub fn at_end(bytes: &[u8]) -> Self {
        Self(u128::from_be_bytes(bytes.last_chunk().copied().unwrap_or_default()))
    }

    pub fn parse(digits: &str) -> Option<Self> {
        u128::from_str_radix(digits, 16).ok().map(Self)
    }

    pub fn bytes(self) -> [u8; 16] {
        self.0.to_be_bytes()
    }

    pub fn short(self) -> u64 {
        self.0 as u64
    }

    pub fn shard(self, count: usize) -> usize {
        (self.short() % count as u64) as usize
    }
}

impl Wire for Id {
    fn encode(&self, out: &mut Writer) {
        ((self.0 >> 64) as u64).encode(out);
        self.short().encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self(u128::from(u64::decode(input)?) << 64 | u128::from(u64::decode(input)?)))
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl From<Id> for String {
    fn from(id: Id) -> Self {
        id.to_string()
    }
}

impl TryFrom<String> for Id {
    type Error = &'static str;

    fn try_from(digits: String) -> Result<Self, Self::Error> {
        Self::parse(&digits).ok_or("an id is hexadecimal")
    }
}

/// How long an execution is kept.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AgeClass {
    /// With any end: the children of map runs, and all before the fourth version.
    Standard = 0,
    Express = 1,
    Unfinished = 2,
    Succeeded = 3,
    Failed = 4,
    TimedOut = 5,
    Aborted = 6,
}

impl AgeClass {
    pub const FINISHED: [Self; 6] =
        [Self::Standard, Self::Express, Self::Succeeded, Self::Failed, Self::TimedOut, Self::Aborted];

    pub fn after(status: Status) -> Self {
        match status {
            Status::Running => Self::Unfinished,
            Status::Succeeded => Self::Succeeded,
            Status::Failed => Self::Failed,
            Status::TimedOut => Self::TimedOut,
            Status::Aborted => Self::Aborted,
        }
    }
}

/// What a shard says of the ids whose home is a later shard. See `placement`.
#[derive(Clone, Copy)]
pub(crate) enum Mark {
    Fence,
    Cleared,
}

/// Where an execution stands in every list: the newest come first. Each key of a list ends with it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Place {
    started: Reverse<Millis>,
    execution: Id,
}

impl Place {
    pub const FIRST: Self = Self::new(Millis::MAX, Id(0));
    pub const LAST: Self = Self::new(0, Id(u128::MAX));

    pub const fn new(started: Millis, execution: Id) -> Self {
        Self { started: Reverse(started), execution }
    }

    pub fn at_end(key: &[u8]) -> Self {
        let before_id = &key[..key.len().saturating_sub(size_of::<Id>())];
        Self::new(!Millis::from_be_bytes(before_id.last_chunk().copied().unwrap_or_default()), Id::at_end(key))
    }

    /// Reads what [`fmt::Display`] has written, which is a part of page tokens.
    pub fn parse(text: &str) -> Option<Self> {
        let (started, execution) = text.split_once('-')?;
        Some(Self::new(started.parse().ok()?, Id::parse(execution)?))
    }

    pub fn started(self) -> Millis {
        self.started.0
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.started(), self.execution)
    }
}

/// Keys that differ only in their [`Place`].
pub(crate) struct List(Bytes);

impl List {
    /// The summaries of a group that no index knows.
    pub fn unindexed(group: Id) -> Self {
        Self(key(b'l', &[&group.bytes()]))
    }

    /// The other summaries of a group.
    pub fn indexed(group: Id) -> Self {
        Self(key(b't', &[&group.bytes()]))
    }

    pub fn with_status(group: Id, status: Status, redrive_count: u64) -> Self {
        let status = match status {
            Status::Running => b'r',
            Status::Succeeded => b's',
            Status::Failed => b'f',
            Status::TimedOut => b't',
            Status::Aborted => b'a',
        };
        Self(key(b'v', &[&group.bytes(), &[status, u8::from(redrive_count > 0)]]))
    }

    pub fn with_name(group: Id, name: &str) -> Self {
        Self(key(b'n', &[&group.bytes(), name.to_ascii_lowercase().as_bytes(), b"\0"]))
    }

    pub fn key(&self, place: Place) -> Bytes {
        [&self.0[..], &(!place.started()).to_be_bytes(), &place.execution.bytes()].concat().into()
    }

    pub fn all(&self) -> Span {
        Span::prefix(self.0.clone())
    }

    /// The keys of the executions that started at these times or between them.
    pub fn between(&self, since: Option<Millis>, until: Option<Millis>) -> Span {
        let first = self.key(Place::new(until.unwrap_or(Millis::MAX), Id(0)));
        let last = self.key(Place::new(since.unwrap_or(0), Id(u128::MAX)));
        Span::Range(first, [&last[..], b"\0"].concat().into())
    }
}

fn key(first: u8, parts: &[&[u8]]) -> Bytes {
    let mut key = Vec::with_capacity(48);
    key.push(first);
    parts.iter().for_each(|part| key.extend_from_slice(part));
    key.into()
}

/// The keys of `span` that come after `key`.
pub(crate) fn after(key: &[u8], span: &Span) -> Span {
    let start = Bytes::from([key, b"\0"].concat()).max(span.start().clone());
    if let Span::Range(_, end) = span { Span::Range(start, end.clone()) } else { Span::From(start) }
}

pub(crate) fn record(execution: Id) -> Bytes {
    key(b'e', &[&execution.bytes()])
}

pub(crate) fn records() -> Span {
    Span::prefix(key(b'e', &[]))
}

pub(crate) fn part(execution: Id, hash: PartId) -> Bytes {
    key(b'b', &[&execution.bytes(), &hash.to_be_bytes()])
}

pub(crate) fn parts(execution: Id) -> Span {
    Span::prefix(key(b'b', &[&execution.bytes()]))
}

pub(crate) fn agenda(execution: Id) -> Bytes {
    key(b'a', &[&execution.bytes()])
}

pub(crate) fn agendas() -> Span {
    Span::prefix(key(b'a', &[]))
}

/// The key of a page of events. It has the id of the *last* event, so the first key from an id on has that event.
pub(crate) fn page(execution: Id, last_event: u64) -> Bytes {
    key(b'h', &[&execution.bytes(), &last_event.to_be_bytes()])
}

pub(crate) fn last_event_of(page: &[u8]) -> u64 {
    u64::from_be_bytes(page.last_chunk().copied().unwrap_or_default())
}

pub(crate) fn pages(execution: Id) -> Span {
    Span::prefix(key(b'h', &[&execution.bytes()]))
}

pub(crate) fn unindexed_summaries() -> Span {
    Span::prefix(key(b'l', &[]))
}

pub(crate) fn indexed_summaries() -> Span {
    Span::prefix(key(b't', &[]))
}

pub(crate) fn names_beginning(group: Id, beginning: &str) -> Span {
    Span::prefix(key(b'n', &[&group.bytes(), beginning.to_ascii_lowercase().as_bytes()]))
}

/// The group of a key of a [`List`].
pub(crate) fn group_in(key: &[u8]) -> Id {
    Id::at_end(key.get(..=size_of::<Id>()).unwrap_or_default())
}

pub(crate) fn spool(execution: Id) -> Span {
    Span::prefix(key(b'i', &[&execution.bytes()]))
}

pub(crate) fn spool_of_run(execution: Id, run: u64) -> Span {
    Span::prefix(key(b'i', &[&execution.bytes(), &run.to_be_bytes()]))
}

pub(crate) fn spool_entry(execution: Id, run: u64, shelf: u8, child: u64) -> Bytes {
    key(b'i', &[&execution.bytes(), &run.to_be_bytes(), &[shelf], &child.to_be_bytes()])
}

pub(crate) fn map_run(arn: &str) -> Bytes {
    key(b'm', &[&Id::of(arn).bytes()])
}

pub(crate) fn program(program: Id) -> Bytes {
    key(b'p', &[&program.bytes()])
}

pub(crate) fn programs() -> Span {
    Span::prefix(key(b'p', &[]))
}

pub(crate) fn usage(program: Id, class: AgeClass, ended: Millis, execution: Id) -> Bytes {
    key(b'u', &[&program.bytes(), &[class as u8], &ended.to_be_bytes(), &execution.bytes()])
}

pub(crate) fn usages(program: Id) -> Span {
    Span::prefix(key(b'u', &[&program.bytes()]))
}

pub(crate) fn usages_before(program: Id, class: AgeClass, ended: Millis) -> Span {
    Span::Range(usage(program, class, 0, Id(0)), usage(program, class, ended, Id(0)))
}

pub(crate) fn notice(audience: u8, at: Millis, execution: Id, number: u64) -> Bytes {
    key(b'd', &[&[audience], &at.to_be_bytes(), &execution.bytes(), &number.to_be_bytes()])
}

pub(crate) fn notices(audience: u8, before: Millis) -> Span {
    Span::Range(notice(audience, 0, Id(0), 0), notice(audience, before, Id(0), 0))
}

pub(crate) fn book(subject: Id) -> Bytes {
    key(b'y', &[&subject.bytes()])
}

pub(crate) fn books() -> Span {
    Span::prefix(key(b'y', &[]))
}

pub(crate) fn book_entry(subject: Id, (execution, ticket): (Id, u64)) -> Bytes {
    key(b'z', &[&subject.bytes(), &execution.bytes(), &ticket.to_be_bytes()])
}

pub(crate) fn book_entries(subject: Id) -> Span {
    Span::prefix(key(b'z', &[&subject.bytes()]))
}

/// The execution and the ticket in the key of a book's entry.
pub(crate) fn holder_in(key: &[u8]) -> (Id, u64) {
    let (front, ticket) = key.split_last_chunk().unwrap_or((&[], &[0; 8]));
    (Id::at_end(front), u64::from_be_bytes(*ticket))
}

pub(crate) fn document(name: &str) -> Bytes {
    key(b'c', &[name.as_bytes()])
}

pub(crate) fn operation(operation: Id) -> Bytes {
    key(b'o', &[&operation.bytes()])
}

pub(crate) fn effect(resource: Id, operation: Id) -> Bytes {
    key(b'r', &[&resource.bytes(), &operation.bytes()])
}

pub(crate) fn effects(resource: Id) -> Span {
    Span::prefix(key(b'r', &[&resource.bytes()]))
}

pub(crate) fn place(resource: Id, place: u64, waiter: Id) -> Bytes {
    key(b'q', &[&resource.bytes(), &(!place).to_be_bytes(), &waiter.bytes()])
}

pub(crate) fn queue(resource: Id) -> Span {
    Span::prefix(key(b'q', &[&resource.bytes()]))
}

pub(crate) fn queues_and_effects() -> Span {
    Span::Range(key(b'q', &[]), key(b's', &[]))
}

pub(crate) fn waiter(waiter: Id) -> Bytes {
    key(b'j', &[&waiter.bytes()])
}

pub(crate) fn term(term: u64) -> Bytes {
    key(b'k', &[&term.to_be_bytes()])
}

pub(crate) fn finished(ended: Millis, operation: Id) -> Bytes {
    key(b'x', &[&ended.to_be_bytes(), &operation.bytes()])
}

pub(crate) fn finished_before(ended: Millis) -> Span {
    Span::Range(finished(0, Id(0)), finished(ended, Id(0)))
}

pub(crate) fn mark(mark: Mark, shard_count: usize) -> Bytes {
    let first = match mark {
        Mark::Fence => b'g',
        Mark::Cleared => b'w',
    };
    key(first, &[&[shard_count as u8]])
}

pub(crate) fn marks_above(kind: Mark, shard_count: usize) -> Span {
    Span::Range(mark(kind, shard_count + 1), mark(kind, u8::MAX.into()))
}

pub(crate) fn count_in(mark: &[u8]) -> usize {
    mark.last().copied().unwrap_or_default().into()
}

pub(crate) fn shard_count() -> Bytes {
    key(b's', &[])
}
