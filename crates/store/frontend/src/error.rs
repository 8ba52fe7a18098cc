//! All reasons why a request is refused, in one table: the text that says what is wrong, and advice on what to do next
//! if there is any.
//!
//! Code decides by the variant, never by the text. Each API translates the variants: `etcd/errors` has the gRPC codes
//! and the text prefixes that etcd's clients look for, and `gateway/v1/error` has the HTTP statuses.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use quorate_kv::Refused;
use quorate_model::{DecodeError, wire_enum};
use quorate_node::keyspace::Refusal;
use quorate_node::mounts::RoutingError;

/// A boxed future of a result. Its code is compiled once, in this crate, and it adds only a pointer to the future of its caller.
pub type Pending<'a, T, E = Error> = BoxFuture<'a, Result<T, E>>;

macro_rules! table {
    ($($(#[$doc:meta])* $name:ident: $text:literal $(, $advice:literal)?;)*) => {
        /// Why a request was refused. The request changed nothing, unless the variant says otherwise.
        #[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
        pub enum Error {
            $($(#[$doc])* #[error($text)] $name,)*
            /// The request names keys of several keyspaces (their names).
            #[error(
                "the keys are in several keyspaces, {0} and {1}: ask for those of each. `quorate keyspace list` has their prefixes. (Only a \
                 transaction may span keyspaces with a log, and each of its ranges must be in one.)"
            )]
            SeveralKeyspaces(String, String),
            /// The request needs several shards of a hashed keyspace (its name), and is neither a get nor a deletion.
            #[error(
                "keyspace {0} is hashed, and the keys are in several of its shards: only a get, a deletion or a transaction on \
                 single keys may ask for those. Watches, locks, elections, versions and ranges in transactions need a keyspace with the layout `ordered`"
            )]
            SeveralShards(String),
            /// Keyspaces of this kind do not support the request.
            #[error("keyspace {name} is of the kind `{kind}`, which can {can}, and nothing else; those of the kinds {others} can do this")]
            Unsupported {
                /// The keyspace.
                name: String,
                /// Its kind.
                kind: String,
                /// What this kind supports.
                can: String,
                /// The kinds that support the request.
                others: String,
            },
            /// Keyspaces of this kind take no operation ids: only a log can tell that an operation was done before.
            #[error(
                "keyspace {name} is of the kind `{kind}`, which takes no operation ids; those of the kinds `chain`, `consensus` and `local` do"
            )]
            OperationIdsUnsupported {
                /// The keyspace.
                name: String,
                /// Its kind.
                kind: String,
            },
            /// Waiting for the lock would be a deadlock: the clients that hold the locks with these names wait for each
            /// other.
            #[error("{}", ring(.0))]
            Deadlock(Vec<Bytes>),
            /// A request about users or roles was refused.
            #[error("{0}")]
            Users(quorate_control::auth::Refusal),
            /// Authentication stays off, because this node did not confirm that it will check permissions.
            #[error("node {0} does not answer, and would go on serving anybody: start it, or stop and remove it; then enable authentication again")]
            NodeSilent(u32),
            /// A read of several keyspaces failed, because this one (its name) gave [`Error::NoLeader`]. Never sent to another node.
            #[error(
                "keyspace {0} has some of the keys, and no leader: `quorate keyspace list` shows its nodes. Start them, or ask for the \
                 keys of the other keyspaces"
            )]
            KeyspaceLeaderless(String),
            /// A read of several keyspaces failed, because this one (its name) gave [`Error::TimedOut`]. Never sent to another node.
            #[error(
                "keyspace {0} has some of the keys, and did not answer in time: `quorate keyspace list` shows its nodes. Start them, or \
                 ask for the keys of the other keyspaces"
            )]
            KeyspaceTimedOut(String),
            /// A keyspace or a user has sent all that its rate allows. Never sent to another node.
            #[error("{whose} may have {per_second} requests a second at this node: nothing was done; try again in {wait_ms} ms")]
            OverRate {
                /// `keyspace NAME` or `user NAME`.
                whose: String,
                /// Its rate.
                per_second: u32,
                /// When it admits the next request; at most a second from now.
                wait_ms: u32,
            },
        }

        impl Error {
            /// All variants without fields.
            pub const PLAIN: &[Self] = &[$(Self::$name,)*];

            /// What the user can do next, for variants whose text does not say it already.
            #[must_use]
            pub fn advice(&self) -> Option<&'static str> {
                match self {
                    $($(Self::$name => Some($advice),)?)*
                    _ => None,
                }
            }
        }
    };
}

