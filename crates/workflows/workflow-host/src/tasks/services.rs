//! The seam between workflows and the proxy. The tasks `quorate:changeService` and `quorate:readVerdict` need to know what a service is,
//! which no crate of workflows does. So a higher crate implements [`ServiceTasks`], and gets a [`ServiceTask`] for each call: the
//! task's parameters, and the cluster's keys with the rights of the definition's author.

use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_frontend::{Error, Frontend, RangeRequest};
use quorate_herd::{Error as HerdError, Herd, Invocation};
use quorate_kv::{KeyValue, Range, Txn};
use quorate_model::Feature;
use quorate_states_language::execution::{CallFailure, UNSUPPORTED};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::timeout;

use super::{call_of, insist, parameters};

/// How long a cluster that has just been founded gets to reach that level. A client that stores a definition waits meanwhile.
const LEVEL_WAIT_MAX: Duration = Duration::from_secs(3);

/// The tasks on services.
pub trait ServiceTasks: Send + Sync {
    /// Carries out `quorate:changeService`.
    fn change<'t>(&'t self, task: ServiceTask<'t>) -> BoxFuture<'t, Result<Value, CallFailure>>;

    /// Carries out `quorate:readVerdict`.
    fn read_verdict<'t>(&'t self, task: ServiceTask<'t>) -> BoxFuture<'t, Result<Value, CallFailure>>;
}

/// One call of such a task. Reads and writes are repeated for a while if the cluster does not answer.
pub struct ServiceTask<'t> {
    frontend: &'t Frontend,
    herd: &'t Herd,
    invocation: &'t Invocation,
}

impl<'t> ServiceTask<'t> {
    pub(super) fn new(frontend: &'t Frontend, herd: &'t Herd, invocation: &'t Invocation) -> Self {
        Self { frontend, herd, invocation }
    }

    /// The task's parameters.
    ///
    /// # Errors
    /// When they are no `T`.
    pub fn parameters<T: DeserializeOwned>(&self) -> Result<T, CallFailure> {
        parameters(&self.invocation.parameters)
    }

    /// Reads keys.
    pub fn read(&self, range: Range) -> BoxFuture<'_, Result<Vec<KeyValue>, CallFailure>> {
        Box::pin(async move {
            let call = call_of(self.invocation.author.as_deref());
            let read = || async {
                let whole = self.frontend.keys.range_whole(&call, RangeRequest::new(range.clone())).await;
                Ok(whole.map_err(Error::of_read)?.found.kvs)
            };
            insist(read).await.map_err(|failure| CallFailure { is_unknown: false, ..failure })
        })
    }

    /// Runs a transaction whose conditions hold only while its keys are as the task has read them. Returns its revision, or `None` if a
    /// condition fails, which a first try whose answer was lost can be the reason for.
    ///
    /// A call that comes late writes nothing:
    ///
    /// 1. The task has read the keys.
    /// 2. After that, the execution still waits for this operation. So no later step of it has begun before the read.
    /// 3. If a later step has written one of the keys since, the conditions fail.
    pub fn write(&self, txn: Txn) -> BoxFuture<'_, Result<Option<u64>, CallFailure>> {
        Box::pin(async move {
            self.check_awaited().await?;
            let call = call_of(self.invocation.author.as_deref());
            let reply = insist(|| self.frontend.keys.txn(&call, txn.clone(), false)).await?;
            Ok(reply.done.succeeded.then_some(reply.revision.0))
        })
    }

    async fn check_awaited(&self) -> Result<(), CallFailure> {
        if self.invocation.is_of_test() {
            return Ok(());
        }
        let ask = || async {
            self.herd.records.awaits(self.invocation).await.map_err(|error| match error {
                HerdError::Refused(_) => Error::NotUpgraded, // the record is of a later release
                HerdError::Unavailable(_) | HerdError::Unknown(_) => Error::NoLeader,
            })
        };
        let late = || CallFailure::new("Quorate.Refused", "nothing was changed: the execution has left this step");
        insist(ask).await?.then_some(()).ok_or_else(late)
    }
}

pub(super) async fn check_level(frontend: &Frontend) -> Result<(), CallFailure> {
    if timeout(LEVEL_WAIT_MAX, frontend.topology.reaches(Feature::ServiceTasks)).await == Ok(true) {
        return Ok(());
    }
    Err(CallFailure::new(UNSUPPORTED, format!("tasks on services need {}: upgrade all nodes", Feature::ServiceTasks)))
}
