//! What outlives a coordinator: the names of branches in PostgreSQL, and the outcome of a transaction in its claim.
//!
//! A branch is called `quorate/CLUSTER/RUN/BRANCH/EXECUTION/OPERATION/ATTEMPT`. The names of one server are shared by all its databases, so
//! the name has the number of the branch. `CLUSTER` is the identity of the decisions. The execution and the operation may be shortened.

use bytes::Bytes;
use quorate_frontend::two_phase_commit::Kind;
use quorate_model::{Wire, wire_enum, wire_struct};
use ring::digest::{SHA256, digest};

use crate::{Failure, Outcome, Reason, TransactionId};

/// What the name of every branch begins with.
pub(crate) const PREFIX: &str = "quorate/";
/// How much of the execution and of the operation a name shows. PostgreSQL allows 199 bytes in all.
const PART_BYTES_MAX: usize = 60;

/// The name of a branch, which is safe within quotes.
pub(crate) fn gid(identity: &str, run: &str, branch: usize, id: &TransactionId) -> String {
    format!("{PREFIX}{identity}/{run}/{branch}/{}{}", id.operation_in_a_name(), id.attempt)
}

/// The parts of a branch's name.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Name<'n> {
    pub identity: &'n str,
    pub run: &'n str,
    pub branch: &'n str,
    rest: &'n str,
}

impl<'n> Name<'n> {
    /// Takes the name of a branch of any cluster apart. Such a name is safe within quotes.
    pub fn of(gid: &'n str) -> Option<Self> {
        let mut parts = gid.strip_prefix(PREFIX)?.splitn(4, '/');
        let name = Self { identity: parts.next()?, run: parts.next()?, branch: parts.next()?, rest: parts.next()? };
        gid.bytes().all(|byte| is_plain(byte) || byte == b'/').then_some(name)
    }

    /// The execution and the operation, each with a slash after it.
    pub fn operation(&self) -> &str {
        self.rest.trim_end_matches(|letter| letter != '/')
    }

    /// Whether the branch belongs to any attempt of this transaction's operation.
    pub fn is_of(&self, id: &TransactionId) -> bool {
        self.operation() == id.operation_in_a_name()
    }
}

fn is_plain(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte)
}

impl TransactionId {
    pub(crate) fn hash(&self) -> Bytes {
        Bytes::copy_from_slice(digest(&SHA256, &self.to_bytes()).as_ref())
    }

    pub(crate) fn claim_key(&self) -> Bytes {
        Kind::Claims.key(&self.hash())
    }

    pub(crate) fn execution_arn(&self) -> Option<String> {
        self.execution.rsplit(' ').next().map(str::to_owned)
    }

    pub(crate) fn operation_in_a_name(&self) -> String {
        let end_of = |text: &str| {
            let end = &text.as_bytes()[text.len().saturating_sub(PART_BYTES_MAX)..];
            end.iter().map(|byte| if is_plain(*byte) { char::from(*byte) } else { '_' }).collect::<String>()
        };
        format!("{}/{}/", end_of(&self.execution), end_of(&self.operation))
    }
}

/// The value of a transaction's claim.
#[derive(Clone, Debug)]
pub(crate) struct Recorded {
    pub id: TransactionId,
    /// The name of the run that wrote it.
    pub run: String,
    /// The databases of that run, in the order of their branches' numbers.
    pub databases: Vec<String>,
    /// The task's result as JSON, or why the transaction was aborted.
    pub result: Result<String, Reason>,
}

impl Recorded {
    /// The claim of a transaction that waits for a person's decision about `run`. Its result is no JSON, so a node that knows no such
    /// claims takes the outcome for unknown.
    pub fn held(id: TransactionId, run: String) -> Self {
        Self { id, run, databases: Vec::new(), result: Ok(String::new()) }
    }

    pub fn is_held(&self) -> bool {
        self.result.as_ref().is_ok_and(String::is_empty)
    }

    pub fn outcome(self) -> Outcome {
        match self.result.map(|result| serde_json::from_str(&result)) {
            Ok(Ok(result)) => Outcome::Committed(result),
            Ok(Err(error)) => Outcome::Unknown(error.to_string()),
            Err((failure, cause)) => Outcome::Aborted { failure, cause },
        }
    }
}

wire_struct!(Recorded { id, run, databases, result });
wire_struct!(TransactionId { execution, operation, attempt });

wire_enum! { Failure, "failure of a commit", 1 => Invalid, 2 => Rejected, 3 => Conflict, 4 => Unavailable, }

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_name_fits_and_leads_to_its_run_and_its_operation() {
        let id = TransactionId { execution: "ü'".repeat(100), operation: "/\\".repeat(100), attempt: u32::MAX };
        let (identity, run) = ("a".repeat(16), "b".repeat(37));
        let gid = gid(&identity, &run, 15, &id);
        assert!(gid.len() < 200 && !gid.contains(['\'', '\\']), "{gid}");
        let name = Name::of(&gid).expect("it is plain");
        assert_eq!((name.identity, name.run, name.branch), (identity.as_str(), run.as_str(), "15"));
        assert!(name.is_of(&TransactionId { attempt: 1, ..id.clone() }));
        assert!(!name.is_of(&TransactionId { operation: "other".to_owned(), ..id }));
        assert_eq!(Name::of("quorate/a/b/0/'; DROP"), None);
    }
}