table! {
    /// A key is empty.
    EmptyKey: "key is not provided";
    /// A put with `ignore_value` or `ignore_lease` names a key that does not exist.
    KeyNotFound: "key not found";
    /// A put has `ignore_value`, and a value too.
    ValueProvided: "value is provided";
    /// A put has `ignore_lease`, and a lease too.
    LeaseProvided: "lease is provided";
    /// A transaction has more operations than are allowed.
    TooManyOps: "too many operations in txn request";
    /// A transaction writes a key twice.
    DuplicateKey: "duplicate key given in txn request", "A transaction may write a key once";
    /// Compaction removed the requested revision.
    Compacted: "required revision has been compacted",
        "`quorate status` shows the present one, `quorate keyspace list` that of each keyspace; older ones may be gone";
    /// The store has not reached the requested revision.
    FutureRevision: "required revision is a future revision",
        "`quorate status` shows the present one, `quorate keyspace list` that of each keyspace";
    /// The store is over its quota. It accepts only deletions and compactions.
    NoSpace: "database space exceeded",
        "Delete keys, and compact (`quorate compact`, `quorate keyspace compact`; one of the kind `quorum` has nothing to compact), or raise the quota \
         (`quorate settings show`); then disarm the alarm of the default keyspace with `etcdctl alarm disarm`, that of others ends by itself";
    /// The user's keyspaces together are over the user's quota. Never sent to another node.
    UserOverQuota: "database space exceeded",
        "This user's keyspaces hold more than the user's quota. Try again a few seconds after keys were deleted and compacted \
         (`quorate keyspace compact`), or after root has raised it (`quorate settings show`)";
    /// No such lease.
    LeaseNotFound: "requested lease not found", "It ran out or was revoked; `quorate lease list` shows which there are";
    /// A lease with this id exists already.
    LeaseExists: "lease already exists";
    /// The request is larger than a record of the log may be.
    RequestTooLarge: "request is too large", "Write it in parts, or raise `request_bytes_max` from 1.5 MiB: `quorate settings show`";
    /// A transaction or a deletion reads more than one request is allowed to.
    ReadsTooMuch: "request is too large: it reads too much at once: nothing was done; read less in a transaction, or outside of it, and \
         delete without asking for what was there";
    /// A key is longer than the store supports.
    KeyTooLong: "a key may have 59936 bytes: put what is longer into a value";
    /// The node is overloaded. The client may try again later.
    TooManyRequests: "too many requests", "Nothing was done: try again later";
    /// The log is full on this node, or on a node that the chain waits for. The client may try again when there is
    /// space.
    LogFull: "no room for writes: a member's disk or log is full, or a member is behind; the members' logs say which";
    /// The keys were moved to another keyspace a moment ago, and this node has yet to learn which one.
    KeysMoved: "the keys are in another keyspace by now: ask again";
    /// A node has forwarded the request to the port for clients, or has forwarded it although it was removed.
    NodesOnly: "nodes forward requests on their own port: nothing was done; if a node of 0.2.0 sent this, take `feature_level_max` out of the \
         configurations";
    /// The request needs a feature level that the cluster has not reached.
    NotUpgraded: "the cluster's feature level is too low for this: upgrade all nodes, and take `feature_level_max` out of their configurations";
    /// An operation id is empty or too long.
    InvalidOperationId: "an operation id has 1 to 64 bytes";
    /// Another command was sent with the same operation id.
    OperationIdReused: "the operation id was given to another command: nothing was done; give each command an id of its own";
    /// The store remembers as many operation ids as it can.
    TooManyOperationIds: "too many operation ids are remembered: nothing was done; send the command without one, or later, when older ones are \
         forgotten";
    /// The answer is too large to be remembered with its operation id.
    AnswerNotRemembered: "the answer is too long to be remembered with an operation id: nothing was done; ask for fewer keys or values";
    /// This node never has enough memory for an answer of this size.
    AnswerTooLarge: "the answer is too long for this node's memory: ask for fewer keys at once, with a limit";
    /// The client did not read its answer in time. An unread answer occupies memory and keeps the store's files from
    /// being deleted.
    AnswerNotRead: "the answer was not read in time";
    /// There is no leader that this node can reach.
    NoLeader: "no leader",
        "The node does not reach the keyspace, or its members are changing: try another node; `quorate keyspace list` shows which nodes have \
         it, and `quorate chain show` how the members of a chain are";
    /// This node was removed from the cluster, and takes no part in its decisions.
    Removed: "this node was removed from the cluster: ask another one, and stop this";
    /// The node is shutting down.
    Stopped: "server stopped";
    /// There was no answer in time. The outcome is unknown: the request may or may not take effect.
    TimedOut: "request timed out",
        "Whether a write took effect is not known; `quorate status` shows how the nodes are, and if the keyspace is a chain, \
         `quorate chain show` what it waits for";
    /// What an API tells a client whose read ended with [`Error::TimedOut`]; see [`Error::of_read`]. Never sent to another node.
    ReadTimedOut: "request timed out",
        "Try again, or ask another node; `quorate status` shows how the nodes are, and if the keyspace is a chain, \
         `quorate chain show` what it waits for";
    /// The replicas hold different data.
    Corrupt: "corrupt cluster";
    /// The nodes that answered do not form a working cluster.
    Unhealthy: "unhealthy cluster";
    /// The lease ended while its owner waited for a lock or an election.
    SessionExpired: "mutex: session is expired";
    /// Another client holds the lock, and the time that this client wanted to wait is over.
    LockHeld: "somebody else holds the lock";
    /// The election has no leader.
    ElectionNoLeader: "election: no leader";
    /// Only the leader may proclaim a value, and the client's place in the election is gone.
    ElectionNotLeader: "election: not leader";
    /// The request names a revision, but its keys are in several shards, and each shard counts its own revisions.
    ShardsHaveNoRevision:
        "the keys are in several shards of a hashed keyspace, each with revisions of its own: ask without a revision";
    /// The request has an operation id, but its keys are in several shards, and an operation id works within one shard
    /// only.
    ShardsTakeNoId:
        "the keys are in several shards of a hashed keyspace, and no operation id can be for several: leave it out, it does no harm to delete \
         them again";
    /// The watched keys were moved to another keyspace, or their keyspace was deleted or created anew.
    WatchMoved: "the keys are in another keyspace now, or theirs has begun anew: watch them again";
    /// The stream has a watcher with this id already.
    DuplicateWatchId: "duplicate watch ID provided on the WatchStream";
    /// The watched range contains no keys.
    EmptyWatch: "watcher range is empty";
    /// Another node has taken over moving keys between the shards of a hashed keyspace.
    ReshardedByAnother: "another node moves the keys between shards";
    /// Authentication is on, and the request has no credentials.
    NoCredentials: "user name is empty", "Authentication is on: log in, for example with --user NAME";
    /// The token is not genuine, has expired, or is older than its user's password.
    InvalidToken: "invalid auth token", "Log in again";
    /// The JWT is older than its user's password.
    OldToken: "revision of auth store is old", "Log in again";
    /// The signature does not prove an access key.
    InvalidSignature: "invalid signature: check the access key, its secret, and that the clocks differ by less than 5 minutes";
    /// The user lacks a permission.
    PermissionDenied: "permission denied", "The node's audit log names the missing permission, and `quorate role` grants it";
    /// A client logs in while authentication is off.
    AuthNotEnabled: "authentication is not enabled";
    /// The user is unknown, or the password is wrong.
    AuthFailed: "authentication failed, invalid user ID or password", "Check both; root sets a password with `quorate user passwd`";
    /// The user has no password.
    NoPassword: "authentication failed, password was given for no password user", "Use a certificate or an access key";
    /// The client's address has failed too often, or too many hashes wait.
    TooManyLogins: "too many logins: check the password, and try again in a second";
    /// A password hash from a client cannot be used.
    InvalidHash: "`hashedPassword` must be a bcrypt hash with a cost from 4 to 15";
    /// The node has no key to sign a JWT.
    VerifyOnly: "this node only verifies tokens: get one from their issuer, or add `priv-key` to --auth-token";
    /// A transaction over several keyspaces has locked keys of the request, and did not end in time.
    KeysPrepared: "the keys wait for the outcome of a transaction over several keyspaces: nothing was done",
        "Try again; if it lasts, `quorate keyspace list` shows whether most nodes of `@decisions` are up";
    /// Another node, or the store, sent a reply of the wrong type.
    UnexpectedReply: "the store's answer does not fit the request";
}

