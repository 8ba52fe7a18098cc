//! Where a branch was prepared, and what has become of it there. That a branch is not in `pg_prepared_xacts` says nothing by itself.
//!
//! | the server that answers | what it can tell |
//! |-------------------------|------------------|
//! | has another system identifier or database, is a standby or an old primary, or is on an earlier timeline | nothing |
//! | is on the branch's timeline | `pg_xact_status` |
//! | is on a later timeline, which forked after the branch's work | `pg_xact_status` |
//! | is on a later timeline, which forked before | the branch is lost, and its transaction id may be another transaction's |
//!
//! Of several hosts the one with the latest timeline counts, since an old primary may still run. The fork is in the timeline's history
//! file. Few users may read that, but a server that has not restarted since its promotion also tells where its replay ended, and the
//! cluster remembers that.
//!
//! Rejected: a row for each branch in a table of our own. It would be exact, but needs a table in every database, and vacuuming.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_model::wire_struct;
use tokio::time::timeout;

use crate::connection::Connection;
use crate::database::Database;
use crate::fault::Fault;
use crate::record::PREFIX;
use crate::session::Session;
use crate::{Failure, Reason};

/// How long a host may take to answer, with the wait for its spare connection.
const ANSWER_WITHIN: Duration = Duration::from_secs(6);
/// The columns of a [`Server`]. A standby has the timeline 0. Statistics survive a clean restart, and begin again after a crash.
/// Each branch asks this, and a view or a subquery would take longer to plan than most statements take to run.
const SERVER: &str = "(pg_catalog.pg_control_system()).system_identifier, pg_catalog.current_database(), \
    CASE WHEN pg_catalog.pg_is_in_recovery() THEN '0' \
    ELSE pg_catalog.left(pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_insert_lsn()), 8) END, \
    extract(epoch FROM pg_catalog.pg_stat_get_bgwriter_stat_reset_time())";
const SERVER_COLUMN_COUNT: usize = 4;
const PREPARED: &str = "SELECT gid FROM pg_catalog.pg_prepared_xacts WHERE database = pg_catalog.current_database()";
/// Where the server's timeline forked, if it was promoted since it started. Recovery from a crash sets only the position.
const PROMOTED_AT: &str =
    "CASE WHEN pg_catalog.pg_last_xact_replay_timestamp() IS NOT NULL THEN pg_catalog.pg_last_wal_replay_lsn() END";
const MAY_READ_HISTORY: &str = "pg_catalog.has_function_privilege('pg_catalog.pg_read_file(text)', 'EXECUTE')";
/// The status of the transaction `id`. `pg_xact_status` fails for one that has not begun.
const STATUS: &str = "CASE WHEN id < pg_catalog.pg_snapshot_xmax(pg_catalog.pg_current_snapshot()) OR pg_catalog.age(id::xid) > 0 \
    THEN pg_catalog.pg_xact_status(id) ELSE 'future' END";

type Row = Vec<Option<String>>;

/// A database of one PostgreSQL server, in one of its histories.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Server {
    pub system: String,
    database: String,
    pub timeline: u32,
    /// Changes with each crash.
    life: String,
}

/// What identifies a branch after it has ended.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Origin {
    pub server: Server,
    /// Its host with the port, for people.
    pub host: String,
    pub xid: u64,
    /// A position in the write-ahead log after the branch's statements, and before its `PREPARE TRANSACTION`.
    position: u64,
}

/// What has become of a branch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Fate {
    /// At the host with this index.
    Prepared(usize),
    Committed,
    /// Committed if it was ever prepared. Otherwise a crash or a failover may have given its id to another transaction.
    CommittedIfPrepared,
    RolledBack,
    /// The server that was promoted never had it.
    Lost,
    /// It has ended, and its server cannot tell how, for this reason.
    Untold(&'static str),
    /// All hosts answer, and none is its server.
    Elsewhere,
    /// Nothing can be said now, for this reason.
    Open(String),
}

