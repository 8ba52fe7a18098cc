//! Objects in S3: the `ItemReader` and the `ResultWriter` of a `Map`, and the bodies of Bedrock. Each is held in memory as a whole.
//!
//! The writer's keys come from the map run's id, and its manifest is written last. So a repeated call writes the same objects again, and a
//! manifest never names a file that is missing.

use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http::header::CONTENT_TYPE;
use quorate_aws::Error;
use quorate_sigv4::encode;
use quorate_states_language::execution::{CallFailure, READ_BYTES_MAX};
use quorate_states_language::{json, time};
use serde::Deserialize;
use serde_json::{Value, json};

use super::table::Service;
use super::{Integration, failure, invalid};
use crate::tasks::parameters;

const OBJECT_TIMEOUT: Duration = Duration::from_secs(120);
/// How many keys one request lists, so that its answer is small enough also with long keys.
const PAGE_KEYS_MAX: usize = 200;
/// How many pages a listing may have, since a page may be empty.
const PAGES_MAX: usize = 1000;

/// Where an object is.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Object {
    bucket: String,
    key: String,
    version_id: Option<String>,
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
        let bytes = self.get(&parameters(&self.invocation.parameters)?, READ_BYTES_MAX).await?;
        let text = str::from_utf8(&bytes).map_err(|_| invalid("the object is not text in UTF-8"))?;
        Ok(json!({"Body": text.trim_start_matches('\u{feff}')}))
    }

    pub(super) async fn list_objects(&self) -> Result<Value, CallFailure> {
        let mut request = self.invocation.parameters.clone();
        request["MaxKeys"] = PAGE_KEYS_MAX.into();
        let (mut items, mut bytes) = (Vec::new(), 0);
        for _ in 0..PAGES_MAX {
            let page = self.call("listObjectsV2", &request).await?.result;
            for object in page["Contents"].as_array().into_iter().flatten() {
                let item = json!({
                    "Etag": object["ETag"],
                    "Key": object["Key"],
                    "LastModified": object["LastModified"].as_u64().map(|millis| millis / 1000),
                    "Size": object["Size"],
                    "StorageClass": object["StorageClass"],
                });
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
        let object = |name: &str| Object { bucket: bucket.clone(), key: format!("{folder}/{name}"), version_id: None };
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
        let request = Request::get(object.target()?).body(Bytes::new()).map_err(invalid)?;
        let response = self.send("s3", request, OBJECT_TIMEOUT, bytes_max).await.map_err(s3_failure)?;
        Ok(response.into_body())
    }

    pub(super) async fn put(&self, object: &Object, body: Bytes, kind: &str) -> Result<(), CallFailure> {
        let request = Request::put(object.target()?).header(CONTENT_TYPE, kind).body(body).map_err(invalid)?;
        self.send("s3", request, OBJECT_TIMEOUT, json::DATA_BYTES_MAX).await.map(drop).map_err(s3_failure)
    }
}

impl Object {
    /// The object at `s3://BUCKET/KEY`.
    pub fn at(uri: &Value) -> Result<Self, CallFailure> {
        let parts = uri.as_str().and_then(|uri| uri.strip_prefix("s3://")?.split_once('/'));
        let (bucket, key) = parts.ok_or_else(|| invalid("S3Uri must be like s3://BUCKET/KEY"))?;
        Ok(Self { bucket: bucket.to_owned(), key: key.to_owned(), version_id: None })
    }

    fn target(&self) -> Result<String, CallFailure> {
        if self.bucket.is_empty() || self.key.is_empty() {
            return Err(invalid("an object needs a bucket and a key")); // the request would be about the bucket
        }
        if self.key.split('/').chain([self.bucket.as_str()]).any(|part| part == "..") || self.bucket == "." {
            return Err(invalid("Bucket and Key cannot have `..`")); // a server that resolves it would reach another bucket
        }
        let key: Vec<_> = self.key.split('/').map(|part| encode(part.as_bytes())).collect();
        let query = self.version_id.as_ref().map(|id| format!("?versionId={}", encode(id.as_bytes())));
        Ok(format!("/{}/{}{}", encode(self.bucket.as_bytes()), key.join("/"), query.unwrap_or_default()))
    }
}

fn s3_failure(error: Error) -> CallFailure {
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
