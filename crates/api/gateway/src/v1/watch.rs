//! `/v1/watch`: every change of a key, or of the keys of a prefix or a range, once and in order, as server-sent events.
//!
//! ```text
//! id: 8
//! data: {"type":"put","key":"/orders/1","value":"paid","revision":8,"created":5,"version":2}
//! ```
//!
//! The id is the revision up to which the client has been told everything. A client that reconnects sends it as `Last-Event-ID`, and the
//! stream goes on from there. So when several changes have the same revision, only the last one has an id. The server also sends an id now
//! and then without a change. Otherwise a client that heard nothing for a long time would ask for history that has been compacted.
//!
//! Whatever ends the stream is sent as an event of the type `error` that says what to do. An error that is known before the stream begins
//! is the status of the answer instead: a browser that gets status 200 reconnects whenever the stream ends, for ever.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use http::{HeaderName, HeaderValue, Response, StatusCode, header};
use http_body::Frame;
use http_body_util::StreamBody;
use quorate_control::swami::Replication;
use quorate_kv::{Range, Revision, Span};
use quorate_node::mounts::Mounts;
use serde_json::Value;
use tokio::sync::mpsc;
use tokio::time::{Interval, MissedTickBehavior, interval, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::body::Body;

use super::content::{EventStream, Served};
use super::kv::{Change, found};
use super::page::{self, Scope};
use super::parameter::{FROM, KEYSPACE, PREFIX, PREVIOUS, RANGE_END, in_header, query};
use super::permission::Needs;
use super::request::Head;
use super::request::{Query, Tags};
use super::route::routes;
use crate::pages::{json_response, streamed};
use crate::refusal::{Code, Refused, sentence};
use crate::service::{CallOutcome, Services};
use quorate_etcd::rpc::Rpc;
use quorate_frontend::auth::Action;
use quorate_frontend::{Error, Listener, WatchAnswer, WatchEnd, WatchRequest, WatchSpec, WatchStream, offload_message};

/// How often to send something. Proxies close connections that are silent for a minute, and some after half a minute.
pub(super) const HEARTBEAT: Duration = Duration::from_secs(15);
/// How long to wait for the watcher's first message before the answer begins.
const FIRST_MESSAGE_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) static LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

routes! {
    |services, name, head, body|

    /// Hear of each change.
    ///
    /// Server-sent events, one for each change, once and in order. `data` is the key as JSON with a `type`, `put` or `delete`; `id` is the
    /// revision, and clients that connect again name the last one by themselves. An event of the type `error` is the last one of a stream, and
    /// says why and what to do. When what is asked for is forgotten the answer is 410, and browsers do not ask again.
    watch: GET "/v1/watch" -> EventStream {
        needs: Needs::Login,
        run: watch(services, head),
        parameters: &[
            PREFIX,
            KEYSPACE,
            query("key", "One key, in place of `prefix`."),
            FROM,
            RANGE_END,
            PREVIOUS,
            query("after", "From the first change after this revision on; by default from now on.").at_least(0).example("1"),
            in_header("last-event-id", "The same; it counts more.").number(),
        ],
        answer_examples: &["data: {\"type\":\"put\",\"key\":\"greeting\",\"value\":\"hello\","],
        statuses: &[(410, "What happened after that revision is forgotten: read the keys again, and watch after the `revision` of that answer.")],
    }
}

type Request = Result<WatchRequest, Error>;

/// A stream with one watcher.
pub(super) struct Watcher {
    answers: WatchStream,
    requests: mpsc::Sender<Request>,
    /// The store's revision when the watcher began.
    began: Revision,
    /// Set if the watcher skips the keyspaces within its own.
    only: Option<OneKeyspace>,
    _outcome: CallOutcome,
}

/// The keys of one keyspace. Its store also has keys that a keyspace within it hides, and reports when a lease deletes those.
#[derive(Clone)]
struct OneKeyspace {
    mounts: Mounts,
    number: u32,
    span: Span,
    /// The prefixes of the keyspaces within it when the watcher began.
    inner: BTreeSet<Bytes>,
}

