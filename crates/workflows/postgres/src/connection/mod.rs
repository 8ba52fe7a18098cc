//! One connection to PostgreSQL, or to a pooler in front of it. Values travel as text in both directions.
//!
//! **Holding.** A pooler in transaction mode gives the server's session to another client as soon as no transaction is open. After
//! `PREPARE TRANSACTION` that client may wait for our locks, while our `COMMIT PREPARED` waits for a session. So a connection *holds* its
//! session: the request that ends a transaction also begins an empty one, which has neither locks nor a snapshot.
//!
//! Every call may be dropped. The connection is then no longer usable, and a user's statement that still runs is cancelled.
//!
//! Rejected: the client of `tokio-postgres`, whose codec and SCRAM are used here. It reads rows only in each type's binary form, leaves
//! named statements in a pooler's sessions, and cannot send `ROLLBACK` and `COMMIT PREPARED` as one request.
//! Source: PostgreSQL's manual, "Frontend/Backend Protocol".

mod login;
mod socket;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use fallible_iterator::FallibleIterator as _;
use postgres_protocol::message::backend::{DataRowBody, Message};
use postgres_protocol::message::frontend::{self, BindError};
use postgres_protocol::{IsNull, Oid};
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout};

use crate::Failure;
use crate::fault::Fault;
use crate::origin::Server;
use crate::settings::Settings;
use login::{CancelKey, log_in};
use socket::{Address, Socket};

/// How long a statement of our own may take.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// The same, if it may first have to wait in a pooler's queue.
const QUEUED_ANSWER_WITHIN: Duration = Duration::from_secs(20);
/// The same for the first one, if there are further hosts to try. A pooler whose server is down accepts a login, and then says nothing.
const FIRST_ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// Replaces the open transaction, which may have failed, by an empty one. Its limit frees the session of a node that has vanished.
const HOLD: [&str; 3] = ["ROLLBACK", "BEGIN", "SET LOCAL idle_in_transaction_session_timeout = '25s'"];

/// Rows of values as text. `None` is NULL.
pub(crate) type Rows = Vec<Vec<Option<String>>>;

/// What the server has said to a request.
#[derive(Default, Debug)]
pub(crate) struct Answer {
    pub parameter_types: Vec<Oid>,
    /// The name and the type of each column, if the statement returns rows.
    pub columns: Option<Vec<(String, Oid)>>,
    pub rows: Rows,
    /// How many rows the statement changed or returned.
    pub count: u64,
}

pub(crate) struct Connection {
    /// The index of its host in the connection string.
    pub host: usize,
    pub opened: Instant,
    /// Whether the other end is a pooler.
    pub has_pooler: bool,
    /// The server that has last answered on it, if it is used for branches.
    pub server: Option<Server>,
    settings: Arc<Settings>,
    address: Address,
    key: CancelKey,
    /// `None` only while it is dropped.
    socket: Option<Socket>,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Idle,
    InTransaction,
    /// A request of our own is under way, or its end is unknown. It is never cancelled: a commit would stop waiting for its standby.
    Asking,
    /// The same for a user's statement.
    Executing,
}

impl Connection {
    /// Connects to the first address of a host that answers.
    pub async fn open(settings: &Arc<Settings>, index: usize) -> Result<Self, Fault> {
        let host = &settings.hosts[index];
        let addresses = timeout(settings.connect_timeout, Address::all_of(host)).await.map_err(|_| silent())??;
        let mut fault = Fault::new(Failure::Unavailable, "its name has no address");
        for address in addresses {
            match timeout(settings.connect_timeout, log_in(settings, host, &address)).await {
                Ok(Ok((socket, key))) => return Self::new(settings, index, address, socket, key).await,
                Ok(Err(refusal)) if refusal.failure == Failure::Invalid => return Err(refusal),
                Ok(Err(other)) => fault = other,
                Err(_) => fault = silent(),
            }
        }
        Err(fault)
    }

    async fn new(
        settings: &Arc<Settings>,
        host: usize,
        address: Address,
        socket: Socket,
        key: CancelKey,
    ) -> Result<Self, Fault> {
        let mut connection = Self {
            host,
            opened: Instant::now(),
            has_pooler: true, // until the first answer, which may have to wait in its queue
            server: None,
            settings: Arc::clone(settings),
            address,
            key,
            socket: Some(socket),
            state: State::Idle,
        };
        // A pooler makes up the process of its cancel key.
        let limit = if host + 1 < settings.hosts.len() { FIRST_ANSWER_WITHIN } else { QUEUED_ANSWER_WITHIN };
        let process = timeout(limit, connection.column("SELECT pg_catalog.pg_backend_pid()")).await;
        let process = process.map_err(|_| silent())??;
        connection.has_pooler = process != [key.process_id.to_string()];
        Ok(connection)
    }

