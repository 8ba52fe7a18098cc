//! The `ResultWriter` of a map run: its spool becomes `SUCCEEDED_0.json`, `FAILED_0.json` and `PENDING_0.json`, and `manifest.json` names
//! them. Many workflows read only the first file of a kind, so a file ends only at the size of AWS's, and is uploaded in parts.
//!
//! The keys come from the map run's id, and the manifest is written last. So a repeated call writes the same objects again, and a
//! manifest never names a file that is missing.

use std::mem;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use http::Method;
use http::header::{CONTENT_TYPE, ETAG};
use quorate_herd::Spool;
use quorate_sigv4::encode;
use quorate_states_language::execution::{CallFailure, Export, Shelf};
use quorate_states_language::json::{self, DATA_BYTES_MAX};
use serde::Deserialize;
use serde_json::{Value, json};

use super::Integration;
use super::reader::Dataset;
use super::s3::{Object, s3_failure};
use crate::tasks::parameters;

/// How much is held in memory. S3 takes no smaller part than 5 MiB.
const PART_BYTES: usize = 6 << 20;
/// A file ends after so many bytes, which keeps it below 5 GB.
const FILE_BYTES_MAX: usize = 4_900_000_000;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Destination {
    bucket: String,
    #[serde(default)]
    prefix: String,
}

/// The files of one status.
struct Files<'a> {
    s3: &'a Integration<'a>,
    folder: &'a Object,
    status: &'static str,
    is_lines: bool,
    /// Those that are complete, as the manifest has them.
    written: Vec<Value>,
    /// What the current file has so far: its size, its upload with the parts, and the rest.
    bytes: usize,
    upload_id: Option<String>,
    parts: Vec<Value>,
    buffer: Vec<u8>,
    /// Why some pending items are missing.
    unread_cause: Option<String>,
}

impl Integration<'_> {
    pub(super) async fn export(&self, export: &Export, spool: &Spool) -> Result<Value, CallFailure> {
        let Destination { bucket, prefix } = parameters(&self.invocation.parameters)?;
        let run = export.map_run_arn.rsplit(':').next().unwrap_or_default();
        let redrive = if export.redrives > 0 { format!("Redrive-{}", export.redrives) } else { String::new() };
        let path: Vec<_> =
            [prefix.trim_end_matches('/'), run, &redrive].into_iter().filter(|it| !it.is_empty()).collect();
        let folder = Object::new(bucket, path.join("/"));
        self.export_to(&folder, export, spool).await.map_err(|failure| {
            let hint = "Check that the bucket exists and that the node may write to it, then redrive the execution.";
            CallFailure { cause: format!("{} The results go to {folder}/. {hint}", failure.cause), ..failure }
        })
    }

    async fn export_to(&self, folder: &Object, export: &Export, spool: &Spool) -> Result<Value, CallFailure> {
        let mut content = json!({"DestinationBucket": folder.bucket, "MapRunArn": export.map_run_arn});
        for status in ["FAILED", "PENDING", "SUCCEEDED"] {
            let mut files = Files::new(self, folder, status, export);
            let outcome = files.write(export, spool).await;
            files.abort().await;
            outcome?;
            content["ResultFiles"][status] = files.written.into();
            if let Some(cause) = files.unread_cause {
                content["UnreadCause"] = cause.into();
            }
        }
        let manifest = folder.below("manifest.json");
        self.put_insisting(&manifest, "", json::text(&content).into()).await?;
        Ok(json!({"Bucket": manifest.bucket, "Key": manifest.key}))
    }

    /// Returns the ETag.
    async fn put_insisting(&self, object: &Object, query: &str, body: Bytes) -> Result<String, CallFailure> {
        let request = object.request(Method::PUT, query)?.header(CONTENT_TYPE, "application/json");
        let response = self.insist_on(request, body, DATA_BYTES_MAX).await.map_err(s3_failure)?;
        Ok(response.headers().get(ETAG).and_then(|etag| etag.to_str().ok()).unwrap_or_default().to_owned())
    }
}

impl<'a> Files<'a> {
    fn new(s3: &'a Integration<'a>, folder: &'a Object, status: &'static str, export: &Export) -> Self {
        let is_lines = export.config["OutputType"] == "JSONL";
        let (written, parts, buffer) = (Vec::new(), Vec::new(), Vec::new());
        Self { s3, folder, status, is_lines, written, bytes: 0, upload_id: None, parts, buffer, unread_cause: None }
    }

    async fn write(&mut self, export: &Export, spool: &Spool) -> Result<(), CallFailure> {
        match self.status {
            "FAILED" => self.write_failed(export, spool).await?,
            "PENDING" => self.write_pending(export).await?,
            _ => self.write_succeeded(export, spool).await?,
        }
        self.finish().await
    }

