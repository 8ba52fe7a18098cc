//! Objects in S3, and requests that outlast its passing errors. The bodies of Bedrock are held in memory as a whole. So are the items and
//! the results of a map run that has begun below feature level 10; later ones have `reader` and `writer`.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::request::Builder;
use http::{Method, Request, Response};
use quorate_aws::{Error, Names};
use quorate_sigv4::encode;
use quorate_states_language::dataset::NOT_ITERABLE;
use quorate_states_language::execution::{CallFailure, READ_BYTES_MAX, READER_FAILED};
use quorate_states_language::{json, time};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::table::Service;
use super::{Integration, failure, invalid};
use crate::tasks::parameters;

const OBJECT_TIMEOUT: Duration = Duration::from_secs(120);
/// How many keys one request lists, so that its answer is small enough also with long keys.
const PAGE_KEYS_MAX: usize = 200;
/// How many pages a listing may have, since a page may be empty.
const PAGES_MAX: usize = 1000;
/// How often a request of a map run is repeated, and after what pause at first. The pauses double, and add up to 51 s.
const RETRIES_MAX: u32 = 9;
const FIRST_PAUSE: Duration = Duration::from_millis(100);

/// Where an object is. The names are a stored format.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Object {
    pub bucket: String,
    pub key: String,
    version_id: Option<String>,
    expected_bucket_owner: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Export {
    bucket: String,
    #[serde(default)]
    prefix: String,
    map_run_arn: String,
    /// An array, or JSON Lines.
    results: Value,
}

impl Integration<'_> {
    pub(super) async fn read_file(&self) -> Result<Value, CallFailure> {
        self.aws.wait_for_streams().await;
        let bytes = self.get(&parameters(&self.invocation.parameters)?, READ_BYTES_MAX).await?;
        let text = str::from_utf8(&bytes).map_err(|_| invalid("the object is not text in UTF-8"))?;
        Ok(json!({"Body": text.trim_start_matches('\u{feff}')}))
    }

    pub(super) async fn list_objects(&self) -> Result<Value, CallFailure> {
        self.aws.wait_for_streams().await;
        let mut request = self.invocation.parameters.clone();
        request["MaxKeys"] = PAGE_KEYS_MAX.into();
        let (mut items, mut bytes) = (Vec::new(), 0);
        for _ in 0..PAGES_MAX {
            let page = self.call("listObjectsV2", &request).await?.result;
            for object in page["Contents"].as_array().into_iter().flatten() {
                let item = listed_item(object);
                bytes += json::text(&item).len();
                items.push(item);
            }
            // The interpreter refuses a listing that is too long, unless `MaxItems` wants only its beginning.
            match page.get("NextContinuationToken").filter(|_| bytes <= READ_BYTES_MAX) {
                Some(token) => request["ContinuationToken"] = token.clone(),
                None => return Ok(json!({"Items": items})),
            }
        }
        Err(CallFailure::new("States.DataLimitExceeded", format!("the listing has more than {PAGES_MAX} pages")))
    }

    pub(super) async fn write_results(&self) -> Result<Value, CallFailure> {
        let Export { bucket, prefix, map_run_arn, results } = parameters(&self.invocation.parameters)?;
        let run = map_run_arn.rsplit(':').next().unwrap_or_default();
        let folder = if prefix.is_empty() { run.to_owned() } else { format!("{}/{run}", prefix.trim_end_matches('/')) };
        let object = |name: &str| Object::new(bucket.clone(), format!("{folder}/{name}"));
        let (results, extension) = match results {
            Value::String(lines) => (lines.lines().filter_map(|line| json::parse(line).ok()).collect(), "jsonl"),
            Value::Array(results) => (results, "json"),
            _ => return Err(invalid("s3:putObject is the Resource of a ResultWriter")),
        };
        let (failed, succeeded): (Vec<_>, Vec<_>) = results.into_iter().map(with_dates_as_text).partition(has_failed);
        let mut files = json!({"FAILED": [], "PENDING": [], "SUCCEEDED": []});
        for (status, results) in [("FAILED", failed), ("SUCCEEDED", succeeded)] {
            let text: String = match extension {
                _ if results.is_empty() => continue,
                "jsonl" => results.iter().map(|result| json::text(result) + "\n").collect(),
                _ => json::text(&results.into()),
            };
            let file = object(&format!("{status}_0.{extension}"));
            files[status] = json!([{"Key": file.key, "Size": text.len()}]);
            self.put(&file, text.into(), "application/json").await?;
        }
        let content = json!({"DestinationBucket": bucket, "MapRunArn": map_run_arn, "ResultFiles": files});
        let manifest = object("manifest.json");
        self.put(&manifest, json::text(&content).into(), "application/json").await?;
        Ok(json!({"Bucket": manifest.bucket, "Key": manifest.key}))
    }

    pub(super) async fn get(&self, object: &Object, bytes_max: usize) -> Result<Bytes, CallFailure> {
        let request = object.request(Method::GET, "")?.body(Bytes::new()).map_err(invalid)?;
        let response = self.send("s3", request, OBJECT_TIMEOUT, bytes_max).await.map_err(s3_failure)?;
        Ok(response.into_body())
    }

    pub(super) async fn put(&self, object: &Object, body: Bytes, kind: &str) -> Result<(), CallFailure> {
        let request = object.request(Method::PUT, "")?.header(CONTENT_TYPE, kind).body(body).map_err(invalid)?;
        self.send("s3", request, OBJECT_TIMEOUT, json::DATA_BYTES_MAX).await.map(drop).map_err(s3_failure)
    }

    /// Sends a request that is safe to repeat, until S3 answers it.
    pub(super) async fn insist_on(
        &self,
        request: Builder,
        body: Bytes,
        bytes_max: usize,
    ) -> Result<Response<Bytes>, Error> {
        let request = request.body(body).map_err(|error| Error::Invalid(error.to_string()))?;
        let mut retries = 0;
        loop {
            match self.send("s3", request.clone(), OBJECT_TIMEOUT, bytes_max).await {
                Err(error) if is_worth_retrying(&error, &mut retries).await => {}
                outcome => return outcome,
            }
        }
    }

    /// The same for an action of the API.
    pub(super) async fn insist_on_call(&self, action: &str, parameters: &Value) -> Result<Value, CallFailure> {
        let mut retries = 0;
        loop {
            match self.aws.call("s3", action, parameters, Names::Pascal, self.invocation).await? {
                Err(error) if is_worth_retrying(&error, &mut retries).await => {}
                outcome => return outcome.map(|answer| answer.result).map_err(s3_failure),
            }
        }
    }
}

