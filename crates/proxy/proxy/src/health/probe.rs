//! One health check of one target.
//!
//! | kind | passes when                                                              |
//! |------|--------------------------------------------------------------------------|
//! | tcp  | the connection, and the TLS handshake if there is one, succeed; `expect` |
//! |      | comes, after `send` was sent                                             |
//! | http | `GET path` has the check's `status`, or one from 200 to 399              |
//! | grpc | `grpc.health.v1.Health/Check` ends with status 0 and the answer SERVING  |
//!
//! Each check opens a new connection, so it also finds a target that serves its old connections but accepts no more.
//!
//! Rejected: `quorate-http-client`. A check judges only the status, and hyper refuses heads for their other fields, so a target that the
//! proxy can serve would be taken out. And a check needs no task and only a kilobyte, which counts with thousands of targets.
//!
//! Source: gRPC's doc/health-checking.md and doc/PROTOCOL-HTTP2.md.

use std::error::Error;

use ::http::{HeaderMap, Method, Request, Response};
use bytes::{BufMut as _, Bytes};
use h2::RecvStream;
use prost::Message as _;
use quorate_service_catalog::{Health, HealthKind, TargetProtocol};
use quorate_timing::duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use crate::backend::LiveTarget;
use crate::transport::{Dialer, Stream};

/// The longest response head, and the longest gRPC answer.
const ANSWER_BYTES_MAX: usize = 16 << 10;
const FIELDS_MAX: usize = 128;
const USER_AGENT: &str = "quorate-health";
/// A gRPC message begins with a flag for compression and its length.
const GRPC_PREFIX_BYTES: usize = 5;
const SERVING: i32 = 1;

type Verdict<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

/// Checks a target within the check's timeout, and says why it failed.
pub(super) async fn probe(
    check: &Health,
    kind: HealthKind,
    dialer: &Dialer,
    target: &LiveTarget,
) -> Result<(), String> {
    match timeout(check.timeout, Box::pin(ask(check, kind, dialer, target))).await {
        Ok(verdict) => verdict.map_err(|error| error.to_string()),
        Err(_) => {
            let wanted = check.expect.as_ref().map(|text| format!(" with {text:?}")).unwrap_or_default();
            Err(format!("no answer{wanted} within {}", duration::format(check.timeout)))
        }
    }
}

async fn ask(check: &Health, kind: HealthKind, dialer: &Dialer, target: &LiveTarget) -> Verdict {
    let port = target.health_port().or(check.port);
    if let Some(program) = &check.command {
        return Ok(super::program::run(program, dialer, target, port).await?);
    }
    let speaks = match (kind, port) {
        (HealthKind::Grpc, _) => Some(TargetProtocol::Http2),
        (HealthKind::Http, None) => dialer.speaks().or(Some(TargetProtocol::Http1)),
        (HealthKind::Tcp, _) | (HealthKind::Http, Some(_)) => None,
    };
    let host = check.host.as_deref().or(dialer.server_name()).unwrap_or(target.host());
    let mut stream = match port {
        _ if check.tls => dialer.open_for_check(target, port, host, speaks).await?,
        Some(port) => Stream::Plain(dialer.connect(target, Some(port)).await?),
        None => dialer.open(target, None, speaks).await?,
    };
    match (kind, speaks) {
        (HealthKind::Tcp, _) => {
            converse(&mut stream, check).await?;
            let _ = stream.shutdown().await; // the target may have closed first
            Ok(())
        }
        (HealthKind::Http, None | Some(TargetProtocol::Http1)) => {
            judge(check, http1_status(stream, host, &check.path).await?)
        }
        _ => over_http2(stream, host, check, kind).await,
    }
}

async fn converse(stream: &mut Stream, check: &Health) -> Verdict {
    if let Some(text) = &check.send {
        stream.write_all(text.as_bytes()).await?;
        stream.flush().await?;
    }
    let Some(expected) = &check.expect else { return Ok(()) };
    let (mut stream, mut answer) = (stream.take(ANSWER_BYTES_MAX as u64), Vec::with_capacity(1024));
    while memchr::memmem::find(&answer, expected.as_bytes()).is_none() {
        if stream.read_buf(&mut answer).await? == 0 {
            return Err(format!("the answer lacks {expected:?}").into());
        }
    }
    Ok(())
}

fn judge(check: &Health, status: u16) -> Verdict {
    let passes = check.status.map_or((200..400).contains(&status), |expected| status == expected);
    if passes { Ok(()) } else { Err(format!("status {status}").into()) }
}

