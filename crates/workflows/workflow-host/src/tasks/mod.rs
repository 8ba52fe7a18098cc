//! What the tasks of a workflow can call. Requests to the cluster have the rights of the definition's author. Other servers are reached
//! only if the node's configuration names them.

pub(crate) mod aws;
mod commit;
pub(crate) mod integrations;
mod keys;
pub(crate) mod locks;
pub(crate) mod receivers;
pub(crate) mod services;
mod web;

use std::sync::Arc;
use std::time::Duration;

use quorate_frontend::auth::Caller;
use quorate_frontend::{Call, Error, Frontend};
use quorate_herd::{Error as HerdError, FIRST_SHARD, Herd, Invocation};
use quorate_node::config::{StatusEventsConfig, WorkflowsConfig};
use quorate_postgres::Committer;
use quorate_spans::Tracer;
use quorate_states_language::definition::Resource;
use quorate_states_language::execution::{CallFailure, Callee, UNSUPPORTED};
use quorate_stepfunctions::Api;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::stores::{classified, until_exists};
use aws::AwsTasks;
pub(crate) use commit::watch_databases;
use integrations::table::Service;
use services::{ServiceTask, ServiceTasks};
use web::Web;

/// What is said of an unknown task that begins with `quorate:`.
pub(crate) const OWN_TASKS: &str = "Quorate's own tasks are quorate:txn, quorate:commit, quorate:sendSignal, quorate:waitForSignal, quorate:changeService and quorate:readVerdict";
/// How long a task pauses before it repeats a request that the cluster has not answered.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

pub(crate) struct NodeTasks {
    pub frontend: Frontend,
    pub api: Api,
    pub aws: AwsTasks,
    herd: Herd,
    services: Arc<dyn ServiceTasks>,
    web: Web,
    committer: Committer,
    status_events: StatusEventsConfig,
    tracer: Option<Arc<Tracer>>,
    has_lambda_endpoint: bool,
    has_origins: bool,
}

/// What a task that Quorate has needs of a node's settings.
#[derive(Clone, Copy)]
pub(crate) enum Need<'a> {
    Nothing,
    Functions,
    Origins,
    /// That all nodes know the tasks on services.
    Upgrade,
    /// The service with this name in `[workflows.aws]`.
    Service(&'a str),
}

pub(crate) fn check(config: &WorkflowsConfig) -> Result<(), String> {
    Committer::check(&config.databases)?;
    aws::client(config)?;
    let (web, events) = (Web::new(config)?, config.status_events.as_ref());
    let checked =
        receivers::subscriptions(events, false).and_then(|_| events.map_or(Ok(()), |it| web.check_webhook(it)));
    checked.map_err(|why| format!("[workflows.status_events]: {why}"))
}

impl NodeTasks {
    pub fn new(
        frontend: Frontend,
        herd: &Herd,
        api: Api,
        services: Arc<dyn ServiceTasks>,
        config: &WorkflowsConfig,
        tracer: Option<Arc<Tracer>>,
    ) -> Result<Self, String> {
        let committer = commit::committer(&frontend, Some(herd.clone()), config)?;
        let aws = AwsTasks::new(frontend.clone(), config)?;
        let has_lambda_endpoint = config.lambda_endpoint.is_some();
        let has_origins = !config.http_allowed.is_empty() || !config.connections.is_empty();
        let (herd, web) = (herd.clone(), Web::new(config)?);
        let status_events = config.status_events.clone().unwrap_or_default();
        Ok(Self {
            frontend,
            api,
            aws,
            herd,
            services,
            web,
            committer,
            status_events,
            tracer,
            has_lambda_endpoint,
            has_origins,
        })
    }

    /// How a task of this author that has this need would fail at this node.
    pub async fn obstacle(&self, need: Need<'_>, author: Option<&str>) -> Option<CallFailure> {
        let unset = |setting| {
            let cause = format!("the node's configuration has no `{setting}` in [workflows]");
            Some(CallFailure::new(UNSUPPORTED, cause))
        };
        let service = match need {
            Need::Origins if !self.has_origins => return unset("http_allowed"),
            Need::Functions if self.has_lambda_endpoint => return None,
            Need::Functions if !self.aws.client.is_configured("lambda") => return unset("lambda_endpoint"),
            Need::Functions => "lambda",
            Need::Service(service) => service,
            Need::Upgrade => return services::check_level(&self.frontend).await.err(),
            Need::Nothing | Need::Origins => return None,
        };
        self.aws.permit(service, author).await.err()
    }

    /// What this node's settings lack for an HTTP task with these parameters, of which the computed ones are null.
    pub fn http_obstacle(&self, parameters: &Value) -> Option<String> {
        self.web.obstacle(parameters).filter(|_| self.has_origins) // otherwise `obstacle` has said all
    }

