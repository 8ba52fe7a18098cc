//! Tasks on AWS's services: `aws-sdk:SERVICE:ACTION`, and what the optimized integrations share with it.
//!
//! The node's key may do more than a user of the cluster should. So while authentication is on, a definition may use it only if its author
//! has `root` or a role that the settings name.

use std::collections::BTreeMap;

use quorate_aws::{Answer, Aws, Behalf, Call, Error, Issuer, Key, KeySource, Names, Operation, Settings, Unknown};
use quorate_frontend::Frontend;
use quorate_frontend::auth::{Caller, Identity};
use quorate_herd::Invocation;
use quorate_model::Feature;
use quorate_node::config::{AwsConfig, WorkflowsConfig};
use quorate_states_language::definition::{Pattern, Resource};
use quorate_states_language::execution::CallFailure;
use quorate_tls::ClientOptions;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::integrations::OpenDatasets;
use super::{call_of, insist};

pub(crate) struct AwsTasks {
    pub client: Aws,
    pub datasets: OpenDatasets,
    frontend: Frontend,
    config: AwsConfig,
}

/// The longest answer that a trigger takes from SQS: ten messages of 1 MiB, with their escapes.
const MESSAGES_BYTES_MAX: usize = 32 << 20;

/// Whose rights and region a call has. The handle of a job stores it, so the names are a stored format.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Principal {
    /// The role in the state's `Credentials`.
    pub role_arn: Option<String>,
    /// This and the next are missing in the handles of earlier releases.
    pub machine_arn: Option<String>,
    pub machine_role_arn: Option<String>,
}

impl Principal {
    pub fn of(invocation: &Invocation) -> Self {
        let fields: Vec<_> = invocation.execution_arn.split([':', '/']).take(7).collect();
        let machine_arn = fields.get(6).map(|name| format!("{}:stateMachine:{name}", fields[..5].join(":")));
        Self {
            role_arn: invocation.role_arn.clone(),
            machine_arn,
            machine_role_arn: Some(invocation.machine_role_arn.clone()),
        }
    }
}

impl AwsTasks {
    pub fn new(frontend: Frontend, config: &WorkflowsConfig) -> Result<Self, String> {
        let client = client(config)?;
        Ok(Self { client, datasets: OpenDatasets::default(), frontend, config: config.aws.clone().unwrap_or_default() })
    }

    pub fn assumes_machine_roles(&self) -> bool {
        self.config.assume_machine_role
    }