    /// Whether every request so far has had its whole answer.
    pub fn is_usable(&self) -> bool {
        matches!(self.state, State::Idle | State::InTransaction)
    }

    /// Whether it is outside of a transaction, and not known to be closed.
    pub fn is_idle(&mut self) -> bool {
        self.state == State::Idle && self.socket().is_quiet()
    }

    /// Runs statements of our own, which semicolons separate, and returns the rows of all.
    pub async fn query(&mut self, sql: &str) -> Result<Rows, Fault> {
        let mut request = BytesMut::new();
        frontend::query(sql, &mut request)?;
        Ok(self.ask(&request, 1).await?.rows)
    }

    /// The first column of [`Connection::query`], without NULLs.
    pub async fn column(&mut self, sql: &str) -> Result<Vec<String>, Fault> {
        let rows = self.query(sql).await?;
        Ok(rows.into_iter().filter_map(|row| row.into_iter().next().flatten()).collect())
    }

    /// Runs statements of which the last one ends the transaction, and holds the session, also if one of them fails.
    pub async fn end_transaction(&mut self, statements: &[&str]) -> Result<(), Fault> {
        let mut request = batch(statements.iter().copied().chain(["BEGIN"]))?;
        // After an error the server skips the rest of a batch. A pooler keeps the session for a further batch that has arrived already.
        request.extend_from_slice(&batch(HOLD)?);
        self.ask(&request, 2).await.map(drop)
    }

    /// Rolls back, runs `ending`, which no transaction may contain, and then leaves nothing in the session: no advisory lock, setting, role,
    /// cursor or value of a sequence. Returns the result of `ending`. If the rest fails, the connection is unusable.
    pub async fn reset(&mut self, ending: Option<&str>) -> Result<(), Fault> {
        let own = self.own_settings();
        let mut reset = batch(["ROLLBACK", "DISCARD ALL"].into_iter().chain(own.iter().map(String::as_str)))?;
        let mut ended = Ok(());
        if let Some(sql) = ending {
            let mut both = batch(["ROLLBACK", sql, "BEGIN"])?;
            both.extend_from_slice(&reset.split());
            ended = self.ask(&both, 1).await.map(drop);
        }
        // If the reset was sent above, this only reads its answer. Until then the connection looks usable, so no `await` may come between.
        if self.ask(&reset, 1).await.is_err() && self.is_usable() {
            self.state = State::Asking; // so that no pool takes it
        }
        ended
    }

    /// The statements that restore what the login has set. A pooler passes that on with `SET`, so `RESET ALL` loses it.
    pub fn own_settings(&self) -> [String; 2] {
        let name = postgres_protocol::escape::escape_literal(&self.settings.application_name);
        ["SET client_encoding = 'UTF8'".to_owned(), format!("SET application_name = {name}")]
    }

    /// The types that a user's statement needs for its parameters.
    pub async fn parameter_types(&mut self, sql: &str) -> Result<Vec<Oid>, Fault> {
        let mut request = BytesMut::new();
        frontend::parse("", sql, [], &mut request)?;
        frontend::describe(b'S', "", &mut request)?;
        frontend::sync(&mut request);
        Ok(self.exchange(State::Executing, &request, 1).await?.parameter_types)
    }

    /// Runs a user's statement, for as long as it takes. The server reads each parameter as the type that the statement needs there.
    pub async fn execute(&mut self, sql: &str, parameters: &[Option<String>]) -> Result<Answer, Fault> {
        let mut request = BytesMut::new();
        statement(sql, parameters, &mut request)?;
        frontend::sync(&mut request);
        self.exchange(State::Executing, &request, 1).await
    }

    async fn ask(&mut self, request: &[u8], batches: usize) -> Result<Answer, Fault> {
        let may_queue = self.has_pooler && self.state == State::Idle;
        let limit = if may_queue { QUEUED_ANSWER_WITHIN } else { ANSWER_WITHIN };
        timeout(limit, self.exchange(State::Asking, request, batches)).await.map_err(|_| silent())?
    }