async fn http1_status(mut stream: Stream, host: &str, path: &str) -> Verdict<u16> {
    let request =
        format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: {USER_AGENT}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let (mut stream, mut answer) = (stream.take(ANSWER_BYTES_MAX as u64), Vec::with_capacity(1024));
    loop {
        if stream.read_buf(&mut answer).await? == 0 {
            return Err("the answer has no complete HTTP head within 16 KiB".into());
        }
        if let Some(status) = final_status(&answer).map_err(|error| format!("the answer is not HTTP/1: {error}"))? {
            return Ok(status);
        }
    }
}

/// The status after any interim responses, or `None` if more bytes are needed.
fn final_status(mut answer: &[u8]) -> Result<Option<u16>, httparse::Error> {
    loop {
        let mut fields = [httparse::EMPTY_HEADER; FIELDS_MAX];
        let mut head = httparse::Response::new(&mut fields);
        match (head.parse(answer)?, head.code) {
            (httparse::Status::Partial, _) => return Ok(None),
            (httparse::Status::Complete(len), Some(100 | 102..200)) => answer = &answer[len..],
            (_, status) => return Ok(status),
        }
    }
}

async fn over_http2(stream: Stream, host: &str, check: &Health, kind: HealthKind) -> Verdict {
    let scheme = if stream.is_tls() { "https" } else { "http" };
    let mut builder = h2::client::Builder::new();
    builder.enable_push(false).max_header_list_size(ANSWER_BYTES_MAX as u32);
    let (sender, connection) = builder.handshake::<_, Bytes>(stream).await?;
    let exchange = async {
        let mut sender = sender.ready().await?;
        let request = Request::builder().header("user-agent", USER_AGENT);
        if kind == HealthKind::Http {
            let request = request.uri(format!("{scheme}://{host}{}", check.path)).body(())?;
            return judge(check, sender.send_request(request, true)?.0.await?.status().as_u16());
        }
        let request = request.method(Method::POST).uri(format!("{scheme}://{host}/grpc.health.v1.Health/Check"));
        let request = request.header("content-type", "application/grpc").header("te", "trailers").body(())?;
        let (response, mut body) = sender.send_request(request, false)?;
        body.send_data(grpc_question(check.grpc_service.clone().unwrap_or_default()), true)?;
        judge_grpc(response.await?).await
    };
    // When the connection ends, the exchange still reads what has arrived, and fails if that is not enough.
    let driving = async {
        let _ = connection.await;
        std::future::pending().await
    };
    tokio::select! {
        verdict = exchange => verdict,
        verdict = driving => verdict,
    }
}

#[derive(prost::Message)]
struct HealthCheckRequest {
    #[prost(string, tag = "1")]
    service: String,
}

#[derive(prost::Message)]
struct HealthCheckResponse {
    #[prost(int32, tag = "1")]
    status: i32,
}

fn grpc_question(service: String) -> Bytes {
    let (message, mut framed) = (HealthCheckRequest { service }.encode_to_vec(), vec![0]);
    framed.put_u32(message.len() as u32);
    framed.extend(message);
    framed.into()
}

async fn judge_grpc(response: Response<RecvStream>) -> Verdict {
    let ((head, mut body), mut answer) = (response.into_parts(), Vec::new());
    if head.status != 200 {
        return Err(format!("status {}", head.status.as_u16()).into());
    }
    while let Some(chunk) = body.data().await {
        answer.extend_from_slice(&chunk?);
        if answer.len() > ANSWER_BYTES_MAX {
            return Err("the gRPC answer is longer than 16 KiB".into());
        }
    }
    // A call that fails at once has its status in the head.
    let trailers: HeaderMap = body.trailers().await?.unwrap_or(head.headers);
    match trailers.get("grpc-status").and_then(|status| status.to_str().ok()?.parse::<u32>().ok()) {
        Some(0) => {}
        Some(5) => return Err("gRPC status 5: the target does not know grpc_service".into()),
        Some(12) => return Err("gRPC status 12: the target has no health service".into()),
        Some(status) => return Err(format!("gRPC status {status}").into()),
        None => return Err("the answer has no gRPC status".into()),
    }
    match answer.split_first_chunk::<GRPC_PREFIX_BYTES>() {
        Some(([0, len @ ..], message)) if u32::from_be_bytes(*len) as usize == message.len() => {
            let is_serving = HealthCheckResponse::decode(message)?.status == SERVING;
            if is_serving { Ok(()) } else { Err("the target says that it is not serving".into()) }
        }
        _ => Err("the answer is not one uncompressed gRPC message".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interim_responses_are_skipped() {
        let answer = b"HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\nHTTP/1.0 503 Busy\r\n\r\n";
        assert!((0..answer.len()).all(|cut| final_status(&answer[..cut]) == Ok(None)));
        assert_eq!(final_status(answer), Ok(Some(503)));
        assert!(final_status(b"SSH-2.0-OpenSSH\r\n").is_err());
    }
}
