//! A bounded set of connections, of which the idle ones are closed after a while.
//!
//! A pooler in session mode gives each connection one of its few sessions for as long as the connection lasts, and other nodes queue
//! behind it. So a connection to a pooler has a short life, however busy it is.

use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::{OnceCell, Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep};

use crate::connection::Connection;

/// How long a connection is kept without being used.
const IDLE_MAX: Duration = Duration::from_secs(5);
/// For how long after its login a connection to a pooler is used again.
const POOLER_AGE_MAX: Duration = Duration::from_secs(2);
const SWEEP_INTERVAL: Duration = Duration::from_millis(500);

/// Connections, each with the time at which it is closed. The last one is used first, so that the others can expire.
type Idle = Mutex<Vec<(Connection, Instant)>>;

pub(crate) struct Pool {
    places: Semaphore,
    idle: Arc<Idle>,
    sweeper: OnceCell<()>,
}

/// The right to have one connection of a pool.
pub(crate) struct Place<'p> {
    pool: &'p Pool,
    _permit: SemaphorePermit<'p>,
}

/// A connection in use. When the lease is dropped, the connection returns to its pool if it is known to be outside of a transaction. Any
/// other is closed, and PostgreSQL rolls back what it had not prepared.
pub(crate) struct Lease<'p> {
    /// `None` only while it is dropped.
    connection: Option<Connection>,
    place: Place<'p>,
}

impl Pool {
    pub fn new(connections_max: usize) -> Self {
        Self { places: Semaphore::new(connections_max), idle: Arc::default(), sweeper: OnceCell::new() }
    }

    /// Waits until the pool has room.
    pub async fn place(&self) -> Place<'_> {
        self.sweeper.get_or_init(async || drop(tokio::spawn(sweep(Arc::downgrade(&self.idle))))).await;
        Place { pool: self, _permit: self.places.acquire().await.expect("it is never closed") }
    }

    /// Closes all idle connections.
    pub fn clear(&self) {
        lock(&self.idle).clear();
    }
}

impl<'p> Place<'p> {
    /// An idle connection, if there is one.
    pub fn reuse(&self) -> Option<Connection> {
        loop {
            let (mut connection, expiry) = lock(&self.pool.idle).pop()?;
            if Instant::now() < expiry && connection.is_idle() {
                return Some(connection);
            }
        }
    }

    pub fn lease(self, connection: Connection) -> Lease<'p> {
        Lease { connection: Some(connection), place: self }
    }
}

impl Deref for Lease<'_> {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        self.connection.as_ref().expect("only `drop` takes it")
    }
}

impl DerefMut for Lease<'_> {
    fn deref_mut(&mut self) -> &mut Connection {
        self.connection.as_mut().expect("only `drop` takes it")
    }
}

impl Drop for Lease<'_> {
    fn drop(&mut self) {
        let Some(mut connection) = self.connection.take() else { return };
        let now = Instant::now();
        let expiry = if connection.has_pooler { connection.opened + POOLER_AGE_MAX } else { now + IDLE_MAX };
        if now < expiry && connection.is_idle() {
            lock(&self.place.pool.idle).push((connection, expiry));
        }
    }
}

/// Closes expired connections, until the pool is dropped.
async fn sweep(idle: Weak<Idle>) {
    loop {
        sleep(SWEEP_INTERVAL).await;
        let Some(idle) = idle.upgrade() else { return };
        lock(&idle).retain(|(_, expiry)| Instant::now() < *expiry);
    }
}

fn lock(idle: &Idle) -> MutexGuard<'_, Vec<(Connection, Instant)>> {
    idle.lock().unwrap_or_else(PoisonError::into_inner)
}
