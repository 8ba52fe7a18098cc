//! The client of a cluster: which node it asks, and when it may ask another one the same.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Response, StatusCode};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::endpoint;
use crate::error::Error;
use crate::failover::{Miss, Nodes, Policy, Rounds};
use crate::http::{Call, Connections, error_in};
use crate::security::Security;

/// How long a node may take to answer, beyond the time that it was asked to wait.
pub(crate) const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// The header with the operation id of a write.
pub(crate) const OPERATION_ID: &str = "idempotency-key";
/// How many nodes may fall silent with one request. The request may be what kills them.
const VICTIMS_MAX: u32 = 2;

/// A client of a cluster. Clones share connections.
#[derive(Clone, Debug)]
pub struct Client {
    pub(crate) nodes: Nodes,
    pub(crate) connections: Arc<Connections>,
    /// One permit is missing for each lock that is held, waited for or being released.
    idle: Arc<Semaphore>,
}

/// The most locks of one client.
const LOCKS_MAX: u32 = 1 << 20;

impl Client {
    /// A client of the cluster with nodes at these addresses, like `127.0.0.1:2379`, `https://node1:2379` or `[::1]:2379`. One text may have
    /// several addresses with commas between. The client prefers the first node that answers, as long as it does.
    #[must_use]
    pub fn new<S: Into<String>>(endpoints: impl IntoIterator<Item = S>) -> Self {
        let nodes = Nodes::new(&endpoint::endpoints(endpoints.into_iter().map(Into::into)));
        let idle = Arc::new(Semaphore::new(LOCKS_MAX as usize));
        Self { nodes, connections: Arc::default(), idle }
    }

    /// Uses TLS, a login, or both.
    #[must_use]
    pub fn secured(self, security: Security) -> Self {
        Self { connections: Arc::new(Connections::secured(security)), ..self }
    }

    /// Waits until the cluster knows of all locks that were released or dropped, or are no longer waited for. If a program ends earlier,
    /// these locks end by themselves after their duration.
    pub async fn settled(&self) {
        let _ = self.idle.acquire_many(LOCKS_MAX).await; // the semaphore is never closed
    }

    /// A permit to keep while the cluster still has to learn something.
    pub(crate) fn busy(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.idle).try_acquire_owned().ok()
    }

    /// The answer of the first node that serves a call. The call is a read, or a write with an operation id.
    pub(crate) async fn first_answer(&self, call: &Call, patience: Duration) -> Result<Response<Bytes>, Error> {
        let is_write = call.headers.contains_key(OPERATION_ID);
        let mut failover = self.nodes.failover(Policy { rounds: Rounds::One, unknowns_max: VICTIMS_MAX });
        while let Some(endpoint) = failover.next().await {
            let answer = match self.connections.call(endpoint, call, patience).await {
                Ok(answer) => answer,
                Err(error) => {
                    failover.on_miss(error.miss(), &error);
                    continue;
                }
            };
            // Only these answers come from the log, which remembers what another node did with the same id.
            let is_decided = matches!(answer.status(), StatusCode::OK | StatusCode::PRECONDITION_FAILED);
            let miss = match answer.status() {
                StatusCode::BAD_GATEWAY | StatusCode::GATEWAY_TIMEOUT => Miss::Unknown,
                StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS => Miss::Declined,
                _ if is_write && failover.may_be_done() && !is_decided => Miss::Declined,
                _ => {
                    failover.on_answer();
                    return Ok(answer);
                }
            };
            failover.on_miss(miss, &error_in(answer.body()));
        }
        let why = failover.reasons();
        Err(if is_write && failover.may_be_done() { Error::Unknown(why) } else { Error::Unreachable(why) })
    }
}

pub(crate) fn random() -> u64 {
    getrandom::u64().expect("the system has randomness")
}