impl OneKeyspace {
    fn new(mounts: Mounts, number: u32, span: Span) -> Self {
        Self { inner: inner_prefixes(&mounts, &span), mounts, number, span }
    }

    fn has(&self, key: &Bytes) -> bool {
        !self.inner.iter().any(|prefix| key.starts_with(prefix))
    }

    /// Fails unless the keyspace still has the same part of the span. Keys vanish and appear without an event when that changes.
    fn check(&self) -> Result<(), Refused> {
        let holder = self.mounts.holding([&Span::Key(self.span.start().clone())]);
        let is_held = holder.is_ok_and(|mount| mount.map_or(0, |mount| mount.number) == self.number);
        if is_held && inner_prefixes(&self.mounts, &self.span) == self.inner {
            return Ok(());
        }
        Err(Refused::unavailable(
            "the keyspaces with this prefix have changed: read the keys again (`GET /v1/kv?prefix=...`), then watch after the revision \
             of that answer",
        ))
    }
}

/// The prefixes of the keyspaces that begin within `span`.
fn inner_prefixes(mounts: &Mounts, span: &Span) -> BTreeSet<Bytes> {
    let all = mounts.all();
    let open = all.iter().filter(|mount| mount.is_open && !mount.is_internal()).map(|mount| mount.prefix.clone());
    open.filter(|prefix| !span.start().starts_with(prefix) && Span::prefix(prefix.clone()).meets(span)).collect()
}

/// Waits until [`OneKeyspace::check`] fails; for ever if there is no such keyspace.
async fn until_stale(only: Option<&OneKeyspace>) -> Refused {
    if let Some(only) = only {
        let mut changes = only.mounts.changes();
        loop {
            if let Err(refused) = only.check() {
                return refused;
            }
            if changes.changed().await.is_err() {
                break;
            }
        }
    }
    std::future::pending().await
}

impl Watcher {
    pub async fn open(services: &Services, wish: WatchSpec) -> Result<Self, Refused> {
        let frontend = services.frontend();
        services.authorize(Action::Read(&wish.span)).await?; // so that a refusal is the status of the answer
        let outcome = services.admit(Rpc::Watch)?;
        let number = frontend.watches.keyspace_of(&wish.routed_span())?;
        let only = wish.skips_inner.then(|| OneKeyspace::new(frontend.mounts.clone(), number, wish.span.clone()));
        // Only in the default keyspace is it known whether any node orders writes.
        let requires_leader = number == 0;
        let (requests, asked) = mpsc::channel(2);
        requests.try_send(Ok(WatchRequest::Create(wish))).expect("there is room for two");
        let listener = Listener { requires_leader, forwarded_for: None };
        let answers = frontend.watches.open(&services.call(), Box::pin(ReceiverStream::new(asked)), listener).await?;
        let mut watcher = Self { answers, requests, began: Revision(0), only, _outcome: outcome };
        let made = watcher.next().await?;
        if let Some(end) = &made.end {
            return Err(Refused::unavailable(reason(end)));
        }
        watcher.began = made.revision;
        Ok(watcher)
    }

    pub async fn next(&mut self) -> Result<WatchAnswer, Refused> {
        Ok(self.answers.next().await.unwrap_or(Err(Error::Stopped))?)
    }

    /// Asks the watcher how far it has come.
    fn request_progress(&self) {
        // If the channel is full, an earlier request is still waiting, and one is enough.
        let _ = self.requests.try_send(Ok(WatchRequest::Progress));
    }
}

/// Why a watcher ended.
fn reason(end: &WatchEnd) -> String {
    match end {
        WatchEnd::Refused(error) => sentence(error),
        WatchEnd::Compacted(_) => sentence(&Error::Compacted),
        WatchEnd::Cancelled => sentence(&Error::Stopped),
    }
}

