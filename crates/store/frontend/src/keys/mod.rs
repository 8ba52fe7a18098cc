//! Clients' reads and writes of keys. Each is authorized and counted, and then takes one of three ways:
//!
//! | the keys are in | way |
//! |-----------------|-----|
//! | one keyspace or shard | the router, to this node's store or to a member |
//! | several, for a get or a deletion | `shards` asks each, and merges the answers |
//! | several, for a transaction | two-phase commit |
//!
//! `browse` lists names and histories.
//!
//! A put and a get are `async fn`s that allocate nothing here. All else is boxed, so that it is compiled once, and not in each caller.

mod browse;
mod shards;

use std::sync::Arc;

use quorate_kv::{Command, Delete, Done, KeyValue, Put, Span, Txn};

use crate::access::Gate;
use crate::auth::Action;
use crate::cluster::{LeaderStatus, Topology};
use crate::error::{Error, Pending};
use crate::request::{Call, Deleted, RangeReply, RangeRequest, Request, TxnReply, WholeRange, Written, typed};
use crate::route::Router;
use crate::two_phase_commit::Transactions;

/// Reads and writes keys for clients; see the module.
pub struct Keys {
    pub(crate) gate: Arc<Gate>,
    pub(crate) router: Arc<Router>,
    pub(crate) topology: Arc<Topology>,
    pub(crate) leader: Arc<LeaderStatus>,
    pub(crate) transactions: Transactions,
}

impl Keys {
    /// Reads keys.
    pub async fn range(&self, call: &Call, request: RangeRequest) -> Result<RangeReply, Error> {
        let call = &self.gate.admit(call, Action::Read(&request.range.span)).await?;
        let is_single_store = matches!(request.range.span, Span::Key(_)) || request.shard.is_some();
        if is_single_store { self.router.range(call, request).await } else { shards::range(self, call, request).await }
    }

    /// Reads keys, and waits for the whole answer.
    pub fn range_whole<'a>(&'a self, call: &'a Call, request: RangeRequest) -> Pending<'a, WholeRange> {
        let request = RangeRequest { accepts_stream: false, ..request };
        Box::pin(async move { self.range(call, request).await?.whole().await })
    }

    /// Writes a key. Returns the previous version if the request asks for it.
    pub async fn put(&self, call: &Call, put: Put) -> Result<Written<Option<KeyValue>>, Error> {
        let command = Command::Put(put);
        let call = self.gate.admit(call, Action::Command(&command)).await?;
        let (revision, done, permit) = self.change(&call, &command).await?;
        Ok((revision, typed(done)?, permit))
    }

    /// Deletes keys. Returns how many were deleted, and their previous versions if the request asks for them.
    pub fn delete<'a>(&'a self, call: &'a Call, delete: Delete) -> Pending<'a, Deleted> {
        Box::pin(async move {
            let call = &self.gate.admit(call, Action::Command(&Command::Delete(delete.clone()))).await?;
            match delete.span {
                Span::Key(_) => self.delete_in_one(call, delete).await,
                _ => shards::delete(self, call, delete).await,
            }
        })
    }

    /// Deletes keys of one keyspace or shard, for a call that is authorized.
    async fn delete_in_one(&self, call: &Call, delete: Delete) -> Result<Deleted, Error> {
        let (revision, done, permit) = self.router.change(call, &Command::Delete(delete)).await?;
        let (count, previous) = typed(done)?;
        Ok(Deleted { revision, count, previous, permit })
    }

    /// Runs a transaction: reads and writes several keys at one revision. If the transaction writes nothing,
    /// `serializable` lets this node answer from its own copy, which may be stale. Keys of several keyspaces
    /// take [two-phase commit](crate::two_phase_commit).
    pub fn txn<'a>(&'a self, call: &'a Call, txn: Txn, serializable: bool) -> Pending<'a, TxnReply> {
        Box::pin(async move {
            let is_read = txn.is_read_only() && call.operation_id.is_none();
            let request = if is_read { Request::Read(txn, serializable) } else { Request::Change(Command::Txn(txn)) };
            let call = &self.gate.admit(call, Action::Request(&request)).await?;
            match (self.txn_in_one(call, &request).await, request) {
                (Err(refusal), Request::Read(txn, _) | Request::Change(Command::Txn(txn)))
                    if Transactions::may_coordinate(call, &refusal) =>
                {
                    self.transactions.coordinate(call, txn, refusal).await
                }
                (reply, _) => reply,
            }
        })
    }

    async fn txn_in_one(&self, call: &Call, request: &Request) -> Result<TxnReply, Error> {
        let Request::Change(command) = request else { return typed(self.router.answer(call, request).await?) };
        let (revision, done, permit) = self.change(call, command).await?;
        Ok(TxnReply::written(revision, typed(done)?, permit))
    }

    /// Carries out a write that may add data. A refusal is counted at the node that the client asked.
    async fn change(&self, call: &Call, command: &Command) -> Result<Written<Done>, Error> {
        let changed = self.router.change(call, command).await;
        if let Err(error) = &changed
            && call.forwarded_for.is_none()
        {
            self.gate.tenants.on_refusal(error);
        }
        changed
    }
}