    /// Whether a call of this resource has a key of `[workflows.aws]`.
    fn is_signed(&self, resource: &Resource) -> bool {
        match Callee::of(resource) {
            Callee::Function => !self.has_lambda_endpoint && self.aws.client.is_configured("lambda"),
            callee => callee == Callee::Aws,
        }
    }

    /// Runs a task of Step Functions on a state machine that stays on AWS.
    pub async fn call_remote(&self, invocation: &Invocation) -> Result<Value, CallFailure> {
        match &invocation.resource {
            Resource::Service { service, pattern, .. } if service == "states" => {
                integrations::remote::start(&self.aws, *pattern, invocation).await
            }
            Resource::Service { operation, .. } => self.aws.invoke("sfn", operation, invocation).await,
            Resource::Activity(_) | Resource::Lambda(_) => unreachable!("only a service names a state machine"),
        }
    }

    /// Runs a task that is no call of Step Functions itself.
    pub async fn call(&self, invocation: Invocation) -> Result<Value, CallFailure> {
        if invocation.role_arn.is_some() && self.is_signed(&invocation.resource) {
            self.aws.permit_roles().await?;
        }
        let (service, operation) = match &invocation.resource {
            Resource::Lambda(arn) => return self.web.call_function(&self.aws, arn, &invocation).await,
            Resource::Activity(_) => ("activity", ""),
            Resource::Service { service, operation, .. } => (service.as_str(), operation.as_str()),
        };
        if let Some(service) = service.strip_prefix("aws-sdk:").filter(|service| *service != "sfn") {
            return self.aws.invoke(service, operation, &invocation).await;
        }
        if let (Some(service), Resource::Service { pattern, .. }) = (Service::named(service), &invocation.resource) {
            return integrations::invoke(&self.aws, service, operation, *pattern, &invocation).await;
        }
        match (service, operation) {
            ("http", "invoke") => self.web.invoke_http(&self.frontend, &invocation).await,
            ("lambda", "invoke") => self.web.invoke_lambda(&self.aws, &invocation).await,
            ("quorate", "txn") => keys::run(&self.frontend, &invocation).await,
            ("quorate", "commit") => commit::run(&self.frontend, &self.committer, &invocation).await,
            ("quorate", "changeService") => self.services.change(self.service_task(&invocation).await?).await,
            ("quorate", "readVerdict") => self.services.read_verdict(self.service_task(&invocation).await?).await,
            ("quorate", "waitForSignal") => {
                Err(CallFailure::new(UNSUPPORTED, "only an execution has an inbox: give the test a mock"))
            }
            ("quorate", _) => Err(CallFailure::new("Quorate.Unsupported", OWN_TASKS)),
            _ => {
                let cause = format!("Quorate cannot call {service}:{operation}. Let a worker of an activity do it");
                Err(CallFailure::new("Quorate.Unsupported", cause))
            }
        }
    }

    async fn service_task<'t>(&'t self, invocation: &'t Invocation) -> Result<ServiceTask<'t>, CallFailure> {
        services::check_level(&self.frontend).await?;
        Ok(ServiceTask::new(&self.frontend, &self.herd, invocation))
    }

    /// Does the background work, until the future is dropped.
    pub async fn run(&self) {
        let create_decisions = async {
            until_exists(&self.frontend, FIRST_SHARD).await; // a read starts the engine, too, and must create nothing
            self.committer.create_decisions().await;
        };
        tokio::join!(self.api.run(), create_decisions, self.committer.clone().recover());
    }
}

/// The context of a task's requests. An author without a name wrote the definition while authentication was off.
pub(crate) fn call_of(author: Option<&str>) -> Call {
    Call { caller: author.map(Caller::author).unwrap_or_default(), ..Call::default() }
}

fn parameters<T: DeserializeOwned>(value: &Value) -> Result<T, CallFailure> {
    if !value.is_object() {
        return Err(CallFailure::new("States.Runtime", "the task's parameters must be an object"));
    }
    T::deserialize(value)
        .map_err(|error| CallFailure::new("States.Runtime", format!("the task's parameters are not valid: {error}")))
}

/// Repeats a request to the cluster that is safe to repeat, while the cluster does not answer or a rate refuses it. Only a timeout of
/// the task ends that, since trouble of the cluster is no error of the workflow.
async fn insist<T, F: Future<Output = Result<T, Error>>>(request: impl Fn() -> F) -> Result<T, CallFailure> {
    let mut is_unknown = false;
    loop {
        let error = match request().await {
            Ok(answer) => return Ok(answer),
            Err(error) => error,
        };
        let refusal = if error.is_about_access() { "States.Permissions" } else { "Quorate.Refused" };
        match classified(error) {
            HerdError::Refused(cause) => return Err(CallFailure { is_unknown, ..CallFailure::new(refusal, cause) }),
            HerdError::Unavailable(_) => {}
            HerdError::Unknown(_) => is_unknown = true,
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}
