//! Internal keyspaces: stores for the cluster's own systems, such as workflows. They have no prefix, so no key of a client leads to them,
//! and requests name them by number. They are replicated, moved, backed up and repaired like any other keyspace.
//!
//! Rejected: a reserved prefix in the default keyspace. Clients could read it, its revisions would be theirs, and Kubernetes would have to
//! compact it.

use std::sync::Arc;
use std::time::Instant;

use futures_util::future::BoxFuture;
use quorate_control::swami::{self, Answer, NewKeyspace, Replication};
use quorate_kv::{Command, Done, Event, Revision, Span, Txn, TxnDone};
use quorate_model::Feature;

use crate::cluster::{REROUTE_INTERVAL, Topology};
use crate::error::{Error, Pending};
use crate::request::{Fits, InternalRequest, Reply, Request, TxnReply, Written};
use crate::route::Router;
use crate::stores::Stores;

/// On how many nodes an internal keyspace is, if the cluster has that many.
const NODE_COUNT: usize = 3;

/// Finds and creates the internal keyspaces.
#[derive(Clone)]
pub struct Internals {
    pub(crate) topology: Arc<Topology>,
    pub(crate) stores: Arc<Stores>,
    pub(crate) router: Arc<Router>,
}

/// A handle to an internal keyspace, which works at any node.
#[derive(Clone)]
pub struct Internal {
    all: Internals,
    number: u32,
}

impl Internals {
    /// The internal keyspace with this name, which begins with `@`. The first call in the life of a cluster creates it.
    ///
    /// # Errors
    /// [`Error::NotUpgraded`] below the feature level of internal keyspaces; see [`Error`].
    pub fn open<'a>(&'a self, name: &'a str, replication: Replication) -> Pending<'a, Internal> {
        Box::pin(async move {
            if let Some(internal) = self.existing(name) {
                return Ok(internal);
            }
            if !self.topology.reaches(Feature::Workflows).await {
                return Err(Error::NotUpgraded);
            }
            let state = self.topology.state();
            let in_service = state.serving_as(swami::roles::role_for(name)).count();
            let node_count = if replication == Replication::Chain { NODE_COUNT } else { in_service.min(NODE_COUNT) };
            let wish = NewKeyspace::new(name, "", replication, node_count as u32);
            // If another node was faster, the command may be refused, and the keyspace appears all the same.
            let answer = self.topology.create(wish).await?;
            let asked_at = Instant::now();
            while asked_at.elapsed() < self.topology.patience() {
                match (self.existing(name), &answer) {
                    (Some(internal), _) => return Ok(internal),
                    (None, Answer::Created { .. } | Answer::Refused(swami::Refusal::Mounted(_))) => {}
                    (None, _) => return Err(Error::Unhealthy),
                }
                tokio::time::sleep(REROUTE_INTERVAL).await;
            }
            Err(Error::NoLeader)
        })
    }

    /// The internal keyspace with this name, if this node has heard of it.
    #[must_use]
    pub fn existing(&self, name: &str) -> Option<Internal> {
        let number = self.topology.mounts.all().iter().find(|mount| mount.is_internal() && mount.name == name)?.number;
        Some(Internal { all: self.clone(), number })
    }
}

impl Internal {
    /// Runs a transaction. One that writes nothing sees every acknowledged write to its keys, and returns the revision that it read at.
    ///
    /// # Errors
    /// After [`Error::TimedOut`] the outcome is unknown; see [`Error`].
    pub fn txn(&self, txn: Txn) -> Pending<'_, (Revision, TxnDone)> {
        Box::pin(async move {
            let request = if txn.is_read_only() {
                InternalRequest::Read(txn)
            } else {
                InternalRequest::Change(Command::Txn(txn))
            };
            let reply: TxnReply = self.ask(request).await?;
            Ok((reply.revision, reply.done))
        })
    }

    /// Forgets the versions that were superseded at or before `revision`.
    pub fn compact(&self, revision: Revision) -> Pending<'_, ()> {
        Box::pin(async move {
            match self.ask::<Written<Done>>(InternalRequest::Change(Command::Compact(revision))).await {
                Ok(_) | Err(Error::Compacted) => Ok(()),
                Err(error) => Err(error),
            }
        })
    }

    /// Waits a moment for the revision `from`. Returns a revision, and all changes of `span` from `from` up to that one.
    /// A revision that changes many thousands of keys counts as compacted.
    ///
    /// # Errors
    /// [`Error::Compacted`] if these changes are forgotten; see [`Error`].
    pub fn changes(&self, span: Span, from: Revision) -> Pending<'_, (Revision, Vec<Event>)> {
        Box::pin(async move { self.ask(InternalRequest::Changes(span, from)).await })
    }

    /// Whether this node orders the keyspace's log. Two nodes may think so for a moment, so this is only good for sharing work.
    pub fn orders_here(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let Ok(store) = self.all.stores.for_number(self.number) else { return false };
            self.all.topology.orders(&store.keyspace).await
        })
    }

    async fn ask<T: Fits<Reply>>(&self, request: InternalRequest) -> Result<T, Error> {
        self.all.router.ask(Request::Internal(self.number, request)).await
    }
}
