//! Hands what the engine asks for to the API of Step Functions, with the author as its sender, or to the tasks.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use quorate_frontend::Error;
use quorate_frontend::auth::Caller;
use quorate_herd::{Audience, Error as HerdError, Invocation, LockHolder, Spool, Tasks};
use quorate_states_language::execution::{CallFailure, Export, Reading};
use serde_json::Value;

use crate::caller::Sender;
use crate::stores::classified;
use crate::tasks::{NodeTasks, integrations, locks};

impl Tasks for NodeTasks {
    fn admit(&self, author: &str) -> Result<(), Duration> {
        match self.frontend.gate.enter(Caller::author(author).uncounted(), 0) {
            Err(Error::OverRate { wait_ms, .. }) => Err(Duration::from_millis(wait_ms.into())),
            _ => Ok(()),
        }
    }

    fn invoke(&self, invocation: Invocation) -> BoxFuture<'_, Result<Value, CallFailure>> {
        Box::pin(async move {
            if self.aws.is_remote(&invocation) {
                return self.call_remote(&invocation).await;
            }
            if let Some(outcome) = self.api.invoke(&invocation, &Sender::author_of(self, &invocation)).await {
                return outcome;
            }
            self.call(invocation).await
        })
    }

    fn cancel_start(
        &self,
        invocation: Invocation,
        arn: Option<String>,
    ) -> BoxFuture<'_, Result<Option<String>, HerdError>> {
        Box::pin(async move {
            if !self.aws.is_remote(&invocation) {
                return self.api.cancel_start(&invocation, arn, &Sender::author_of(self, &invocation)).await;
            }
            if let Some(handle) = integrations::remote::handle_of_lost_start(&self.aws, &invocation) {
                integrations::stop_job(&self.aws, &handle, invocation.author.as_deref()).await;
            }
            Ok(None)
        })
    }

    fn await_job(&self, handle: String, author: Option<String>) -> BoxFuture<'_, Result<Value, CallFailure>> {
        Box::pin(async move { integrations::await_job(&self.aws, &handle, author.as_deref()).await })
    }

    fn stop_job(&self, handle: String, author: Option<String>) -> BoxFuture<'_, Value> {
        Box::pin(async move { integrations::stop_job(&self.aws, &handle, author.as_deref()).await })
    }

    fn read(&self, invocation: Invocation, reading: Reading) -> BoxFuture<'_, Result<Value, CallFailure>> {
        Box::pin(async move { integrations::read(&self.aws, &invocation, &reading).await })
    }

    fn export(
        &self,
        invocation: Invocation,
        export: Export,
        spool: Spool,
    ) -> BoxFuture<'_, Result<Value, CallFailure>> {
        Box::pin(async move { integrations::export(&self.aws, &invocation, &export, &spool).await })
    }

    fn deliver(&self, audience: Audience, notices: Vec<Bytes>) -> BoxFuture<'_, Vec<Result<(), String>>> {
        Box::pin(async move { self.deliver_notices(audience, &notices).await })
    }

    fn lock(&self, holder: LockHolder) -> BoxFuture<'_, Result<u64, CallFailure>> {
        Box::pin(locks::lock(&self.frontend, holder))
    }

    fn unlock(&self, holder: LockHolder) -> BoxFuture<'_, Result<(), HerdError>> {
        Box::pin(async { locks::unlock(&self.frontend, holder).await.map_err(classified) })
    }
}
