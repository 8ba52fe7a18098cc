//! Finds the keyspace that has the keys of a request, and checks that this kind of keyspace supports the request.
//! Keyspaces on a log support everything that etcd does. Quorum registers and gossiping replicas support less, and
//! their errors name the kinds that support more.

use std::borrow::Cow;
use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_control::swami::Replication;
use quorate_kv::{Command, LeaseId, Op, Revision, Span};

use super::registers::RegisterStore;
use super::{Error, Frontend, Shard};
use quorate_node::keyspace::{is_counted_by, is_of_replica};
use quorate_node::mounts::{LocalBackend, Mount, RoutingError};

/// The store that has the keys of a request.
pub(super) enum Backend<'f> {
    /// A keyspace with a versioned store, as the frontend that addresses it.
    Store(Cow<'f, Frontend>),
    /// Quorum registers.
    Registers(RegisterStore),
}

impl Frontend {
    /// Finds the store that has all keys of `spans`.
    ///
    /// # Errors
    /// When the keys are in several keyspaces, or their keyspace does not run on this node.
    pub(super) fn backend<'s>(&self, spans: impl IntoIterator<Item = &'s Span>) -> Result<Backend<'_>, Error> {
        match self.mounts.holding(spans)? {
            Some(mount) => self.backend_of(mount),
            None => Ok(Backend::Store(Cow::Borrowed(self))),
        }
    }

    fn backend_of(&self, mount: Mount) -> Result<Backend<'static>, Error> {
        Ok(match &mount.backend {
            Some(LocalBackend::Registers(registers)) => {
                Backend::Registers(RegisterStore::new(mount.name, registers.clone()))
            }
            _ => Backend::Store(Cow::Owned(self.for_mount(&mount)?)),
        })
    }

    /// Finds the store that has the keys of `span` or, if `shard` is given, that shard of a hashed keyspace.
    ///
    /// # Errors
    /// The same.
    pub(super) fn backend_in(&self, shard: Option<Shard>, span: &Span) -> Result<Backend<'_>, Error> {
        let Some(Shard { number, .. }) = shard else { return self.backend([span]) };
        let mount = self.mounts.all().iter().find(|mount| mount.number == number).cloned();
        self.backend_of(mount.ok_or(Error::NoLeader)?)
    }

    /// The frontend for the keyspace that has all keys of `spans`, for requests that need a store with revisions.
    ///
    /// # Errors
    /// As for `Frontend::backend`, and when the keyspace has registers only.
    pub fn store_of<'s>(&self, spans: impl IntoIterator<Item = &'s Span>) -> Result<Cow<'_, Self>, Error> {
        match self.backend(spans)? {
            Backend::Store(frontend) => Ok(frontend),
            Backend::Registers(registers) => Err(registers.unsupported(Others::OnLogs)),
        }
    }

    /// The number of the keyspace that has all keys of `span`, whichever nodes it runs on.
    ///
    /// # Errors
    /// When they are in several keyspaces.
    pub fn number_of(&self, span: &Span) -> Result<u32, Error> {
        Ok(self.mounts.holding([span])?.map_or(0, |mount| mount.number))
    }

    /// How the keyspace that has `key` is replicated, as far as this node knows.
    pub fn replication_of(&self, key: &Bytes) -> Replication {
        let mount = self.mounts.holding([&Span::Key(key.clone())]).ok().flatten();
        mount.map_or(Replication::Chain, |mount| mount.replication)
    }

    /// Whether the version of `key` that was read at revision `now` can be compared with what a client read at
    /// `revision`. Each gossiping replica counts its own revisions, and two writes to a register may have the same
    /// revision.
    pub fn is_comparable(&self, key: &Bytes, revision: Revision, now: Revision) -> bool {
        match self.replication_of(key) {
            Replication::Quorum => false,
            Replication::Gossip => is_of_replica(revision, now),
            Replication::Local | Replication::Chain | Replication::Consensus => true,
        }
    }

    /// Refuses to read `span` at a revision that another gossiping replica counted: this replica does not know the
    /// state at that revision.
    pub(super) fn check_revision_is_local(&self, span: &Span, revision: Revision) -> Result<(), Error> {
        if revision == Revision(0) {
            return Ok(());
        }
        let mount = self.mounts.holding([span]).ok().flatten();
        let gossips = mount.is_some_and(|mount| mount.replication == Replication::Gossip);
        if !gossips || is_counted_by(self.cluster.me(), revision) { Ok(()) } else { Err(Error::Compacted) }
    }

    /// After the keys of `spans` were moved: the frontend for their new keyspace, or `None` while this node does not
    /// know it.
    ///
    /// # Errors
    /// [`Error::KeysMoved`] if the new keyspace is hashed, and the keys are in several of its shards.
    /// [`Error::NoLeader`] if it does not run on this node; the request is then forwarded.
    pub(super) fn store_after_move(&self, spans: &[Span]) -> Result<Option<Cow<'_, Self>>, Error> {
        match self.mounts.holding(spans) {
            Err(RoutingError::Hashed(_)) => Err(Error::KeysMoved),
            Ok(Some(mount)) if mount.backend.is_none() => Err(Error::NoLeader),
            _ => Ok(self.store_of(spans).ok()),
        }
    }

    /// The number of the keyspace that has all keys of `span`, and the frontend for it if this node is a member of it:
    /// then the keys can be watched here.
    ///
    /// # Errors
    /// When the keys are in several keyspaces, or their keyspace does not support watches.
    pub fn watched(&self, span: &Span) -> Result<(u32, Option<Self>), Error> {
        if let Some(mount) = self.mounts.holding([span])?
            && mount.replication == Replication::Quorum
        {
            // Checked first, so that nodes that are not members give the same answer.
            return Err(unsupported(&mount.name, "quorum", REGISTERS_CAN, Others::All));
        }
        let here = match self.store_of([span]) {
            Ok(frontend) => Some(frontend.into_owned()).filter(|frontend| frontend.hub.is_member()),
            Err(Error::NoLeader) => None,
            Err(error) => return Err(error),
        };
        Ok((self.number_of(span)?, here))
    }

    /// Refuses a command that this kind of keyspace does not support.
    pub fn check_kind(&self, command: &Command) -> Result<(), Error> {
        let is_simple = match command {
            Command::Put(put) => put.lease == LeaseId(0) && !put.ignore_value && !put.ignore_lease,
            Command::Delete(_) | Command::Compact(_) => true,
            _ => false,
        };
        match &self.gossip_name {
            Some(name) if matches!(command, Command::Once { .. }) => Err(takes_no_operation_ids(name, "gossip")),
            Some(name) if !is_simple => {
                Err(unsupported(name, "gossip", "get, put, delete and watch keys", Others::OnLogs))
            }
            _ => Ok(()),
        }
    }
}

