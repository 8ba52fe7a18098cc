//! The requests and the answers of a watch stream.

use quorate_kv::{Revision, Span};
use quorate_model::{DecodeError, Reader, Wire, Writer, wire_enum, wire_struct};

use super::events::Events;
use crate::error::Error;

/// The watch id of an answer that concerns no watcher, or all watchers of the stream.
pub const NO_WATCH_ID: i64 = -1;

/// The options of a watch stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Listener {
    /// Whether the stream ends when there is no leader.
    pub requires_leader: bool,
    /// If another node forwarded the stream: the number of the watched keyspace. The stream then ends when this node is
    /// not a member of that keyspace.
    pub forwarded_for: Option<u32>,
}

/// A request that a client sends on its watch stream.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum WatchRequest {
    /// Creates a watcher.
    Create(WatchSpec),
    /// Ends a watcher.
    Cancel(i64),
    /// Asks up to which revision all watchers of the stream have been served.
    Progress,
    /// An invalid request for a watcher. It passes through the stream like a valid one, because answers must come in
    /// the order of the requests.
    Refuse(Error),
}

/// The parameters of a watcher.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WatchSpec {
    /// The watched keys.
    pub span: Span,
    /// The first revision whose changes are reported; `None` reports all changes from now on.
    pub start: Option<Revision>,
    /// The id that the watcher gets; 0 lets the node choose one.
    pub watch_id: i64,
    /// Whether each event includes the previous version of its key.
    pub prev_kv: bool,
    /// Whether puts are reported.
    pub puts: bool,
    /// Whether deletions are reported.
    pub deletes: bool,
    /// Whether the watcher regularly receives the store's revision while nothing else happens.
    pub progress_notify: bool,
    /// Whether the API may split a large answer.
    pub splits: bool,
    /// Whether the watcher stays in the keyspace of its first key, and skips the keyspaces within that one. Otherwise a span with keys of
    /// several keyspaces is refused. Changes of the keys that an inner keyspace hides are still reported. From feature level 8 on.
    pub skips_inner: bool,
}

impl WatchSpec {
    /// Watches `span` from now on, and reports all changes.
    #[must_use]
    pub fn new(span: Span) -> Self {
        let (puts, deletes) = (true, true);
        let (prev_kv, progress_notify, splits) = (false, false, false);
        Self { span, start: None, watch_id: 0, prev_kv, puts, deletes, progress_notify, splits, skips_inner: false }
    }

    /// The keys by which the watcher's keyspace is found.
    #[must_use]
    pub fn routed_span(&self) -> Span {
        if self.skips_inner { Span::Key(self.span.start().clone()) } else { self.span.clone() }
    }

    /// The same for all changes after the revision `seen`.
    #[must_use]
    pub fn after(span: Span, seen: Revision) -> Self {
        Self { start: Some(Revision(seen.0.saturating_add(1))), ..Self::new(span) }
    }
}

/// An answer that a watch stream sends to its client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WatchAnswer {
    /// The watcher that the answer is for; `NO_WATCH_ID` means none, or all.
    pub watch_id: i64,
    /// The store's revision. All earlier changes have been reported.
    pub revision: Revision,
    /// Whether this is the answer to the request that created the watcher.
    pub created: bool,
    /// The reason if the watcher has ended.
    pub end: Option<WatchEnd>,
    /// The changes. All events of one revision are in the same answer.
    pub events: Events,
    /// Whether the API may split this answer.
    pub splits: bool,
}

impl WatchAnswer {
    /// An empty answer at `revision`, as a base for others.
    pub(crate) fn at(revision: Revision) -> Self {
        Self { watch_id: NO_WATCH_ID, revision, created: false, end: None, events: Events::default(), splits: false }
    }
}

/// The reason why a watcher has ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum WatchEnd {
    /// The client cancelled it.
    Cancelled,
    /// Compaction removed changes that the watcher had yet to receive. This is the first revision that can be watched.
    Compacted(Revision),
    /// The watcher could not be created, or cannot continue.
    Refused(Error),
}

wire_enum! { WatchRequest, "request of a watch", 1 => Create(spec), 2 => Cancel(watch_id), 3 => Progress, 4 => Refuse(error), }

/// The last two flags share a byte. Without `skips_inner` that byte is the boolean `splits`, as nodes below feature level 8 read it.
impl Wire for WatchSpec {
    fn encode(&self, out: &mut Writer) {
        self.span.encode(out);
        self.start.encode(out);
        self.watch_id.encode(out);
        for flag in [self.prev_kv, self.puts, self.deletes, self.progress_notify] {
            flag.encode(out);
        }
        out.push(u8::from(self.splits) | (u8::from(self.skips_inner) << 1));
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let span = Wire::decode(input)?;
        let start = Wire::decode(input)?;
        let watch_id = Wire::decode(input)?;
        let prev_kv = Wire::decode(input)?;
        let puts = Wire::decode(input)?;
        let deletes = Wire::decode(input)?;
        let progress_notify = Wire::decode(input)?;
        let (splits, skips_inner) = match input.byte()? {
            flags @ 0..=3 => (flags & 1 != 0, flags & 2 != 0),
            other => return Err(DecodeError::Unknown { what: "flags of a watcher", value: other.into() }),
        };
        Ok(Self { span, start, watch_id, prev_kv, puts, deletes, progress_notify, splits, skips_inner })
    }
}

wire_struct!(WatchAnswer { watch_id, revision, created, end, events, splits });

wire_enum! { WatchEnd, "end of a watch", 1 => Cancelled, 2 => Compacted(revision), 3 => Refused(error), }

wire_struct!(Listener { requires_leader, forwarded_for });
