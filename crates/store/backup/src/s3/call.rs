//! One call of S3, which is repeated until it succeeds, as AWS's SDKs do it.
//!
//! | what happens | what follows |
//! |--------------|--------------|
//! | the connection fails, breaks or stalls | the call is repeated |
//! | the status is 408, 429, 500, 502, 503 or 504, or the code of the error says to repeat, even with the status 200 | the same |
//! | a download breaks | it goes on at the first byte that is missing |
//! | any other error, a refused certificate, or [`ATTEMPTS_MAX`] attempts in a row without progress | the call fails |
//!
//! Each body has its MD5 in a header. The server checks it, and buckets with Object Lock take no object without one.

use std::io::{self, Write};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_LENGTH, HOST, RANGE, RETRY_AFTER};
use http::{HeaderMap, Method, Request, Response, StatusCode};
use md5::{Digest as _, Md5};
use quorate_http_client::{Body, Connection};
use quorate_runtime::clock;
use quorate_sigv4::{self as sigv4, Authorization};
use quorate_timing::Backoff;
use quorate_tls::Stream;
use tokio::time::{sleep, timeout};

use super::stall::StallLimited;
use super::{Bucket, element};

/// The longest answer that is not a backup.
const ANSWER_BYTES_MAX: usize = 4 << 20;
pub(super) const ATTEMPTS_MAX: u32 = 8;
/// The longest pause that a server can ask for with `Retry-After`.
const ASKED_PAUSE_MAX: Duration = Duration::from_secs(20);
const TRANSIENT_STATUSES: [u16; 6] = [408, 429, 500, 502, 503, 504];
const TRANSIENT_CODES: [&str; 6] =
    ["InternalError", "ServiceUnavailable", "SlowDown", "RequestTimeout", "OperationAborted", "BadDigest"];

/// How long a call waits.
#[derive(Clone, Copy)]
pub(super) struct Patience {
    /// For a connection, and for the next byte in either direction.
    pub stall: Duration,
    /// After the first failure. Each further pause is twice as long, and chance takes up to half of each away.
    pub first_pause: Duration,
}

impl Default for Patience {
    fn default() -> Self {
        Self { stall: Duration::from_secs(120), first_pause: Duration::from_millis(100) }
    }
}

/// A request, and how far its answer has come.
pub(super) struct Call<'c> {
    method: Method,
    target: &'c str,
    body: Bytes,
    /// Where the body of a good answer goes, if it is not to be returned.
    out: Option<&'c mut dyn Write>,
    written_bytes: u64,
}

/// Why an attempt failed.
enum Failure {
    /// Another attempt may succeed, after at least this pause.
    Transient(String, Duration),
    Lasting(String),
}

impl<'c> Call<'c> {
    pub fn new(method: Method, target: &'c str, body: impl Into<Bytes>) -> Self {
        Self { method, target, body: body.into(), out: None, written_bytes: 0 }
    }

    pub fn download(target: &'c str, out: &'c mut dyn Write) -> Self {
        Self { out: Some(out), ..Self::new(Method::GET, target, "") }
    }