impl From<RoutingError> for Error {
    fn from(why: RoutingError) -> Self {
        match why {
            RoutingError::Unknown => Self::NoLeader,
            RoutingError::Spread(one, other) => Self::SeveralKeyspaces(one, other),
            RoutingError::Hashed(name) => Self::SeveralShards(name),
        }
    }
}

/// What registers support, for error texts.
pub(super) const REGISTERS_CAN: &str = "get keys in their order, put them and delete them";

/// The kinds of keyspaces that support a request that another kind refuses.
#[derive(Clone, Copy, Debug)]
pub(super) enum Others {
    /// All other kinds.
    All,
    /// The kinds whose writes go through a log.
    OnLogs,
}

/// The error for a request that keyspaces of `kind` do not support. It names what they support, and which kinds support
/// the request.
pub(super) fn unsupported(name: &str, kind: &str, can: &str, others: Others) -> Error {
    let others = match others {
        Others::All => "`chain`, `consensus`, `local` and `gossip`",
        Others::OnLogs => "`chain`, `consensus` and `local`",
    };
    Error::Unsupported { name: name.to_owned(), kind: kind.to_owned(), can: can.to_owned(), others: others.to_owned() }
}

/// The error for an operation id in a keyspace of `kind`. Without a log, the keyspace cannot tell that an operation was
/// done before.
pub(super) fn takes_no_operation_ids(name: &str, kind: &str) -> Error {
    Error::OperationIdsUnsupported { name: name.to_owned(), kind: kind.to_owned() }
}

/// The keyspace's name if its replicas gossip.
pub(super) fn gossip_name(mount: &Mount) -> Option<String> {
    (mount.replication == Replication::Gossip).then(|| mount.name.clone())
}

/// The leases to which a command attaches keys.
pub(super) fn leases_of(command: &Command) -> BTreeSet<LeaseId> {
    fn collect(op: &Op, leases: &mut BTreeSet<LeaseId>) {
        match op {
            Op::Put(put) => drop(leases.insert(put.lease)),
            Op::Txn(txn) => txn.success.iter().chain(&txn.failure).for_each(|op| collect(op, leases)),
            Op::Range(_) | Op::Delete(_) => {}
        }
    }
    let mut leases = BTreeSet::new();
    match command {
        Command::Put(put) => drop(leases.insert(put.lease)),
        Command::Txn(txn) => txn.success.iter().chain(&txn.failure).for_each(|op| collect(op, &mut leases)),
        Command::Once { command, .. } => return leases_of(command),
        _ => {}
    }
    leases.remove(&LeaseId(0));
    leases
}
