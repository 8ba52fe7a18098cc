//! Reads and writes of keys. Reads are answered from a view of the store. Everything else goes through the log.
//!
//! A linearizable read waits until this node's view holds every write that was acknowledged anywhere, to *any* key. The
//! reason is the revision in the answer: clients take it for the current revision of the whole store (Kubernetes reads
//! one key to learn which revision its caches must reach). [`Limits::reads_by_key`](crate::Limits::reads_by_key) gives
//! this up for speed.

use std::slice;
use std::sync::Arc;

use bytes::Bytes;
use quorate_kv::{Command, Done, Op, Revision, Span, Txn};

use super::Local;
use crate::declined::Declined;
use crate::error::Error;
use crate::request::{Call, RangeReply, RangeRequest, TxnReply, Written, spans_of};
use crate::stores::{Backend, read_page, read_range, read_txn};

impl Local {
    /// Reads keys of one keyspace or one shard.
    pub async fn range(&self, call: &Call, request: &RangeRequest) -> Result<RangeReply, Declined> {
        self.check_leader(call)?;
        let RangeRequest { range, serializable, page_bytes, accepts_stream, shard } = request;
        let store = match self.stores.backend_in(*shard, &range.span)? {
            Backend::Store(store) => store,
            Backend::Registers(registers) => return registers.range(range).await,
        };
        self.topology.check_revision_is_local(&range.span, range.revision)?;
        let freshness = self.stores.freshness(*serializable, range.revision);
        let view = self.stores.view_for(&store, freshness, slice::from_ref(&range.span)).await?;
        if shard.is_some_and(|shard| !shard.is_answered_by(&view)) {
            return Err(Error::KeysMoved.into());
        }
        if matches!(&range.span, Span::Key(key) if view.prefetch(key)) {
            tokio::task::yield_now().await; // the other gets of this turn ask the disk too, before this one waits for it
        }
        match page_bytes {
            Some(bytes_max) if !range.is_sorted() && !range.count_only => {
                Ok(RangeReply::Whole(read_page(&view, range.clone(), *bytes_max as usize).await?))
            }
            _ => Ok(read_range(&store.keyspace, &view, range.clone(), *accepts_stream).await?),
        }
    }

    /// Runs a transaction that writes nothing.
    pub(super) async fn read(&self, txn: &Txn, serializable: bool) -> Result<TxnReply, Declined> {
        let spans = spans_of(txn);
        let store = self.stores.store_of(&spans)?;
        let freshness = self.stores.freshness(serializable, newest_revision_of(txn));
        let view = self.stores.view_for(&store, freshness, &spans).await?;
        Ok(read_txn(&view, txn.clone()).await?)
    }

    /// Runs a write.
    pub async fn change(&self, call: &Call, command: &Command) -> Result<Written<Done>, Declined> {
        self.check_leader(call)?;
        if command.payload_bytes() > self.topology.request_limits.write_bytes_max() {
            return Err(Error::RequestTooLarge.into());
        }
        let id = call.operation_id.as_ref();
        let store = match command {
            Command::Put(put) => match self.stores.backend(&[Span::Key(put.key.clone())])? {
                Backend::Store(store) => store,
                Backend::Registers(registers) => return registers.put(id, put).await,
            },
            Command::Delete(delete) => match self.stores.backend(slice::from_ref(&delete.span))? {
                Backend::Store(store) => store,
                Backend::Registers(registers) => return registers.delete(id, delete).await,
            },
            Command::Txn(txn) => self.stores.store_of(&spans_of(txn))?,
            _ => Arc::clone(self.stores.default_store()),
        };
        let command = with_id(id, command.clone());
        store.check_kind(&command)?;
        let (written, _) = self.stores.propose_with_permit(store, &command).await?;
        Ok(written)
    }
}

/// Wraps a command so that it is applied only once, if it has an operation id. Only writes of keys take an id.
pub(super) fn with_id(id: Option<&Bytes>, command: Command) -> Command {
    match id {
        Some(id) if matches!(command, Command::Put(_) | Command::Delete(_) | Command::Txn(_)) => {
            Command::Once { id: id.clone(), command: Box::new(command) }
        }
        _ => command,
    }
}

/// The newest revision that a transaction asks to read at.
fn newest_revision_of(txn: &Txn) -> Revision {
    let revisions = txn.success.iter().chain(&txn.failure).map(|op| match op {
        Op::Range(range) => range.revision,
        Op::Txn(txn) => newest_revision_of(txn),
        Op::Put(_) | Op::Delete(_) => Revision(0),
    });
    revisions.max().unwrap_or(Revision(0))
}
