//! The client of workflows, together with the flags that say how to print its answers.

use std::ops::Deref;
use std::sync::OnceLock;

use quorate_command_line::{Line, Output, Remote, aside};
use quorate_worker::StepFunctions;
use quorate_workflow_host::DEFAULT_ACCOUNT;
use serde_json::{Value, json};

use super::routes::DESCRIBE_CALLER;

pub(super) use quorate_worker::{Call, CallError};

/// The cluster's `account_id`, once a node has named one. A process speaks to one cluster.
static ACCOUNT: OnceLock<String> = OnceLock::new();

pub(super) struct Service {
    pub output: Output,
    /// Whether the user has named the cluster.
    pub is_named: bool,
    api: StepFunctions,
}

impl Service {
    pub fn new(remote: &Remote) -> Self {
        Self {
            output: remote.output,
            is_named: remote.endpoints.is_named,
            api: StepFunctions::new(remote.cluster(), note).routed_by(super::routes::route),
        }
    }

    /// Asks which account names stand for. Call it before any name becomes an ARN.
    pub async fn learn_account(&self) -> Result<(), CallError> {
        keep_account(self.call(DESCRIBE_CALLER, json!({})).await)
    }

    /// The same, but it waits for as long as the cluster is not available.
    pub async fn wait_for_account(&self) -> Result<(), CallError> {
        keep_account(self.insist(&Call::new(DESCRIBE_CALLER, json!({}))).await)
    }

    pub async fn describe_machine(&self, arn: &str) -> Result<Value, CallError> {
        self.call("DescribeStateMachine", json!({"stateMachineArn": arn})).await
    }

    pub async fn describe_execution(&self, arn: &str) -> Result<Value, CallError> {
        self.call("DescribeExecution", json!({"executionArn": arn})).await
    }

    /// Prints the answer as JSON, or else these lines.
    pub fn print(&self, answer: &Value, lines: impl IntoIterator<Item = impl Into<Line>>) -> anyhow::Result<()> {
        self.output.print(answer, || lines.into_iter().map(Into::into).collect())
    }
}

impl Deref for Service {
    type Target = StepFunctions;

    fn deref(&self) -> &StepFunctions {
        &self.api
    }
}

/// The account in the ARNs that names stand for. See [`Service::learn_account`].
pub(super) fn account() -> &'static str {
    ACCOUNT.get().map_or(DEFAULT_ACCOUNT, String::as_str)
}

fn keep_account(answer: Result<Value, CallError>) -> Result<(), CallError> {
    let caller = answer?;
    if let Some(account) = caller["account_id"].as_str() {
        ACCOUNT.get_or_init(|| account.to_owned());
    }
    Ok(())
}

/// Tells the user something beside the output.
pub(super) fn note(text: &str) {
    aside(&format!("quorate: {text}"));
}