/// Streams the changes of a key, or of the keys of a prefix or a range, until the client disconnects.
async fn watch(services: &Services, head: &Head) -> Served<EventStream> {
    let query = Query::of(head)?;
    let prev_kv = query.flag("previous")?;
    let after = match Tags::of(&head.headers, &LAST_EVENT_ID)? {
        Some(Tags::Of(tags)) => {
            let why =
                || Refused::bad_request(format!("`{LAST_EVENT_ID}` is the revision that an event had as its `id`"));
            Some(tags.last().ok_or_else(why)?.revision)
        }
        Some(Tags::Any) | None => query.number("after", 0..=i64::MAX)?,
    };
    let after = after.map(|after| Revision(after.unsigned_abs()));
    let spec = spec_of(services, &query).await?;
    if let Some(after) = after
        && let Some(now) = present_if_behind(services, &spec.routed_span(), after).await?
    {
        let what = format!("the keyspace is only at revision {}, so another one has counted {}", now.0, after.0);
        return Ok(json_response(StatusCode::GONE, &start_again(&what, now)).into());
    }
    let start = after.map(|after| Revision(after.0.saturating_add(1)));
    let mut watcher = Watcher::open(services, WatchSpec { start, prev_kv, ..spec }).await?;
    let mut first = vec![format!("id: {}\n\n", after.unwrap_or(watcher.began).0)];
    if after.is_some() {
        watcher.request_progress(); // so that the first message comes at once
        match timeout(FIRST_MESSAGE_TIMEOUT, watcher.next()).await.ok().transpose()? {
            Some(WatchAnswer { end: Some(WatchEnd::Compacted(revision)), .. }) => return Ok(compacted(revision).into()),
            Some(WatchAnswer { end: Some(end), .. }) => return Err(Refused::unavailable(reason(&end))),
            Some(answer) => first.push(encode(answer, watcher.only.clone()).await?),
            None => {}
        }
    }
    let mut heartbeat = interval(services.frontend().limits.progress_interval.min(HEARTBEAT));
    heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
    Ok(event_stream(services, stream::iter(first).chain(stream::unfold(Some((watcher, heartbeat)), next_text))).into())
}

/// An answer that consists of server-sent events. When the node is told to stop, it ends without an event `error`, so that
/// the client goes on from its last id.
pub(super) fn event_stream(services: &Services, texts: impl Stream<Item = String> + Send + 'static) -> Response<Body> {
    let texts = texts.take_until(services.frontend().stop.begun());
    let events = texts.map(|text| Ok::<_, Status>(Frame::data(Bytes::from(text))));
    let mut response = streamed("text/event-stream", Body::new(StreamBody::new(events)));
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    response
}

/// Which keys a request wants to watch.
async fn spec_of(services: &Services, query: &Query) -> Result<WatchSpec, Refused> {
    if let Some(span) = page::range(query)? {
        return Ok(WatchSpec::new(span));
    }
    let frontend = services.frontend();
    match query.get("key") {
        Some(_) if query.get("prefix").is_some() => Err(Refused::bad_request("give `key` or `prefix`, not both")),
        Some(_) if query.get("keyspace").is_some() => Err(Refused::bad_request("give `key` or `keyspace`, not both")),
        Some(key) if key.is_empty() => Err(Error::EmptyKey.into()),
        Some(key) => Ok(WatchSpec::new(Span::Key(key.clone()))),
        None => {
            let Scope { prefix, keyspace } = Scope::of(services, query).await?;
            let span = Span::prefix(prefix);
            let skips_inner = keyspace.is_some();
            if skips_inner
                && let Err(error) = frontend.topology.number_of(&span)
                && !matches!(error, Error::SeveralKeyspaces(..))
            {
                return Err(error.into());
            }
            Ok(WatchSpec { skips_inner, ..WatchSpec::new(span) })
        }
    }
}

/// The answer to a client that asks for changes before `revision`, which are compacted.
fn compacted(revision: Revision) -> Response<Body> {
    json_response(StatusCode::GONE, &gone(revision))
}

