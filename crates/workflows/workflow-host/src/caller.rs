//! The sender of a request, or the author of a task, with the cluster's users and roles.

use futures_util::future::BoxFuture;
use quorate_aws::Required;
use quorate_control::auth::{Resource, Verb};
use quorate_frontend::auth::{Action, Caller};
use quorate_frontend::{Call, Error};
use quorate_herd::{Invocation, Tasks as _};
use quorate_states_language::execution::CallFailure;
use quorate_states_language::{Definition, ResultCheck};
use quorate_stepfunctions::{Exception, Need, Review, Right};
use serde_json::Value;

use crate::review::review_here;
use crate::tasks::{NodeTasks, call_of};

const OF_WORKERS: [&str; 5] =
    ["ExchangeTasks", "GetActivityTask", "SendTaskSuccess", "SendTaskFailure", "SendTaskHeartbeat"];
const STARTS: [&str; 2] = ["StartExecution", "StartSyncExecution"];

pub(crate) struct Sender<'t> {
    tasks: &'t NodeTasks,
    call: Call,
    user: Option<String>,
    region: String,
    account: String,
    pub invocation_id: Option<String>,
    pub trace_parent: Option<String>,
}

impl<'t> Sender<'t> {
    /// Fails unless the caller is a user, or authentication is off.
    pub async fn identified(
        tasks: &'t NodeTasks,
        caller: Caller,
        region: String,
        account: String,
    ) -> Result<Self, Exception> {
        let user = tasks.frontend.auth.author_of(&caller).await.map_err(|error| exception(&error))?;
        Ok(Self {
            tasks,
            call: Call { caller, ..Call::default() },
            user,
            region,
            account,
            invocation_id: None,
            trace_parent: None,
        })
    }

    /// Counts a request of so many bytes for the user's rate, and starts nothing for a user who is over the quota. What workers send is
    /// never refused, since that would only let tasks time out.
    pub fn admit(&self, target: &str, bytes: usize) -> Result<(), Exception> {
        let (gate, operation) = (&self.tasks.frontend.gate, target.rsplit('.').next().unwrap_or_default());
        if OF_WORKERS.contains(&operation) {
            return Ok(());
        }
        if STARTS.contains(&operation) {
            gate.check_quota(&self.call.caller).map_err(|error| exception(&error))?;
        }
        gate.enter(self.call.caller.clone(), bytes).map(drop).map_err(|error| exception(&error))
    }

    pub fn author_of(tasks: &'t NodeTasks, invocation: &Invocation) -> Self {
        let field = |at| invocation.execution_arn.split(':').nth(at).unwrap_or_default().to_owned();
        let invocation_id = Some(format!("{}/{}", invocation.run, invocation.operation_id));
        Self {
            tasks,
            call: call_of(invocation.author.as_deref()),
            user: invocation.author.clone(),
            region: field(3),
            account: field(4),
            invocation_id,
            trace_parent: invocation.trace_parent.clone(),
        }
    }
}

impl quorate_stepfunctions::Caller for Sender<'_> {
    fn region(&self) -> &str {
        &self.region
    }

    fn account(&self) -> &str {
        &self.account
    }

    fn user(&self) -> Option<String> {
        self.user.clone()
    }

    fn invocation_id(&self) -> Option<String> {
        self.invocation_id.clone()
    }

    fn trace_parent(&self) -> Option<&str> {
        self.trace_parent.as_deref()
    }

    fn assumes_roles(&self) -> bool {
        self.tasks.aws.assumes_machine_roles()
    }

    fn check<'a>(&'a self, need: Need<'a>) -> BoxFuture<'a, Result<(), Exception>> {
        let checking = self.tasks.frontend.gate.authorize(&self.call, action(need));
        Box::pin(async move { checking.await.map(drop).map_err(|error| exception(&error)) })
    }

    fn may<'a>(&'a self, need: Need<'a>) -> BoxFuture<'a, bool> {
        Box::pin(self.tasks.frontend.gate.allows(&self.call.caller, action(need)))
    }

    fn pace(&self, bytes: usize) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            while let Err(Error::OverRate { wait_ms, .. }) =
                self.tasks.frontend.gate.enter(self.call.caller.clone(), bytes)
            {
                tokio::time::sleep(std::time::Duration::from_millis(wait_ms.into())).await;
            }
        })
    }

    fn review<'a>(&'a self, definition: &'a Definition) -> BoxFuture<'a, Review> {
        Box::pin(review_here(definition, self.tasks, self.user.as_deref()))
    }

    fn result_check(&self) -> ResultCheck {
        |service, action, result, mode| {
            let required = if mode == "STRICT" { Required::Demanded } else { Required::Waived };
            Some(quorate_aws::find(service, action).ok()?.check_mocked(result, required))
        }
    }

    fn invoke(&self, invocation: Invocation) -> BoxFuture<'_, Result<Value, CallFailure>> {
        self.tasks.invoke(Invocation { author: self.user.clone(), ..invocation })
    }
}

fn action(need: Need<'_>) -> Action<'_> {
    let (right, resource, name) = match need {
        Need::User => return Action::Use,
        Need::Machine(right, name) => (right, Resource::Workflow, name),
        Need::Activity(right, name) => (right, Resource::Activity, name),
    };
    let verb = match right {
        Right::See => Verb::See,
        Right::Run => Verb::Run,
        Right::Change => Verb::Change,
    };
    Action::On(verb, resource, name.unwrap_or_default()) // only the pattern `*` matches the empty name
}

/// A refusal of credentials or permissions, under the name that AWS's clients know.
#[must_use]
pub fn exception(error: &Error) -> Exception {
    let (status, name) = match error {
        Error::NoCredentials => (401, "MissingAuthenticationTokenException"),
        Error::InvalidToken | Error::OldToken => (401, "UnrecognizedClientException"),
        Error::InvalidSignature => (403, "InvalidSignatureException"),
        Error::PermissionDenied | Error::Users(_) => (403, "AccessDeniedException"),
        Error::OverRate { .. } => (400, "ThrottlingException"),
        Error::UserOverQuota => {
            return Exception::new(400, "ExecutionLimitExceeded", format!("{error}: the user's quota is used up"));
        }
        _ => (503, "ServiceUnavailable"),
    };
    Exception::new(status, name, error.to_string())
}