    pub fn behalf<'p>(&self, principal: &'p Principal) -> Behalf<'p> {
        let machine_role = principal.machine_role_arn.as_deref().filter(|_| self.assumes_machine_roles());
        Behalf { machine_arn: principal.machine_arn.as_deref(), roles: [machine_role, principal.role_arn.as_deref()] }
    }

    /// Whether a task of Step Functions names a state machine that stays on AWS, or something of one.
    pub fn is_remote(&self, invocation: &Invocation) -> bool {
        let Resource::Service { service, .. } = &invocation.resource else { return false };
        let members = ["StateMachineArn", "ExecutionArn", "MapRunArn"];
        let arn = members.iter().find_map(|member| invocation.parameters.get(member)?.as_str());
        let Some(name) = arn.and_then(|arn| arn.split([':', '/']).nth(6)) else { return false };
        let matches =
            |pattern: &String| pattern.strip_suffix('*').map_or(pattern == name, |stem| name.starts_with(stem));
        matches!(service.as_str(), "states" | "aws-sdk:sfn") && self.config.remote_machines.iter().any(matches)
    }

    /// Makes a call that is no task's. Permissions are up to the caller.
    pub async fn call_for(
        &self,
        principal: &Principal,
        service: &str,
        action: &str,
        parameters: &Value,
    ) -> Result<Answer, Error> {
        let operation = operation(service, action).await.expect("the table has each action that the node calls itself");
        let bytes_max = (action == "receiveMessage").then_some(MESSAGES_BYTES_MAX);
        self.client
            .call(Call {
                operation,
                parameters,
                names: Names::Pascal,
                token: None,
                behalf: self.behalf(principal),
                bytes_max,
            })
            .await
    }

    /// Carries out `aws-sdk:SERVICE:ACTION`.
    pub async fn invoke(&self, service: &str, action: &str, invocation: &Invocation) -> Result<Value, CallFailure> {
        if is_job(invocation) {
            return Err(CallFailure::new("Quorate.Unsupported", "tasks with `aws-sdk:` have no `.sync`, as on AWS"));
        }
        let operation = operation(service, action).await?;
        match self.call(service, action, &invocation.parameters, Names::Sdk, invocation).await? {
            Ok(answer) => Ok(answer.result),
            Err(error) => {
                let failure = failure(operation.error_prefix(), error);
                Err(CallFailure { is_unknown: failure.is_unknown && !operation.only_reads(), ..failure })
            }
        }
    }

    /// Makes a call for a task. The outer error says that it may not, or that there is no such action.
    pub async fn call(
        &self,
        service: &str,
        action: &str,
        parameters: &Value,
        names: Names,
        invocation: &Invocation,
    ) -> Result<Result<Answer, Error>, CallFailure> {
        let operation = operation(service, action).await?;
        self.permit(service, invocation.author.as_deref()).await?;
        let (Invocation { operation_id, attempt, .. }, principal) = (invocation, Principal::of(invocation));
        // With the token of a job that has failed, a retry would get that job again. With a new task token, it would be refused.
        let is_awaited = !matches!(invocation.resource, Resource::Service { pattern: Pattern::RequestResponse, .. });
        let is_new_job = is_awaited && *attempt > 0;
        let token = if is_new_job { format!("{operation_id}-{attempt}") } else { operation_id.clone() };
        let call = Call {
            operation,
            parameters,
            names,
            token: Some(&token),
            behalf: self.behalf(&principal),
            bytes_max: None,
        };
        Ok(self.client.call(call).await)
    }

    /// Fails while a node could drop the role of a task, which would then be undone with the node's own key.
    pub async fn permit_roles(&self) -> Result<(), CallFailure> {
        if self.frontend.topology.reaches(Feature::TaskRoles).await {
            return Ok(());
        }
        let cause = format!("`Credentials` needs {}: upgrade all nodes", Feature::TaskRoles);
        Err(CallFailure::new("Quorate.Unsupported", cause))
    }

    /// Gives a cluster that has just been founded a moment to reach the feature level from which map runs stream.
    pub async fn wait_for_streams(&self) {
        self.frontend.topology.reaches(Feature::StreamedMapRuns).await;
    }

    /// Fails unless the service is configured, and the author may use its key.
    pub async fn permit(&self, service: &str, author: Option<&str>) -> Result<(), CallFailure> {
        if !self.client.is_configured(service) {
            return Err(failure(service, Error::not_configured(service)));
        }
        let own = self.config.services.get(service).and_then(|own| own.roles.as_deref());
        if has_role(&self.frontend, author, own.or(self.config.roles.as_deref()).unwrap_or_default()).await? {
            return Ok(());
        }
        let table = table_name(own.map(|_| service));
        let cause = match author.map(Caller::name_of_author) {
            Some(user) => format!("{user}, who wrote the definition, has none of the `roles` in {table}"),
            None => format!("the definition has no author: update it as a user with one of the `roles` in {table}"),
        };
        Err(CallFailure::new("States.Permissions", cause))
    }
}

/// Whether the author has `root` or one of the roles, or authentication is off.
pub(crate) async fn has_role(frontend: &Frontend, author: Option<&str>, roles: &[String]) -> Result<bool, CallFailure> {
    let caller = call_of(author).caller;
    Ok(match insist(|| frontend.auth.identity_of(&caller)).await? {
        Identity::Unchecked => true,
        Identity::Anonymous => false,
        Identity::User { roles: held, is_root, .. } => is_root || held.iter().any(|role| roles.contains(role)),
    })
}

/// An error under the name and with the cause that AWS's SDK integrations give it.
pub(crate) fn failure(prefix: &str, error: Error) -> CallFailure {
    let is_unknown = error.is_unknown();
    let failure = match error {
        Error::NotConfigured(why) => CallFailure::new("Quorate.Unsupported", why),
        Error::Invalid(why) => {
            CallFailure::new("States.Runtime", format!("the task's parameters are not valid: {why}"))
        }
        Error::Unsent(why) | Error::Broken(why) => CallFailure::new(&format!("{prefix}.SdkClientException"), why),
        Error::TooLong(_) => CallFailure::new("States.DataLimitExceeded", error),
        Error::Refused(refusal) => {
            let name = refusal.exception.unwrap_or_else(|| format!("{prefix}Exception"));
            let (status, id) = (refusal.status, refusal.request_id.as_deref().unwrap_or("null"));
            let host_id = refusal.headers.get("x-amz-id-2").and_then(|id| id.to_str().ok());
            let host_id = host_id.map(|id| format!(", Extended Request ID: {id:.256}")).unwrap_or_default();
            let cause =
                format!("{} (Service: {prefix}, Status Code: {status}, Request ID: {id}{host_id})", refusal.message);
            CallFailure::new(&format!("{prefix}.{name}"), cause)
        }
    };
    CallFailure { is_unknown, ..failure }
}

