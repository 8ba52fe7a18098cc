//! One database: its hosts, and the connections to them.
//!
//! A branch keeps its connection from `BEGIN` to its end, and each host has a spare connection besides. So ending a branch never waits for
//! a pool that is full of transactions that wait for this branch's locks. Every `BEGIN` asks whether the host still takes writes.

use std::sync::Arc;

use crate::connection::{Connection, Rows};
use crate::fault::Fault;
use crate::pool::{Lease, Pool};
use crate::request::Isolation;
use crate::settings::{Settings, Target};
use crate::{Failure, Reason};

/// How many branches a node has open in one database. Further ones wait.
const BRANCHES_MAX: usize = 12;
/// What a branch sets, unless `options` in the connection string does. The third limit releases the locks of a coordinator that has
/// vanished. The rest makes the text of values exact, and the same on every server.
const BRANCH_SETTINGS: [(&str, &str); 6] = [
    ("lock_timeout", "5s"),
    ("statement_timeout", "20s"),
    ("idle_in_transaction_session_timeout", "25s"),
    ("datestyle", "ISO"),
    ("extra_float_digits", "3"),
    ("bytea_output", "hex"),
];

pub(crate) struct Database {
    pub name: String,
    settings: Arc<Settings>,
    branches: Pool,
    /// One for each host.
    spares: Vec<Pool>,
}

impl Database {
    pub fn new(name: &str, text: &str) -> Result<Self, String> {
        let settings = Settings::parse(text, &|variable| std::env::var(variable).ok());
        let settings = settings.map_err(|why| format!("the connection string of database {name} is wrong: {why}"))?;
        Ok(Self {
            name: name.to_owned(),
            branches: Pool::new(BRANCHES_MAX),
            spares: settings.hosts.iter().map(|_| Pool::new(1)).collect(),
            settings: Arc::new(settings),
        })
    }

    pub fn host_count(&self) -> usize {
        self.settings.hosts.len()
    }

    /// A host with its port, for people.
    pub fn host_name(&self, host: usize) -> String {
        self.settings.hosts[host].to_string()
    }

    /// Begins a branch at a host that takes writes.
    pub async fn begin(&self, isolation: Option<Isolation>) -> Result<Lease<'_>, Reason> {
        let place = self.branches.place().await;
        if let Some(mut pooled) = place.reuse() {
            if self.begin_on(&mut pooled, isolation).await.is_ok() {
                return Ok(place.lease(pooled));
            }
            self.branches.clear(); // the server has been restarted, or has become read-only
        }
        let connection = self.begin_anew(isolation).await.map_err(|fault| self.reason(fault))?;
        Ok(place.lease(connection))
    }

    /// The spare connection to one host, even if that host takes no writes.
    pub async fn spare(&self, host: usize) -> Result<Lease<'_>, Reason> {
        let place = self.spares[host].place().await;
        if let Some(pooled) = place.reuse() {
            return Ok(place.lease(pooled));
        }
        match Connection::open(&self.settings, host).await {
            Ok(connection) => Ok(place.lease(connection)),
            Err(fault) => Err(self.reason(fault.at(&self.host_name(host)))),
        }
    }

    /// Runs a query on the spare connection to one host.
    pub async fn ask(&self, host: usize, sql: &str) -> Result<Rows, Reason> {
        let mut spare = self.spare(host).await?;
        spare.query(sql).await.map_err(|fault| self.reason(fault.at(&self.host_name(host))))
    }

    pub fn reason(&self, fault: Fault) -> Reason {
        (fault.failure, format!("database {}: {}", self.name, fault.text))
    }

    /// Tries the hosts in their order. As in libpq, a host that refuses the login ends the search.
    async fn begin_anew(&self, isolation: Option<Isolation>) -> Result<Connection, Fault> {
        let mut causes = Vec::new();
        let mut failure = Failure::Unavailable;
        for host in 0..self.host_count() {
            let mut is_chosen = false;
            let begun = async {
                let mut connection = Connection::open(&self.settings, host).await?;
                is_chosen = self.settings.target == Target::Primary && is_primary(&mut connection).await?;
                self.begin_on(&mut connection, isolation).await?;
                Ok::<_, Fault>(connection)
            };
            let fault = match begun.await {
                Ok(connection) => return Ok(connection),
                Err(fault) => fault.at(&self.host_name(host)),
            };
            causes.push(fault.text);
            if fault.failure == Failure::Invalid {
                failure = Failure::Invalid;
            }
            if failure == Failure::Invalid || is_chosen {
                break;
            }
        }
        Err(Fault::new(failure, causes.join("; ")))
    }

    /// Takes no snapshot, so that a branch may begin with `LOCK`.
    async fn begin_on(&self, connection: &mut Connection, isolation: Option<Isolation>) -> Result<(), Fault> {
        let mut statements =
            vec![isolation.map_or("BEGIN".to_owned(), |it| format!("BEGIN ISOLATION LEVEL {}", it.name()))];
        // Behind a pooler, another program may have left settings in the session.
        statements.extend(["RESET ROLE", "RESET ALL"].map(str::to_owned));
        statements.extend(connection.own_settings());
        let options = self.settings.options.as_deref().unwrap_or_default().to_ascii_lowercase().replace('-', "_");
        for (name, value) in BRANCH_SETTINGS {
            if !options.contains(&format!("{name}=")) {
                statements.push(format!("SET LOCAL {name} = '{value}'"));
            }
        }
        statements.extend(["SHOW transaction_read_only", "SHOW max_prepared_transactions"].map(str::to_owned));
        let shown = connection.column(&statements.join("; ")).await?;
        let fault = match shown.as_slice() {
            [read_only, _] if read_only == "on" => Fault::new(Failure::Unavailable, "it takes no writes"),
            [_, prepared_max] if prepared_max == "0" => {
                let advice = "max_prepared_transactions is 0: raise it in postgresql.conf, and restart PostgreSQL";
                Fault::new(Failure::Invalid, advice)
            }
            _ => return Ok(()),
        };
        // A pooler closes the session of a client that leaves within a transaction.
        connection.query("ROLLBACK").await?;
        Err(fault)
    }
}

async fn is_primary(connection: &mut Connection) -> Result<bool, Fault> {
    Ok(connection.column("SELECT pg_catalog.pg_is_in_recovery()").await? == ["f"])
}
