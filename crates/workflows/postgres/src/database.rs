//! One database: its hosts, and the connections to them.
//!
//! A branch keeps its connection from `BEGIN` to its end, and each host has a spare connection besides. So ending a branch never waits for
//! a pool that is full of transactions that wait for this branch's locks. Every `BEGIN` asks whether the host still takes writes.
//! An old primary gets no branch.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::join_all;

use crate::connection::{Connection, Rows};
use crate::fault::Fault;
use crate::origin::Server;
use crate::pool::{Lease, Pool};
use crate::request::Isolation;
use crate::settings::{Settings, WantedHost};
use crate::timeline::Timelines;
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
    /// For each host: whether this node has asked it which server it is, with or without an answer.
    pub was_asked: Vec<AtomicBool>,
    pub timelines: Timelines,
}

impl Database {
    pub fn new(name: &str, text: &str) -> Result<Self, String> {
        let settings = Settings::parse(text, &|variable| std::env::var(variable).ok());
        let settings = settings.map_err(|why| format!("the connection string of database {name} is wrong: {why}"))?;
        Ok(Self {
            name: name.to_owned(),
            branches: Pool::new(BRANCHES_MAX),
            spares: settings.hosts.iter().map(|_| Pool::new(1)).collect(),
            was_asked: settings.hosts.iter().map(|_| AtomicBool::new(false)).collect(),
            timelines: Timelines::new(name, &settings.timeline_reset),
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

    /// Begins a branch at a host that takes writes. `learn_timelines` runs only if a host has to be chosen.
    pub async fn begin(
        &self,
        isolation: Option<Isolation>,
        learn_timelines: impl Future<Output = Result<(), Reason>>,
    ) -> Result<Lease<'_>, Reason> {
        let place = self.branches.place().await;
        if let Some(mut pooled) = place.reuse() {
            let is_current = pooled.server.as_ref().is_some_and(|server| self.timelines.check(server).is_ok());
            if is_current && self.begin_on(&mut pooled, isolation).await.is_ok() {
                return Ok(place.lease(pooled));
            }
            self.branches.clear(); // the server has been restarted or replaced, or has become read-only
        }
        learn_timelines.await?;
        self.ask_new_hosts().await;
        let connection = self.begin_anew(isolation).await.map_err(|fault| self.reason(fault))?;
        Ok(place.lease(connection))
    }

    /// Takes note of the server that has answered on the connection of a branch. Fails for an old primary.
    pub fn admit(&self, connection: &mut Connection, server: &Server) -> Result<(), Fault> {
        connection.server = Some(server.clone());
        self.timelines.note(server, self.host_name(connection.host), None);
        self.timelines.check(server).map_err(|why| Fault::new(Failure::Unavailable, why))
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

    /// A node that has just started hears every host once, since a later one may have been promoted while no node ran.
    async fn ask_new_hosts(&self) {
        let is_new = |host: &usize| self.host_count() > 1 && !self.was_asked[*host].load(Ordering::Relaxed);
        let asked: Vec<_> = (0..self.host_count()).filter(is_new).map(|host| self.prepared(host)).collect();
        join_all(asked).await;
    }

    /// Tries the hosts in their order. As in libpq, a host that refuses the login ends the search.
    async fn begin_anew(&self, isolation: Option<Isolation>) -> Result<Connection, Fault> {
        let mut causes = Vec::new();
        let mut failure = Failure::Unavailable;
        for host in 0..self.host_count() {
            let mut is_chosen = false;
            let begun = async {
                let mut connection = Connection::open(&self.settings, host).await?;
                let server = Server::behind(&mut connection).await?;
                self.admit(&mut connection, &server)?;
                is_chosen = self.settings.target == WantedHost::Primary && !server.is_standby();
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