    /// Returns the headers and the body of the answer.
    pub fn send(mut self, bucket: &Bucket) -> io::Result<(HeaderMap, String)> {
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            let backoff = Backoff::new(bucket.patience.first_pause, Duration::MAX).with_jitter();
            let mut failures = 0;
            loop {
                let written_before = self.written_bytes;
                let (why, asked_pause) = match self.attempt(bucket).await {
                    Ok(answer) => return Ok(answer),
                    Err(Failure::Lasting(why)) => return Err(bucket.error(why)),
                    Err(Failure::Transient(why, asked_pause)) => (why, asked_pause),
                };
                failures = if self.written_bytes > written_before { 1 } else { failures + 1 };
                if failures == ATTEMPTS_MAX {
                    return Err(bucket.error(format!("{ATTEMPTS_MAX} attempts failed, the last with {why}")));
                }
                sleep(backoff.pause_after(failures - 1).max(asked_pause)).await;
            }
        })
    }

    async fn attempt(&mut self, bucket: &Bucket) -> Result<(HeaderMap, String), Failure> {
        let request = self.signed(bucket).ok_or(Failure::Lasting("credentials and region must be ASCII".into()))?;
        let (head, body) = exchange(bucket, request).await?.into_parts();
        if self.out.is_some() && head.status.is_success() {
            // A server that ignores `Range` sends everything again.
            let known_bytes = if head.status == StatusCode::PARTIAL_CONTENT { 0 } else { self.written_bytes };
            self.copy(body, known_bytes).await?;
            return Ok((head.headers, String::new()));
        }
        let collected = body.collect(ANSWER_BYTES_MAX).await.map_err(broken)?;
        let text = String::from_utf8_lossy(&collected).into_owned();
        // The end of an upload can fail after the server has sent the status 200.
        if head.status.is_success() && !text.contains("<Error>") {
            return Ok((head.headers, text));
        }
        let [code, message] = ["Code", "Message"].map(|name| element(&text, name).unwrap_or_default());
        let why = format!("{}: {code:.100} {message:.300}", head.status);
        if TRANSIENT_STATUSES.contains(&head.status.as_u16()) || TRANSIENT_CODES.contains(&code) {
            let asked_s = head.headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
            return Err(Failure::Transient(why, Duration::from_secs(asked_s.unwrap_or(0)).min(ASKED_PAUSE_MAX)));
        }
        Err(Failure::Lasting(format!(
            "{why} (check the bucket, the settings in [backup.s3], and this machine's clock)"
        )))
    }

    /// Writes a body to `out`, except its first `known_bytes`.
    async fn copy(&mut self, mut body: Body, mut known_bytes: u64) -> Result<(), Failure> {
        let Some(out) = &mut self.out else { return Ok(()) };
        while let Some(bytes) = body.chunk().await.map_err(broken)? {
            let skipped = known_bytes.min(bytes.len() as u64);
            let new = &bytes[skipped as usize..];
            out.write_all(new).map_err(|error| Failure::Lasting(format!("cannot write the backup here: {error}")))?;
            known_bytes -= skipped;
            self.written_bytes += new.len() as u64;
        }
        Ok(())
    }

    /// Each attempt is signed anew, since a signature expires.
    fn signed(&self, bucket: &Bucket) -> Option<Request<Bytes>> {
        let payload_hash = &sigv4::sha256_hex(&self.body);
        let mut request = Request::builder()
            .method(&self.method)
            .uri(self.target)
            .header(HOST, &bucket.host)
            .header(sigv4::DATE_HEADER, sigv4::timestamp(clock::wall_ms() / 1_000))
            .header("x-amz-content-sha256", payload_hash);
        if self.method == Method::PUT {
            request = request.header("content-md5", STANDARD.encode(Md5::digest(&self.body)));
        }
        if self.written_bytes > 0 {
            request = request.header(RANGE, format!("bytes={}-", self.written_bytes));
        }
        if let Some(token) = &bucket.session_token {
            request = request.header("x-amz-security-token", token);
        }
        let mut request = request.body(self.body.clone()).ok()?;
        let covered =
            sigv4::Request { method: request.method(), uri: request.uri(), headers: request.headers(), payload_hash };
        let signature = Authorization::sign(&covered, &bucket.access_key_id, &bucket.secret, &bucket.region, "s3")?;
        request.headers_mut().insert(AUTHORIZATION, signature.to_string().parse().ok()?);
        request.headers_mut().insert(CONTENT_LENGTH, self.body.len().into());
        Some(request)
    }
}

/// Sends a request on a new connection, and waits for the head of the answer.
async fn exchange(bucket: &Bucket, request: Request<Bytes>) -> Result<Response<Body>, Failure> {
    let stall = bucket.patience.stall;
    let connected = timeout(stall, Stream::connect(&bucket.address, bucket.connector.as_ref())).await;
    let stream = match connected.map_err(broken)?.and_then(|stream| StallLimited::new(stream, stall)) {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => return Err(Failure::Lasting(error.to_string())),
        stream => stream.map_err(broken)?,
    };
    let mut connection = Connection::over(stream).await.map_err(broken)?;
    connection.send(request).await.map_err(broken)
}

fn broken(error: impl ToString) -> Failure {
    Failure::Transient(error.to_string(), Duration::ZERO)
}
