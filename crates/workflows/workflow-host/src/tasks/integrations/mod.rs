//! AWS's optimized integrations, such as `dynamodb:putItem` and `ecs:runTask.sync`, on the signed caller.
//!
//! | file | what |
//! |------|------|
//! | `table` | the services, their actions, and how each job is followed |
//! | `dialect` | where an integration differs from the API that it calls |
//! | `jobs` | `.sync`: waits for a job, or stops it |
//! | `bedrock`, `api_gateway` | the two integrations that pass a body through |
//! | `remote` | `states:startExecution` for a state machine that stays on AWS |
//! | `s3` | objects, for Bedrock and for map runs |
//! | `reader`, `file`, `writer` | the `ItemReader` of a map run, each object that it reads, and the `ResultWriter` |
//!
//! On AWS most of these go through the first SDK for Java, and definitions depend on what that does: members begin with a capital, times
//! are milliseconds, results have `SdkHttpMetadata`, and errors are named after Java's classes.

mod api_gateway;
mod bedrock;
mod dialect;
mod file;
mod jobs;
mod reader;
pub(crate) mod remote;
mod s3;
pub(crate) mod table;
mod writer;

use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use quorate_aws::{Answer, Error, Names, Raw, Refusal};
use quorate_herd::{Invocation, Spool};
use quorate_states_language::definition::Pattern;
use quorate_states_language::execution::{CallFailure, Export, JOB_MEMBER, Reading, UNSUPPORTED};
use serde_json::Value;

use super::aws::{self, AwsTasks, Principal};
pub(crate) use jobs::{await_job, stop_job};
pub(super) use reader::OpenDatasets;
use table::Service;

/// One call of an integration.
struct Integration<'a> {
    aws: &'a AwsTasks,
    service: &'static Service,
    invocation: &'a Invocation,
}

/// Carries out a task on a service of the table. With `.sync`, the result has the handle of the job.
pub(super) async fn invoke(
    aws: &AwsTasks,
    service: &'static Service,
    action: &str,
    pattern: Pattern,
    invocation: &Invocation,
) -> Result<Value, CallFailure> {
    let job = service.job(action).filter(|_| pattern == Pattern::Sync);
    let has_pattern = job.is_some() || matches!(pattern, Pattern::RequestResponse | Pattern::WaitForTaskToken);
    if !has_pattern || !service.supported().any(|known| known == action) {
        let cause = format!("Quorate cannot call {}:{action}{}", service.name, pattern.suffix());
        return Err(CallFailure::new(UNSUPPORTED, cause));
    }
    aws.permit(service.sdk_of(action), invocation.author.as_deref()).await?;
    if !invocation.parameters.is_object() {
        return Err(invalid("they must be an object"));
    }
    let integration = Integration { aws, service, invocation };
    let mut result = match (service.name, action) {
        ("apigateway", _) => integration.invoke_api().await?,
        ("bedrock", "invokeModel") => integration.invoke_model().await?,
        ("s3", "getObject") => integration.read_file().await?,
        ("s3", "listObjectsV2") => integration.list_objects().await?,
        ("s3", _) => integration.write_results().await?,
        _ => {
            let parameters = dialect::request(service.name, action, pattern, invocation)?;
            let answer = integration.call(dialect::api_action(service.name, action), &parameters).await?;
            dialect::result(service.name, action, pattern, &invocation.parameters, answer)?
        }
    };
    if let Some(job) = job {
        result[JOB_MEMBER] = integration.handle(job, &result)?.into();
    }
    Ok(result)
}

/// Counts the dataset of a map run, or reads its next window.
pub(crate) async fn read(aws: &AwsTasks, invocation: &Invocation, reading: &Reading) -> Result<Value, CallFailure> {
    let s3 = Integration::of_s3(aws, invocation).await?;
    s3.read(reading).await
}

/// Writes the results of a map run.
pub(crate) async fn export(
    aws: &AwsTasks,
    invocation: &Invocation,
    export: &Export,
    spool: &Spool,
) -> Result<Value, CallFailure> {
    let s3 = Integration::of_s3(aws, invocation).await?;
    s3.export(export, spool).await
}

impl<'a> Integration<'a> {
    async fn of_s3(aws: &'a AwsTasks, invocation: &'a Invocation) -> Result<Self, CallFailure> {
        aws.permit("s3", invocation.author.as_deref()).await?;
        if !invocation.parameters.is_object() {
            return Err(invalid("they must be an object"));
        }
        Ok(Self { aws, service: Service::named("s3").expect("the table has S3"), invocation })
    }

    async fn call(&self, action: &str, parameters: &Value) -> Result<Answer, CallFailure> {
        let answer = self.aws.call(self.service.sdk, action, parameters, Names::Pascal, self.invocation).await?;
        answer.map_err(|error| failure(self.service, error))
    }

    /// Sends a request whose body passes through, and takes any status but 2xx for the service's error.
    async fn send(
        &self,
        service: &str,
        request: Request<Bytes>,
        within: Duration,
        bytes_max: usize,
    ) -> Result<Response<Bytes>, Error> {
        let principal = Principal::of(self.invocation);
        let raw = Raw { service, request, within, bytes_max, behalf: self.aws.behalf(&principal), host_prefix: None };
        let response = self.aws.client.send(raw).await?;
        if response.status().is_success() {
            Ok(response)
        } else {
            Err(Error::Refused(Box::new(Refusal::of(&response))))
        }
    }
}

/// Names an error as the first SDK for Java does.
fn failure(service: &Service, error: Error) -> CallFailure {
    let is_unknown = error.is_unknown();
    let Error::Refused(refusal) = error else { return aws::failure(service.prefix, error) };
    let Refusal { code, exception, message, status, request_id, .. } = *refusal;
    let client = service.client;
    let class = exception.unwrap_or_else(|| format!("{}Exception", client.trim_end_matches("v2").replace(' ', "")));
    let id = request_id.as_deref().unwrap_or("null");
    let cause = format!(
        "{message} (Service: {client}; Status Code: {status}; Error Code: {code}; Request ID: {id}; Proxy: null)"
    );
    CallFailure { error: format!("{}.{class}", service.prefix), cause, is_unknown }
}

fn invalid(why: impl std::fmt::Display) -> CallFailure {
    CallFailure::new("States.Runtime", format!("the task's parameters are not valid: {why}"))
}

/// A text as it is, and any other value as JSON.
fn text_of(value: &Value) -> String {
    value.as_str().map_or_else(|| quorate_states_language::json::text(value), str::to_owned)
}

/// A body as JSON, or else as a text.
fn value_of(body: &[u8]) -> Value {
    let text = String::from_utf8_lossy(body);
    quorate_states_language::json::parse(text.trim_start_matches('\u{feff}')).unwrap_or_else(|_| text.into())
}
