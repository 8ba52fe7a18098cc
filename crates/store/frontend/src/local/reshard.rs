//! A shard's side of resharding: it carries out the orders of the resharder, and lists the keys that leave it.

use std::collections::BTreeSet;

use quorate_kv::{Answer, Command, LeaseId, Refused, Reshard};

use crate::declined::Declined;
use crate::request::{Reply, ReshardRequest, Shard};
use crate::stores::{Store, Stores, read_offloaded, view_to_copy};

/// About how many bytes are moved in one request.
const PAGE_BYTES: usize = 256 << 10;

pub(super) async fn answer(stores: &Stores, shard: Shard, request: &ReshardRequest) -> Result<Reply, Declined> {
    let store = stores.for_mount_if(|mount| mount.number == shard.number && mount.shard.is_some())?;
    match request.clone() {
        ReshardRequest::Order(claim, step) => obey(&store, claim, step).await.map(Reply::Resharded),
        ReshardRequest::Leaving(leaving, copied) => {
            let view = view_to_copy(&store.keyspace).await?;
            let page = read_offloaded(&view, move |view| view.leaving(leaving, &copied, PAGE_BYTES)).await?;
            Ok(Reply::Leaving(page?))
        }
    }
}

async fn obey(store: &Store, claim: u64, mut step: Reshard) -> Result<Answer, Declined> {
    let answer = store.keyspace.propose(Command::Reshard { claim, step: step.clone() }).await?;
    let Reshard::Take { held, gone, .. } = &mut step else { return Ok(answer) };
    if answer.outcome != Err(Refused::LeaseNotFound) {
        return Ok(answer);
    }
    let leases: BTreeSet<_> = held.iter().map(|kv| kv.lease).filter(|lease| *lease != LeaseId(0)).collect();
    for lease in leases {
        if !store.create_lease_shadow(lease).await? {
            // The lease has ended, and its keys are about to be deleted in their old shard. So they are deleted
            // here, too.
            gone.extend(held.extract_if(.., |kv| kv.lease == lease).map(|kv| kv.key));
        }
    }
    Ok(store.keyspace.propose(Command::Reshard { claim, step }).await?)
}
