//! The client of a cluster: which node it asks, and when it may ask another one the same.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode};
use quorate_http_client::Body;
use serde_json::Value;
use tokio::sync::Semaphore;

use crate::api::NO_LEADER;
use crate::endpoint::{self, DEFAULT_ENDPOINTS, ENDPOINTS_VARIABLE};
use crate::error::Error;
use crate::failover::{Miss, Nodes, PAUSE_MAX, Policy, Rounds};
use crate::http::{Answer, Call, Connections, Effect, error_in};
use crate::security::Security;
use crate::workflow::exception_in;

/// How long a node may take to answer, beyond the time that it was asked to wait.
pub(crate) const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// How long a watch or an observer goes on while no node answers.
pub(crate) const OUTAGE_MAX: Duration = Duration::from_secs(10);
/// How many nodes may fall silent with one request. The request may be what kills them.
const VICTIMS_MAX: u32 = 2;
/// The call of etcd's API that deletes several keys.
pub(crate) const DELETE_RANGE: &str = "kv/deleterange";
/// The gRPC codes with which a node refuses an operation id.
const INVALID_ARGUMENT: u64 = 3;
const FAILED_PRECONDITION: u64 = 9;
/// etcd's API has the same status for a full store as for a busy node. This text is part of the protocol.
const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";

/// A client of a cluster. Clones share connections.
#[derive(Clone, Debug)]
pub struct Client {
    pub(crate) nodes: Nodes,
    pub(crate) connections: Arc<Connections>,
    /// One permit is missing for each lock or lease that is held, waited for or being released.
    idle: Arc<Semaphore>,
}

/// The most locks and leases of one client.
const LOCKS_MAX: u32 = 1 << 20;

impl Client {
    /// A client of the cluster with nodes at these addresses, like `127.0.0.1:2379`, `https://node1:2379` or `[::1]:2379`. One text may have
    /// several addresses with commas between. The client prefers the first node that answers, as long as it does.
    #[must_use]
    pub fn new<S: Into<String>>(endpoints: impl IntoIterator<Item = S>) -> Self {
        let nodes = Nodes::new(&endpoint::endpoints(endpoints.into_iter().map(Into::into)));
        Self::sharing(nodes, Arc::default())
    }

    /// A client on the nodes and connections of another one. Only for the command line.
    #[doc(hidden)]
    #[must_use]
    pub fn sharing(nodes: Nodes, connections: Arc<Connections>) -> Self {
        Self { nodes, connections, idle: Arc::new(Semaphore::new(LOCKS_MAX as usize)) }
    }

    /// A client of the nodes that the variable `QUORATE_ENDPOINTS` names, with commas between. Without it, those of `quorate dev`.
    #[must_use]
    pub fn from_env() -> Self {
        let named = endpoint::endpoints(std::env::var(ENDPOINTS_VARIABLE));
        if named.is_empty() { Self::new([DEFAULT_ENDPOINTS]) } else { Self::new(named) }
    }

    /// Uses TLS, a login, or both.
    #[must_use]
    pub fn secured(self, security: Security) -> Self {
        Self { connections: Arc::new(Connections::secured(security)), ..self }
    }

    /// Waits until the cluster knows of all locks and leases that were released or dropped, or are no longer waited for. If a program ends
    /// earlier, these end by themselves after their duration.
    pub async fn settled(&self) {
        let _ = self.idle.acquire_many(LOCKS_MAX).await; // the semaphore is never closed
    }

    /// Runs a task that [`Client::settled`] waits for, since the cluster still has to learn something from it.
    pub(crate) fn in_background(&self, task: impl Future<Output = ()> + Send + 'static) {
        let busy = Arc::clone(&self.idle).try_acquire_owned();
        tokio::spawn(async move {
            task.await;
            drop(busy);
        });
    }

    /// Sends a write with an operation id, so that it is done once even if a second node has to be asked. If its keyspace takes no ids,
    /// the write is sent without one, and to no further node after one may have done it.
    pub(crate) async fn write(&self, mut call: Call) -> Result<Response<Bytes>, Error> {
        let header = if call.is_of_etcd() { "grpc-metadata-quorate-operation-id" } else { "idempotency-key" };
        let id = HeaderValue::try_from(format!("{:016x}{:016x}", random(), random())).expect("digits fit a header");
        call.headers.insert(header, id);
        call.effect = Effect::Once;
        let answer = self.first_answer(&call, ANSWER_WITHIN).await?;
        if !may_refuse_the_id(&call, &answer) {
            return Ok(answer);
        }
        call.headers.remove(header);
        call.effect = Effect::Repeated;
        self.first_answer(&call, ANSWER_WITHIN).await
    }

    /// The answer of the first node that serves a call.
    pub(crate) async fn first_answer(&self, call: &Call, patience: Duration) -> Result<Response<Bytes>, Error> {
        let unknowns_max = if call.effect == Effect::Repeated { 1 } else { VICTIMS_MAX };
        Ok(self.ask_in_turn(call, patience, Policy { rounds: Rounds::One, unknowns_max }).await?.response)
    }

