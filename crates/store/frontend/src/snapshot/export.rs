//! Exports one keyspace for a snapshot, at this node or at a member. A sleeping keyspace is woken.

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use quorate_backup::{Piece, export_history, export_values};
use quorate_node::keyspace::{Keyspace, RegisterRequest, Registers};
use quorate_node::mounts::LocalBackend;
use quorate_protocols::abd::Page;
use tokio::sync::{Semaphore, mpsc};

use super::Snapshots;
use crate::error::Error;
use crate::limits::Answers;
use crate::peers::AnswerStream;
use crate::request::{Shard, typed};
use crate::stores::{PAGE_LEN, key_value, view_after_prepared};

/// How many stores a node exports at once. Each takes a thread, and memory for sorting.
static EXPORTS: Semaphore = Semaphore::const_new(2);
/// How many pieces may wait for their reader.
const PIECES_MAX: usize = 2;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

impl Snapshots {
    /// The pieces of a keyspace, from the first member that answers. The count of shards is 0 if it is not hashed.
    pub(super) async fn export(&self, shard: Shard) -> Result<AnswerStream<Piece>, Error> {
        let asked_at = Instant::now();
        loop {
            let mut opened = begun(self.export_locally(shard).await).await;
            for peer in self.topology.others_with(shard.number) {
                if opened.is_err() {
                    opened = begun(self.peers.export_at(&peer, shard).await).await;
                }
            }
            if opened.is_ok() || asked_at.elapsed() > self.topology.patience() {
                return opened;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// The pieces of a keyspace that this node has.
    pub(crate) async fn export_locally(&self, shard: Shard) -> Result<AnswerStream<Piece>, Error> {
        if shard.number == 0 {
            return self.export_store(&self.topology.keyspace, shard).await;
        }
        self.topology.awake(shard.number).await;
        let mounts = self.topology.mounts.all();
        match mounts.iter().find(|mount| mount.number == shard.number).and_then(|mount| mount.backend.clone()) {
            Some(LocalBackend::Store(keyspace)) => self.export_store(&keyspace, shard).await,
            Some(LocalBackend::Registers(registers)) => Ok(export_registers(registers)),
            None => Err(Error::NoLeader),
        }
    }

    async fn export_store(&self, keyspace: &Keyspace, shard: Shard) -> Result<AnswerStream<Piece>, Error> {
        let (in_use, is_on_log) = (keyspace.in_use(), self.topology.mounts.is_on_log(shard.number));
        let permit = EXPORTS.acquire().await.expect("it is never closed");
        let view = view_after_prepared(keyspace).await?;
        if shard.count > 0 && !shard.is_answered_by(&view) {
            return Err(Error::KeysMoved);
        }
        let (sender, mut pieces) = mpsc::channel(PIECES_MAX);
        let export = move || {
            let send = |piece| sender.blocking_send(Ok(piece)).map_or(ControlFlow::Break(()), ControlFlow::Continue);
            let _ = if is_on_log { export_history(&view, send) } else { export_values(&view, send) }; // the reader may leave
            drop((view, in_use, permit));
        };
        std::thread::Builder::new().name("export".into()).spawn(export).map_err(|_| Error::TooManyRequests)?;
        Ok(stream::poll_fn(move |cx| pieces.poll_recv(cx)).boxed())
    }
}

/// Waits for the first piece, in whose place a member sends its refusal.
async fn begun(opened: Result<AnswerStream<Piece>, Error>) -> Result<AnswerStream<Piece>, Error> {
    let mut pieces = opened?;
    let first = pieces.next().await.ok_or(Error::NoLeader)??;
    Ok(stream::iter([Ok(first)]).chain(pieces).boxed())
}

/// Reads all registers from a quorum, page by page.
fn export_registers(registers: Registers) -> AnswerStream<Piece> {
    Box::pin(Answers::of(|sender| async move {
        let (mut next, mut keys) = (Some(Bytes::new()), 0);
        while let Some(from) = next {
            let list = RegisterRequest::List { from, until: None, count_max: PAGE_LEN };
            let page: Page<Bytes, Bytes> = typed(registers.ask(list).await?)?;
            (next, keys) = (page.next, keys + page.registers.len() as u64);
            let piece = Piece::values(
                page.registers
                    .into_iter()
                    .map(|(key, held)| key_value(key, held.version, held.value.unwrap_or_default())),
            );
            sender.send(piece).await?;
        }
        for piece in Piece::after_values(keys) {
            sender.send(piece).await?;
        }
        Ok(())
    }))
}
