//! Alarms, compaction and checksums of one store.

use std::time::Duration;

use quorate_backup::entry;
use quorate_kv::{Command, Done, Revision};
use quorate_node::keyspace::View;

use crate::declined::Declined;
use crate::request::{Checksum, Maintenance, Reply};
use crate::stores::{Stores, read_offloaded};

/// How often to check whether all compacted data has been freed.
const SWEPT_LOOK: Duration = Duration::from_millis(50);

pub(super) async fn answer(stores: &Stores, number: u32, request: Maintenance) -> Result<Reply, Declined> {
    let store = stores.for_number(number)?;
    let propose = async |command| {
        let (revision, done) = stores.propose(&store, command).await?;
        Ok(Reply::Changed(revision, done))
    };
    match request {
        Maintenance::Alarms => {
            let view = store.view_of_all().await?;
            Ok(Reply::Changed(view.revision(), Done::Alarms(view.alarms())))
        }
        Maintenance::RaiseAlarm(alarm) => propose(Command::AlarmRaise(alarm)).await,
        Maintenance::LowerAlarm(alarm) => propose(Command::AlarmLower(alarm)).await,
        Maintenance::Compact(revision) => propose(Command::Compact(revision)).await,
        Maintenance::Defragment => {
            // Compacted data is freed piece by piece in the background.
            while store.local_view().await?.is_sweeping() {
                tokio::time::sleep(SWEPT_LOOK).await;
            }
            Ok(Reply::At(store.keyspace.revision()))
        }
        Maintenance::Hash => {
            let view = store.local_view().await?;
            Ok(checksum(&view, fold(view.digest())))
        }
        Maintenance::HashHistory(revision) => {
            let view = store.local_view().await?;
            let revision = if revision == Revision(0) { view.revision() } else { revision };
            let hash = read_offloaded(&view, move |view| entry::hash_kv(view, revision, None)).await??;
            Ok(checksum(&view, hash))
        }
    }
}

fn checksum(view: &View, hash: u32) -> Reply {
    Reply::Checksum(Checksum { revision: view.revision(), compacted: view.compacted(), hash })
}

/// Folds a hash of 64 bits to 32 bits.
fn fold(hash: u64) -> u32 {
    u32::try_from((hash >> 32) ^ (hash & u64::from(u32::MAX))).expect("both halves have 32 bits")
}
