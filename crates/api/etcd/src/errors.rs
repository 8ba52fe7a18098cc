//! The gRPC codes and texts of all errors. etcd's clients match both the code *and* the text, so both are exactly
//! etcd's. A text that etcd does not have begins with `quorate: `.
//!
//! Advice on what to do next is in the response's metadata, under [`ADVICE`].

use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Status};

use quorate_control::auth::Refusal;
use quorate_etcd_messages::metadata::{ADVICE, ASK_ANOTHER, RETRY_AFTER_MS};
use quorate_frontend::Error;

/// The gRPC code of an error, and the prefix of its text.
fn code_and_prefix(error: &Error) -> (Code, &'static str) {
    const ETCD: &str = "etcdserver: ";
    const MVCC: &str = "etcdserver: mvcc: ";
    const OWN: &str = "quorate: ";
    match error {
        Error::EmptyKey
        | Error::KeyNotFound
        | Error::ValueProvided
        | Error::LeaseProvided
        | Error::TooManyOps
        | Error::DuplicateKey
        | Error::RequestTooLarge
        | Error::ReadsTooMuch => (Code::InvalidArgument, ETCD),
        Error::Compacted | Error::FutureRevision => (Code::OutOfRange, MVCC),
        Error::NoSpace | Error::UserOverQuota => (Code::ResourceExhausted, MVCC),
        Error::LeaseNotFound => (Code::NotFound, ETCD),
        Error::LeaseExists => (Code::FailedPrecondition, ETCD),
        Error::TooManyRequests => (Code::ResourceExhausted, ETCD),
        Error::NoLeader | Error::Stopped | Error::TimedOut | Error::ReadTimedOut | Error::Unhealthy => {
            (Code::Unavailable, ETCD)
        }
        Error::KeyspaceLeaderless(_) | Error::KeyspaceTimedOut(_) => (Code::Unavailable, OWN),
        Error::Corrupt => (Code::DataLoss, ETCD),
        Error::UnexpectedReply => (Code::Internal, ETCD),
        Error::KeyTooLong
        | Error::InvalidOperationId
        | Error::AnswerNotRemembered
        | Error::ShardsHaveNoRevision
        | Error::ShardsTakeNoId
        | Error::SeveralKeyspaces(..)
        | Error::SeveralShards(_) => (Code::InvalidArgument, OWN),
        Error::LogFull | Error::TooManyOperationIds | Error::AnswerTooLarge | Error::AnswerNotRead => {
            (Code::ResourceExhausted, OWN)
        }
        Error::KeysMoved | Error::KeysPrepared | Error::NodesOnly | Error::Removed | Error::WatchMoved => {
            (Code::Unavailable, OWN)
        }
        Error::OperationIdReused
        | Error::NotUpgraded
        | Error::Unsupported { .. }
        | Error::OperationIdsUnsupported { .. } => (Code::FailedPrecondition, OWN),
        Error::NoCredentials
        | Error::OldToken
        | Error::AuthFailed
        | Error::Users(Refusal::UserEmpty | Refusal::RoleEmpty | Refusal::InvalidManagement) => {
            (Code::InvalidArgument, ETCD)
        }
        Error::InvalidHash | Error::Users(Refusal::NameTooLong) => (Code::InvalidArgument, OWN),
        Error::NodeSilent(_)
        | Error::VerifyOnly
        | Error::Users(Refusal::AccessKeyNotFound | Refusal::Full | Refusal::NotPrepared | Refusal::Level) => {
            (Code::FailedPrecondition, OWN)
        }
        Error::AuthNotEnabled | Error::Users(_) => (Code::FailedPrecondition, ETCD),
        Error::InvalidToken => (Code::Unauthenticated, ETCD),
        Error::InvalidSignature => (Code::Unauthenticated, OWN),
        Error::PermissionDenied => (Code::PermissionDenied, ETCD),
        Error::NoPassword => (Code::Unknown, "auth: "),
        Error::TooManyLogins | Error::OverRate { .. } => (Code::ResourceExhausted, OWN),
        Error::Deadlock(_) => (Code::FailedPrecondition, ""),
        Error::LockHeld | Error::ReshardedByAnother => (Code::Aborted, ""),
        Error::SessionExpired | Error::ElectionNoLeader | Error::ElectionNotLeader => (Code::Unknown, ""),
        Error::DuplicateWatchId | Error::EmptyWatch => (Code::InvalidArgument, "mvcc: "),
    }
}

/// The gRPC code of an error.
#[must_use]
pub fn code(error: &Error) -> Code {
    code_and_prefix(error).0
}

