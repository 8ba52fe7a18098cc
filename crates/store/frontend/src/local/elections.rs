//! Elections: the leader is the client with the first place in a [queue](super::queue). The value of its key is what it
//! proclaims.

use std::sync::Arc;

use bytes::Bytes;
use quorate_kv::lock::Place;
use quorate_kv::{Command, Span, TxnDone};

use super::queue::Queue;
use crate::declined::Declined;
use crate::error::Error;
use crate::request::{Reply, typed};
use crate::stores::Stores;

pub(super) async fn proclaim(stores: &Stores, place: &Place, value: &Bytes) -> Result<Reply, Declined> {
    if place.key.is_empty() {
        return Err(Error::EmptyKey.into());
    }
    let store = stores.store_of(&[Span::Key(place.key.clone())])?;
    let (revision, done) = stores.propose(&store, Command::Txn(place.proclaim(value.clone()))).await?;
    let done: TxnDone = typed(done)?;
    if done.succeeded { Ok(Reply::At(revision)) } else { Err(Error::ElectionNotLeader.into()) }
}

pub(super) async fn leader(stores: &Arc<Stores>, name: &Bytes) -> Result<Reply, Declined> {
    let (revision, leader) = Queue::named(stores, name)?.first(name).await?;
    Ok(Reply::Leader(revision, leader.ok_or(Error::ElectionNoLeader)?))
}

pub(super) async fn resign(stores: &Arc<Stores>, place: &Place) -> Result<Reply, Declined> {
    Ok(Reply::At(Queue::holding(stores, Span::Key(place.key.clone()))?.leave(place).await?))
}