async fn operation(service: &str, action: &str) -> Result<Operation, CallFailure> {
    quorate_aws::unpack(service).await;
    quorate_aws::find(service, action).map_err(|unknown| {
        let (Unknown::Service { nearest } | Unknown::Action { nearest }) = unknown;
        let advice = nearest.map_or("Let a worker of an activity do it".into(), |name| format!("Did you mean {name}?"));
        CallFailure::new("Quorate.Unsupported", format!("Quorate cannot call aws-sdk:{service}:{action}. {advice}"))
    })
}

fn is_job(invocation: &Invocation) -> bool {
    matches!(invocation.resource, Resource::Service { pattern: Pattern::Sync | Pattern::Sync2, .. })
}

/// The caller that the settings describe. What a service's table lacks comes from `[workflows.aws]`.
pub(super) fn client(config: &WorkflowsConfig) -> Result<Aws, String> {
    let located = |(service, why): (Option<String>, String)| format!("{}: {why}", table_name(service.as_deref()));
    let common = config.aws.clone().unwrap_or_default();
    let common_key = key_source(&common).map_err(|why| located((None, why)))?;
    let mut services = BTreeMap::new();
    for (service, own) in &common.services {
        let wrong = |why: &str| located((Some(service.clone()), why.to_owned()));
        if !own.services.is_empty() {
            return Err(wrong("a service has no `services` of its own"));
        }
        if own.assume_machine_role || !own.remote_machines.is_empty() {
            return Err(wrong("`assume_machine_role` and `remote_machines` belong into [workflows.aws]"));
        }
        let endpoint =
            own.endpoint.clone().or(common.endpoint.clone()).ok_or_else(|| wrong("`endpoint` is missing"))?;
        let key = key_source(own).map_err(|why| wrong(&why))?.or(common_key.clone());
        let region = own.region.clone().or(common.region.clone());
        services.insert(service.clone(), Settings { endpoint, region, key });
    }
    let settings = common.endpoint.map(|endpoint| Settings { endpoint, region: common.region, key: common_key });
    let tls = if config.aws.is_some() {
        let options = ClientOptions { cacert: config.ca_file.clone(), ..ClientOptions::default() };
        options.connector().map_err(|error| error.to_string())
    } else {
        Err("no service is configured".to_owned()) // reading the system's CAs takes time
    };
    let has_web_identity = common
        .services
        .values()
        .map(|own| &own.credentials)
        .chain([&common.credentials])
        .flatten()
        .any(|it| it == "web_identity");
    let client = Aws::new(settings, services, tls).map_err(located)?;
    let needs = [
        (common.assume_machine_role, "`assume_machine_role`", "sts"),
        (has_web_identity, "a web identity", "sts"),
        (!common.remote_machines.is_empty(), "`remote_machines`", "sfn"),
        (
            config.status_events.as_ref().is_some_and(|events| events.bus.is_some()),
            "`bus` in [workflows.status_events]",
            "eventbridge",
        ),
    ];
    match needs.into_iter().find(|(is_set, _, service)| *is_set && !client.is_configured(service)) {
        Some((_, setting, service)) => {
            Err(located((None, format!("{setting} needs an `endpoint`, for all services or for `{service}`"))))
        }
        None => Ok(client),
    }
}

fn key_source(config: &AwsConfig) -> Result<Option<KeySource>, String> {
    let AwsConfig { access_key_id, secret_access_key, session_token, credentials_file, profile, .. } = config.clone();
    match (access_key_id, secret_access_key, session_token, credentials_file, profile) {
        (None, None, None, None, None) => {
            config.credentials.as_deref().map(|name| Issuer::named(name).map(KeySource::Issued)).transpose()
        }
        _ if config.credentials.is_some() => {
            Err("with `credentials`, give no key and no `credentials_file`".to_owned())
        }
        (Some(id), Some(secret), session_token, None, None) => {
            Ok(Some(KeySource::Given(Key { id, secret, session_token })))
        }
        (None, None, None, Some(path), profile) => {
            Ok(Some(KeySource::File { path, profile: profile.unwrap_or_else(|| "default".to_owned()) }))
        }
        _ => {
            Err("give either `access_key_id` and `secret_access_key`, or `credentials_file` and perhaps its `profile`"
                .to_owned())
        }
    }
}

fn table_name(service: Option<&str>) -> String {
    service.map_or("[workflows.aws]".to_owned(), |service| format!("[workflows.aws.services.{service}]"))
}