/// The text of an error, with its prefix.
#[must_use]
pub fn text(error: &Error) -> String {
    format!("{}{error}", code_and_prefix(error).1)
}

/// An error as gRPC sends it.
#[must_use]
pub fn status(error: &Error) -> Status {
    let mut metadata = MetadataMap::new();
    if let Some(advice) = error.advice() {
        metadata.insert(ADVICE, advice.parse().expect("advice is written in ASCII"));
    }
    if matches!(error, Error::NoLeader | Error::KeyspaceLeaderless(_) | Error::Removed) {
        metadata.insert(ASK_ANOTHER, MetadataValue::from_static("true"));
    }
    if let Error::OverRate { wait_ms, .. } = error {
        metadata.insert(RETRY_AFTER_MS, (*wait_ms).into());
    }
    Status::with_metadata(code(error), text(error), metadata)
}

/// An error of the Lock or the Election service. In etcd these are clients of the store, and lose the code of its refusals.
pub(crate) fn queue_status(error: Error) -> Status {
    let status = status(&error);
    if error.is_about_access() {
        Status::with_metadata(Code::Unknown, status.message(), status.metadata().clone())
    } else {
        status
    }
}

/// A result of the frontend, or of a keyspace's loop.
pub trait OrStatus<T> {
    /// The same result, with its error as gRPC sends it.
    fn or_status(self) -> Result<T, Status>;
}

impl<T, E: Into<Error>> OrStatus<T> for Result<T, E> {
    fn or_status(self) -> Result<T, Status> {
        self.map_err(|error| status(&error.into()))
    }
}

macro_rules! table {
    ($($(#[$doc:meta])* $name:ident: $code:ident, $text:literal;)*) => {
        /// Errors that exist only in etcd's API.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum EtcdError { $($(#[$doc])* $name,)* }

        impl From<EtcdError> for Status {
            fn from(error: EtcdError) -> Self {
                match error { $(EtcdError::$name => Self::new(Code::$code, $text),)* }
            }
        }
    };
}

table! {
    /// A sort order or target is unknown.
    InvalidSort: InvalidArgument, "etcdserver: invalid sort option";
    /// A comparison of a transaction has an unknown result or target. The text is not etcd's: etcd accepts such a
    /// comparison, and treats it as true.
    InvalidCompare: InvalidArgument,
        "quorate: a comparison has a `result` from 0 to 3 (=, >, <, !=) and a `target` from 0 to 4 (version, create, mod, value, lease)";
    /// The requested term is longer than the longest allowed one.
    LeaseTtlTooLarge: OutOfRange, "etcdserver: too large lease TTL";
    /// No such member.
    MemberNotFound: NotFound, "etcdserver: member not found";
    /// Another member has this address.
    PeerUrlExists: FailedPrecondition, "etcdserver: Peer URLs already exists";
    /// The node to promote takes part in writes already.
    MemberNotLearner: FailedPrecondition, "etcdserver: can only promote a learner member";
    /// The node to promote has yet to catch up.
    LearnerNotReady: FailedPrecondition, "etcdserver: can only promote a learner member which is in sync with leader";
    /// A request to grant a permission has none, or one of an unknown type.
    PermissionNotGiven: InvalidArgument, "etcdserver: permission not given";
    /// The chosen member cannot become the leader.
    BadTransferee: FailedPrecondition, "etcdserver: bad leader transferee";
    /// The cluster cannot go back to this version.
    BadDowngradeTarget: InvalidArgument, "etcdserver: invalid downgrade target version";
    /// There is no downgrade to cancel.
    NoDowngrade: FailedPrecondition, "etcdserver: no inflight downgrade job";
    /// A proclamation or resignation does not name a leader.
    MissingLeader: Unknown, "\"leader\" field must be provided";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_have_the_codes_and_texts_that_clients_match() {
        for (error, code, text) in [
            (Error::Compacted, Code::OutOfRange, "etcdserver: mvcc: required revision has been compacted"),
            (Error::NoSpace, Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded"),
            (Error::LeaseNotFound, Code::NotFound, "etcdserver: requested lease not found"),
            (Error::NoLeader, Code::Unavailable, "etcdserver: no leader"),
            (Error::TimedOut.of_read(), Code::Unavailable, "etcdserver: request timed out"),
            (Error::SessionExpired, Code::Unknown, "mutex: session is expired"),
            (Error::DuplicateWatchId, Code::InvalidArgument, "mvcc: duplicate watch ID provided on the WatchStream"),
        ] {
            let status = status(&error);
            assert_eq!((status.code(), status.message()), (code, text));
        }
    }
}
