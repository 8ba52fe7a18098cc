//! Connections that wait for the next request to their server.
//!
//! A request that meets a connection which the server is just closing has an unknown outcome. So a connection waits for less time than
//! common servers allow: gunicorn closes it after 2 s.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_http_client::Connection;
use quorate_tls::Connector;
use tokio::time::{Instant, timeout};

use crate::Error;
use crate::endpoint::Origin;

/// How many connections wait, to all servers together, and for how long.
const IDLE_MAX: usize = 256;
const IDLE_FOR: Duration = Duration::from_secs(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Pool {
    /// An error concerns only `https`.
    tls: Result<Connector, String>,
    /// The newest is last.
    idle: Mutex<Vec<Idle>>,
}

struct Idle {
    origin: Origin,
    connection: Connection,
    since: Instant,
}

impl Pool {
    pub fn new(tls: Result<Connector, String>) -> Self {
        Self { tls, idle: Mutex::default() }
    }

    /// A connection that can take a request.
    pub async fn take(&self, origin: &Origin) -> Result<Connection, Error> {
        let unreached = |why: &dyn ToString| {
            Error::Unsent(format!(
                "Unable to execute HTTP request: cannot connect to {}: {}",
                origin.address,
                why.to_string()
            ))
        };
        let tls = origin.is_tls.then_some(self.tls.as_ref()).transpose().map_err(|why| unreached(why))?;
        let connect = async {
            while let Some(mut connection) = self.take_idle(origin) {
                if connection.ready().await.is_ok() {
                    return Ok(connection);
                }
            }
            Connection::open(&origin.address, tls).await
        };
        let connected = timeout(CONNECT_TIMEOUT, connect).await.map_err(|elapsed| unreached(&elapsed))?;
        connected.map_err(|error| unreached(&error))
    }

    /// Takes a connection back whose answer has been read to its end.
    pub fn put(&self, origin: Origin, connection: Connection) {
        let mut idle = self.fresh();
        if idle.len() == IDLE_MAX {
            idle.remove(0);
        }
        idle.push(Idle { origin, connection, since: Instant::now() });
    }

    fn take_idle(&self, origin: &Origin) -> Option<Connection> {
        let mut idle = self.fresh();
        let index = idle.iter().rposition(|idle| idle.origin == *origin)?;
        Some(idle.remove(index).connection)
    }

    fn fresh(&self) -> MutexGuard<'_, Vec<Idle>> {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        idle.retain(|idle| idle.since.elapsed() < IDLE_FOR && !idle.connection.is_closed());
        idle
    }
}