/// What one host says about some branches.
struct Sight {
    server: Server,
    /// The earlier timelines of the server, each with the position of its end.
    forks: Vec<(u32, u64)>,
    /// Whether `forks` has all of them.
    has_history: bool,
    /// For each branch: whether it is prepared, and the status of its transaction id.
    branches: Vec<(bool, String)>,
}

impl Session<'_> {
    /// Identifies the branch. Call it after its statements.
    pub async fn origin(&mut self) -> Result<Origin, Reason> {
        let sql = format!("SELECT {SERVER}, pg_catalog.pg_current_xact_id(), pg_catalog.pg_current_wal_insert_lsn()");
        let host = self.database.host_name(self.lease.host);
        let rows = self.lease.query(&sql).await.map_err(|fault| self.database.reason(fault))?;
        let origin = rows.first().and_then(|row| {
            let [Some(xid), Some(at)] = row.get(SERVER_COLUMN_COUNT..)? else { return None };
            Some(Origin { server: Server::of(row)?, host, xid: xid.parse().ok()?, position: position(at)? })
        });
        let origin = origin.ok_or_else(|| (Failure::Unavailable, self.database.is_not_understood()))?;
        self.admit(&origin)?;
        Ok(origin)
    }

    /// Fails if the branch is at an old primary, by all that this node knows now.
    pub fn admit(&mut self, origin: &Origin) -> Result<(), Reason> {
        let admitted = self.database.admit(&mut self.lease, &origin.server);
        admitted.map_err(|fault| self.database.reason(fault.at(&origin.host)))
    }
}

impl Database {
    /// Which server a host is, and the names of the branches of all clusters that are prepared there. `None` for a standby.
    pub async fn prepared(&self, host: usize) -> Result<Option<(Server, Vec<String>)>, String> {
        let sql = format!(
            "SELECT {SERVER}, {PROMOTED_AT}, gid FROM (SELECT) one LEFT JOIN ({PREPARED} AND gid LIKE '{PREFIX}%') ours ON true"
        );
        let (server, rows) = self.ask_server(host, &sql).await?;
        self.note_fork(host, &server, &rows[0]);
        let gids = rows.into_iter().flat_map(|row| row.into_iter().skip(1)).flatten().collect();
        Ok((!server.is_standby()).then_some((server, gids)))
    }

    /// What has become of these branches, which are given by name and origin.
    pub async fn fates(&self, branches: &[(&str, &Origin)]) -> Vec<Fate> {
        let mut sights = join_all((0..self.host_count()).map(|host| self.sight(host, branches))).await;
        for (host, sight) in sights.iter_mut().enumerate() {
            if let Some(why) = sight.as_ref().ok().and_then(|sight| self.timelines.check(&sight.server).err()) {
                *sight = Err(format!("database {}: {}: {why}", self.name, self.host_name(host)));
            }
        }
        branches.iter().enumerate().map(|(index, (_, origin))| origin.fate(&sights, index)).collect()
    }

    async fn sight(&self, host: usize, branches: &[(&str, &Origin)]) -> Result<Sight, String> {
        let numbered = branches.iter().enumerate();
        let values: Vec<_> =
            numbered.map(|(index, (gid, origin))| format!("({index}, '{gid}', '{}'::xid8)", origin.xid)).collect();
        // One statement, since a pooler may send the next one to another server.
        let sql = format!(
            "SELECT {SERVER}, {PROMOTED_AT}, {MAY_READ_HISTORY}, gid IN ({PREPARED}), {STATUS} \
             FROM (VALUES {}) asked (place, gid, id) ORDER BY place",
            values.join(", ")
        );
        let (server, rows) = self.ask_server(host, &sql).await?;
        if rows.len() != branches.len() {
            return Err(self.is_not_understood());
        }
        let text = |row: &Row, column: usize| row.get(column).cloned().flatten().unwrap_or_default();
        let is_later =
            branches.iter().any(|(_, origin)| origin.server.is_of(&server) && origin.server.timeline < server.timeline);
        let has_history = is_later && text(&rows[0], 1) == "t";
        let forks = if has_history {
            self.history(host, &server).await?
        } else {
            let told = self.note_fork(host, &server, &rows[0]);
            let fork = told.or_else(|| self.timelines.fork(&server, &self.host_name(host)));
            fork.map(|end| (server.timeline.saturating_sub(1), end)).into_iter().collect()
        };
        let branches = rows.iter().map(|row| (text(row, 2) == "t", text(row, 3))).collect();
        Ok(Sight { server, forks, has_history, branches })
    }