    async fn write_succeeded(&mut self, export: &Export, spool: &Spool) -> Result<(), CallFailure> {
        let flattens = export.config["Transformation"] == "FLATTEN";
        let mut results = spool.results(Shelf::Succeeded);
        while let Some(result) = results.try_next().await? {
            match &result[..] {
                b"[]" if flattens => {}
                [b'[', elements @ .., b']'] if flattens && !self.is_lines => self.push(elements).await?,
                [b'[', ..] if flattens => {
                    let elements: Vec<Value> = serde_json::from_slice(&result).unwrap_or_default();
                    let lines: Vec<_> = elements.iter().map(json::text).collect();
                    self.push(lines.join("\n").as_bytes()).await?;
                }
                result => self.push(result).await?,
            }
        }
        Ok(())
    }

    async fn write_failed(&mut self, export: &Export, spool: &Spool) -> Result<(), CallFailure> {
        let mut results = spool.results(Shelf::Failed);
        while let Some(result) = results.try_next().await? {
            self.push(&result).await?;
        }
        for description in &export.aborted {
            self.push(description.as_bytes()).await?;
        }
        Ok(())
    }

    async fn write_pending(&mut self, export: &Export) -> Result<(), CallFailure> {
        self.push_pending(&export.pending).await?;
        let Some(reading) = &export.unread else { return Ok(()) };
        let mut invocation = self.s3.invocation.clone();
        invocation.parameters = json::parse(&reading.arguments).unwrap_or_default();
        let reader = Integration { invocation: &invocation, ..*self.s3 };
        let mut dataset = Dataset::at(reading)?;
        loop {
            match dataset.next_window(&reader).await {
                Ok(Some(window)) => self.push_pending(&window.items).await?,
                // A dataset that has changed or is gone must not cost the results of the children that ran.
                end => {
                    self.unread_cause = end.err().map(|failure| failure.cause);
                    return Ok(());
                }
            }
        }
    }

    async fn push_pending(&mut self, items: &[String]) -> Result<(), CallFailure> {
        for item in items {
            let result = json!({"Input": item, "InputDetails": {"Included": true}, "Status": "PENDING"});
            self.push(json::text(&result).as_bytes()).await?;
        }
        Ok(())
    }

    async fn push(&mut self, result: &[u8]) -> Result<(), CallFailure> {
        if self.buffer.len() >= PART_BYTES {
            self.upload_part().await?;
        }
        if !self.is_lines {
            self.buffer.push(if self.bytes == 0 { b'[' } else { b',' });
        }
        self.buffer.extend_from_slice(result);
        if self.is_lines {
            self.buffer.push(b'\n');
        }
        self.bytes += result.len() + 1;
        if self.bytes >= FILE_BYTES_MAX { self.finish().await } else { Ok(()) }
    }

    async fn upload_part(&mut self) -> Result<(), CallFailure> {
        let file = self.file();
        if self.upload_id.is_none() {
            let request = json!({"Bucket": file.bucket, "Key": file.key, "ContentType": "application/json"});
            let created = self.s3.insist_on_call("createMultipartUpload", &request).await?;
            self.upload_id = created["UploadId"].as_str().map(str::to_owned);
        }
        let (number, id) = (self.parts.len() + 1, self.upload_id.as_deref().unwrap_or_default());
        let query = format!("partNumber={number}&uploadId={}", encode(id.as_bytes()));
        let etag = self.s3.put_insisting(&file, &query, mem::take(&mut self.buffer).into()).await?;
        self.parts.push(json!({"ETag": etag, "PartNumber": number}));
        Ok(())
    }

    /// Completes the current file, unless it is empty.
    async fn finish(&mut self) -> Result<(), CallFailure> {
        if self.bytes == 0 {
            return Ok(());
        }
        if !self.is_lines {
            self.buffer.push(b']');
            self.bytes += 1;
        }
        let file = self.file();
        if self.upload_id.is_none() {
            self.s3.put_insisting(&file, "", mem::take(&mut self.buffer).into()).await?;
        } else {
            self.upload_part().await?;
            let mut request = self.upload();
            request["MultipartUpload"] = json!({"Parts": mem::take(&mut self.parts)});
            self.s3.insist_on_call("completeMultipartUpload", &request).await?;
            self.upload_id = None;
        }
        self.written.push(json!({"Key": file.key, "Size": mem::take(&mut self.bytes)}));
        Ok(())
    }

    /// Frees the parts of a file that was not completed.
    async fn abort(&self) {
        if self.upload_id.is_some() {
            let _ = self.s3.call("abortMultipartUpload", &self.upload()).await; // the first error says more
        }
    }

    fn upload(&self) -> Value {
        let file = self.file();
        json!({"Bucket": file.bucket, "Key": file.key, "UploadId": self.upload_id})
    }

    fn file(&self) -> Object {
        let extension = if self.is_lines { "jsonl" } else { "json" };
        self.folder.below(&format!("{}_{}.{extension}", self.status, self.written.len()))
    }
}
