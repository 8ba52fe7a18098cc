//! An answer that is a file, and is sent while it is made.
//!
//! Such a request is a `POST`, though it changes nothing. An image or a frame in a page of any site can send a `GET` without `Origin`,
//! and with the browser's client certificate. That page could keep a node making files, and have the browser save them.

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use http::{HeaderValue, Response, header};
use http_body::Frame;
use http_body_util::StreamBody;
use quorate_etcd::errors::OrStatus as _;
use quorate_frontend::snapshot::STALL_MAX;
use quorate_frontend::{AnswerSender, Answers, Error};
use tokio::time::timeout;
use tonic::Status;
use tonic::body::Body;

use crate::pages::streamed;

/// A response that browsers save as `name`, which has no quotes. If `pieces` fail, the answer breaks off, so no client takes it for whole.
pub(super) fn response(kind: &'static str, name: &str, pieces: Answers<Bytes, Status>) -> Response<Body> {
    let mut response = streamed(kind, Body::new(StreamBody::new(pieces.map_ok(Frame::data))));
    let disposition = HeaderValue::from_str(&format!("attachment; filename=\"{name}\"")).expect("names are ASCII");
    response.headers_mut().insert(header::CONTENT_DISPOSITION, disposition);
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// Sends a piece. A client that does not read must not keep the turn of others for ever.
pub(super) async fn send(sender: &AnswerSender<Bytes, Status>, piece: Bytes) -> Result<(), Status> {
    let sent = timeout(STALL_MAX, sender.send(piece)).await;
    sent.map_err(|_| Error::AnswerNotRead).or_status()?.or_status()
}
