//! What other nodes ask about this node's users and roles.

use std::sync::Arc;

use quorate_kv::LeaseId;
use quorate_node::keyspace::View;

use crate::auth::{Auth, End, Subject};
use crate::cluster::Topology;
use crate::declined::Declined;
use crate::request::{LeaseCheck, Reply, Right};
use crate::stores::{Stores, read_offloaded};

/// Only this node can confirm that it has read the users again, so a failure is never [`Declined::NotHere`].
pub(super) async fn refresh(auth: &Arc<Auth>, topology: &Topology) -> Result<Reply, Declined> {
    auth.read_again(topology).await?;
    Ok(Reply::At(topology.keyspace.revision()))
}

pub(super) async fn check_lease(stores: &Stores, auth: &Auth, check: &LeaseCheck) -> Result<Reply, Declined> {
    let LeaseCheck { keyspace, user, right, lease, is_required } = check.clone();
    let store = stores.for_number(keyspace)?;
    // A look does not keep the keyspace awake.
    let view = if is_required { store.view_of_all().await? } else { store.keyspace.look().await? };
    let policy = auth.replica.current().await.map_err(|_| Declined::NotHere)?; // another member may know the users
    let allows = move |view: &View, lease| {
        policy.subject(&user).is_some_and(|subject| has_all_keys(subject, right, view, lease))
    };
    Ok(Reply::Allowed(match lease {
        Some(lease) => allows(&view, lease),
        None => read_offloaded(&view, move |view| view.leases().iter().all(|(id, _)| allows(view, *id))).await?,
    }))
}

/// Skips each allowed interval at once, so the work does not grow with the number of the lease's keys.
fn has_all_keys(subject: Subject<'_>, right: Right, view: &View, lease: LeaseId) -> bool {
    let mut from: &[u8] = b"";
    while let Some(key) = view.next_lease_key(lease, from) {
        match subject.reach(right, &key) {
            None => return false,
            Some(End::Never) => break,
            Some(End::Before(end)) => from = end,
        }
    }
    true
}
