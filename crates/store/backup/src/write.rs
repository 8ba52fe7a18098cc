//! Writes a snapshot. The node that has a keyspace exports it in pieces, and the node that was asked puts all pieces into one file.

use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message as _;
use quorate_kv::{KeyValue, Range, Revision, Span, Table, View};
use quorate_model::{Wire, wire_enum};

use crate::entry::{self, Lease};
use crate::manifest::{
    AUTH_KEY, COMPACTED_KEYS, FORMAT, FORMAT_KEY, HISTORY, KEYSPACES_KEY, LEASES, META, OWN_BUCKET, SETTINGS_KEY,
    VALUES, bucket,
};
use crate::read::sha256;
use crate::users::{self, Auth};
use crate::{SavedKeyspace, SavedSettings, Totals, bolt};

/// The approximate size of a piece.
const PIECE_BYTES: usize = 256 << 10;

/// A part of an exported keyspace.
#[derive(Clone, Debug)]
pub enum Piece {
    /// Entries, in order.
    Entries(Vec<(Bytes, Bytes)>),
    /// The entries since the previous bucket form the keyspace's bucket of this name.
    Bucket(String),
    /// The last piece. An export without it is incomplete.
    End(Totals),
}

impl Piece {
    /// Keys of a keyspace that is not on a log.
    pub fn values(kvs: impl Iterator<Item = KeyValue>) -> Self {
        Self::Entries(kvs.map(value_entry).collect())
    }

    /// What follows the last of `keys` such keys.
    #[must_use]
    pub fn after_values(keys: u64) -> [Self; 2] {
        [Self::Bucket(VALUES.into()), Self::End(Totals { keys, ..Totals::default() })]
    }
}

wire_enum! { Piece, "piece of a snapshot", 1 => Entries(entries), 2 => Bucket(name), 3 => End(totals), }

/// Exports a keyspace on a log, until `send` breaks off.
pub fn export_history<T: Table>(view: &View<T>, send: impl FnMut(Piece) -> ControlFlow<()>) -> ControlFlow<()> {
    let mut batch = Batch { entries: Vec::new(), bytes: 0, send };
    view.history(|entry| batch.push(entry::encode(entry)))?;
    batch.flush([Piece::Bucket(HISTORY.into())])?;
    let mut leases = view.leases();
    leases.sort_unstable_by_key(|(id, _)| id.0.cast_unsigned());
    for (id, term_ms) in leases {
        let lease = Lease { id: id.0, term_s: (term_ms + 999) / 1_000 }; // a lease may last longer, but never shorter
        batch.push((id.0.to_be_bytes().to_vec().into(), lease.encode_to_vec().into()))?;
    }
    let totals = Totals {
        revision: view.revision(),
        compacted: view.compacted(),
        keys: view.keys(),
        leases: view.lease_count(),
    };
    batch.flush([Piece::Bucket(LEASES.into()), Piece::End(totals)])
}

/// Exports the present values of a store, until `send` breaks off.
pub fn export_values<T: Table>(view: &View<T>, send: impl FnMut(Piece) -> ControlFlow<()>) -> ControlFlow<()> {
    let (mut batch, mut flow) = (Batch { entries: Vec::new(), bytes: 0, send }, ControlFlow::Continue(()));
    let walked = view.walk(&Range::of(Span::all()), |kv| {
        flow = batch.push(value_entry(kv));
        flow
    });
    walked.expect("the present revision can be read");
    flow?;
    batch.flush(Piece::after_values(view.keys()))
}

fn value_entry(kv: KeyValue) -> (Bytes, Bytes) {
    (kv.key, (kv.version, kv.value).to_bytes())
}

struct Batch<F> {
    entries: Vec<(Bytes, Bytes)>,
    bytes: usize,
    send: F,
}

impl<F: FnMut(Piece) -> ControlFlow<()>> Batch<F> {
    fn push(&mut self, entry: (Bytes, Bytes)) -> ControlFlow<()> {
        self.bytes += entry.0.len() + entry.1.len();
        self.entries.push(entry);
        if self.bytes < PIECE_BYTES { ControlFlow::Continue(()) } else { self.flush([]) }
    }

    fn flush(&mut self, then: impl IntoIterator<Item = Piece>) -> ControlFlow<()> {
        self.bytes = 0;
        (self.send)(Piece::Entries(std::mem::take(&mut self.entries)))?;
        then.into_iter().try_for_each(&mut self.send)
    }
}

/// Puts the pieces of one keyspace after the other into a file. All errors are those of the file.
pub struct SnapshotWriter<W>(bolt::Writer<W>);

impl<W: Read + Write + Seek> SnapshotWriter<W> {
    /// Begins a snapshot in the empty `file`.
    pub fn new(file: W) -> io::Result<Self> {
        bolt::Writer::new(file).map(Self)
    }

    /// Adds a piece of the keyspace with this number.
    pub fn add(&mut self, number: u32, piece: Piece) -> io::Result<()> {
        match piece {
            Piece::Entries(entries) => entries.into_iter().try_for_each(|(key, value)| self.0.push(key, value)),
            Piece::Bucket(part) => self.0.end_bucket(&bucket(number, &part)),
            Piece::End(Totals { compacted, .. }) if number == 0 => {
                for key in COMPACTED_KEYS.into_iter().filter(|_| compacted != Revision(0)) {
                    self.0.push(key.into(), entry::place(compacted, 0).into())?;
                }
                self.0.end_bucket(META)
            }
            Piece::End(_) => Ok(()), // the list of keyspaces has the totals
        }
    }

    /// Completes the file, and rewinds it. The default keyspace is the first of `keyspaces`.
    pub fn finish(mut self, keyspaces: Vec<SavedKeyspace>, settings: &SavedSettings, auth: &Auth) -> io::Result<W> {
        let auth = users::with_new_token_key(auth.clone())?;
        users::write(&auth, &mut self.0)?;
        for (key, value) in [
            (AUTH_KEY, auth.to_bytes()),
            (FORMAT_KEY, FORMAT.into()),
            (KEYSPACES_KEY, keyspaces.to_bytes()),
            (SETTINGS_KEY, settings.to_bytes()),
        ] {
            self.0.push(key.into(), value)?;
        }
        self.0.end_bucket(OWN_BUCKET)?;
        let mut file = self.0.finish()?;
        let length = file.seek(SeekFrom::End(0))?;
        let checksum = sha256(&mut file, length)?;
        file.write_all(checksum.as_ref())?;
        file.rewind()?;
        Ok(file)
    }
}