impl Error {
    /// This error as a client gets it whose request only reads, so that the advice does not speak of a write.
    #[must_use]
    pub fn of_read(self) -> Self {
        if self == Self::TimedOut { Self::ReadTimedOut } else { self }
    }

    /// Whether the request lacked valid credentials or a permission.
    #[must_use]
    pub fn is_about_access(&self) -> bool {
        matches!(
            self,
            Self::NoCredentials | Self::InvalidToken | Self::OldToken | Self::InvalidSignature | Self::PermissionDenied
        )
    }
}

fn ring(names: &[Bytes]) -> String {
    let names: Vec<_> = names.iter().map(|name| String::from_utf8_lossy(name)).collect();
    match &names[..] {
        [name] => format!("this would be a deadlock: whoever asks for `{name}` has it already"),
        names => format!(
            "this would be a deadlock: who holds one of `{}` waits for the next of them, in a ring. Take locks in the same order everywhere",
            names.join("`, `")
        ),
    }
}

wire_enum! { Error, "error",
    1 => EmptyKey, 2 => KeyNotFound, 3 => ValueProvided, 4 => LeaseProvided, 5 => TooManyOps, 6 => DuplicateKey,
    7 => Compacted, 8 => FutureRevision, 9 => NoSpace, 10 => LeaseNotFound, 11 => LeaseExists,
    12 => RequestTooLarge, 13 => ReadsTooMuch, 14 => KeyTooLong, 15 => TooManyRequests, 16 => LogFull,
    17 => KeysMoved, 18 => InvalidOperationId, 19 => OperationIdReused, 20 => TooManyOperationIds,
    21 => AnswerNotRemembered, 22 => AnswerTooLarge, 23 => AnswerNotRead, 24 => NoLeader, 25 => Removed,
    26 => Stopped, 27 => TimedOut, 28 => Corrupt, 29 => Unhealthy, 30 => SessionExpired, 31 => LockHeld,
    32 => ElectionNoLeader, 33 => ElectionNotLeader, 34 => ShardsHaveNoRevision, 35 => ShardsTakeNoId,
    36 => WatchMoved, 37 => DuplicateWatchId, 38 => EmptyWatch, 39 => ReshardedByAnother, 40 => UnexpectedReply,
    41 => SeveralKeyspaces(one, other), 42 => SeveralShards(name), 43 => Unsupported { name, kind, can, others },
    44 => OperationIdsUnsupported { name, kind }, 45 => Deadlock(names),
    47 => NodesOnly, 50 => NotUpgraded,
    60 => Users(refusal), 61 => NodeSilent(node), 62 => NoCredentials, 63 => InvalidToken, 64 => OldToken,
    65 => InvalidSignature, 66 => PermissionDenied, 67 => AuthNotEnabled, 68 => AuthFailed, 69 => NoPassword,
    70 => TooManyLogins, 71 => InvalidHash, 72 => VerifyOnly,
    80 => KeysPrepared,
    90 => ReadTimedOut, 91 => KeyspaceLeaderless(name), 92 => KeyspaceTimedOut(name),
    93 => OverRate { whose, per_second, wait_ms }, 94 => UserOverQuota,
}

