//! The Watch service.

use std::sync::{Arc, Mutex, PoisonError};

use crate::call::{Answer, CallContext};
use crate::errors::{self, OrStatus};
use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use prost::Message;
use quorate_kv::{Revision, Span};
use tonic::{Status, Streaming};

use super::convert;
use super::slow_item::{SlowItem, flag_slow_items};
use pb::watch_create_request::FilterType;
use pb::watch_request::RequestUnion;
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_frontend::{Call, Error, Frontend, Listener, Pending, WatchAnswer, WatchEnd, WatchRequest, WatchSpec};

/// The requests of a client.
type Requests = BoxStream<'static, Result<pb::WatchRequest, Status>>;
/// The answers to a client.
pub type Answers = BoxStream<'static, Result<pb::WatchResponse, Status>>;

pub async fn watch(cx: &mut CallContext, requests: Streaming<pb::WatchRequest>) -> Answer<Answers> {
    let call = cx.call_of_stream().await?;
    let (answers, slow_item) = open_watch(&cx.frontend, &call, requests.boxed()).await.or_status()?;
    cx.response.extensions_mut().insert(slow_item);
    Ok(answers)
}

/// Opens a watch stream that serves `requests`. Returns its answers, and the flag that says when another thread should poll them.
///
/// # Errors
/// When the keyspace does not answer.
pub fn open_watch<'a>(frontend: &'a Frontend, call: &'a Call, requests: Requests) -> Pending<'a, (Answers, SlowItem)> {
    Box::pin(async move {
        let listener = Listener { requires_leader: call.requires_leader, forwarded_for: call.forwarded_for };
        // The error with which the client's requests ended. It becomes the last answer.
        let broke = Arc::new(Mutex::new(None));
        let note = Arc::clone(&broke);
        let requests = requests.filter_map(move |request| {
            std::future::ready(match request {
                Ok(request) => self::request(request).map(Ok), // a request of a later version is skipped, as in etcd
                Err(status) => {
                    *note.lock().unwrap_or_else(PoisonError::into_inner) = Some(status);
                    Some(Err(Error::Stopped))
                }
            })
        });
        let answers = frontend.watches.open(call, requests.boxed(), listener).await?;
        let (answers, slow_item) =
            flag_slow_items(answers, |answer| answer.as_ref().is_ok_and(|answer| answer.events.is_slow_to_encode()));
        let (frontend, bytes_max) = (frontend.clone(), frontend.limits.requests.message_bytes_max());
        let answers = answers.flat_map(move |answer| {
            let header = convert::header(&frontend, Revision(0));
            match answer {
                Ok(answer) => stream::iter(responses(header, answer, bytes_max).map(Ok)).left_stream(),
                Err(error) => {
                    let broke = broke.lock().unwrap_or_else(PoisonError::into_inner).take();
                    stream::iter([Err(broke.unwrap_or_else(|| errors::status(&error)))]).right_stream()
                }
            }
        });
        Ok((answers.boxed(), slow_item))
    })
}

fn request(request: pb::WatchRequest) -> Option<WatchRequest> {
    Some(match request.request_union? {
        RequestUnion::CreateRequest(create) => spec(create).map_or_else(WatchRequest::Refuse, WatchRequest::Create),
        RequestUnion::CancelRequest(cancel) => WatchRequest::Cancel(cancel.watch_id),
        RequestUnion::ProgressRequest(_) => WatchRequest::Progress,
    })
}

fn spec(create: pb::WatchCreateRequest) -> Result<WatchSpec, Error> {
    if create.start_revision < 0 {
        return Err(Error::Compacted);
    }
    Ok(WatchSpec {
        span: span(create.key, create.range_end)?,
        start: (create.start_revision > 0).then(|| convert::revision(create.start_revision)),
        watch_id: create.watch_id,
        prev_kv: create.prev_kv,
        puts: !create.filters.contains(&(FilterType::Noput as i32)),
        deletes: !create.filters.contains(&(FilterType::Nodelete as i32)),
        progress_notify: create.progress_notify,
        splits: create.fragment,
        skips_inner: false,
    })
}

/// The set of keys that a watch request describes.
fn span(key: Bytes, range_end: Bytes) -> Result<Span, Error> {
    let key = if key.is_empty() { Bytes::from_static(b"\0") } else { key };
    match &range_end[..] {
        b"" => Ok(Span::Key(key)),
        b"\0" => Ok(Span::From(key)),
        end if end <= &key[..] => Err(Error::EmptyWatch),
        _ => Ok(Span::Range(key, range_end)),
    }
}

/// Translates an answer to etcd's messages: to several, if the answer is large and its client accepts fragments. A fragment has at most
/// `bytes_max` bytes, unless it has a single event.
fn responses(
    header: pb::ResponseHeader,
    answer: WatchAnswer,
    bytes_max: usize,
) -> impl Iterator<Item = pb::WatchResponse> {
    let WatchAnswer { watch_id, revision, created, end, events, splits } = answer;
    let header = Some(pb::ResponseHeader { revision: convert::wire(revision.0), ..header });
    let mut response = pb::WatchResponse { header, watch_id, created, canceled: end.is_some(), ..Default::default() };
    match end {
        Some(WatchEnd::Compacted(revision)) => response.compact_revision = convert::wire(revision.0),
        Some(WatchEnd::Refused(error)) if error.is_about_access() => {
            let (code, text) = (errors::code(&error), errors::text(&error));
            response.cancel_reason = format!("rpc error: code = {code:?} desc = {text}"); // as Go prints a status
        }
        Some(WatchEnd::Refused(error)) => response.cancel_reason = errors::text(&error),
        Some(WatchEnd::Cancelled) | None => {}
    }
    let capacity = if splits { 0 } else { events.len() };
    let mut events = events.into_iter().map(convert::event).peekable();
    let mut next = Some(response);
    std::iter::from_fn(move || {
        let mut response = next.take()?;
        let mut taken = Vec::with_capacity(capacity);
        if splits {
            let mut bytes = response.encoded_len();
            while let Some(event) = events.next_if(|event| {
                bytes += event.encoded_len() + EVENT_OVERHEAD_BYTES;
                taken.is_empty() || bytes <= bytes_max
            }) {
                taken.push(event);
            }
        } else {
            taken.extend(&mut events);
        }
        if events.peek().is_some() {
            next = Some(response.clone());
            response.fragment = true;
        }
        Some(pb::WatchResponse { events: taken, ..response })
    })
}

/// The size of an event's tag and length within an answer.
const EVENT_OVERHEAD_BYTES: usize = 6;
