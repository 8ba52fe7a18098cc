//! A branch that has begun, and the statements that end it.

use quorate_frontend::two_phase_commit::Outcome;

use crate::Reason;
use crate::database::Database;
use crate::pool::Lease;

pub(crate) struct Session<'d> {
    pub database: &'d Database,
    pub lease: Lease<'d>,
    may_be_prepared: bool,
}

impl<'d> Session<'d> {
    pub fn new(database: &'d Database, lease: Lease<'d>) -> Self {
        Self { database, lease, may_be_prepared: false }
    }

    /// Votes. All statements must have succeeded.
    pub async fn prepare(&mut self, gid: &str) -> Result<(), Reason> {
        assert!(!self.may_be_prepared, "a branch votes once");
        self.may_be_prepared = true;
        // Only the role that prepares a branch may end it. Deferred checks still run with the role that the statements chose.
        let statements = ["SET CONSTRAINTS ALL IMMEDIATE", "RESET ROLE", &format!("PREPARE TRANSACTION '{gid}'")];
        self.lease.end_transaction(&statements).await.map_err(|fault| self.database.reason(fault))
    }

    /// Ends the branch. Returns whether its own statement has done so: a branch that does not exist may have ended either way.
    pub async fn finish(&mut self, gid: &str, outcome: Outcome) -> bool {
        if !self.lease.is_usable() {
            return !self.may_be_prepared;
        }
        let ending = self.may_be_prepared.then(|| ending(gid, outcome));
        self.lease.reset(ending.as_deref()).await.is_ok()
    }
}

impl Database {
    /// Ends a branch that is prepared at a host, whoever began it. After an error, nothing is known about the branch.
    pub async fn finish(&self, host: usize, gid: &str, outcome: Outcome) -> Result<(), Reason> {
        self.ask(host, &ending(gid, outcome)).await.map(drop)
    }
}

fn ending(gid: &str, outcome: Outcome) -> String {
    format!("{} PREPARED '{gid}'", if outcome == Outcome::Commit { "COMMIT" } else { "ROLLBACK" })
}