impl From<Refused> for Error {
    fn from(refused: Refused) -> Self {
        match refused {
            Refused::EmptyKey => Self::EmptyKey,
            Refused::KeyNotFound => Self::KeyNotFound,
            Refused::ValueProvided => Self::ValueProvided,
            Refused::LeaseProvided => Self::LeaseProvided,
            Refused::TooManyOps => Self::TooManyOps,
            Refused::DuplicateKey => Self::DuplicateKey,
            Refused::Compacted => Self::Compacted,
            Refused::FutureRevision => Self::FutureRevision,
            Refused::LeaseNotFound => Self::LeaseNotFound,
            Refused::LeaseExists => Self::LeaseExists,
            Refused::NoSpace => Self::NoSpace,
            Refused::Corrupt => Self::Corrupt,
            Refused::WrongId => Self::InvalidOperationId,
            Refused::OtherCommand => Self::OperationIdReused,
            Refused::TooManyIds => Self::TooManyOperationIds,
            Refused::LongAnswer => Self::AnswerNotRemembered,
            Refused::ReadsTooMuch => Self::ReadsTooMuch,
            Refused::Elsewhere | Refused::Superseded | Refused::Early => Self::KeysMoved,
            Refused::Prepared => Self::KeysPrepared,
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

impl From<quorate_control::auth::Refusal> for Error {
    fn from(refusal: quorate_control::auth::Refusal) -> Self {
        Self::Users(refusal)
    }
}

/// For a value that a system of the cluster has stored, and cannot read back.
impl From<DecodeError> for Error {
    fn from(_: DecodeError) -> Self {
        Self::UnexpectedReply
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Busy => Self::TooManyRequests,
            Refusal::LogFull => Self::LogFull,
            Refusal::OverQuota => Self::NoSpace,
            Refusal::KeyTooLong => Self::KeyTooLong,
            Refusal::Unknown => Self::TimedOut,
            Refusal::Behind | Refusal::NotMember => Self::NoLeader,
            Refusal::Removed => Self::Removed,
            Refusal::Unfit => Self::Unhealthy,
            Refusal::Stopped => Self::Stopped,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_node::keyspace::CLIENT_KEY_BYTES_MAX;

    #[test]
    fn a_key_that_is_too_long_is_told_the_limit() {
        let text = Error::KeyTooLong.to_string();
        assert!(text.contains(&CLIENT_KEY_BYTES_MAX.to_string()), "{text}");
    }
}