    /// Remembers and returns [`PROMOTED_AT`], which is the first column of `row`.
    fn note_fork(&self, host: usize, server: &Server, row: &Row) -> Option<u64> {
        let fork = position(row.first()?.as_deref()?);
        self.timelines.note(server, self.host_name(host), fork);
        fork
    }

    async fn history(&self, host: usize, server: &Server) -> Result<Vec<(u32, u64)>, String> {
        let sql = format!("SELECT {SERVER}, pg_catalog.pg_read_file('pg_wal/{:08X}.history')", server.timeline);
        let (answered_by, rows) = self.ask_server(host, &sql).await?;
        let file = rows.into_iter().flatten().flatten().next().filter(|_| answered_by == *server);
        let fork = |line: &str| {
            let mut words = line.split_whitespace();
            Some((words.next()?.parse().ok()?, position(words.next()?)?))
        };
        Ok(file.ok_or_else(|| self.is_not_understood())?.lines().filter_map(fork).collect())
    }

    /// Runs a query whose first columns are [`SERVER`], and returns the rows without them.
    async fn ask_server(&self, host: usize, sql: &str) -> Result<(Server, Vec<Row>), String> {
        let answer = timeout(ANSWER_WITHIN, self.ask(host, sql)).await;
        let server = answer.iter().flatten().find_map(|rows| Server::of(rows.first()?));
        if let Some(server) = &server {
            self.timelines.note(server, self.host_name(host), None);
        }
        self.was_asked[host].store(true, Ordering::Relaxed);
        let silent = |_| format!("database {}: {} does not answer", self.name, self.host_name(host));
        let rows = answer.map_err(silent)?.map_err(|(_, cause)| cause)?;
        let server = server.ok_or_else(|| self.is_not_understood())?;
        Ok((server, rows.into_iter().map(|row| row.into_iter().skip(SERVER_COLUMN_COUNT).collect()).collect()))
    }

    fn is_not_understood(&self) -> String {
        format!("database {} does not say which server it is", self.name)
    }
}

impl Server {
    /// Asks a connection that is outside of a transaction.
    pub async fn behind(connection: &mut Connection) -> Result<Self, Fault> {
        let rows = connection.query(&format!("SELECT {SERVER}")).await?;
        let server = rows.first().and_then(Self::of);
        server.ok_or_else(|| Fault::new(Failure::Unavailable, "it does not say which server it is"))
    }

    fn of(row: &Row) -> Option<Self> {
        let [Some(system), Some(database), Some(timeline), life, ..] = row.as_slice() else { return None };
        Some(Self {
            system: system.clone(),
            database: database.clone(),
            timeline: u32::from_str_radix(timeline, 16).ok()?,
            life: life.clone().unwrap_or_default(),
        })
    }

    /// Whether both are the same database, on whichever timelines.
    fn is_of(&self, other: &Self) -> bool {
        self.system == other.system && self.database == other.database
    }

    pub fn is_standby(&self) -> bool {
        self.timeline == 0
    }
}

