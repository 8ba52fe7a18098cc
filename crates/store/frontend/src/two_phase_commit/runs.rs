//! The name of a run says under which identity of the decisions it began. A run without a decision is aborted only under that identity:
//! after a restore, or in another cluster, its decision may exist elsewhere, or be lost.
//!
//! | name | a run |
//! |------|-------|
//! | `RANDOM-MARK` | of any kind. `MARK` is the start of the identity |
//! | `TRANSACTIONRANDOM.MARK` | that writes a roster before it prepares a branch in a database |
//! | `RANDOM` | of a release without marks |

use bytes::Bytes;
use quorate_kv::Revision;
use quorate_node::recovery::decisions::AFTER_LOSS;

use super::decisions::Kind;
use crate::auth::random;
use crate::error::Error;

const MARK_LEN: usize = 8;
/// How many bytes of its transaction's hash the name of a run with a roster shows.
const TRANSACTION_BYTES: usize = 6;

/// One try of a transaction.
#[derive(Clone, Debug)]
pub struct Run {
    /// Its name, which has 37 letters, digits and signs.
    pub name: String,
    /// The key of its decision, by which keyspaces know the run.
    pub id: Bytes,
    /// A revision from before anybody else knew of the run.
    pub(super) since: Revision,
}

impl Run {
    pub(super) fn new(kind: Kind, identity: &str, since: Revision) -> Result<Self, Error> {
        let name = format!("{}{:.12}-{identity:.MARK_LEN$}", random_name()?, random_name()?);
        Ok(Self { id: kind.key(name.as_bytes()), name, since })
    }

    /// The same run, under a name that promises a roster, and begins with [`Run::prefix_of`] its transaction.
    #[must_use]
    pub fn with_roster(self, transaction_hash: &[u8]) -> Self {
        let prefix = Self::prefix_of(transaction_hash);
        let name = format!("{prefix}{}", &self.name[prefix.len()..]).replace('-', ".");
        Self { id: Kind::Databases.key(name.as_bytes()), name, ..self }
    }

    /// What the names of a transaction's runs begin with, if they have rosters. Other transactions may have the same prefix.
    #[must_use]
    pub fn prefix_of(transaction_hash: &[u8]) -> String {
        transaction_hash.iter().take(TRANSACTION_BYTES).map(|byte| format!("{byte:02x}")).collect()
    }

    /// Whether the run with this name writes a roster.
    #[must_use]
    pub fn has_roster(name: &str) -> bool {
        name.contains('.')
    }

    /// The name in the id of a run, or in any other key of a [`Kind`].
    #[must_use]
    pub fn name_in(key: &[u8]) -> String {
        String::from_utf8_lossy(key.get(2..).unwrap_or_default()).into_owned()
    }

    /// Whether the run with this name began under `identity`.
    #[must_use]
    pub fn is_under(name: &str, identity: &str) -> bool {
        match name.rsplit_once(['-', '.']) {
            Some((_, mark)) => identity.get(..MARK_LEN) == Some(mark),
            None => !identity.starts_with(AFTER_LOSS),
        }
    }
}

/// 16 random hexadecimal digits.
pub(super) fn random_name() -> Result<String, Error> {
    Ok(format!("{:016x}", u64::from_le_bytes(random()?)))
}