/// Returns the present revision if `after` is later than it. Then `after` was counted by another keyspace, which had these keys before, and
/// the client would miss every change until the present keyspace reaches `after`.
async fn present_if_behind(services: &Services, span: &Span, after: Revision) -> Result<Option<Revision>, Refused> {
    if matches!(services.frontend().topology.replication_of(span.start()), Replication::Gossip | Replication::Quorum) {
        return Ok(None); // a gossip keyspace recognises foreign revisions itself, and a quorum keyspace refuses to be watched
    }
    let (now, _) = found(services, Range { limit: 1, keys_only: true, ..Range::of(span.clone()) }).await?;
    Ok(Some(now).filter(|now| *now > Revision(0) && after > *now))
}

/// The next text of a stream, and the rest of the stream unless that text says why it ends.
async fn next_text(rest: Option<(Watcher, Interval)>) -> Option<(String, Option<(Watcher, Interval)>)> {
    let (mut watcher, mut heartbeat) = rest?;
    let only = watcher.only.clone();
    let text = tokio::select! {
        refused = until_stale(only.as_ref()) => Err(error(Err(refused))),
        answer = watcher.next() => match answer {
            Ok(answer) if answer.end.is_none() => encode(answer, watcher.only.clone()).await.map_err(|refused| error(Err(refused))),
            ended => Err(error(ended)),
        },
        _ = heartbeat.tick() => {
            watcher.request_progress();
            Ok(":\n\n".to_owned())
        }
    };
    match text {
        Ok(text) => Some((text, Some((watcher, heartbeat)))),
        Err(last) => Some((last, None)),
    }
}

/// Encodes one message of the watcher, on another thread if it is long.
async fn encode(answer: WatchAnswer, only: Option<OneKeyspace>) -> Result<String, Refused> {
    if let Some(only) = &only {
        only.check()?;
    }
    if answer.events.is_slow_to_encode() {
        Ok(offload_message(move || events(&answer, only.as_ref())).await?)
    } else {
        Ok(events(&answer, only.as_ref()))
    }
}

/// The events of one message of the watcher. A message without events says how far the watcher has come.
fn events(answer: &WatchAnswer, only: Option<&OneKeyspace>) -> String {
    let mut events = answer.events.iter().filter(|event| only.is_none_or(|only| only.has(&event.kv.key))).peekable();
    if events.peek().is_none() {
        return format!("id: {}\n\n", answer.revision.0);
    }
    let mut text = String::new();
    while let Some(event) = events.next() {
        let revision = event.kv.mod_revision;
        let is_last = events.peek().is_none_or(|next| next.kv.mod_revision != revision);
        let change = crate::pages::to_json(&Change::of(event));
        let id = if is_last { format!("id: {}\n", revision.0) } else { String::new() };
        write!(text, "{id}data: {change}\n\n").expect("a String takes all");
    }
    text
}

/// The last event, which says why the stream ends.
fn error(ended: Result<WatchAnswer, Refused>) -> String {
    let body = match ended {
        Ok(WatchAnswer { end: Some(WatchEnd::Compacted(revision)), .. }) => gone(revision),
        Ok(WatchAnswer { end, .. }) => {
            Refused::unavailable(reason(end.as_ref().unwrap_or(&WatchEnd::Cancelled))).json_with(serde_json::json!({}))
        }
        Err(refused) => refused.json_with(serde_json::json!({})),
    };
    format!("event: error\ndata: {body}\n\n")
}

fn gone(revision: Revision) -> Value {
    start_again(&format!("what happened before revision {} is forgotten", revision.0), revision)
}

fn start_again(what: &str, Revision(revision): Revision) -> Value {
    let why =
        format!("{what}: read the keys again (`GET /v1/kv?prefix=...`), then watch after the revision of that answer");
    Refused(Code::Compacted, why).json_with(serde_json::json!({ "compacted": revision }))
}