    /// Sends a request, and reads until the server has answered all its batches. Returns the first error.
    async fn exchange(&mut self, meanwhile: State, request: &[u8], mut batches: usize) -> Result<Answer, Fault> {
        if !self.is_usable() {
            return Err(Fault::new(Failure::Unavailable, "the connection is lost"));
        }
        self.state = meanwhile;
        assert!(!self.is_usable(), "no pool may take a connection whose request is dropped before its answer");
        self.socket().send(request).await?;
        let mut answer = Answer::default();
        let mut error = None;
        loop {
            let message = match self.socket().receive().await {
                Ok(message) => message,
                Err(fault) => return Err(error.as_ref().map_or(fault, Fault::of_session)),
            };
            match message {
                Message::ErrorResponse(body) => error = error.or(Some(body)),
                Message::ReadyForQuery(_) if batches > 1 => batches -= 1,
                Message::ReadyForQuery(body) => {
                    self.state = if body.status() == b'I' { State::Idle } else { State::InTransaction };
                    return error.map_or(Ok(answer), |error| Err(Fault::of_statement(&error)));
                }
                other => answer.add(other)?,
            }
        }
    }

    fn socket(&mut self) -> &mut Socket {
        self.socket.as_mut().expect("only `drop` takes it")
    }
}

impl Drop for Connection {
    /// The server notices a closed socket only after the statement, and would keep the statement's locks until then.
    fn drop(&mut self) {
        let Some(socket) = self.socket.take() else { return };
        let (State::Executing, Ok(runtime)) = (self.state, Handle::try_current()) else { return socket.close() };
        let settings = Arc::clone(&self.settings);
        let address = self.address.clone();
        let (host, key) = (self.host, self.key);
        runtime.spawn(timeout(ANSWER_WITHIN, async move {
            let mut request = BytesMut::new();
            frontend::cancel_request(key.process_id, key.secret, &mut request);
            let mut second = Socket::open(&settings, &settings.hosts[host], &address, socket.encryption()).await?;
            second.send(&request).await?;
            // A pooler passes the request on only while both sockets are open. It closes the second one when it is done.
            let _ = second.receive().await;
            drop(socket);
            Ok::<(), Fault>(())
        }));
    }
}

impl Answer {
    fn add(&mut self, message: Message) -> Result<(), Fault> {
        match message {
            Message::ParameterDescription(body) => self.parameter_types = body.parameters().collect()?,
            Message::RowDescription(body) => {
                self.columns =
                    Some(body.fields().map(|field| Ok((field.name().to_owned(), field.type_oid()))).collect()?);
            }
            Message::DataRow(body) => self.rows.push(row(&body)?),
            Message::CommandComplete(body) => {
                self.count = body.tag()?.rsplit(' ').next().and_then(|count| count.parse().ok()).unwrap_or(0);
            }
            Message::ParseComplete | Message::BindComplete | Message::NoData | Message::EmptyQueryResponse => {}
            _ => return Err(Fault::new(Failure::Unavailable, "it sends a message that does not belong here")),
        }
        Ok(())
    }
}

fn row(body: &DataRowBody) -> Result<Vec<Option<String>>, Fault> {
    let ranges: Vec<_> = body.ranges().collect()?;
    let text = |range| str::from_utf8(&body.buffer()[range]).map(str::to_owned);
    let values: Result<_, _> =
        ranges.into_iter().map(|range: Option<std::ops::Range<usize>>| range.map(text).transpose()).collect();
    values
        .map_err(|_| Fault::new(Failure::Rejected, "it returns text that is not UTF-8: leave `client_encoding` alone"))
}

/// Statements with one `Sync` after them. Unlike one text with semicolons, they are not wrapped in a transaction block.
fn batch<'s>(statements: impl IntoIterator<Item = &'s str>) -> io::Result<BytesMut> {
    let mut request = BytesMut::new();
    for sql in statements {
        statement(sql, &[], &mut request)?;
    }
    frontend::sync(&mut request);
    Ok(request)
}

fn statement(sql: &str, parameters: &[Option<String>], request: &mut BytesMut) -> io::Result<()> {
    let write = |parameter: &Option<String>, out: &mut BytesMut| {
        let Some(text) = parameter else { return Ok(IsNull::Yes) };
        out.extend_from_slice(text.as_bytes());
        Ok(IsNull::No)
    };
    frontend::parse("", sql, [], request)?;
    frontend::bind("", "", [], parameters, write, [], request).map_err(|error| match error {
        BindError::Conversion(error) => io::Error::other(error),
        BindError::Serialization(error) => error,
    })?;
    frontend::describe(b'P', "", request)?;
    frontend::execute("", 0, request)
}

fn silent() -> Fault {
    Fault::new(Failure::Unavailable, "it does not answer")
}
