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

pub(crate) struct Sender<'t> {
    tasks: &'t NodeTasks,
    call: Call,
    user: Option<String>,
    region: String,
    account: String,
    pub invocation_id: Option<String>,
}

impl<'t> Sender<'t> {
    /// Fails unless the caller is a user, or authentication is off.
    pub async fn identified(
        tasks: &'t NodeTasks,
        caller: Caller,
        region: String,
        account: String,
    ) -> Result<Self, Exception> {
        let user = tasks.frontend.auth.user_of(&caller).await.map_err(|error| exception(&error))?;
        Ok(Self { tasks, call: Call { caller, ..Call::default() }, user, region, account, invocation_id: None })
    }

    /// Counts an operation that begins new work for the user's rate. A refusal of any other would only delay work that goes on.
    pub fn admit(&self, target: &str) -> Result<(), Exception> {
        let begins_work =
            matches!(target.rsplit('.').next(), Some("StartExecution" | "StartSyncExecution" | "TestState"));
        match &self.user {
            Some(user) if begins_work => {
                self.tasks.frontend.tenants.admit_user(user).map_err(|error| exception(&error))
            }
            _ => Ok(()),
        }
    }

    pub fn author_of(tasks: &'t NodeTasks, invocation: &Invocation) -> Self {
        let field = |at| invocation.execution_arn.split(':').nth(at).unwrap_or_default().to_owned();
        let invocation_id = Some(format!("{}/{}/{}", invocation.run, invocation.operation_id, invocation.attempt));
        Self {
            tasks,
            call: call_of(invocation.author.as_deref()),
            user: invocation.author.clone(),
            region: field(3),
            account: field(4),
            invocation_id,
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

    fn check<'a>(&'a self, need: Need<'a>) -> BoxFuture<'a, Result<(), Exception>> {
        // Only the pattern `*` matches the empty name.
        let on = |right, resource, name: Option<&'a str>| {
            let verb = match right {
                Right::See => Verb::See,
                Right::Run => Verb::Run,
                Right::Change => Verb::Change,
            };
            Action::On(verb, resource, name.unwrap_or_default())
        };
        let action = match need {
            Need::User => Action::Use,
            Need::Machine(right, name) => on(right, Resource::Workflow, name),
            Need::Activity(right, name) => on(right, Resource::Activity, name),
        };
        Box::pin(async move {
            self.tasks.frontend.gate.authorize(&self.call, action).await.map(drop).map_err(|error| exception(&error))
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

/// A refusal of credentials or permissions, under the name that AWS's clients know.
#[must_use]
pub fn exception(error: &Error) -> Exception {
    let (status, name) = match error {
        Error::NoCredentials => (401, "MissingAuthenticationTokenException"),
        Error::InvalidToken | Error::OldToken => (401, "UnrecognizedClientException"),
        Error::InvalidSignature => (403, "InvalidSignatureException"),
        Error::PermissionDenied | Error::Users(_) => (403, "AccessDeniedException"),
        Error::OverRate { .. } => (400, "ThrottlingException"),
        _ => (503, "ServiceUnavailable"),
    };
    Exception::new(status, name, error.to_string())
}