/// Pauses before a retry.
async fn is_worth_retrying(error: &Error, retries: &mut u32) -> bool {
    let may_pass = match error {
        Error::Unsent(_) | Error::Broken(_) => true,
        Error::Refused(refusal) => refusal.status >= 500 || refusal.is_throttling() || refusal.code == "RequestTimeout",
        Error::NotConfigured(_) | Error::Invalid(_) | Error::TooLong(_) => false,
    };
    if !may_pass || *retries == RETRIES_MAX {
        return false;
    }
    tokio::time::sleep(FIRST_PAUSE * (1 << *retries)).await;
    *retries += 1;
    true
}

impl Object {
    pub fn new(bucket: String, key: String) -> Self {
        Self { bucket, key, version_id: None, expected_bucket_owner: None }
    }

    pub fn below(&self, name: &str) -> Self {
        Self::new(self.bucket.clone(), format!("{}/{name}", self.key))
    }

    /// Says which object is wrong. AWS's own sentence stays as it is.
    pub fn explain(&self, why: &str) -> String {
        if why == NOT_ITERABLE { why.to_owned() } else { format!("{self}: {why}") }
    }

    pub fn changed(&self) -> CallFailure {
        CallFailure::new(READER_FAILED, self.explain("it has changed since the map run began to read it"))
    }

    /// The object at `s3://BUCKET/KEY`.
    pub fn at(uri: &Value) -> Result<Self, CallFailure> {
        let parts = uri.as_str().and_then(|uri| uri.strip_prefix("s3://")?.split_once('/'));
        let (bucket, key) = parts.ok_or_else(|| invalid("S3Uri must be like s3://BUCKET/KEY"))?;
        Ok(Self::new(bucket.to_owned(), key.to_owned()))
    }

    pub fn request(&self, method: Method, query: &str) -> Result<Builder, CallFailure> {
        if self.bucket.is_empty() || self.key.is_empty() {
            return Err(invalid("an object needs a bucket and a key")); // the request would be about the bucket
        }
        if self.key.split('/').chain([self.bucket.as_str()]).any(|part| part == "..") || self.bucket == "." {
            return Err(invalid("Bucket and Key cannot have `..`")); // a server that resolves it would reach another bucket
        }
        let key: Vec<_> = self.key.split('/').map(|part| encode(part.as_bytes())).collect();
        let query = match &self.version_id {
            Some(id) => format!("?versionId={}", encode(id.as_bytes())),
            None if query.is_empty() => String::new(),
            None => format!("?{query}"),
        };
        let target = format!("/{}/{}{query}", encode(self.bucket.as_bytes()), key.join("/"));
        let request = Request::builder().method(method).uri(target);
        Ok(match &self.expected_bucket_owner {
            Some(owner) => request.header("x-amz-expected-bucket-owner", owner),
            None => request,
        })
    }
}

impl fmt::Display for Object {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "s3://{}/{}", self.bucket, self.key)
    }
}

/// The item for an object of a listing.
pub(super) fn listed_item(object: &Value) -> Value {
    json!({
        "Etag": object["ETag"],
        "Key": object["Key"],
        "LastModified": object["LastModified"].as_u64().map(|millis| millis / 1000),
        "Size": object["Size"],
        "StorageClass": object["StorageClass"],
    })
}

pub(super) fn s3_failure(error: Error) -> CallFailure {
    failure(Service::named("s3").expect("the table has S3"), error)
}

/// Whether a result describes a child, and is not the child's output.
fn is_description(result: &Value) -> bool {
    result["ExecutionArn"].is_string() && result["RedriveStatus"].is_string()
}

fn has_failed(result: &Value) -> bool {
    is_description(result) && result["Status"] != "SUCCEEDED"
}

fn with_dates_as_text(mut result: Value) -> Value {
    for name in ["StartDate", "StopDate"] {
        if let Some(millis) = result[name].as_u64().filter(|_| is_description(&result)) {
            result[name] = time::text(millis).into();
        }
    }
    result
}
