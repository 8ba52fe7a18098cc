//! Internal keyspaces: stores for the cluster's own systems, such as workflows. They have no prefix, so no key of a client leads to them,
//! and requests name them by number. They are replicated, moved, backed up and repaired like any other keyspace.
//!
//! Rejected: a reserved prefix in the default keyspace. Clients could read it, its revisions would be theirs, and Kubernetes would have to
//! compact it.

use std::time::{Duration, Instant};

use quorate_control::swami::{self, Answer, INTERNAL_LEVEL, Replication, Wish};
use quorate_kv::{Command, Done, Event, Revision, Span, Txn, TxnDone};
use quorate_model::{Wire, wire_enum};
use quorate_protocols::paxos::log::Request as LogRequest;

use crate::kv::{REROUTE_INTERVAL, REROUTE_WAIT_MAX};
use crate::request::Retry;
use crate::{Call, Error, Frontend, Reply, Request, reads};

/// On how many nodes an internal keyspace is, if the cluster has that many.
const NODE_COUNT: usize = 3;
/// How long a request for changes waits for one.
const CHANGES_WAIT: Duration = Duration::from_secs(1);
/// After how many changed keys, or bytes of them, an answer with changes ends.
const CHANGES_LEN_MAX: usize = 2_048;
const CHANGES_BYTES_MAX: usize = 4 << 20;

/// A handle to an internal keyspace, which works at any node.
#[derive(Clone, Debug)]
pub struct Internal {
    frontend: Frontend,
    number: u32,
}

/// A request to an internal keyspace.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum InternalRequest {
    /// A linearizable transaction that writes nothing.
    Read(Txn),
    /// A transaction or a compaction.
    Change(Command),
    /// The changes of these keys from this revision on.
    Changes(Span, Revision),
}

impl InternalRequest {
    pub(super) fn retry(&self) -> Retry {
        if matches!(self, Self::Change(_)) { Retry::Never } else { Retry::Freely }
    }
}

impl Frontend {
    /// The internal keyspace with this name, which begins with `@`. The first call in the life of a cluster creates it.
    ///
    /// # Errors
    /// [`Error::NotUpgraded`] below the feature level of internal keyspaces; see [`Error`].
    pub async fn internal(&self, name: &str, replication: Replication) -> Result<Internal, Error> {
        if let Some(internal) = self.existing_internal(name) {
            return Ok(internal);
        }
        // A new cluster raises its level a moment after it begins to serve.
        let mut directory = self.mounts.directory();
        let upgraded =
            async { directory.wait_for(|it| it.state.level >= INTERNAL_LEVEL).await.map(|it| it.state.clone()) };
        let Ok(Ok(state)) = tokio::time::timeout(REROUTE_WAIT_MAX, upgraded).await else {
            return Err(Error::NotUpgraded);
        };
        let in_service = state.nodes.values().filter(|node| node.is_in_service()).count();
        let node_count = if replication == Replication::Chain { NODE_COUNT } else { in_service.min(NODE_COUNT) };
        let create = swami::Command::Create(Wish::new(name, "", replication, node_count as u32));
        // If another node was faster, the command may be refused, and the keyspace appears all the same.
        let (answer, asked_at) = (self.decide(LogRequest::Command(create)).await?, Instant::now());
        while asked_at.elapsed() < self.leases.patience() {
            match (self.existing_internal(name), &answer) {
                (Some(internal), _) => return Ok(internal),
                (None, Answer::Created { .. } | Answer::Refused(swami::Refusal::Mounted(_))) => {}
                (None, _) => return Err(Error::Unhealthy),
            }
            tokio::time::sleep(REROUTE_INTERVAL).await;
        }
        Err(Error::NoLeader)
    }

    /// The internal keyspace with this name, if this node has heard of it.
    #[must_use]
    pub fn existing_internal(&self, name: &str) -> Option<Internal> {
        let number = self.mounts.all().iter().find(|mount| mount.is_internal() && mount.name == name)?.number;
        Some(Internal { frontend: self.clone(), number })
    }

