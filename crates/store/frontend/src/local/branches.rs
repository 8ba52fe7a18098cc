//! A member's side of two-phase commit: the requests of coordinators.

use std::time::Duration;

use bytes::Bytes;
use quorate_kv::Command;

use crate::declined::Declined;
use crate::request::{BranchRequest, Reply, TxnReply};
use crate::stores::{Store, Stores, leases_of, propose_in_turn, read_txn};

/// How long a branch waits for its keys. Its run holds other keys meanwhile, and then releases them and starts again.
const LOCK_WAIT_MAX: Duration = Duration::from_millis(500);

pub(super) async fn answer(stores: &Stores, number: u32, request: &BranchRequest) -> Result<Reply, Declined> {
    let store = stores.for_number(number)?;
    let command = match request {
        BranchRequest::Prepare(branch) => Command::Prepare(branch.clone()),
        BranchRequest::Finish { run, commit } => Command::Finish { run: run.clone(), commit: commit.clone() },
        BranchRequest::Rehearse { run, chosen } => return rehearse(&store, run, chosen).await.map(Reply::Read),
        BranchRequest::List => {
            return Ok(Reply::Runs(store.view_of_all().await?.prepared_runs().cloned().collect()));
        }
    };
    let answer = propose_in_turn(&store.keyspace, &command, LOCK_WAIT_MAX).await?;
    Ok(Reply::Changed(answer.revision, answer.outcome?))
}

async fn rehearse(store: &Store, run: &Bytes, chosen: &[u32]) -> Result<TxnReply, Declined> {
    let mut view = store.view_of_all().await?;
    let txn = view.rehearse(run, chosen)?;
    if store.number > 0 {
        for lease in leases_of(&Command::Txn(txn.clone())) {
            if view.lease(lease).is_none() && store.create_lease_shadow(lease).await? {
                view = store.view_of_all().await?;
                view.rehearse(run, chosen)?;
            }
        }
    }
    Ok(read_txn(&view, txn).await?)
}
