//! A branch that has begun, and the statements that end it.

use quorate_frontend::two_phase_commit::Outcome;

use crate::Reason;
use crate::connection::Rows;
use crate::database::Database;
use crate::pool::Lease;
use crate::record::PREFIX;

const UNDEFINED_OBJECT: &str = "42704";

pub(crate) struct Session<'d> {
    database: &'d Database,
    pub lease: Lease<'d>,
    may_be_prepared: bool,
}

impl<'d> Session<'d> {
    pub fn new(database: &'d Database, lease: Lease<'d>) -> Self {
        Self { database, lease, may_be_prepared: false }
    }

    /// Runs a query of our own within the branch.
    pub async fn ask(&mut self, sql: &str) -> Result<Rows, Reason> {
        self.lease.query(sql).await.map_err(|fault| self.database.reason(fault))
    }

    /// Votes. All statements must have succeeded.
    pub async fn prepare(&mut self, gid: &str) -> Result<(), Reason> {
        self.may_be_prepared = true;
        // Only the role that prepares a branch may end it. Deferred checks still run with the role that the statements chose.
        let statements = ["SET CONSTRAINTS ALL IMMEDIATE", "RESET ROLE", &format!("PREPARE TRANSACTION '{gid}'")];
        self.lease.end_transaction(&statements).await.map_err(|fault| self.database.reason(fault))
    }

    /// Ends the branch. Returns whether that is confirmed.
    pub async fn finish(&mut self, gid: &str, outcome: Outcome) -> bool {
        if self.may_be_prepared && !self.lease.is_usable() {
            return self.database.finish(gid, outcome).await.is_ok();
        }
        let mut is_finished = true;
        if self.may_be_prepared {
            let finished = self.lease.outside_transaction(&ending(gid, outcome)).await;
            is_finished = finished.err().is_none_or(|fault| fault.code.as_deref() == Some(UNDEFINED_OBJECT));
        }
        let _ = self.lease.reset().await; // or else the connection is closed, which resets the session, too
        is_finished
    }
}

impl Database {
    /// The names of the prepared branches of all clusters.
    pub async fn prepared(&self) -> Result<Vec<String>, Reason> {
        let sql =
            format!("SELECT gid FROM pg_prepared_xacts WHERE database = current_database() AND gid LIKE '{PREFIX}%'");
        let rows = self.ask(self.writable_host().await?, &sql).await?;
        Ok(rows.into_iter().flatten().flatten().collect())
    }

    /// Ends a branch if it is prepared, whoever began it.
    pub async fn finish(&self, gid: &str, outcome: Outcome) -> Result<(), Reason> {
        let mut spare = self.spare(self.writable_host().await?).await?;
        match spare.query(&ending(gid, outcome)).await {
            Err(fault) if fault.code.as_deref() != Some(UNDEFINED_OBJECT) => Err(self.reason(fault)),
            _ => Ok(()),
        }
    }

    /// The first host that takes writes, or else the last.
    async fn writable_host(&self) -> Result<usize, Reason> {
        let last = self.host_count() - 1;
        for host in 0..last {
            if self.ask(host, "SHOW transaction_read_only").await == Ok(vec![vec![Some("off".to_owned())]]) {
                return Ok(host);
            }
        }
        Ok(last)
    }
}

fn ending(gid: &str, outcome: Outcome) -> String {
    format!("{} PREPARED '{gid}'", if outcome == Outcome::Commit { "COMMIT" } else { "ROLLBACK" })
}