    fn for_internal(&self, number: u32) -> Result<Self, Error> {
        let mounts = self.mounts.all();
        self.for_mount(
            mounts.iter().find(|mount| mount.number == number && mount.is_internal()).ok_or(Error::NoLeader)?,
        )
    }

    pub(super) async fn internal_locally(&self, number: u32, request: &InternalRequest) -> Result<Reply, Error> {
        let keyspace = self.for_internal(number)?.keyspace;
        match request {
            InternalRequest::Read(txn) => {
                let view = keyspace.read(crate::spans_of(txn)).await?;
                reads::read_txn(&view, txn.clone()).await.map(Reply::Read)
            }
            InternalRequest::Change(command) => {
                let answer = keyspace.propose(command.clone()).await?;
                Ok(Reply::Changed(answer.revision, answer.outcome?))
            }
            InternalRequest::Changes(span, from) => {
                let mut revisions = keyspace.revisions();
                let reached = async { revisions.wait_for(|revision| revision >= from).await.is_ok() };
                let _ = tokio::time::timeout(CHANGES_WAIT, reached).await; // an empty answer is one, too
                let view = keyspace.peek().await?;
                let (mut events, mut count, mut bytes) = (Vec::new(), 0, 0);
                for change in view.changes(*from)? {
                    count += change.events.len();
                    bytes += change.events.iter().map(|event| event.kv.value.len()).sum::<usize>();
                    events.extend(change.events.into_iter().filter(|event| span.contains(&event.kv.key)));
                    if count >= CHANGES_LEN_MAX || bytes >= CHANGES_BYTES_MAX {
                        return Ok(Reply::Changes(change.revision, events));
                    }
                }
                Ok(Reply::Changes(view.revision().max(Revision(from.0.saturating_sub(1))), events))
            }
        }
    }
}

impl Internal {
    /// Runs a transaction. One that writes nothing sees every acknowledged write to its keys, and returns the revision that it read at.
    ///
    /// # Errors
    /// After [`Error::TimedOut`] the outcome is unknown; see [`Error`].
    pub async fn txn(&self, txn: Txn) -> Result<(Revision, TxnDone), Error> {
        let request =
            if txn.is_read_only() { InternalRequest::Read(txn) } else { InternalRequest::Change(Command::Txn(txn)) };
        match self.ask(request).await? {
            Reply::Read(reply) => Ok((reply.revision, reply.done)),
            Reply::Changed(revision, Done::Txn(done)) => Ok((revision, done)),
            _ => Err(Error::UnexpectedReply),
        }
    }

    /// Forgets the versions that were superseded at or before `revision`.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn compact(&self, revision: Revision) -> Result<(), Error> {
        match self.ask(InternalRequest::Change(Command::Compact(revision))).await {
            Ok(_) | Err(Error::Compacted) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Waits a moment for the revision `from`. Returns a revision, and all changes of `span` from `from` up to that one.
    ///
    /// # Errors
    /// [`Error::Compacted`] if these changes are forgotten; see [`Error`].
    pub async fn changes(&self, span: Span, from: Revision) -> Result<(Revision, Vec<Event>), Error> {
        match self.ask(InternalRequest::Changes(span, from)).await? {
            Reply::Changes(revision, events) => Ok((revision, events)),
            _ => Err(Error::UnexpectedReply),
        }
    }

    /// Whether this node orders the keyspace's log. Two nodes may think so for a moment, so this is only good for sharing work.
    pub async fn orders_here(&self) -> bool {
        let Ok(here) = self.frontend.for_internal(self.number) else { return false };
        here.keyspace.status().await.is_ok_and(|status| status.serving && status.head == here.cluster.member_id)
    }

    async fn ask(&self, request: InternalRequest) -> Result<Reply, Error> {
        self.frontend.answer_or_forward(&Call::of_node(), Request::Internal(self.number, request)).await
    }
}

impl Wire for InternalRequest {
    wire_enum! { "request to an internal keyspace", 1 => Read(txn), 2 => Change(command), 3 => Changes(span, from), }
}
