//! Logs: replaying the log of a stopped node without changing it, and writing the log that the new folder starts with.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, ensure};
use bytes::Bytes;
use quorate_model::{NodeId, Process as _, Wire as _};
use quorate_protocols::chain;
use quorate_runtime::host::{pid_of, stream_of};
use quorate_runtime::wal::inspect::{Row, inspect};
use quorate_runtime::wal::{Damage, Folder, Identity, Log, Options, WriteBuffer};

use crate::keyspace::{Processes, Record};

/// The approximate size of one write.
const WRITE_BYTES: usize = 4 << 20;

/// Configuration records, and the `Base` record of a store that is on disk, are never longer.
const SHORT_RECORD_BYTES: usize = 4 << 10;

/// The result of replaying a log.
pub struct Replayed {
    /// Where the log is damaged. The records after this place are lost.
    pub damage: Option<Damage>,
    /// The chain member was receiving a copy of the store when the node stopped, and the copy was incomplete.
    pub was_joining: bool,
}

/// Lets `processes` replay their records from the log in `folder`, up to the end of the log or to a damaged record.
///
/// A chain member discards its data when it starts to receive a copy. If that copy was incomplete when the node stopped, the replay of this
/// member ends before the copy began, so that the older data is recovered.
pub fn replay(folder: &Path, node: NodeId, processes: &mut Processes) -> anyhow::Result<Replayed> {
    let disk = Folder::existing(folder).with_context(|| format!("cannot read {}", folder.display()))?;
    let copy_began_at = copy_began_at(&disk, node)?;
    let (mut at, mut failed) = (0, None);
    let verdict = inspect(&disk, &mut |row, payload| {
        let (Row::Record { stream, .. }, Some(payload)) = (row, payload) else { return ControlFlow::Continue(()) };
        at += 1;
        let mut replayed = || {
            let pid =
                pid_of(node, stream).with_context(|| format!("a record is of stream {stream}, which is no process"))?;
            if copy_began_at.is_some_and(|(joiner, from)| joiner == stream && at >= from) {
                return Ok(());
            }
            let role = processes.iter_mut().find(|(process, _)| *process == pid);
            let (_, role) = role.with_context(|| format!("a record is of {pid}, which this build does not run"))?;
            role.replay(Record::from_bytes(Bytes::copy_from_slice(payload))?);
            anyhow::Ok(())
        };
        failed = replayed().err();
        if failed.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    match failed {
        Some(error) => Err(error.context(format!("the log in {} is of another release", folder.display()))),
        None => Ok(Replayed { damage: verdict.damage, was_joining: copy_began_at.is_some() }),
    }
}

/// The stream of the chain member, and the number of the record at which it began to receive a copy. `None` if there was no copy or the
/// last one was completed.
fn copy_began_at(disk: &Folder, node: NodeId) -> anyhow::Result<Option<(u64, u64)>> {
    let (mut at, mut began, mut has_mark) = (0, None, false);
    inspect(disk, &mut |row, payload| {
        let (Row::Record { stream, .. }, Some(payload)) = (row, payload) else { return ControlFlow::Continue(()) };
        at += 1;
        let payload = (payload.len() <= SHORT_RECORD_BYTES).then(|| Bytes::copy_from_slice(payload));
        match payload.map(Record::from_bytes) {
            Some(Ok(Record::Chain(chain::Record::Configured(configuration)))) => {
                // A joiner with a mark keeps its committed entries, unless a later record discards them.
                if configuration.joiner() != Some(node) {
                    began = None;
                } else if !has_mark {
                    began = began.or(Some((stream, at)));
                }
            }
            Some(Ok(Record::Chain(chain::Record::Committed(_)))) => has_mark = true,
            Some(Ok(Record::Chain(chain::Record::Discarded))) => {
                has_mark = false;
                began = began.or(Some((stream, at)));
            }
            // This record completes the copy: the member starts from it.
            Some(Ok(Record::Chain(chain::Record::Base { index: 1.., .. }))) => began = None,
            _ => {}
        }
        ControlFlow::Continue(())
    })?;
    Ok(began)
}

/// Creates a log in `folder` that belongs to `identity` and holds the shortest list of records from which `processes` can be restored.
pub fn write(folder: &Path, identity: &Identity, processes: &Processes) -> anyhow::Result<()> {
    let disk = Arc::new(Folder::open(folder).with_context(|| format!("cannot make {}", folder.display()))?);
    let (mut log, recovered) =
        Log::open(disk, identity, Options { prepare_ahead: false, ..Options::default() }, |_, _| ())?;
    ensure!(recovered.is_new, "there is a log in {} already", folder.display());
    let mut buffer = WriteBuffer::default();
    let records = processes.iter().flat_map(|(pid, role)| role.compact().map(|record| (stream_of(*pid), record)));
    for (stream, record) in records {
        buffer.put(stream, |out| record.encode(out));
        if buffer.bytes() >= WRITE_BYTES {
            log.write(&mut buffer)?;
        }
    }
    Ok(log.write(&mut buffer)?)
}
