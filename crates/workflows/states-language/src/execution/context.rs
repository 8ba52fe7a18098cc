//! What the expressions of a state can read besides its input: variables, and the context object.

use alloc::format;
use alloc::string::String;

use serde_json::{Value, json};

use super::branch::{BranchId, Text};
use super::run::Extra;
use super::{Execution, TaskId};
use crate::definition::{Kind, State};
use crate::expression::Context;
use crate::{json, time};

impl Execution {
    pub(super) fn variable(&self, id: BranchId, name: &str) -> Option<&Text> {
        self.lineage(id).find_map(|branch| branch.variables.get(name))
    }

    /// The token of a task: the public half of the token prefix, 32 digits of a hash, and the task's id in decimal. One token does
    /// not lead to another.
    #[must_use]
    pub fn token(&self, task: TaskId) -> String {
        let prefix = &self.start.token_prefix;
        let proof = crate::expression::hash("SHA-256", format!("{prefix}:{task}").as_bytes()).expect("it is known");
        format!("{}{}{task}", prefix.get(..prefix.len() / 2).unwrap_or_default(), &proof[..32])
    }

    pub(super) fn context(&self, id: BranchId, state: &State, extra: Extra, needed: Context) -> Value {
        let (start, branch) = (&self.start, self.branch(id));
        let mut context = json!({
            "Execution": {
                "Id": start.arn,
                "Input": null,
                "Name": start.name,
                "RoleArn": start.role_arn,
                "StartTime": time::text(self.started),
            },
            "StateMachine": {"Id": start.machine_arn, "Name": start.machine_name},
            "State": {"Name": branch.state, "EnteredTime": time::text(branch.entered_at)},
        });
        if needed == Context::Whole {
            context["Execution"]["Input"] = json::parse(self.input()).unwrap_or_default();
        }
        if !self.is_express() {
            context["Execution"]["RedriveCount"] = self.redrives.into();
        }
        if let Some(at) = self.redriven {
            context["Execution"]["RedriveTime"] = time::text(at).into();
        }
        if matches!(state.kind, Kind::Task(_) | Kind::Parallel(_) | Kind::Map(_)) {
            context["State"]["RetryCount"] = branch.retries.iter().sum::<u64>().into();
        }
        match extra {
            Extra::Nothing => {}
            Extra::Token(task) => context["Task"] = json!({"Token": self.token(task)}),
            Extra::Item(index, item) => {
                let source = branch.fork.as_ref().and_then(|fork| fork.source()).unwrap_or(super::items::STATE_DATA);
                context["Map"] = json!({"Item": {"Index": index, "Value": item, "Source": source}});
            }
        }
        if let (Kind::Task(_), Some(operation_id)) = (&state.kind, &branch.operation_id) {
            context["Task"]["OperationId"] = operation_id.as_str().into();
        }
        if let Some(lock) = self.lineage(id).find_map(|branch| branch.lock.as_ref()) {
            context["Lock"] = json!({"Name": lock.name, "Fence": lock.fence});
        }
        context
    }
}
