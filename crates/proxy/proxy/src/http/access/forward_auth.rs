//! The rule `forward_auth`: another service, the judge, gets the head of a request, and says whether it may pass.
//!
//! The question is a request of its own, and goes the way of any other to a target of the judge. Only a 2xx lets the request pass.
//! Judges differ in the fields from which they read the request, so the proxy writes all the usual ones: one that it left to the client
//! would let the client have another request judged than the one that it sends.

use std::future::poll_fn;

use bytes::Bytes;
use futures_util::FutureExt;
use http::header::{self, HeaderName, HeaderValue};
use http::{Method, StatusCode, request, response};
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};

use crate::guard::Judge;
use crate::http::edits::{Editor, Edits, are_alike};
use crate::http::headers::{Outgoing, X_FORWARDED_FOR, X_FORWARDED_HOST, X_FORWARDED_PROTO, X_REAL_IP, X_REQUEST_ID};
use crate::http::refusal::{self, Refusal};
use crate::http::request_body::RequestBody;
use crate::http::target::Exchange;
use crate::http::trail::Trail;
use crate::http::{forward, path};
use crate::{Table, backend};

/// The largest body of a judge's refusal.
const BODY_BYTES_MAX: usize = 256 << 10;

static X_FORWARDED_METHOD: HeaderName = HeaderName::from_static("x-forwarded-method");
static X_FORWARDED_URI: HeaderName = HeaderName::from_static("x-forwarded-uri");
static X_ORIGINAL_METHOD: HeaderName = HeaderName::from_static("x-original-method");
static X_ORIGINAL_URI: HeaderName = HeaderName::from_static("x-original-uri");
static X_ORIGINAL_URL: HeaderName = HeaderName::from_static("x-original-url");

/// They are about the request's body, its connection, or what its own target has, and would change the judge's answer.
const LEFT_OUT: [&str; 10] = [
    "content-length",
    "expect",
    "te",
    "upgrade",
    "range",
    "if-range",
    "if-match",
    "if-none-match",
    "if-modified-since",
    "if-unmodified-since",
];

/// Notes in `head` what the judge's consent says, or returns the answer for the client.
pub(super) async fn ask<'a>(judge: &'a Judge, head: &mut Outgoing<'a>, table: &Table) -> Result<(), Refusal> {
    let asked_path = head.request.uri.path();
    if !path::is_plain(asked_path) && path::loose(asked_path).is_none() {
        let why = "this path has a dot segment, or a slash in a parameter (rules.forward_auth)";
        return Err(Refusal::new(StatusCode::BAD_REQUEST, why));
    }
    let served = table.services.get(&judge.service).filter(|served| served.service.protocol.is_http());
    let served = served.ok_or_else(|| unanswered(backend::Refusal::NoTarget.into()))?;
    let request = question(judge, head);
    let mut question = Outgoing::for_client_of(head, &request);
    let url = describe(head, &mut question);
    for (name, value) in &judge.fields {
        question.edit().remove(name, Editor::Guard);
        question.edit().add(name, value.as_bytes(), Editor::Guard);
    }
    let mut trail = Trail::begin(head.session, &question);
    // `forward` logs a failed attempt, and the original request's trail has the rest.
    trail.is_settled = true;
    let answered =
        forward::forward(head.session, served, &mut question, &RequestBody::none(), &mut None, &mut trail).await;
    let (answer, mut exchange) = answered.map_err(unanswered)?;
    if answer.status.is_success() {
        // The connection can be used again if the body is here already. It is not worth a wait.
        drop(read(&mut *exchange).now_or_never());
        consent(judge, &answer, head);
        return Ok(());
    }
    let why = format!("the answer to the authentication was {} (rules.forward_auth)", answer.status.as_u16());
    let mut refusal = Refusal::new(answer.status, why);
    let sign_in = judge.sign_in.as_ref().filter(|_| !refusal::is_grpc(head.request));
    if let (StatusCode::UNAUTHORIZED, Some(sign_in)) = (answer.status, sign_in) {
        drop(read(&mut *exchange).now_or_never());
        refusal.status = StatusCode::FOUND;
        let cookies = answer.headers.get_all(header::SET_COOKIE).into_iter();
        let refusal = cookies.fold(refusal, |refusal, cookie| refusal.with_field(header::SET_COOKIE, cookie.clone()));
        return Err(refusal.with_field(header::LOCATION, location(sign_in, &url)));
    }
    refusal.set_body(read(&mut *exchange).await.map_err(unanswered)?, None);
    let fields = answer.headers.iter().filter(|(name, _)| *name != header::CONTENT_LENGTH);
    Err(fields.fold(refusal, |refusal, (name, value)| refusal.with_field(name.clone(), value.clone())))
}