    /// The same for a call that may arrive any number of times. Waits out a short outage.
    pub(crate) async fn insist(&self, call: &Call, patience: Duration) -> Result<Response<Bytes>, Error> {
        let policy = Policy::harmless(Rounds::For { duration: OUTAGE_MAX, pause_max: PAUSE_MAX });
        Ok(self.ask_in_turn(call, patience, policy).await?.response)
    }

    /// The body of the first node that serves a stream. Waits out a short outage.
    pub(crate) async fn stream(&self, call: &Call) -> Result<Body, Error> {
        let policy = Policy::harmless(Rounds::For { duration: OUTAGE_MAX, pause_max: PAUSE_MAX });
        let Answer { response, stream } = self.ask_in_turn(call, ANSWER_WITHIN, policy).await?;
        stream.ok_or_else(|| Error::of(response.status(), response.body()))
    }

    async fn ask_in_turn(&self, call: &Call, patience: Duration, policy: Policy) -> Result<Answer, Error> {
        let mut failover = self.nodes.failover(policy);
        while let Some(endpoint) = failover.next().await {
            let answer = match self.connections.call(endpoint, call, patience).await {
                Ok(answer) => answer,
                Err(error) => {
                    failover.on_miss(error.miss(), &error);
                    continue;
                }
            };
            // Only these answers come from the log, which remembers what another node did with the same id.
            let is_decided = matches!(answer.response.status(), StatusCode::OK | StatusCode::PRECONDITION_FAILED)
                || exception_in(&answer.response).is_some();
            let miss = match miss_of(call, &answer.response) {
                Some(miss) => miss,
                None if call.effect == Effect::Once && failover.may_be_done() && !is_decided => Miss::Declined,
                None => {
                    failover.on_answer();
                    return Ok(answer);
                }
            };
            failover.on_miss(miss, &error_in(answer.response.body()));
        }
        let why = failover.reasons();
        let is_unknown = call.effect != Effect::None && failover.may_be_done();
        Err(if is_unknown { Error::Unknown(why) } else { Error::Unreachable(why) })
    }
}

/// Why another node should be asked after this answer, if one should.
fn miss_of(call: &Call, answer: &Response<Bytes>) -> Option<Miss> {
    let is_etcd_write = call.is_of_etcd() && call.effect != Effect::None;
    match answer.status().as_u16() {
        502 | 504 => Some(Miss::Unknown),
        // A node may fail after it has written.
        500 if !call.is_of_etcd() && call.effect != Effect::None => Some(Miss::Unknown),
        // Unlike `/v1`, etcd's API also gives these statuses to a write that timed out.
        499 | 500 | 503 if is_etcd_write && error_in(answer.body()) != NO_LEADER => Some(Miss::Unknown),
        429 if error_in(answer.body()) == NO_SPACE => None,
        429 | 503 => Some(Miss::Declined),
        _ => None,
    }
}

/// Whether a write did nothing, and its operation id may be the reason: keyspaces of the kinds `quorum` and `gossip` take none, and neither
/// does a deletion in several shards.
fn may_refuse_the_id(call: &Call, answer: &Response<Bytes>) -> bool {
    match answer.status() {
        StatusCode::CONFLICT => !call.is_of_etcd(),
        StatusCode::BAD_REQUEST if call.is_of_etcd() => {
            let code = serde_json::from_slice::<Value>(answer.body()).unwrap_or_default()["code"].as_u64();
            code == Some(FAILED_PRECONDITION) || (code == Some(INVALID_ARGUMENT) && call.path.ends_with(DELETE_RANGE))
        }
        _ => false,
    }
}

/// What `read` makes of the JSON in a good answer, or the refusal.
pub(crate) fn read_answer<T>(answer: &Response<Bytes>, read: fn(&Value) -> Option<T>) -> Result<T, Error> {
    if answer.status() != StatusCode::OK {
        return Err(Error::of(answer.status(), answer.body()));
    }
    let json = serde_json::from_slice(answer.body()).ok();
    json.as_ref()
        .and_then(read)
        .ok_or_else(|| Error::Unknown("the answer is not understood: is it from Quorate?".into()))
}

pub(crate) fn random() -> u64 {
    getrandom::u64().expect("the system has randomness")
}

#[cfg(test)]
mod tests {
    use http::Method;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_write_that_timed_out_is_unknown_in_both_apis() {
        let own = Call::new(Method::PUT, "/v1/kv/a", Bytes::new());
        let mut of_etcd = Call::etcd("kv/txn", &json!({}));
        of_etcd.effect = Effect::Once;
        for (call, status, text, miss) in [
            (&own, 504, "request timed out", Some(Miss::Unknown)),
            (&own, 503, "no leader", Some(Miss::Declined)),
            (&of_etcd, 503, "etcdserver: request timed out", Some(Miss::Unknown)),
            (&of_etcd, 503, NO_LEADER, Some(Miss::Declined)),
            (&of_etcd, 429, "etcdserver: too many requests", Some(Miss::Declined)),
            (&of_etcd, 429, NO_SPACE, None),
        ] {
            let answer = Response::builder().status(status).body(json!({ "error": text }).to_string().into());
            assert_eq!(miss_of(call, &answer.expect("a response")), miss, "{text}");
        }
    }
}