impl Origin {
    /// The fate of the branch with this index, by what each host says.
    fn fate(&self, sights: &[Result<Sight, String>], index: usize) -> Fate {
        let answers = sights.iter().enumerate().filter_map(|(host, sight)| Some((host, sight.as_ref().ok()?)));
        let latest = answers
            .filter(|(_, sight)| sight.server.is_of(&self.server))
            .max_by_key(|(_, sight)| sight.server.timeline);
        let silences: Vec<&str> = sights.iter().filter_map(|sight| sight.as_ref().err()).map(String::as_str).collect();
        let open =
            |why: &str| Fate::Open(format!("it was prepared at {}, and its end is not confirmed: {why}", self.host));
        let (host, sight) = match latest {
            Some((host, sight)) if sight.server.timeline >= self.server.timeline => (host, sight),
            _ if !silences.is_empty() => return open(&silences.join("; ")),
            Some(_) => return open("only a standby or an earlier primary of its server answers"),
            None => return Fate::Elsewhere,
        };
        let fork = sight.forks.iter().find(|(timeline, _)| *timeline == self.server.timeline);
        // Whether the transaction id is the branch's own at this server.
        let is_own = match fork {
            _ if sight.server.timeline == self.server.timeline => Some(true),
            Some((_, end)) => Some(*end >= self.position),
            None => sight.has_history.then_some(false),
        };
        let (is_prepared, status) = &sight.branches[index];
        match (status.as_str(), is_own) {
            _ if *is_prepared => Fate::Prepared(host),
            ("future", _) | (_, Some(false)) => Fate::Lost,
            ("aborted", _) => Fate::RolledBack,
            ("in progress", _) => open("its transaction is still in progress"),
            ("committed", Some(true)) if sight.server == self.server => Fate::Committed,
            ("committed", Some(true)) => Fate::CommittedIfPrepared,
            ("committed", None) => {
                Fate::Untold("a standby was promoted, and the user may not read where its timeline forked")
            }
            _ => Fate::Untold("its server no longer remembers its transaction"),
        }
    }
}

/// Reads a position in the write-ahead log, like `16/B374D848`.
fn position(text: &str) -> Option<u64> {
    let (high, low) = text.split_once('/')?;
    let high = u64::from_str_radix(high, 16).ok()?;
    let low = u64::from_str_radix(low, 16).ok()?;
    Some((high << 32) | low)
}

wire_struct!(Server { system, database, timeline, life });
wire_struct!(Origin { server, host, xid, position });

#[cfg(test)]
mod tests {
    use super::*;

    fn server(system: &str, timeline: u32) -> Server {
        Server { system: system.to_owned(), timeline, ..Server::default() }
    }

    /// A host that says that the branch's id has committed.
    fn committed(system: &str, timeline: u32, forks: &[(u32, u64)]) -> Sight {
        let branches = vec![(false, "committed".to_owned())];
        Sight { server: server(system, timeline), forks: forks.to_vec(), has_history: !forks.is_empty(), branches }
    }

    #[test]
    fn only_a_history_that_has_the_branch_can_say_that_it_has_committed() {
        let origin = Origin { server: server("ours", 2), host: String::new(), xid: 7, position: 100 };
        let fate = |sights: Vec<Sight>| origin.fate(&sights.into_iter().map(Ok).collect::<Vec<_>>(), 0);
        assert_eq!(fate(vec![committed("other", 9, &[]), committed("ours", 2, &[])]), Fate::Committed);
        assert_eq!(fate(vec![committed("ours", 4, &[(2, 100), (3, 200)])]), Fate::CommittedIfPrepared);
        assert_eq!(fate(vec![committed("ours", 2, &[]), committed("ours", 3, &[(2, 99)])]), Fate::Lost);
        assert_eq!(fate(vec![committed("ours", 3, &[(1, 500)])]), Fate::Lost);
        assert_eq!(fate(vec![committed("other", 2, &[])]), Fate::Elsewhere);
        assert!(matches!(fate(vec![committed("ours", 3, &[])]), Fate::Untold(_)));
        assert!(matches!(fate(vec![committed("ours", 0, &[]), committed("ours", 1, &[])]), Fate::Open(_)));
        assert!(matches!(origin.fate(&[Ok(committed("other", 2, &[])), Err(String::new())], 0), Fate::Open(_)));
    }
}