fn question(judge: &Judge, original: &Outgoing<'_>) -> request::Parts {
    let (mut question, ()) = http::Request::new(()).into_parts();
    (question.method, question.uri, question.version) = (Method::GET, judge.uri.clone(), original.request.version);
    question.headers = original.request.headers.clone();
    for name in LEFT_OUT {
        question.headers.remove(name);
    }
    // What earlier guards have found out replaces the client's claims.
    let found = || original.edits().into_iter().flat_map(Edits::added);
    for claim in original.request.headers.keys().filter(|claim| found().any(|(name, _)| are_alike(name, claim))) {
        question.headers.remove(claim);
    }
    question
        .headers
        .extend(found().filter_map(|(name, value)| Some((name.clone(), HeaderValue::from_bytes(value).ok()?))));
    if let Some(host) = judge.host.clone().or_else(|| HeaderValue::from_bytes(original.host).ok()) {
        question.headers.insert(header::HOST, host);
    }
    question
}

/// Tells the judge about the original request, and returns its URL.
fn describe(original: &Outgoing<'_>, question: &mut Outgoing<'_>) -> Vec<u8> {
    let scheme: &[u8] = if original.is_https() { b"https" } else { b"http" };
    let (method, uri) = (original.request.method.as_str().as_bytes(), original.asked_path_and_query().concat());
    let url = [scheme, b"://", original.host, uri.as_bytes()].concat();
    static FORWARDED: HeaderName = header::FORWARDED;
    let edits = question.edit();
    edits.remove(&FORWARDED, Editor::Guard);
    for (name, value) in [
        (&X_FORWARDED_METHOD, method),
        (&X_FORWARDED_PROTO, scheme),
        (&X_FORWARDED_HOST, original.host),
        (&X_FORWARDED_URI, uri.as_bytes()),
        (&X_FORWARDED_FOR, original.client_text()),
        (&X_REAL_IP, original.client_text()),
        (&X_ORIGINAL_METHOD, method),
        (&X_ORIGINAL_URI, uri.as_bytes()),
        (&X_ORIGINAL_URL, &url),
        (&X_REQUEST_ID, original.id()),
    ] {
        edits.remove(name, Editor::Guard);
        edits.add(name, value, Editor::Guard);
    }
    url
}

fn consent<'a>(judge: &'a Judge, answer: &response::Parts, head: &mut Outgoing<'a>) {
    for name in judge.copied.iter().filter(|name| answer.headers.contains_key(*name)) {
        head.edit().remove(name, Editor::Guard);
        for value in answer.headers.get_all(name) {
            head.edit().add(name, value.as_bytes(), Editor::Guard);
        }
    }
    for cookie in answer.headers.get_all(header::SET_COOKIE) {
        head.edit().cookies.push(cookie.clone());
    }
}

async fn read(exchange: &mut dyn Exchange) -> Result<Bytes, Refusal> {
    let mut body = Vec::new();
    while let Some(frame) = poll_fn(|cx| exchange.poll_frame(cx)).await {
        body.extend_from_slice(&frame?.into_data().unwrap_or_default());
        if body.len() > BODY_BYTES_MAX {
            let why = format!("the answer is larger than {} KiB", BODY_BYTES_MAX >> 10);
            return Err(Refusal::new(StatusCode::BAD_GATEWAY, why));
        }
    }
    Ok(body.into())
}

fn location(sign_in: &str, url: &[u8]) -> HeaderValue {
    let mark = if sign_in.contains('?') { '&' } else { '?' };
    let location = format!("{sign_in}{mark}rd={}", percent_encode(url, NON_ALPHANUMERIC));
    HeaderValue::try_from(location).expect("the catalog has checked sign_in, and the rest is encoded")
}

fn unanswered(mut refusal: Refusal) -> Refusal {
    refusal.why = format!("the authentication failed: {} (rules.forward_auth)", refusal.why);
    refusal
}
