//! The task `quorate:commit`: one transaction over PostgreSQL databases and keys, by two-phase commit.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use quorate_frontend::Frontend;
use quorate_frontend::auth::Action;
use quorate_herd::{Herd, Invocation};
use quorate_kv::Command;
use quorate_node::config::WorkflowsConfig;
use quorate_postgres::{Committer, Engine, Failure, Outcome, TransactionId, keys_of};
use quorate_states_language::execution::CallFailure;
use serde_json::Value;

use super::{RETRY_PAUSE, call_of, insist, keys};

/// The engine, unless the cluster has no workflows yet.
struct Executions(Option<Herd>);

impl Engine for Executions {
    fn is_pending<'a>(&'a self, id: &'a TransactionId) -> BoxFuture<'a, Option<bool>> {
        Box::pin(async {
            let (run, arn) = id.execution.split_once(' ')?;
            self.0.as_ref()?.records.may_call(arn, run).await.ok()
        })
    }

    fn started_at_ms<'a>(&'a self, id: &'a TransactionId) -> BoxFuture<'a, Option<u64>> {
        Box::pin(async {
            let (_, arn) = id.execution.split_once(' ')?;
            let record = self.0.as_ref()?.records.load(arn).await.ok()??;
            Some(record.execution.describe().started)
        })
    }
}

pub(super) fn committer(
    frontend: &Frontend,
    herd: Option<Herd>,
    config: &WorkflowsConfig,
) -> Result<Committer, String> {
    Committer::new(frontend.transactions.clone(), &config.databases, Arc::new(Executions(herd)))
}

/// Looks for branches in doubt while the cluster has no workflows: it may be restored from before its first one. Never returns.
pub(crate) async fn watch_databases(frontend: Frontend, config: &WorkflowsConfig) {
    if !config.databases.is_empty()
        && let Ok(committer) = committer(&frontend, None, config)
    {
        committer.recover().await;
    }
    std::future::pending().await
}

/// Asks until the outcome is known. Only the task's timeout ends that sooner.
pub(super) async fn run(
    frontend: &Frontend,
    committer: &Committer,
    invocation: &Invocation,
) -> Result<Value, CallFailure> {
    let txn = keys_of(&invocation.parameters).map(|value| keys::txn(frontend, value)).transpose();
    let txn = txn.map_err(|wrong| CallFailure::new(Failure::Invalid.name(), format!("Keys: {}", wrong.cause)))?;
    let author = call_of(invocation.author.as_deref());
    if invocation.parameters["Branches"]
        .as_array()
        .is_some_and(|all| all.iter().any(|branch| branch.get("Database").is_some()))
    {
        insist(|| frontend.gate.authorize(&author, Action::Administer("run statements in a database"))).await?;
    }
    if let Some(command) = txn.clone().map(Command::Txn) {
        insist(|| frontend.gate.admit(&author, Action::Command(&command))).await?;
    }
    let id = TransactionId {
        execution: format!("{} {}", invocation.run, invocation.execution_arn),
        operation: invocation.operation_id.clone(),
        attempt: u32::try_from(invocation.attempt)
            .map_err(|_| CallFailure::new("States.Runtime", "there were too many attempts"))?,
    };
    let mut has_told = false;
    loop {
        match committer.commit(id.clone(), &invocation.parameters, txn.clone()).await {
            Outcome::Committed(result) => return Ok(result),
            Outcome::Aborted { failure, cause } => return Err(CallFailure::new(failure.name(), cause)),
            Outcome::Mixed(cause) => return Err(CallFailure::unknown("Quorate.Commit.Mixed", cause)),
            Outcome::InDoubt(cause) => return Err(CallFailure::unknown("Quorate.Commit.InDoubt", cause)),
            Outcome::Unknown(why) if !std::mem::replace(&mut has_told, true) => {
                tracing::info!("a transaction of {} has no outcome yet: {why}", invocation.execution_arn);
            }
            Outcome::Unknown(_) => tokio::time::sleep(RETRY_PAUSE).await,
        }
    }
}
